//! Merges the partitions of a topic by timestamp, towards older or newer records, without I/O.
//!
//! Kafka reads only forwards, so each partition is read in windows of offsets, which grow with what
//! the earlier ones held. A record joins the page only when no partition can have one that precedes
//! it. A page that ends early is therefore short, but has no gap.

use client::ConsumedRecord;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::Range;

const PAGE_BYTES: usize = 64 * 1024 * 1024;
/// The memory for matches that wait for other partitions. Beyond it, the farthest are read again.
const WAITING_BYTES: usize = 32 * 1024 * 1024;
/// The windows of one round aim at this size together.
const ROUND_BYTES: usize = 16 * 1024 * 1024;
/// More windows would be smaller than a fetch, most of which would then be wasted.
const ROUND_WINDOWS: usize = 32;
/// The offsets in the first window, which is small because the size of the records is unknown.
const FIRST_WINDOW_MIN: usize = 4;
const FIRST_WINDOW_MAX: usize = 32;
const WINDOW_GROWTH: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Older,
    Newer,
}

/// Why a scan stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    End,
    Limit,
    Time,
    Bytes,
    Error,
}

impl Stop {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::End => "end",
            Self::Limit => "limit",
            Self::Time => "time",
            Self::Bytes => "bytes",
            Self::Error => "error",
        }
    }
}

/// A record that was read, whether or not it matches.
pub(super) struct Seen {
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    pub(super) bytes: usize,
    /// Whether the search saw only its raw bytes.
    pub(super) is_undecoded: bool,
}

#[derive(Default)]
struct Window {
    offsets: Range<i64>,
    /// The number of offsets that the window had before it discarded any.
    span: usize,
    is_fetching: bool,
    seen: Vec<Seen>,
    /// In offset order.
    matches: VecDeque<ConsumedRecord>,
    /// The timestamp at the far end.
    frontier_ms: Option<i64>,
}

/// The progress in one partition.
#[derive(Default)]
struct Progress {
    /// The offsets that the page has not passed. The window is at their near end.
    left: Range<i64>,
    window: Window,
    /// The timestamp at the far end of the windows that the page has passed.
    frontier_ms: Option<i64>,
}

/// The partition with the highest rank comes next.
type Rank = (i128, i128, i128);

impl Progress {
    /// The timestamp and the offset of the next match, or else their estimates, in page order.
    fn rank(&self, partition: i32, direction: Direction) -> Rank {
        let (next, near, sign) = match direction {
            Direction::Older => (self.window.matches.back(), self.left.end - 1, 1),
            Direction::Newer => (self.window.matches.front(), self.left.start, -1),
        };
        let timestamp = next.map(|record| record.timestamp_ms).or(self.frontier_ms);
        let offset = next.map_or(near, |record| record.offset);
        let time = timestamp.map_or(i128::MAX, |ms| sign * i128::from(ms));
        (time, sign * i128::from(offset), sign * i128::from(partition))
    }

    fn pass(&mut self, offsets: Range<i64>, direction: Direction) {
        match direction {
            Direction::Older => self.left.end = offsets.start,
            Direction::Newer => self.left.start = offsets.end,
        }
    }

    /// Passes the window if it has no more matches.
    fn pass_window(&mut self, direction: Direction) {
        if self.window.span > 0 && self.window.matches.is_empty() {
            self.pass(self.window.offsets.clone(), direction);
            self.frontier_ms = self.window.frontier_ms.or(self.frontier_ms);
        }
    }

    /// The number of offsets that probably hold `records` records or `bytes` bytes.
    fn next_span(&self, records: usize, bytes: usize) -> usize {
        let Window { span, seen, .. } = &self.window;
        let seen_bytes: usize = seen.iter().map(|one| one.bytes).sum();
        match (span, seen.len()) {
            (0, _) => records.min(FIRST_WINDOW_MAX),
            (_, 0) => span.saturating_mul(WINDOW_GROWTH),
            (_, count) => {
                let wanted = records.min(bytes / (seen_bytes / count).max(1)).max(1);
                span.saturating_mul(wanted.min(count * WINDOW_GROWTH)).div_ceil(count)
            }
        }
    }

