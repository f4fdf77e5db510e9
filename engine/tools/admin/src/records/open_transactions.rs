//! Decides whether a transaction that blocks the end of a partition makes a dump incomplete, and
//! when `weir consume` stops waiting for it.
//!
//! A `read_committed` fetch returns nothing from the first open transaction on. The output is
//! complete without that transaction, unless committed records follow it.

use crate::failures::ask_every_broker;
use crate::view::remark;
use client::{
    Cluster, OffsetSpec, PartitionRecords, ReadOptions, Settings, TopicReader, TransactionEvent,
};
use runtime::clock::{self, Nanos};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{ListTransactionsRequest, ListTransactionsResponse};

/// A commit returns before its markers are written, so a transaction counts as open only after this
/// time.
pub(crate) const MARKER_GRACE: Duration = Duration::from_secs(2);
/// A longer pause between two fetches comes from blocked output, and does not count as waiting.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The partitions of one topic that have stopped at their last stable offset.
pub(crate) struct OpenTransactions {
    topic: String,
    brokers: String,
    settings: Settings,
    /// It reads beyond the last stable offset, and is opened at the first need.
    uncommitted: Option<TopicReader>,
    /// It queries the transaction coordinators, and is opened at the first need too.
    cluster: Option<Cluster>,
    waits: BTreeMap<i32, Wait>,
}

struct Wait {
    offset: i64,
    waited: Duration,
    fetched_at: Nanos,
    hides_records: bool,
}

impl OpenTransactions {
    pub(crate) fn new(topic: &str, brokers: &str, settings: &Settings) -> Self {
        let (topic, brokers, settings) = (topic.to_owned(), brokers.to_owned(), settings.clone());
        Self { topic, brokers, settings, uncommitted: None, cluster: None, waits: BTreeMap::new() }
    }

    /// Notes a fetch that has stopped at `offset`, before the partition's `end`. Returns whether the
    /// partition is complete nevertheless. Records from `until_ms` on end it too.
    pub(super) async fn on_blocked(
        &mut self,
        (partition, offset): (i32, i64),
        end: i64,
        until_ms: i64,
    ) -> Result<bool, String> {
        let now = clock::now();
        let new = Wait { offset, waited: Duration::ZERO, fetched_at: now, hides_records: false };
        let mut wait =
            self.waits.remove(&partition).filter(|one| one.offset == offset).unwrap_or(new);
        wait.waited += Duration::from_nanos(now.since(wait.fetched_at)).min(PAUSE_MAX);
        wait.fetched_at = now;
        if !wait.hides_records && wait.waited >= MARKER_GRACE.min(self.settings.timeout()) {
            if !self.may_hide_records(partition, offset..end, until_ms).await? {
                return Ok(true);
            }
            if self.waits.values().all(|other| !other.hides_records) {
                remark(&format!("waiting for the open transaction in {}-{partition}", self.topic));
            }
            wait.hides_records = true;
        }
        self.waits.insert(partition, wait);
        Ok(false)
    }

    /// Fails once every partition that is left to read has been blocked for the timeout. `positions`
    /// returns those partitions with their offsets.
    pub(super) fn check(
        &self,
        positions: impl FnOnce() -> BTreeMap<i32, i64>,
    ) -> Result<(), String> {
        let (topic, timeout) = (&self.topic, self.settings.timeout());
        let has_expired = |wait: &Wait| wait.hides_records && wait.waited >= timeout;
        if !self.waits.values().any(has_expired) {
            return Ok(());
        }
        let is_stuck = |(partition, offset): (&i32, &i64)| {
            self.waits
                .get(partition)
                .is_some_and(|wait| wait.offset == *offset && has_expired(wait))
        };
        let left = positions();
        let Some((partition, offset)) =
            left.first_key_value().filter(|_| left.iter().all(is_stuck))
        else {
            return Ok(());
        };
        let others = if left.len() > 1 {
            format!(" and in other partitions ({} in all)", left.len())
        } else {
            String::new()
        };
        Err(format!(
            "the output lacks the records that follow an open transaction at offset {offset} of \
             {topic}-{partition}{others}; raise --timeout from {timeout:?} to wait longer, see `weir \
             transaction producers {topic} --open`, or add --read-uncommitted"
        ))
    }

