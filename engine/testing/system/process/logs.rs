//! Tests the log lines and metrics for failed authentication, denied requests, admin changes and
//! the controller's decisions.

use crate::common::{BrokerExt, Client, WEIR, batch, small_broker, temporary};
use model::ErrorCode;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use std::process::Stdio;
use std::time::SystemTime;
use testkit::{Broker, Command, free_address};
use wire::messages::*;

const SECURITY: &str = "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
    sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"admin-secret\" \
    user_admin=\"admin-secret\" user_intern=\"intern-secret\";\n\
    authorizer.class.name=StandardAuthorizer\nsuper.users=User:admin;User:ANONYMOUS\n\
    connection.failed.authentication.delay.ms=1\n";
const BY_ADMIN: &str = "principal=User:admin address=127.0.0.1";

/// A stopped node whose first listener has no authentication, and whose second has SASL/PLAIN.
fn configured(more_listeners: &str, settings: &str) -> Broker {
    let node = small_broker(&[]);
    let text = format!(
        "listeners=PLAINTEXT://{},SASL_PLAINTEXT://{}{more_listeners}\n\
         log.dirs={}\nweir.metrics.listen=127.0.0.1:0\nweir.shards=1\n\
         weir.tail.shared=none\noffsets.topic.num.partitions=1\n{SECURITY}{settings}",
        free_address(),
        free_address(),
        node.data().display()
    );
    let file = node.home().join("config");
    std::fs::write(&file, text).unwrap();
    node.default_flag("config", file.display())
}

fn metric(node: &Broker, series: &str) -> f64 {
    let page = node.metrics();
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {series} in {page}")).parse().unwrap()
}

fn client_of(node: &Broker, user: &str) -> Client {
    let mut client = Client::connect(&node.listener(1));
    assert_eq!(client.authenticate(user, &format!("{user}-secret")), ErrorCode::None);
    client
}

/// Runs an admin command as a user, and returns whether it succeeded.
fn run(node: &Broker, user: &str, words: &str) -> bool {
    let config = node.home().join("client");
    let text = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
         PlainLoginModule required username=\"{user}\" password=\"{user}-secret\";\n"
    );
    std::fs::write(&config, text).unwrap();
    let mut command = Command::new(WEIR);
    command.args(words.split(' ')).args(["-b", &node.listener(1), "--command-config"]).arg(config);
    command.current_dir(node.home()).stdout(Stdio::null()).status().unwrap().success()
}