    /// Shortens the window by its farthest match, and returns the memory that this frees.
    fn discard_farthest(&mut self, direction: Direction) -> usize {
        let window = &mut self.window;
        let farthest = match direction {
            Direction::Older => window.matches.pop_front(),
            Direction::Newer => window.matches.pop_back(),
        };
        let Some(record) = farthest else { return 0 };
        match direction {
            Direction::Older => window.offsets.start = record.offset + 1,
            Direction::Newer => window.offsets.end = record.offset,
        }
        window.frontier_ms = Some(record.timestamp_ms);
        record.memory_bytes()
    }
}

/// A page, and what it has passed.
#[derive(Default)]
pub(super) struct Merged {
    /// The records with their partitions: oldest first, and in offset order within a partition.
    pub(super) records: Vec<(i32, ConsumedRecord)>,
    /// The offsets of each partition that the page has not passed.
    pub(super) left: BTreeMap<i32, Range<i64>>,
    /// The records that the page has passed. The next page counts none of them again.
    pub(super) scanned_records: usize,
    pub(super) undecoded_records: usize,
}

impl Merged {
    fn count(&mut self, progress: &Progress) {
        for seen in progress.window.seen.iter().filter(|one| !progress.left.contains(&one.offset)) {
            self.scanned_records += 1;
            self.undecoded_records += usize::from(seen.is_undecoded);
        }
    }
}

pub(super) struct Merge {
    direction: Direction,
    limit: usize,
    /// Whether only some records match, so that the limit says nothing about the records to read.
    selects: bool,
    partitions: BTreeMap<i32, Progress>,
    page: Merged,
    page_bytes: usize,
    waiting_bytes: usize,
}

impl Merge {
    pub(super) fn new(
        direction: Direction,
        limit: usize,
        selects: bool,
        ranges: &BTreeMap<i32, Range<i64>>,
    ) -> Self {
        let progress = |left: &Range<i64>| Progress { left: left.clone(), ..Progress::default() };
        let partitions = ranges.iter().map(|(index, left)| (*index, progress(left))).collect();
        let page = Merged::default();
        Self { direction, limit, selects, partitions, page, page_bytes: 0, waiting_bytes: 0 }
    }

    /// Starts a round. Returns the partitions to fetch, each with its first offset.
    pub(super) fn open_windows(&mut self) -> Vec<(i32, i64)> {
        let (direction, missing) = (self.direction, self.limit - self.page.records.len());
        let unfinished = self.partitions.values().filter(|one| !one.left.is_empty()).count();
        let mut drained: Vec<_> = (self.partitions.iter_mut())
            .filter(|(_, one)| !one.left.is_empty() && one.window.matches.is_empty())
            .collect();
        drained.sort_by_key(|(index, one)| Reverse(one.rank(**index, direction)));
        let unranked = drained.iter().filter(|(_, one)| one.frontier_ms.is_none()).count();
        drained.truncate(unranked.max(ROUND_WINDOWS));
        let windows = drained.len().max(1);
        let share = (2 * missing / unfinished.max(1)).max(FIRST_WINDOW_MIN);
        let open = |(index, one): (&i32, &mut Progress)| {
            self.page.count(one);
            let records = match (self.selects, one.window.span) {
                (true, 0) => FIRST_WINDOW_MIN,
                (true, _) => usize::MAX,
                // A partition that has used up its share probably has more of the page.
                (false, _) => share.max(2 * one.window.seen.len()).min(missing),
            };
            let Range { start, end } = one.left;
            let span = one.next_span(records, ROUND_BYTES / windows).min((end - start) as usize);
            let offsets = match direction {
                Direction::Older => end - span as i64..end,
                Direction::Newer => start..start + span as i64,
            };
            one.window = Window { offsets, span, is_fetching: true, ..Window::default() };
            (*index, one.window.offsets.start)
        };
        drained.into_iter().map(open).collect()
    }

