//! Reads one page of a topic's records, within limits on time and memory.

use super::merge::{Direction, Merge, Merged, Seen, Stop};
use super::selection::Selection;
use crate::records::decoding::{DecodedRecord, ReadAhead};
use client::{ConsumedRecord, OffsetSpec, PartitionRecords, ReadOptions, Settings, TopicReader};
use deserializer::{Deserializer, Registry, TopicDecoder};
use runtime::clock::{self, Nanos};
use runtime::{Slice, timer};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const TRANSACTION_POLL: Duration = Duration::from_millis(100);
/// The first round of fetches has this time, because without it the cursor would not advance.
const FIRST_ROUND_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The newest records. Every other start selects the oldest records from there.
    End,
    Beginning,
    Offset(i64),
    Time(i64),
}

pub(super) struct Query {
    pub(super) topic: String,
    pub(super) topic_id: Option<String>,
    pub(super) partitions: Vec<i32>,
    pub(super) start: Start,
    /// The next offset of each partition, as an earlier page returned it.
    pub(super) cursor: BTreeMap<i32, i64>,
    /// The offset of each partition before which the page ends, as an earlier page returned it.
    pub(super) before: BTreeMap<i32, i64>,
    /// Whether the request had a cursor of an earlier topic with this name, which is ignored.
    pub(super) is_recreated: bool,
    pub(super) time: Duration,
    pub(super) selection: Arc<Selection>,
    /// Those of the key and of the value.
    pub(super) deserializers: [Deserializer; 2],
    pub(super) limit: usize,
    pub(super) read_committed: bool,
    /// How long the scan waits for the transactions that are open when it starts.
    pub(super) transaction_wait: Duration,
}

impl Query {
    /// Whether the query leaves out records by their content.
    pub(super) fn selects(&self) -> bool {
        !self.selection.is_empty()
    }

    pub(super) fn decoder<'a>(&self, registry: Option<&'a Registry>) -> TopicDecoder<'a> {
        TopicDecoder::new(registry, &self.topic, self.deserializers)
    }

    /// A key that no schema explains may still be an integer.
    pub(super) fn guess_key(
        &self,
        record: &ConsumedRecord,
        mut decoded: DecodedRecord,
    ) -> DecodedRecord {
        let is_open =
            self.deserializers[0] == Deserializer::Auto && !matches!(decoded.key, Some(Ok(_)));
        if let Some(integer) =
            record.key.as_deref().filter(|_| is_open).and_then(deserializer::guess_integer)
        {
            decoded.key_doubt = decoded.key.replace(Ok(integer)).and_then(Result::err);
        }
        decoded
    }
}

pub(super) struct Page {
    pub(super) merged: Merged,
    /// The offsets after the newest records that the page has passed.
    pub(super) cursor: BTreeMap<i32, i64>,
    /// For a page from the end, the oldest offsets that it has passed.
    pub(super) before: Option<BTreeMap<i32, i64>>,
    pub(super) stopped: Stop,
    pub(super) error: Option<String>,
    /// Why a search or filter saw a record only as raw bytes.
    pub(super) undecoded_reason: Option<String>,
    pub(super) gaps: Gaps,
}

/// The offsets of the query that a scan cannot return.
#[derive(Default)]
pub(super) struct Gaps {
    /// The ends of the partitions that an open transaction hides.
    pub(super) unstable: BTreeMap<i32, Range<i64>>,
    /// The offsets from the query's own offset or cursor on that have been deleted.
    pub(super) deleted: BTreeMap<i32, Range<i64>>,
}

struct Scan<'a> {
    query: &'a Query,
    decoder: TopicDecoder<'a>,
    reader: TopicReader,
    merge: Merge,
    error: Option<String>,
    undecoded_reason: Option<String>,
}

pub(super) async fn read(
    bootstrap: &str,
    settings: &Settings,
    registry: Option<&Registry>,
    query: &Query,
) -> Result<Page, String> {
    // Most of a large fetch would lie beyond the window of a short page, or of a wide topic.
    let bytes_max = if query.selects() || query.limit > 1000 { 1024 * 1024 } else { 128 * 1024 };
    let share = ReadOptions::default().max_bytes / query.partitions.len().max(1) as i32;
    let options = ReadOptions {
        max_wait: Duration::from_millis(100),
        partition_max_bytes: share.clamp(64 * 1024, bytes_max),
        read_committed: query.read_committed,
        ..ReadOptions::default()
    };
    let mut reader = TopicReader::open(bootstrap, settings, &query.topic, options).await?;
    let (ranges, gaps) = locate(query, &mut reader).await?;
    let direction = if query.start == Start::End { Direction::Older } else { Direction::Newer };
    let merge = Merge::new(direction, query.limit, query.selects(), &ranges);
    let decoder = query.decoder(registry);
    let mut scan = Scan { query, decoder, reader, merge, error: None, undecoded_reason: None };
    let stopped = scan.run().await;
    let Scan { merge, error, undecoded_reason, .. } = scan;
    let merged = merge.finish();
    // A partition that is unavailable keeps its positions.
    let (mut cursor, mut before) = (query.cursor.clone(), query.before.clone());
    for (partition, left) in &merged.left {
        let next = if direction == Direction::Older { ranges[partition].end } else { left.start };
        cursor.insert(*partition, next);
        before.insert(*partition, left.end);
    }
    let before = (direction == Direction::Older).then_some(before);
    Ok(Page { merged, cursor, before, stopped, error, undecoded_reason, gaps })
}