/// Makes each kind of metadata change through `broker`, and finds it in the log of `controller`.
fn check_admin_changes(broker: &Broker, controller: &Broker) {
    std::fs::write(broker.home().join("password"), "carol-secret\n").unwrap();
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
        assert!(run(broker, "admin", command), "{command}");
        controller.wait_for_log(&[line, BY_ADMIN]);
    }
    assert!(!run(broker, "intern", "topic create loot"));
    controller.wait_for_log(&[
        "WARN",
        "principal=User:intern",
        "operation=Create",
        "resource=loot",
    ]);
    assert_eq!(metric(controller, "weir_requests_denied_total{api=\"CreateTopics\"}"), 1.0);
    assert!(run(broker, "admin", "topic delete pay"));
    controller.wait_for_log(&["Deleted a topic. topic=pay", BY_ADMIN]);
    assert!(!controller.log().contains("-secret"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_standalone_broker_logs_admin_changes_once() {
    let mut node = configured("", "").start();
    check_admin_changes(&node, &node);
    let mut admin = client_of(&node, "admin");
    admin.create("t", 1);
    admin.produce("t", -1, &batch(3, 10));
    assert!(run(&node, "admin", "topic delete-records t -p 0 -o 2"));
    assert!(run(&node, "admin", "topic delete-records t -p 0 -o 2"));
    assert!(run(&node, "admin", "topic delete-records t -p 0 -o 3"));
    node.wait_for_log(&["Deleted records. partition=t-0 before_offset=3", BY_ADMIN]);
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
        node.wait_for_log(&[r#"rebalancing. group="g\u{1b}[2J\nforged" group_type=share"#, reason]);
        heartbeat.subscribed_topic_names = None;
    }
    let _: DeleteGroupsResponse = admin.call(&DeleteGroupsRequest { groups_names: vec![group] }, 2);
    node.wait_for_log(&["Deleted a group.", "forged", BY_ADMIN]);

    node.stop();
    node.restart();
    client_of(&node, "admin").create("u", 1);
    assert_eq!(node.stop().matches("Created a topic.").count(), 1);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn failed_logins_and_denied_requests_are_counted_and_logged_with_a_rate_limit() {
    let mut node = configured("", "").start();
    let failed_logins = "weir_logins_failed_total{listener=\"SASL_PLAINTEXT\"}";
    assert_eq!(metric(&node, failed_logins), 0.0);
    Client::connect(&node.listener(1)).authenticate("in tern", "wrong-secret");
    let fields = r#"user="in tern" mechanism=PLAIN listener=SASL_PLAINTEXT address=127.0.0.1"#;
    node.wait_for_log(&["WARN [security] Authentication failed.", fields]);
    assert_eq!(metric(&node, failed_logins), 1.0);
    assert_eq!(metric(&node, "weir_requests_total{api=\"SaslHandshake\"}"), 1.0);
    assert_eq!(metric(&node, "weir_requests_total{api=\"SaslAuthenticate\"}"), 1.0);

    let mut admin = client_of(&node, "admin");
    admin.create("t", 2);
    assert!(run(&node, "intern", "topic list") && run(&node, "intern", "group list"));
    let (mut intern, records) = (client_of(&node, "intern"), batch(1, 10));
    for _ in 0..50 {
        let frame = intern.produce_frame("t", -1, &[(0, &records), (1, &records)]);
        intern.send(&frame);
        intern.read_produce_response().unwrap();
    }
    assert_eq!(metric(&node, "weir_requests_denied_total{api=\"Produce\"}"), 50.0);
    admin.produce("t", -1, &batch(2, 600_000));
    node.wait_for_log(&[
        "Rejected a produce request. topic=t",
        "error=MESSAGE_TOO_LARGE",
        BY_ADMIN,
    ]);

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
#[ignore = "slow: cargo xtask check"]
fn tls_listener_reports_the_earliest_certificate_expiry_and_failed_handshakes() {
    let dir = temporary();
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    (params.is_ca, params.not_after) =
        (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(2100, 1, 1));
    let authority = params.self_signed(&key).unwrap().pem();
    let (issuer, key) = (Issuer::new(params, key), KeyPair::generate().unwrap());
    let leaf = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let chain = leaf.signed_by(&key, &issuer).unwrap().pem() + &authority;
    let (keystore, tls) = (dir.path().join("node.pem"), free_address());
    std::fs::write(&keystore, chain + &key.serialize_pem()).unwrap();
    let setting = format!("ssl.keystore.location={}", keystore.display());
    let node = configured(&format!(",SSL://{tls}"), &setting).start();

    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as f64;
    let (before, left) =
        (now(), metric(&node, "weir_certificate_expiry_seconds{listener=\"SSL\"}"));
    assert!((before + left..=now() + left).contains(&4_102_444_800.0), "{left}");
    let mut plaintext = Client::connect(&tls);
    plaintext.send(&[0; 20]);
    node.wait_for_log(&["Authentication failed. mechanism=TLS listener=SSL address=127.0.0.1"]);
    assert_eq!(metric(&node, "weir_logins_failed_total{listener=\"SSL\"}"), 1.0);
}

/// Starts node 1 as the only controller and a broker, and brokers 2 and 3. Returns them and the
/// controller's address.
fn cluster() -> ([Broker; 3], String) {
    let controller = free_address();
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
        configured(&listener, &settings).start()
    });

    (nodes, controller)
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn controller_logs_forwarded_admin_changes_failed_logins_and_denied_requests() {
    let ([first, second, _third], controller) = cluster();
    second.wait_for_log(&["The active controller changed. controller=1"]);
    check_admin_changes(&second, &first);
    Client::connect(&controller).authenticate("admin", "wrong-secret");
    first.wait_for_log(&["Authentication failed. user=admin mechanism=PLAIN listener=CONTROLLER"]);
    assert_eq!(metric(&first, "weir_logins_failed_total{listener=\"CONTROLLER\"}"), 1.0);
    let mut intern = Client::connect(&controller);
    assert_eq!(intern.authenticate("intern", "intern-secret"), ErrorCode::None);
    let _: DescribeQuorumResponse = intern.call(&DescribeQuorumRequest::of_metadata(), 0);
    first.wait_for_log(&["principal=User:intern", "api=DescribeQuorum", "resource_type=Cluster"]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn the_controller_logs_and_counts_fencing_isr_changes_and_elections() {
    let ([mut first, mut second, mut third], _) = cluster();
    let assignments =
        vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2, 3] }];
    let topics = vec![CreatableTopic { name: "t".to_owned(), assignments, ..Default::default() }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let created: CreateTopicsResponse = first.client().call(&request, 7);
    assert_eq!(created.topics[0].error_code, 0);

    second.kill();
    first.wait_for_log(&["WARN [controller] Fenced a broker. broker=2 reason="]);
    first.wait_for_log(&["Shrank the ISR. partition=t-0 isr=3 previous=2,3"]);
    first.wait_for_log(&["INFO [controller] Elected a leader. partition=t-0 leader=3 previous=2"]);
    third.kill();
    first.wait_for_log(&[
        "WARN [controller] A partition has no leader and is offline. partition=t-0",
    ]);
    assert_eq!(metric(&first, "weir_cluster_brokers{state=\"fenced\"}"), 2.0);
    assert_eq!(metric(&first, "weir_cluster_partitions_offline"), 1.0);
    second.restart();
    assert!(run(&first, "admin", "cluster elect-leaders t --unclean"));
    first.wait_for_log(&["WARN [controller] Elected a leader uncleanly", "leader=2", BY_ADMIN]);
    for (series, value) in [
        ("weir_elections_total{kind=\"clean\"}", 1.0),
        ("weir_elections_total{kind=\"unclean\"}", 1.0),
        ("weir_cluster_brokers{state=\"active\"}", 2.0),
        ("weir_cluster_partitions_offline", 0.0),
        ("weir_quorum_leader", 1.0),
    ] {
        assert_eq!(metric(&first, series), value, "{series}");
    }
    third.restart();
    first.wait_for_log(&["Expanded the ISR. partition=t-0"]);
    assert_eq!(first.stop().matches("Unfenced a broker. broker=3").count(), 2);

    first.restart();
    let log = first.log();
    assert!(!log.contains("Created a topic") && !log.contains("uncleanly;"), "a replay: {log}");
}
