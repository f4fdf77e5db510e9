//! Connection limits and the log level change at run time, standalone and in a cluster.

use crate::common::{BrokerExt, Client, serve, start_broker, temporary};
use model::ErrorCode;
use std::time::Duration;
use testkit::{Broker, free_port};
use wire::ApiKey;
use wire::messages::*;

const BROKER: i8 = 4;
const LOGGER: i8 = 8;
pub(crate) const MODES: [&[&str]; 2] =
    [&["--weir.shards", "2"], &["--weir.shards", "2", "--process.roles", "broker,controller"]];

/// Builds an IncrementalAlterConfigs resource that sets the config `name`, or deletes it if `value`
/// is `None`.
pub(crate) fn change(
    kind: i8,
    id: &str,
    name: &str,
    value: Option<&str>,
) -> IncrementalConfigsResource {
    let (config_operation, value) = (i8::from(value.is_none()), value.map(str::to_owned));
    let configs = vec![IncrementalConfig { name: name.to_owned(), config_operation, value }];
    IncrementalConfigsResource { resource_type: kind, resource_name: id.to_owned(), configs }
}

pub(crate) fn alter(
    client: &mut Client,
    resources: Vec<IncrementalConfigsResource>,
) -> Vec<ErrorCode> {
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    let response: IncrementalAlterConfigsResponse = client.call(&request, 1);
    response.responses.iter().map(|one| ErrorCode::from_code(one.error_code)).collect()
}

#[track_caller]
pub(crate) fn set(client: &mut Client, id: &str, name: &str, value: Option<&str>) {
    assert_eq!(alter(client, vec![change(BROKER, id, name, value)]), [ErrorCode::None]);
}

