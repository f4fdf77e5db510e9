//! Tests the log lines and metrics for failed authentication, denied requests, admin changes and
//! the controller's decisions.

use crate::common::logged::{WEIR, temporary};
use crate::common::{Client, batch, free_port, weir};
use model::ErrorCode;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, SystemTime};
use testkit::Command;
use wire::messages::*;

const SECURITY: &str = "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
    sasl.jaas.config=M required username=\"admin\" password=\"admin-secret\" \
    user_admin=\"admin-secret\" user_intern=\"intern-secret\";\n\
    authorizer.class.name=StandardAuthorizer\nsuper.users=User:admin;User:ANONYMOUS\n\
    connection.failed.authentication.delay.ms=1\n";
const BY_ADMIN: &str = "principal=User:admin address=127.0.0.1";

fn until(what: impl Fn() -> String, mut is_done: impl FnMut() -> bool) {
    for _ in 0..1200 {
        if is_done() {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("not within a minute: {}", what());
}

fn address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// A node process with one listener without authentication and one for SASL/PLAIN. Dropping it
/// kills the process with SIGKILL.
struct Node {
    child: Child,
    home: PathBuf,
    open: String,
    sasl: String,
    metrics: String,
}

impl Node {
    fn start(home: &Path, more_listeners: &str, settings: &str) -> Self {
        let (open, sasl, metrics) = (address(), address(), address());
        let text = format!(
            "listeners=PLAINTEXT://{open},SASL_PLAINTEXT://{sasl}{more_listeners}\n\
             log.dirs={}/data\nweir.metrics.listen={metrics}\nweir.shards=1\n\
             weir.tail.shared=none\noffsets.topic.num.partitions=1\n{SECURITY}{settings}",
            home.display()
        );
        std::fs::create_dir_all(home).unwrap();
        std::fs::write(home.join("config"), text).unwrap();
        Self { child: Self::spawn(home), home: home.to_owned(), open, sasl, metrics }
    }

    fn spawn(home: &Path) -> Child {
        let mut command = weir(&["--config", home.join("config").to_str().unwrap()]);
        command.stdout(std::fs::File::create(home.join("out")).unwrap());
        command.stderr(std::fs::File::create(home.join("log")).unwrap()).spawn().unwrap()
    }

    fn until_serving(&self) {
        let out = || std::fs::read_to_string(self.home.join("out")).unwrap();
        until(|| self.log(), || out().contains("listening on"));
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Stops the node cleanly, which flushes its log, and returns the log.
    fn stop(&mut self) -> String {
        runtime::process::terminate(self.child.id());
        assert!(self.child.wait().unwrap().success(), "{}", self.log());
        self.log()
    }

    fn restart(&mut self) {
        self.child = Self::spawn(&self.home);
        self.until_serving();
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.home.join("log")).unwrap()
    }

    /// Waits until one line of the node's log contains every string in `parts`.
    fn expect(&self, parts: &[&str]) {
        let is_logged = || self.log().lines().any(|line| parts.iter().all(|p| line.contains(p)));
        until(|| format!("{parts:?} in\n{}", self.log()), is_logged);
    }

    fn metric(&self, series: &str) -> f64 {
        let (mut stream, mut page) = (TcpStream::connect(&self.metrics).unwrap(), String::new());
        stream.write_all(b"GET /metrics HTTP/1.1\r\nConnection: close\r\n\r\n").unwrap();
        stream.read_to_string(&mut page).unwrap();
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {series} in {page}")).parse().unwrap()
    }

    fn client(&self, user: &str) -> Client {
        let mut client = Client::connect(&self.sasl).with_long_timeout();
        assert_eq!(client.authenticate(user, &format!("{user}-secret")), ErrorCode::None);
        client
    }

    /// Runs an admin command as a user, and returns whether it succeeded.
    fn run(&self, user: &str, words: &str) -> bool {
        let config = self.home.join("client");
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
             PlainLoginModule required username=\"{user}\" password=\"{user}-secret\";\n"
        );
        std::fs::write(&config, text).unwrap();
        let mut command = Command::new(WEIR);
        command.args(words.split(' ')).args(["-b", &self.sasl, "--command-config"]).arg(config);
        command.current_dir(&self.home).stdout(Stdio::null()).status().unwrap().success()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Makes each kind of metadata change through `broker`, and finds it in the log of `controller`.
fn check_admin_changes(broker: &Node, controller: &Node) {
    std::fs::write(broker.home.join("password"), "carol-secret\n").unwrap();
    for (command, line) in [
        ("topic create pay --partitions 2", "Created a topic. topic=pay"),
        ("topic alter pay --partitions 3", "Added partitions. topic=pay partitions=3 previous=2"),
        ("config set topic pay retention.ms=5000", "topic=pay setting=retention.ms value=5000"),
        ("config unset topic pay retention.ms", "Deleted a setting. topic=pay"),
        (
            "acl allow User:carol read --topic pay",
            "Created an ACL. permission=Allow acl_principal=User:carol",
        ),
        (
            "acl remove --principal User:carol --topic pay",
            "Deleted an ACL. permission=Allow acl_principal=User:carol",
        ),
        ("user set carol --password-file password", "Set a SCRAM credential. user=carol"),
        ("user delete carol", "Deleted a SCRAM credential. user=carol"),
    ] {
        assert!(broker.run("admin", command), "{command}");
        controller.expect(&[line, BY_ADMIN]);
    }
    assert!(!broker.run("intern", "topic create loot"));
    controller.expect(&["WARN", "principal=User:intern", "operation=Create", "resource=loot"]);
    assert_eq!(controller.metric("weir_requests_denied_total{api=\"CreateTopics\"}"), 1.0);
    assert!(broker.run("admin", "topic delete pay"));
    controller.expect(&["Deleted a topic. topic=pay", BY_ADMIN]);
    assert!(!controller.log().contains("-secret"));
}

#[test]
fn a_standalone_broker_logs_admin_changes_once() {
    let dir = temporary();
    let mut node = Node::start(dir.path(), "", "");
    node.until_serving();
    check_admin_changes(&node, &node);
    let mut admin = node.client("admin");
    admin.create("t", 1);
    admin.produce("t", -1, &batch(3, 10));
    assert!(node.run("admin", "topic delete-records t -p 0 -o 2"));
    assert!(node.run("admin", "topic delete-records t -p 0 -o 2"));
    assert!(node.run("admin", "topic delete-records t -p 0 -o 3"));
    node.expect(&["Deleted records. partition=t-0 before_offset=3", BY_ADMIN]);
    assert_eq!(node.log().matches("Deleted records.").count(), 2);

    let group = "g\x1b[2J\nforged".to_owned();
    let mut heartbeat = ShareGroupHeartbeatRequest {
        group_id: group.clone(),
        member_id: "m".to_owned(),
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        ..Default::default()
    };
    for (epoch, reason) in [(0, "a member joined"), (-1, "a member left")] {
        heartbeat.member_epoch = epoch;
        assert_eq!(admin.call::<_, ShareGroupHeartbeatResponse>(&heartbeat, 1).error_code, 0);
        node.expect(&[r#"rebalancing. group="g\u{1b}[2J\nforged" group_type=share"#, reason]);
        heartbeat.subscribed_topic_names = None;
    }
    let _: DeleteGroupsResponse = admin.call(&DeleteGroupsRequest { groups_names: vec![group] }, 2);
    node.expect(&["Deleted a group.", "forged", BY_ADMIN]);

    node.stop();
    node.restart();
    node.client("admin").create("u", 1);
    assert_eq!(node.stop().matches("Created a topic.").count(), 1);
}

#[test]
fn failed_logins_and_denied_requests_are_counted_and_logged_with_a_rate_limit() {
    let dir = temporary();
    let mut node = Node::start(dir.path(), "", "");
    node.until_serving();
    let failed_logins = "weir_logins_failed_total{listener=\"SASL_PLAINTEXT\"}";
    assert_eq!(node.metric(failed_logins), 0.0);
    Client::connect(&node.sasl).authenticate("in tern", "wrong-secret");
    let fields = r#"user="in tern" mechanism=PLAIN listener=SASL_PLAINTEXT address=127.0.0.1"#;
    node.expect(&["WARN [security] Authentication failed.", fields]);
    assert_eq!(node.metric(failed_logins), 1.0);
    assert_eq!(node.metric("weir_requests_total{api=\"SaslHandshake\"}"), 1.0);
    assert_eq!(node.metric("weir_requests_total{api=\"SaslAuthenticate\"}"), 1.0);

    let mut admin = node.client("admin");
    admin.create("t", 2);
    assert!(node.run("intern", "topic list") && node.run("intern", "group list"));
    let (mut intern, records) = (node.client("intern"), batch(1, 10));
    for _ in 0..50 {
        let frame = intern.produce_frame("t", -1, &[(0, &records), (1, &records)]);
        intern.send(&frame);
        intern.read_produce_response().unwrap();
    }
    assert_eq!(node.metric("weir_requests_denied_total{api=\"Produce\"}"), 50.0);
    admin.produce("t", -1, &batch(2, 600_000));
    node.expect(&["Rejected a produce request. topic=t", "error=MESSAGE_TOO_LARGE", BY_ADMIN]);

    let log = node.stop();
    let denials: Vec<_> = log.lines().filter(|line| line.contains("Denied")).collect();
    let fields = "principal=User:intern address=127.0.0.1 api=Produce operation=Write \
                  resource_type=Topic resource=t";
    assert!(denials.iter().all(|line| line.contains(fields)), "a listing is no denial: {log}");
    let suppressed = |line: &&str| line.split_once("suppressed=")?.1.parse::<usize>().ok();
    let plain = denials.iter().filter(|line| suppressed(line).is_none()).count();
    let total = plain + denials.iter().filter_map(suppressed).sum::<usize>();
    // On a stalled machine, a new rate-limit interval's first line may also have `suppressed=`.
    assert!(denials.len() < 50 && (49..=50).contains(&total), "{log}");
    assert!(!log.contains("-secret") && !log.contains("Closed a connection"), "{log}");
}

#[test]
fn tls_listener_reports_the_earliest_certificate_expiry_and_failed_handshakes() {
    let dir = temporary();
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    (params.is_ca, params.not_after) =
        (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(2100, 1, 1));
    let authority = params.self_signed(&key).unwrap().pem();
    let (issuer, key) = (Issuer::new(params, key), KeyPair::generate().unwrap());
    let leaf = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let chain = leaf.signed_by(&key, &issuer).unwrap().pem() + &authority;
    let (keystore, tls) = (dir.path().join("node.pem"), address());
    std::fs::write(&keystore, chain + &key.serialize_pem()).unwrap();
    let setting = format!("ssl.keystore.location={}", keystore.display());
    let node = Node::start(dir.path(), &format!(",SSL://{tls}"), &setting);
    node.until_serving();

    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as f64;
    let (before, left) = (now(), node.metric("weir_certificate_expiry_seconds{listener=\"SSL\"}"));
    assert!((before + left..=now() + left).contains(&4_102_444_800.0), "{left}");
    let mut plaintext = Client::connect(&tls);
    plaintext.send(&[0; 20]);
    node.expect(&["Authentication failed. mechanism=TLS listener=SSL address=127.0.0.1"]);
    assert_eq!(node.metric("weir_logins_failed_total{listener=\"SSL\"}"), 1.0);
}

/// Starts node 1 as the only controller and a broker, and brokers 2 and 3. Returns them and the
/// controller's address.
fn cluster(dir: &Path) -> ([Node; 3], String) {
    let controller = address();
    let nodes = [1, 2, 3].map(|id| {
        let (roles, listener) = match id {
            1 => ("broker,controller", format!(",CONTROLLER://{controller}")),
            _ => ("broker", String::new()),
        };
        let settings = format!(
            "node.id={id}\nprocess.roles={roles}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers={controller}\n\
             listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,\
             SASL_PLAINTEXT:SASL_PLAINTEXT\n"
        );
        Node::start(&dir.join(id.to_string()), &listener, &settings)
    });
    nodes.iter().for_each(Node::until_serving);
    (nodes, controller)
}

#[test]
fn controller_logs_forwarded_admin_changes_failed_logins_and_denied_requests() {
    let dir = temporary();
    let ([first, second, _third], controller) = cluster(dir.path());
    second.expect(&["The active controller changed. controller=1"]);
    check_admin_changes(&second, &first);
    Client::connect(&controller).authenticate("admin", "wrong-secret");
    first.expect(&["Authentication failed. user=admin mechanism=PLAIN listener=CONTROLLER"]);
    assert_eq!(first.metric("weir_logins_failed_total{listener=\"CONTROLLER\"}"), 1.0);
    let mut intern = Client::connect(&controller);
    assert_eq!(intern.authenticate("intern", "intern-secret"), ErrorCode::None);
    let _: DescribeQuorumResponse = intern.call(&DescribeQuorumRequest::of_metadata(), 0);
    first.expect(&["principal=User:intern", "api=DescribeQuorum", "resource_type=Cluster"]);
}

#[test]
fn the_controller_logs_and_counts_fencing_isr_changes_and_elections() {
    let dir = temporary();
    let ([mut first, mut second, mut third], _) = cluster(dir.path());
    let assignments =
        vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2, 3] }];
    let topics = vec![CreatableTopic { name: "t".to_owned(), assignments, ..Default::default() }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let created: CreateTopicsResponse =
        Client::connect(&first.open).with_long_timeout().call(&request, 7);
    assert_eq!(created.topics[0].error_code, 0);

    second.kill();
    first.expect(&["WARN [controller] Fenced a broker. broker=2 reason="]);
    first.expect(&["Shrank the ISR. partition=t-0 isr=3 previous=2,3"]);
    first.expect(&["INFO [controller] Elected a leader. partition=t-0 leader=3 previous=2"]);
    third.kill();
    first.expect(&["WARN [controller] A partition has no leader and is offline. partition=t-0"]);
    assert_eq!(first.metric("weir_cluster_brokers{state=\"fenced\"}"), 2.0);
    assert_eq!(first.metric("weir_cluster_partitions_offline"), 1.0);
    second.restart();
    assert!(first.run("admin", "cluster elect-leaders t --unclean"));
    first.expect(&["WARN [controller] Elected a leader uncleanly", "leader=2", BY_ADMIN]);
    for (series, value) in [
        ("weir_elections_total{kind=\"clean\"}", 1.0),
        ("weir_elections_total{kind=\"unclean\"}", 1.0),
        ("weir_cluster_brokers{state=\"active\"}", 2.0),
        ("weir_cluster_partitions_offline", 0.0),
        ("weir_quorum_leader", 1.0),
    ] {
        assert_eq!(first.metric(series), value, "{series}");
    }
    third.restart();
    first.expect(&["Expanded the ISR. partition=t-0"]);
    assert_eq!(first.stop().matches("Unfenced a broker. broker=3").count(), 2);

    first.restart();
    let log = first.log();
    assert!(!log.contains("Created a topic") && !log.contains("uncleanly;"), "a replay: {log}");
}
