//! Compares three Weir nodes with three Kafka nodes: the APIs that they advertise, and the responses
//! of every broker during and after the creation, reassignment and deletion of a topic.

use super::answer::{ClusterSpecifics, differences};
use super::exceptions::{Exceptions, Pass};
use crate::common::{Client, batch};
use crate::three_nodes::three_nodes;
use std::collections::{BTreeMap, BTreeSet};
use testkit::{HANG_TIMEOUT, eventually};
use wire::messages::*;

const ROUNDS: usize = 20;
/// The codes that either cluster may return while a change propagates: none, an unknown topic,
/// another leader, and a new leader's OFFSET_NOT_AVAILABLE. Which of them appear depends on timing.
const WHILE_CHANGING: [i16; 4] = [0, 3, 6, OFFSET_NOT_AVAILABLE];
const OFFSET_NOT_AVAILABLE: i16 = 78;

/// The responses of one cluster, by API and situation.
type Observed = BTreeMap<(&'static str, String), String>;

struct Nodes {
    admin: Client,
    brokers: [Client; 3],
    observed: Observed,
}

fn metadata(client: &mut Client, topic: &str, creates: bool) -> MetadataResponse {
    let topics =
        Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
    client.call(
        &MetadataRequest { topics, allow_auto_topic_creation: creates, ..Default::default() },
        12,
    )
}

fn latest(client: &mut Client, topic: &str) -> i16 {
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
    let response: ListOffsetsResponse =
        client.call(&ListOffsetsRequest { topics, ..Default::default() }, 7);
    response.topics[0].partitions[0].error_code
}

impl Nodes {
    /// Sends a change, and probes every broker until all of them show `replicas`, of which the first
    /// leads. Without replicas, the topic must be gone.
    fn change<Q: Message>(
        &mut self,
        moment: &str,
        topic: &str,
        (request, version): (Q, i16),
        replicas: &[i32],
    ) {
        let frame = self.admin.frame(Q::KEY, version, |out| request.encode(out, version));
        self.admin.send(&frame);
        // The probes have no pause, because they must see the states during the change.
        let began = std::time::Instant::now();
        loop {
            let mut is_settled = true;
            for (id, broker) in (1..).zip(&mut self.brokers) {
                let produced = broker.produce(topic, 1, &batch(1, 10)).unwrap().0;
                let shown = metadata(broker, topic, false).topics.remove(0);
                let of_partition = shown.partitions.first().map_or(0, |one| one.error_code);
                for (api, code) in [
                    ("Produce", produced),
                    ("ListOffsets", latest(broker, topic)),
                    ("Metadata", shown.error_code),
                    ("Metadata", of_partition),
                ] {
                    if !WHILE_CHANGING.contains(&code) {
                        self.observed
                            .insert((api, format!("while a topic is {moment}")), format!("{code}"));
                    }
                }
                let isr = shown
                    .partitions
                    .first()
                    .map(|one| one.isr_nodes.iter().collect::<BTreeSet<_>>());
                is_settled &= isr.unwrap_or_default() == replicas.iter().collect()
                    && latest(broker, topic) != OFFSET_NOT_AVAILABLE
                    && (produced == 0) == (replicas.first() == Some(&id));
            }
            if is_settled {
                break;
            }
            assert!(began.elapsed() < HANG_TIMEOUT, "{topic} is never {moment}");
        }
        self.admin.receive().unwrap();
        for (id, broker) in (1..).zip(&mut self.brokers) {
            let situation = || format!("broker {id} after a topic is {moment}");
            let produced = broker.produce(topic, 1, &batch(1, 10)).unwrap().0;
            self.observed.insert(("Produce", situation()), produced.to_string());
            self.observed.insert(("ListOffsets", situation()), latest(broker, topic).to_string());
            self.observed.insert(
                ("Metadata", situation()),
                format!("{:#?}", metadata(broker, topic, false).topics[0]),
            );
        }
    }

    fn life_of_a_topic(&mut self, name: &str) {
        let assignments =
            vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2, 3] }];
        let topics =
            vec![CreatableTopic { name: name.to_owned(), assignments, ..Default::default() }];
        self.change(
            "created",
            name,
            (CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only: false }, 7),
            &[2, 3],
        );
        let partitions =
            vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1, 3]) }];
        let topics = vec![ReassignableTopic { name: name.to_owned(), partitions }];
        self.change(
            "moved",
            name,
            (AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0),
            &[1, 3],
        );
        let topic_names = vec![name.to_owned()];
        self.change(
            "deleted",
            name,
            (DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() }, 5),
            &[],
        );
    }
}

fn observe(brokers: [&str; 3], controller: &str) -> Observed {
    for address in brokers {
        eventually("three brokers are unfenced", || {
            metadata(&mut Client::connect(address), "t", false).brokers.len() == 3
        });
    }
    let mut nodes = Nodes {
        admin: Client::connect(brokers[0]),
        brokers: brokers.map(Client::connect),
        observed: Observed::new(),
    };
    (0..ROUNDS).for_each(|round| nodes.life_of_a_topic(&format!("life-{round}")));
    let Nodes { mut admin, mut observed, .. } = nodes;
    let created = metadata(&mut admin, "automatic", true).topics.remove(0);
    observed.insert(("Metadata", "automatic creation".to_owned()), format!("{created:#?}"));
    for (role, mut client) in [("broker", admin), ("controller", Client::connect(controller))] {
        let response: ApiVersionsResponse = client.call(&ApiVersionsRequest::default(), 0);
        for ApiVersion { api_key, min_version, max_version } in response.api_keys {
            observed.insert(
                ("ApiVersions", format!("key {api_key} of a {role}")),
                format!("{min_version} to {max_version}"),
            );
        }
        let token: CreateDelegationTokenResponse =
            client.call(&CreateDelegationTokenRequest::default(), 3);
        observed.insert(("CreateDelegationToken", format!("a {role}")), format!("{token:#?}"));
    }
    observed
}

#[test]
#[ignore = "needs Apache Kafka: cargo xtask differential"]
fn three_nodes_match_three_kafka_nodes() {
    let kafka = std::env::var("WEIR_KAFKA_CLUSTER").expect("three brokers and a controller");
    let [one, two, three, controller] = kafka.split(',').collect::<Vec<_>>()[..] else {
        panic!("{kafka}")
    };
    let theirs = observe([one, two, three], controller);
    let cluster = three_nodes(&[]);
    let ours =
        observe([0, 1, 2].map(|index| &*cluster.nodes[index].address), &cluster.controllers[0]);
    let (mut exceptions, mut failures) = (Exceptions::of(Pass::ThreeNodes), Vec::new());
    for key @ (api, situation) in theirs.keys().chain(ours.keys()).collect::<BTreeSet<_>>() {
        let [theirs, ours] = [&theirs, &ours].map(|side| {
            ClusterSpecifics::default().normalize(side.get(key).map_or("absent", String::as_str))
        });
        let facts = [format!("request: {situation}")];
        let unlisted = exceptions.unlisted(api, differences(&theirs, &ours), &facts);
        failures.extend(unlisted.iter().map(|line| format!("{api}, {situation}: {line}")));
    }
    failures.extend(exceptions.unused());
    assert!(failures.is_empty(), "differences.toml does not match: {failures:#?}");
}
