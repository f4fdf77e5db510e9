//! The state that the clients of a simulation run share: the random generator, their recorded
//! operations, and the run's phase (injecting faults, finishing, or reading back).

use crate::shape::Shape;
use model::ErrorCode;
use runtime::random::Random;
use runtime::{clock, timer};
use sim::history::{History, Step};
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

/// The clients' topics: the input and the output of the consume-transform-produce workers, and a
/// topic for other records.
pub(crate) const IN: &str = "in";
pub(crate) const OUT: &str = "out";
pub(crate) const PLAIN: &str = "plain";
/// The topics with their partition counts.
pub(crate) const TOPICS: [(&str, i32); 3] = [(IN, 2), (OUT, 3), (PLAIN, 3)];
/// The consumer group whose offsets the consume-transform-produce workers commit in transactions.
pub(crate) const WORKERS: &str = "workers";

/// The broker's IP address.
pub(crate) const BROKER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
pub(crate) const ADDRESS: SocketAddr = SocketAddr::new(BROKER, 9092);

/// The statistics of a run, for reports and to show that the run exercised something.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Outcome {
    pub committed: u64,
    pub aborted: u64,
    /// Transactions whose outcome the client does not know.
    pub unknown: u64,
    pub fenced: u64,
    pub sent: u64,
    pub acknowledged: u64,
    pub outputs: u64,
    pub polled: u64,
    pub lost_answers: u64,
    pub refused_for_now: u64,
    pub kills: u64,
    pub power_cuts: u64,
    pub disks_lost: u64,
    pub disks_full: u64,
    pub disks_failed: u64,
    pub bits_flipped: u64,
    /// Controllers that were temporarily removed from the voter set.
    pub votes_taken: u64,
    pub stops: u64,
    pub pauses: u64,
    pub cut_links: u64,
    pub packets_lost: u64,
    pub joins: u64,
    pub commits: u64,
    /// Assignments that members received from the broker.
    pub assigned: u64,
    /// Share group acknowledgements that the broker confirmed.
    pub shared: u64,
    /// The number of shadow brokers that had the same records as their source broker at the end of
    /// the run.
    pub copied: u64,
    /// Partitions that moved to another log directory.
    pub moved: u64,
    /// Times that a follower restarted from its leader's log start offset.
    pub out_of_range: u64,
    /// The number of committed records that compaction had legitimately removed by the end of the
    /// run. `expired` counts those that retention or DeleteRecords removed.
    pub compacted: u64,
    pub expired: u64,
    /// The number of data objects that a head object (a partition's manifest in the bucket) has
    /// ever named.
    pub uploaded: u64,
    /// The downloads of fetch responses, and those whose object was lost, corrupt or foreign.
    pub downloads: u64,
    pub spoiled_objects: u64,
    /// Times that a replica was found to have evicted segments.
    pub evicted: u64,
    /// Records that consumers read after seeking back.
    pub polled_again: u64,
    pub store_faults: u64,
    /// The simulated duration of the run.
    pub simulated_ms: u64,
    pub topics_made: u64,
    pub topics_deleted: u64,
    /// A hash of all events, which is equal for equal runs.
    pub trace: u64,
}

impl Outcome {
    /// Adds the statistics of another run.
    pub fn add(&mut self, other: &Self) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.unknown += other.unknown;
        self.fenced += other.fenced;
        self.sent += other.sent;
        self.acknowledged += other.acknowledged;
        self.outputs += other.outputs;
        self.polled += other.polled;
        self.lost_answers += other.lost_answers;
        self.refused_for_now += other.refused_for_now;
        self.kills += other.kills;
        self.power_cuts += other.power_cuts;
        self.disks_lost += other.disks_lost;
        self.disks_full += other.disks_full;
        self.disks_failed += other.disks_failed;
        self.bits_flipped += other.bits_flipped;
        self.votes_taken += other.votes_taken;
        self.stops += other.stops;
        self.pauses += other.pauses;
        self.cut_links += other.cut_links;
        self.packets_lost += other.packets_lost;
        self.joins += other.joins;
        self.commits += other.commits;
        self.assigned += other.assigned;
        self.shared += other.shared;
        self.copied += other.copied;
        self.out_of_range += other.out_of_range;
        self.moved += other.moved;
        self.compacted += other.compacted;
        self.expired += other.expired;
        self.uploaded += other.uploaded;
        self.downloads += other.downloads;
        self.spoiled_objects += other.spoiled_objects;
        self.evicted += other.evicted;
        self.polled_again += other.polled_again;
        self.store_faults += other.store_faults;
        self.simulated_ms += other.simulated_ms;
        self.topics_made += other.topics_made;
        self.topics_deleted += other.topics_deleted;
        self.trace ^= other.trace;
    }
}

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Faults are being injected.
    Faults,
    /// The faults have ended, and the producers finish their work.
    Ending,
    /// No more input records are produced, and the consume-transform-produce workers process the
    /// remaining ones.
    Draining,
    /// All producers have stopped, and the consumers read to the end.
    Reading,
}

