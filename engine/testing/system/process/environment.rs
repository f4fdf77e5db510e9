//! Tests of `weir serve --from-env`, of the `CLUSTER_ID` environment variable, and of the readiness
//! notification to systemd.

use crate::common::{BrokerExt, WEIR, failure_log, refusal, serve, temporary};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use testkit::{Broker, Command, HANG_TIMEOUT, StartError, free_address, free_port};
use wire::messages::{MetadataRequest, MetadataResponse};

fn weir(broker: &Broker, arguments: &str) -> String {
    let mut command = Command::new(WEIR);
    let output = command.args(arguments.split(' ')).args(["-b", &broker.address]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn with_id(data: &Path, id: &str, args: &[&str]) -> Broker {
    serve(data, args).args(["--from-env"]).env("CLUSTER_ID", id)
}

fn cluster_id(broker: &Broker) -> String {
    let response: MetadataResponse = broker.client().call(&MetadataRequest::default(), 12);
    response.cluster_id.unwrap()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn env_variables_need_from_env_and_override_the_config_file_but_not_flags() {
    let dir = temporary();
    let file = dir.path().join("server.properties");
    std::fs::write(&file, "num.partitions=2\nmax.connections=200\nmessage.max.bytes=2000\n")
        .unwrap();
    for (flag, expected) in [(&["--from-env"][..], "300"), (&[], "200")] {
        let args = [&[file.to_str().unwrap(), "--num.partitions", "4"], flag].concat();
        let mut broker = serve(&dir.path().join("data"), &args)
            .env("KAFKA_NUM_PARTITIONS", "3")
            .env("KAFKA_CFG_MAX_CONNECTIONS", "300")
            .start();
        let described = weir(&broker, "config describe broker 1");
        let rows =
            [["num.partitions", "4"], ["max.connections", expected], ["message.max.bytes", "2000"]];
        for row in rows {
            let is_row = |line: &str| line.split_whitespace().take(2).eq(row);
            assert!(described.lines().any(is_row), "{described}");
        }
        assert_eq!(broker.stop().contains("without --from-env"), flag.is_empty());
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cluster_id_variable_sets_a_new_clusters_id_and_rejects_another_clusters_data() {
    let (dir, port) = (temporary(), free_port());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let combined = ["--process.roles", "broker,controller", "--override", &listeners];
    // Directory `a` starts standalone and is then converted to KRaft. `b` starts in KRaft mode.
    for (data, mode) in [("a", &[][..]), ("a", &combined), ("b", &combined)] {
        let data = dir.path().join(data);
        let mut broker = with_id(&data, "test-cluster", mode).start();
        weir(&broker, "topic create orders --if-not-exists");
        assert_eq!(cluster_id(&broker), "test-cluster");
        broker.stop();
        let message = refusal(with_id(&data, "other", mode), &data);
        assert!(message.contains("belongs to cluster test-cluster"), "{message}");
        let mut broker = serve(&data, mode).start();
        assert_eq!(cluster_id(&broker), "test-cluster");
        broker.stop();
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_broker_with_topics_keeps_its_random_cluster_id() {
    let dir = temporary();
    let mut broker = serve(dir.path(), &[]).start();
    weir(&broker, "topic create orders");
    let id = cluster_id(&broker);
    broker.stop();
    let StartError { code, log } = with_id(dir.path(), "other", &[]).try_start().unwrap_err();
    assert!(code == Some(1) && log.contains(&format!("set it to {id}")), "{log}");
    assert!(weir(&with_id(dir.path(), &id, &[]).start(), "topic list").contains("orders"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn systemd_is_notified_once_the_broker_serves() {
    let dir = temporary();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let _broker = serve(&dir.path().join("data"), &[]).env("NOTIFY_SOCKET", path.display()).start();
    let mut message = [0; 64];
    let length = socket.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1\n");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_broker_and_a_controller_refuse_a_quorum_with_another_cluster_id() {
    let (dir, address) = (temporary(), free_address());
    let listeners = format!("listeners=CONTROLLER://{address}");
    let controller = |id: &str| {
        let args = ["--process.roles", "controller", "--override", &listeners];
        with_id(&dir.path().join("controller"), id, &args)
    };
    let broker = |id: &str| {
        let servers = format!("--controller.quorum.bootstrap.servers={address}");
        let args = ["--process.roles", "broker", "--node.id", "2", &servers];
        with_id(&dir.path().join("broker"), id, &args)
    };
    let running = controller("first").start();
    let StartError { code, log } = broker("second").try_start().unwrap_err();
    assert!(code == Some(1) && log.contains("the controllers belong to cluster first"), "{log}");
    // The failed start has not stored either cluster ID in the broker's log directory.
    assert_eq!(cluster_id(&broker("first").start()), "first");
    drop(running);
    let log = failure_log(controller("second"));
    assert!(log.contains("quorum belongs to cluster first"), "{log}");
}
