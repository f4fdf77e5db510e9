//! What one core owns: its partitions, its connections, its place in the mesh. Routes, never
//! decides.

use crate::fetch::fetch_sessions::FetchSessions;
use crate::fetch::linger::Lingers;
use crate::fetch::parked_fetches::ParkedFetches;
use crate::fetch::pending_requests::{Requests, Token};
use crate::fetch::replica_sessions::ReplicaSessions;
use crate::fetch::shard_part::ShardPart;
use crate::network::handoff::Arrivals;
use crate::network::memory::{RequestMemory, ResponseMemory};
use crate::network::request::Request;
use crate::observe::request_counts::RequestCounts;
use crate::observe::stages::StageTimes;
use crate::observe::topic_traffic::TopicTraffic;
use crate::partitions::hosted_partition::{HostedPartition, IdleFollower, Role};
use crate::shard::catalogue::Catalogue;
use crate::shard::hosted_changes::HostedChanges;
use crate::shard::membership::Membership;
use crate::shard::moves::{Moves, Stored};
use crate::shard::node::Node;
use crate::shard::placement::{Placement, RoutedImage};
use crate::shard::produce_results::{ProduceResults, Results};
use crate::shard::producer_ids::ProducerIds;
use crate::shard::remote_storage::Remote;
use crate::shard::routes::Routes;
use crate::shard::security_watch::SecurityWatch;
use crate::shard::share_sessions::ShareSessions;
use crate::shard::shared_partition::SharedPartitions;
use crate::shard::turns::SlowProduces;
use crate::shard::verification::Verifications;
use metadata::image::{MetadataImage, TopicImage};
use model::limits::DECOMPRESSED_BYTES_MAX;
use model::{BatchRewriter, ErrorCode, LeaderEpoch, ProducerId, TopicPartition};
use runtime::answers::{AnswerId, Answers};
use runtime::budget::Budget;
use runtime::buffer::{ChunkPool, ChunkWriter, SharedBytes};
use runtime::clock::Nanos;
use runtime::mailbox::Mailbox;
use runtime::notify::Notify;
use runtime::receive_buffer::ReceivePool;
use runtime::turns::Turns;
use rustc_hash::FxHashMap;
use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use storage::directory::data_dirs::Recovery;
use storage::directory::log_manager::LogManagerConfig;
use storage::directory::topic_changes::CatalogStore;
use storage::{Log, LogDir, LogManager, TailCache};

/// What shards send each other.
pub(crate) enum Message {
    /// A produce request whose partitions of the receiving shard it is to append. The sender's
    /// image goes along, so that both agree on whose each partition is.
    Produce { frame: Request, image: RoutedImage, token: Token, proofs: Verifications, sent: Nanos },
    /// The results of partitions of the receiving shard's requests.
    Produced(Results),
    /// A fetch request whose partitions of the receiving shard it is to read into the share.
    Fetch { frame: Request, image: RoutedImage, token: Token, share: Box<ShardPart>, sent: Nanos },
    /// The share, read.
    Fetched { token: Token, share: Box<ShardPart> },
    /// A partition that a fetch found empty has new records, since then: the share, read again.
    Refreshed { token: Token, share: Box<ShardPart>, at: Nanos },
    /// The same, but the share must be asked for.
    Moved { token: Token, at: Nanos },
    /// A partition that a follower's session takes for idle has news.
    News { to: IdleFollower, id: TopicPartition },
    /// Anything rare: runs on the receiving shard.
    Call(Box<dyn FnOnce(&Rc<Shard>) + Send>),
    /// A call from the metrics thread, which does not count as a hop.
    Inspect(Box<dyn FnOnce(&Rc<Shard>) + Send>),
    /// The result of that call. Only the metrics thread receives it.
    Inspected(AnswerId, Box<dyn Any + Send>),
}