/// The state that the clients of a simulation run share: the random generator, their recorded
/// operations, the statistics, the run's phase and the counts of unfinished clients.
pub(crate) struct Shared {
    pub(crate) shape: Shape,
    pub(crate) random: RefCell<Random>,
    pub(crate) history: RefCell<History>,
    pub(crate) outcome: RefCell<Outcome>,
    pub(crate) phase: Cell<Phase>,
    /// The number of brokers in the cluster.
    pub(crate) brokers: Cell<i32>,
    values: Cell<u64>,
    /// The number of unfinished clients that send data. `workers` counts the unfinished
    /// consume-transform-produce workers, and `others` the remaining clients, such as consumers.
    pub(crate) senders: Cell<usize>,
    pub(crate) workers: Cell<usize>,
    pub(crate) others: Cell<usize>,
    /// The current activity of each client, for timeout messages.
    pub(crate) doing: RefCell<std::collections::BTreeMap<u64, String>>,
}

impl Shared {
    pub(crate) fn new(seed: u64) -> Rc<Self> {
        Self::shaped(seed, Shape::default())
    }

    pub(crate) fn shaped(seed: u64, shape: Shape) -> Rc<Self> {
        Rc::new(Self {
            shape,
            random: RefCell::new(Random::new(seed)),
            history: RefCell::default(),
            outcome: RefCell::default(),
            phase: Cell::new(Phase::Faults),
            brokers: Cell::new(1),
            values: Cell::new(0),
            senders: Cell::new(0),
            workers: Cell::new(0),
            others: Cell::new(0),
            doing: RefCell::default(),
        })
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub(crate) fn one_in(&self, n: u64) -> bool {
        self.random.borrow_mut().one_in(n)
    }

    /// A new number, unique in the simulation run, for use as a record value or in an ID.
    pub(crate) fn next_value(&self) -> u64 {
        self.values.set(self.values.get() + 1);
        self.values.get()
    }

    /// The bytes of a record's value: the 8-byte number `value`, followed by up to
    /// `Shape::padding_bytes_max` bytes of padding.
    pub(crate) fn bytes_of(&self, value: u64) -> Vec<u8> {
        let padding = Random::new(value).below(self.shape.padding_bytes_max + 1);
        let mut bytes = value.to_be_bytes().to_vec();
        bytes.resize(bytes.len() + padding as usize, value as u8);
        bytes
    }

    pub(crate) fn in_fault_phase(&self) -> bool {
        self.phase.get() == Phase::Faults
    }

    pub(crate) fn record_step(&self, step: Step) {
        if !step.operations.is_empty() {
            self.history.borrow_mut().steps.push(step);
        }
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut Outcome)) {
        count(&mut self.outcome.borrow_mut());
    }

    pub(crate) fn set_activity(&self, process: u64, what: impl Into<String>) {
        self.doing.borrow_mut().insert(process, what.into());
    }

    /// Pauses a client between two records for a random time of up to `ms` milliseconds, multiplied
    /// by the run's slowdown factor `Shape::pace`.
    pub(crate) async fn keep_pace(&self, ms: u64) {
        self.sleep_up_to(ms * self.shape.pace).await;
    }

    /// Sleeps for a random time of up to `ms` milliseconds.
    pub(crate) async fn sleep_up_to(&self, ms: u64) {
        let us = self.below(ms * 1000 + 1);
        timer::sleep(Duration::from_micros(us)).await;
    }
}

/// The current simulated time in nanoseconds, as a timestamp for recorded client operations.
pub(crate) fn tick() -> u64 {
    clock::now().0
}

/// The name (`topic-partition`) under which recorded client operations refer to a partition.
pub(crate) fn name_of(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// Whether a client may get this error while brokers restart. Storage and unknown-topic errors are
/// excluded, because no disk fails here and the client knows that the topic exists.
pub(crate) fn is_transient_error(error: ErrorCode) -> bool {
    let never = [ErrorCode::KafkaStorageError, ErrorCode::UnknownTopicOrPartition];
    error.is_retriable() && !never.contains(&error)
}
