//! Incremental fetch sessions of consumers (KIP-227).
//!
//! The broker expands an incremental request into a full one, serves it, and omits unchanged
//! partitions from the response. A session lives on the shard of its connection, and moves with it.
//! A client that reconnects to another shard starts a new session.

use crate::network::slots::{Slot, Slots};
use model::limits::TOPIC_NAME_BYTES_MAX;
use model::{ErrorCode, LeaderEpoch, TopicId, TopicRef};
use runtime::clock::{self, Nanos};
use runtime::random;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use wire::fetch::{
    FINAL_EPOCH, FetchPartition, FetchPosition, FetchRequest, FetchResult, next_session_epoch,
    put_full_request,
};

/// A session that was used within this time is not evicted (Kafka's
/// `min.incremental.fetch.session.eviction.ms`).
const EVICTION_AGE: Duration = Duration::from_secs(120);
/// The maximum number of partitions in one session, and in all sessions of a shard. Each takes
/// about 100 bytes.
const PARTITIONS_MAX: usize = 100_000;
pub(crate) const SHARD_PARTITIONS_MAX: usize = 1_000_000;

/// A topic's name or ID, whichever the session's client uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TopicKey {
    Name(Box<str>),
    Id(TopicId),
}

impl TopicKey {
    fn of(topic: TopicRef<'_>) -> Self {
        match topic {
            TopicRef::Name(name) => Self::Name(name.into()),
            TopicRef::Id(id) => Self::Id(id),
        }
    }

    fn as_ref(&self) -> TopicRef<'_> {
        match self {
            Self::Name(name) => TopicRef::Name(name),
            Self::Id(id) => TopicRef::Id(*id),
        }
    }
}

struct SessionPartition {
    topic: TopicKey,
    partition: i32,
    current_leader_epoch: Option<LeaderEpoch>,
    fetch_offset: i64,
    partition_max_bytes: i32,
    /// The high watermark and log start offset that the client last received. It is `None` at first
    /// and after an error.
    reported: Option<(i64, i64)>,
    /// The current request has removed the partition. `apply_changes` drops it, unless the request
    /// adds it again.
    is_forgotten: bool,
}

impl SessionPartition {
    fn new(requested: FetchPartition<'_>) -> Self {
        Self {
            topic: TopicKey::of(requested.topic),
            partition: requested.partition,
            current_leader_epoch: requested.current_leader_epoch,
            fetch_offset: requested.fetch_offset,
            partition_max_bytes: requested.partition_max_bytes,
            reported: None,
            is_forgotten: false,
        }
    }

    fn place(&self, topic: TopicRef<'_>, partition: i32) -> Ordering {
        self.topic.as_ref().cmp(&topic).then(self.partition.cmp(&partition))
    }

    fn to_request(&self) -> FetchPartition<'_> {
        let request = FetchPosition { partition: self.partition, offset: self.fetch_offset };
        FetchPartition {
            current_leader_epoch: self.current_leader_epoch,
            ..FetchPartition::of_consumer(self.topic.as_ref(), request, self.partition_max_bytes)
        }
    }
}

struct Session {
    /// The expected epoch of the next request.
    epoch: i32,
    uses_ids: bool,
    last_used: Nanos,
    /// Sorted by topic and partition.
    partitions: Vec<SessionPartition>,
    /// The index of the partition that the next fetch reads first. It rotates, so that the response
    /// size limit starves no partition. See `Served`.
    first: usize,
    /// Whether the response includes each partition of the session, in the order in which the
    /// current fetch reads them.
    included: Vec<bool>,
    _slot: Slot,
}

impl Session {
    /// Updates a partition's fetch parameters, or adds the partition to `new`.
    fn set(&mut self, requested: FetchPartition<'_>, new: &mut Vec<SessionPartition>) {
        let place =
            self.partitions.binary_search_by(|p| p.place(requested.topic, requested.partition));
        match place {
            Ok(at) if self.partitions[at].is_forgotten => {
                self.partitions[at] = SessionPartition::new(requested);
            }
            Ok(at) => {
                let known = &mut self.partitions[at];
                known.current_leader_epoch = requested.current_leader_epoch;
                known.fetch_offset = requested.fetch_offset;
                known.partition_max_bytes = requested.partition_max_bytes;
            }
            Err(_) => new.push(SessionPartition::new(requested)),
        }
    }

