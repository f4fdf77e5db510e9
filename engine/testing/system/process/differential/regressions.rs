//! Requests to which Weir once responded differently from Kafka. The differential test sends them
//! too, and the test here needs no Kafka.

use super::Side;
use super::acls::USER;
use super::examples::topology;
use super::exceptions::facts;
use super::notation::{List, Literal, push_default};
use super::requests::{Generator, TestRequest, placeholder};
use crate::common::{BrokerExt, start_broker};
use wire::messages::*;

/// Parts of Kafka's responses to the requests below.
const KAFKA_RESPONDS: [&str; 11] = [
    r#"ConsumerGroupDescribe.groups["revokers"].members["m"].assignment.topic_partitions["fixed-a"].partitions[0]: 0"#,
    r#"ConsumerGroupDescribe.groups["gone-consumer"].assignment_epoch: first + 1"#,
    r#"ShareGroupDescribe.groups["gone-share"].assignment_epoch: first + 1"#,
    r#"StreamsGroupDescribe.groups["gone-streams"].assignment_epoch: first + 3"#,
    "StreamsGroupHeartbeat of epoch -1.status: there",
    r#"DescribeShareGroupOffsets.groups["gone-share"].topics["fixed-a"].partitions[0].leader_epoch: first + 0"#,
    r#"DescribeConfigs.results[4 "1"].configs["ssl.cipher.suites"].value: """#,
    r#"DescribeConfigs.results[3 "fixed-a"].error_code: 42"#,
    r#"DescribeTopicPartitions.topics["fixed-b"].error_code: 29"#,
    "TxnOffsetCommit.topics[7m1pc3Npbmfu7u7u7u7u7g].partitions[0].error_code: 53",
    r#"DeleteTopics.responses["fixed-b"].error_code: 29"#,
];

impl Generator {
    pub(crate) fn regressions(&mut self) -> Vec<TestRequest> {
        requests! { self;
            // A member unsubscribes, and has not revoked its partitions yet.
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse { group_id: "revokers", member_id: "m",
                rebalance_timeout_ms: 1_800_000, subscribed_topic_names: ["fixed-a"], topic_partitions: [] };
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse { group_id: "revokers", member_id: "m", subscribed_topic_names: ["missing"] }
                |r, side| r.member_epoch = side.first_group_epoch;
            1 ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse { group_ids: ["revokers"] };
            // The last member leaves a group of each type.
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse { group_id: "gone-consumer", member_id: "m",
                rebalance_timeout_ms: 1_800_000, subscribed_topic_names: ["missing"], topic_partitions: [] };
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse { group_id: "gone-consumer", member_id: "m", member_epoch: (-1) };
            1 ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse { group_ids: ["gone-consumer"] };
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "gone-share", member_id: "m", subscribed_topic_names: ["missing"] };
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "gone-share", member_id: "m", member_epoch: (-1) };
            1 ShareGroupDescribeRequest ShareGroupDescribeResponse { group_ids: ["gone-share"] };
            1 StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse { group_id: "gone-streams", member_id: "m", rebalance_timeout_ms: 1_800_000,
                topology: (topology("fixed-a")), active_tasks: [], standby_tasks: [], warmup_tasks: [], process_id: "p", client_tags: [] };
            1 StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse { group_id: "gone-streams", member_id: "m", member_epoch: (-1) };
            1 StreamsGroupDescribeRequest StreamsGroupDescribeResponse { group_ids: ["gone-streams"] };
            0 AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse
                { group_id: "gone-share", topics: [{ topic_name: "fixed-a", partitions: [{ start_offset: 0 }] }] };
            1 DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse { groups: [{ group_id: "gone-share" }] };
            3 CreateAclsRequest CreateAclsResponse { creations: [{ resource_type: 2, resource_name: "fixed-a", resource_pattern_type: 3,
                principal: "User:some", host: "*", operation: 8, permission_type: 3 },
                { resource_type: 2, resource_name: "fixed-b", resource_pattern_type: 3, principal: "User:some", host: "*", operation: 6, permission_type: 3 },
                { resource_type: 2, resource_name: "fixed-b", resource_pattern_type: 3, principal: "User:some", host: "*", operation: 8, permission_type: 2 }] };
            4 DescribeConfigsRequest DescribeConfigsResponse
                { resources: [{ resource_type: 4, resource_name: "1" }] };
        }
    }

    /// The requests of a user who may describe the first fixed topic, and may delete but not
    /// describe the second.
    pub(crate) fn regressions_with_acls(&mut self) -> Vec<TestRequest> {
        requests! { self;
            4 DescribeConfigsRequest DescribeConfigsResponse { resources: [{ resource_type: 3, resource_name: "fixed-a" }] };
            0 DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse
                { topics: [{ name: "fixed-a" }, { name: "fixed-b" }], response_partition_limit: 1 };
            6 TxnOffsetCommitRequest TxnOffsetCommitResponse
                { transactional_id: "t", group_id: "g", topics: [{ topic_id: (placeholder("missing")), partitions: [{}] }] };
            5 DeleteTopicsRequest DeleteTopicsResponse { topic_names: ["fixed-b"], timeout_ms: 10_000 };
        }
    }
}

#[test]
fn responses_that_once_differed_match_kafka() {
    let some = super::free_address();
    let broker = start_broker(&[
        "--listeners",
        &format!("127.0.0.1:0,SOME://{some}"),
        "--listener.security.protocol.map=SOME:SASL_PLAINTEXT",
        "--sasl.enabled.mechanisms=PLAIN",
        &format!(
            "--sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_{}=\"{}\";",
            USER.0, USER.1
        ),
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
        "--group.streams.initial.rebalance.delay.ms=0",
    ]);
    let mut side = Side::new(&broker.address, 1, 1);
    side.client = broker.client();
    side.create_fixed_topics();
    let (versions, mut lines) = (side.versions(), Vec::new());
    let mut generator = Generator::new(0, &versions, &versions);
    for requests in [generator.regressions(), generator.regressions_with_acls()] {
        for request in requests {
            let exchange = (request.send)(&mut side);
            let leaves =
                if exchange.request.contains("member_epoch: -1") { " of epoch -1" } else { "" };
            let response = side.specifics(request.api).normalize(&exchange.response);
            lines.extend(facts(&format!("{}{leaves}", request.api.api().name), &response));
        }
        side.switch_to_acl_user(&some);
    }
    let missing = KAFKA_RESPONDS.iter().filter(|line| !lines.iter().any(|found| found == *line));
    assert_eq!(Vec::from_iter(missing), [&""; 0]);
}
