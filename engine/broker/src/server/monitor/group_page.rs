//! The `/metrics/groups` page: partitions, groups and their lag.
//!
//! A group's coordinator reports the lag of all its partitions, and a partition's leader reports
//! that of share groups. Each series therefore exists on exactly one broker.

use crate::observe::metrics::{label, put_header, put_metric};
use crate::server::monitor::group_snapshot::Snapshot;
use crate::server::monitor::lag_history::History;
use crate::server::monitor::remote_offsets;
use crate::server::monitor::shard_link::ShardLink;
use client::lag::{Lag, Offsets};
use metadata::image::MetadataImage;
use model::{TopicId, TopicPartition};
use runtime::clock;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::rc::Rc;

/// The size limit of the `/metrics/groups` page, which is needed because clients choose the number
/// of groups and their names. Samples beyond this size are only counted.
const PAGE_BYTES_MAX: usize = 16 << 20;
/// The number of records whose timestamps one scrape may read.
const LOOKUPS_MAX: usize = 64;

/// The high watermarks of the partitions that groups consume, and the last text of the page.
pub(super) struct GroupPage {
    link: Rc<ShardLink>,
    histories: RefCell<Histories>,
    text: RefCell<String>,
}

type Histories = BTreeMap<TopicPartition, History>;

impl GroupPage {
    pub(super) fn new(link: Rc<ShardLink>) -> Self {
        Self { link, histories: RefCell::default(), text: RefCell::default() }
    }

    /// The page of a node that has no groups or partitions to report.
    pub(super) fn empty() -> String {
        Samples::default().finish()
    }

    pub(super) fn text(&self) -> String {
        self.text.borrow().clone()
    }

    pub(super) async fn refresh(self: Rc<Self>, reports_lag: bool) {
        let mut snapshot = self.link.call(0, Snapshot::take).await;
        snapshot.replicas.sort_unstable_by_key(|replica| replica.id);
        let mut histories = self.histories.take();
        if reports_lag {
            let of_groups = snapshot.groups.iter().flat_map(|group| group.offsets.iter().copied());
            let of_shares = snapshot.shares.iter().map(|share| (share.id, share.start));
            let mut positions: Vec<_> = of_groups.chain(of_shares).collect();
            positions.sort_unstable();
            positions.dedup();
            self.sample(&snapshot, &positions, &mut histories).await;
            self.look_up_timestamps(&positions, &mut histories).await;
        }
        let mut samples = Samples { left_out: snapshot.left_out, ..Samples::default() };
        samples.put_groups(&snapshot, reports_lag.then_some(&histories));
        samples.put_replicas(&snapshot);
        if reports_lag {
            samples.put_uncommitted(&snapshot, &histories);
        }
        self.histories.replace(histories);
        self.text.replace(samples.finish());
    }

    /// Adds the current high watermark of each consumed partition to its history. If the
    /// partition's leader does not respond, a local replica's value is used if it has advanced.
    async fn sample(
        &self,
        snapshot: &Snapshot,
        positions: &[(TopicPartition, i64)],
        histories: &mut Histories,
    ) {
        let topics = BTreeSet::from_iter(snapshot.groups.iter().flat_map(|group| &group.topics));
        let of_topics = topics.into_iter().flat_map(|id| partitions_of(&snapshot.image, *id));
        let mut consumed = Vec::from_iter(positions.iter().map(|(id, _)| *id).chain(of_topics));
        consumed.sort_unstable();
        consumed.dedup();
        histories.retain(|id, _| consumed.binary_search(id).is_ok());
        let replica = |id: &TopicPartition| {
            let at = snapshot.replicas.binary_search_by_key(id, |replica| replica.id);
            at.ok().map(|at| &snapshot.replicas[at])
        };
        let is_remote = |id: &&TopicPartition| replica(id).is_none_or(|here| !here.is_leader);
        let remote: Vec<TopicPartition> = consumed.iter().filter(is_remote).copied().collect();
        let [starts, found] =
            self.link.call(0, |shard| remote_offsets::bounds(shard, remote)).await;
        let now_ms = clock::unix_ms();
        for id in consumed {
            let history = histories.entry(id).or_default();
            let of_leader = replica(&id).filter(|here| here.is_leader).map(|here| &here.start);
            history.log_start = of_leader.or(starts.get(&id)).copied().or(history.log_start);
            let local = replica(&id).map(|here| here.high_watermark);
            let end = if of_leader.is_some() { local } else { found.get(&id).copied() };
            history.on_scrape(end, local, now_ms);
        }
    }

