//! Sends each request to both clusters, and compares the responses and the state that it leaves.
//! When the states differ, it aligns them again, so that no exception depends on earlier requests.

use super::Side;
use super::answer::{Fields, differences};
use super::exceptions::{Exceptions, Pass, facts};
use super::newer_groups::{FIXED_TOPICS, ONE_PARTITION, SHARERS};
use super::notation::{List, Literal, push_default};
use super::requests::TestRequest;
use crate::common::is_single_node_cluster;
use crate::common::sharer::set_topic_config;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::*;

/// The topic whose retention the test changes to learn that a broker has applied earlier metadata.
const MARKER_TOPIC: &str = "fixed-marker";
const CHANGE_TOPICS: [ApiKey; 7] = [
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::CreatePartitions,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
];

pub(crate) struct Comparison {
    /// Kafka and Weir.
    pub(crate) sides: [Side; 2],
    pub(crate) exceptions: Exceptions,
    requested: BTreeMap<&'static str, u64>,
    /// For each unlisted difference, the number of occurrences and the first request that showed it.
    found: BTreeMap<String, (u64, String)>,
    marker: u64,
    /// One fact for each setting on the command line of Weir.
    arguments: Vec<String>,
}

/// Calls `is_done` until it returns true, for at most `tries` times.
fn retry(tries: u32, mut is_done: impl FnMut() -> bool) -> bool {
    (0..tries).any(|number| {
        std::thread::sleep(Duration::from_millis(u64::from(number.min(50))));
        is_done()
    })
}

impl Side {
    /// The topics and groups, under the paths that conditions on the state use.
    fn state(&self) -> Fields {
        let mut state =
            self.specifics(ApiKey::ListGroups).normalize(&format!("{:#?}", self.groups));
        for (name, (_, partitions)) in &self.topics {
            state.insert(format!(".topics[{name:?}].partitions"), partitions.to_string());
        }
        for (_, name) in &self.internal_topics {
            state.insert(format!(".topics[{name:?}].is_internal"), true.to_string());
        }
        state
    }

    /// The facts about a request and about the state before it.
    pub(crate) fn facts(&self, version: i16, request: &Fields) -> Vec<String> {
        let settings = config::SETTINGS.iter();
        let settings = settings.map(|one| format!("state.weir_settings[{:?}]: there", one.name));
        let mut all = [facts("request", request), facts("state", &self.state())].concat();
        all.extend(settings.chain([format!("request.version: {version}")]));
        for (name, (_, count)) in &self.topics {
            all.extend(
                (0..*count).map(|index| format!("state.partitions[id of {name}][{index}]: there")),
            );
        }
        // No request writes to the fixed topics.
        all.extend(FIXED_TOPICS.map(|name| format!("state.empty_topics[id of {name}]: there")));
        let pending = self.members.iter().filter(|(_, (_, generation))| *generation < 0);
        all.extend(pending.map(|(group, _)| format!("state.pending_members[{group:?}]: there")));
        all.push(format!("state.weir_is_standalone: {}", !is_single_node_cluster()));
        all
    }

    pub(crate) fn create_fixed_topics(&mut self) {
        let topic = |name: &&str| CreatableTopic {
            name: (*name).to_owned(),
            num_partitions: Some(if *name == ONE_PARTITION { 1 } else { 3 }),
            ..Default::default()
        };
        let topics =
            FIXED_TOPICS.iter().chain([&ONE_PARTITION, &MARKER_TOPIC]).map(topic).collect();
        let request = CreateTopicsRequest { topics, timeout_ms: 60_000, validate_only: false };
        let response: CreateTopicsResponse = self.admin.call(&request, 7);
        assert!(response.topics.iter().all(|topic| topic.error_code == 0), "{response:?}");
    }

    /// The facts about the offsets of all share groups, for the only API whose exception needs them.
    pub(crate) fn share_offsets(&mut self, api: ApiKey) -> Vec<String> {
        if api != ApiKey::DeleteShareGroupOffsets {
            return Vec::new();
        }
        let of_type = self.groups.groups.iter().filter(|group| group.group_type == "share");
        let groups =
            of_type.map(|one| ShareOffsetsGroup { group_id: one.group_id.clone(), topics: None });
        let request =
            DescribeShareGroupOffsetsRequest { groups: groups.collect(), with_counts: false };
        let response: DescribeShareGroupOffsetsResponse = self.admin.call(&request, 0);
        let specifics = self.specifics(ApiKey::DescribeShareGroupOffsets);
        facts("state.share_offsets", &specifics.normalize(&format!("{response:#?}")))
    }

