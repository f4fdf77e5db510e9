//! Tests of SASL, ACLs and TLS in broker processes, including after SIGKILL and between the nodes
//! of a cluster.

use crate::common::sharer::ShareConsumer;
use crate::common::{
    BrokerExt, Client, WEIR, batch, failure_log, fetch_all, small_broker, start_broker, temporary,
};
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::{Broker, Command, eventually, free_address, free_port};
use wire::messages::*;

const TOPIC: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;

fn configured(file: &Path) -> Broker {
    small_broker(&["--config", file.to_str().unwrap()])
}

fn admin(args: &[&str], config: &Path) -> (bool, String) {
    let output =
        Command::new(WEIR).args(args).arg("--command-config").arg(config).output().unwrap();
    let reported =
        String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    (output.status.success(), reported.into_owned())
}

/// Writes a client properties file and returns its path.
fn client_file(dir: &Path, name: &str, protocol: &str, mechanism: &str, user: &str) -> PathBuf {
    let module = if mechanism == "PLAIN" { "PlainLoginModule" } else { "ScramLoginModule" };
    let text = format!(
        "security.protocol={protocol}\nssl.truststore.location={}\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config={module} required username=\"{user}\" password=\"{user}-secret\";\n",
        dir.join("authority.pem").display()
    );
    let path = dir.join(name);
    std::fs::write(&path, text).unwrap();
    path
}

