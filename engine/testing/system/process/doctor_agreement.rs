//! Gives the same set-ups to `weir doctor` and to a real start, which must agree, and follows each
//! printed remedy until both pass.

use crate::common::{BrokerExt, WEIR, default_broker, require, temporary};
use crate::doctor::snapshot;
use crate::revocation_lists::Pki;
use runtime::fs::TemporaryDir;
use serde_json::Value;
use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::PathBuf;
use testkit::{Broker, Command, free_port, unavailable};

const USER: u32 = 54_321;
const AS_USER: [&str; 4] = ["setpriv", "--reuid=54321", "--regid=54321", "--clear-groups"];
/// The name of the log directory, which a printed command must quote.
const DATA: &str = "it's $my data";
/// The checks whose warnings depend on the set-up, and not on the test's machine.
const OF_SET_UP: [&str; 6] =
    ["dir.owner", "dir.contents", "port", "dns", "listener", "certificate"];

const COMBINED: &str =
    "process.roles=broker,controller listeners=127.0.0.1:{0},CONTROLLER://127.0.0.1:{1}";
const OF_THREE: &str = "process.roles=controller listeners=CONTROLLER://127.0.0.1:{0} \
    controller.quorum.bootstrap.servers=127.0.0.1:{0},127.0.0.1:{1},127.0.0.1:{2}";
const ON_WEIR_1: &str = "process.roles=controller listeners=CONTROLLER://weir-1:9093 \
    controller.quorum.bootstrap.servers=weir-1:9093,weir-2:9093,weir-3:9093";
const ALL_INTERFACES: &str =
    "listeners=CONTROLLER://:9093 advertised.listeners=CONTROLLER://weir-1:9093";
const DEBIAN_HOSTS: &str = "127.0.1.1 weir-1\n192.0.2.2 weir-2\n192.0.2.3 weir-3\n";
const TLS: &str = "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:SSL \
    ssl.keystore.location={pki}/node.pem";
/// The certificate of `Pki` names only `localhost`.
const BY_NAME: &str = "advertised.listeners=CONTROLLER://localhost:{0}";
const AUTHORIZER: &str = "authorizer.class.name=StandardAuthorizer super.users=User:ANONYMOUS";
const TRUSTED: &str = "ssl.truststore.location={pki}/ca.pem";

/// The files and settings of one node, which runs as `USER`.
struct Site {
    top: TemporaryDir,
    pki: Pki,
    ports: [u16; 3],
    settings: String,
    launcher: Vec<String>,
    /// The sockets and locks of other programs.
    held: Vec<Box<dyn std::any::Any>>,
}

impl Site {
    fn new() -> Self {
        let (ports, launcher) = ([(); 3].map(|()| free_port()), AS_USER.map(String::from).into());
        let (top, pki, settings) = (temporary(), Pki::new(), String::new());
        let mut site = Self { top, pki, ports, settings, launcher, held: Vec::new() };
        site.set("weir.shards=1 weir.journal.bytes=0 weir.tail.cache.bytes=4194304");
        site.set("weir.tail.shared=none listeners=127.0.0.1:{0} log.dirs={data}");
        fs::set_permissions(site.path(""), Permissions::from_mode(0o777)).unwrap();
        site.write("system/other", "a file of another program");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.top.path().join(name.replace("{data}", DATA))
    }

    /// Adds settings, in which `{0}` is a free port, and `{top}`, `{data}` and `{pki}` are paths.
    fn set(&mut self, settings: &str) -> &mut Self {
        let mut lines = settings.split_whitespace().collect::<Vec<_>>().join("\n") + "\n";
        for (number, port) in self.ports.iter().enumerate() {
            lines = lines.replace(&format!("{{{number}}}"), &port.to_string());
        }
        self.settings += &lines
            .replace("{data}", &format!("{{top}}/{DATA}"))
            .replace("{top}", self.top.path().to_str().unwrap())
            .replace("{pki}/", &self.pki.path(""));
        self
    }

    /// Writes a file as root.
    fn write(&mut self, name: &str, text: &str) -> &mut Self {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
        self
    }