/// The topics that were created, were deleted or have grown.
pub(crate) struct ChangedTopics<'a> {
    /// Their names, sorted.
    pub(crate) names: Vec<&'a str>,
    pub(crate) has_deleted: bool,
}

/// State on a shard that follows from the records of a partition of an internal topic.
pub(crate) trait CoordinatorState: Any {
    /// Topics came, went or grew.
    fn on_topics(self: Rc<Self>, shard: &Rc<Shard>, changed: &ChangedTopics<'_>);
    /// Records of the partition were lost, or came from elsewhere: the state is to be read.
    fn on_lost(self: Rc<Self>, shard: &Rc<Shard>);
}

/// What follows from the records of one internal topic.
pub(crate) struct CoordinatorKind {
    pub(crate) topic: &'static str,
    /// The state of one of its partitions, before anything of it is read.
    pub(crate) begin: fn(&Shard, Rc<HostedPartition>) -> Rc<dyn CoordinatorState>,
    /// Does for all of the shard what is done from time to time, for ever.
    pub(crate) look_after: fn(Rc<Shard>) -> Pin<Box<dyn Future<Output = ()>>>,
}

pub(super) const HEAD_CHUNK_BYTES: usize = 64 * 1024;
/// Requests of a shard that decompress in slices at a time: so many slices are in a turn.
const UNPACKING_AT_A_TIME: usize = 2;
/// The same of large answers; two at least, since nobody waits for more than half of a budget.
const LARGE_ANSWERS_AT_A_TIME: usize = 2;

/// One core's world.
pub(crate) struct Shard {
    pub(crate) node: Arc<Node>,
    pub(crate) mailbox: Rc<Mailbox<Message>>,
    pub(crate) routes: Routes,
    pub(crate) requests: Requests,
    pub(crate) produce_results: ProduceResults,
    pub(crate) arrivals: Arrivals,
    pub(crate) receive_pool: Rc<RefCell<ReceivePool>>,
    pub(crate) stopping: Cell<bool>,
    pub(crate) changed: Notify,
    pub(crate) ready: Cell<bool>,
    pub(crate) stopped: Cell<bool>,
    pub(super) image: RefCell<Arc<MetadataImage>>,
    pub(crate) security_watch: SecurityWatch,
    /// Looked up for every batch: by a hash, which with thousands of partitions costs two misses of the
    /// cache, where a tree costs five.
    pub(super) hosted: RefCell<FxHashMap<TopicPartition, Rc<HostedPartition>>>,
    pub(crate) hosted_changes: HostedChanges,
    pub(crate) logs: LogManager,
    pub(super) cache: Rc<TailCache>,
    /// On shard 0.
    catalogue: OnceCell<Rc<Catalogue>>,
    /// The journals are begun: clients may come.
    pub(crate) begun: Cell<bool>,
    pub(super) head_pool: RefCell<ChunkPool>,
    pub(super) head: RefCell<ChunkWriter>,
    pub(super) scratch: RefCell<Vec<u8>>,
    pub(super) spare_pieces: RefCell<Vec<Vec<SharedBytes>>>,
    pub(super) spare_shares: RefCell<Vec<Box<ShardPart>>>,
    pub(crate) parked_fetches: ParkedFetches<RoutedImage>,
    pub(crate) lingers: Lingers,
    pub(crate) traffic: TopicTraffic,
    pub(crate) request_memory: RequestMemory,
    /// Fetch responses use `Node::fetch_memory` instead, so that consumers cannot delay metadata.
    pub(crate) other_answer_memory: Rc<ResponseMemory>,
    /// Places for those that make large answers, and for large requests other than produces and fetches.
    pub(crate) large_answers: Rc<Budget>,
    pub(super) follower_kinds: &'static [CoordinatorKind],
    pub(super) followers: RefCell<BTreeMap<TopicPartition, Rc<dyn CoordinatorState>>>,
    /// Requests that write in a transaction, by transactional id.
    pub(crate) turns: Rc<Turns<String>>,
    pub(crate) produces: SlowProduces,
    /// Memory for what is decompressed in slices, and a bound on how much of that goes on at a time.
    pub(crate) unpacked: Rc<Budget>,
    /// How many requests came: whether anyone wants this core.
    pub(crate) requests_begun: Cell<u64>,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) replica_sessions: ReplicaSessions,
    /// What share groups work on here, and the sessions of their members that are connected here.
    pub(crate) shared: SharedPartitions,
    pub(crate) share_sessions: ShareSessions,
    pub(super) spare_rewriters: RefCell<Vec<BatchRewriter>>,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) membership: Membership,
    pub(crate) moves: Moves,
    pub(crate) remote: Remote,
    me: Weak<Self>,
    /// Calls to shards whose outputs are awaited.
    pub(super) calls: Answers<Box<dyn Any>>,
}

