//! Incremental fetch sessions of followers (KIP-227), in which idle partitions cost nothing.
//!
//! A periodic *full scan* reads all partitions of a session and records that the follower is alive.
//! A partition is *idle* once the follower has all its records and knows that they are committed.
//! Fetches skip it until the follower lists it or the partition changes. A session ends with its
//! connection.

use crate::fetch::fetch_sessions::{SHARD_PARTITIONS_MAX, Served, SessionRole};
use crate::fetch::pending_requests::Token;
use metadata::image::MetadataImage;
use model::{ErrorCode, PartitionIndex, TopicPartition, TopicRef};
use runtime::clock::Nanos;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use wire::fetch::{
    BY_ID, FetchPartition, FetchRequest, FetchResult, next_session_epoch, put_full_request,
};

/// The session epoch that the leader puts into a follower's fetch to mark it as a full scan, which
/// reads all partitions of the session.
const FULL_SCAN_EPOCH: i32 = 0;
/// How often per `replica.lag.time.max.ms` a follower's fetch reads all partitions of its session,
/// including idle ones. Otherwise an idle follower would count as lagging when the next record
/// arrives.
const FULL_SCANS_PER_LAG_TIME: u64 = 4;
/// The minimum interval between the periodic fetches that read all partitions of a follower's
/// session. They return at once, so they would otherwise form a busy loop.
const FULL_SCAN_INTERVAL_MIN_MS: u64 = 50;

/// A follower's fetch reads all partitions of its session once more than one in this many have been
/// added or had a metadata change.
const CHANGED_DIVISOR: usize = 8;
/// A follower's fetch session with at least this many partitions is too costly to recreate for a
/// new partition. When this broker gains a leadership, it therefore responds early to such a
/// session's fetches, so that the follower can add the partition.
const LARGE: usize = 64;
const HURRIED_MS_MIN: u64 = 5;

/// Whether a follower's fetch is a full scan, which reads all partitions of its session. Partitions
/// in which it finds the follower caught up notify the session of their next change.
pub(crate) fn is_full_scan(fetch: &FetchRequest<'_>) -> bool {
    fetch.replica_id >= 0 && fetch.session_id != 0 && fetch.session_epoch == FULL_SCAN_EPOCH
}

/// Whether the follower's fetch offset is the high watermark, and the result has no error or
/// divergence.
pub(crate) fn is_idle(requested: &FetchPartition<'_>, result: &FetchResult) -> bool {
    result.may_have_records() && result.high_watermark == requested.fetch_offset
}

struct SessionPartition {
    requested: FetchPartition<'static>,
    /// The high watermark and log start offset that the follower last received.
    reported: Option<(i64, i64)>,
}

#[derive(Default)]
struct Session {
    /// The expected epoch of the next request.
    epoch: i32,
    partitions: BTreeMap<TopicPartition, SessionPartition>,
    /// The partitions that are not idle, which every fetch reads.
    busy: BTreeSet<TopicPartition>,
    /// The partitions that the current fetch reads, in order. `included` says whether the response
    /// includes each.
    read: Vec<TopicPartition>,
    included: Vec<bool>,
    /// Set when a partition that the current fetch does not read has changed. It is cleared when
    /// the list of partitions to read is built again.
    has_updates: bool,
    /// The token of the current request, while it waits.
    waiting: Option<Token>,
    /// The next response starts after this partition, because not all may fit. See `Served`.
    last: Option<TopicPartition>,
    next_full_scan_at: Nanos,
    /// The number of partitions that were added or whose metadata has changed since a fetch last
    /// read all partitions of the session.
    changed: usize,
    /// The metadata at the last request.
    image: Option<Arc<MetadataImage>>,
}

fn id_of(topic: TopicRef<'_>, partition: i32) -> TopicPartition {
    let TopicRef::Id(topic_id) = topic else { unreachable!("sessions begin with BY_ID") };
    TopicPartition { topic_id, partition: PartitionIndex(partition) }
}