fn allow(client: &mut Client, topic: &str, operation: i8) {
    let creation = AclCreation {
        resource_type: TOPIC,
        resource_name: topic.to_owned(),
        principal: "User:some".to_owned(),
        host: "*".to_owned(),
        operation,
        permission_type: 3,
        ..Default::default()
    };
    let response: CreateAclsResponse =
        client.call(&CreateAclsRequest { creations: vec![creation] }, 3);
    assert_eq!(response.results[0].error_code, 0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn authentication_and_acls_are_enforced_before_and_after_sigkill() {
    let dir = temporary();
    let (open, login) = (free_port(), free_port());
    let file = dir.path().join("weir.properties");
    let settings = format!(
        "log.dirs={}\nlisteners=PLAINTEXT://127.0.0.1:{open},LOGIN://127.0.0.1:{login}\nweir.shards=2\n\
         listener.security.protocol.map=LOGIN:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_some=\"some-secret\";\nauthorizer.class.name=StandardAuthorizer\n\
         super.users=User:ANONYMOUS\nconnection.failed.authentication.delay.ms=1\n",
        dir.path().join("data").display()
    );
    std::fs::write(&file, settings).unwrap();
    let running = configured(&file).start();
    let at = |port: u16| format!("127.0.0.1:{port}");

    let plain = dir.path().join("plain");
    std::fs::write(&plain, "").unwrap();
    let mut boss = running.client();
    // Use several partitions, so that some are owned by the other shard.
    for topic in ["t", "u"] {
        boss.create(topic, 4);
    }
    allow(&mut boss, "t", WRITE);
    let log_in = || {
        let mut client = Client::connect(&at(login));
        assert_eq!(client.authenticate("some", "some-secret"), ErrorCode::None);
        client
    };
    let mut stranger = Client::connect(&at(login));
    assert_eq!(stranger.authenticate("some", "wrong"), ErrorCode::SaslAuthenticationFailed);
    assert!(stranger.receive().is_none(), "the connection is closed");
    let batch = batch(1, 10);
    let write_all = |client: &mut Client, topic: &str| {
        let all: Vec<(i32, &[u8])> = (0..4).map(|index| (index, &batch[..])).collect();
        let frame = client.produce_frame(topic, -1, &all);
        client.send(&frame);
        let results = client.read_produce_response().unwrap().into_iter();
        results.map(|(_, error, _)| ErrorCode::from_code(error)).collect::<Vec<_>>()
    };
    let mut some = log_in();
    assert_eq!(write_all(&mut some, "t"), [ErrorCode::None; 4]);
    assert_eq!(write_all(&mut some, "u"), [ErrorCode::TopicAuthorizationFailed; 4]);
    assert_eq!(write_all(&mut some, "absent"), [ErrorCode::TopicAuthorizationFailed; 4]);
    let read = |client: &mut Client, partition| {
        let (found, error) = fetch_all(client, partition, 0);
        (found.len(), error)
    };
    for partition in 0..4 {
        assert_eq!(read(&mut some, partition), (0, ErrorCode::TopicAuthorizationFailed));
    }
    let request =
        InitProducerIdRequest { transactional_id: Some("x".to_owned()), ..Default::default() };
    let response: InitProducerIdResponse = some.call(&request, 4);
    assert_eq!(response.error_code, ErrorCode::TransactionalIdAuthorizationFailed.code());
    let response: AddRaftVoterResponse = some.call(&AddRaftVoterRequest::default(), 0);
    assert_eq!(response.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    allow(&mut boss, "t", READ);
    for partition in 0..4 {
        assert_eq!(read(&mut some, partition), (1, ErrorCode::None), "ACLs apply immediately");
    }
    // Add a SCRAM user, whose credentials exist only on disk and not in the config file.
    let word = dir.path().join("word");
    std::fs::write(&word, "other-secret\n").unwrap();
    let set = ["user", "set", "other", "-b", &at(open), "--password-file", word.to_str().unwrap()];
    assert!(admin(&set, &plain).0);
    drop(running);
    let _running = configured(&file).start();

    let mut some = log_in();
    assert_eq!(write_all(&mut some, "t"), [ErrorCode::None; 4]);
    assert_eq!(write_all(&mut some, "u"), [ErrorCode::TopicAuthorizationFailed; 4]);
    let scram = client_file(dir.path(), "scram", "SASL_PLAINTEXT", "SCRAM-SHA-256", "other");
    let listed = admin(&["topic", "list", "-b", &at(login)], &scram);
    assert!(listed.0 && !listed.1.contains('t'), "no topic is listed without ACLs: {listed:?}");
}

/// Writes a CA certificate, and a key with a certificate for localhost that the CA signed.
fn certificates(dir: &Path) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    std::fs::write(dir.join("authority.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let signed = params.signed_by(&key, &issuer).unwrap().pem();
    std::fs::write(dir.join("node.pem"), signed + &key.serialize_pem()).unwrap();
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cluster_nodes_authenticate_each_other_with_tls_and_sasl() {
    let dir = temporary();
    certificates(dir.path());
    let ports: Vec<[u16; 2]> = (0..3).map(|_| [free_port(), free_port()]).collect();
    let controllers: Vec<String> =
        ports.iter().map(|[_, port]| format!("localhost:{port}")).collect();
    let mut nodes = Vec::new();
    for (number, [clients, controller]) in ports.iter().enumerate() {
        let file = dir.path().join(format!("{number}.properties"));
        let home = dir.path().display();
        let settings = format!(
            "process.roles=broker,controller\nnode.id={number}\nlog.dirs={home}/{number}\n\
             controller.quorum.bootstrap.servers={}\n\
             listeners=CLIENTS://localhost:{clients},CONTROLLER://localhost:{controller}\n\
             listener.security.protocol.map=CLIENTS:SASL_SSL,CONTROLLER:SASL_SSL\n\
             ssl.keystore.location={home}/node.pem\nssl.truststore.location={home}/authority.pem\n\
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
             sasl.mechanism.controller.protocol=PLAIN\n\
             sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" password=\"node-secret\" user_node=\"node-secret\" \
             user_boss=\"boss-secret\";\nauthorizer.class.name=StandardAuthorizer\n\
             super.users=User:node;User:boss\ndefault.replication.factor=3\nmin.insync.replicas=2\n",
            controllers.join(",")
        );
        std::fs::write(&file, settings).unwrap();
        nodes.push(configured(&file));
        nodes.last_mut().unwrap().spawn().unwrap();
    }
    let boss = client_file(dir.path(), "boss", "SASL_SSL", "PLAIN", "boss");
    let at =
        ports.iter().map(|[port, _]| format!("localhost:{port}")).collect::<Vec<_>>().join(",");
    let create = ["topic", "create", "t", "--if-not-exists", "--partitions", "3", "-b", &at];
    eventually("the topic is created", || admin(&create, &boss).0);
    let all_in_sync = || {
        let (done, lacking) = admin(
            &["cluster", "partitions", "--under-replicated", "--format", "json", "-b", &at],
            &boss,
        );
        done && lacking.trim() == "[]"
    };
    eventually("all replicas are in sync", all_in_sync);
    // ACLs and users are cluster metadata, so a change through one node applies on all nodes.
    let word = dir.path().join("word");
    std::fs::write(&word, "other-secret\n").unwrap();
    let set = ["user", "set", "other", "--password-file", word.to_str().unwrap(), "-b", &at];
    assert!(admin(&set, &boss).0);
    assert!(admin(&["acl", "allow", "User:other", "describe", "--topic", "t", "-b", &at], &boss).0);
    let other = client_file(dir.path(), "other", "SASL_SSL", "SCRAM-SHA-512", "other");
    for [port, _] in &ports {
        let at = format!("localhost:{port}");
        eventually("this node has the ACL", || {
            let (done, message) = admin(&["topic", "list", "-b", &at], &other);
            done && message.contains('t')
        });
        let (done, message) = admin(&["topic", "create", "u", "-b", &at], &other);
        assert!(!done && message.contains("TOPIC_AUTHORIZATION_FAILED"), "{message}");
        let (done, message) = admin(&["topic", "delete", "t", "-b", &at], &other);
        assert!(!done && message.contains("TOPIC_AUTHORIZATION_FAILED"), "{message}");
    }
    // A client that does not authenticate cannot read the metadata log.
    let mut stranger = Client::connect(&controllers[0]);
    stranger.send(&[0; 20]);
    // The controller sends a TLS alert or nothing, but never a Kafka response.
    assert!(stranger.receive().is_none(), "no response without TLS");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn slow_tls_handshake_succeeds_and_bytes_after_close_notify_block_nothing() {
    let dir = temporary();
    certificates(dir.path());
    let tls = free_address();
    let listeners = format!("PLAINTEXT://127.0.0.1:0,SSL://{tls}");
    let key = format!("--ssl.keystore.location={}/node.pem", dir.path().display());
    let broker = start_broker(&["--listeners", &listeners, &key, "--weir.shards=1"]);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.path().join("authority.pem")).unwrap()).unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let config = rustls::ClientConfig::builder_with_provider(provider.into());
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let name = "localhost".try_into().unwrap();
    let mut session = rustls::ClientConnection::new(config.into(), name).unwrap();
    let mut stranger = Client::connect(&tls);
    std::thread::sleep(Duration::from_millis(2500));
    session.complete_io(&mut stranger.stream).expect("the broker waits for the handshake");
    session.send_close_notify();
    let mut last = Vec::new();
    session.write_tls(&mut last).unwrap();
    last.resize(12_000, 7);
    stranger.send(&last);
    let _ = stranger.stream.read_to_end(&mut Vec::new());
    broker.client().create("t", 1);
}

/// Runs `weir acl` as the anonymous user.
fn acl(broker: &Broker, words: &str) -> (bool, String) {
    let words = format!("acl {words} -b {}", broker.address);
    admin(&words.split(' ').collect::<Vec<_>>(), Path::new("/dev/null"))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cluster_without_authorizer_rejects_acls() {
    let broker = start_broker(&["--process.roles", "broker,controller"]);
    let (done, message) = acl(&broker, "allow User:a read --topic t");
    assert!(!done && message.contains("SECURITY_DISABLED"), "{message}");
    broker.client().create("t", 1);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn denied_topic_is_not_reachable_through_other_apis() {
    let mut broker = start_broker(&[
        "--authorizer.class.name=StandardAuthorizer",
        "--allow.everyone.if.no.acl.found=true",
    ]);
    let mut client = broker.client();
    client.create("t", 1);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "m", "t");
    sharer.fetch(Vec::new());
    assert_eq!(client.produce("t", -1, &batch(1, 10)), Some((0, 0)));
    // A transactional batch cannot be authorized if the request has no transactional ID.
    let mut builder = BatchBuilder::default();
    builder.begin(0);
    builder.set_producer(Producer { id: ProducerId(1), epoch: 0 }, 0, true);
    builder.push(0, None, None, &[]);
    let (error, _) = client.produce("t", -1, builder.finish(Compression::None)).unwrap();
    assert_eq!(error, ErrorCode::TransactionalIdAuthorizationFailed.code());

    assert!(acl(&broker, "deny User:* all --topic t").0);
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    let (group_id, member_id) = (Some("g".to_owned()), Some("m".to_owned()));
    let request = ShareFetchRequest {
        group_id,
        member_id,
        share_session_epoch: 1,
        max_records: 9,
        ..Default::default()
    };
    let response: ShareFetchResponse = sharer.client.call(&request, 2);
    let told = &response.responses[0].partitions[0];
    assert_eq!((told.error_code, told.records.len()), (denied, 0), "denied in an open session");
    let request =
        ShareGroupDescribeRequest { group_ids: vec!["g".to_owned()], ..Default::default() };
    let response: ShareGroupDescribeResponse = client.call(&request, 1);
    assert_eq!((response.groups[0].error_code, response.groups[0].members.len()), (denied, 0));
    let groups = vec![ShareOffsetsGroup { group_id: "g".to_owned(), topics: None }];
    let response: DescribeShareGroupOffsetsResponse =
        client.call(&DescribeShareGroupOffsetsRequest { groups, with_counts: true }, 1);
    assert!(response.groups[0].topics.is_empty(), "{response:?}");
    let reads = Subtopology { source_topics: vec!["t".to_owned()], ..Default::default() };
    let topology = Some(Topology { epoch: 0, subtopologies: vec![reads] });
    let request =
        StreamsGroupHeartbeatRequest { group_id: "s".to_owned(), topology, ..Default::default() };
    let response: StreamsGroupHeartbeatResponse = client.call(&request, 0);
    assert_eq!(response.error_code, denied);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "c".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: Some(1000),
        subscribed_topic_regex: Some("t.*".to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response: ConsumerGroupHeartbeatResponse = client.call(&request, 1);
    assert_eq!(response.assignment.unwrap().topic_partitions, []);

    // Omitting the authorizer setting must not expose the topic either: the broker refuses to
    // start.
    broker.kill();
    let message = failure_log(small_broker(&[]).log_dirs(broker.data()));
    assert!(message.contains("authorizer.class.name"), "{message}");
}
