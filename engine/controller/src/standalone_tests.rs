//! Tests of the decisions that the controller makes for a standalone broker.

use crate::controller::{Controller, Defaults};
use crate::requests::ControllerRequest;
use crate::state::State;
use crate::tests::decide;
use metadata::alterations::RESOURCE_BROKER;
use metadata::broker_settings::{PER_IP, PER_IP_OVERRIDES};
use model::ErrorCode;
use wire::messages::*;

fn standalone() -> Controller {
    Controller::standalone(State::default(), 1, Defaults::offline(), 1)
}

fn configure(controller: &mut Controller, broker: &str, values: &[(&str, &str)]) -> i16 {
    let config = |&(name, value): &(&str, &str)| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
    };
    let mut request =
        AlterConfigsRequest { resources: vec![Default::default()], ..Default::default() };
    let resource = &mut request.resources[0];
    (resource.resource_type, resource.resource_name) = (RESOURCE_BROKER, broker.to_owned());
    resource.configs = values.iter().map(config).collect();
    decide(controller, &request).responses[0].error_code
}

#[test]
fn a_broker_change_that_would_lose_records_or_lock_clients_out_is_rejected() {
    let (controller, invalid) = (&mut standalone(), ErrorCode::InvalidConfig.code());
    let lags =
        [("log.cleaner.min.compaction.lag.ms", "5"), ("log.cleaner.max.compaction.lag.ms", "1")];
    for values in [
        &[(PER_IP, "0")][..],
        &[(PER_IP, "00")],
        &[("log.retention.ms", "0")],
        &[("log.segment.bytes", "2048")],
        &lags,
    ] {
        assert_eq!(
            ["", "1"].map(|id| configure(controller, id, values)),
            [invalid; 2],
            "{values:?}"
        );
    }
    assert_eq!(configure(controller, "", &[(PER_IP_OVERRIDES, "127.0.0.1:5")]), 0);
    assert_eq!(configure(controller, "1", &[(PER_IP, "0")]), 0);
    assert_eq!(configure(controller, "", &[]), invalid, "this deletes the overrides");
    assert_eq!(configure(controller, "01", &[(PER_IP, "5")]), ErrorCode::InvalidRequest.code());
}

#[test]
fn the_brokers_own_values_are_the_defaults_of_topics() {
    let controller = &mut standalone();
    assert_eq!(configure(controller, "1", &[("log.cleanup.policy", "compact")]), 0);
    assert_eq!(configure(controller, "", &[("log.cleanup.policy", "delete")]), 0);
    assert_eq!(controller.on_brokers()["log.cleanup.policy"], "compact");
}

#[test]
fn a_rejected_topic_uses_no_partitions_and_keeps_its_error_when_the_disk_fails() {
    let topics = [("x", 10_000, 3), ("y", 1, 1)].map(|(name, count, factor)| CreatableTopic {
        name: name.into(),
        num_partitions: Some(count),
        replication_factor: Some(factor),
        ..Default::default()
    });
    let request = CreateTopicsRequest { topics: topics.into(), ..Default::default() };
    let mut response = decide(&mut standalone(), &request);
    request.not_stored(&mut response, ErrorCode::KafkaStorageError, "the disk is full");
    let errors: Vec<i16> = response.topics.iter().map(|topic| topic.error_code).collect();
    assert_eq!(
        errors,
        [ErrorCode::InvalidReplicationFactor.code(), ErrorCode::KafkaStorageError.code()]
    );
}

#[test]
fn a_standalone_broker_limits_partitions_and_deletion_frees_names_and_partitions() {
    use ErrorCode::{InvalidTopicException, None, PolicyViolation, TopicAlreadyExists};
    let controller = &mut standalone();
    let create = |controller: &mut Controller, name: &str, count| {
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: Some(count),
            ..Default::default()
        };
        controller.create_own_topic(&topic).map_or_else(|(error, _)| error, |()| None)
    };
    controller.state.partition_count = model::limits::PARTITIONS_MAX - 3;
    let results = [("a.b", 2), ("a_b", 1), ("a.b", 1), ("c", 2), ("d", 1)]
        .map(|(name, count)| create(controller, name, count));
    assert_eq!(results, [None, InvalidTopicException, TopicAlreadyExists, PolicyViolation, None]);
    let topic_names = vec!["a.b".to_owned()];
    decide(controller, &DeleteTopicsRequest { topic_names, ..Default::default() });
    assert_eq!(create(controller, "a_b", 2), None);
}

#[test]
fn an_unknown_resource_type_is_reported_before_an_invalid_operation() {
    let subtract = IncrementalConfig {
        name: "max.message.bytes".into(),
        config_operation: 3,
        value: Some("1".into()),
    };
    let resource = IncrementalConfigsResource {
        resource_type: 3,
        resource_name: "t".into(),
        configs: vec![subtract],
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = decide(&mut standalone(), &request);
    assert_eq!(response.responses[0].error_code, ErrorCode::InvalidRequest.code());
}
