//! Incremental fetch sessions of consumers (KIP-227).
//!
//! The broker expands an incremental request into one that lists the session's *active* partitions,
//! serves it, and omits unchanged partitions from the response. In a large session, a partition that
//! has no records for the consumer is skipped until the client lists it or it notifies the session.
//!
//! A session lives on the shard of its connection, and moves with it. A client that reconnects to
//! another shard starts a new session.

use crate::fetch::pending_requests::Token;
use crate::network::slots::{Slot, Slots};
use metadata::image::MetadataImage;
use model::limits::TOPIC_NAME_BYTES_MAX;
use model::{ErrorCode, LeaderEpoch, TopicId, TopicPartition, TopicRef};
use runtime::clock::{self, Nanos};
use runtime::random;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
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
/// Reading this number of partitions costs less than their notifications would.
const SMALL_PARTITIONS: usize = 32;
/// The interval at which a session reads its idle partitions too, to report their log start offsets.
pub(crate) const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(10);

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
    /// The client has removed the partition. The entry stays for a while, because the Java consumer
    /// removes each partition whose records it has buffered, and soon adds it again.
    is_forgotten: bool,
    /// Whether `Session::active` has the partition.
    is_active: bool,
    /// Set if the partition has changed since the current fetch listed its partitions.
    has_update: bool,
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
            is_active: false,
            has_update: false,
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
    /// The number of those that are forgotten.
    forgotten: usize,
    /// The indexes of the partitions that are not idle. The current fetch reads the first
    /// `read_count` of them, in this order.
    active: Vec<u32>,
    read_count: usize,
    /// The index of the partition that the next fetch reads first. It rotates, so that the response
    /// size limit starves no partition. See `Served`.
    first: u32,
    /// Whether the response includes each partition that the current fetch reads.
    included: Vec<bool>,
    /// The token of the current request, while it waits.
    waiting: Option<Token>,
    next_full_scan_at: Nanos,
    /// The metadata at the last full scan.
    image: Weak<MetadataImage>,
    _slot: Slot,
}

impl Session {
    fn find(&self, topic: TopicRef<'_>, partition: i32) -> Option<usize> {
        self.partitions.binary_search_by(|p| p.place(topic, partition)).ok()
    }

    fn activate(&mut self, at: usize) {
        let known = &mut self.partitions[at];
        known.has_update = true;
        if !known.is_forgotten && !std::mem::replace(&mut known.is_active, true) {
            self.active.push(at as u32);
        }
    }

    fn has_idle_partitions(&self) -> bool {
        self.partitions.len() > SMALL_PARTITIONS
    }

    /// Whether `fetch` is the session's latest request. An earlier one may wait on a dead connection.
    fn is_at(&self, fetch: &FetchRequest<'_>) -> bool {
        self.epoch == next_session_epoch(fetch.session_epoch)
    }

    /// Updates a partition's fetch parameters, or adds the partition to `new`.
    fn set(&mut self, requested: FetchPartition<'_>, new: &mut Vec<SessionPartition>) {
        let Some(at) = self.find(requested.topic, requested.partition) else {
            return new.push(SessionPartition::new(requested));
        };
        let known = &mut self.partitions[at];
        if std::mem::take(&mut known.is_forgotten) {
            (known.reported, self.forgotten) = (None, self.forgotten - 1);
        }
        known.current_leader_epoch = requested.current_leader_epoch;
        known.fetch_offset = requested.fetch_offset;
        known.partition_max_bytes = requested.partition_max_bytes;
        self.activate(at);
    }

    /// Adds the new partitions, and drops the forgotten ones if the session changes anyway or they are
    /// many. Among duplicates, the last entry applies.
    fn apply_changes(&mut self, mut new: Vec<SessionPartition>) {
        if new.is_empty() && self.forgotten <= self.partitions.len() / 2 {
            return;
        }
        self.partitions.retain(|partition| !partition.is_forgotten);
        self.partitions.append(&mut new);
        self.partitions.sort_by(|a, b| a.place(b.topic.as_ref(), b.partition));
        self.partitions.dedup_by(|later, earlier| {
            let same = later.topic == earlier.topic && later.partition == earlier.partition;
            if same {
                std::mem::swap(later, earlier);
            }
            same
        });
        self.partitions.iter_mut().for_each(|partition| partition.is_active = false);
        self.active.clear();
        (self.forgotten, self.next_full_scan_at) = (0, Nanos(0));
    }

