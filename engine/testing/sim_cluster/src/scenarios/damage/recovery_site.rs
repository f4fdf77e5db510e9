//! The topics, the clients and the checks of the simulations in `recoveries`.

use super::nodes::Nodes;
use super::workload::create_topic;
use crate::clients::applications::Application;
use crate::clients::leaders::{Leaders, address_of};
use crate::clients::peer::Peer;
use crate::shared::PLAIN;
use model::{BatchBuilder, Compression, ErrorCode};
use runtime::{clock, timer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};

/// A compacted topic.
pub(super) const TABLE: &str = "table";
pub(super) const DAY_MS: i64 = 24 * 3600 * 1000;
/// The key whose records fill the segments of `TABLE`.
const FILLER_KEY: u8 = 255;

pub(super) type Table = BTreeMap<u8, u64>;

pub(super) struct Site {
    pub(super) nodes: Nodes,
    /// The standalone broker that the clients use, or `None` in a cluster.
    pub(super) serving: Option<usize>,
    pub(super) table: Table,
    applications: Vec<Application>,
    clock_offset_ms: i64,
}

impl Site {
    pub(super) fn new(seed: u64, count: i32, has_controllers: bool) -> Self {
        let mut nodes = Nodes::new(seed, count, "/a");
        nodes.has_controllers = has_controllers;
        let settings = [
            ("group.initial.rebalance.delay.ms", "0"),
            ("share.coordinator.state.topic.num.partitions", "2"),
            ("log.retention.check.interval.ms", "200"),
            ("weir.scrub.interval.ms", "0"),
        ];
        nodes.settings.extend(settings.map(|(name, value)| (name, value.to_owned())));
        let (serving, applications) =
            ((!has_controllers).then_some(0), Application::of_each_kind());
        Self { nodes, serving, table: Table::new(), applications, clock_offset_ms: 0 }
    }