    /// Runs a shell command as root, with the log directory in `$1`.
    fn shell(&mut self, command: &str) -> &mut Self {
        let mut shell = Command::new("bash");
        shell.args(["-ec", command, "bash", DATA]).current_dir(self.path(""));
        assert!(shell.status().unwrap().success(), "{command}");
        self
    }

    /// Moves the node to a network that has only loopback, with these entries in /etc/hosts.
    fn hosts(&mut self, entries: &str) -> &mut Self {
        self.write("hosts", &format!("127.0.0.1 localhost\n{entries}"));
        let script = "ip link set lo up && mount --bind \"$0\" /etc/hosts && exec \"$@\"";
        let hosts = self.path("hosts").display().to_string();
        self.launcher.splice(..0, ["unshare", "-nm", "sh", "-c", script, &hosts].map(String::from));
        self
    }

    fn occupy(&mut self, port: usize) -> &mut Self {
        self.held.push(Box::new(TcpListener::bind(("127.0.0.1", self.ports[port])).unwrap()));
        self
    }

    fn node(&self) -> Broker {
        let launcher: Vec<&str> = self.launcher.iter().map(String::as_str).collect();
        let settings = self.settings.lines().map(|line| format!("--override={line}"));
        default_broker(&[]).without_defaults().args(settings).launcher(&launcher)
    }

    /// Runs the node once, and leaves a topic in its directories.
    fn used(&mut self) -> &mut Self {
        let mut broker = self.node().start();
        broker.client().create("t", 1);
        assert_eq!(broker.client().produce("t", -1, &crate::common::batch(1, 1)).unwrap().0, 0);
        broker.stop();
        self
    }

    fn with_acl(&mut self) -> &mut Self {
        self.set(AUTHORIZER);
        let mut broker = self.node().start();
        let args = ["acl", "allow", "User:a", "read", "--topic", "t", "-b", &broker.address];
        assert!(Command::new(WEIR).args(args).output().unwrap().status.success());
        broker.stop();
        self.set("authorizer.class.name= super.users=")
    }

    /// The failures of `weir doctor`, and its warnings about the set-up.
    fn doctor(&self) -> Vec<Value> {
        let doctor = self.node().subcommand("doctor").args(["--format=json", "--timeout=60s"]);
        let before = snapshot(self.top.path());
        let code = doctor.command().unwrap().status().unwrap().code();
        assert_eq!(snapshot(self.top.path()), before, "doctor changes no file");
        let report: Value = serde_json::from_str(&doctor.stdout()).expect("a report");
        assert_eq!(code, Some((report["status"] == "fail").into()));
        let is_raised = |one: &&Value| {
            let is_of_set_up = OF_SET_UP.iter().any(|name| one["check"] == *name);
            one["status"] == "fail" || one["status"] == "warn" && is_of_set_up
        };
        report["checks"].as_array().unwrap().iter().filter(is_raised).cloned().collect()
    }

    fn assert_both_pass(&self) {
        assert_eq!(self.doctor(), [""; 0], "doctor raises no alarm");
        let mut node = self.node().start();
        assert!(node.terminate().unwrap().success());
        let log = node.log();
        assert!(!["ERROR", "loopback", "chown"].iter().any(|text| log.contains(text)), "{log}");
    }
}

/// What a real start does with a set-up.
#[derive(Clone, Copy)]
enum Start {
    /// The node exits with doctor's remedy.
    Refuses,
    /// The node exits, and has its own words for the remedy.
    Exits,
    /// The node runs, and logs doctor's remedy.
    Warns,
    /// The node runs, and only a peer meets the fault.
    Runs,
}

