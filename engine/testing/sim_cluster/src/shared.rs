//! What the clients of a run share: its chances, what they saw, and how far it is.

use crate::shape::Shape;
use model::ErrorCode;
use runtime::random::Random;
use runtime::{clock, timer};
use sim::history::{History, Step};
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

/// Topics that the clients write: what workers make outputs from, those, and one without transactions.
pub(crate) const IN: &str = "in";
pub(crate) const OUT: &str = "out";
pub(crate) const PLAIN: &str = "plain";
/// Partitions of each.
pub(crate) const TOPICS: [(&str, i32); 3] = [(IN, 2), (OUT, 3), (PLAIN, 3)];
/// The group whose offsets workers commit in transactions.
pub(crate) const WORKERS: &str = "workers";

/// Where the broker listens.
pub(crate) const BROKER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
pub(crate) const ADDRESS: SocketAddr = SocketAddr::new(BROKER, 9092);

/// What a run did, for reports and to show that it did something.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Outcome {
    pub committed: u64,
    pub aborted: u64,
    /// Transactions of which the client does not know how they ended.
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
    /// Controllers that had no vote for a while.
    pub votes_taken: u64,
    pub stops: u64,
    pub pauses: u64,
    pub cut_links: u64,
    pub packets_lost: u64,
    pub joins: u64,
    pub commits: u64,
    /// Times that a broker gave a member other partitions.
    pub assigned: u64,
    /// Acknowledgements of a share group that are safe.
    pub shared: u64,
    /// Copies of all topics that were whole in the end.
    pub copied: u64,
    /// Partitions that went to another directory.
    pub moved: u64,
    /// Times that a follower began anew where its leader does.
    pub out_of_range: u64,
    /// Records that the last reads missed, as they may: replaced by newer ones, or deleted.
    pub compacted: u64,
    pub expired: u64,
    /// Objects that a head has named.
    pub uploaded: u64,
    /// Times that a replica was found to have evicted segments.
    pub evicted: u64,
    /// Records that consumers read after seeking back.
    pub polled_again: u64,
    pub store_faults: u64,
    /// Time that passed in the world.
    pub simulated_ms: u64,
    pub topics_made: u64,
    pub topics_deleted: u64,
    /// Over everything that happened: equal for equal runs.
    pub trace: u64,
}

impl Outcome {
    /// Adds another run's.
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
        self.evicted += other.evicted;
        self.polled_again += other.polled_again;
        self.store_faults += other.store_faults;
        self.simulated_ms += other.simulated_ms;
        self.topics_made += other.topics_made;
        self.topics_deleted += other.topics_deleted;
        self.trace ^= other.trace;
    }
}

/// How far a run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Things go wrong.
    Troubled,
    /// Nothing goes wrong any more: what was begun ends.
    Ending,
    /// Nobody sends inputs any more: workers come to the end of what there is.
    Draining,
    /// Nobody sends anything any more: readers come to the end.
    Reading,
}

/// The state that the clients of a run share: randomness, observations and progress.
pub(crate) struct Shared {
    pub(crate) shape: Shape,
    pub(crate) random: RefCell<Random>,
    pub(crate) history: RefCell<History>,
    pub(crate) outcome: RefCell<Outcome>,
    pub(crate) phase: Cell<Phase>,
    /// How many the cluster has.
    pub(crate) brokers: Cell<i32>,
    values: Cell<u64>,
    /// Clients of each kind that have not come to their end.
    pub(crate) senders: Cell<usize>,
    pub(crate) workers: Cell<usize>,
    pub(crate) others: Cell<usize>,
    /// What each of them does, for whoever waits for them.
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
            phase: Cell::new(Phase::Troubled),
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

    /// A value that nobody has sent.
    pub(crate) fn next_value(&self) -> u64 {
        self.values.set(self.values.get() + 1);
        self.values.get()
    }

    /// What is sent for a value: its number, and as much behind it as the run's shape has.
    pub(crate) fn bytes_of(&self, value: u64) -> Vec<u8> {
        let padding = Random::new(value).below(self.shape.padding_bytes_max + 1);
        let mut bytes = value.to_be_bytes().to_vec();
        bytes.resize(bytes.len() + padding as usize, value as u8);
        bytes
    }

    pub(crate) fn is_troubled(&self) -> bool {
        self.phase.get() == Phase::Troubled
    }

    pub(crate) fn keep(&self, step: Step) {
        if !step.operations.is_empty() {
            self.history.borrow_mut().steps.push(step);
        }
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut Outcome)) {
        count(&mut self.outcome.borrow_mut());
    }

    pub(crate) fn does(&self, process: u64, what: impl Into<String>) {
        self.doing.borrow_mut().insert(process, what.into());
    }

    /// Between one record and the next: up to so many milliseconds, at the usual pace.
    pub(crate) async fn keep_pace(&self, ms: u64) {
        self.rest(ms * self.shape.pace).await;
    }

    /// Up to so many milliseconds.
    pub(crate) async fn rest(&self, ms: u64) {
        let us = self.below(ms * 1000 + 1);
        timer::sleep(Duration::from_micros(us)).await;
    }
}

/// The time in a history.
pub(crate) fn tick() -> u64 {
    clock::now().0
}

/// What the history calls a partition.
pub(crate) fn name_of(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// Whether a client may be refused so while brokers come and go. No disk fails here, and whoever asks knows that there
/// is such a topic.
pub(crate) fn is_for_now(error: ErrorCode) -> bool {
    let never = [ErrorCode::KafkaStorageError, ErrorCode::UnknownTopicOrPartition];
    error.is_retriable() && !never.contains(&error)
}