    pub(super) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.nodes.random.below(choices.len() as u64) as usize]
    }

    /// Starts a node with further settings.
    pub(super) fn start(&mut self, node: usize, own: &[(&'static str, &str)]) {
        let common = self.nodes.settings.len();
        self.nodes.settings.extend(own.iter().map(|(name, value)| (*name, (*value).to_owned())));
        self.nodes.start(node);
        self.nodes.settings.truncate(common);
    }

    fn client<T: 'static>(&mut self, client: impl AsyncFnOnce(&mut Leaders) -> T + 'static) -> T {
        let id = self.serving.map(|node| node as i32 + 1);
        let shared = &self.nodes.shared;
        let mut only =
            id.map(|id| Leaders::of_standalone(shared, id, (address_of(id), 9092).into()));
        self.nodes.client(async move |all| client(only.as_mut().unwrap_or(all)).await)
    }

    /// Creates a topic with one partition on these brokers.
    pub(super) fn create(&mut self, name: &str, brokers: &[i32], more: &[(&str, &str)]) {
        let compacted = [("cleanup.policy", "compact"), ("segment.bytes", "2048")];
        let own = compacted.iter().filter(|_| name == TABLE).chain(more);
        let configs = own.chain(&[("min.insync.replicas", "1")]).map(|(name, value)| {
            CreatableTopicConfig { name: (*name).to_owned(), value: Some((*value).to_owned()) }
        });
        let assignments =
            vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: brokers.to_vec() }];
        let topic = CreatableTopic {
            name: name.to_owned(),
            assignments,
            configs: configs.collect(),
            ..Default::default()
        };
        let shared = Rc::clone(&self.nodes.shared);
        self.client(async move |leaders| create_topic(&shared, leaders, topic).await);
    }

    /// Produces records of this age, each a key and a value of `bytes` or none. Returns their offsets.
    fn produce(
        &mut self,
        (topic, acks): (&'static str, i16),
        records: Vec<(u8, Option<u64>)>,
        (bytes, age_ms): (usize, i64),
    ) -> Vec<i64> {
        self.client(async move |leaders| {
            let (mut offsets, mut builder) = (Vec::new(), BatchBuilder::default());
            for (key, value) in records {
                let (ms, value) =
                    (clock::unix_ms() - age_ms, value.map(|it| it.to_be_bytes().repeat(bytes / 8)));
                builder.begin(ms);
                builder.push(ms, Some(&[key]), value.as_deref(), &[]);
                let (batch, count) = (builder.finish(Compression::None), offsets.len());
                while offsets.len() == count {
                    offsets.extend(leaders.produce(topic, 0, acks, batch).await);
                    timer::sleep(Duration::from_millis(if offsets.len() == count {
                        20
                    } else {
                        0
                    }))
                    .await;
                }
            }
            offsets
        })
    }

    /// Writes records to `PLAIN` that are a month old.
    pub(super) fn write(&mut self, count: usize, acks: i16, bytes: usize) -> Vec<i64> {
        let records = (0..count).map(|_| (0, Some(self.nodes.shared.next_value()))).collect();
        self.produce((PLAIN, acks), records, (bytes, 30 * DAY_MS))
    }

    /// Sets or deletes these keys of `TABLE`.
    pub(super) fn update(&mut self, keys: impl Iterator<Item = u8>, deletes: bool) {
        let records = Vec::from_iter(
            keys.map(|key| (key, (!deletes).then(|| self.nodes.shared.next_value()))),
        );
        for (key, value) in &records {
            match value {
                Some(value) => self.table.insert(*key, *value),
                None => self.table.remove(key),
            };
        }
        self.produce((TABLE, -1), records, (200, 0));
    }

    /// Deletes some keys, and lets `days` pass with compaction before and after.
    pub(super) fn delete_keys_and_wait(&mut self, days: i64) {
        let step = self.one_of(&[1, 2, 3]);
        self.update((0..20).step_by(step), true);
        for days in [days, 0] {
            for _ in 0..4 {
                self.produce((TABLE, -1), vec![(FILLER_KEY, Some(0)); 3], (1024, 0));
                self.nodes.pass(300);
            }
            self.clock_offset_ms += days * DAY_MS;
            self.nodes.set_clocks(self.clock_offset_ms);
        }
    }

    /// The offset, the key and the value of each record that a node serves, if it serves them.
    pub(super) fn read(
        &mut self,
        node: usize,
        topic: &'static str,
    ) -> Option<Vec<(i64, u8, Option<u64>)>> {
        let mut peer = Peer::at(&self.nodes.shared, (address_of(node as i32 + 1), 9092).into());
        self.nodes.client(async move |_| {
            let (mut records, mut position, mut end) = (Vec::new(), 0, 1);
            while position < end {
                let got =
                    peer.fetch_within(topic, &[(0, position)], false, 1 << 20, 0).await?.pop();
                let got = got.filter(|got| got.error == ErrorCode::None)?;
                records.extend(got.keyed);
                (position, end) = (got.next, got.high_watermark);
            }
            Some(records)
        })
    }

    /// The high watermark of a node's `PLAIN`, or -1 if it does not serve the topic.
    pub(super) fn end_at(&mut self, node: usize) -> i64 {
        let mut peer = Peer::at(&self.nodes.shared, (address_of(node as i32 + 1), 9092).into());
        self.nodes.client(async move |_| {
            let got = peer.fetch_within(PLAIN, &[(0, 0)], false, 1, 0).await;
            got.and_then(|mut all| all.pop()).map_or(-1, |got| got.high_watermark)
        })
    }

    /// The keys that a consumer of a node's copy of `TABLE` ends up with.
    pub(super) fn table_of(&mut self, node: usize) -> Option<Table> {
        let latest = self.read(node, TABLE)?.into_iter().map(|(_, key, value)| (key, value));
        let latest = BTreeMap::from_iter(latest.filter(|(key, _)| *key != FILLER_KEY));
        Some(latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
    }

    pub(super) fn until(&mut self, what: &str, step_ms: u64, holds: impl Fn(&mut Self) -> bool) {
        let deadline = self.nodes.world.now() + Duration::from_secs(40);
        while !holds(self) {
            assert!(self.nodes.world.now() < deadline, "timed out waiting for {what}");
            self.nodes.pass(step_ms);
        }
    }

    pub(super) fn until_healthy(&mut self) {
        self.until("health", 300, |site| site.nodes.health().is_ok());
    }

    /// Has every group read to the end.
    pub(super) fn consume(&mut self) {
        let mut all = std::mem::take(&mut self.applications);
        self.applications = self.client(async move |leaders| {
            for application in &mut all {
                application.received.clear();
                application.catch_up(leaders).await;
            }
            all
        });
    }

    /// Checks that every group gets the records that are written from now on. Returns whether it has
    /// also got an earlier one.
    pub(super) fn check_no_skip(&mut self) -> bool {
        let written = self.write(60, -1, 8);
        self.nodes.pass(3000);
        self.consume();
        for Application { kind, received, .. } in &self.applications {
            let skipped = written.iter().filter(|offset| !received.contains(offset)).count();
            assert_eq!(skipped, 0, "the {kind:?} group has skipped records");
        }
        self.applications.iter().any(|it| it.received.first() < written.first())
    }

    pub(super) fn has_logged(&self, text: &str) -> bool {
        self.nodes.world.has_logged(text)
    }
}
