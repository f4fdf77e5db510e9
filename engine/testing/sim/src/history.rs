//! Checks a history of client operations for lost, duplicated, torn, reordered or cyclic records
//! and transactions.
//!
//! In: a [`History`], also as JSON lines. Out: each [`Anomaly`], mostly as in Jepsen's
//! `tests.kafka`. Never: a connection or a clock.
//!
//! Each line is one JSON object (wrapped here to fit). The steps of a process are in order:
//! ```json
//! {"step":{"process":1,"producer":"p-1","transactional":true,"outcome":"committed","start":10,
//! "commit":40,"end":50,"operations":[{"assign":[["in-0",4],["in-1",null]]},
//! {"poll":{"records":[{"partition":"in-0","offset":4,"value":17}],"uncommitted":false,"at":20}},
//! {"send":{"partition":"out","value":18,"offset":9,"acknowledged":true,"input":["in-0",4]}}]}}
//! {"final":{"partition":"out","records":[[8,5],[9,18]],"log_start":8}}
//! {"drained":true}
//! ```
//! These may be absent or null: `producer`, `offset`, `input`, `log_start`, and the times, which
//! are nanoseconds of one clock.
//!
//! Clients must send each value only once, and record every send; an interrupted step has the
//! outcome `unknown`. A consumer must record an `assign` whenever a rebalance, a seek or an abort
//! may have moved its position. Compacted topics cannot be checked.

// Fields and variants with self-explanatory names have no doc comment.
#![allow(missing_docs)]

mod components;

use components::{NONE, components, small};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A topic partition, under any name that all clients use.
pub type Partition = String;

/// The outcome of a step (a transaction, or a group of non-transactional operations), as far as its
/// client knows. In a non-transactional step, acknowledged sends count as committed whatever the
/// outcome. The other sends count as failed if it is `Aborted`, and otherwise as unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Committed,
    /// The step certainly had no effect.
    Aborted,
    /// The step counts as committed once a read_committed consumer gets one of its values.
    #[default]
    Unknown,
}

/// A record with its partition and offset. The offset is -1 if it is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub partition: Partition,
    pub offset: i64,
    pub value: u64,
}

/// A record that was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Send {
    pub partition: Partition,
    pub value: u64,
    /// The offset that the broker returned.
    pub offset: Option<i64>,
    /// Whether the broker acknowledged the record. If not, a commit does not guarantee it.
    pub acknowledged: bool,
    /// The input record from which this one was produced. Each input must have exactly one output.
    pub input: Option<(Partition, i64)>,
}

/// One operation of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Operation {
    /// The send of one record.
    Send(Send),
    /// A poll, with read_uncommitted isolation if `uncommitted` is set. Without a time, it returned
    /// before the step's end.
    Poll { records: Vec<Record>, uncommitted: bool, at: Option<u64> },
    /// The partitions in which the consumer's position may have jumped. With an offset, the next
    /// record must be the first committed one from there on.
    Assign(Vec<(Partition, Option<i64>)>),
}

/// A transaction, or non-transactional operations with one outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Identifies a client, whose steps are sequential.
    pub process: u64,
    /// The producer's name or transactional id. The checker ignores it.
    pub producer: Option<String>,
    /// Whether the sends are one transaction.
    pub transactional: bool,
    pub outcome: Outcome,
    pub start: Option<u64>,
    /// The time at which the client requested the commit, if it did.
    pub commit: Option<u64>,
    /// The time at which the client learned the outcome, or stopped waiting for it.
    pub end: Option<u64>,
    pub operations: Vec<Operation>,
}

/// All records that a read_committed consumer read from a partition after the workload had ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FinalRead {
    pub partition: Partition,
    /// The offset and value of each record.
    pub records: Vec<(i64, u64)>,
    /// The log start offset, if records were deleted. Records below it do not count as lost.
    pub log_start: Option<i64>,
}

/// Everything that the clients observed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Each client's steps (transactions, or groups of non-transactional operations) in order of
    /// completion. The steps of different clients may interleave in any way.
    pub steps: Vec<Step>,
    /// What a read_committed consumer read from each partition after the workload had ended. There
    /// is at most one read per partition.
    pub finals: Vec<FinalRead>,
    /// Whether the consumers together polled all partitions to their ends, and all inputs were
    /// processed into outputs.
    pub drained: bool,
}

/// One JSON line of a file of recorded client operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    Step(Step),
    Final(FinalRead),
    Drained(bool),
}

/// Parses JSON lines, and skips empty ones.
///
/// # Errors
/// The text names the first malformed line.
pub fn read_lines(text: &str) -> Result<History, String> {
    let mut history = History::default();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let line = serde_json::from_str(line).map_err(|error| {
            // The parser always reports "line 1", because it gets one line at a time.
            format!("line {number}: {}", error.to_string().replace("line 1 column", "column"))
        })?;
        match line {
            Line::Step(step) => history.steps.push(step),
            Line::Final(read) => history.finals.push(read),
            Line::Drained(drained) => history.drained = drained,
        }
    }
    Ok(history)
}

/// The writer or reader that an anomaly names: a client's step (a transaction, or a group of
/// non-transactional operations), or the final read of a partition after the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    Step { step: usize, process: u64 },
    FinalRead,
}