    /// Whether these offsets have a committed record, even without its marker, or that is unknown.
    pub(crate) async fn may_hide_records(
        &mut self,
        partition: i32,
        offsets: std::ops::Range<i64>,
        until_ms: i64,
    ) -> Result<bool, String> {
        let mut reader = match self.uncommitted.take() {
            Some(reader) => reader,
            None => {
                TopicReader::open(
                    &self.brokers,
                    &self.settings,
                    &self.topic,
                    ReadOptions::default(),
                )
                .await?
            }
        };
        if !reader.partitions().contains(&partition) {
            reader.refresh().await?;
        }
        reader.seek(partition, offsets.start);
        let mut search = Search { end: offsets.end, until_ms, producers: BTreeSet::new() };
        let found = loop {
            let fetched = reader.poll().await?.into_iter().find(|one| one.partition == partition);
            if let Some(found) = fetched.and_then(|fetched| search.observe(&fetched)) {
                break found;
            }
        };
        reader.unassign(partition);
        // The last stable offset comes last, because a commit may complete during the other lookups.
        let found = found
            || self.may_be_committing(search.producers).await?
            || reader.offsets_with(&[partition], OffsetSpec::Latest, true).await?[&partition]
                > offsets.start;
        self.uncommitted = Some(reader);
        Ok(found)
    }

    /// Whether one of these producers has committed and its markers are still due, or a coordinator
    /// cannot say so.
    async fn may_be_committing(&mut self, producers: BTreeSet<i64>) -> Result<bool, String> {
        if producers.is_empty() {
            return Ok(false);
        }
        let cluster = match &mut self.cluster {
            Some(cluster) => cluster,
            none => none.insert(Cluster::open_first(&self.brokers, &self.settings).await?),
        };
        if !cluster.supports(ApiKey::ListTransactions).await? {
            return Ok(false);
        }
        let request = ListTransactionsRequest {
            state_filters: vec!["PrepareCommit".to_owned()],
            producer_id_filters: Vec::from_iter(producers),
            ..Default::default()
        };
        cluster.metadata(Some(Vec::new())).await?;
        let (responses, missing) =
            ask_every_broker::<_, ListTransactionsResponse>(cluster, &request).await;
        let is_clear = |one: &ListTransactionsResponse| {
            one.error_code == 0 && one.transaction_states.is_empty()
        };
        Ok(!(missing.is_empty() && responses.iter().all(|(_, one)| is_clear(one))))
    }
}

/// The search for a committed record among those that are read uncommitted.
struct Search {
    end: i64,
    until_ms: i64,
    /// The producers whose current transactions have a record before `end`.
    producers: BTreeSet<i64>,
}

impl Search {
    /// Returns the result of the search once it has one.
    fn observe(&mut self, fetched: &PartitionRecords) -> Option<bool> {
        let late = fetched.records.iter().find(|record| record.timestamp_ms >= self.until_ms);
        self.end = self.end.min(late.map_or(i64::MAX, |record| record.offset));
        let before =
            |offset: i64| fetched.records.partition_point(|one| one.offset < offset.min(self.end));
        let mut plain = before(self.end);
        for event in &fetched.transactions {
            match event {
                TransactionEvent::Records { producer_id, offsets } => {
                    let count = before(offsets.end) - before(offsets.start);
                    plain -= count;
                    self.producers.extend((count > 0).then_some(*producer_id));
                }
                TransactionEvent::End { producer_id, is_committed } => {
                    if self.producers.remove(producer_id) && *is_committed {
                        return Some(true);
                    }
                }
            }
        }
        let is_whole = fetched.next_offset >= self.end;
        let is_short = fetched.is_out_of_range || fetched.next_offset >= fetched.end_offset;
        (plain > 0 || is_whole || is_short).then_some(plain > 0 || !is_whole)
    }
}
