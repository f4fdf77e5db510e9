//! A model of the broker that hosts a group coordinator, for the simulations of both group
//! protocols.
//!
//! The model owns the simulated time, the event queue and the coordinator's log. It holds each
//! response until the records before it are durable. A crash loses a suffix of the records that are
//! not durable.

use coordinator::{
    ConsumerGroupConfig, CoordinatorConfig, DelayedResponse, GroupCoordinator, LogRecord, Now,
    ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::TopicId;
use std::collections::{BTreeMap, VecDeque};

const UNIX_MS: i64 = 1_700_000_000_000;
const REQUEST_BITS: u32 = 48;

/// The id and the partition count of each topic.
pub(crate) type Topics = BTreeMap<String, (TopicId, i32)>;

/// The next thing that a simulation must handle.
pub(crate) enum Next<E> {
    /// One of the simulation's own events is due.
    Event(E),
    /// A timer of the coordinator has fired, so the coordinator may have effects.
    Timer,
    /// An fsync has completed, so responses may be released.
    Durable,
}

enum Queued<E> {
    Event(E),
    /// An fsync has made the first `end` records of the coordinator's log durable. It is ignored if
    /// a crash or a compaction has changed `log_number` since.
    Durable {
        end: usize,
        log_number: u64,
    },
}

/// A coordinator with its log. `E` is the simulation's event, and `R` its response.
pub(crate) struct CoordinatorHost<E, R> {
    /// The simulated time in milliseconds.
    pub(crate) now: u64,
    pub(crate) coordinator: GroupCoordinator,
    /// The number of coordinator crashes so far. A request that was sent before the latest crash
    /// never arrives.
    pub(crate) life: u64,
    consumer_config: ConsumerGroupConfig,
    random: u64,
    last_number: u64,
    /// Ordered by time, and then by the order of insertion.
    queue: BTreeMap<(u64, u64), Queued<E>>,
    log: Vec<LogRecord>,
    /// The length of the durable prefix of `log`.
    durable: usize,
    /// Counts crashes and compactions, after which earlier positions in `log` mean nothing.
    log_number: u64,
    /// The responses that wait for the log to become durable, each as (required log length, member
    /// index, request number, response).
    held: VecDeque<(usize, usize, u64, R)>,
}

fn new_coordinator(consumer: &ConsumerGroupConfig, seed: u64) -> GroupCoordinator {
    let config = CoordinatorConfig {
        session_timeout_ms_min: 1,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay_ms: 500,
        groups_max: 1000,
        group_size_max: 100,
        offset_metadata_bytes_max: 4096,
        offsets_retention_ms: 7 * 86_400_000,
        share: ShareGroupConfig::default(),
        streams: StreamsGroupConfig::default(),
        consumer: consumer.clone(),
    };
    GroupCoordinator::new(config, seed)
}

/// The `Ticket` (an opaque id) that identifies a member's request while the coordinator delays its
/// response.
pub(crate) fn ticket(member: usize, request: u64) -> Ticket {
    Ticket((member as u64) << REQUEST_BITS | request)
}

impl<E, R> CoordinatorHost<E, R> {
    /// Creates a coordinator with an empty log. `salt` gives each simulation its own random numbers
    /// for the same seed.
    pub(crate) fn new(seed: u64, salt: u64, consumer_config: ConsumerGroupConfig) -> Self {
        Self {
            now: 0,
            coordinator: new_coordinator(&consumer_config, seed),
            life: 0,
            consumer_config,
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ salt,
            last_number: 0,
            queue: BTreeMap::new(),
            log: Vec::new(),
            durable: 0,
            log_number: 0,
            held: VecDeque::new(),
        }
    }

    /// A random number below `limit`, from SplitMix64.
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % limit.max(1)
    }

    /// A number that this run has not used before.
    pub(crate) fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Schedules an event.
    pub(crate) fn at(&mut self, at: u64, event: E) {
        let number = self.number();
        self.queue.insert((at, number), Queued::Event(event));
    }

    pub(crate) fn time(&self) -> Now {
        Now { ms: self.now, unix_ms: UNIX_MS + self.now as i64 }
    }

    /// Advances to the next timer or event. If none is due by `until`, it advances to that time.
    pub(crate) fn advance(&mut self, until: u64, topics: &Topics) -> Option<Next<E>> {
        loop {
            let event_at = self.queue.keys().next().map(|(at, _)| *at);
            let deadline = self.coordinator.next_deadline();
            let Some(next) = event_at.into_iter().chain(deadline).min().filter(|at| *at <= until)
            else {
                self.now = until;
                return None;
            };
            self.now = self.now.max(next);
            if deadline == Some(next) {
                self.coordinator.on_time(self.time(), topics);
                return Some(Next::Timer);
            }
            match self.queue.pop_first()?.1 {
                Queued::Event(event) => return Some(Next::Event(event)),
                Queued::Durable { end, log_number } if log_number == self.log_number => {
                    self.durable = self.durable.max(end);
                    return Some(Next::Durable);
                }
                Queued::Durable { .. } => {}
            }
        }
    }

    /// Restarts the coordinator from the durable records and a random number of later ones.
    pub(crate) fn crash(&mut self, topics: &Topics) {
        self.life += 1;
        self.log_number += 1;
        self.durable += self.below((self.log.len() - self.durable) as u64 + 1) as usize;
        self.log.truncate(self.durable);
        self.held.clear();
        self.coordinator = new_coordinator(&self.consumer_config, self.random);
        for record in &self.log {
            let read = read_record(&record.key, record.value.as_deref());
            self.coordinator.replay(read.expect("the coordinator can read its own records"), None);
        }
        self.coordinator.on_loaded(self.time(), topics);
    }

    /// Replaces the log with the live records. Returns false if the log is not durable yet.
    pub(crate) fn compact(&mut self) -> bool {
        if self.durable < self.log.len() {
            return false;
        }
        assert!(self.held.is_empty(), "no response waits for a durable log");
        self.log_number += 1;
        let ids: Vec<String> = self.coordinator.group_ids().map(str::to_owned).collect();
        self.log = ids.iter().flat_map(|id| self.coordinator.records_of(id)).collect();
        self.durable = self.log.len();
        true
    }

    /// Appends the coordinator's new records to the log, and holds its responses until those
    /// records are durable. `direct` is the immediate response to the current request, if there is
    /// one.
    pub(crate) fn take_effects(
        &mut self,
        wrap: fn(DelayedResponse) -> R,
        direct: Option<(usize, u64, R)>,
    ) {
        let effects = self.coordinator.take_effects();
        let has_records = !effects.records.is_empty();
        self.log.extend(effects.records);
        let (end, log_number) = (self.log.len(), self.log_number);
        for (Ticket(ticket), response) in effects.responses {
            let (member, request) = (ticket >> REQUEST_BITS, ticket & ((1 << REQUEST_BITS) - 1));
            self.held.push_back((end, member as usize, request, wrap(response)));
        }
        self.held
            .extend(direct.map(|(member, request, response)| (end, member, request, response)));
        if has_records {
            let key = (self.now + 1 + self.below(30), self.number());
            self.queue.insert(key, Queued::Durable { end, log_number });
        }
    }

    /// Takes the oldest response whose records are durable, with its member and its request.
    pub(crate) fn release(&mut self) -> Option<(usize, u64, R)> {
        self.held.front().filter(|(end, ..)| *end <= self.durable)?;
        self.held.pop_front().map(|(_, member, request, response)| (member, request, response))
    }
}