/// A violation of a guarantee of the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// A committed record is lost. Either it is absent from the final read of its partition after
    /// the workload, or it was never read although a consumer passed its offset without a seek or a
    /// reassignment. `read_by` is a reader that saw it before it vanished.
    LostWrite { record: Record, writer: Party, passed_by: Party, read_by: Option<Party> },
    /// A committed record that is not lost was never polled, although the consumers polled all
    /// partitions to their ends.
    Unseen { record: Record, writer: Party },
    /// A value was read at two offsets, or was acknowledged at one and read at another.
    Duplicate { record: Record, other: i64 },
    /// A read_committed consumer got a value of an aborted transaction or of a failed send (G1a).
    AbortedRead { record: Record, writer: Party, reader: Party },
    /// A read_committed consumer got a transaction's value within that transaction, or before its
    /// commit was requested (before it started, if that time is unknown).
    PrecommittedRead { record: Record, writer: Party, reader: Party },
    /// A value was read that no client sent to this partition.
    UnsentRead { record: Record, reader: Party },
    /// Different record values were observed at one offset. Each value is listed with its first
    /// reader there, or with none if only its produce acknowledgement has that offset.
    InconsistentOffsets { partition: Partition, offset: i64, values: Vec<(u64, Option<Party>)> },
    /// Between offset `from` and this record, a consumer skipped committed records that another
    /// read found there. `skipped` has the first few of them. `internal` means that both polls
    /// belong to one `Step`, such as one transaction.
    PollSkip { internal: bool, record: Record, reader: Party, from: i64, skipped: Vec<(i64, u64)> },
    /// A consumer at offset `from` got this record, whose offset is not higher.
    NonmonotonicPoll { internal: bool, record: Record, reader: Party, from: i64 },
    /// An acknowledged record does not have a higher offset than the previous one that the same
    /// client sent to that partition.
    NonmonotonicSend { internal: bool, record: Record, writer: Party, from: i64 },
    /// Other records lie between two records that one `Step`, such as a transaction, sent to a
    /// partition. Kafka allows this, so only `check_strictly` reports it.
    SendSkip { record: Record, writer: Party, from: i64 },
    /// The final reads after the workload have only some of a transaction's records, whether or not
    /// its client knew that it committed.
    TornTransaction { writer: Party, outcome: Outcome, missing: Vec<Record> },
    /// In a consume-transform-produce workload, an input record has no committed output record,
    /// although a later input of its partition has one or all inputs were processed. `tried` has
    /// the values of the attempted outputs.
    MissingOutput { partition: Partition, offset: i64, tried: Vec<u64> },
    /// In a consume-transform-produce workload, one input record has several output records in the
    /// final reads after the workload.
    DuplicateOutput { partition: Partition, offset: i64, values: Vec<u64> },
    /// A dependency cycle (G1c) among steps, which are transactions or groups of non-transactional
    /// operations. A transaction precedes each step that read one of its values, and a step
    /// precedes the next step of its client.
    ///
    /// `check_strictly` also orders a transaction before the one with the next record of a
    /// partition, and reports cycles that have only such write-write links (G0). `links` has the
    /// first write-read links, or the first write-write links if `writes_only` is set.
    Cycle { writes_only: bool, links: Vec<(Party, Party)> },
}

impl Anomaly {
    /// The name of the anomaly, which is Jepsen's where Jepsen has one.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::LostWrite { .. } => "lost-write",
            Self::Unseen { .. } => "unseen",
            Self::Duplicate { .. } => "duplicate",
            Self::AbortedRead { .. } => "aborted-read",
            Self::PrecommittedRead { .. } => "precommitted-read",
            Self::UnsentRead { .. } => "unsent-read",
            Self::InconsistentOffsets { .. } => "inconsistent-offsets",
            Self::PollSkip { internal: true, .. } => "int-poll-skip",
            Self::PollSkip { .. } => "poll-skip",
            Self::NonmonotonicPoll { internal: true, .. } => "int-nonmonotonic-poll",
            Self::NonmonotonicPoll { .. } => "nonmonotonic-poll",
            Self::NonmonotonicSend { internal: true, .. } => "int-nonmonotonic-send",
            Self::NonmonotonicSend { .. } => "nonmonotonic-send",
            Self::SendSkip { .. } => "int-send-skip",
            Self::TornTransaction { .. } => "torn-transaction",
            Self::MissingOutput { .. } => "missing-output",
            Self::DuplicateOutput { .. } => "duplicate-output",
            Self::Cycle { writes_only: true, .. } => "g0",
            Self::Cycle { .. } => "g1c",
        }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {self:?}", self.name())
    }
}

/// Finds all anomalies, such as lost or duplicated records, in the recorded client operations. It
/// takes linear time apart from sorting.
///
/// # Panics
/// If a value was sent twice.
#[must_use]
pub fn check(history: &History) -> Vec<Anomaly> {
    Checker::check(history, false)
}

/// As [`check`], and also reports what Kafka allows: `int-send-skip`, and cycles through
/// write-write links (`g0`, and more of `g1c`), because Kafka does not isolate the writes of
/// transactions from each other.
#[must_use]
pub fn check_strictly(history: &History) -> Vec<Anomaly> {
    Checker::check(history, true)
}

/// The most items of a list that an anomaly shows.
const SHOWN: usize = 8;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    partition: u32,
    offset: i64,
    value: u64,
}

/// A record's partition, offset and value, with the index of its send in `Checker::sends` and of
/// its first read at that offset in `Checker::reads`.
type Spot = (Place, u32, Option<u32>);

/// A record that a client sent, and what later reads showed about it.
#[derive(Clone, Copy, Default)]
struct Sent {
    step: u32,
    /// The record's partition, offset and value. The offset is the one at which the record was
    /// first read, or else the one in its acknowledgement, or else -1.
    place: Place,
    acknowledged: bool,
    state: Outcome,
    read: Option<u32>,
    /// If no consumer ever read this record: the index of the `Step` in which a consumer passed its
    /// offset without a seek or a reassignment.
    passed: Option<u32>,
    polled: bool,
    /// Whether the final read of the partition after the workload returned this record.
    kept: bool,
}