impl Session {
    /// Adds the partitions whose metadata has changed to those that every fetch reads, because
    /// their leader state may have forgotten the follower. Returns whether the next fetch must read
    /// all partitions of the session, because the change concerns all or too many of them.
    fn follow(&mut self, image: &Arc<MetadataImage>) -> bool {
        if !self.image.as_ref().is_some_and(|known| Arc::ptr_eq(known, image)) {
            let before = self.image.replace(Arc::clone(image));
            let Some(before) = before.filter(|before| before.brokers == image.brokers) else {
                return true;
            };
            for id in image.changed_partitions(&before) {
                self.changed +=
                    usize::from(self.partitions.contains_key(&id) && self.busy.insert(id));
            }
        }
        self.changed * CHANGED_DIVISOR > self.partitions.len()
    }

    fn change(&mut self, fetch: &FetchRequest<'_>) {
        self.epoch = next_session_epoch(fetch.session_epoch);
        for asked in fetch.partitions() {
            let id = id_of(asked.topic, asked.partition);
            let continues = |known: &&SessionPartition| {
                known.requested.current_leader_epoch == asked.current_leader_epoch
                    && known.requested.fetch_offset <= asked.fetch_offset
            };
            let reported =
                self.partitions.get(&id).filter(continues).and_then(|known| known.reported);
            let entry =
                SessionPartition { requested: asked.of(TopicRef::Id(id.topic_id)), reported };
            self.changed += usize::from(self.partitions.insert(id, entry).is_none());
            self.busy.insert(id);
        }
        fetch.forgotten(|topic, partition| {
            let id = id_of(topic, partition);
            self.partitions.remove(&id);
            self.busy.remove(&id);
        });
    }
}

/// The sessions of the followers that are connected to a shard.
pub(crate) struct ReplicaSessions {
    full_scan_interval: Duration,
    /// When this broker last became the leader of a partition.
    new_leaderships_at: Cell<Option<Nanos>>,
    last_id: Cell<i32>,
    /// The session IDs, by the follower's socket address.
    ids: RefCell<BTreeMap<SocketAddr, i32>>,
    sessions: RefCell<BTreeMap<i32, Session>>,
}

impl ReplicaSessions {
    pub(crate) fn new(lag_ms_max: u64) -> Self {
        let every_ms =
            (lag_ms_max / FULL_SCANS_PER_LAG_TIME).clamp(FULL_SCAN_INTERVAL_MIN_MS, 60_000);
        Self {
            full_scan_interval: Duration::from_millis(every_ms),
            new_leaderships_at: Cell::new(None),
            last_id: Cell::new(0),
            ids: RefCell::default(),
            sessions: RefCell::default(),
        }
    }

    /// Determines whether a follower's fetch has a session, opens one if the fetch asks for that,
    /// and applies the fetch's partition changes to it.
    pub(crate) fn begin(
        &self,
        peer: Option<SocketAddr>,
        fetch: &FetchRequest<'_>,
        version: i16,
    ) -> Result<SessionRole, ErrorCode> {
        let without = match fetch.session_epoch {
            1.. => Err(ErrorCode::FetchSessionIdNotFound),
            _ => Ok(SessionRole::Sessionless),
        };
        let Some(peer) = peer.filter(|_| version >= BY_ID) else { return without };
        if fetch.session_epoch <= 0 {
            self.end(peer);
        }
        let id = if fetch.session_epoch == 0 { self.create(peer) } else { fetch.session_id };
        if self.ids.borrow().get(&peer) != Some(&id) {
            return without;
        }
        let mut sessions = self.sessions.borrow_mut();
        let Some(session) = sessions.get_mut(&id) else { return without };
        if fetch.session_epoch != session.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        let before = session.partitions.len();
        session.change(fetch);
        let grew = session.partitions.len() > before;
        let held = sessions.values().map(|session| session.partitions.len());
        if grew && held.sum::<usize>() > SHARD_PARTITIONS_MAX {
            sessions.remove(&id);
            return without;
        }
        Ok(SessionRole::Replica(id))
    }

