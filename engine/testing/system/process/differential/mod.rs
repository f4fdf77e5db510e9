//! Differential test against Apache Kafka. It sends the same valid and invalid requests to both
//! brokers and compares the responses. Intentional differences are listed, with reasons, in
//! compat/differences.toml.

mod acls;
mod answer;
mod cluster;
mod group_requests;
mod newer_groups;
mod requests;
mod sequences;

use crate::common::{Client, start_broker};
use answer::{ClusterSpecifics, differences};
use requests::{Generator, TestRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::{eventually, free_address};
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse,
};

/// The number of generated multi-request scenarios (`Generator::sequence`) that are sent after the
/// single random requests.
const SEQUENCES: u64 = 30;

/// A connection to one of the two compared clusters, and the state that the cluster has assigned.
pub(crate) struct Side {
    /// The client that sends the compared requests.
    pub(crate) client: Client,
    address: String,
    /// A super user's client. It is set only when the test runs with ACLs.
    admin: Option<Client>,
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
}

/// Connects with a short timeout, because Kafka never responds to some invalid requests.
fn connect(address: &str) -> Client {
    Client::connect(address).with_timeout(Duration::from_secs(10))
}

impl Side {
    fn new(address: &str, first_epoch: i32) -> Self {
        Self {
            client: connect(address),
            address: address.to_owned(),
            admin: None,
            topics: BTreeMap::new(),
            internal_topics: Vec::new(),
            producers: BTreeMap::new(),
            members: BTreeMap::new(),
            member_states: BTreeMap::new(),
            first_epoch,
        }
    }

    /// Sends all further requests to the listener at `address`, as a user who is subject to ACLs.
    fn switch_to_acl_user(&mut self, address: &str) {
        address.clone_into(&mut self.address);
        self.admin = Some(std::mem::replace(&mut self.client, connect(address)));
        self.reconnect();
    }

    /// Opens a new connection. The broker may close the old one in reply to an invalid request.
    pub(crate) fn reconnect(&mut self) {
        self.client = connect(&self.address);
        if self.admin.is_some() {
            assert_eq!(
                self.client.authenticate(acls::USER.0, acls::USER.1),
                model::ErrorCode::None
            );
        }
    }

