//! Tests of AlterClientQuotas and of the quota on mutations.

use crate::state::State;
use crate::tests::decide;
use crate::{Controller, Defaults, Requester};
use auth::Identity;
use model::ErrorCode;
use wire::ApiKey;
use wire::messages::*;
use wire::metadata_records::{ClientQuotaRecord, MetadataRecord};

const INVALID: i16 = ErrorCode::InvalidRequest as i16;
const THROTTLED: i16 = ErrorCode::ThrottlingQuotaExceeded as i16;
const PRODUCE: &str = "producer_byte_rate";
const MUTATIONS: &str = "controller_mutation_rate";
const CONNECTIONS: &str = "connection_creation_rate";
const ALICE: Entity<'static> = &[("user", Some("alice"))];

type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

/// A controller whose buckets hold the mutations of 10 seconds.
fn controller() -> Controller {
    let defaults = Defaults { mutation_burst_s: 10, ..Defaults::offline() };
    Controller::standalone(State::default(), 1, defaults, 1)
}

/// An operation without a value is a removal.
fn entry(entity: Entity<'_>, ops: &[(&str, Option<f64>)]) -> QuotaAlteration {
    let part = |&(entity_type, name): &(&str, Option<&str>)| QuotaEntity {
        entity_type: entity_type.to_owned(),
        entity_name: name.map(str::to_owned),
    };
    let op = |&(key, value): &(&str, Option<f64>)| QuotaOp {
        key: key.to_owned(),
        value_bits: value.unwrap_or(f64::NAN).to_bits() as i64,
        remove: value.is_none(),
    };
    QuotaAlteration { entity: entity.iter().map(part).collect(), ops: ops.iter().map(op).collect() }
}

fn alter(controller: &mut Controller, entries: Vec<QuotaAlteration>) -> Vec<AlteredQuota> {
    decide(controller, &AlterClientQuotasRequest { entries, validate_only: false }).entries
}

fn set(controller: &mut Controller, entity: Entity<'_>, key: &str, value: Option<f64>) {
    let results = alter(controller, vec![entry(entity, &[(key, value)])]);
    assert_eq!((results[0].error_code, &results[0].error_message), (0, &None));
}

/// Returns the error message.
fn assert_rejected(entry: QuotaAlteration) -> String {
    let controller = &mut controller();
    let result = alter(controller, vec![entry.clone()]).remove(0);
    assert_eq!((result.error_code, &result.entity), (INVALID, &entry.entity), "{entry:?}");
    assert!(controller.take_written().is_empty(), "{entry:?}");
    result.error_message.unwrap()
}

#[test]
fn only_changes_are_written_and_logged() {
    let controller = &mut controller();
    let entity = &[("user", Some("alice")), ("client-id", None)];
    let entries = vec![entry(entity, &[(PRODUCE, Some(7.0))])];
    let validated = decide(controller, &AlterClientQuotasRequest { entries, validate_only: true });
    assert_eq!(validated.entries[0].error_code, 0);
    for value in [None, Some(1000.0), Some(1000.0), Some(2000.0), None, None] {
        set(controller, entity, PRODUCE, value);
    }
    assert_eq!(controller.take_written().len(), 3);
    let lines: Vec<_> = controller.take_events().into_iter().map(|event| event.text).collect();
    let fields = "user=alice client_id=<default> quota=producer_byte_rate";
    let expected = [
        format!("Changed a quota. {fields} value=1000"),
        format!("Changed a quota. {fields} value=2000 previous=1000"),
        format!("Deleted a quota. {fields} previous=2000"),
    ];
    assert_eq!(lines, expected);
}