    fn forget(&mut self, topic: TopicRef<'_>, partition: i32) {
        if let Some(at) = self.find(topic, partition) {
            let was_known = !std::mem::replace(&mut self.partitions[at].is_forgotten, true);
            self.forgotten += usize::from(was_known);
        }
    }

    /// Chooses the partitions that the current fetch reads, and their order.
    fn plan(&mut self, image: &Arc<MetadataImage>, now: Nanos) {
        // New metadata may delete a topic, revoke an ACL or change a leader epoch.
        if now >= self.next_full_scan_at || self.image.as_ptr() != Arc::as_ptr(image) {
            (self.next_full_scan_at, self.image) =
                (now + FULL_SCAN_INTERVAL, Arc::downgrade(image));
            (0..self.partitions.len()).for_each(|at| self.activate(at));
        }
        self.active.retain(|at| {
            let known = &mut self.partitions[*at as usize];
            (known.has_update, known.is_active) = (false, !known.is_forgotten);
            known.is_active
        });
        self.active.sort_unstable_by_key(|at| at.wrapping_sub(self.first));
        (self.read_count, self.waiting) = (self.active.len(), None);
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
    pub(crate) fn take_over(&self, SessionHandover(id, mut session): SessionHandover) {
        // The idle partitions would notify the previous shard.
        (session.next_full_scan_at, session.waiting) = (Nanos(0), None);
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

    /// Encodes the request that the broker serves for an incremental one. Returns whether its idle
    /// partitions must notify the session.
    pub(crate) fn put_request(
        &self,
        out: &mut Vec<u8>,
        fetch: &FetchRequest<'_>,
        image: &Arc<MetadataImage>,
    ) -> bool {
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(&fetch.session_id).expect("the caller has just used it");
        session.plan(image, clock::now());
        let read = session.active.iter().map(|at| session.partitions[*at as usize].to_request());
        put_full_request(out, fetch.version, fetch, read);
        session.has_idle_partitions()
    }

    /// Makes a session read an idle partition again, because the partition has changed. Returns the
    /// session's waiting fetch, if its list of partitions must be rebuilt.
    pub(crate) fn on_partition_update(
        &self,
        id: i32,
        changed: TopicPartition,
        image: impl FnOnce() -> Arc<MetadataImage>,
    ) -> Option<Token> {
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(&id)?;
        let image = (!session.uses_ids).then(image);
        let topic = image.as_ref().map_or(Some(TopicRef::Id(changed.topic_id)), |image| {
            Some(TopicRef::Name(&image.by_id.get(&changed.topic_id)?.name))
        });
        match topic {
            Some(topic) => session.activate(session.find(topic, changed.partition.0)?),
            None => (0..session.partitions.len()).for_each(|at| session.activate(at)),
        }
        session.waiting.take_if(|_| session.active.len() > session.read_count)
    }

    /// Registers a fetch as waiting in its session. Returns false if the fetch omits a partition that
    /// has changed, so that its list of partitions must be rebuilt instead.
    pub(crate) fn may_wait(&self, fetch: &FetchRequest<'_>, token: Token) -> bool {
        let mut sessions = self.sessions.borrow_mut();
        sessions.get_mut(&fetch.session_id).filter(|it| it.is_at(fetch)).is_none_or(|session| {
            (session.waiting, session.last_used) = (Some(token), clock::now());
            session.active.len() == session.read_count
        })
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
            forgotten: 0,
            active: Vec::new(),
            read_count: 0,
            first: 0,
            included: Vec::new(),
            waiting: None,
            next_full_scan_at: Nanos(0),
            image: Weak::new(),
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

    /// Selects the partitions that an incremental response includes, and passes one flag per result
    /// to `with`. Returns false if the session is gone or has moved on.
    pub(crate) fn filter_response(
        &self,
        fetch: &FetchRequest<'_>,
        results: impl Iterator<Item = FetchResult>,
        with: impl FnOnce(&[bool]),
    ) -> bool {
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(&fetch.session_id);
        let is_current =
            |it: &&mut Session| it.is_at(fetch) && it.read_count == fetch.partition_count;
        let Some(session) = session.filter(is_current) else { return false };
        session.included.clear();
        let (mut served, may_idle) = (Served::default(), session.has_idle_partitions());
        for (turn, (at, result)) in session.active.iter().zip(results).enumerate() {
            let known = &mut session.partitions[*at as usize];
            let now = (result.error == ErrorCode::None)
                .then_some((result.high_watermark, result.log_start_offset));
            let must_include = !result.may_have_records() || result.records_bytes > 0;
            session.included.push(must_include || now != known.reported);
            served.note(turn, &result);
            known.reported = now;
            let is_idle = !must_include && result.high_watermark == known.fetch_offset;
            known.is_active = !(may_idle && is_idle) || known.has_update;
        }
        if let Some(turn) = served.last {
            session.first = session.active[turn] + 1;
        }
        session.active.retain(|at| session.partitions[*at as usize].is_active);
        (session.read_count, session.waiting) = (0, None);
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

    const LIMITS: FetchLimits = FetchLimits {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: 9,
        partition_max_bytes: 9,
        read_committed: false,
    };

    fn with(records_bytes: usize) -> FetchResult {
        FetchResult { records_bytes, high_watermark: 0, ..FetchResult::refused(ErrorCode::None) }
    }

    fn create(sessions: &FetchSessions, partitions: usize) -> i32 {
        let (topic, mut sent) = (TopicRef::Id(TopicId([7; 16])), Vec::new());
        let send = |partition| {
            FetchPartition::of_consumer(topic, FetchPosition { partition, offset: 0 }, 9)
        };
        put_partitions_request(&mut sent, 17, LIMITS, None, (0..partitions as i32).map(send));
        let fetch = FetchRequest::read(Reader::new(&sent), 17).unwrap();
        sessions.create(&fetch, 17, std::iter::repeat(with(0)))
    }

    fn with_sessions(body: impl AsyncFnOnce(FetchSessions)) {
        let simulation = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        simulation.block_on(body(FetchSessions::new(0, Slots::new(100)))).unwrap();
    }

    /// Serves an incremental fetch without changes, and returns the partitions that it reads.
    /// `result` is called with each, before the response.
    fn fetch(
        sessions: &FetchSessions,
        id: i32,
        image: &Arc<MetadataImage>,
        result: impl Fn(i32) -> usize,
    ) -> Vec<i32> {
        let (mut sent, mut out) = (Vec::new(), Vec::new());
        put_partitions_request(&mut sent, 17, LIMITS, None, std::iter::empty());
        let mut fetch = FetchRequest::read(Reader::new(&sent), 17).unwrap();
        (fetch.session_id, fetch.session_epoch) = (id, sessions.sessions.borrow()[&id].epoch);
        assert_eq!(sessions.begin(&fetch, 17), Ok(SessionRole::Consumer(id)));
        sessions.put_request(&mut out, &fetch, image);
        let full = FetchRequest::read(Reader::new(&out), 17).unwrap();
        let read = Vec::from_iter(full.partitions().map(|requested| requested.partition));
        let results = Vec::from_iter(read.iter().map(|partition| with(result(*partition))));
        assert!(sessions.filter_response(&full, results.into_iter(), |_| ()));
        read
    }

    #[test]
    fn partition_skipped_between_two_served_ones_is_served_first_next_time() {
        with_sessions(async |sessions| {
            let (id, image) = (create(&sessions, 5), Arc::default());
            fetch(&sessions, id, &image, |partition| [0, 9, 9, 0, 9][partition as usize]);
            assert_eq!(fetch(&sessions, id, &image, |_| 0), [3, 4, 0, 1, 2]);
        });
    }

    #[test]
    fn idle_partition_is_read_again_only_after_a_change_even_during_a_fetch() {
        with_sessions(async |sessions| {
            let (id, image) = (create(&sessions, 100), Arc::default());
            let change = |partition| {
                let (topic_id, partition) = (TopicId([7; 16]), model::PartitionIndex(partition));
                sessions.on_partition_update(
                    id,
                    TopicPartition { topic_id, partition },
                    Arc::default,
                );
                0
            };
            assert_eq!(fetch(&sessions, id, &image, |_| change(5)).len(), 100);
            change(70);
            assert_eq!(fetch(&sessions, id, &image, |_| 0), [5, 70]);
            assert!(fetch(&sessions, id, &image, |_| 0).is_empty());
            timer::sleep(FULL_SCAN_INTERVAL).await;
            assert_eq!(fetch(&sessions, id, &image, |_| 0).len(), 100);
            assert_eq!(fetch(&sessions, id, &Arc::default(), |_| 0).len(), 100);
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
