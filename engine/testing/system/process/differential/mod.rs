//! Differential test against Apache Kafka. It sends the same valid and invalid requests to both
//! brokers and compares the responses. Intentional differences are listed, with reasons, in
//! compat/differences.toml.

#[macro_use]
mod notation;

mod acls;
mod answer;
mod cluster;
mod comparison;
mod examples;
mod exceptions;
mod fetch_sizes;
mod group_requests;
mod newer_groups;
mod regressions;
mod requests;
mod sequences;
mod wrong_responses;

use crate::common::{Client, start_broker};
use answer::ClusterSpecifics;
use comparison::Comparison;
use exceptions::Pass;
use requests::Generator;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::{eventually, free_address};
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, ListGroupsRequest, ListGroupsResponse,
    MetadataRequest, MetadataResponse,
};
use wire::primitives::Reader;

/// The number of generated multi-request scenarios (`Generator::sequence`) that are sent after the
/// single random requests.
const SEQUENCES: u64 = 30;

/// A connection to one of the two compared clusters, and the state that the cluster has assigned.
pub(crate) struct Side {
    /// The client that sends the compared requests.
    pub(crate) client: Client,
    /// The connection of the share sessions, which would end when a broker closes `client`.
    share_client: Client,
    address: String,
    /// A super user's client, for the requests that are not compared.
    admin: Client,
    has_acl_user: bool,
    groups: ListGroupsResponse,
    /// The ID and partition count of each non-internal topic.
    pub(crate) topics: BTreeMap<String, (model::TopicId, usize)>,
    /// The ID of each internal topic in its `Debug` form, with the name.
    internal_topics: Vec<(String, String)>,
    /// The producer ID and epoch assigned to each transactional ID.
    pub(crate) producers: BTreeMap<String, (i64, i16)>,
    /// The member ID and generation last assigned in each classic group.
    pub(crate) members: BTreeMap<String, (String, i32)>,
    /// The state of consumer, share and streams group members, by group ID and member ID.
    pub(crate) member_states: BTreeMap<(String, String), newer_groups::MemberState>,
    pub(crate) first_epoch: i32,
    first_group_epoch: i32,
}

/// Connects with a short timeout, because Kafka never responds to some invalid requests.
fn connect(address: &str) -> Client {
    Client::connect(address).with_timeout(Duration::from_secs(10))
}

impl Side {
    fn new(address: &str, first_epoch: i32, first_group_epoch: i32) -> Self {
        Self {
            client: connect(address),
            share_client: connect(address),
            address: address.to_owned(),
            admin: Client::connect(address),
            has_acl_user: false,
            groups: ListGroupsResponse::default(),
            topics: BTreeMap::new(),
            internal_topics: Vec::new(),
            producers: BTreeMap::new(),
            members: BTreeMap::new(),
            member_states: BTreeMap::new(),
            first_epoch,
            first_group_epoch,
        }
    }

    /// Sends all further requests to the listener at `address`, as a user who is subject to ACLs.
    fn switch_to_acl_user(&mut self, address: &str) {
        address.clone_into(&mut self.address);
        self.has_acl_user = true;
        (self.client, self.share_client) = (self.connect(), self.connect());
    }

    fn connect(&self) -> Client {
        let mut client = connect(&self.address);
        if self.has_acl_user {
            assert_eq!(client.authenticate(acls::USER.0, acls::USER.1), model::ErrorCode::None);
        }
        client
    }

    /// Opens a new connection. The broker may close the old one in reply to an invalid request.
    fn reconnect(&mut self) {
        self.client = self.connect();
    }