    /// Removes the forgotten partitions and adds the new ones. Among duplicates, the last entry
    /// applies.
    fn apply_changes(&mut self, mut new: Vec<SessionPartition>) {
        self.partitions.retain(|partition| !partition.is_forgotten);
        if !new.is_empty() {
            self.partitions.append(&mut new);
            self.partitions.sort_by(|a, b| a.place(b.topic.as_ref(), b.partition));
            self.partitions.dedup_by(|later, earlier| {
                let same = later.topic == earlier.topic && later.partition == earlier.partition;
                if same {
                    std::mem::swap(later, earlier);
                }
                same
            });
        }
    }

    fn forget(&mut self, topic: TopicRef<'_>, partition: i32) {
        if let Ok(at) = self.partitions.binary_search_by(|p| p.place(topic, partition)) {
            self.partitions[at].is_forgotten = true;
        }
    }
}

/// Whether all topic names have a legal length. A session stores the name once per partition, so
/// longer names could exhaust memory.
fn names_are_short(fetch: &FetchRequest<'_>) -> bool {
    fetch.partitions().all(|requested| match requested.topic {
        TopicRef::Name(name) => name.len() <= TOPIC_NAME_BYTES_MAX,
        TopicRef::Id(_) => true,
    })
}

/// The total number of partitions in all sessions.
fn held(sessions: &BTreeMap<i32, Session>) -> usize {
    sessions.values().map(|session| session.partitions.len()).sum()
}

/// Tracks the first run of consecutive partitions that returned records in a fetch response. The
/// session's next response starts after that run. Starting after the last partition with records
/// could starve one in between that did not fit.
#[derive(Default)]
pub(crate) struct Served {
    pub(crate) last: Option<usize>,
}

impl Served {
    pub(crate) fn note(&mut self, turn: usize, result: &FetchResult) {
        if result.records_bytes > 0 && self.last.is_none_or(|last| last + 1 == turn) {
            self.last = Some(turn);
        }
    }
}

/// The role of a fetch request in its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionRole {
    /// The request has no session, so the response lists every partition.
    Sessionless,
    /// The request opens a new session.
    New,
    /// The request continues the consumer session with this ID.
    Consumer(i32),
    /// The request belongs to the follower session with this ID in `ReplicaSessions`.
    Replica(i32),
}

/// A session that moves to another shard with its connection.
pub(crate) struct SessionHandover(i32, Session);

/// The consumer fetch sessions of one shard's connections.
pub(crate) struct FetchSessions {
    shard: usize,
    slots: Arc<Slots>,
    sessions: RefCell<BTreeMap<i32, Session>>,
}

impl FetchSessions {
    pub(crate) fn new(shard: usize, slots: Arc<Slots>) -> Self {
        Self { shard, slots, sessions: RefCell::default() }
    }

    pub(crate) fn hand_over(&self, id: i32) -> Option<SessionHandover> {
        self.sessions.borrow_mut().remove(&id).map(|session| SessionHandover(id, session))
    }

    /// Adopts a fetch session that has moved here with its connection from another shard. The
    /// session is dropped if it does not fit or its ID is in use here, and the client then gets an
    /// error for an unknown or outdated session.
    pub(crate) fn take_over(&self, SessionHandover(id, session): SessionHandover) {
        let mut sessions = self.sessions.borrow_mut();
        if held(&sessions) + session.partitions.len() <= SHARD_PARTITIONS_MAX {
            sessions.entry(id).or_insert(session);
        }
    }

    /// Evicts this shard's unused fetch sessions if the broker has reached its limit of sessions.
    /// Every shard does so periodically, because a shard that needs room for a session cannot evict
    /// those of another.
    pub(crate) fn evict_if_slots_are_taken(&self) {
        if self.slots.are_all_taken() {
            let now = clock::now();
            self.sessions.borrow_mut().retain(|_, session| now < session.last_used + EVICTION_AGE);
        }
    }