/// A record that was read.
#[derive(Clone, Copy)]
struct ReadRecord {
    step: u32,
    place: Place,
    committed: bool,
    send: u32,
}

/// A consumer's position in a partition, tracked since its last seek or reassignment.
#[derive(Clone, Copy)]
struct Cursor {
    last: i64,
    step: u32,
    /// The index in `Checker::log` of the first record whose offset is above `last`.
    spot: usize,
}

#[derive(Default)]
struct Checker<'a> {
    steps: &'a [Step],
    drained: bool,
    strict: bool,
    numbers: BTreeMap<&'a str, u32>,
    /// The partition names by partition number, which also indexes `finals`.
    names: Vec<&'a str>,
    finals: Vec<Option<&'a FinalRead>>,
    /// The records that were sent, in the order of the recorded client operations. `reads` has the
    /// same order.
    sends: Vec<Sent>,
    reads: Vec<ReadRecord>,
    /// The partition and offset of each consumed input record, with the index in `sends` of the
    /// output record that was produced from it.
    inputs: Vec<(u32, i64, u32)>,
    /// Every value with a known offset, sorted by partition and offset.
    log: Vec<Spot>,
    /// Each consumer's position, by client and partition. Under the same key, `ends` has the offset
    /// and the `Step` index of the client's last acknowledged send.
    cursors: BTreeMap<(u64, u32), Cursor>,
    ends: BTreeMap<(u64, u32), (i64, u32)>,
    found: Vec<Anomaly>,
}

impl<'a> Checker<'a> {
    fn check(history: &'a History, strict: bool) -> Vec<Anomaly> {
        let (steps, drained) = (&history.steps, history.drained);
        let mut checker = Self { steps, drained, strict, ..Self::default() };
        checker.collect(&history.finals);
        checker.place();
        checker.walk();
        checker.check_writes();
        checker.check_outputs();
        checker.check_cycles();
        checker.found
    }

    fn number(&mut self, name: &'a str) -> u32 {
        let next = small(self.names.len());
        let number = *self.numbers.entry(name).or_insert(next);
        if number == next {
            self.names.push(name);
            self.finals.push(None);
        }
        number
    }

    fn collect(&mut self, finals: &'a [FinalRead]) {
        for (step, whole) in (0..).zip(self.steps) {
            for operation in &whole.operations {
                match operation {
                    Operation::Send(one) => {
                        if let Some((name, offset)) = &one.input {
                            let (name, send) = (self.number(name), small(self.sends.len()));
                            self.inputs.push((name, *offset, send));
                        }
                        let &Send { offset, value, acknowledged, .. } = one;
                        let is_safe = !whole.transactional || whole.outcome == Outcome::Committed;
                        let state = match whole.outcome {
                            _ if acknowledged && is_safe => Outcome::Committed,
                            Outcome::Aborted => Outcome::Aborted,
                            _ => Outcome::Unknown,
                        };
                        let offset = offset.map_or(-1, |offset| offset.max(-1));
                        let place = Place { partition: self.number(&one.partition), offset, value };
                        let sent = Sent { step, place, acknowledged, state, ..Sent::default() };
                        self.sends.push(sent);
                    }
                    Operation::Poll { records, uncommitted, .. } => {
                        for &Record { ref partition, offset, value } in records {
                            let place = Place { partition: self.number(partition), offset, value };
                            self.reads.push(ReadRecord {
                                step,
                                place,
                                committed: !uncommitted,
                                send: NONE,
                            });
                        }
                    }
                    Operation::Assign(_) => {}
                }
            }
        }
        for read in finals {
            let partition = self.number(&read.partition);
            self.finals[partition as usize] = Some(read);
            for &(offset, value) in &read.records {
                let place = Place { partition, offset, value };
                self.reads.push(ReadRecord { step: NONE, place, committed: true, send: NONE });
            }
        }
    }

    fn record(&self, Place { partition, offset, value }: Place) -> Record {
        Record { partition: self.names[partition as usize].to_owned(), offset, value }
    }

    fn party(&self, step: u32) -> Party {
        let of = |step: usize| Some((step, self.steps.get(step)?.process));
        of(step as usize).map_or(Party::FinalRead, |(step, process)| Party::Step { step, process })
    }

    fn reader(&self, read: Option<u32>) -> Option<Party> {
        read.map(|read| self.party(self.reads[read as usize].step))
    }