    /// Sends a request, and returns the text that `read` creates from the body of the response.
    pub(crate) fn exchange(
        &mut self,
        key: wire::ApiKey,
        version: i16,
        body: &[u8],
        read: impl FnOnce(&mut Self, Reader<'_>) -> Result<String, wire::WireError>,
    ) -> String {
        let is_share = matches!(key, wire::ApiKey::ShareFetch | wire::ApiKey::ShareAcknowledge);
        let client = if is_share { &mut self.share_client } else { &mut self.client };
        let frame = client.frame(key, version, |out| out.extend_from_slice(body));
        client.send(&frame);
        let Some(payload) = client.receive() else {
            let new = self.connect();
            *(if is_share { &mut self.share_client } else { &mut self.client }) = new;
            return "closed".to_owned();
        };
        read(self, crate::common::body(&payload, key, version))
            .unwrap_or_else(|error| format!("not readable: {error}"))
    }

    fn versions(&mut self) -> BTreeMap<i16, (i16, i16)> {
        let response: ApiVersionsResponse = self.client.call(&ApiVersionsRequest::default(), 0);
        response.api_keys.iter().map(|a| (a.api_key, (a.min_version, a.max_version))).collect()
    }

    fn refresh_groups(&mut self) {
        self.groups = self.admin.call(&ListGroupsRequest::default(), 5);
    }

    pub(crate) fn group_state(&self, id: &str) -> Option<&str> {
        let group = self.groups.groups.iter().find(|group| group.group_id == id)?;
        Some(&group.group_state)
    }

    /// Waits until the broker has fully started. Until then, it may accept connections without
    /// responding, or know no controller.
    fn wait_until_ready(&mut self) {
        eventually("the broker serves", || {
            let all = MetadataRequest { topics: None, ..Default::default() };
            let frame = self.client.frame(wire::ApiKey::Metadata, 9, |out| {
                wire::messages::Message::encode(&all, out, 9)
            });
            self.client.send(&frame);
            let Some(payload) = self.client.receive() else {
                self.reconnect();
                return false;
            };
            let mut body = crate::common::body(&payload, wire::ApiKey::Metadata, 9);
            let response =
                <MetadataResponse as wire::messages::Message>::decode(&mut body, 9).unwrap();
            response.controller_id >= 0 && !response.brokers.is_empty()
        });
    }

    /// Triggers creation of the internal topics and waits until the coordinators are available.
    fn wait_for_coordinators(&mut self) {
        for key_type in [0, 1] {
            for name in ["g", "h", "rare", "t1", "t2"] {
                let request = FindCoordinatorRequest {
                    key_type,
                    coordinator_keys: vec![name.to_owned()],
                    ..Default::default()
                };
                eventually("the coordinator is available", || {
                    let found: FindCoordinatorResponse = self.client.call(&request, 4);
                    found.coordinators[0].error_code == 0
                });
            }
        }
        std::thread::sleep(Duration::from_secs(1));
    }

    fn refresh_topics(&mut self) {
        let all = MetadataRequest { topics: None, ..Default::default() };
        let response: MetadataResponse = self.admin.call(&all, 12);
        let topic = |topic: wire::messages::MetadataTopic| {
            (topic.name.unwrap_or_default(), (topic.topic_id, topic.partitions.len()))
        };
        let internal = response.topics.iter().filter(|topic| topic.is_internal);
        self.internal_topics = internal
            .map(|one| (format!("{:?}", one.topic_id), one.name.clone().unwrap_or_default()))
            .collect();
        let public = response.topics.into_iter().filter(|topic| !topic.is_internal);
        self.topics = public.map(topic).collect();
    }

    fn specifics(&self, api: wire::ApiKey) -> ClusterSpecifics {
        // The epochs in these responses start at the same number in both clusters.
        let is_raw = api == wire::ApiKey::DescribeQuorum;
        let is_streams =
            matches!(api, wire::ApiKey::StreamsGroupHeartbeat | wire::ApiKey::StreamsGroupDescribe);
        let shown = |(name, (id, _)): (&String, &(model::TopicId, usize))| {
            (format!("{id:?}"), name.clone())
        };
        ClusterSpecifics {
            ids: self.topics.iter().map(shown).chain(self.internal_topics.clone()).collect(),
            first_epoch: if is_raw { 0 } else { self.first_epoch },
            zero_is_first: api == wire::ApiKey::DescribeShareGroupOffsets,
            first_group_epoch: if is_streams { 0 } else { self.first_group_epoch },
        }
    }

    /// Deletes the topics that random requests have created.
    fn delete_all(&mut self) {
        self.refresh_topics();
        let request = DeleteTopicsRequest {
            topic_names: self.topics.keys().filter(|t| !t.starts_with("fixed-")).cloned().collect(),
            timeout_ms: 10_000,
            ..Default::default()
        };
        let _: DeleteTopicsResponse = self.admin.call(&request, 5);
        self.refresh_topics();
    }
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

#[test]
#[ignore = "needs Apache Kafka: cargo xtask differential"]
fn responses_match_apache_kafka() {
    let kafka = std::env::var("WEIR_KAFKA").expect("the address of an Apache Kafka");
    // The SASL listeners, on Kafka and on Weir, for the user who is subject to ACLs.
    let their_some = std::env::var("WEIR_KAFKA_SOME").ok();
    let our_some = their_some.as_ref().map(|_| free_address());
    let listeners = format!("127.0.0.1:0,SOME://{}", our_some.as_deref().unwrap_or_default());
    let jaas = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_{}=\"{}\";",
        acls::USER.0,
        acls::USER.1
    );
    let acl_args = [
        ["--listeners", &listeners],
        ["--listener.security.protocol.map", "SOME:SASL_PLAINTEXT"],
        ["--sasl.enabled.mechanisms", "PLAIN"],
        ["--sasl.jaas.config", &jaas],
        ["--authorizer.class.name", "StandardAuthorizer"],
        ["--super.users", "User:ANONYMOUS"],
    ];
    let acl_args = if their_some.is_some() { acl_args.concat() } else { Vec::new() };
    let settings = [
        "--weir.shards",
        "2",
        "--group.initial.rebalance.delay.ms",
        "0",
        "--auto.create.topics.enable",
        "false",
        "--log.retention.check.interval.ms",
        "86400000",
        "--group.consumer.session.timeout.ms",
        "1800000",
        "--group.share.session.timeout.ms",
        "1800000",
        "--group.streams.session.timeout.ms",
        "1800000",
        "--group.streams.initial.rebalance.delay.ms",
        "0",
    ];
    let broker = start_broker(&[&settings[..], &acl_args].concat());
    let mut sides = [Side::new(&kafka, 0, 2), Side::new(&broker.address, 1, 1)];
    sides[0].wait_until_ready();
    sides.iter_mut().for_each(Side::wait_for_coordinators);
    compare(sides, their_some.zip(our_some), &[&settings[..], &acl_args].concat());
}

/// Sends all requests of one pass. `sasl` has the addresses of the user who is subject to ACLs, and
/// `arguments` is the command line of Weir.
fn compare(mut sides: [Side; 2], sasl: Option<(String, String)>, arguments: &[&str]) {
    let (seed, runs) = (number("WEIR_SEED", 1), number("WEIR_RUNS", 3000));
    let mut generator = Generator::new(seed, &sides[0].versions(), &sides[1].versions());
    let pass = if sasl.is_some() { Pass::Acls } else { Pass::OneNode };
    let mut comparison = Comparison::start(sides, pass, arguments);
    comparison.run(generator.ordinary());
    comparison.run(generator.regressions());
    if let Some((theirs_at, ours_at)) = &sasl {
        comparison.sides[0].switch_to_acl_user(theirs_at);
        comparison.sides[1].switch_to_acl_user(ours_at);
        comparison.run(generator.regressions_with_acls());
        comparison.run(generator.unauthorized());
    } else {
        comparison.run(generator.exceptional());
    }
    // Only the fixed requests above count as uses, so the seed cannot decide whether one is missed.
    let unused = comparison.exceptions.unused();
    let mut random = runtime::random::Random::new(seed);
    for run in 0..runs {
        if pass == Pass::Acls && run % 200 == 0 {
            acls::replace_acls(
                &mut random,
                comparison.sides.each_mut().map(|side| &mut side.admin),
            );
            comparison.settle_metadata();
        }
        comparison.run(generator.next());
    }
    // Multi-request scenarios come last, so they do not change a seed's random requests.
    for number in (0..SEQUENCES).filter(|_| pass == Pass::OneNode) {
        comparison.run(generator.sequence(number));
    }
    let only = std::env::var("WEIR_ONLY").unwrap_or_default();
    let mut failures = [comparison.finish(), unused].concat();
    failures.retain(|failure| only.is_empty() || failure.starts_with(&format!("{only}:")));
    assert!(
        failures.is_empty(),
        "seed {seed}: differences.toml does not match:\n{}",
        failures.join("\n")
    );
}