    fn create(&self, peer: SocketAddr) -> i32 {
        let mut sessions = self.sessions.borrow_mut();
        let mut ids = (self.last_id.get()..i32::MAX).chain(0..).map(|before| before + 1);
        let id = ids.find(|id| !sessions.contains_key(id)).expect("fewer connections than ids");
        self.last_id.set(id);
        sessions.insert(id, Session::default());
        self.ids.borrow_mut().insert(peer, id);
        id
    }

    /// Ends the session of a connection, if it has one.
    pub(crate) fn end(&self, peer: SocketAddr) {
        if let Some(id) = self.ids.borrow_mut().remove(&peer) {
            self.sessions.borrow_mut().remove(&id);
        }
    }

    /// Encodes the Fetch request that the leader serves for a follower's session. It lists the
    /// partitions that are not idle, or all partitions if a full scan of the session is due.
    pub(crate) fn put_request(
        &self,
        out: &mut Vec<u8>,
        version: i16,
        id: i32,
        mut fetch: FetchRequest<'_>,
        image: &Arc<MetadataImage>,
        now: Nanos,
    ) {
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(&id).expect("the caller has just used the session");
        (fetch.session_id, fetch.session_epoch) = (id, session.epoch);
        (session.has_updates, session.waiting) = (false, None);
        session.read.clear();
        let is_changed = session.follow(image);
        if let Some(at) =
            self.new_leaderships_at.get().filter(|_| session.partitions.len() >= LARGE)
        {
            // The follower soon learns of the new leaderships, but only a new fetch can add them.
            let wait_ms =
                if now < at { 0 } else { (now.since(at) / 1_000_000).max(HURRIED_MS_MIN) };
            fetch.max_wait_ms = fetch.max_wait_ms.min(wait_ms.try_into().unwrap_or(i32::MAX));
        }
        if is_changed || now >= session.next_full_scan_at {
            (fetch.session_epoch, fetch.max_wait_ms) = (FULL_SCAN_EPOCH, 0);
            session.changed = 0;
            session.next_full_scan_at = now + self.full_scan_interval;
            session.read.extend(session.partitions.keys());
            // The set is cleared now and not at the response, because a partition may change in
            // between.
            session.busy.clear();
        } else {
            session.read.extend(&session.busy);
        }
        let first = session.read.partition_point(|id| Some(*id) <= session.last);
        session.read.rotate_left(first);
        let requested: Vec<_> =
            session.read.iter().map(|id| session.partitions[id].requested).collect();
        put_full_request(out, version, &fetch, requested.iter().copied());
    }

    /// Makes a follower's session read an idle partition again, because the partition has changed.
    /// Returns the session's waiting fetch, if any, whose list of partitions must be rebuilt.
    pub(crate) fn on_partition_update(&self, id: i32, partition: TopicPartition) -> Option<Token> {
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(&id)?;
        if !session.partitions.contains_key(&partition) || !session.busy.insert(partition) {
            return None;
        }
        session.has_updates = true;
        session.waiting.take()
    }

    /// Records that this broker has become the leader of more partitions. Returns the waiting
    /// fetches of large follower sessions, which must get a response so that their followers can
    /// add those partitions.
    pub(crate) fn on_new_leaderships(&self, now: Nanos) -> Vec<Token> {
        self.new_leaderships_at.set(Some(now));
        let mut sessions = self.sessions.borrow_mut();
        let large = sessions.values_mut().filter(|session| session.partitions.len() >= LARGE);
        let wake = |session: &mut Session| {
            session.has_updates = true;
            session.waiting.take()
        };
        large.filter_map(wake).collect()
    }