    fn admin(&mut self) -> &mut Client {
        self.admin.as_mut().unwrap_or(&mut self.client)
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
        let response: MetadataResponse = self.admin().call(&all, 12);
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

    fn specifics(&self) -> ClusterSpecifics {
        let shown = |(name, (id, _)): (&String, &(model::TopicId, usize))| {
            (format!("{id:?}"), name.clone())
        };
        ClusterSpecifics {
            ids: self.topics.iter().map(shown).chain(self.internal_topics.clone()).collect(),
            first_epoch: self.first_epoch,
        }
    }

    fn counts(&self) -> BTreeMap<String, usize> {
        self.topics.iter().map(|(name, (_, count))| (name.clone(), *count)).collect()
    }

    fn delete_all(&mut self) {
        self.refresh_topics();
        let request = DeleteTopicsRequest {
            topic_names: self.topics.keys().cloned().collect(),
            timeout_ms: 10_000,
            ..Default::default()
        };
        let _: DeleteTopicsResponse = self.admin().call(&request, 5);
        self.refresh_topics();
    }
}

/// An intentional or known difference from compat/differences.toml.
struct KnownDifference {
    api: String,
    /// The entry applies only to requests whose description (`TestRequest::shown`) contains this
    /// text.
    request: String,
    /// The entry applies only to reported differences (`path: Kafka | Weir`) that contain this
    /// text, after the list keys in brackets are removed.
    differs: String,
}

impl KnownDifference {
    fn covers(&self, api: &str, request: &str, line: &str) -> bool {
        self.api == api
            && !(request.starts_with(sequences::IN_SEQUENCE) && self.request.is_empty())
            && request.contains(&self.request)
            && without_names(line).contains(&self.differs)
    }
}

fn known() -> Vec<KnownDifference> {
    let text = include_str!("../../compat/differences.toml");
    let table: toml::Table = text.parse().unwrap();
    let entry = |entry: &toml::Value| {
        let text = |key: &str| entry.get(key).and_then(toml::Value::as_str).unwrap_or_default();
        assert!(!text("reason").is_empty(), "every difference has a reason");
        assert!(
            !text("api").is_empty() && !text("differs").is_empty(),
            "{entry:?} excuses a class of requests"
        );
        KnownDifference {
            api: text("api").to_owned(),
            request: text("request").to_owned(),
            differs: text("differs").to_owned(),
        }
    };
    table["difference"].as_array().unwrap().iter().map(entry).collect()
}

/// Removes the bracketed list keys from a path.
fn without_names(line: &str) -> String {
    let (mut out, mut depth) = (String::new(), 0);
    for character in line.chars() {
        match character {
            '[' => depth += 1,
            ']' => depth -= 1,
            _ if depth > 0 => {}
            other => out.push(other),
        }
    }
    out
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

#[test]
fn every_known_difference_from_kafka_names_its_api_its_field_and_a_reason() {
    assert!(!known().is_empty());
}

#[test]
#[ignore = "needs Apache Kafka: cargo xtask differential"]
fn responses_match_apache_kafka() {
    let kafka = std::env::var("WEIR_KAFKA").expect("the address of an Apache Kafka");
    let (seed, runs) = (number("WEIR_SEED", 1), number("WEIR_RUNS", 3000));
    // Requests whose description contains this text are printed with both responses.
    let story = std::env::var("WEIR_STORY").ok();
    let only = std::env::var("WEIR_ONLY").unwrap_or_default();
    // The SASL listeners, on Kafka and on Weir, for the user who is subject to ACLs.
    let their_some = std::env::var("WEIR_KAFKA_SOME").ok();
    let our_some = their_some.as_ref().map(|_| free_address());
    let listeners = format!("127.0.0.1:0,SOME://{}", our_some.as_deref().unwrap_or_default());
    let jaas = format!("M required user_{}=\"{}\";", acls::USER.0, acls::USER.1);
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
    let mut theirs = Side::new(&kafka, 0);
    let mut ours = Side::new(&broker.address, 1);
    let served = |side: &mut Side| -> BTreeMap<i16, (i16, i16)> {
        let response: ApiVersionsResponse = side.client.call(&ApiVersionsRequest::default(), 0);
        response.api_keys.iter().map(|a| (a.api_key, (a.min_version, a.max_version))).collect()
    };
    theirs.wait_until_ready();
    let (their_apis, our_apis) = (served(&mut theirs), served(&mut ours));
    for side in [&mut theirs, &mut ours] {
        side.delete_all();
        side.wait_for_coordinators();
    }
    let mut random = runtime::random::Random::new(seed);
    if let Some((theirs_at, ours_at)) = their_some.as_ref().zip(our_some.as_ref()) {
        theirs.switch_to_acl_user(theirs_at);
        ours.switch_to_acl_user(ours_at);
    }
    let known = known();
    let mut generator = Generator::new(seed, &their_apis, &our_apis);
    // For each API and difference, the number of occurrences and the first request that showed it.
    let mut found: BTreeMap<(String, String), (u64, String)> = BTreeMap::new();
    let mut requested: BTreeMap<String, u64> = BTreeMap::new();
    let mut requests: Vec<TestRequest> = (0..runs).map(|_| generator.next()).collect();
    // Multi-request scenarios come last, so they do not change a seed's random requests.
    for number in (0..SEQUENCES).filter(|_| their_some.is_none()) {
        requests.extend(generator.sequence(number));
    }
    for (run, TestRequest { api, shown, mutates: changes, send: ask }) in
        requests.into_iter().enumerate()
    {
        if their_some.is_some() && run % 200 == 0 {
            acls::replace_acls(&mut random, [theirs.admin(), ours.admin()]);
            std::thread::sleep(Duration::from_millis(300));
        }
        *requested.entry(api.clone()).or_default() += 1;
        let mut responses = [ask(&mut theirs), ask(&mut ours)];
        if story.as_ref().is_some_and(|part| shown.contains(part)) {
            let [theirs, ours] = responses.each_ref().map(|a| a.replace(['\n', ' '], ""));
            println!("run {run}: {api} {shown}\n  Kafka {theirs}\n  Weir  {ours}");
        }
        let is_known = |line: &String| known.iter().any(|one| one.covers(&api, &shown, line));
        let mut differ = compare(&responses, &theirs, &ours);
        // Kafka's broker applies metadata shortly after the controller responds, so retry read-only
        // requests that differ.
        for _ in 0..6 {
            // A request that Kafka never responds to would cost the whole timeout again.
            if differ.iter().all(is_known) || changes || responses[0] == "closed" {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
            responses = [ask(&mut theirs), ask(&mut ours)];
            differ = compare(&responses, &theirs, &ours);
        }
        if changes {
            for _ in 0..40 {
                std::thread::sleep(Duration::from_millis(25));
                theirs.refresh_topics();
                ours.refresh_topics();
                if theirs.counts() == ours.counts() {
                    break;
                }
            }
            if theirs.counts() != ours.counts() {
                let (theirs_now, ours_now) = (theirs.counts(), ours.counts());
                differ.push(format!("topics afterwards: {theirs_now:?} | {ours_now:?}"));
                theirs.delete_all();
                ours.delete_all();
                std::thread::sleep(Duration::from_millis(500));
            }
        }
        for line in differ {
            let line_without = without_names(&line);
            if !is_known(&line) && (only.is_empty() || api == only) {
                let entry = found.entry((api.clone(), line_without));
                entry.or_insert_with(|| (0, format!("run {run}: {shown}\n      {line}"))).0 += 1;
            }
        }
    }
    println!("asked: {requested:?}");
    for ((api, line), (count, first)) in &found {
        println!("{api}: {line}: {count} times, first in {first}");
    }
    assert!(found.is_empty(), "seed {seed}: {} differences from Kafka are not listed", found.len());
}

fn compare(responses: &[String; 2], theirs: &Side, ours: &Side) -> Vec<String> {
    let [a, b] = responses;
    differences(
        &answer::normalize(a, &theirs.specifics()),
        &answer::normalize(b, &ours.specifics()),
    )
}
