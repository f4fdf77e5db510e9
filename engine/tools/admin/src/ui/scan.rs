//! Reads one page of a topic's records, within limits on time and memory.

use super::selection::Selection;
use crate::records::decoding::{DecodedRecord, ReadAhead};
use client::{ConsumedRecord, OffsetSpec, PartitionRecords, ReadOptions, Settings, TopicReader};
use deserializer::{Deserializer, Registry, TopicDecoder};
use runtime::clock::{self, Nanos};
use runtime::{Slice, timer};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const SCAN_TIME: Duration = Duration::from_secs(5);
const SCAN_BYTES: usize = 64 * 1024 * 1024;
/// A search from the end covers this number of the newest records, divided among the partitions.
const SEARCHED_FROM_END: usize = 50_000;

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
    pub(super) partitions: Vec<i32>,
    pub(super) start: Start,
    /// The next offset of each partition, as an earlier page returned it.
    pub(super) cursor: BTreeMap<i32, i64>,
    pub(super) selection: Arc<Selection>,
    /// Those of the key and of the value.
    pub(super) deserializers: [Deserializer; 2],
    pub(super) limit: usize,
    pub(super) read_committed: bool,
}

impl Query {
    /// Whether the query leaves out records by their content.
    fn selects(&self) -> bool {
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

    /// The number of offsets before the end of each partition that `Start::End` covers.
    pub(super) fn newest_per_partition(&self) -> i64 {
        let searched = if self.selects() { SEARCHED_FROM_END } else { 0 };
        (searched / self.partitions.len().max(1)).max(self.limit) as i64
    }
}

#[derive(Default)]
pub(super) struct Page {
    /// The records with their partitions: oldest first, and in offset order within a partition.
    pub(super) records: Vec<(i32, ConsumedRecord)>,
    pub(super) cursor: BTreeMap<i32, i64>,
    /// Why the scan stopped: `end`, `limit`, `time`, `bytes` or `error`.
    pub(super) stopped: &'static str,
    pub(super) error: Option<String>,
    pub(super) scanned_records: usize,
    /// The number of records that a search or filter saw only as raw bytes, and the first reason.
    pub(super) undecoded: Option<(usize, String)>,
    /// Whether a page from the end leaves out older records.
    pub(super) has_skipped: bool,
}

/// The progress of the scan in one partition.
struct Range {
    next: i64,
    end: i64,
    matches: VecDeque<ConsumedRecord>,
}

struct Scan<'a> {
    query: &'a Query,
    decoder: TopicDecoder<'a>,
    ranges: BTreeMap<i32, Range>,
    scanned_bytes: usize,
    page: Page,
}

pub(super) async fn read(
    bootstrap: &str,
    settings: &Settings,
    registry: Option<&Registry>,
    query: &Query,
) -> Result<Page, String> {
    let options = ReadOptions {
        max_wait: Duration::from_millis(100),
        partition_max_bytes: if query.selects() { 1024 * 1024 } else { 128 * 1024 },
        read_committed: query.read_committed,
        ..ReadOptions::default()
    };
    let mut reader = TopicReader::open(bootstrap, settings, &query.topic, options).await?;
    let decoder = query.decoder(registry);
    let mut scan =
        Scan { query, decoder, ranges: BTreeMap::new(), scanned_bytes: 0, page: Page::default() };
    scan.locate(&mut reader).await?;
    let deadline = clock::now() + SCAN_TIME;
    scan.page.stopped = loop {
        if reader.positions().is_empty() {
            break "end";
        } else if scan.scanned_bytes >= SCAN_BYTES {
            break "bytes";
        } else if clock::now() >= deadline {
            break "time";
        }
        match timer::before(Some(deadline), reader.poll()).await {
            Some(Ok(fetched)) => {
                for one in fetched {
                    scan.add(one, &mut reader, deadline).await;
                }
            }
            Some(Err(why)) => {
                scan.page.error = Some(why.into());
                break "error";
            }
            None => break "time",
        }
    };
    Ok(scan.finish())
}

