//! Rereads partitions after the load, which shows what the cluster still stores.

use crate::run::log_ends::{End, LogEnds, acknowledged_ends};
use crate::run::retention::Retention;
use crate::run::topics::settings_of;
use crate::session::Session;
use crate::workers::consumer::{Consumer, ConsumerOutcome};
use crate::workers::pool::Job;
use crate::workers::producer::ProducerOutcome;
use crate::workers::progress::Progress;
use crate::workers::reader::BULK_LIMITS;
use crate::workers::verifier::{Absent, Seen};
use client::{Connection, start_offsets, within};
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const RETRY: Duration = Duration::from_millis(100);
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Each timeout shrinks the fetches, down to this size, because the link may be narrow.
const FETCH_BYTES_MIN: i32 = 16 * 1024;
/// A broker whose log ends before an acknowledged or consumed offset may be a stale leader. The
/// reread accepts such a log end offset only after this time, which exceeds the default broker
/// session timeout.
const STALE_LEADER_GRACE: Duration = Duration::from_secs(10);

/// What one partition still stores.
pub(super) struct Stored {
    /// The sequence numbers, by producer.
    pub(super) seen: BTreeMap<u32, Seen>,
    pub(super) absent: Absent,
    pub(super) end: End,
    /// Whether compaction or retention may have removed records of the run, if loadgen knows.
    pub(super) may_compact: Option<bool>,
    pub(super) may_delete: Option<bool>,
}

impl Stored {
    /// The absent offsets that the topic's settings explain.
    pub(super) fn removed(&self, absent: Absent) -> u64 {
        self.count_removed(absent, false)
    }

    /// The absent offsets that prove no loss, because the settings explain them or are unknown.
    pub(super) fn possibly_removed(&self, absent: Absent) -> u64 {
        self.count_removed(absent, true)
    }

    /// Whether only unknown settings could explain some of the absent offsets.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.possibly_removed(self.absent) > self.removed(self.absent)
    }

    fn count_removed(&self, absent: Absent, if_unknown: bool) -> u64 {
        let [deletes, compacts] =
            [self.may_delete, self.may_compact].map(|may| may.unwrap_or(if_unknown));
        absent.skipped * u64::from(deletes || compacts) + absent.gaps * u64::from(compacts)
    }
}

/// The partitions that were reread completely, and the error that stopped the reread.
#[derive(Default)]
pub(crate) struct Reread {
    pub(super) partitions: BTreeMap<usize, Stored>,
    pub(super) error: Option<String>,
}

/// The approximate number of bytes that the run wrote to a partition, including its warm-up.
pub(super) fn written_bytes(produced: &[ProducerOutcome], slot: usize) -> u64 {
    let of = |producer: &ProducerOutcome| {
        let record_bytes =
            producer.batch_bytes.max(producer.raw_bytes) / producer.batch_records.max(1);
        producer.sequences.get(slot).map_or(0, |numbers| numbers.sent * record_bytes)
    };
    produced.iter().map(of).sum()
}

/// Rereads the partitions in `slots` from the run's first offset.
pub(super) async fn reread(
    job: &Job,
    produced: &[ProducerOutcome],
    slots: &[usize],
    session: &Session,
) -> Reread {
    let mut reached = acknowledged_ends(job, produced);
    for (place, slot) in job.progress.places.iter().zip((0..reached.len()).cycle()) {
        reached[slot] = reached[slot].max(place.position.load(Relaxed));
    }
    // The reread has its own counters, because it is not part of the measurement.
    let progress = Arc::new(Progress::new(&job.args, job.starts.to_vec()));
    let mut reader = Reader {
        job,
        produced,
        consumer: Job { progress, ..job.clone() }.consumer(0, 0),
        source: LogEnds::new(&job.args, &job.layout, &job.servers),
        reached,
        ends: Vec::new(),
        trusted_from: None,
        connections: BTreeMap::new(),
        retention: BTreeMap::new(),
        fetch_bytes: BULK_LIMITS.partition_max_bytes,
    };
    let mut partitions = BTreeMap::new();
    for &slot in slots {
        match reader.read(slot, session).await {
            Ok(stored) => partitions.insert(slot, stored),
            Err(why) => return Reread { partitions, error: Some(why) },
        };
    }
    Reread { partitions, error: None }
}

