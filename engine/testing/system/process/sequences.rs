//! Behaviour of Apache Kafka that only shows after several requests, or with strings that are not
//! UTF-8.

use crate::common::{BrokerExt, Client, batch, body, start_broker};
use model::ErrorCode;
use testkit::{eventually, free_address};
use wire::ApiKey;
use wire::header::{begin_request, finish_frame};
use wire::messages::*;

/// Sends the request with every `~` replaced by a byte that is not UTF-8, in the client id too.
fn ask_in_latin1<Q: Message, A: Message>(client: &mut Client, request: &Q, version: i16) -> A {
    let mut frame = Vec::new();
    begin_request(&mut frame, Q::KEY, version, 1, "caf~");
    request.encode(&mut frame, version);
    frame.iter_mut().filter(|byte| **byte == b'~').for_each(|byte| *byte = 0xe9);
    finish_frame(&mut frame, 0, 0);
    client.send(&frame);
    let payload = client.receive().expect("a response");
    A::decode(&mut body(&payload, Q::KEY, version), version).unwrap()
}

/// Commits an offset of topic `t`.
fn commit(client: &mut Client, group: &str, metadata: &str) {
    let committed_metadata = Some(metadata.to_owned());
    let partition = OffsetCommitPartition { committed_metadata, ..Default::default() };
    let topic = OffsetCommitTopic {
        name: "t".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: vec![topic],
        ..Default::default()
    };
    let response: OffsetCommitResponse = ask_in_latin1(client, &request, 8);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

#[test]
fn bytes_that_are_not_utf8_become_replacement_characters() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    commit(&mut client, "group~", "note~");
    let request = OffsetFetchRequest { group_id: "group\u{fffd}".to_owned(), ..Default::default() };
    let fetched: OffsetFetchResponse = client.call(&request, 7);
    assert_eq!(fetched.topics[0].partitions[0].metadata.as_deref(), Some("note\u{fffd}"));

    let topic = MetadataRequestTopic { name: Some("t~".to_owned()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    let metadata: MetadataResponse = ask_in_latin1(&mut client, &request, 9);
    assert_eq!(metadata.topics[0].error_code, 17);

    let transactional_id = Some("id~".to_owned());
    let request = InitProducerIdRequest {
        transactional_id,
        transaction_timeout_ms: 1000,
        ..Default::default()
    };
    let response: InitProducerIdResponse = ask_in_latin1(&mut client, &request, 4);
    assert_eq!(response.error_code, 0);

    let mut frame = client.produce_frame("~~", 1, &[(0, &batch(1, 10))]);
    let at = frame.windows(2).position(|pair| pair == b"~~").unwrap();
    frame[at] = 0xe9;
    client.send(&frame);
    assert_eq!(
        client.read_produce_response().unwrap()[0].1,
        ErrorCode::UnknownTopicOrPartition.code()
    );

    // The group ID's 20,000 invalid bytes would overflow a protocol string once replaced by U+FFFD.
    let frame = client.frame(ApiKey::Heartbeat, 0, |out| {
        out.extend(20_000i16.to_be_bytes().into_iter().chain([0xe9; 20_000]).chain([0; 6]));
    });
    client.send(&frame);
    assert!(client.receive().is_none());
    broker.client().create("u", 1);
}

#[test]
fn a_group_can_be_deleted_after_its_last_offset_is_gone() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    commit(&mut client, "offset-deleted", "");
    commit(&mut client, "topic-deleted", "");
    let partitions = vec![OffsetDeletePartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteTopic { name: "t".to_owned(), partitions }];
    let request = OffsetDeleteRequest { group_id: "offset-deleted".to_owned(), topics };
    assert_eq!(client.call::<_, OffsetDeleteResponse>(&request, 0).error_code, 0);
    let request = DeleteTopicsRequest { topic_names: vec!["t".to_owned()], ..Default::default() };
    assert_eq!(client.call::<_, DeleteTopicsResponse>(&request, 4).responses[0].error_code, 0);
    let groups_names = vec!["offset-deleted".to_owned(), "topic-deleted".to_owned()];
    let deleted: DeleteGroupsResponse = client.call(&DeleteGroupsRequest { groups_names }, 2);
    assert_eq!(deleted.results.iter().map(|one| one.error_code).collect::<Vec<_>>(), [0, 0]);
}

#[test]
fn a_retention_of_zero_bytes_deletes_the_active_segment() {
    let broker =
        start_broker(&["--log.retention.bytes", "0", "--log.retention.check.interval.ms", "100"]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(3, 10)), Some((0, 0)));
    let earliest = ListOffsetsPartition { timestamp: -2, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: "t".to_owned(), partitions: vec![earliest] }];
    let request = ListOffsetsRequest { topics, ..Default::default() };
    eventually("the segment is deleted", || {
        client.call::<_, ListOffsetsResponse>(&request, 6).topics[0].partitions[0].offset == 3
    });
    assert_eq!(client.produce("t", -1, &batch(1, 10)), Some((0, 3)));
}

#[test]
fn an_invalid_client_software_name_is_refused() {
    let broker = start_broker(&[]);
    for (name, version, error) in [("a-b.c", "1.0", 0), ("a b", "1", 42), ("a", "1.", 42)] {
        let request = ApiVersionsRequest {
            client_software_name: name.to_owned(),
            client_software_version: version.to_owned(),
            ..Default::default()
        };
        assert_eq!(broker.client().call::<_, ApiVersionsResponse>(&request, 3).error_code, error);
    }
}

#[test]
fn a_controller_describes_the_dynamic_configuration() {
    let controller = free_address();
    let listeners = format!("127.0.0.1:0,CONTROLLER://{controller}");
    let roles = ["--process.roles", "broker,controller", "--min.insync.replicas", "2"];
    let _broker = start_broker(&[&roles[..], &["--listeners", &listeners]].concat());
    let resource = DescribeConfigsResource { resource_type: 4, ..Default::default() };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response: DescribeConfigsResponse = Client::connect(&controller).call(&request, 4);
    let entry = &response.results[0].configs[0];
    assert_eq!((&*entry.name, entry.value.as_deref()), ("min.insync.replicas", Some("2")));
}

#[test]
fn a_list_valued_setting_keeps_its_order_and_names_each_element_once() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    let (name, resource_name) = ("cleanup.policy".to_owned(), "t".to_owned());
    for (config_operation, value) in [(0, "compact,delete,compact"), (2, "compact")] {
        let value = Some(value.to_owned());
        let configs = vec![IncrementalConfig { name: name.clone(), config_operation, value }];
        let resources = vec![IncrementalConfigsResource {
            resource_type: 2,
            resource_name: resource_name.clone(),
            configs,
        }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let _: IncrementalAlterConfigsResponse = client.call(&request, 1);
        let configuration_keys = Some(vec![name.clone()]);
        let resources = vec![DescribeConfigsResource {
            resource_type: 2,
            resource_name: resource_name.clone(),
            configuration_keys,
        }];
        let described: DescribeConfigsResponse =
            client.call(&DescribeConfigsRequest { resources, ..Default::default() }, 4);
        assert_eq!(described.results[0].configs[0].value.as_deref(), Some("compact,delete"));
    }
}
