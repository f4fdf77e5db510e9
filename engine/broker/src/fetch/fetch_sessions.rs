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
    FINAL_EPOCH, FetchAsk, FetchPartition, FetchRequest, FetchResult, next_session_epoch,
    put_full_request,
};

/// A session that was used within this time is not thrown out for a new one (Kafka's
/// `min.incremental.fetch.session.eviction.ms`).
const KEPT_FOR: Duration = Duration::from_secs(120);
/// Most partitions of one session, and of all sessions of a shard: what clients may hold in memory
/// (about 100 bytes each) is bounded.
const PARTITIONS_MAX: usize = 100_000;
pub(crate) const PARTITIONS_OF_ALL_MAX: usize = 1_000_000;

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
    /// The HighWatermark and the log's start that the client was last told, unless that was an error.
    told: Option<(i64, i64)>,
    /// The client does not want it any more; it goes when all that the request names was looked at.
    is_forgotten: bool,
}

impl SessionPartition {
    fn new(asked: FetchPartition<'_>) -> Self {
        Self {
            topic: TopicKey::of(asked.topic),
            partition: asked.partition,
            current_leader_epoch: asked.current_leader_epoch,
            fetch_offset: asked.fetch_offset,
            partition_max_bytes: asked.partition_max_bytes,
            told: None,
            is_forgotten: false,
        }
    }

    fn place(&self, topic: TopicRef<'_>, partition: i32) -> Ordering {
        self.topic.as_ref().cmp(&topic).then(self.partition.cmp(&partition))
    }

    fn asked(&self) -> FetchPartition<'_> {
        let ask = FetchAsk { partition: self.partition, offset: self.fetch_offset };
        FetchPartition {
            current_leader_epoch: self.current_leader_epoch,
            ..FetchPartition::of_consumer(self.topic.as_ref(), ask, self.partition_max_bytes)
        }
    }
}

struct Session {
    /// The epoch of the next request.
    epoch: i32,
    uses_ids: bool,
    last_used: Nanos,
    /// By topic and partition.
    partitions: Vec<SessionPartition>,
    /// The partition that is served first: see `Served`.
    first: usize,
    /// Whether each partition of the last request is told, in that request's order.
    told: Vec<bool>,
    _slot: Slot,
}

impl Session {
    /// Changes what a request asks of a partition, or notes it among the new ones.
    fn set(&mut self, asked: FetchPartition<'_>, new: &mut Vec<SessionPartition>) {
        let place = self.partitions.binary_search_by(|p| p.place(asked.topic, asked.partition));
        match place {
            Ok(at) if self.partitions[at].is_forgotten => {
                self.partitions[at] = SessionPartition::new(asked);
            }
            Ok(at) => {
                let known = &mut self.partitions[at];
                known.current_leader_epoch = asked.current_leader_epoch;
                known.fetch_offset = asked.fetch_offset;
                known.partition_max_bytes = asked.partition_max_bytes;
            }
            Err(_) => new.push(SessionPartition::new(asked)),
        }
    }