#[derive(Clone, Copy)]
enum Remedy {
    /// Root runs the printed command.
    Command,
    /// The remedy has the first text, and the operator adds the settings of the second.
    Set(&'static str, &'static str),
    /// The remedy has this text, and the operator does this.
    Act(&'static str, SetUp),
}

type SetUp = fn(&mut Site) -> &mut Site;
/// A name, the set-up, doctor's status and check, the start's reaction, and the remedy.
type Fault = (&'static str, SetUp, &'static str, Start, Remedy);

use Remedy::{Act, Set};
use Start::{Exits, Refuses, Runs, Warns};

const NEW_DIR: &str = "log.dirs={top}/new";
const JOURNAL: &str = "weir.journal.bytes=25165824";
const OWNER: &str = "fail dir.owner";
const CONTENTS: &str = "fail dir.contents";

#[rustfmt::skip]
const FAULTS: &[Fault] = &[
    ("missing below a system directory", |s| s.set("log.dirs={top}/system/a/it's"), OWNER, Refuses, Remedy::Command),
    ("a system directory", |s| s.set("log.dirs={top}/system"), OWNER, Refuses, Set("of its own", NEW_DIR)),
    ("metadata in a system directory", |s| s.set(COMBINED).set("metadata.log.dir={top}/system"), OWNER, Refuses, Set("of its own", "metadata.log.dir={top}/new")),
    ("below a private directory", |s| s.shell("mkdir -m 700 home").set("log.dirs={top}/home/data"), OWNER, Refuses, Set("--log.dirs", NEW_DIR)),
    ("below an unreadable directory", |s| s.shell("mkdir -m 711 home; mkdir -m 777 home/data").set("log.dirs={top}/home/data"), OWNER, Refuses, Set("--log.dirs", NEW_DIR)),
    ("an empty volume of root, behind a link", |s| s.shell("mkdir volume; ln -s volume \"$1\""), OWNER, Refuses, Remedy::Command),
    ("a file", |s| s.set("log.dirs={top}/system/other"), OWNER, Refuses, Set("--log.dirs", NEW_DIR)),
    ("a dangling link", |s| s.shell("ln -s absent \"$1\""), OWNER, Refuses, Act("create its target", |s| s.shell("mkdir -m 777 absent"))),
    ("a first run as root", |s| s.used().shell("chown -R 0 \"$1\"/*"), OWNER, Refuses, Remedy::Command),
    ("superblocks of root", |s| s.used().shell("chown 0 \"$1\"/superblock.*"), OWNER, Refuses, Remedy::Command),
    ("segments of root", |s| s.used().shell("chown 0 \"$1\"/partitions/*/*"), OWNER, Warns, Remedy::Command),
    ("a metadata log of root", |s| s.set(COMBINED).used().shell("chown 0 \"$1\"/__cluster*/*.log"), OWNER, Refuses, Remedy::Command),
    ("one directory twice", |s| s.used().link().set("log.dirs={data},{top}/link"), CONTENTS, Refuses, Set("only once", "log.dirs={data}")),
    ("data of Kafka", |s| s.write("{data}/meta.properties", "").shell("chmod 777 \"$1\""), CONTENTS, Refuses, Set("new or empty", NEW_DIR)),
    ("another node", |s| s.used().set("node.id=2"), CONTENTS, Refuses, Set("--node.id 1", "node.id=1")),
    ("another controller", |s| s.set(COMBINED).used().set("process.roles=controller listeners=CONTROLLER://127.0.0.1:{1} node.id=2"), CONTENTS, Refuses, Set("--node.id 1", "node.id=1")),
    ("another cluster id", |s| s.set("weir.cluster.id=a").used().set("weir.cluster.id=b"), CONTENTS, Refuses, Set("set it to a", "weir.cluster.id=a")),
    ("a late cluster id", |s| s.used().set("weir.cluster.id=b"), CONTENTS, Refuses, Set("empty directory", NEW_DIR)),
    ("a quorum with another id", |s| s.set(COMBINED).set("metadata.log.dir={top}/meta weir.cluster.id=a").used().set("process.roles=controller listeners=CONTROLLER://127.0.0.1:{1} weir.cluster.id=b").set(NEW_DIR), CONTENTS, Refuses, Set("the id a", "weir.cluster.id=a")),
    ("directories of two clusters", |s| s.used().set(NEW_DIR).used().set("log.dirs={data},{top}/new"), CONTENTS, Refuses, Set("one cluster", "log.dirs={data}")),
    ("standalone data in a cluster", |s| s.used().set(OF_THREE).set(COMBINED), CONTENTS, Refuses, Set("weir.standalone=true", "weir.standalone=true")),
    ("standalone data in a shadow", |s| s.used().set("weir.shadow.of=127.0.0.1:{1}"), CONTENTS, Refuses, Set("empty directory", NEW_DIR)),
    ("cluster data without roles", |s| s.set(COMBINED).used().set("process.roles= listeners=127.0.0.1:{0}"), CONTENTS, Refuses, Set("process.roles=broker,controller", COMBINED)),
    ("a lost metadata log", |s| s.set(COMBINED).used().shell("mv \"$1\"/__cluster* ."), CONTENTS, Refuses, Act("restore __cluster", |s| s.shell("rm -rf \"$1\"/__cluster*; mv __cluster* \"$1\""))),
    ("a corrupt metadata log", |s| s.set(COMBINED).used().backed_up().shell("echo >\"$1\"/__cluster_metadata-0/controller.json"), CONTENTS, Refuses, Act("recover-quorum", Site::restore)),
    ("the metadata log of another cluster", |s| s.set(COMBINED).used().set(NEW_DIR).used().set("metadata.log.dir={data}"), CONTENTS, Refuses, Set("controller addresses", "metadata.log.dir={top}/new")),
    ("a missing volume", |s| s.set("log.dirs={data},{top}/new").used().set("log.dirs={data}"), "warn dir.contents", Runs, Set("list it in log.dirs", "log.dirs={data},{top}/new")),
    ("a lost catalog", |s| s.used().backed_up().shell("rm \"$1\"/catalog.*"), CONTENTS, Refuses, Act("from a backup", Site::restore)),
    ("a file in place of the partitions", |s| s.used().backed_up().shell("rm -r \"$1\"/partitions; touch \"$1\"/partitions; chown 54321 \"$1\"/partitions"), CONTENTS, Refuses, Act("from a backup", Site::restore)),
    ("a directory in place of the lock", |s| s.used().shell("rm \"$1\"/lock; mkdir -m 777 \"$1\"/lock"), CONTENTS, Refuses, Act("remove it", |s| s.shell("rmdir \"$1\"/lock"))),
    ("a pipe in place of a journal", |s| s.set(JOURNAL).used().backed_up().shell("rm \"$1\"/journal/0.0; mkfifo -m 666 \"$1\"/journal/0.0"), CONTENTS, Refuses, Act("from a backup", Site::restore)),
    ("a pipe in place of a superblock", |s| s.used().backed_up().shell("rm \"$1\"/superblock.0; mkfifo -m 666 \"$1\"/superblock.0"), CONTENTS, Refuses, Act("from a backup", Site::restore)),
    ("a directory in place of a catalog", |s| s.used().backed_up().shell("for f in \"$1\"/catalog.*; do rm \"$f\"; mkdir -m 777 \"$f\"; done"), OWNER, Exits, Act("from a backup", Site::restore)),
    ("a directory in place of a segment", |s| s.used().backed_up().shell("for f in \"$1\"/partitions/*/*.log; do rm \"$f\"; mkdir -m 777 \"$f\"; done"), OWNER, Warns, Act("from a backup", Site::restore)),
    ("lost partitions", |s| s.used().backed_up().shell("rm -r \"$1\"/partitions"), CONTENTS, Warns, Act("from a backup", Site::restore)),
    ("lost segments", |s| s.set(JOURNAL).used().backed_up().shell("rm \"$1\"/partitions/*/*.log"), CONTENTS, Runs, Act("weir repair", Site::restore)),
    ("a copy as a second directory", |s| s.used().backed_up().set("log.dirs={data},{top}/backup"), CONTENTS, Warns, Set("all but one", "log.dirs={data}")),
    ("a lost journal", |s| s.set(JOURNAL).used().shell("rm -r \"$1\"/journal"), CONTENTS, Warns, Act("weir repair", Site::repair)),
    ("a journal that ends inside a block", |s| s.set(JOURNAL).used().shell("truncate -s 50000 \"$1\"/journal/*"), CONTENTS, Warns, Act("weir repair", Site::repair)),
    ("a sole voter with another id", |s| s.set(COMBINED).set("controller.quorum.voters=2@127.0.0.1:{1}"), CONTENTS, Refuses, Set("node.id", "node.id=2")),
    ("a sole voter on localhost with another id", |s| s.set(COMBINED).set("controller.quorum.voters=2@localhost:{1}"), CONTENTS, Refuses, Set("node.id", "node.id=2")),
    ("one of three voters with another id", |s| s.set(OF_THREE).set("controller.quorum.bootstrap.servers= controller.quorum.voters=2@127.0.0.1:{0},3@127.0.0.1:{1},4@127.0.0.1:{2}"), "warn dir.contents", Runs, Set("node.id", "node.id=2")),
    ("a lost journal in a cluster", |s| s.set(COMBINED).set(JOURNAL).used().shell("rm -r \"$1\"/journal"), CONTENTS, Runs, Act("without another replica", Site::repair)),
    ("a file in place of a partition", |s| s.used().backed_up().shell("for p in \"$1\"/partitions/*; do rm -r \"$p\"; install -o 54321 /dev/null \"$p\"; done"), CONTENTS, Runs, Act("from a backup", Site::restore)),
    ("a file size limit", |s| s.limit("fsize=100000000"), "fail file-size", Warns, Act("ulimit -f", Site::unlimit)),
    ("a newer format", |s| s.used().newer_format(), CONTENTS, Refuses, Act("the release that wrote it", Site::restore)),
    ("ACLs without an authorizer", Site::with_acl, CONTENTS, Refuses, Set("StandardAuthorizer", AUTHORIZER)),
    ("a cluster's ACLs without an authorizer", |s| s.set(COMBINED).with_acl(), CONTENTS, Exits, Set("StandardAuthorizer", AUTHORIZER)),
    ("locked by a tool", |s| s.used().lock(), CONTENTS, Exits, Act("stop", Site::release)),
    ("a port in use", |s| s.occupy(0), "fail port", Refuses, Act("stop the process", Site::release)),
    ("metrics on the controller's port", |s| s.set(COMBINED).set("weir.metrics.listen=127.0.0.1:{1}"), "fail port", Refuses, Set("another port", "weir.metrics.listen=127.0.0.1:{2}")),
    ("too few ports for the shards", |s| s.hosts("").set("weir.shards=2 weir.shards.as.brokers=true listeners=127.0.0.1:65535"), "fail port", Refuses, Set("lower port", "listeners=127.0.0.1:9092")),
    ("too few open files", |s| s.set("weir.shards=200").limit("nofile=150"), "fail threads", Refuses, Set("weir.shards", "weir.shards=1")),
    ("an unwritable audit log", |s| s.set("weir.audit.log.file={top}/system/audit"), "fail audit-log", Refuses, Set("writable file", "weir.audit.log.file={top}/audit")),
    ("a missing keystore", |s| s.set(TLS).set("listeners=localhost:{0} ssl.keystore.location={top}/absent"), "fail settings", Refuses, Set("", TLS)),
    ("Debian's hosts file", |s| s.hosts(DEBIAN_HOSTS).set(ON_WEIR_1), "fail listener", Warns, Set("CONTROLLER://:9093", ALL_INTERFACES)),
    ("Debian's hosts file, standalone", |s| s.hosts(DEBIAN_HOSTS).set("listeners=weir-1:9092"), "warn listener", Warns, Set("PLAINTEXT://:9092", "listeners=:9092 advertised.listeners=weir-1:9092")),
    ("Debian's hosts file, any address bindable", |s| s.bind_any().hosts(DEBIAN_HOSTS).set(ON_WEIR_1), "warn listener", Warns, Set("CONTROLLER://:9093", ALL_INTERFACES)),
    ("localhost advertised to remote nodes", |s| s.hosts(DEBIAN_HOSTS).set(ON_WEIR_1).set(ALL_INTERFACES).set("advertised.listeners=CONTROLLER://localhost:9093"), "fail listener", Warns, Set("advertised.listeners", ALL_INTERFACES)),
    ("another advertised port", |s| s.set("advertised.listeners=127.0.0.1:{1}"), "warn listener", Runs, Set("advertised.listeners", "advertised.listeners=127.0.0.1:{0}")),
    ("a client's certificate for another host", |s| s.set(TLS), "warn certificate", Runs, Set("one of those names", "advertised.listeners=localhost:{0}")),
    ("a node's certificate for another host", |s| s.set(OF_THREE).set(TLS).set(TRUSTED), "fail certificate", Runs, Set("one of those names", BY_NAME)),
    ("a node's certificate of another CA", |s| s.set(OF_THREE).set(TLS).set(BY_NAME).other_ca(), "fail certificate", Runs, Set("ssl.truststore.location", TRUSTED)),
    ("a node's revoked certificate", |s| s.set(OF_THREE).set(TLS).set(BY_NAME).crl(&[100], 2090), "fail certificate", Runs, Act("replace", |s| { s.pki.replace("node.pem", &s.pki.issue(101)); s })),
    ("an expired CRL", |s| s.set(TLS).set("listeners=localhost:{0} ssl.client.auth=required").crl(&[], 2021), "fail certificate", Runs, Act("replace the file", |s| s.crl(&[], 2090))),
];

#[rustfmt::skip]
const SOUND: &[(&str, SetUp)] = &[
    ("files of others in a log directory", |s| s.used().shell("cd \"$1\"; mkdir -m 700 lost+found .snapshot; touch README")),
    ("a folder and a pipe of others in a partition", |s| s.used().shell("for p in \"$1\"/partitions/*; do mkdir -m 777 \"$p\"/saved.log; mkfifo \"$p\"/pipe; done")),
    ("a segment behind a link", |s| s.used().shell("f=$(echo \"$1\"/partitions/*/*.log); mv \"$f\" segment; ln -s \"$PWD\"/segment \"$f\"")),
    ("a directory shared through its group", |s| s.used().shell("chown -R 0 \"$1\"; chmod -R g+w \"$1\"")),
    ("a journal after a kill", |s| { s.set(JOURNAL).used().node().start().kill(); s }),
    ("a file size limit above the segments", |s| s.limit("fsize=4294967296")),
    ("standalone data in a cluster of one", |s| s.used().set(COMBINED)),
    ("a metadata log in the second directory", |s| s.set(COMBINED).used().set("log.dirs={top}/new,{data}")),
    ("a cluster on one machine", |s| s.hosts("127.0.1.1 weir-1\n127.0.1.2 weir-2\n127.0.1.3 weir-3\n").set(ON_WEIR_1)),
    ("a container's published port", |s| s.hosts("127.0.1.1 weir\n").set("listeners=:9094 advertised.listeners=192.0.2.9:19092")),
    ("no host name verification", |s| s.set(OF_THREE).set(TLS).set(TRUSTED).set("ssl.endpoint.identification.algorithm=")),
    ("an untrusted certificate for clients", |s| s.set(TLS).set("listeners=localhost:{0}").other_ca()),
    ("mutual TLS with a CRL", |s| s.set(OF_THREE).set(TLS).set(BY_NAME).set("ssl.client.auth=required").crl(&[7], 2090)),
];

impl Site {
    fn link(&mut self) -> &mut Self {
        symlink(DATA, self.path("link")).unwrap();
        self
    }