#[test]
fn a_bad_value_is_rejected_by_name_together_with_the_rest_of_its_entity() {
    let address: Entity<'_> = &[("ip", Some("::1"))];
    for key in [PRODUCE, "consumer_byte_rate", "request_percentage", MUTATIONS, CONNECTIONS] {
        let entity = if key == CONNECTIONS { address } else { ALICE };
        let mut values = vec![-1.0, 0.0, -0.0, f64::NAN, f64::INFINITY, f64::NEG_INFINITY];
        match key.ends_with("byte_rate") || key == CONNECTIONS {
            true => values.extend([1.5, 1e-9, 1e19]),
            false => set(&mut controller(), entity, key, Some(0.5)),
        }
        for value in values {
            assert!(assert_rejected(entry(entity, &[(key, Some(value))])).starts_with(key));
        }
        set(&mut controller(), entity, key, Some(f64::from(i32::MAX)));
    }
    assert_rejected(entry(address, &[(CONNECTIONS, Some(3e9))]));
    for (entity, key) in [(ALICE, "rate"), (ALICE, CONNECTIONS), (address, PRODUCE)] {
        assert!(assert_rejected(entry(entity, &[(key, Some(1.0))])).contains(key));
    }
    assert_rejected(entry(ALICE, &[(PRODUCE, Some(1.0)), (MUTATIONS, Some(-1.0))]));
    assert_rejected(entry(ALICE, &[(PRODUCE, Some(1.0)), (PRODUCE, None)]));
}

#[test]
fn a_bad_entity_is_rejected() {
    let entities: [Entity<'_>; 7] = [
        &[],
        &[("group", Some("g"))],
        &[("user", Some(""))],
        &[("user", Some("a")), ("user", Some("b"))],
        &[("ip", None), ("user", None)],
        &[("ip", Some("localhost"))],
        &[("ip", Some("10.0.0.0/8"))],
    ];
    for entity in entities {
        for op in [(PRODUCE, Some(1.0)), (CONNECTIONS, Some(1.0)), (CONNECTIONS, None)] {
            assert_rejected(entry(entity, &[op]));
        }
    }
}

#[test]
fn a_duplicate_entity_is_rejected_once_and_other_entities_are_stored() {
    let (controller, ops) = (&mut controller(), &[(PRODUCE, Some(1.0))]);
    let (user, client) = (("user", None), ("client-id", None));
    let entries = vec![entry(&[user, client], ops), entry(ALICE, ops), entry(&[client, user], ops)];
    let codes: Vec<_> = alter(controller, entries).iter().map(|one| one.error_code).collect();
    assert_eq!((codes, controller.take_written().len()), (vec![INVALID, 0], 1));
}

#[test]
fn a_host_name_that_kafka_stored_can_be_removed() {
    let (controller, host) = (&mut controller(), &[("ip", Some("app.example"))]);
    controller.begin_with(vec![MetadataRecord::ClientQuotaRecord(ClientQuotaRecord {
        entity: entry(host, &[]).entity,
        key: CONNECTIONS.to_owned(),
        value_bits: 5_f64.to_bits() as i64,
        remove: false,
    })]);
    set(controller, host, CONNECTIONS, None);
    assert!(controller.state().secured.quotas.is_empty());
}

#[test]
fn the_records_of_a_request_fit_in_one_batch() {
    let controller = &mut controller();
    let long = |index| {
        let name = format!("{index}{}", "n".repeat(30_000));
        entry(&[("user", Some(&name))], &[(PRODUCE, Some(1.0)), (MUTATIONS, Some(1.0))])
    };
    let results = alter(controller, (0..100).map(long).collect());
    let codes = (results[0].error_code, results[99].error_code);
    assert_eq!(codes, (0, ErrorCode::PolicyViolation.code()));
    let bytes: usize = controller.take_written().iter().map(|record| record.encode().len()).sum();
    assert!(bytes <= 4 * 1024 * 1024, "{bytes}");
}

fn begin(controller: &mut Controller, client: (&str, &str), api: (ApiKey, i16), now_ms: u64) {
    let identity = Identity { principal: format!("User:{}", client.0), host: String::new() };
    let requester = Requester::new(identity, client.1.to_owned(), api.0, api.1);
    controller.charge_mutations_to(Some(&requester), now_ms);
}

fn creation(topics: &[(&str, i32)]) -> CreateTopicsRequest {
    let topic = |&(name, partitions): &(&str, i32)| CreatableTopic {
        name: name.to_owned(),
        num_partitions: Some(partitions),
        ..Default::default()
    };
    CreateTopicsRequest { topics: topics.iter().map(topic).collect(), ..Default::default() }
}

