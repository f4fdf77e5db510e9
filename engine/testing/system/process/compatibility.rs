//! Responses by which tools tell a cluster from Kafka: API versions, disabled features, new topics,
//! cordoned directories and reads on the controller listener.

use crate::common::{BrokerExt, Client, batch, serve, start_broker, temporary};
use crate::live_settings::{MODES, alter, change, set};
use crate::produce_consume::{Running, failure, rows, text};
use crate::three_nodes::three_nodes;
use model::ErrorCode;
use testkit::{HANG_TIMEOUT, eventually, free_address};
use wire::messages::*;

#[test]
fn delegation_token_request_fails_as_on_a_kafka_broker_without_tokens() {
    let broker = start_broker(&[]);
    for version in 1..=3 {
        let response: CreateDelegationTokenResponse =
            broker.client().call(&CreateDelegationTokenRequest::default(), version);
        assert_eq!((response.error_code, &*response.principal_name), (64, "ANONYMOUS"));
    }
}

#[test]
fn client_that_expects_another_cluster_or_node_is_told_to_bootstrap_again() {
    let broker = start_broker(&[]);
    let metadata: MetadataResponse = broker.client().call(&MetadataRequest::default(), 12);
    let (own, other) = (metadata.cluster_id, Some("other".to_owned()));
    for (cluster_id, node_id, error) in
        [(&own, 1, 0), (&None, -1, 0), (&own, 2, 129), (&other, 1, 129), (&None, 1, 42)]
    {
        let request =
            ApiVersionsRequest { cluster_id: cluster_id.clone(), node_id, ..Default::default() };
        let response: ApiVersionsResponse = broker.client().call(&request, 5);
        assert_eq!(response.error_code, error, "{request:?}");
    }
}

#[test]
fn client_metrics_subscription_is_stored_and_survives_a_restart() {
    for mode in MODES {
        let mut broker = start_broker(mode);
        for (name, value, error) in [
            ("metrics", "org.apache.kafka.producer.", ErrorCode::None),
            ("interval.ms", "5", ErrorCode::InvalidRequest),
            ("match", "colour=red", ErrorCode::InvalidConfig),
        ] {
            assert_eq!(
                alter(&mut broker.client(), vec![change(16, "1", name, Some(value))]),
                [error]
            );
        }
        broker.kill_and_restart();
        let mut client = broker.client();
        let listed: ListConfigResourcesResponse =
            client.call(&ListConfigResourcesRequest::default(), 0);
        assert_eq!(
            listed.config_resources.iter().map(|one| &*one.resource_name).collect::<Vec<_>>(),
            ["1"]
        );
        let entry = crate::live_settings::describe(&mut client, 16, "metrics");
        assert_eq!(
            (entry.value.as_deref(), entry.config_source),
            (Some("org.apache.kafka.producer."), 7)
        );
    }
}

#[test]
fn cordoned_directory_gets_no_new_partition() {
    let dir = temporary();
    let [a, b] = ["a", "b"].map(|name| dir.path().join(name).display().to_string());
    let broker = serve(format!("{a},{b}").as_ref(), &[]).start();
    let at = &broker.address;
    assert!(
        failure(at, "config set broker 1 cordoned.log.dirs=/elsewhere", "")
            .contains("not in log.dirs")
    );
    text(at, &format!("config set broker 1 cordoned.log.dirs={a}"), "");
    text(at, "topic create t -p 4", "");
    let dirs = rows(at, "cluster directories");
    let shown: Vec<_> = dirs
        .iter()
        .map(|row| (row["cordoned"] == true, row["partitions"].as_i64().unwrap()))
        .collect();
    assert_eq!(shown, [(true, 0), (false, 4)]);
    assert!(
        failure(at, &format!("cluster move 1 {a} --topic t"), "")
            .contains("INVALID_REPLICA_ASSIGNMENT")
    );
    text(at, &format!("config set broker 1 cordoned.log.dirs={a},{b}"), "");
    assert!(failure(at, "topic create u -p 1", "").contains("cordoned"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cordoned_broker_gets_no_new_replica_and_keeps_its_own() {
    let cluster = three_nodes(&[]);
    let at = &cluster.nodes[2].address;
    let dirs = cluster.nodes[2].data().display().to_string();
    set(&mut Client::connect(at), "3", "cordoned.log.dirs", Some(&dirs));
    let validate = "topic create u -p 1 -r 3 --dry-run";
    eventually("the controller knows", || {
        !Running::start(at, validate).finish(b"").status.success()
    });
    text(at, "topic create u -p 6 -r 2", "");
    assert!(failure(at, "cluster reassign plan --brokers 1,2,3", "").contains("cordoned"));
    let metadata: MetadataResponse = Client::connect(at).call(&MetadataRequest::default(), 12);
    for topic in metadata.topics {
        let is_on_three = topic.partitions.iter().any(|one| one.replica_nodes.contains(&3));
        assert_eq!(is_on_three, topic.name.as_deref() == Some("t"));
    }
}

#[test]
fn first_writes_to_new_topics_get_no_storage_error() {
    let cluster = three_nodes(&[]);
    let [mut admin, mut leader] = [0, 1].map(|index| cluster.nodes[index].client());
    for number in 0..20 {
        let name = format!("new-{number}");
        let assignments =
            vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2] }];
        let topics = vec![CreatableTopic { name: name.clone(), assignments, ..Default::default() }];
        let request = CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only: false };
        let frame = admin.frame(wire::ApiKey::CreateTopics, 7, |out| request.encode(out, 7));
        admin.send(&frame);
        let began = std::time::Instant::now();
        while let Some((error @ 1.., _)) = leader.produce(&name, 1, &batch(1, 10)) {
            assert!([3, 6].contains(&error), "{name}: error {error}");
            assert!(began.elapsed() < HANG_TIMEOUT, "{name} never gets a leader");
        }
        admin.receive().unwrap();
    }
    let topics =
        Some(vec![MetadataRequestTopic { name: Some("auto".into()), ..Default::default() }]);
    let request = MetadataRequest { topics, ..Default::default() };
    let errors =
        [(); 2].map(|()| admin.call::<_, MetadataResponse>(&request, 12).topics[0].error_code);
    assert_eq!(errors, [3, 0], "the creating request makes the client back off");
}