    /// Determines whether a fetch has no session, opens one or continues one, and applies its
    /// partition changes to a session that it continues.
    pub(crate) fn begin(
        &self,
        fetch: &FetchRequest<'_>,
        version: i16,
    ) -> Result<SessionRole, ErrorCode> {
        let mut sessions = self.sessions.borrow_mut();
        match (fetch.session_id, fetch.session_epoch) {
            (0, FINAL_EPOCH) => Ok(SessionRole::Sessionless),
            (0, 0) => Ok(SessionRole::New),
            (0, _) => Err(ErrorCode::FetchSessionIdNotFound),
            (id, epoch) => {
                let Some(session) = sessions.get_mut(&id) else {
                    // A request that opens or closes a session does not need the old one.
                    return match epoch {
                        0 => Ok(SessionRole::New),
                        FINAL_EPOCH => Ok(SessionRole::Sessionless),
                        _ => Err(ErrorCode::FetchSessionIdNotFound),
                    };
                };
                if epoch <= 0 {
                    sessions.remove(&id);
                    return Ok(if epoch == 0 {
                        SessionRole::New
                    } else {
                        SessionRole::Sessionless
                    });
                }
                if epoch != session.epoch {
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                if session.uses_ids != (version >= 13) {
                    return Err(ErrorCode::FetchSessionTopicIdError);
                }
                if !names_are_short(fetch) {
                    sessions.remove(&id);
                    return Err(ErrorCode::FetchSessionIdNotFound);
                }
                session.epoch = next_session_epoch(epoch);
                session.last_used = clock::now();
                let before = session.partitions.len();
                fetch.forgotten(|topic, partition| session.forget(topic, partition));
                let mut new = Vec::new();
                fetch.partitions().for_each(|requested| session.set(requested, &mut new));
                session.apply_changes(new);
                let now = session.partitions.len();
                if now > before && (now > PARTITIONS_MAX || held(&sessions) > SHARD_PARTITIONS_MAX)
                {
                    // The client falls back to a full fetch.
                    sessions.remove(&id);
                    return Err(ErrorCode::FetchSessionIdNotFound);
                }
                Ok(SessionRole::Consumer(id))
            }
        }
    }

    /// Encodes the full request that an incremental request stands for.
    pub(crate) fn put_full_request(
        &self,
        out: &mut Vec<u8>,
        version: i16,
        id: i32,
        fetch: &FetchRequest<'_>,
    ) {
        let sessions = self.sessions.borrow();
        let session = sessions.get(&id).expect("`begin` has just found the session");
        let (back, front) =
            session.partitions.split_at(session.first.min(session.partitions.len()));
        let order = front.iter().chain(back).map(SessionPartition::to_request);
        put_full_request(out, version, fetch, order);
    }

    /// Creates a session from a full fetch and its results. Returns the session ID, or 0 if no
    /// session can be created.
    pub(crate) fn create(
        &self,
        fetch: &FetchRequest<'_>,
        version: i16,
        results: impl Iterator<Item = FetchResult>,
    ) -> i32 {
        self.evict_if_slots_are_taken();
        let mut sessions = self.sessions.borrow_mut();
        let partitions = fetch.partition_count;
        if held(&sessions) + partitions > SHARD_PARTITIONS_MAX {
            sessions.retain(|_, session| clock::now() < session.last_used + EVICTION_AGE);
        }
        let fits =
            partitions <= PARTITIONS_MAX && held(&sessions) + partitions <= SHARD_PARTITIONS_MAX;
        if partitions == 0 || !fits || !names_are_short(fetch) {
            return 0;
        }
        let Some(slot) = self.slots.take() else { return 0 };
        let mut session = Session {
            epoch: 1,
            uses_ids: version >= 13,
            last_used: clock::now(),
            partitions: Vec::new(),
            first: 0,
            included: Vec::new(),
            _slot: slot,
        };
        for (requested, result) in fetch.partitions().zip(results) {
            let mut partition = SessionPartition::new(requested);
            if result.error == ErrorCode::None {
                partition.reported = Some((result.high_watermark, result.log_start_offset));
            }
            session.partitions.push(partition);
        }
        session.partitions.sort_by(|a, b| a.place(b.topic.as_ref(), b.partition));
        session.partitions.dedup_by(|a, b| a.topic == b.topic && a.partition == b.partition);
        let id = loop {
            // The ID contains the shard number, so that no two shards issue the same ID.
            let id = (random::seed() & 0x007f_ffff) as i32 * 256 + (self.shard & 0xff) as i32;
            if id != 0 && !sessions.contains_key(&id) {
                break id;
            }
        };
        sessions.insert(id, session);
        id
    }

    /// Selects the partitions that an incremental response includes, and passes one flag per
    /// partition of the session, in the order of `results`, to `with`. Returns false if the session
    /// is gone or no longer matches the results.
    pub(crate) fn filter_response(
        &self,
        id: i32,
        results: impl Iterator<Item = FetchResult>,
        with: impl FnOnce(&[bool]),
    ) -> bool {
        let mut sessions = self.sessions.borrow_mut();
        let Some(session) = sessions.get_mut(&id) else { return false };
        let count = session.partitions.len();
        let first = session.first.min(count);
        session.included.clear();
        let mut served = Served::default();
        for (turn, result) in results.enumerate() {
            let Some(known) = session.partitions.get_mut((first + turn) % count.max(1)) else {
                return false;
            };
            let now = (result.error == ErrorCode::None)
                .then_some((result.high_watermark, result.log_start_offset));
            let must_include = !result.may_have_records() || result.records_bytes > 0;
            let is_included = must_include || now != known.reported;
            served.note(turn, &result);
            known.reported = now;
            session.included.push(is_included);
        }
        if session.included.len() != count {
            return false;
        }
        if let Some(turn) = served.last {
            session.first = (first + turn + 1) % count;
        }
        with(&session.included);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, timer};
    use wire::fetch::{FetchLimits, put_partitions_request};
    use wire::primitives::Reader;

    fn with(records_bytes: usize) -> FetchResult {
        FetchResult { records_bytes, ..FetchResult::refused(ErrorCode::None) }
    }

    fn create(sessions: &FetchSessions, partitions: usize) -> i32 {
        let (topic, mut sent) = (TopicRef::Id(TopicId([7; 16])), Vec::new());
        let send = |partition| {
            FetchPartition::of_consumer(topic, FetchPosition { partition, offset: 0 }, 9)
        };
        let limits = FetchLimits {
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes: 9,
            partition_max_bytes: 9,
            read_committed: false,
        };
        put_partitions_request(&mut sent, 17, limits, None, (0..partitions as i32).map(send));
        let fetch = FetchRequest::read(Reader::new(&sent), 17).unwrap();
        sessions.create(&fetch, 17, std::iter::repeat(with(0)))
    }

    fn with_sessions(body: impl AsyncFnOnce(FetchSessions)) {
        let simulation = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        simulation.block_on(body(FetchSessions::new(0, Slots::new(100)))).unwrap();
    }

    #[test]
    fn partition_skipped_between_two_served_ones_is_served_first_next_time() {
        with_sessions(async |sessions| {
            let id = create(&sessions, 5);
            assert!(sessions.filter_response(id, [0, 9, 9, 0, 9].into_iter().map(with), |_| ()));
            assert_eq!(sessions.sessions.borrow()[&id].first, 3);
        });
    }

    #[test]
    fn one_shard_can_fill_the_fetch_session_limit_and_evicts_idle_sessions_for_other_shards() {
        with_sessions(async |sessions| {
            let other = FetchSessions::new(1, Arc::clone(&sessions.slots));
            assert!((0..100).all(|_| create(&sessions, 1) != 0));
            sessions.evict_if_slots_are_taken();
            assert_eq!((create(&sessions, 1), create(&other, 1)), (0, 0));
            timer::sleep(EVICTION_AGE).await;
            sessions.evict_if_slots_are_taken();
            assert_ne!(create(&other, 1), 0);
        });
    }

    #[test]
    fn idle_sessions_are_evicted_at_the_partition_limit() {
        with_sessions(async |sessions| {
            while create(&sessions, PARTITIONS_MAX) != 0 {}
            assert_eq!(create(&sessions, 1), 0);
            timer::sleep(EVICTION_AGE).await;
            assert_ne!(create(&sessions, 1), 0);
        });
    }
}