struct Reader<'j> {
    job: &'j Job,
    produced: &'j [ProducerOutcome],
    consumer: Consumer,
    source: LogEnds,
    /// The offset that each partition is known to have reached.
    reached: Vec<i64>,
    /// The ends of the partitions. It is empty while they must be requested.
    ends: Vec<End>,
    trusted_from: Option<Nanos>,
    connections: BTreeMap<String, Connection>,
    retention: BTreeMap<&'j str, Retention>,
    fetch_bytes: i32,
}

impl Reader<'_> {
    /// # Errors
    /// The partition made no progress within `--drain-timeout`, or the user interrupted loadgen.
    async fn read(&mut self, slot: usize, session: &Session) -> Result<Stored, String> {
        let (job, mut outcome) = (self.job, ConsumerOutcome::default());
        let (topic, partition) = job.layout.place(slot);
        let timeout = job.args.drain_timeout.max(2 * STALE_LEADER_GRACE + STEP_TIMEOUT);
        let (mut position, mut moved_at) = ((slot, job.starts[slot]), clock::now());
        let end = loop {
            if session.is_interrupted() {
                return Err("the reread was interrupted".to_owned());
            }
            let before = position.1;
            let why = match self.step(&mut position, &mut outcome).await {
                Ok(end) if position.1 >= end.target => break end,
                Ok(_) if position.1 > before => {
                    moved_at = clock::now();
                    continue;
                }
                Ok(_) => "the leader returned no records".to_owned(),
                Err(why) => why,
            };
            if clock::now() >= moved_at + timeout {
                return Err(format!("{topic}-{partition} at offset {before}: {why}"));
            }
            self.ends.clear();
            self.connections.clear();
            timer::sleep(RETRY).await;
        };
        let (retention, age_ns) =
            (&self.retention[topic], clock::now().since(job.progress.starts_at()));
        Ok(Stored {
            seen: outcome.seen.into_iter().map(|((_, producer), seen)| (producer, seen)).collect(),
            absent: outcome.absent.remove(&slot).unwrap_or_default(),
            end,
            may_compact: retention.may_compact(),
            may_delete: retention.may_delete(age_ns, written_bytes(self.produced, slot)),
        })
    }

    /// Advances `position` by at most one fetch, and returns the end of its partition.
    async fn step(
        &mut self,
        position: &mut (usize, i64),
        outcome: &mut ConsumerOutcome,
    ) -> Result<End, String> {
        if self.ends.is_empty() {
            self.source.leaders.refresh().await;
            self.ends = self.source.get(&self.reached).await?;
        }
        let (end, reached) = (self.ends[position.0], self.reached[position.0]);
        if end.target < reached
            && clock::now() < *self.trusted_from.get_or_insert(clock::now() + STALE_LEADER_GRACE)
        {
            return Err(format!(
                "the log ends at offset {}, but had reached {reached}",
                end.target
            ));
        }
        let Some(fetched) = within(STEP_TIMEOUT, self.fetch(position, end, outcome)).await else {
            self.fetch_bytes = (self.fetch_bytes / 8).max(FETCH_BYTES_MIN);
            return Err("the request timed out".to_owned());
        };
        fetched.map(|()| end)
    }

    async fn fetch(
        &mut self,
        position: &mut (usize, i64),
        end: End,
        outcome: &mut ConsumerOutcome,
    ) -> Result<(), String> {
        let (slot, leader) = (position.0, self.source.leaders.by_slot()[position.0].clone());
        let (topic, partition) = self.job.layout.place(slot);
        if self.connections.get(&leader).is_none_or(Connection::is_due_for_renewal) {
            let connection = Connection::open(&leader, &self.job.args.client()).await?;
            self.connections.insert(leader.clone(), connection);
        }
        let connection = self.connections.get_mut(&leader).expect("inserted above");
        if !self.retention.contains_key(topic) {
            self.retention.insert(topic, Retention::of(&settings_of(connection, topic).await));
        }
        if position.1 >= end.target {
            return Ok(());
        }
        let fetched = self.consumer.reread(connection, position, self.fetch_bytes, outcome).await;
        let Err(why) = fetched else { return Ok(()) };
        let start = start_offsets(connection, topic, &[partition]).await?.remove(&partition);
        let start = start.filter(|start| *start > position.1).ok_or(why)?.min(end.target);
        outcome.on_reset((0, slot), start - position.1);
        position.1 = start;
        Ok(())
    }
}