#[test]
fn controller_listener_describes_its_settings_and_the_acls() {
    let controller = free_address();
    let broker = start_broker(&[
        "--process.roles=broker,controller",
        "--listeners",
        &format!("127.0.0.1:0,CONTROLLER://{controller}"),
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
        "--num.partitions=7",
    ]);
    broker.client().create("t", 1);
    let mut client = Client::connect(&controller);
    assert_eq!(
        crate::live_settings::describe(&mut client, 4, "num.partitions").value.as_deref(),
        Some("7")
    );
    let all = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    assert_eq!(client.call::<_, DescribeAclsResponse>(&all, 3).error_code, 0);
    let mut unregister = |controller_id| {
        client
            .call::<_, UnregisterControllerResponse>(
                &UnregisterControllerRequest { controller_id },
                0,
            )
            .error_code
    };
    assert_eq!(unregister(9), ErrorCode::UnsupportedVersion.code());
    let at = &broker.address;
    let level = || {
        rows(at, "feature list")
            .into_iter()
            .find(|row| row["feature"] == "metadata.version")
            .unwrap()["level"]
            .clone()
    };
    text(at, "feature upgrade metadata.version=4.4 --dry-run", "");
    assert_eq!(level(), 29);
    text(at, "feature upgrade metadata.version=4.4", "");
    assert_eq!(level(), 33);
    assert!(
        failure(at, "feature upgrade metadata.version=4.2", "").contains("nothing was changed")
    );
    assert_eq!([unregister(9), unregister(1)], [136, 42]);
}

#[test]
fn listing_prints_the_healthy_brokers_and_names_the_one_that_hangs() {
    let cluster = three_nodes(&["--broker.session.timeout.ms=600000"]);
    runtime::process::pause(cluster.nodes[2].pid());
    for command in ["cluster directories", "group list", "group lag", "transaction list"] {
        let output = Running::start(&cluster.nodes[0].address, command).finish(b"");
        let [shown, error] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(!output.status.success() && error.contains("broker 3 at"), "{command}: {error}");
        assert!(
            shown.lines().count() == if command.starts_with("cluster") { 3 } else { 1 },
            "{shown}"
        );
    }
}

#[test]
fn verification_of_a_partition_outside_the_transaction_is_abortable_from_version_5() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    let init = InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let mut producer = InitProducerIdResponse::default();
    eventually("the coordinator has loaded", || {
        let find = FindCoordinatorRequest { key: "x".into(), key_type: 1, ..Default::default() };
        client.call::<_, FindCoordinatorResponse>(&find, 3);
        producer = client.call(&init, 4);
        producer.error_code == 0
    });
    let transactions = vec![AddPartitionsToTxnTransaction {
        transactional_id: "x".into(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        verify_only: true,
        topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
    }];
    let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
    for (version, error) in [(4, ErrorCode::InvalidTxnState), (5, ErrorCode::TransactionAbortable)]
    {
        let response: AddPartitionsToTxnResponse = client.call(&request, version);
        assert_eq!(response.transactions[0].topics[0].partitions[0].error_code, error.code());
    }
}