    async fn look_up_timestamps(
        &self,
        positions: &[(TopicPartition, i64)],
        histories: &mut Histories,
    ) {
        let now_ms = clock::unix_ms();
        let is_vague = |(id, offset): &&(TopicPartition, i64)| {
            *offset >= 0 && histories[id].estimate(*offset, now_ms).is_some_and(|at| !at.is_good)
        };
        let mut wanted: Vec<_> = positions.iter().filter(is_vague).copied().collect();
        // Start at a random group offset, so that groups that keep moving cannot use all lookups.
        let first = runtime::random::seed() as usize % wanted.len().max(1);
        wanted.rotate_left(first);
        wanted.truncate(LOOKUPS_MAX);
        let requested = wanted.clone();
        let found = self.link.call(0, |shard| remote_offsets::timestamps(shard, requested)).await;
        for ((id, offset), timestamp_ms) in wanted.into_iter().zip(found) {
            histories.entry(id).or_default().on_timestamp(offset, timestamp_ms, now_ms);
        }
    }
}

/// The samples of the page by metric name, within the page's size limit.
#[derive(Default)]
struct Samples {
    families: BTreeMap<&'static str, String>,
    bytes: usize,
    left_out: usize,
    lag_unknown: usize,
}

fn partitions_of(image: &MetadataImage, id: TopicId) -> impl Iterator<Item = TopicPartition> {
    let topic = image.by_id.get(&id).into_iter();
    topic.flat_map(|topic| (0..topic.count()).filter_map(|index| topic.partition(index)))
}

/// Returns `prefix` followed by a partition's topic and partition labels, or `None` if its topic
/// was deleted.
fn labels_of(image: &MetadataImage, prefix: &str, id: TopicPartition) -> Option<String> {
    let topic = &image.by_id.get(&id.topic_id)?.name;
    Some(format!("{prefix}topic=\"{topic}\",partition=\"{}\"", id.partition))
}

impl Samples {
    fn put(&mut self, name: &'static str, labels: &str, value: impl Display) {
        if self.bytes > PAGE_BYTES_MAX {
            self.left_out += 1;
            return;
        }
        let samples = self.families.entry(name).or_default();
        let before = samples.len();
        samples.extend([name, "{", labels, "} "]);
        let _ = writeln!(samples, "{value}");
        self.bytes += samples.len() - before;
    }

    /// Adds a sample that is rarely above 0, and otherwise takes no space on the page.
    fn put_positive(&mut self, name: &'static str, labels: &str, value: i64) {
        if value > 0 {
            self.put(name, labels, value);
        }
    }

    fn put_replicas(&mut self, snapshot: &Snapshot) {
        for replica in &snapshot.replicas {
            let Some(labels) = labels_of(&snapshot.image, "", replica.id) else { continue };
            self.put("weir_partition_bytes", &labels, replica.bytes);
            let fetches = replica.fetches_below_start as i64;
            self.put_positive("weir_partition_fetches_below_start_total", &labels, fetches);
            if replica.is_leader {
                self.put("weir_partition_start_offset", &labels, replica.start);
                self.put("weir_partition_end_offset", &labels, replica.high_watermark);
            }
        }
    }