    /// Matches each read with its send, resolves sends with an unknown outcome, and builds `log`.
    fn place(&mut self) {
        let mut values: Vec<_> = self.sends.iter().map(|sent| sent.place.value).zip(0..).collect();
        values.sort_unstable();
        let twice = values.windows(2).find(|pair| pair[0].0 == pair[1].0);
        assert_eq!(twice, None, "a value was sent twice");
        let mut resolved = vec![false; self.steps.len()];
        let mut odd = BTreeSet::new();
        for read in 0..small(self.reads.len()) {
            let ReadRecord { step, place, committed, .. } = self.reads[read as usize];
            let found = values.binary_search_by_key(&place.value, |(value, _)| *value);
            let index = found.map_or(NONE, |found| values[found].1);
            let sent = self.sends.get_mut(index as usize);
            let Some(sent) = sent.filter(|sent| sent.place.partition == place.partition) else {
                if odd.insert((place, place.offset)) {
                    self.log.push((place, NONE, Some(read)));
                    let (record, reader) = (self.record(place), self.party(step));
                    self.found.push(Anomaly::UnsentRead { record, reader });
                }
                continue;
            };
            self.reads[read as usize].send = index;
            sent.polled |= step != NONE;
            sent.kept |= step == NONE;
            if committed && sent.state == Outcome::Unknown {
                sent.state = Outcome::Committed;
                resolved[sent.step as usize] = true;
            }
            let (known, is_first) = (sent.place, sent.read.is_none());
            if is_first {
                (sent.place, sent.read) = (place, Some(read));
            }
            if known.offset >= 0 && known != place && odd.insert((place, known.offset)) {
                let (at, read) = if is_first { (known, None) } else { (place, Some(read)) };
                self.log.push((at, index, read));
                let (record, other) = (self.record(place), known.offset);
                self.found.push(Anomaly::Duplicate { record, other });
            }
        }
        for (sent, send) in self.sends.iter_mut().zip(0..) {
            // One visible record of a transaction shows that it committed.
            let is_unknown = sent.state == Outcome::Unknown && sent.acknowledged;
            if is_unknown && resolved[sent.step as usize] {
                sent.state = Outcome::Committed;
            }
            if sent.place.offset >= 0 {
                self.log.push((sent.place, send, sent.read));
            }
        }
        self.log.sort_unstable();
        self.log.dedup_by_key(|spot| spot.0);
        let of = |spot: &Spot| (spot.0.partition, spot.0.offset);
        for spots in self.log.chunk_by(|a, b| of(a) == of(b)).filter(|spots| spots.len() > 1) {
            let Record { partition, offset, .. } = self.record(spots[0].0);
            let values = spots.iter().map(|(at, _, read)| (at.value, self.reader(*read))).collect();
            self.found.push(Anomaly::InconsistentOffsets { partition, offset, values });
        }
    }

    /// Checks each send and read in the order in which the clients recorded them, and then the
    /// final reads.
    fn walk(&mut self) {
        let (mut send, mut read) = (0, 0);
        for (number, step) in (0..).zip(self.steps) {
            for operation in &step.operations {
                match operation {
                    Operation::Send(one) => {
                        self.check_send(self.sends[send], one.offset);
                        send += 1;
                    }
                    Operation::Poll { records, at, .. } => {
                        for _ in records {
                            self.check_read(self.reads[read], at.or(step.end));
                            self.follow(self.reads[read], step.process);
                            read += 1;
                        }
                    }
                    Operation::Assign(assigned) => {
                        for (name, position) in assigned {
                            let key = (step.process, self.number(name));
                            self.cursors.remove(&key);
                            let cursor = position.map(|first| self.start(key.1, first, number));
                            self.cursors.extend(cursor.map(|cursor| (key, cursor)));
                        }
                    }
                }
            }
        }
        for read in read..self.reads.len() {
            self.check_read(self.reads[read], None);
            self.follow(self.reads[read], u64::MAX);
        }
    }

    /// Checks that a read_committed consumer was allowed to see this value at time `at`.
    fn check_read(&mut self, got: ReadRecord, at: Option<u64>) {
        let Some(sent) = self.sends.get(got.send as usize) else { return };
        let step = &self.steps[sent.step as usize];
        let (is_own, since) = (sent.step == got.step, step.commit.or(step.start));
        let is_early = is_own || at.zip(since).is_some_and(|(at, since)| at < since);
        let is_aborted = sent.state == Outcome::Aborted;
        if got.committed && (is_aborted || is_early && step.transactional) {
            let (writer, reader) = (self.party(sent.step), self.party(got.step));
            let record = self.record(got.place);
            self.found.push(if is_aborted && !is_own {
                Anomaly::AbortedRead { record, writer, reader }
            } else {
                Anomaly::PrecommittedRead { record, writer, reader }
            });
        }
    }

    /// A cursor whose next read is at offset `first`.
    fn start(&self, partition: u32, first: i64, step: u32) -> Cursor {
        let is_before = |(at, ..): &Spot| (at.partition, at.offset) < (partition, first);
        Cursor { last: first - 1, step, spot: self.log.partition_point(is_before) }
    }

    fn follow(&mut self, got: ReadRecord, process: u64) {
        let (step, Place { partition, offset, .. }) = (got.step, got.place);
        let cursor = self.cursors.get(&(process, partition)).copied();
        // A consumer without a known position may start anywhere.
        let mut cursor = cursor.unwrap_or_else(|| self.start(partition, offset, step));
        let (from, internal) = (cursor.last, cursor.step == step);
        let describe = |checker: &Self| (checker.record(got.place), checker.party(step));
        if offset <= from {
            let (record, reader) = describe(self);
            self.found.push(Anomaly::NonmonotonicPoll { internal, record, reader, from });
            cursor = self.start(partition, offset, step);
        }
        let mut skipped = Vec::new();
        while let Some(&(at, index, read)) = self.log.get(cursor.spot)
            && (at.partition, at.offset) <= (partition, offset)
        {
            cursor.spot += 1;
            let is_deleted = self.is_deleted(at);
            let sent = self.sends.get_mut(index as usize).filter(|_| !is_deleted && step != NONE);
            let Some(sent) = sent.filter(|sent| sent.state == Outcome::Committed) else { continue };
            if read.is_none() {
                sent.passed = Some(step);
            } else if at.offset < offset && skipped.len() < SHOWN {
                skipped.push((at.offset, at.value));
            }
        }
        if !skipped.is_empty() {
            let (record, reader) = describe(self);
            self.found.push(Anomaly::PollSkip { internal, record, reader, from, skipped });
        }
        (cursor.last, cursor.step) = (offset, step);
        self.cursors.insert((process, partition), cursor);
    }