pub(crate) fn describe(client: &mut Client, resource_type: i8, name: &str) -> DescribeConfigsEntry {
    let configuration_keys = Some(vec![name.to_owned()]);
    let resource =
        DescribeConfigsResource { resource_type, resource_name: "1".into(), configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut response: DescribeConfigsResponse = client.call(&request, 4);
    response.results.remove(0).configs.remove(0)
}

/// Returns the broker's current log level, as DescribeConfigs reports it for the root logger.
fn level(client: &mut Client) -> String {
    describe(client, LOGGER, "root").value.unwrap()
}

/// Opens a new connection and sends an ApiVersions request, without reading the response.
fn knock(broker: &Broker) -> Client {
    let mut client = broker.client();
    let frame =
        client.frame(ApiKey::ApiVersions, 3, |out| ApiVersionsRequest::default().encode(out, 3));
    // The broker may have closed the connection already.
    let _ = std::io::Write::write_all(&mut client.stream, &frame);
    client
}

fn waits(client: &Client) -> bool {
    client.is_silent_for(Duration::from_millis(300))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn connection_limits_change_at_run_time_and_survive_a_restart() {
    for mode in MODES {
        let mut broker = start_broker(mode);
        let mut admin = broker.client();
        set(&mut admin, "", "max.connections", Some("1"));
        let mut second = knock(&broker);
        assert!(waits(&second), "{mode:?}");
        set(&mut admin, "1", "max.connections", Some("50"));
        assert!(second.receive().is_some(), "the broker's own value overrides the default");
        set(&mut admin, "", "max.connections.per.ip", Some("1"));
        assert!(knock(&broker).receive().is_none(), "{mode:?}");
        set(&mut admin, "1", "max.connections.per.ip.overrides", Some("127.0.0.1:9"));
        assert!(knock(&broker).receive().is_some(), "{mode:?}");
        set(&mut admin, "1", "max.connections", None);
        broker.kill_and_restart();
        let mut admin = broker.client();
        assert_eq!(describe(&mut admin, BROKER, "max.connections").value.unwrap(), "1");
        let mut second = knock(&broker);
        assert!(waits(&second), "{mode:?}");
        set(&mut admin, "", "max.connections", None);
        assert!(second.receive().is_some(), "{mode:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn weir_log_level_survives_a_restart_but_a_root_logger_change_does_not() {
    for mode in MODES {
        let mut broker = start_broker(&[mode, &["--weir.log.level", "WARN"]].concat());
        let client = &mut broker.client();
        for (name, invalid) in
            [("weir.log.level", "loud"), ("max.connections", "0"), ("weir.fetch.linger.ms", "101")]
        {
            assert!(!describe(client, BROKER, name).read_only, "{name}");
            let errors = alter(client, vec![change(BROKER, "", name, Some(invalid))]);
            assert_eq!(errors, [ErrorCode::InvalidConfig], "{name}");
        }
        assert_eq!(level(client), "WARN");
        set(client, "", "weir.log.level", Some("FATAL"));
        assert_eq!(level(client), "ERROR");
        let linger = change(BROKER, "1", "weir.fetch.linger.ms", Some("0"));
        let both = vec![change(LOGGER, "1", "root", Some("TRACE")), linger];
        assert_eq!(alter(client, both), [ErrorCode::None; 2]);
        client.create("t", 1);
        set(client, "", "log.retention.ms", Some("1000"));
        assert_eq!(level(client), "DEBUG", "other changes leave the root logger alone");
        for (invalid, error) in [
            (change(LOGGER, "1", "kafka.log", Some("INFO")), ErrorCode::InvalidConfig),
            (change(LOGGER, "1", "root", Some("loud")), ErrorCode::InvalidConfig),
            (change(LOGGER, "1", "root", None), ErrorCode::InvalidRequest),
            (change(LOGGER, "2", "root", Some("INFO")), ErrorCode::InvalidRequest),
        ] {
            assert_eq!(alter(client, vec![invalid]), [error]);
        }
        broker.kill_and_restart();
        let client = &mut broker.client();
        assert_eq!(level(client), "ERROR", "{mode:?}");
        assert_eq!(describe(client, BROKER, "weir.fetch.linger.ms").value.unwrap(), "0");
        set(client, "", "weir.log.level", None);
        assert_eq!(level(client), "WARN");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn changing_the_log_level_at_run_time_takes_effect_in_the_broker_log() {
    let dir = temporary();
    let mut broker = serve(dir.path(), &["--weir.log.level", "error"]).start();
    set(&mut broker.client(), "1", "weir.log.level", Some("info"));
    let log = broker.stop();
    assert!(!log.contains("has started") && log.contains("from=ERROR to=INFO"), "{log}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn changing_the_root_logger_needs_alter_configs_on_the_cluster() {
    let broker = start_broker(&["--authorizer.class.name", "StandardAuthorizer"]);
    let errors = alter(&mut broker.client(), vec![change(LOGGER, "1", "root", Some("ERROR"))]);
    assert_eq!(errors, [ErrorCode::ClusterAuthorizationFailed]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn settings_that_are_dynamic_in_kafka_are_stored_unless_a_file_would_be_refused() {
    for mode in MODES {
        let mut broker = start_broker(mode);
        let values = [
            ("num.replica.fetchers", "4"),
            ("log.cleaner.backoff.ms", "100"),
            ("producer.id.expiration.ms", "60000"),
            ("compression.zstd.level", "9"),
        ];
        values.iter().for_each(|(name, value)| set(&mut broker.client(), "", name, Some(value)));
        for (name, value) in [
            ("num.io.threads", "many"),
            ("principal.builder.class", "a.Builder"),
            ("cordoned.log.dirs", "*"),
        ] {
            let errors = alter(&mut broker.client(), vec![change(BROKER, "", name, Some(value))]);
            assert_eq!(errors, [ErrorCode::InvalidConfig], "{name}");
        }
        broker.kill_and_restart();
        for (name, value) in values {
            let entry = describe(&mut broker.client(), BROKER, name);
            assert_eq!((entry.value.as_deref(), entry.read_only), (Some(value), false), "{name}");
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn dynamic_limit_of_a_listener_holds_new_connections_back() {
    let broker = start_broker(&[]);
    let (mut admin, name) = (broker.client(), "listener.name.plaintext.max.connections");
    set(&mut admin, "1", name, Some("1"));
    let mut second = knock(&broker);
    assert!(waits(&second));
    set(&mut admin, "1", name, None);
    assert!(second.receive().is_some());
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn dynamic_plain_users_replace_those_of_the_file() {
    let port = free_port();
    let broker = start_broker(&[
        "--listeners",
        &format!("127.0.0.1:0,OUT://127.0.0.1:{port}"),
        "--listener.security.protocol.map=OUT:SASL_PLAINTEXT",
        "--sasl.enabled.mechanisms=PLAIN",
        "--sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_ann=\"a-secret\";",
    ]);
    let is_admitted = |user, password| {
        Client::connect(&format!("127.0.0.1:{port}")).authenticate(user, password)
            == ErrorCode::None
    };
    let (mut admin, name) = (broker.client(), "listener.name.out.plain.sasl.jaas.config");
    let custom =
        change(BROKER, "1", name, Some("com.example.Module required user_bob=\"b-secret\";"));
    assert_eq!(alter(&mut admin, vec![custom]), [ErrorCode::InvalidConfig]);
    assert!(is_admitted("ann", "a-secret"));
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let placeholder = format!("{module} required user_bob=\"${{file:/secrets:bob}}\";");
    assert_eq!(
        alter(&mut admin, vec![change(BROKER, "1", name, Some(&placeholder))]),
        [ErrorCode::InvalidConfig]
    );
    set(&mut admin, "1", name, Some(&format!("{module} required user_bob=\"b-secret\";")));
    assert!(is_admitted("bob", "b-secret") && !is_admitted("ann", "a-secret"));
    assert_eq!(describe(&mut admin, BROKER, name).value, None);
}