    fn newer_format(&mut self) -> &mut Self {
        self.backed_up();
        let mut bytes = b"WEIRSUPR\0\0\0\x63 from the future".to_vec();
        bytes.extend(model::crc32c::checksum(&bytes).to_be_bytes());
        fs::write(self.path("{data}/superblock.0"), bytes).unwrap();
        self
    }

    fn backed_up(&mut self) -> &mut Self {
        self.shell("cp -a \"$1\" backup")
    }

    fn repair(&mut self) -> &mut Self {
        let repair = default_broker(&[]).without_defaults().subcommand("repair").launcher(&AS_USER);
        let repair = repair.args([self.path("{data}").to_str().unwrap(), "--execute"]);
        let repair =
            repair.args(self.settings.contains("process.roles").then_some("--partition=t-0"));
        assert!(repair.command().unwrap().status().unwrap().success(), "{}", repair.log());
        self
    }

    fn restore(&mut self) -> &mut Self {
        self.shell("rm -r \"$1\"; mv backup \"$1\"")
    }

    fn lock(&mut self) -> &mut Self {
        let file = File::open(self.path("{data}/lock")).unwrap();
        file.lock().unwrap();
        self.held.push(Box::new(file));
        self
    }

    fn release(&mut self) -> &mut Self {
        self.held.clear();
        self
    }