    fn check_send(&mut self, sent: Sent, offset: Option<i64>) {
        let place = Place { offset: offset.unwrap_or(sent.place.offset), ..sent.place };
        if !sent.acknowledged || place.offset < 0 {
            return;
        }
        let key = (self.steps[sent.step as usize].process, place.partition);
        let before = self.ends.insert(key, (place.offset, sent.step));
        let Some((from, before)) = before else { return };
        let (internal, writer) = (before == sent.step, self.party(sent.step));
        let record = self.record(place);
        if place.offset <= from {
            self.found.push(Anomaly::NonmonotonicSend { internal, record, writer, from });
        } else if self.strict && internal {
            let next = self.log[self.start(key.1, from + 1, NONE).spot].0.offset;
            let skip = Anomaly::SendSkip { record, writer, from };
            self.found.extend((next < place.offset).then_some(skip));
        }
    }

    /// Whether the record is below the log start offset that its partition had after the workload.
    /// An unknown offset counts as 0.
    fn is_deleted(&self, place: Place) -> bool {
        self.finals[place.partition as usize].and_then(|one| one.log_start)
            > Some(place.offset.max(0))
    }

    /// Whether the final read of the partition after the workload lacks this record, although the
    /// record is not below the log start offset.
    fn is_missing(&self, sent: &Sent) -> bool {
        let is_read = self.finals[sent.place.partition as usize].is_some();
        is_read && !sent.kept && !self.is_deleted(sent.place)
    }

    /// Checks that committed records persist and are polled, and that transactions are atomic.
    fn check_writes(&mut self) {
        let mut found = Vec::new();
        for sends in self.sends.chunk_by(|a, b| a.step == b.step) {
            let step = &self.steps[sends[0].step as usize];
            let (writer, outcome) = (self.party(sends[0].step), step.outcome);
            let committed = || sends.iter().filter(|sent| sent.state == Outcome::Committed);
            let missing = committed().filter(|sent| self.is_missing(sent));
            let missing: Vec<_> = missing.map(|sent| self.record(sent.place)).collect();
            let is_partial = !missing.is_empty() && sends.iter().any(|sent| sent.kept);
            let is_torn = step.transactional && is_partial;
            if is_torn {
                found.push(Anomaly::TornTransaction { writer, outcome, missing });
            }
            for sent in committed() {
                if self.is_missing(sent) || sent.read.is_none() && sent.passed.is_some() {
                    // If the client does not know that a torn transaction committed, either part
                    // may be the wrong one.
                    if !is_torn || outcome == Outcome::Committed {
                        let (record, read_by) = (self.record(sent.place), self.reader(sent.read));
                        let passed_by = self.party(sent.passed.unwrap_or(NONE));
                        found.push(Anomaly::LostWrite { record, writer, passed_by, read_by });
                    }
                } else if self.drained && !sent.polled && !self.is_deleted(sent.place) {
                    found.push(Anomaly::Unseen { record: self.record(sent.place), writer });
                }
            }
        }
        self.found.extend(found);
    }

    /// Checks that each input record of a consume-transform-produce workload has exactly one output
    /// record.
    fn check_outputs(&mut self) {
        let mut inputs = std::mem::take(&mut self.inputs);
        inputs.sort_unstable();
        for inputs in inputs.chunk_by(|a, b| a.0 == b.0) {
            let name = self.names[inputs[0].0 as usize];
            let (mut present, mut attempts) = (BTreeSet::new(), BTreeMap::new());
            for &(_, offset, send) in inputs {
                let sent = &self.sends[send as usize];
                attempts.entry(offset).or_insert_with(Vec::new).push(sent);
                // An output that the final reads could not show also counts as present.
                if sent.kept || sent.state != Outcome::Aborted && !self.is_missing(sent) {
                    present.insert(offset);
                }
            }
            let mut all: BTreeSet<i64> = attempts.keys().copied().collect();
            let read = self.finals[inputs[0].0 as usize].map(|read| &read.records);
            all.extend(read.into_iter().flatten().map(|record| record.0));
            for offset in all {
                let sent = attempts.get(&offset).into_iter().flatten();
                let kept = sent.clone().filter(|sent| sent.kept).map(|sent| sent.place.value);
                let (partition, values) = (name.to_owned(), kept.collect::<Vec<_>>());
                let is_due = self.drained || present.last() > Some(&offset);
                if values.len() > 1 {
                    self.found.push(Anomaly::DuplicateOutput { partition, offset, values });
                } else if is_due && !present.contains(&offset) {
                    let tried = sent.map(|sent| sent.place.value).collect();
                    self.found.push(Anomaly::MissingOutput { partition, offset, tried });
                }
            }
        }
    }

    /// Finds dependency cycles among the clients' steps (transactions, or groups of
    /// non-transactional operations), using write-read links and each client's own order. In strict
    /// mode, write-write links count too.
    fn check_cycles(&mut self) {
        let commits = |send: u32| {
            let sent = self.sends.get(send as usize)?;
            let is_transaction = self.steps[sent.step as usize].transactional;
            (is_transaction && sent.state == Outcome::Committed).then_some(sent.step)
        };
        // Non-transactional sends are omitted, because one may be read before its step ends.
        let reads = self.reads.iter().filter(|got| got.committed && got.step != NONE);
        let mut reads: Vec<_> =
            reads.filter_map(|got| Some((commits(got.send)?, got.step))).collect();
        reads.dedup();
        // Each client's own order is a sound link: a write-read link goes from the commit of one
        // `Step` to a time when the reading `Step` is in progress.
        let (mut order, mut last) = (Vec::new(), BTreeMap::new());
        for (step, number) in self.steps.iter().zip(0..) {
            order.extend(last.insert(step.process, number).map(|before| (before, number)));
        }
        if self.strict {
            let of_commit = |spot: &Spot| Some((spot.0.partition, commits(spot.1)?));
            let spots: Vec<_> = self.log.iter().filter_map(of_commit).collect();
            let pairs = spots.windows(2).filter(|pair| pair[0].0 == pair[1].0);
            let writes: Vec<_> = pairs.map(|pair| (pair[0].1, pair[1].1)).collect();
            self.find_cycles(&writes, &[], true);
            order.extend(writes);
        }
        self.find_cycles(&reads, &order, false);
    }

