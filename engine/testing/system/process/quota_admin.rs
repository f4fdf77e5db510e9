//! Tests AlterClientQuotas and the `controller_mutation_rate` quota, on a standalone broker and
//! through a KRaft controller.

use crate::common::{BrokerExt, Client, serve, start_broker, temporary};
use model::ErrorCode;
use testkit::{Broker, eventually, free_address, free_port};
use wire::messages::*;

const STANDALONE: &[&str] = &["--weir.shards=2"];
const CLUSTER: &[&str] = &["--weir.shards=2", "--process.roles=broker,controller"];
const PRODUCE: &str = "producer_byte_rate";
const MUTATIONS: &str = "controller_mutation_rate";
const THROTTLED: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;
/// Settings for the windows of the controller mutation quota. With them, the quota `RATE` allows a
/// burst of 5 partition mutations, and one more every 10,000 seconds.
const WINDOWS: &[&str] =
    &["--controller.quota.window.num=5", "--controller.quota.window.size.seconds=10000"];
const RATE: f64 = 0.0001;
const REFILL_MS: i32 = 10_000_000;

/// Sets a quota, or removes it if there is no value.
fn alter(client: &mut Client, entity: (&str, &str), key: &str, value: Option<f64>) -> AlteredQuota {
    let entity =
        vec![QuotaEntity { entity_type: entity.0.into(), entity_name: Some(entity.1.into()) }];
    let value_bits = value.unwrap_or_default().to_bits() as i64;
    let ops = vec![QuotaOp { key: key.to_owned(), value_bits, remove: value.is_none() }];
    let entries = vec![QuotaAlteration { entity, ops }];
    let request = AlterClientQuotasRequest { entries, validate_only: false };
    // Consecutive requests cover both versions.
    let version = (client.correlation_id % 2) as i16;
    client.call::<_, AlterClientQuotasResponse>(&request, version).entries.remove(0)
}

fn set(client: &mut Client, entity: (&str, &str), key: &str, value: Option<f64>) {
    let result = alter(client, entity, key, value);
    assert_eq!(result.error_code, 0, "{result:?}");
}

/// Every quota, as `name key=value`.
fn described(broker: &Broker) -> Vec<String> {
    let response: DescribeClientQuotasResponse =
        broker.client().call(&DescribeClientQuotasRequest::default(), 1);
    let mut lines = Vec::new();
    for QuotaEntry { entity, values } in response.entries.unwrap() {
        let name = entity[0].entity_name.as_ref().unwrap();
        let line = |one: &QuotaValue| {
            format!("{name} {}={}", one.key, f64::from_bits(one.value_bits as u64))
        };
        lines.extend(values.iter().map(line));
    }
    lines.sort();
    lines
}

/// Sends CreateTopics. Returns the error, and the throttle time in units of `REFILL_MS`, which is
/// the number of partitions by which the mutation quota is exceeded.
fn create(mut client: Client, name: &str, partitions: i32, version: i16) -> (ErrorCode, i32) {
    let num_partitions = Some(partitions);
    let topics = vec![CreatableTopic { name: name.into(), num_partitions, ..Default::default() }];
    let response: CreateTopicsResponse =
        client.call(&CreateTopicsRequest { topics, ..Default::default() }, version);
    (ErrorCode::from_code(response.topics[0].error_code), debt(response.throttle_time_ms))
}

fn debt(throttle_time_ms: i32) -> i32 {
    (throttle_time_ms + REFILL_MS / 2) / REFILL_MS
}