    /// Joins the share group, waits for the partitions of both fixed topics, and leaves. Returns
    /// the member's last epoch.
    fn visit_share_group(&mut self) -> i32 {
        let mut request = ShareGroupHeartbeatRequest {
            group_id: SHARERS.to_owned(),
            member_id: "first".to_owned(),
            subscribed_topic_names: Some(FIXED_TOPICS.map(str::to_owned).to_vec()),
            ..Default::default()
        };
        let is_assigned = retry(2000, || {
            let response: ShareGroupHeartbeatResponse = self.admin.call(&request, 1);
            request.member_epoch = response.member_epoch;
            response.assignment.is_some_and(|assigned| assigned.topic_partitions.len() == 2)
        });
        assert!(is_assigned, "{} assigns no share partitions", self.address);
        let epoch = std::mem::replace(&mut request.member_epoch, -1);
        let _: ShareGroupHeartbeatResponse = self.admin.call(&request, 1);
        epoch
    }

    /// Stores a start offset for each fixed partition. Otherwise Weir would store one at the first
    /// fetch, and Kafka at the first acknowledgement.
    fn set_share_offsets(&mut self) {
        for topic in FIXED_TOPICS {
            let request = message!(AlterShareGroupOffsetsRequest, { group_id: SHARERS, topics: [{ topic_name: topic,
                partitions: [{ start_offset: 0 }, { partition_index: 1, start_offset: 0 }, { partition_index: 2, start_offset: 0 }] }] });
            let response: AlterShareGroupOffsetsResponse = self.admin.call(&request, 0);
            assert_eq!(response.error_code, 0, "{response:?}");
        }
    }

    /// Raises the epoch of the share group by `count + 2`.
    fn skip_share_epochs(&mut self, count: i32) {
        let mut request = ShareGroupHeartbeatRequest {
            group_id: SHARERS.to_owned(),
            member_id: "second".to_owned(),
            ..Default::default()
        };
        // The join, each changed subscription and the leave add one epoch each.
        for step in 0..count + 2 {
            request.subscribed_topic_names = Some(vec![format!("missing-{step}")]);
            request.member_epoch = if step == count + 1 { -1 } else { request.member_epoch };
            let response: ShareGroupHeartbeatResponse = self.admin.call(&request, 1);
            request.member_epoch = response.member_epoch;
        }
    }
}

impl Comparison {
    /// Creates the fixed topics, and gives the share group the same state on both clusters.
    pub(crate) fn start(mut sides: [Side; 2], pass: Pass, arguments: &[&str]) -> Self {
        sides.iter_mut().for_each(Side::create_fixed_topics);
        // Each broker creates the topic of the share coordinator when it first needs it.
        let find = message!(FindCoordinatorRequest, { key_type: 2, coordinator_keys: ["sharers:AAAAAAAAAAAAAAAAAAAAAg:0"] });
        for side in &mut sides {
            let _: FindCoordinatorResponse = side.admin.call(&find, 6);
        }
        let (exceptions, requested, found) =
            (Exceptions::of(pass), BTreeMap::new(), BTreeMap::new());
        let names = arguments.iter().filter_map(|argument| argument.strip_prefix("--"));
        let arguments =
            names.map(|name| format!("state.weir_arguments[{name:?}]: there")).collect();
        let mut this = Self { sides, exceptions, requested, found, marker: 1_000_000, arguments };
        this.settle_metadata();
        let [theirs, ours] =
            this.sides.each_mut().map(|side| side.visit_share_group() - side.first_group_epoch);
        this.sides[0].skip_share_epochs(0);
        this.sides[1].skip_share_epochs(theirs - ours);
        this.sides.iter_mut().for_each(Side::set_share_offsets);
        this.settle_metadata();
        this.sides.iter_mut().for_each(Side::refresh_groups);
        this
    }

    /// Waits until both brokers have applied all metadata, which Kafka does after its controller
    /// has responded. The first marker becomes visible together with the earlier changes, and the
    /// second one only after the partitions and coordinators have applied them too.
    pub(crate) fn settle_metadata(&mut self) {
        let resource = DescribeConfigsResource {
            resource_type: 2,
            resource_name: MARKER_TOPIC.to_owned(),
            configuration_keys: Some(vec!["retention.ms".to_owned()]),
        };
        let describe = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.marker += 2;
        for side in &mut self.sides {
            for marker in [self.marker, self.marker + 1].map(|marker| marker.to_string()) {
                set_topic_config(&mut side.admin, MARKER_TOPIC, "retention.ms", &marker);
                let is_applied = retry(1000, || {
                    let shown: DescribeConfigsResponse = side.admin.call(&describe, 4);
                    shown.results[0].configs.iter().any(|one| one.value.as_ref() == Some(&marker))
                });
                assert!(is_applied, "{} does not apply metadata", side.address);
            }
            side.refresh_topics();
        }
    }