    /// Lets go of what was forgotten and takes in what is new, of which the last mention counts.
    fn settle(&mut self, mut new: Vec<SessionPartition>) {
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

/// Whether every name is one that a topic may have: longer ones would be kept for each of their partitions.
fn names_are_short(fetch: &FetchRequest<'_>) -> bool {
    fetch.partitions().all(|asked| match asked.topic {
        TopicRef::Name(name) => name.len() <= TOPIC_NAME_BYTES_MAX,
        TopicRef::Id(_) => true,
    })
}

/// Partitions that all sessions hold together.
fn held(sessions: &BTreeMap<i32, Session>) -> usize {
    sessions.values().map(|session| session.partitions.len()).sum()
}

/// The first consecutive partitions that returned records in a response. The next response starts
/// after them. Starting after the last served partition could starve one in between that did not
/// fit.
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
pub(crate) enum Part {
    /// No session: everything asked for is answered.
    Sessionless,
    /// It asks for a new session.
    New,
    /// It goes on with this one.
    Goes(i32),
    /// It is a follower's, in this one of `ReplicaSessions`.
    Copies(i32),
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

    /// If the ID is in use here, the client is told that its session is unknown or out of date.
    pub(crate) fn take_over(&self, SessionHandover(id, session): SessionHandover) {
        let mut sessions = self.sessions.borrow_mut();
        if held(&sessions) + session.partitions.len() <= PARTITIONS_OF_ALL_MAX {
            sessions.entry(id).or_insert(session);
        }
    }

    /// Evicts the unused sessions if the broker has no free slot. Every shard does so periodically,
    /// because a shard that needs a slot cannot evict the sessions of another.
    pub(crate) fn evict_if_slots_are_taken(&self) {
        if self.slots.are_all_taken() {
            let now = clock::now();
            self.sessions.borrow_mut().retain(|_, session| now < session.last_used + KEPT_FOR);
        }
    }

    /// Finds out what the request is to its session, and brings that up to date.
    pub(crate) fn begin(&self, fetch: &FetchRequest<'_>, version: i16) -> Result<Part, ErrorCode> {
        let mut sessions = self.sessions.borrow_mut();
        match (fetch.session_id, fetch.session_epoch) {
            (0, FINAL_EPOCH) => Ok(Part::Sessionless),
            (0, 0) => Ok(Part::New),
            (0, _) => Err(ErrorCode::FetchSessionIdNotFound),
            (id, epoch) => {
                let Some(session) = sessions.get_mut(&id) else {
                    // Beginning anew or ending needs no old session.
                    return match epoch {
                        0 => Ok(Part::New),
                        FINAL_EPOCH => Ok(Part::Sessionless),
                        _ => Err(ErrorCode::FetchSessionIdNotFound),
                    };
                };
                if epoch <= 0 {
                    sessions.remove(&id);
                    return Ok(if epoch == 0 { Part::New } else { Part::Sessionless });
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
                fetch.partitions().for_each(|asked| session.set(asked, &mut new));
                session.settle(new);
                let now = session.partitions.len();
                if now > before && (now > PARTITIONS_MAX || held(&sessions) > PARTITIONS_OF_ALL_MAX)
                {
                    // The client asks in full from now on, or for less.
                    sessions.remove(&id);
                    return Err(ErrorCode::FetchSessionIdNotFound);
                }
                Ok(Part::Goes(id))
            }
        }
    }

    /// Writes the full request that a session's incremental one stands for.
    pub(crate) fn put_full_request(
        &self,
        out: &mut Vec<u8>,
        version: i16,
        id: i32,
        fetch: &FetchRequest<'_>,
    ) {
        let sessions = self.sessions.borrow();
        let session = sessions.get(&id).expect("begun just now");
        let (back, front) =
            session.partitions.split_at(session.first.min(session.partitions.len()));
        let order = front.iter().chain(back).map(SessionPartition::asked);
        put_full_request(out, version, fetch, order);
    }

    /// Makes a session that has been answered in full, if there is room. Returns its id, or 0.
    pub(crate) fn create(
        &self,
        fetch: &FetchRequest<'_>,
        version: i16,
        results: impl Iterator<Item = FetchResult>,
    ) -> i32 {
        self.evict_if_slots_are_taken();
        let mut sessions = self.sessions.borrow_mut();
        let partitions = fetch.partitions().count();
        if held(&sessions) + partitions > PARTITIONS_OF_ALL_MAX {
            sessions.retain(|_, session| clock::now() < session.last_used + KEPT_FOR);
        }
        let fits =
            partitions <= PARTITIONS_MAX && held(&sessions) + partitions <= PARTITIONS_OF_ALL_MAX;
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
            told: Vec::new(),
            _slot: slot,
        };
        for (asked, result) in fetch.partitions().zip(results) {
            let mut partition = SessionPartition::new(asked);
            if result.error == ErrorCode::None {
                partition.told = Some((result.high_watermark, result.log_start_offset));
            }
            session.partitions.push(partition);
        }
        session.partitions.sort_by(|a, b| a.place(b.topic.as_ref(), b.partition));
        session.partitions.dedup_by(|a, b| a.topic == b.topic && a.partition == b.partition);
        let id = loop {
            // Which shard it is on is part of the id, so that no two shards give out the same.
            let id = (random::seed() & 0x007f_ffff) as i32 * 256 + (self.shard & 0xff) as i32;
            if id != 0 && !sessions.contains_key(&id) {
                break id;
            }
        };
        sessions.insert(id, session);
        id
    }

    /// Decides what of a session's results is worth telling and gives that, by partition of the
    /// full request, to `with`. False if the session is gone.
    pub(crate) fn tell(
        &self,
        id: i32,
        results: impl Iterator<Item = FetchResult>,
        with: impl FnOnce(&[bool]),
    ) -> bool {
        let mut sessions = self.sessions.borrow_mut();
        let Some(session) = sessions.get_mut(&id) else { return false };
        let count = session.partitions.len();
        let first = session.first.min(count);
        session.told.clear();
        let mut served = Served::default();
        for (turn, result) in results.enumerate() {
            let Some(known) = session.partitions.get_mut((first + turn) % count.max(1)) else {
                return false;
            };
            let now = (result.error == ErrorCode::None)
                .then_some((result.high_watermark, result.log_start_offset));
            let is_news = !result.may_have_records() || result.records_bytes > 0;
            let told = is_news || now != known.told;
            served.note(turn, &result);
            known.told = now;
            session.told.push(told);
        }
        if session.told.len() != count {
            return false;
        }
        if let Some(turn) = served.last {
            session.first = (first + turn + 1) % count;
        }
        with(&session.told);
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
        let ask =
            |partition| FetchPartition::of_consumer(topic, FetchAsk { partition, offset: 0 }, 9);
        let limits = FetchLimits {
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes: 9,
            partition_max_bytes: 9,
            read_committed: false,
        };
        put_partitions_request(&mut sent, 17, limits, None, (0..partitions as i32).map(ask));
        let fetch = FetchRequest::read(Reader::new(&sent), 17).unwrap();
        sessions.create(&fetch, 17, std::iter::repeat(with(0)))
    }

    fn with_sessions(body: impl AsyncFnOnce(FetchSessions)) {
        let twin = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        twin.block_on(body(FetchSessions::new(0, Slots::new(100)))).unwrap();
    }

    #[test]
    fn a_partition_that_found_no_room_between_two_others_comes_first() {
        with_sessions(async |sessions| {
            let id = create(&sessions, 5);
            assert!(sessions.tell(id, [0, 9, 9, 0, 9].into_iter().map(with), |_| ()));
            assert_eq!(sessions.sessions.borrow()[&id].first, 3);
        });
    }

    #[test]
    fn one_shard_can_use_all_slots_and_releases_unused_ones_to_other_shards() {
        with_sessions(async |sessions| {
            let other = FetchSessions::new(1, Arc::clone(&sessions.slots));
            assert!((0..100).all(|_| create(&sessions, 1) != 0));
            sessions.evict_if_slots_are_taken();
            assert_eq!((create(&sessions, 1), create(&other, 1)), (0, 0));
            timer::sleep(KEPT_FOR).await;
            sessions.evict_if_slots_are_taken();
            assert_ne!(create(&other, 1), 0);
        });
    }

    #[test]
    fn large_sessions_that_nobody_uses_make_room() {
        with_sessions(async |sessions| {
            while create(&sessions, PARTITIONS_MAX) != 0 {}
            assert_eq!(create(&sessions, 1), 0);
            timer::sleep(KEPT_FOR).await;
            assert_ne!(create(&sessions, 1), 0);
        });
    }
}