fn auto_create(broker: &Broker, name: &str) -> ErrorCode {
    let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
    let response: MetadataResponse =
        broker.client().call(&MetadataRequest { topics, ..Default::default() }, 12);
    ErrorCode::from_code(response.topics[0].error_code)
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn quotas_are_validated_and_survive_a_kill() {
    for args in [STANDALONE, CLUSTER] {
        let mut broker = start_broker(args);
        let client = &mut broker.client();
        let versions: ApiVersionsResponse = client.call(&ApiVersionsRequest::default(), 3);
        let key = AlterClientQuotasRequest::KEY as i16;
        assert!(versions.api_keys.iter().any(|api| (api.api_key, api.max_version) == (key, 1)));
        set(client, ("user", "alice"), PRODUCE, Some(1000.0));
        set(client, ("user", "bob"), PRODUCE, Some(2000.0));
        set(client, ("ip", "192.0.2.1"), "connection_creation_rate", Some(5.0));
        set(client, ("user", "bob"), PRODUCE, None);
        for value in [-1.0, 0.0, 0.5, f64::NAN, f64::INFINITY] {
            let result = alter(client, ("user", "alice"), PRODUCE, Some(value));
            assert_eq!(result.error_code, ErrorCode::InvalidRequest.code());
            assert!(result.error_message.unwrap().contains(PRODUCE));
        }
        let expected = ["192.0.2.1 connection_creation_rate=5", "alice producer_byte_rate=1000"];
        assert_eq!(described(&broker), expected, "{args:?}");
        broker.kill_and_restart();
        assert_eq!(described(&broker), expected, "{args:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn quotas_survive_converting_a_standalone_broker_to_a_kraft_cluster() {
    let mut broker = start_broker(STANDALONE);
    set(&mut broker.client(), ("client-id", "app"), PRODUCE, Some(1000.0));
    broker.kill_and_restart_with(CLUSTER);
    assert_eq!(described(&broker), ["app producer_byte_rate=1000"]);
    set(&mut broker.client(), ("client-id", "app"), PRODUCE, None);
    assert!(described(&broker).is_empty());
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn altering_quotas_needs_alter_configs_and_topic_creation_is_charged_to_its_user() {
    for args in [STANDALONE, CLUSTER] {
        let (plain, sasl) = (free_port(), free_address());
        let is_cluster = args == CLUSTER || crate::common::is_single_node_cluster();
        let controller = if is_cluster { ",CONTROLLER://127.0.0.1:0" } else { "" };
        let listeners = format!("PLAINTEXT://127.0.0.1:{plain},SASL://{sasl}{controller}");
        let security = [
            "--listeners",
            &listeners,
            "--listener.security.protocol.map=SASL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "--sasl.enabled.mechanisms=PLAIN",
            "--sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"secret\";",
            "--authorizer.class.name=StandardAuthorizer",
            "--super.users=User:ANONYMOUS",
        ];
        let _broker = start_broker(&[args, WINDOWS, &security].concat());
        let admin = || Client::connect(&format!("127.0.0.1:{plain}"));
        let alice = || {
            let mut client = Client::connect(&sasl);
            assert_eq!(client.authenticate("alice", "secret"), ErrorCode::None);
            client
        };
        let allow = |operation: auth::acl::Operation| {
            let creations = vec![AclCreation {
                resource_type: auth::acl::Kind::Cluster.number(),
                resource_name: auth::acl::CLUSTER.to_owned(),
                principal: "User:alice".to_owned(),
                host: "*".to_owned(),
                operation: operation.number(),
                permission_type: 3,
                ..Default::default()
            }];
            let response: CreateAclsResponse = admin().call(&CreateAclsRequest { creations }, 3);
            assert_eq!(response.results[0].error_code, 0);
        };
        allow(auth::acl::Operation::Create);
        allow(auth::acl::Operation::Alter);
        let denied = alter(&mut alice(), ("user", "alice"), MUTATIONS, Some(RATE));
        assert_eq!(denied.error_code, ErrorCode::ClusterAuthorizationFailed.code(), "{args:?}");
        allow(auth::acl::Operation::AlterConfigs);
        set(&mut alice(), ("user", "alice"), MUTATIONS, Some(RATE));
        assert_eq!(create(alice(), "a", 6, 7), (ErrorCode::None, 0));
        assert_eq!(create(alice(), "b", 1, 7), (THROTTLED, 1));
        assert_eq!(create(admin(), "b", 1, 7), (ErrorCode::None, 0));
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn topic_changes_above_the_controller_mutation_quota_are_rejected_or_delayed() {
    for args in [STANDALONE, CLUSTER] {
        let broker =
            &start_broker(&[args, WINDOWS, &["--offsets.topic.num.partitions=2"]].concat());
        set(&mut broker.client(), ("client-id", "test"), MUTATIONS, Some(RATE));
        assert_ne!(auto_create(broker, "automatic"), ErrorCode::UnknownTopicOrPartition);
        assert_eq!(create(broker.client(), "a", 6, 7), (ErrorCode::None, 0));
        assert_eq!(create(broker.client(), "b", 1, 6), (THROTTLED, 2), "{args:?}");
        assert_eq!(create(broker.client(), "b", 1, 5), (ErrorCode::None, 3));
        assert_eq!(auto_create(broker, "c"), ErrorCode::UnknownTopicOrPartition);
        let deletion = DeleteTopicsRequest { topic_names: vec!["a".into()], ..Default::default() };
        for (version, expected) in [(5, (THROTTLED.code(), 3)), (4, (0, 9))] {
            let response: DeleteTopicsResponse = broker.client().call(&deletion, version);
            let error_code = response.responses[0].error_code;
            assert_eq!((error_code, debt(response.throttle_time_ms)), expected);
        }
        let lookup = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
        eventually("the offsets topic exists", || {
            broker.client().call::<_, FindCoordinatorResponse>(&lookup, 3).error_code == 0
        });
        set(&mut broker.client(), ("client-id", "test"), MUTATIONS, None);
        assert_eq!(create(broker.client(), "c", 1, 7), (ErrorCode::None, 0));
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn shadow_has_its_own_quotas_and_keeps_quota_usage_when_controller_state_is_rebuilt() {
    let source = start_broker(STANDALONE);
    set(&mut source.client(), ("user", "alice"), PRODUCE, Some(1000.0));
    source.client().create("t", 1);
    let (dir, of) = (temporary(), format!("--weir.shadow.of={}", source.address));
    let mut shadow = serve(dir.path(), &[WINDOWS, STANDALONE, &[&of]].concat()).start();
    let all_topics = MetadataRequest { topics: None, ..Default::default() };
    eventually("the shadow has the topic", || {
        !shadow.client().call::<_, MetadataResponse>(&all_topics, 12).topics.is_empty()
    });
    set(&mut shadow.client(), ("client-id", "test"), MUTATIONS, Some(RATE));
    // The shadow rejects a topic that its controller accepted, and drops the controller's cache.
    assert_eq!(create(shadow.client(), "a", 7, 7), (ErrorCode::PolicyViolation, 0));
    assert_eq!(create(shadow.client(), "a", 1, 7), (THROTTLED, 2));
    let log = shadow.stop();
    assert_eq!(log.matches("The source has client quotas").count(), 1, "{log}");
    let change = "client_id=test quota=controller_mutation_rate value=0.0001 principal=User:ANON";
    assert!(log.contains(change), "{log}");
}