    /// Whether the window of a partition reaches this offset.
    pub(super) fn wants(&self, partition: i32, offset: i64) -> bool {
        offset < self.partitions[&partition].window.offsets.end
    }

    /// Adds the next record of a window.
    pub(super) fn add(&mut self, partition: i32, seen: Seen, matched: Option<ConsumedRecord>) {
        let progress = self.partitions.get_mut(&partition).expect("the partition has a window");
        let window = &mut progress.window;
        if self.direction == Direction::Newer || window.seen.is_empty() {
            window.frontier_ms = Some(seen.timestamp_ms);
        }
        window.seen.push(seen);
        self.waiting_bytes += matched.as_ref().map_or(0, ConsumedRecord::memory_bytes);
        window.matches.extend(matched);
        if window.matches.len() > self.limit - self.page.records.len() {
            self.waiting_bytes -= progress.discard_farthest(self.direction);
        }
        while self.waiting_bytes > WAITING_BYTES && self.free_memory() {}
    }

    /// Discards half of the matches of one partition. The match that comes next always stays.
    fn free_memory(&mut self) -> bool {
        let direction = self.direction;
        let waiting = self.partitions.iter_mut().filter(|(_, one)| !one.window.matches.is_empty());
        let mut waiting = Vec::from_iter(waiting);
        let is_only = waiting.len() == 1;
        let last = waiting.iter_mut().min_by_key(|(index, one)| one.rank(**index, direction));
        let Some((_, last)) = last else { return false };
        let count = (last.window.matches.len() + usize::from(!is_only)) / 2;
        self.waiting_bytes -= (0..count).map(|_| last.discard_farthest(direction)).sum::<usize>();
        count > 0
    }

    /// Notes that every record before `offset` was added. Returns whether the window is complete.
    pub(super) fn reach(&mut self, partition: i32, offset: i64) -> bool {
        let is_complete = !self.wants(partition, offset);
        self.partitions.entry(partition).and_modify(|one| one.window.is_fetching = !is_complete);
        is_complete
    }

    /// Ends a round, drops its incomplete windows, and extends the page as far as its order is
    /// certain. Returns `None` if the page needs another round.
    pub(super) fn advance(&mut self) -> Option<Stop> {
        let (direction, mut ranks) = (self.direction, BinaryHeap::new());
        for (index, one) in &mut self.partitions {
            if one.window.is_fetching {
                let dropped = std::mem::take(&mut one.window).matches;
                self.waiting_bytes -=
                    dropped.iter().map(ConsumedRecord::memory_bytes).sum::<usize>();
            }
            one.pass_window(direction);
            ranks.extend((!one.left.is_empty()).then(|| (one.rank(*index, direction), *index)));
        }
        while let Some((_, index)) = ranks.pop() {
            if self.page.records.len() == self.limit {
                return Some(Stop::Limit);
            } else if self.page_bytes >= PAGE_BYTES {
                return Some(Stop::Bytes);
            }
            let one = self.partitions.get_mut(&index).expect("every rank has a partition");
            let record = match direction {
                Direction::Older => one.window.matches.pop_back(),
                Direction::Newer => one.window.matches.pop_front(),
            }?;
            one.pass(record.offset..record.offset + 1, direction);
            one.pass_window(direction);
            ranks.extend((!one.left.is_empty()).then(|| (one.rank(index, direction), index)));
            self.waiting_bytes -= record.memory_bytes();
            self.page_bytes += record.memory_bytes();
            self.page.records.push((index, record));
        }
        Some(Stop::End)
    }