fn log_manager_config(node: &Node, shard: usize) -> LogManagerConfig {
    LogManagerConfig {
        shard,
        journal_bytes: node.config.journal_bytes,
        direct_io: node.config.direct_io,
        open_files: node.open_files.of_log_dir,
        start: node.epoch.0 as u32,
    }
}

impl Shard {
    pub(crate) fn new(
        node: Arc<Node>,
        mailbox: Rc<Mailbox<Message>>,
        recovery: &Recovery,
        follower_kinds: &'static [CoordinatorKind],
    ) -> Rc<Self> {
        let cache = node.tail_cache();
        let keeping = log_manager_config(&node, mailbox.shard());
        let logs = LogManager::new(&node.dirs, &recovery.replays, &cache, &keeping);
        let spare_buffers = node.config.spare_buffers;
        logs.homes().iter().for_each(|home| home.keep_read_buffers(spare_buffers));
        let receive_pool = ReceivePool::new(node.config.receive_chunk_bytes, spare_buffers);
        let sessions = FetchSessions::new(mailbox.shard(), Arc::clone(&node.fetch_session_slots));
        let mut head_pool = ChunkPool::new(HEAD_CHUNK_BYTES, 64, 0);
        let shard = Rc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            remote: Remote::new(Arc::clone(&node.remote)),
            routes: Routes::new(Placement::new(mailbox.shards(), node.active_shards_min())),
            requests: Requests::new(mailbox.shard()),
            produce_results: ProduceResults::default(),
            arrivals: Arrivals::default(),
            receive_pool: Rc::new(RefCell::new(receive_pool)),
            stopping: Cell::new(false),
            changed: Notify::default(),
            ready: Cell::new(false),
            stopped: Cell::new(false),
            image: RefCell::default(),
            security_watch: SecurityWatch::default(),
            hosted: RefCell::default(),
            hosted_changes: HostedChanges::default(),
            logs,
            cache,
            catalogue: OnceCell::new(),
            begun: Cell::new(false),
            head: RefCell::new(head_pool.take_or_grow()),
            head_pool: RefCell::new(head_pool),
            scratch: RefCell::default(),
            spare_pieces: RefCell::default(),
            spare_shares: RefCell::default(),
            parked_fetches: ParkedFetches::new(),
            lingers: Lingers::new(node.config.fetch_linger),
            traffic: TopicTraffic::default(),
            request_memory: RequestMemory::new(&node.request_budgets, mailbox.shard()),
            other_answer_memory: ResponseMemory::new(Arc::clone(&node.response_budget)),
            large_answers: Budget::new(LARGE_ANSWERS_AT_A_TIME),
            follower_kinds,
            followers: RefCell::default(),
            turns: Rc::default(),
            produces: SlowProduces::default(),
            unpacked: Budget::new(UNPACKING_AT_A_TIME * DECOMPRESSED_BYTES_MAX),
            requests_begun: Cell::new(0),
            fetch_sessions: sessions,
            replica_sessions: ReplicaSessions::new(node.lag_ms_max()),
            shared: SharedPartitions::default(),
            share_sessions: ShareSessions::new(Arc::clone(&node.share_session_slots)),
            spare_rewriters: RefCell::default(),
            producer_ids: ProducerIds::default(),
            membership: Membership::default(),
            moves: Moves::default(),
            calls: Answers::default(),
            node,
            mailbox,
        });
        shard.take_resources();
        shard
    }

    /// An owning reference, for a task that outlives its caller.
    pub(crate) fn rc(&self) -> Rc<Self> {
        self.me.upgrade().expect("the caller has borrowed the shard")
    }

    pub(crate) fn id(&self) -> usize {
        self.mailbox.shard()
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// How many requests of each API it has begun.
    pub(crate) fn request_counts(&self) -> &RequestCounts {
        &self.node.requests[self.id()]
    }

    /// Where this shard notes how long things take.
    pub(crate) fn stages(&self) -> &StageTimes {
        &self.node.stages[self.id()]
    }

    /// Gives shard 0 the catalogue read at the start.
    pub(crate) fn keep_catalogue(&self, store: CatalogStore) {
        let kept = self.catalogue.set(Rc::new(Catalogue::new(store)));
        assert!(kept.is_ok() && self.id() == 0, "one catalogue, on shard 0");
    }

    /// The catalogue. Other shards reach it by `call`.
    pub(crate) fn catalogue(&self) -> Rc<Catalogue> {
        Rc::clone(self.catalogue.get().expect("topics are changed on shard 0"))
    }

    /// A producer id that nobody has yet.
    ///
    /// # Errors
    /// There are none left.
    pub(crate) fn take_producer_id(&self) -> Result<ProducerId, ErrorCode> {
        match self.node.is_member() {
            true => self.producer_ids.take_given(),
            false => self.producer_ids.take(&self.node.producer_id_authority),
        }
    }

    /// The owner stays the same while the caller has a `Route`, and always for internal topics.
    pub(crate) fn owner_of(&self, id: TopicPartition) -> usize {
        self.routes.placement().owner(id, self.is_internal(id))
    }

    /// The image with the current owners, for a request that several shards work on.
    pub(crate) fn routed(&self, image: Arc<MetadataImage>) -> RoutedImage {
        RoutedImage::new(image, Arc::clone(&self.routes.placement()))
    }

    /// As `owner_of`, for a caller that has looked the topic up.
    pub(crate) fn owner_in(&self, topic: &TopicImage, id: TopicPartition) -> usize {
        self.routes.placement().owner(id, topic.is_internal())
    }

    pub(crate) fn is_internal(&self, id: TopicPartition) -> bool {
        self.image.borrow().by_id.get(&id.topic_id).is_some_and(|topic| topic.is_internal())
    }

    /// A partition that clients may ask here: not one that only follows another broker.
    pub(crate) fn hosted(&self, partition: TopicPartition) -> Option<Rc<HostedPartition>> {
        self.replica(partition).filter(|hosted| hosted.role() != Role::Follows)
    }

    /// A partition of this shard, whatever it is to it.
    pub(crate) fn replica(&self, partition: TopicPartition) -> Option<Rc<HostedPartition>> {
        self.hosted.borrow().get(&partition).cloned()
    }

    pub(super) fn change_hosted(
        &self,
        id: TopicPartition,
    ) -> RefMut<'_, FxHashMap<TopicPartition, Rc<HostedPartition>>> {
        self.hosted_changes.note(id);
        self.hosted.borrow_mut()
    }

    /// What each partition of this shard takes on the disks.
    pub(crate) fn sizes(&self) -> Vec<Stored> {
        let stored = |log: Rc<Log>| self.moves.stored(self.logs.number_of(&log), &log);
        self.all_logs().into_iter().flat_map(stored).collect()
    }

    /// What follows from a partition of this shard, if it is of that kind.
    pub(crate) fn follower<T: CoordinatorState>(&self, id: TopicPartition) -> Option<Rc<T>> {
        let found: Rc<dyn Any> = Rc::clone(self.followers.borrow().get(&id)?) as Rc<dyn Any>;
        found.downcast().ok()
    }

    /// All of this shard's of that kind.
    pub(crate) fn followers<T: CoordinatorState>(&self) -> Vec<Rc<T>> {
        let followers = self.followers.borrow();
        let any = followers.values().map(|follower| Rc::clone(follower) as Rc<dyn Any>);
        any.filter_map(|follower| follower.downcast().ok()).collect()
    }

    /// Every partition of this shard.
    pub(crate) fn all_hosted(&self) -> Vec<Rc<HostedPartition>> {
        self.hosted.borrow().values().cloned().collect()
    }

    /// The ids of all partitions of this shard. Unlike the partitions, they can be held across a yield
    /// without preventing a handover.
    pub(crate) fn hosted_ids(&self) -> Vec<TopicPartition> {
        self.hosted.borrow().keys().copied().collect()
    }

    /// Why a partition of this shard is not here: closed, gone meanwhile, or its log could not be opened.
    pub(crate) fn why_absent(&self, id: TopicPartition) -> ErrorCode {
        if self.stopping.get() {
            ErrorCode::NotLeaderOrFollower
        } else if let Some(topic) = self.image.borrow().by_id.get(&id.topic_id) {
            let placed = topic.placed(id.partition.0);
            let is_here = placed.is_some_and(|placed| placed.leader == self.node.id());
            if is_here { ErrorCode::KafkaStorageError } else { ErrorCode::NotLeaderOrFollower }
        } else {
            ErrorCode::UnknownTopicOrPartition
        }
    }

    /// Those of a topic's partitions that this node has, and this shard of it.
    pub(crate) fn own(&self, topic: &TopicImage) -> impl Iterator<Item = TopicPartition> {
        let ids = (0..topic.count()).map(|index| topic.partition(index).expect("in range"));
        ids.filter(|id| self.has(topic, *id))
    }

    /// Whether a partition of this topic is on this node, and on this shard of it.
    pub(crate) fn has(&self, topic: &TopicImage, id: TopicPartition) -> bool {
        let placed = topic.placed(id.partition.0);
        self.owner_in(topic, id) == self.id()
            && placed.is_some_and(|placed| placed.replicas.contains(&self.node.id()))
    }

    /// The latest epoch in which a partition of this shard is led.
    pub(crate) fn latest_epoch(&self) -> LeaderEpoch {
        let hosted = self.hosted.borrow();
        hosted.values().map(|hosted| hosted.leader.borrow().epoch()).max().unwrap_or(LeaderEpoch(0))
    }

    /// Leads all partitions in this epoch, which the image tells.
    pub(crate) fn lead_since(&self, epoch: LeaderEpoch, image: Arc<MetadataImage>) {
        for hosted in self.hosted.borrow().values() {
            hosted.leader.borrow_mut().follow_epoch(epoch);
        }
        *self.image.borrow_mut() = image;
    }

    /// Its part of each data directory.
    pub(crate) fn homes(&self) -> &[Rc<LogDir>] {
        self.logs.homes()
    }

    /// The logs of all its partitions.
    pub(crate) fn all_logs(&self) -> Vec<Rc<Log>> {
        self.hosted.borrow().values().map(|hosted| Rc::clone(&hosted.log)).collect()
    }

    /// Clients may come: every shard has opened its partitions and begun its journals.
    pub(crate) fn on_begun(&self) {
        self.begun.set(true);
        self.changed.notify();
    }

    /// Whether requests have places of which there are only a few, or wait for them or for memory: of one connection
    /// they come one at a time then, else a single one would take all that is given back.
    pub(crate) fn places_are_taken(&self) -> bool {
        self.unpacked.is_used()
            || self.large_answers.is_used()
            || self.other_answer_memory.is_short()
    }
}