/// Fixes the range of each partition, so that the scan ends even while producers continue.
async fn locate(
    query: &Query,
    reader: &mut TopicReader,
) -> Result<(BTreeMap<i32, Range<i64>>, Gaps), String> {
    let Query { partitions, start, .. } = query;
    let earliest = reader.offsets(partitions, OffsetSpec::Earliest).await?;
    // The high watermarks come first, so that new records do not pass for an open transaction.
    let high = reader.high_watermarks(partitions).await?;
    let ends = match query.read_committed {
        true => last_stable_offsets(query, reader, &high).await?,
        false => high.clone(),
    };
    let by_time = match start {
        Start::Time(ms) => reader.offsets(partitions, OffsetSpec::Time(*ms)).await?,
        _ => BTreeMap::new(),
    };
    let (mut ranges, mut gaps) = (BTreeMap::new(), Gaps::default());
    for partition in partitions {
        let end = ends[partition];
        let wanted = query.cursor.get(partition).copied().unwrap_or(match start {
            Start::End | Start::Beginning => 0,
            Start::Offset(_) if query.is_recreated => 0,
            Start::Offset(offset) => *offset,
            Start::Time(_) => by_time[partition],
        });
        let until = query.before.get(partition).map_or(end, |before| end.min(*before));
        ranges.insert(*partition, wanted.max(earliest[partition]).max(0)..until);
        let is_exact = query.cursor.contains_key(partition) || matches!(start, Start::Offset(_));
        let gap = |offsets: Range<i64>| (!offsets.is_empty()).then_some((*partition, offsets));
        gaps.deleted.extend(gap(wanted.max(0)..earliest[partition]).filter(|_| is_exact));
        gaps.unstable.extend(gap(end.max(wanted)..high[partition]));
    }
    Ok((ranges, gaps))
}

/// Waits, as long as the query allows, until these reach the `high` watermarks.
async fn last_stable_offsets(
    query: &Query,
    reader: &mut TopicReader,
    high: &BTreeMap<i32, i64>,
) -> Result<BTreeMap<i32, i64>, String> {
    let deadline = clock::now() + query.transaction_wait;
    loop {
        let ends = reader.offsets(&query.partitions, OffsetSpec::Latest).await?;
        if ends.iter().all(|(id, end)| *end >= high[id]) || clock::now() >= deadline {
            return Ok(ends);
        }
        timer::sleep(TRANSACTION_POLL).await;
    }
}

impl Scan<'_> {
    async fn run(&mut self) -> Stop {
        let started = clock::now();
        let mut deadline = started + FIRST_ROUND_TIME;
        loop {
            let interruption = self.fetch_windows(deadline).await.err();
            deadline = started + self.query.time;
            if let Some(stop) = self.merge.advance().or(interruption) {
                return stop;
            }
        }
    }

    async fn fetch_windows(&mut self, deadline: Nanos) -> Result<(), Stop> {
        for (partition, offset) in self.merge.open_windows() {
            self.reader.seek(partition, offset);
        }
        while !self.reader.positions().is_empty() {
            if clock::now() >= deadline {
                return Err(Stop::Time);
            }
            let polled = timer::before(Some(deadline), self.reader.poll()).await;
            for fetched in polled.ok_or(Stop::Time)?.map_err(|why| self.fail(why.into()))? {
                self.add(fetched, deadline).await?;
            }
        }
        Ok(())
    }

    fn fail(&mut self, why: String) -> Stop {
        self.error = Some(why);
        Stop::Error
    }

    async fn add(&mut self, fetched: PartitionRecords, deadline: Nanos) -> Result<(), Stop> {
        let (partition, selection) = (fetched.partition, &self.query.selection);
        if fetched.is_out_of_range {
            return Err(self.fail(format!("partition {partition} was truncated during the scan")));
        }
        let (mut ahead, mut slice) = (ReadAhead::default(), Slice::begin());
        let mut records = fetched.records;
        records.retain(|record| self.merge.wants(partition, record.offset));
        let mut records = records.into_iter();
        while let Some(record) =
            records.next().filter(|one| self.merge.wants(partition, one.offset))
        {
            let (offset, timestamp_ms) = (record.offset, record.timestamp_ms);
            let mut seen =
                Seen { offset, timestamp_ms, bytes: record.memory_bytes(), is_undecoded: false };
            if !self.query.selects() {
                self.merge.add(partition, seen, Some(record));
                continue;
            } else if clock::now() >= deadline {
                return Err(Stop::Time);
            }
            slice.yield_if_over().await;
            let rest = std::iter::once(&record).chain(records.as_slice());
            let decoded = self.query.guess_key(&record, ahead.next(&self.decoder, rest).await);
            let failure = selection.failure(&decoded).cloned();
            let (matched, failure) = match selection.apply(record, decoded).await {
                Ok(matched) => (matched, failure),
                Err(why) => (None, Some(why)),
            };
            seen.is_undecoded = failure.is_some();
            self.undecoded_reason = self.undecoded_reason.take().or(failure);
            self.merge.add(partition, seen, matched);
        }
        if self.merge.reach(partition, fetched.next_offset) {
            self.reader.unassign(partition);
        }
        Ok(())
    }
}