/// Returns the error codes and the throttle time.
fn create(controller: &mut Controller, topics: &[(&str, i32)]) -> (Vec<i16>, i32) {
    let response = decide(controller, &creation(topics));
    (response.topics.iter().map(|topic| topic.error_code).collect(), response.throttle_time_ms)
}

#[test]
fn a_strict_quota_rejects_topics_until_the_debt_is_repaid() {
    let controller = &mut controller();
    set(controller, ALICE, MUTATIONS, Some(2.0));
    let mut create_at = |now_ms, topics: &[(&str, i32)]| {
        begin(controller, ("alice", "app"), (ApiKey::CreateTopics, 6), now_ms);
        create(controller, topics)
    };
    assert_eq!(create_at(0, &[("a", 20), ("b", 6), ("c", 1)]), (vec![0, 0, THROTTLED], 3_000));
    assert_eq!(create_at(2_000, &[("c", 1)]), (vec![THROTTLED], 1_000));
    assert_eq!(create_at(3_000, &[("c", 1)]), (vec![0], 0));
    // An idle hour refills the bucket only up to the burst.
    assert_eq!(create_at(3_600_000, &[("d", 21), ("e", 1)]), (vec![0, THROTTLED], 500));
}

#[test]
fn older_versions_are_served_and_delayed_and_newer_ones_are_rejected() {
    let controller = &mut controller();
    set(controller, ALICE, MUTATIONS, Some(1.0));
    let client = ("alice", "app");
    begin(controller, client, (ApiKey::CreateTopics, 5), 0);
    assert_eq!(create(controller, &[("a", 11), ("b", 2)]), (vec![0, 0], 3_000));
    let topic = CreatePartitionsTopic { name: "b".to_owned(), count: 6, assignments: None };
    let growth = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
    for (version, expected) in [(3, (THROTTLED, 3_000)), (2, (0, 7_000))] {
        begin(controller, client, (ApiKey::CreatePartitions, version), 0);
        let response = decide(controller, &growth);
        assert_eq!((response.results[0].error_code, response.throttle_time_ms), expected);
    }
    let deletion = DeleteTopicsRequest { topic_names: vec!["b".to_owned()], ..Default::default() };
    for (version, expected) in [(5, (THROTTLED, 7_000)), (4, (0, 13_000))] {
        begin(controller, client, (ApiKey::DeleteTopics, version), 0);
        let response = decide(controller, &deletion);
        assert_eq!((response.responses[0].error_code, response.throttle_time_ms), expected);
    }
}

#[test]
fn validation_invalid_topics_and_internal_topics_are_free() {
    let controller = &mut controller();
    // Only a cluster creates its internal topics with CreateTopics.
    controller.is_standalone = false;
    set(controller, &[("user", None)], MUTATIONS, Some(1.0));
    begin(controller, ("alice", "app"), (ApiKey::CreateTopics, 7), 0);
    let validation = CreateTopicsRequest { validate_only: true, ..creation(&[("a", 50)]) };
    assert_eq!(decide(controller, &validation).topics[0].error_code, 0);
    let topics =
        [("?", 50), ("__consumer_offsets", 50), ("a", 11), ("__transaction_state", 5), ("b", 1)];
    let invalid = ErrorCode::InvalidTopicException.code();
    assert_eq!(create(controller, &topics), (vec![invalid, 0, 0, 0, THROTTLED], 1_000));
    controller.charge_mutations_to(None, 0);
    assert_eq!(create(controller, &[("b", 1)]), (vec![0], 0));
}

#[test]
fn clients_share_a_bucket_only_if_they_share_the_entity() {
    let (user, client) = (("user", None), ("client-id", None));
    let cases: [(Entity<'_>, _); 3] =
        [(&[user], [THROTTLED, 0]), (&[client], [0, THROTTLED]), (&[user, client], [0, 0])];
    for (entity, expected) in cases {
        let controller = &mut controller();
        set(controller, entity, MUTATIONS, Some(1.0));
        let codes = [("alice", "one"), ("alice", "two"), ("bob", "one")].map(|client| {
            begin(controller, client, (ApiKey::CreateTopics, 7), 0);
            create(controller, &[(&format!("{}-{}", client.0, client.1), 11)]).0[0]
        });
        assert_eq!(codes, [0, expected[0], expected[1]], "{entity:?}");
    }
}
