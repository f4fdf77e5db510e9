//! Tests that `weir doctor` finds what would stop or harm a node, changes nothing, never hangs and
//! reveals no secret.

use crate::common::{
    BrokerExt, Mounted, WEIR, default_broker, retry_up_to_three_times, serve, start_broker,
    temporary,
};
use fake_store::{FakeThread, Fault, SECRET_ACCESS_KEY};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Read;
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};
use testkit::seccomp::Filter;
use testkit::{Command, free_address, free_port};

struct Report {
    code: Option<i32>,
    json: Value,
}

impl Report {
    fn of(args: &[&str]) -> Self {
        let output = Command::new(WEIR).args(["doctor", "--format", "json"]).args(args).output();
        let output = output.unwrap();
        let json = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        Self { code: output.status.code(), json }
    }

    /// Runs `weir doctor` for a node with the log directory `data`, with a 60 s timeout that even a
    /// stalled test machine does not reach.
    fn of_node(data: &Path, args: &[&str]) -> Self {
        let node = ["--timeout", "60s", "--listeners", "127.0.0.1:0", "--log.dirs"];
        Self::of(&[&node[..], &[data.to_str().unwrap()], args].concat())
    }

    #[track_caller]
    fn expect(&self, status: &str, name: &str, text: &str) -> &Self {
        let checks = self.json["checks"].as_array().unwrap();
        let matches = |one: &Value| {
            one["status"] == status && one["check"] == name && one.to_string().contains(text)
        };
        assert!(checks.iter().any(matches), "no {status} {name} with {text:?}: {:#}", self.json);
        assert!(checks.iter().all(|one| one["remedy"].is_null() == (one["status"] == "ok")));
        assert_eq!(self.code, Some(checks.iter().any(|one| one["status"] == "fail").into()));
        self
    }
}