    pub(super) fn finish(mut self) -> Merged {
        for (index, one) in self.partitions {
            self.page.count(&one);
            self.page.left.insert(index, one.left);
        }
        if self.direction == Direction::Older {
            self.page.records.reverse();
        }
        self.page
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    /// The offsets and timestamps of each partition's records.
    type Logs = Vec<Vec<(i64, i64)>>;

    /// Reads one page, of which the last of `rounds` is interrupted. Also returns the records read.
    fn page(
        logs: &Logs,
        mut merge: Merge,
        (every, value_bytes): (i64, usize),
        rounds: usize,
    ) -> (Merged, usize) {
        let mut read = 0;
        for round in 1..=rounds {
            for (partition, start) in merge.open_windows() {
                let log = &logs[partition as usize];
                for &(offset, timestamp_ms) in &log[log.partition_point(|one| one.0 < start)..] {
                    if !merge.wants(partition, offset) {
                        break;
                    }
                    let record = ConsumedRecord {
                        offset,
                        timestamp_ms,
                        is_log_append_time: false,
                        key: None,
                        value: Some(vec![0; value_bytes]),
                        headers: Vec::new(),
                    };
                    let bytes = record.memory_bytes();
                    let seen = Seen { offset, timestamp_ms, bytes, is_undecoded: false };
                    merge.add(partition, seen, (timestamp_ms % every == 0).then_some(record));
                    assert!(merge.waiting_bytes <= WAITING_BYTES);
                    read += 1;
                }
                if round < rounds || partition % 2 == 0 {
                    merge.reach(partition, i64::MAX);
                }
            }
            if merge.advance().is_some() {
                break;
            }
        }
        (merge.finish(), read)
    }

    fn ranges(logs: &Logs) -> BTreeMap<i32, Range<i64>> {
        (0..).zip(logs.iter().map(|log| 0..log.last().map_or(0, |one| one.0 + 2))).collect()
    }

    #[test]
    fn pages_hold_every_match_once_and_in_order_whatever_the_gaps_sizes_and_interruptions() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut pick = |among: &[usize]| among[random.below(among.len() as u64) as usize];
            let (mut logs, records) = (vec![Vec::new(); pick(&[1, 3, 50])], pick(&[0, 7, 400]));
            for timestamp in 0..records as i64 {
                let index = pick(&[0, timestamp as usize, timestamp as usize / 90]) % logs.len();
                let last = logs[index].last().map_or(-1, |one: &(i64, i64)| one.0);
                logs[index].push((last + pick(&[1, 1, 1, 2, 5000]) as i64, timestamp));
            }
            let direction = [Direction::Older, Direction::Newer][pick(&[0, 1])];
            let (every, limit) = (pick(&[1, 3, 150]) as i64, pick(&[1, 50, 500]));
            let value_bytes = if seed % 10 == 0 { 1 << 20 } else { 10 };
            let (mut left, mut found, mut scanned) = (ranges(&logs), Vec::new(), 0);
            while left.values().any(|range| !range.is_empty()) {
                let merge = Merge::new(direction, limit, every > 1, &left);
                let (mut next, _) = page(&logs, merge, (every, value_bytes), pick(&[2, 4, 999]));
                assert!(next.left != left && next.records.len() <= limit, "seed {seed}");
                if direction == Direction::Older {
                    next.records.reverse();
                }
                found.extend(next.records.iter().map(|(_, record)| record.timestamp_ms));
                (left, scanned) = (next.left, scanned + next.scanned_records);
            }
            if direction == Direction::Older {
                found.reverse();
            }
            let expected = Vec::from_iter((0..records as i64).step_by(every as usize));
            assert_eq!((found, scanned), (expected, records), "seed {seed}");
        }
    }

    #[test]
    fn records_read_for_a_page_do_not_depend_on_the_backlog() {
        let read = |length: i64| {
            let log = |index| (0..length).map(|offset| (offset, offset * 6 + index)).collect();
            let logs: Logs = (0..6).map(log).collect();
            page(&logs, Merge::new(Direction::Older, 50, false, &ranges(&logs)), (1, 10), 99).1
        };
        assert!(read(100) == read(100_000) && read(100) < 150);
    }
}