    fn put_groups(&mut self, snapshot: &Snapshot, histories: Option<&Histories>) {
        let now_ms = clock::unix_ms();
        let put_offset = |samples: &mut Self, labels: &str, id: TopicPartition, offset: i64| {
            samples.put("weir_group_offset", labels, offset);
            // A negative offset means that the group has no position.
            if let Some(histories) = histories.filter(|_| offset >= 0) {
                samples.put_lag(labels, &histories[&id], Some(offset), now_ms);
            }
        };
        for group in &snapshot.groups {
            let name = format!("group=\"{}\"", label(&group.listed.group_id));
            let (kind, state) = (&group.listed.group_type, &group.listed.group_state);
            let described = format!("{name},type=\"{kind}\",state=\"{state}\"");
            self.put("weir_group_members", &described, group.members);
            self.put("weir_group_epoch", &name, group.epoch);
            let prefix = name + ",";
            for (id, offset) in &group.offsets {
                let Some(labels) = labels_of(&snapshot.image, &prefix, *id) else { continue };
                put_offset(self, &labels, *id, *offset);
            }
        }
        for share in &snapshot.shares {
            let prefix = format!("group=\"{}\",", label(&share.group));
            let Some(labels) = labels_of(&snapshot.image, &prefix, share.id) else { continue };
            put_offset(self, &labels, share.id, share.start);
            self.put("weir_share_in_flight_records", &labels, share.in_flight);
            self.put("weir_share_delivered_total", &labels, share.counts.delivered);
            self.put("weir_share_accepted_total", &labels, share.counts.accepted);
            self.put("weir_share_released_total", &labels, share.counts.released);
            self.put("weir_share_rejected_total", &labels, share.counts.rejected);
            self.put("weir_share_archived_total", &labels, share.counts.archived);
            self.put("weir_share_deleted_unread_total", &labels, share.counts.deleted_unread);
        }
    }

    /// Adds the partitions of the groups' topics that have no committed offset. They come last, so
    /// that they displace no other sample from a full page.
    fn put_uncommitted(&mut self, snapshot: &Snapshot, histories: &Histories) {
        for group in &snapshot.groups {
            let prefix = format!("group=\"{}\",", label(&group.listed.group_id));
            let is_committed = |id: &TopicPartition| {
                let at = group.offsets.binary_search_by_key(id, |(id, _)| *id);
                at.is_ok_and(|at| group.offsets[at].1 >= 0)
            };
            let all = group.topics.iter().flat_map(|id| partitions_of(&snapshot.image, *id));
            for id in all.filter(|id| !is_committed(id)) {
                if self.bytes > PAGE_BYTES_MAX {
                    self.left_out += 1;
                    break;
                }
                let Some(labels) = labels_of(&snapshot.image, &prefix, id) else { continue };
                self.put_lag(&labels, &histories[&id], None, 0);
            }
        }
    }

    fn put_lag(&mut self, labels: &str, history: &History, committed: Option<i64>, now_ms: i64) {
        let (start, end) = (history.log_start, history.end());
        let lag = Lag::of(Offsets { committed, start, end, reported_lag: None });
        self.lag_unknown += usize::from(lag.is_unavailable() || !history.is_current);
        self.put_positive("weir_group_deleted_unread_records", labels, lag.deleted.unwrap_or(0));
        // A stale high watermark gives a lower bound, which can show that the group is behind but
        // not that it has caught up.
        let is_proven = |records: &i64| history.is_current || *records > 0;
        let Some(offset) = committed else {
            if let Some(records) = lag.uncommitted.filter(is_proven) {
                self.put("weir_group_uncommitted_records", labels, records);
            }
            return;
        };
        let Some(records) = lag.records.filter(is_proven) else { return };
        self.put("weir_group_lag_records", labels, records);
        let age_ms = history.estimate(offset, now_ms).map_or(0, |record| now_ms - record.at_ms);
        self.put("weir_group_lag_seconds", labels, age_ms.max(0) as f64 / 1000.0);
    }

    fn finish(self) -> String {
        let mut out = String::with_capacity(self.bytes + 4096);
        for (name, samples) in self.families {
            put_header(&mut out, name);
            out.push_str(&samples);
        }
        put_metric(&mut out, "weir_group_lag_unknown_partitions", self.lag_unknown);
        put_metric(&mut out, "weir_group_samples_left_out", self.left_out);
        out
    }
}