    /// Reports the cycles of the dependency graph that have at least one edge from `links`. Their
    /// remaining edges may come from `others`.
    fn find_cycles(&mut self, links: &[(u32, u32)], others: &[(u32, u32)], writes_only: bool) {
        let mut to = vec![Vec::new(); self.steps.len()];
        for link in links.iter().chain(others) {
            to[link.0 as usize].push(link.1);
        }
        let component_of = components(&to);
        let mut cycles = BTreeMap::<u32, Vec<_>>::new();
        for &(from, to) in links {
            if from != to && component_of[from as usize] == component_of[to as usize] {
                let links = cycles.entry(component_of[from as usize]).or_default();
                let link = (self.party(from), self.party(to));
                links.extend((links.len() < SHOWN).then_some(link));
            }
        }
        self.found.extend(cycles.into_values().map(|links| Anomaly::Cycle { writes_only, links }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(word: &str) -> Operation {
        let (partition, acknowledged) = (word[1..2].to_owned(), !word.starts_with('~'));
        let (offset, value) = word[2..].split_once('=').unwrap_or((&word[2..], "0"));
        let (value, input) = value.split_once('<').unwrap_or((value, ""));
        let (offset, value) = (offset.parse().ok(), value.parse().unwrap());
        let input = input.split_at_checked(1).map(|(of, at)| (of.to_owned(), at.parse().unwrap()));
        let record = Record { partition: partition.clone(), offset: offset.unwrap_or(-1), value };
        match &word[..1] {
            "!" => Operation::Assign(vec![(partition, offset)]),
            "+" | "~" => Operation::Send(Send { partition, value, offset, acknowledged, input }),
            kind => Operation::Poll { records: vec![record], uncommitted: kind == "*", at: None },
        }
    }

    /// Parses a compact history. `1C` is a committed step of process 1; the other outcomes are
    /// `A`borted, `U`nknown and `P`lain. `+` is a send, `~` an unacknowledged send, `-` a poll, `*`
    /// an uncommitted poll and `!` an assignment, each with partition, offset, value and input. `F`
    /// is a final read, and `D` means drained.
    fn history(text: &str) -> History {
        let mut history = History { drained: text.ends_with('D'), ..History::default() };
        let mut times = 0..if history.drained { u64::MAX } else { 0 };
        for (head, rest) in text.split(" | ").filter_map(|part| part.split_at_checked(2)) {
            let ((first, kind), words) = (head.split_at(1), rest.split_whitespace());
            if first == "F" {
                let pairs = words.filter_map(|word| word.split_once('='));
                let records = pairs.map(|(at, one)| (at.parse().unwrap(), one.parse().unwrap()));
                let log_start = rest.split_once('^').map(|(_, start)| start.parse().unwrap());
                let (partition, records) = (kind.to_owned(), records.collect());
                history.finals.push(FinalRead { partition, records, log_start });
            } else {
                let outcome = [Outcome::Committed, Outcome::Aborted, Outcome::Unknown];
                let outcome = outcome["CAU".find(kind).unwrap_or(0)];
                let (process, transactional) = (first.parse().unwrap(), kind != "P");
                let (operations, end) = (words.map(operation).collect(), times.next());
                let step = Step { process, transactional, outcome, operations, ..Step::default() };
                history.steps.push(Step { commit: end, end, ..step });
            }
        }
        history
    }

    fn names(found: &[Anomaly]) -> String {
        let names: BTreeSet<_> = found.iter().map(Anomaly::name).collect();
        names.into_iter().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn checker_reports_exactly_the_anomalies_injected_into_the_client_operations() {
        for (expected, text) in [
            ("lost-write", "1P +a0=1 +a1=2 +a2=3 | 2P -a0=1 | 2P -a2=3"),
            ("lost-write", "1P +a0=1 +a5=2 | 2P !a0 -a5=2"),
            ("lost-write", "1P +a?=1 +a1=2 | Fa 1=2"),
            ("lost-write", "1U +a0=1 +a1=2 | 2P -a0=1 | Fa "),
            ("duplicate", "1P +a0=1 | Fa 0=1 1=1"),
            ("duplicate", "1P +a0=1 | 2P -a1=1"),
            ("aborted-read", "1A +a0=1 | 2P -a0=1"),
            ("precommitted-read", "1C +a0=1 -a0=1"),
            ("precommitted-read", "2P -a0=1 | 1C +a0=1 | D"),
            ("unsent-read", "1P +a0=1 | 2P -a0=1 -a1=9"),
            ("lost-write unsent-read", "1P +a0=1 | Fb 0=1 | Fa "),
            ("inconsistent-offsets", "1P +a?=1 | 4P +a?=2 | 2P -a0=1 | 3P -a0=2"),
            ("inconsistent-offsets", "1A +a0=1 | 4P +a?=2 | Fa 0=2"),
            ("unseen", "1P +a0=1 +a1=2 | 2P -a0=1 | Fa 0=1 1=2 | D"),
            ("poll-skip", "1P +a0=1 +a1=2 +a2=3 | Fa 0=1 1=2 2=3 | 3P -a0=1 | 3P -a2=3"),
            ("poll-skip", "1P +a0=1 +a1=2 | Fa 0=1 1=2 | 2P !a0 | 2P -a1=2"),
            ("int-poll-skip", "1P +a0=1 +a1=2 +a2=3 | 3P -a1=2 | 2P -a0=1 -a2=3"),
            ("nonmonotonic-poll", "1P +a0=1 +a1=2 | 2P -a0=1 -a1=2 | 2P -a1=2"),
            ("int-nonmonotonic-poll", "1P +a0=1 +a1=2 | 2P -a1=2 -a0=1"),
            ("nonmonotonic-send", "1P +a5=1 | 1C +a3=2"),
            ("int-nonmonotonic-send", "1C +a5=1 +a3=2"),
            ("lost-write torn-transaction", "1C +a0=1 +b0=2 | Fa 0=1 | Fb "),
            ("torn-transaction", "1U +a0=1 +b0=2 | Fa 0=1 | Fb "),
            ("missing-output", "1P +i0=1 +i1=2 | 2C -i0=1 -i1=2 +b0=3<i1 | Fi 0=1 1=2 | Fb 0=3"),
            ("missing-output", "1P +i0=1 | 2A -i0=1 +b0=3<i0 | 3P -i0=1 | Fb  | D"),
            ("duplicate-output", "1P +i0=1 | 2C +b0=3<i0 | 2C +b2=4<i0 | Fb 0=3 2=4"),
            ("g1c", "1C +a0=1 -b0=2 | 2C +b0=2 -a0=1"),
            ("g1c", "1C -b0=2 | 1C +a0=1 | 2C -a0=1 +b0=2"),
        ] {
            let found = check(&history(text));
            assert_eq!(names(&found), expected, "{text}\n{found:?}");
        }
    }

    #[test]
    fn behavior_that_kafka_allows_is_reported_only_by_the_strict_checker() {
        for (strictly, text) in [
            // Position jumps after an assignment, and records below the log start offset, are fine.
            ("", "1P +a0=1 +a1=2 +a2=3 | Fa 0=1 1=2 2=3 | 2P -a0=1 | 2P !a -a2=3 !a -a1=2"),
            ("", "1P +a0=1 +a1=2 +a2=3 +b?=4 | Fa 2=3 ^2 | 2P -a0=1 -a2=3 | Fb ^1 | D"),
            // A transaction or send with an unknown outcome may take effect fully or not at all.
            ("", "1U +a0=1 +b0=2 | 1P ~a?=3 | 1C ~a?=4 +c0=5 | Fa  | Fb  | Fc 0=5"),
            ("", "1U +a0=1 +b0=2 | 1P ~a?=3 | 1C ~a?=4 | Fa 0=1 2=3 3=4 | Fb 0=2"),
            // Aborted records and aborted outputs are not anomalies. read_uncommitted polls and
            // non-transactional sends need no commit.
            ("", "1A +a0=1 *a0=1 | 1P +a2=2 | 2P *a0=1 *a2=2 | 3P !a0 -a2=2 | Fa 2=2 | D"),
            ("", "1P +i0=1 +i1=2 | 2A +b0=3<i0 | 2C +b2=4<i0 | Fb 2=4 | Fi 0=1 1=2"),
            ("", "1P +a0=1 -b0=2 -a0=1 | 2P +b0=2 -a0=1"),
            ("int-send-skip", "1C +a0=1 +a2=3 | 2P +a1=2"),
            ("g0", "1C +a0=1 +b1=2 | 2C +b0=3 +a1=4"),
            ("g1c", "1C +a0=1 -b0=2 | 2C +a1=3 +b0=2"),
        ] {
            assert_eq!(check(&history(text)), [], "{text}");
            assert_eq!(names(&check_strictly(&history(text))), strictly, "{text}");
        }
    }

    /// An in-memory broker with clients whose operations interleave.
    #[derive(Default)]
    struct Generator {
        random: u64,
        /// One byte per record: `C` if committed, `A` if aborted or a marker, or the number of the
        /// process whose open transaction wrote it.
        logs: [Vec<u8>; 4],
        positions: [[usize; 4]; 9],
        words: [String; 9],
        text: String,
    }

    impl Generator {
        fn below(&mut self, limit: usize) -> usize {
            self.random = self.random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            (self.random >> 33) as usize % limit
        }

        fn send(&mut self, process: usize, to: usize, input: &str) {
            let offset = self.logs[to].len();
            self.words[process] += &format!(" +{to}{offset}={}{input}", offset * 4 + to);
            self.logs[to].push(if process == 3 { b'C' } else { process as u8 });
        }

        fn poll(&mut self, process: usize, from: usize, most: usize) -> Vec<usize> {
            let (mut offsets, position) = (Vec::new(), &mut self.positions[process][from]);
            while offsets.len() < most
                && let Some(state @ (b'A' | b'C')) = self.logs[from].get(*position)
            {
                if *state == b'C' {
                    self.words[process] += &format!(" -{from}{position}={}", *position * 4 + from);
                    offsets.push(*position);
                }
                *position += 1;
            }
            offsets
        }

        /// Performs one action of a simulated client. Clients 0 to 2 use transactions, 3 sends
        /// without them, 4 and 5 transform input records into output records, and 6 and 7 only
        /// poll.
        fn tick(&mut self, process: usize) {
            let of = self.below(4);
            if self.words[process].len() > 20 + self.below(90) {
                self.finish(process);
            } else if let 4 | 5 = process {
                let from = process - 4;
                self.words[process] += &format!(" !{from}{}", self.positions[process][from]);
                for offset in self.poll(process, from, 3) {
                    self.send(process, process - 2, &format!("<{from}{offset}"));
                }
            } else if process > 5 || self.below(3) == 0 {
                self.poll(process, of, 5);
            } else {
                self.send(process, of % 2, "");
            }
        }

        fn finish(&mut self, process: usize) {
            let fates = [(b'A', 'A'), (b'A', 'U'), (b'C', 'U'), (b'C', 'C')];
            let fate = fates[self.below(9).min(3)];
            let (state, outcome) = if let 3 | 6.. = process { (b'C', 'P') } else { fate };
            let words = std::mem::take(&mut self.words[process]);
            if let (b'A', 4 | 5, Some(begin)) = (state, process, words.get(3..)) {
                let position = begin.split(' ').next().unwrap().parse().unwrap();
                self.positions[process][process - 4] = position;
            }
            for log in &mut self.logs {
                log.iter_mut().filter(|of| **of == process as u8).for_each(|of| *of = state);
                log.push(b'A');
            }
            self.text += &format!("{process}{outcome}{words} | ");
        }
    }

    fn generated(seed: u64) -> History {
        let mut generator = Generator { random: seed, ..Generator::default() };
        for tick in 0..8_000 {
            // The last 2,000 rounds run only clients 4 and 5, which transform the remaining inputs.
            let process = if tick < 6_000 { generator.below(8) } else { 4 + tick % 2 };
            generator.tick(process);
            if tick == 6_000 || tick == 7_999 {
                (0..8).for_each(|process| generator.finish(process));
            }
        }
        for from in 0..4 {
            let offsets = generator.poll(8, from, usize::MAX).into_iter();
            let words = offsets.map(|offset| format!(" {offset}={}", offset * 4 + from));
            generator.text += &format!("F{from}{} | ", words.collect::<String>());
        }
        generator.finish(8);
        history(&(generator.text + "D"))
    }

    #[test]
    fn generated_client_operations_pass_the_checker_until_an_anomaly_is_injected() {
        for seed in 1..20 {
            assert_eq!(check(&generated(seed)), [], "{seed}");
        }
        // A chain of a million steps has no anomaly. A recursive search would overflow the stack.
        let steps = vec![Step::default(); 1_000_000];
        assert_eq!(check(&History { steps, ..History::default() }), []);
        let clean = generated(20);
        assert_eq!(names(&check_strictly(&clean)), "g0 g1c int-send-skip");
        let (offset, value) = clean.finals[2].records[9];
        let word = operation(&format!("-2{offset}={value}"));
        let each = |h: &mut History, f: &dyn Fn(&mut Step)| h.steps.iter_mut().for_each(f);
        let hide = |h: &mut History| each(h, &|step| step.operations.retain(|one| *one != word));
        let lose = |h: &mut History| h.finals[2].records.retain(|one| one.1 != value);
        let repeat = |h: &mut History| {
            let input = h.finals[0].records[9].0;
            h.steps.extend(history(&format!("9P +299999=99999<0{input}")).steps);
            h.finals[2].records.push((99_999, 99_999));
        };
        let reverse = |h: &mut History| each(h, &|step| step.operations.reverse());
        let plants: [(&str, &dyn Fn(&mut History)); 11] = [
            ("lost-write torn-transaction missing-output", &lose),
            ("unseen", &hide),
            ("duplicate", &|h| h.finals[2].records.push((99_999, value))),
            ("duplicate-output", &repeat),
            ("unsent-read inconsistent-offsets", &|h| h.finals[2].records[9].1 = 99_999),
            ("aborted-read", &|h| each(h, &|step| step.outcome = Outcome::Aborted)),
            ("precommitted-read", &|h| each(h, &|step| step.commit = Some(99_999))),
            ("int-poll-skip", &|h| drop(h.steps.last_mut().unwrap().operations.remove(9))),
            ("poll-skip", &|h| h.steps.retain(|one| one.process != 6 || one.end.unwrap() % 2 > 0)),
            ("int-nonmonotonic-poll int-nonmonotonic-send", &reverse),
            ("g1c nonmonotonic-poll nonmonotonic-send", &|h| h.steps.reverse()),
        ];
        for (expected, plant) in plants {
            let mut history = clean.clone();
            plant(&mut history);
            let found = names(&check(&history));
            let is_named = |name| found.split(' ').any(|one| one == name);
            assert!(expected.split(' ').all(is_named), "{expected}: {found}");
        }
    }

    #[test]
    fn json_lines_are_parsed_and_a_parse_error_names_its_line() {
        let lines = include_str!("history.rs").lines().filter_map(|line| line.strip_prefix("//! "));
        let lines: Vec<_> = lines.skip_while(|line| *line != "```json").skip(1).take(6).collect();
        let text = format!("{}\n\n{}\n{}", lines[..4].concat(), lines[4], lines[5]);
        let history = read_lines(&text).unwrap();
        assert_eq!((history.finals[0].log_start, history.drained), (Some(8), true));
        let step = serde_json::to_string(&Line::Step(history.steps[0].clone())).unwrap();
        assert_eq!(read_lines(&step).unwrap().steps, history.steps);
        for (from, to, expected) in [
            ("true}", "true", "line 4: EOF while parsing an object at column 15"),
            ("log_start", "begin", "line 3: unknown field `begin`, expected one of"),
            ("\"process\":1,", "", "line 1: missing field `process` at column"),
        ] {
            let error = read_lines(&text.replace(from, to)).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
