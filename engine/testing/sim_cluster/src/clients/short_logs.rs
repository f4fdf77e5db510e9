//! Replicated topics with compaction, retention or DeleteRecords. Each replica removes records
//! independently. The final leader must have every record that may not be removed, and return no
//! aborted record.

use crate::clients::leaders::Leaders;
use crate::shape::Kind;
use crate::shared::Shared;
use model::{BatchBuilder, Compression, Producer};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

const KEYS: u64 = 6;

/// A record's key, and its value unless it is a tombstone.
type Entry = (u8, Option<u64>);

/// A one-partition topic from which compaction, retention or DeleteRecords removes records,
/// together with what its producer has written.
pub(crate) struct ShortLog {
    kind: Kind,
    /// The written records by offset, each with whether its commit is certain. Aborted records are
    /// omitted.
    written: RefCell<BTreeMap<i64, (Entry, bool)>>,
    /// The highest offset in any DeleteRecords request.
    trimmed_to: Cell<i64>,
}

fn batch_of(producer: Producer, sequence: i32, (key, value): Entry) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(0);
    builder.set_producer(producer, sequence, true);
    let value = value.map(|value| [value.to_be_bytes(); 16]);
    builder.push(0, Some(&[key]), value.as_ref().map(|value| value.as_flattened()), &[]);
    builder.finish(Compression::None).to_vec()
}

impl ShortLog {
    pub(crate) fn new(kind: Kind) -> Rc<Self> {
        Rc::new(Self { kind, written: RefCell::default(), trimmed_to: Cell::new(0) })
    }

    pub(crate) fn topic(&self) -> &'static str {
        match self.kind {
            Kind::Compacted => "table",
            Kind::Retention => "window",
            Kind::Trimmed => "trimmed",
        }
    }

    /// Writes transactions until the simulation stops injecting faults. The task counts in
    /// `Shared::senders`, so the simulation waits for it.
    pub(crate) async fn write(self: Rc<Self>, shared: Rc<Shared>) {
        let (mut leaders, mut producer) = (Leaders::new(&shared), None);
        while shared.in_fault_phase() || producer.is_none() {
            producer = match producer {
                Some(producer) => self.transact(&shared, &mut leaders, producer).await,
                None => leaders.init(self.topic()).await,
            };
            shared.sleep_up_to(60).await;
        }
        shared.senders.set(shared.senders.get() - 1);
    }

    /// Runs one transaction. Returns `None` if the producer is fenced.
    async fn transact(
        &self,
        shared: &Shared,
        leaders: &mut Leaders,
        producer: Producer,
    ) -> Option<Producer> {
        let (topic, process) = (self.topic(), 20 + self.kind as u64);
        let mut sent = Vec::new();
        for sequence in 0..=shared.below(3) as i32 {
            let value = (!shared.one_in(4)).then(|| shared.next_value());
            let entry = (shared.below(KEYS) as u8, value);
            let batch = batch_of(producer, sequence, entry);
            sent.push((leaders.send_batch_in(topic, (topic, 0), &batch, process).await?, entry));
        }
        if self.kind == Kind::Trimmed && shared.one_in(3) {
            let offset = shared.below(sent[sent.len() - 1].0 as u64 + 2) as i64;
            self.trimmed_to.set(self.trimmed_to.get().max(offset));
            leaders.delete_records(topic, offset).await;
        }
        let commits = !shared.one_in(4);
        let next = leaders.end(topic, producer, commits, process).await;
        if commits {
            let sent = sent.into_iter().map(|(offset, entry)| (offset, (entry, next.is_some())));
            self.written.borrow_mut().extend(sent);
        }
        next
    }

    /// Reads the whole log from the current leader and checks it, after the producer has stopped.
    pub(crate) async fn check(&self, shared: &Shared, leaders: &mut Leaders) {
        let topic = self.topic();
        let (start, found) = loop {
            if let Some(read) = self.read(shared, leaders).await {
                break read;
            }
            shared.sleep_up_to(20).await;
        };
        let written = self.written.borrow();
        for (offset, entry) in &found {
            let there = written.get(offset).map(|(entry, _)| entry);
            assert_eq!(
                there,
                Some(entry),
                "{topic}: the record at {offset} was not committed there"
            );
        }
        let committed = written.iter().filter(|(_, (_, is_sure))| *is_sure);
        let mut gone = 0;
        for (offset, ((key, value), _)) in committed.filter(|(at, _)| !found.contains_key(at)) {
            gone += 1;
            let is_replaced = written.range(offset + 1..).any(|(_, ((its, _), _))| its == key);
            let is_left = found.range(..offset).any(|(_, (its, _))| its == key);
            let may_go = match self.kind {
                Kind::Retention => *offset < start,
                Kind::Trimmed => *offset < start.min(self.trimmed_to.get()),
                Kind::Compacted => value.is_none() && !is_left || is_replaced,
            };
            assert!(may_go, "{topic}: {offset} is gone, of {written:?}, and there are {found:?}");
        }
        if self.kind == Kind::Compacted {
            (0..KEYS as u8).for_each(|key| check_key(key, &written, &found));
        }
        shared.count(|outcome| match self.kind {
            Kind::Compacted => outcome.compacted += gone,
            Kind::Retention | Kind::Trimmed => outcome.expired += gone,
        });
    }

    /// Reads the log start offset and the committed records. Returns `None` if the caller must
    /// retry.
    async fn read(
        &self,
        shared: &Shared,
        leaders: &mut Leaders,
    ) -> Option<(i64, BTreeMap<i64, Entry>)> {
        let topic = self.topic();
        let (start, end) = (leaders.start_of(topic, 0).await, leaders.end_of(topic, 0).await);
        let (mut found, mut position) = (BTreeMap::new(), start);
        while position < end {
            shared.set_activity(0, format!("reads all of {topic} from {position} to {end}"));
            let got = leaders.fetch_while_there(topic, position).await?;
            found.extend(got.keyed.iter().map(|(offset, key, value)| (*offset, (*key, *value))));
            position = got.next;
        }
        Some((start, found))
    }
}

/// Checks that a key has its last certainly committed value, or a later value whose commit is
/// uncertain.
fn check_key(key: u8, written: &BTreeMap<i64, (Entry, bool)>, found: &BTreeMap<i64, Entry>) {
    let has = found.values().rev().find(|(its, _)| *its == key).and_then(|(_, value)| *value);
    for ((_, value), is_sure) in written.values().rev().filter(|((its, _), _)| *its == key) {
        if *value == has {
            return;
        }
        assert!(!is_sure, "key {key} is {has:?} after {written:?}, and there are {found:?}");
    }
    assert_eq!(has, None, "key {key} has a value that was never written");
}