/// The names, sizes and modification times of everything in a directory.
pub(crate) fn snapshot(dir: &Path) -> String {
    let listed =
        Command::new("du").args(["-ab", "--time", "--time-style=full-iso"]).arg(dir).output();
    String::from_utf8(listed.unwrap().stdout).unwrap()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_passes_a_new_a_running_and_a_stopped_node_without_changing_files() {
    let dir = temporary();
    let data = dir.path().join("data");
    let listeners = format!("listeners=127.0.0.1:{}", free_port());
    let check = || Report::of_node(&data, &["--override", &listeners]);
    let before = snapshot(dir.path());
    check().expect("ok", "dir.owner", "can create it").expect("ok", "port", "is free");
    assert_eq!(snapshot(dir.path()), before);
    let mut broker = serve(&data, &["--override", &listeners]).start();
    let process = format!("process {}", broker.pid());
    let report = check();
    report.expect("ok", "dir.contents", &process).expect("ok", "port", &process);
    assert_eq!(report.code, Some(0), "{:#}", report.json);
    broker.stop();
    let before = snapshot(dir.path());
    check().expect("ok", "dir.contents", "data of node 1");
    Report::of_node(&data, &["--node.id", "2"]).expect("fail", "dir.contents", "--node.id 1");
    assert_eq!(snapshot(dir.path()), before);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_finds_the_running_node_while_other_files_are_locked_and_unlocked() {
    let dir = temporary();
    let data = dir.path().join("data");
    let listeners = format!("listeners=127.0.0.1:{}", free_port());
    let broker = serve(&data, &["--override", &listeners]).start();
    let process = format!("process {}", broker.pid());
    let create = |number: u32| std::fs::File::create(dir.path().join(number.to_string())).unwrap();
    let files: Vec<_> = (0..200).map(create).collect();
    std::thread::scope(|scope| {
        let checks = scope.spawn(|| {
            for _ in 0..30 {
                let report = Report::of_node(&data, &["--override", &listeners]);
                report.expect("ok", "dir.contents", &process).expect("ok", "port", &process);
            }
        });
        while !checks.is_finished() {
            files.iter().for_each(|file| file.lock().unwrap());
            files.iter().for_each(|file| file.unlock().unwrap());
        }
    });
}

/// The lock files have the same inode number, because each is on a new file system.
#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn doctor_distinguishes_two_nodes_on_separate_volumes() {
    let volumes = [Mounted::tmpfs(64 << 20), Mounted::tmpfs(64 << 20)];
    let args = ["--weir.shards", "1", "--weir.journal.bytes", "0"];
    let brokers = volumes.each_ref().map(|volume| serve(volume.0.path(), &args).start());
    for (volume, broker) in volumes.iter().zip(&brokers) {
        let process = format!("(process {})", broker.pid());
        Report::of_node(volume.0.path(), &args).expect("ok", "dir.contents", &process);
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_tests_the_object_store_and_leaves_no_object_behind() {
    let (fake, dir) = (FakeThread::start(), temporary());
    let flags = fake.settings("tests").into_iter().map(|(name, value)| format!("--{name}={value}"));
    let flags: Vec<String> = flags.collect();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let check = || Report::of_node(&dir.path().join("data"), &flags);
    check().expect("ok", "remote.store", "s3://weir/tests");
    assert_eq!(fake.with(|store| store.keys()), [""; 0]);
    for (fault, remedy) in [(Fault::Denied, "credentials"), (Fault::IgnoreConditions, "atomic")] {
        fake.with(move |store| store.set_faults(move |_| Some(fault)));
        let report = check();
        report.expect("fail", "remote.store", remedy);
        assert!(!report.json.to_string().contains(SECRET_ACCESS_KEY));
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_reports_each_misconfiguration_with_a_remedy() {
    let dir = temporary();
    let at = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    std::fs::create_dir(at("kafka")).unwrap();
    std::fs::write(at("kafka/meta.properties"), "").unwrap();
    let (mut params, key) =
        (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.not_after = rcgen::date_time_ymd(2001, 2, 3);
    std::fs::write(at("old.pem"), params.self_signed(&key).unwrap().pem() + &key.serialize_pem())
        .unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    // The resolver rejects the 70-character host name below without sending a DNS query.
    let settings = [
        format!("listeners=SSL://{}", taken.local_addr().unwrap()),
        format!("advertised.listeners=SSL://{}:1", "x".repeat(70)),
        format!("ssl.keystore.location={}", at("old.pem")),
        format!("log.dirs={},{}", at("kafka"), at("old.pem")),
        "log.segment.byte=1\nweir.durability=memory\nweir.shards=200".to_owned(),
    ];
    std::fs::write(at("server.properties"), settings.join("\n")).unwrap();
    Report::of(&[&at("server.properties"), "--timeout", "60s"])
        .expect("fail", "port", "stop the process")
        .expect("fail", "dns", "does not resolve")
        .expect("fail", "certificate", "2001-02-03")
        .expect("fail", "dir.contents", "migrate-from-kafka.md")
        .expect("fail", "dir.owner", "is a file")
        .expect("warn", "settings.warning", "log.segment.bytes")
        .expect("warn", "settings.unsafe", "weir.durability=memory");
    Report::of_node(dir.path(), &["--ssl.key.password", "${env:X}"]).expect(
        "fail",
        "settings",
        "ssl.key.password",
    );
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_names_seccomp_as_the_cause_when_io_uring_is_denied() {
    let dir = temporary();
    for filter in [Filter::Docker, Filter::Systemd] {
        filter.apply_to(|| {
            Report::of_node(dir.path(), &[]).expect("warn", "io", "seccomp");
            Report::of_node(dir.path(), &["--weir.io", "uring"]).expect("fail", "io", "seccomp");
        });
    }
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn doctor_fails_within_five_seconds_when_the_broker_and_the_config_file_hang() {
    let (dir, silent) = (temporary(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (pipe, address) = (dir.path().join("pipe"), silent.local_addr().unwrap().to_string());
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    retry_up_to_three_times(|_| {
        let started = Instant::now();
        let report = Report::of(&["--config", pipe.to_str().unwrap(), "-b", &address]);
        let took = started.elapsed();
        report.expect("fail", "settings", "timed out").expect(
            "fail",
            "cluster.bootstrap",
            &address,
        );
        (took < Duration::from_secs(5)).then_some(()).ok_or(format!("{took:?}"))
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_reports_settings_that_differ_between_brokers_and_a_broker_that_hangs() {
    let controller = free_address();
    let listeners = format!("127.0.0.1:0,CONTROLLER://{controller}");
    let first = start_broker(&["--process.roles", "broker,controller", "--listeners", &listeners]);
    let dir = temporary();
    let joins = ["--join", &controller, "--node.id", "2", "--message.max.bytes", "5000"];
    let second = serve(dir.path(), &joins).start();
    first.client().create("t", 2);
    let report = Report::of(&["-b", &first.address, "--timeout", "60s"]);
    report
        .expect("ok", "cluster.broker", &second.address)
        .expect("ok", "cluster.quorum", "node 1")
        .expect("ok", "cluster.partitions", "offline-partitions: none of 2")
        .expect("warn", "cluster.settings", "message.max.bytes");
    assert!(!report.json.to_string().contains("dir.owner"), "-b alone checks only the cluster");
    runtime::process::pause(second.pid());
    Report::of(&["-b", &first.address]).expect("ok", "cluster.broker", &first.address).expect(
        "fail",
        "cluster.broker",
        "broker 2",
    );
}

fn unpack(bundle: &str) -> BTreeMap<String, String> {
    let file = std::fs::File::open(bundle).unwrap();
    let (mut archive, mut files) =
        (tar::Archive::new(flate2::read::GzDecoder::new(file)), BTreeMap::new());
    for mut entry in archive.entries().unwrap().map(Result::unwrap) {
        let text = files.entry(entry.path().unwrap().display().to_string()).or_default();
        entry.read_to_string(text).unwrap();
    }
    files
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_support_bundle_has_the_report_settings_and_metrics_but_no_secret() {
    let dir = temporary();
    let at = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (port, metrics) = (free_port(), free_port());
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let settings = format!(
        "log.dirs={}\nlisteners=SASL_PLAINTEXT://127.0.0.1:{port}\nsasl.enabled.mechanisms=PLAIN\n\
         weir.metrics.listen=127.0.0.1:{metrics}\nweir.tail.shared=none\n\
         listener.name.sasl_plaintext.plain.sasl.jaas.config={jaas} user_a=\"planted-1\";\n\
         weir.initial.scram.users=SCRAM-SHA-256=[name=b,password=planted-2]\n\
         ssl.keystore.key=planted-3\nplugin.token=planted-4\nplanted-5\nconfig.providers=file\n\
         config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
         ssl.key.password=${{file:{secrets}:key}}\nsuper.users=${{file:{secrets}:user}}\n",
        at("data"),
        secrets = at("secrets")
    );
    let client = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=a\n\
                  sasl.password=planted-1\n";
    let secrets = "key=planted-6\nuser=User:planted-7\n";
    for (name, text) in
        [("server.properties", &*settings), ("client", client), ("secrets", secrets)]
    {
        std::fs::write(at(name), text).unwrap();
    }
    let node =
        [&*at("server.properties"), "--ssl.truststore.password", "planted-8"].map(str::to_owned);
    let broker = default_broker(&[]).without_defaults().args(&node).start();
    let cluster = ["-b", &broker.address, "--command-config", &at("client"), "--timeout", "60s"];
    let bundle = at("bundle.tar.gz");
    let args =
        [&node.each_ref().map(String::as_str)[..], &cluster, &["--bundle", &bundle]].concat();
    let report = Report::of(&args);
    report.expect("ok", "bundle", "8 files").expect("ok", "cluster.broker", "broker 1");
    let files = unpack(&bundle);
    for (name, expected) in [
        ("report.txt", "cluster.quorum"),
        ("node/settings.properties", "ssl.key.password=***"),
        ("node/metrics.txt", "weir_connections"),
        ("broker-1/settings.properties", "sasl.enabled.mechanisms=PLAIN"),
        ("broker-1/metrics.txt", "weir_connections"),
    ] {
        assert!(files[&format!("weir-doctor/{name}")].contains(expected), "{name}: {files:#?}");
    }
    let everything = format!("{files:#?}{}", report.json);
    assert_eq!(everything.split("\\n").find(|line| line.contains("planted")), None);
    Report::of(&args).expect("fail", "bundle", "exists");
    assert_eq!(unpack(&bundle), files);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_without_settings_checks_the_node_that_runs_in_its_directory() {
    let dir = temporary();
    let node = serve(Path::new("relative"), &["--from-env"]).current_dir(dir.path());
    let node = node.env("KAFKA_WEIR_DURABILITY", "os").start();
    let args = ["doctor", "--format", "json", "--timeout", "60s"];
    let output = Command::new(WEIR).args(args).current_dir(dir.path()).output().unwrap();
    Report { code: output.status.code(), json: serde_json::from_slice(&output.stdout).unwrap() }
        .expect("ok", "settings.source", "running node")
        .expect("ok", "dir.contents", "relative")
        .expect("warn", "settings.unsafe", "weir.durability=os");
    // The client's file and the bundle are relative to doctor's directory, and not to the node's.
    let (own, pid) = (temporary(), node.pid().to_string());
    std::fs::write(own.path().join("client"), "client.id=doctor\n").unwrap();
    let both = ["--pid", &pid, "-b", &node.address, "--command-config=client", "--bundle=b.tgz"];
    let output = Command::new(WEIR).args(args).args(both).current_dir(own.path()).output().unwrap();
    Report { code: output.status.code(), json: serde_json::from_slice(&output.stdout).unwrap() }
        .expect("warn", "settings.unsafe", "weir.durability=os")
        .expect("ok", "cluster.broker", &node.address);
    let files = unpack(own.path().join("b.tgz").to_str().unwrap());
    assert!(files["weir-doctor/node/settings.properties"].contains("weir.durability=os"));
    Report::of(&["--pid", &std::process::id().to_string()]).expect(
        "fail",
        "settings.source",
        "not a node",
    );
}