impl Scan<'_> {
    /// Fixes the range of each partition, so that the scan ends even while producers continue.
    async fn locate(&mut self, reader: &mut TopicReader) -> Result<(), String> {
        let Query { partitions, start, .. } = self.query;
        let earliest = reader.offsets(partitions, OffsetSpec::Earliest).await?;
        let ends = reader.offsets(partitions, OffsetSpec::Latest).await?;
        let by_time = match start {
            Start::Time(ms) => reader.offsets(partitions, OffsetSpec::Time(*ms)).await?,
            _ => BTreeMap::new(),
        };
        let newest = self.query.newest_per_partition();
        for (partition, end) in ends {
            let resumed = self.query.cursor.get(&partition).copied();
            let wanted = resumed.unwrap_or(match start {
                Start::End | Start::Beginning => 0,
                Start::Offset(offset) => *offset,
                Start::Time(_) => by_time.get(&partition).copied().unwrap_or(end),
            });
            let mut next = wanted.max(earliest.get(&partition).copied().unwrap_or(0));
            if *start == Start::End && next < end - newest {
                (next, self.page.has_skipped) = (end - newest, true);
            }
            if next < end {
                reader.seek(partition, next);
            }
            self.ranges.insert(partition, Range { next, end, matches: VecDeque::new() });
        }
        Ok(())
    }

    async fn add(&mut self, fetched: PartitionRecords, reader: &mut TopicReader, deadline: Nanos) {
        let Some(range) = self.ranges.get_mut(&fetched.partition) else { return };
        let (limit, keeps_newest) = (self.query.limit, self.query.start == Start::End);
        range.next = fetched.next_offset.min(range.end);
        let (mut ahead, mut slice) = (ReadAhead::default(), Slice::begin());
        let mut records = fetched.records.into_iter();
        while let Some(record) = records.next().filter(|record| record.offset < range.end) {
            let is_late = self.query.selects() && clock::now() >= deadline;
            if is_late || range.matches.len() == limit && !keeps_newest {
                range.next = record.offset;
                break;
            }
            self.page.scanned_records += 1;
            self.scanned_bytes += record.memory_bytes();
            if !self.query.selects() {
                range.matches.push_back(record);
                continue;
            }
            slice.yield_if_over().await;
            let rest = std::iter::once(&record).chain(records.as_slice());
            let decoded = self.query.guess_key(&record, ahead.next(&self.decoder, rest).await);
            if let Some(why) = self.query.selection.failure(&decoded) {
                self.page.undecoded.get_or_insert_with(|| (0, why.clone())).0 += 1;
            }
            match self.query.selection.apply(record, decoded).await {
                Ok(matched) => range.matches.extend(matched),
                Err(why) => self.page.undecoded.get_or_insert((0, why)).0 += 1,
            }
        }
        if fetched.is_out_of_range {
            let partition = fetched.partition;
            self.page.error = Some(format!("partition {partition} was truncated during the scan"));
        }
        if range.next >= range.end || (range.matches.len() == limit && !keeps_newest) {
            reader.unassign(fetched.partition);
        }
    }

    /// Merges the partitions by timestamp. The cursor points at the first match that is left over.
    fn finish(self) -> Page {
        let Self { query, mut ranges, mut page, .. } = self;
        let first = |partition: i32, range: &Range| {
            Some(Reverse((range.matches.front()?.timestamp_ms, partition)))
        };
        let mut heads: BinaryHeap<_> =
            ranges.iter().filter_map(|(partition, range)| first(*partition, range)).collect();
        while query.start == Start::End || page.records.len() < query.limit {
            let Some(Reverse((_, partition))) = heads.pop() else { break };
            let range = ranges.get_mut(&partition).expect("every head has a range");
            page.records.extend(range.matches.pop_front().map(|record| (partition, record)));
            heads.extend(first(partition, range));
        }
        let older = page.records.len().saturating_sub(query.limit);
        page.records.drain(..older);
        page.has_skipped |= older > 0;
        page.cursor = query.cursor.clone();
        for (partition, range) in ranges {
            let next = range.matches.front().map_or(range.next, |record| record.offset);
            page.cursor.insert(partition, next);
            if next < range.end && page.stopped == "end" {
                page.stopped = "limit";
            }
        }
        page
    }
}