    /// Registers a follower's fetch as waiting in its session. Returns false if the fetch omits a
    /// partition that has changed, so that its list of partitions must be rebuilt instead.
    pub(crate) fn may_wait(&self, id: i32, token: Token) -> bool {
        self.sessions.borrow_mut().get_mut(&id).is_none_or(|session| {
            session.waiting = Some(token);
            !session.has_updates
        })
    }

    /// Selects the partitions that a follower's incremental response includes, and passes one flag
    /// per result to `with`. Returns false if the session is gone or no longer matches the results.
    pub(crate) fn filter_response(
        &self,
        id: i32,
        results: impl ExactSizeIterator<Item = FetchResult>,
        with: impl FnOnce(&[bool]),
    ) -> bool {
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(&id).filter(|session| session.read.len() == results.len());
        let Some(session) = session else { return false };
        session.included.clear();
        let mut served = Served::default();
        for (turn, (id, result)) in session.read.iter().zip(results).enumerate() {
            let Some(known) = session.partitions.get_mut(id) else { return false };
            let now = (result.high_watermark, result.log_start_offset);
            let now = result.may_have_records().then_some(now);
            let has_records = result.records_bytes > 0;
            session.included.push(has_records || now.is_none() || now != known.reported);
            known.reported = now;
            served.note(turn, &result);
            if !is_idle(&known.requested, &result) {
                session.busy.insert(*id);
            }
        }
        session.last = served.last.map(|turn| session.read[turn]).or(session.last);
        with(&session.included);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::pending_requests::Requests;
    use model::TopicId;
    use wire::fetch::{FetchLimits, FetchPosition, Replica, put_partitions_request};
    use wire::primitives::Reader;

    const TOPIC: TopicRef<'_> = TopicRef::Id(TopicId([7; 16]));
    const LAG_MS: u64 = 30_000;

    /// A follower of three partitions, at offset 5 of each.
    struct Follower {
        sessions: ReplicaSessions,
        image: Arc<MetadataImage>,
        port: u16,
        session: (i32, i32),
        now: Nanos,
    }

    impl Follower {
        fn in_first_full_scan() -> Self {
            let (sessions, image) = (ReplicaSessions::new(LAG_MS), Arc::default());
            let mut follower = Self { sessions, image, port: 1, session: (0, 0), now: Nanos(1) };
            assert_eq!(follower.fetch(&[0, 1, 2], &[]), Ok(vec![0, 1, 2]));
            follower
        }

        fn peer(&self) -> SocketAddr {
            SocketAddr::from(([10, 0, 0, 1], self.port))
        }

        /// Sends a fetch, and returns the partitions that the leader reads.
        fn fetch(&mut self, named: &[i32], forgotten: &[i32]) -> Result<Vec<i32>, ErrorCode> {
            let limits = FetchLimits {
                max_wait_ms: 500,
                min_bytes: 1,
                max_bytes: 99,
                partition_max_bytes: 99,
                read_committed: false,
            };
            let forgotten: &Vec<_> = &forgotten.iter().map(|index| id_of(TOPIC, *index)).collect();
            let (session_id, session_epoch) = self.session;
            let replica = Replica {
                id: 2,
                epoch: 1,
                session_id,
                session_epoch,
                forgotten,
                offers_download: false,
            };
            let named = named.iter().map(|&partition| {
                FetchPartition::of_consumer(TOPIC, FetchPosition { partition, offset: 5 }, 99)
            });
            let (mut sent, mut out) = (Vec::new(), Vec::new());
            put_partitions_request(&mut sent, 17, limits, Some(replica), named);
            let fetch = FetchRequest::read(Reader::new(&sent), 17).unwrap();
            let SessionRole::Replica(id) = self.sessions.begin(Some(self.peer()), &fetch, 17)?
            else {
                panic!("no session")
            };
            self.session = (id, session_epoch + 1);
            self.sessions.put_request(&mut out, 17, id, fetch, &self.image, self.now);
            let read = FetchRequest::read(Reader::new(&out), 17).unwrap();
            Ok(read.partitions().map(|requested| requested.partition).collect())
        }

        /// Responds with these high watermarks, and returns which of them the response includes.
        fn respond(&self, high_watermarks: &[i64]) -> Vec<bool> {
            let results = high_watermarks.iter().map(|&high_watermark| FetchResult {
                high_watermark,
                ..FetchResult::refused(ErrorCode::None)
            });
            let mut received = Vec::new();
            assert!(
                self.sessions.filter_response(self.session.0, results, |included| received =
                    included.to_vec())
            );
            received
        }
    }

    #[test]
    fn follower_session_skips_an_idle_partition_until_it_is_listed_or_changes() {
        let mut follower = Follower::in_first_full_scan();
        assert_eq!(follower.respond(&[5, 4, 5]), [true; 3]);
        assert_eq!(follower.fetch(&[], &[]), Ok(vec![1]), "the high watermark is still behind");
        assert_eq!(follower.respond(&[4]), [false]);
        assert_eq!(follower.fetch(&[0], &[1]), Ok(vec![0]));
        let (id, token) = (follower.session.0, Requests::new(0).open(0).token);
        assert!(follower.sessions.may_wait(id, token));
        assert_eq!(
            follower.sessions.on_partition_update(id, id_of(TOPIC, 1)),
            None,
            "the partition left the session"
        );
        assert_eq!(follower.sessions.on_partition_update(id, id_of(TOPIC, 2)), Some(token));
        assert!(!follower.sessions.may_wait(id, token));
        assert_eq!(follower.fetch(&[], &[]), Ok(vec![0, 2]));
    }

    #[test]
    fn partition_that_changes_while_a_fetch_reads_the_whole_session_is_read_by_the_next_fetch() {
        let mut follower = Follower::in_first_full_scan();
        follower.sessions.on_partition_update(follower.session.0, id_of(TOPIC, 2));
        follower.respond(&[5; 3]);
        assert_eq!(follower.fetch(&[], &[]), Ok(vec![2]));
    }

    #[test]
    fn follower_fetch_reads_all_partitions_within_the_lag_time_and_after_a_metadata_change() {
        let mut follower = Follower::in_first_full_scan();
        follower.respond(&[5; 3]);
        follower.now = follower.now + Duration::from_millis(LAG_MS / 3);
        assert_eq!(follower.fetch(&[], &[]), Ok(vec![0, 1, 2]));
        assert_eq!(follower.respond(&[5; 3]), [false; 3]);
        assert_eq!(follower.fetch(&[], &[]), Ok(vec![]));
        follower.image = Arc::default();
        assert_eq!(follower.fetch(&[], &[]), Ok(vec![]), "no partition has changed");
        let topic = model::Topic {
            id: TopicId([7; 16]),
            name: model::TopicName::new("t").unwrap(),
            partitions: 1,
            settings: BTreeMap::new(),
        };
        follower.image = MetadataImage::before_controllers(
            &[topic],
            &BTreeMap::new(),
            &BTreeMap::new(),
            model::BrokerId(1),
        );
        assert_eq!(follower.fetch(&[], &[]), Ok(vec![0, 1, 2]));
    }

    #[test]
    fn session_belongs_to_one_connection_and_ends_with_it() {
        let mut follower = Follower::in_first_full_scan();
        follower.port = 2;
        assert_eq!(follower.fetch(&[0], &[]), Err(ErrorCode::FetchSessionIdNotFound));
        (follower.port, follower.session.1) = (1, 9);
        assert_eq!(follower.fetch(&[0], &[]), Err(ErrorCode::InvalidFetchSessionEpoch));
        follower.sessions.end(follower.peer());
        assert!(follower.sessions.sessions.borrow().is_empty());
    }
}