    pub(crate) fn run(&mut self, requests: Vec<TestRequest>) {
        for request in requests {
            let (api, run) = (request.api.api().name, self.requested.values().sum::<u64>());
            *self.requested.entry(api).or_default() += 1;
            let (mut shown, mut unlisted) = (String::new(), Vec::new());
            // Kafka completes transactions after it has responded, so repeat a read that differs.
            retry(if request.mutates { 1 } else { 25 }, || {
                (shown, unlisted) = self.compare(run, &request);
                unlisted.is_empty()
            });
            for line in unlisted {
                let first = || (0, format!("run {run}: {shown}"));
                self.found.entry(format!("{api}: {line}")).or_insert_with(first).0 += 1;
            }
        }
    }

    /// Returns a description of the request, and the differences that no exception accepts.
    fn compare(&mut self, run: u64, request: &TestRequest) -> (String, Vec<String>) {
        let (api, [theirs, ours]) = (request.api.api().name, &mut self.sides);
        let share_offsets = theirs.share_offsets(request.api);
        // A join can wait for a timeout, which must not start other timeouts in only one cluster.
        let exchanges = std::thread::scope(|scope| {
            let to_kafka = scope.spawn(|| (request.send)(theirs));
            let from_weir = (request.send)(ours);
            [to_kafka.join().unwrap(), from_weir]
        });
        let sent = theirs.specifics(request.api).normalize(&exchanges[0].request);
        let kafka = theirs.specifics(request.api).normalize(&exchanges[0].response);
        let weir = ours.specifics(request.api).normalize(&exchanges[1].response);
        let facts = [
            theirs.facts(request.version, &sent),
            facts("kafka", &kafka),
            facts("weir", &weir),
            self.arguments.clone(),
            share_offsets,
        ];
        let mut found = differences(&kafka, &weir);
        if CHANGE_TOPICS.contains(&request.api) {
            found.extend(self.compare_topics());
        }
        if request.mutates {
            found.extend(self.compare_group(sent.get(".group_id")));
        }
        let unlisted = self.exceptions.unlisted(api, found, &facts.concat());
        let in_one_line = |text: &str| text.lines().map(str::trim).collect::<String>();
        let shown = format!("v{} {}", request.version, in_one_line(&exchanges[0].request));
        // Requests that contain the text of WEIR_STORY are printed with both responses.
        if std::env::var("WEIR_STORY").is_ok_and(|part| shown.contains(&part)) {
            let [kafka, weir] = exchanges.map(|exchange| in_one_line(&exchange.response));
            println!(
                "run {run}: {shown}\n  Kafka {kafka}\n  Weir  {weir}\n  unlisted {unlisted:?}"
            );
        }
        (shown, unlisted)
    }

    fn state_differences(&self, path: &str) -> Vec<String> {
        let found = differences(&self.sides[0].state(), &self.sides[1].state()).into_iter();
        found
            .filter(|line| line.starts_with(path))
            .map(|line| format!("afterwards{line}"))
            .collect()
    }

    fn compare_topics(&mut self) -> Vec<String> {
        self.settle_metadata();
        let found = self.state_differences(".topics");
        if !found.is_empty() {
            self.sides.iter_mut().for_each(Side::delete_all);
            self.settle_metadata();
        }
        found
    }

    /// Compares the state of the group that a request named, whose ID is in quotes.
    fn compare_group(&mut self, quoted: Option<&String>) -> Vec<String> {
        self.sides.iter_mut().for_each(Side::refresh_groups);
        let Some(quoted) = quoted else { return Vec::new() };
        let path = format!(".groups[{quoted}]");
        let id = quoted.trim_matches('"');
        if self.sides[1].group_state(id).is_some() {
            return self.state_differences(&path);
        }
        // Kafka can have a group that it does not list yet, which only a deletion reveals.
        let delete = DeleteGroupsRequest { groups_names: vec![id.to_owned()] };
        let deleted: DeleteGroupsResponse = self.sides[0].admin.call(&delete, 2);
        self.sides[0].refresh_groups();
        let existed = matches!(deleted.results[0].error_code, 0 | 68);
        Vec::from_iter(existed.then(|| format!("afterwards{path}: there | absent")))
    }

    /// Returns one report for each difference that no exception accepted.
    pub(crate) fn finish(self) -> Vec<String> {
        println!("requests: {:?}", self.requested);
        let report = |(line, (count, first))| format!("{line}: {count} times, first in {first}");
        self.found.into_iter().map(report).collect()
    }
}