    fn limit(&mut self, limit: &str) -> &mut Self {
        self.launcher.splice(..0, ["prlimit".to_owned(), format!("--{limit}")]);
        self
    }

    fn unlimit(&mut self) -> &mut Self {
        self.launcher.drain(..2);
        self
    }

    /// Lets the node bind the addresses of other machines. `hosts` must follow, so that the setting
    /// applies only to the node's own network.
    fn bind_any(&mut self) -> &mut Self {
        let script = "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind && exec \"$@\"";
        self.launcher.splice(..0, ["sh", "-c", script, "sh"].map(String::from));
        self
    }

    fn other_ca(&mut self) -> &mut Self {
        self.write("ca.pem", &fs::read_to_string(Pki::new().path("ca.pem")).unwrap());
        self.set("ssl.truststore.location={top}/ca.pem")
    }

    fn crl(&mut self, serials: &[u64], until_year: i32) -> &mut Self {
        self.pki.publish(serials, until_year);
        self.set(TRUSTED).set("ssl.crl.location={pki}/crl.pem")
    }
}

fn check_fault((_, set_up, verdict, start, remedy): Fault) {
    let mut site = Site::new();
    let raised = set_up(&mut site).doctor();
    let (status, check) = verdict.split_once(' ').unwrap();
    let found = raised.iter().find(|one| one["status"] == status && one["check"] == check);
    let found = found.unwrap_or_else(|| panic!("doctor has no {verdict}: {raised:?}"));
    let [cause, advice] = ["value", "remedy"].map(|field| found[field].as_str().unwrap());
    let mut node = site.node();
    node.spawn().unwrap();
    if matches!(start, Refuses | Exits) {
        assert!(!node.process().exit_status().unwrap().success());
    } else {
        node.wait_until_listening().unwrap();
        assert!(node.terminate().unwrap().success());
    }
    // An error without a remedy gets a general one from doctor.
    let log = node.log();
    let agrees = log.contains(advice) || log.trim_end().ends_with(cause);
    assert!(agrees || matches!(start, Exits | Runs), "{found}\n{log}");
    let has = |text| assert!(advice.contains(text) && !advice.contains("chown"), "{found}");
    match remedy {
        Remedy::Command => _ = site.shell(advice.split('`').nth(1).expect("a command")),
        Set(text, settings) => {
            has(text);
            site.set(settings);
        }
        Act(text, act) => {
            has(text);
            act(&mut site);
        }
    }
    for name in ["", "system", "system/other"] {
        assert_eq!(fs::metadata(site.path(name)).unwrap().uid(), 0, "{advice} gave away {name}");
    }
    site.assert_both_pass();
}

#[test]
#[ignore = "needs root, setpriv, prlimit, unshare and ip: cargo xtask check"]
fn doctor_agrees_with_a_real_start_and_each_remedy_makes_both_pass() {
    if chown(temporary().path(), Some(USER), None).is_err() {
        unavailable("only root can start a node as another user");
    }
    require(Command::new("unshare").args(["-nm", "prlimit", "setpriv", "ip", "link"]));
    let mut cases: Vec<(&str, Box<dyn Fn() + Sync>)> = Vec::new();
    for fault in FAULTS {
        cases.push((fault.0, Box::new(|| check_fault(*fault))));
    }
    for (name, set_up) in SOUND {
        cases.push((name, Box::new(|| set_up(&mut Site::new()).assert_both_pass())));
    }
    let mut failed: Vec<&&str> = Vec::new();
    // The cases mostly wait, so several run at once.
    for group in cases.chunks(8) {
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                group.iter().map(|(name, run)| (name, scope.spawn(run))).collect();
            failed.extend(
                threads.into_iter().filter_map(|(name, one)| one.join().err().map(|_| name)),
            );
        });
    }
    assert!(failed.is_empty(), "{failed:#?}");
}
