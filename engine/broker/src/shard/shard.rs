//! The state of one shard: its partitions, connections and mailbox. It routes work, and leaves the
//! decisions to other modules.

use crate::fetch::pending_requests::{Requests, Token};
use crate::fetch::shard_part::ShardPart;
use crate::network::handoff::Arrivals;
use crate::network::request::Request;
use crate::observe::request_counts::RequestCounts;
use crate::observe::stages::StageTimes;
use crate::observe::topic_traffic::TopicTraffic;
use crate::partitions::hosted_partition::{HostedPartition, IdleSession, Role};
use crate::shard::budgets::Budgets;
use crate::shard::buffers::Buffers;
use crate::shard::catalogue::Catalogue;
use crate::shard::fetch_state::FetchState;
use crate::shard::hosted_changes::HostedChanges;
use crate::shard::membership::Membership;
use crate::shard::moves::{Moves, ReplicaUsage};
use crate::shard::node::Node;
use crate::shard::phase::Phase;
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
use model::{ErrorCode, LeaderEpoch, ProducerId, TopicPartition};
use runtime::answers::{AnswerId, Answers};
use runtime::clock::Nanos;
use runtime::mailbox::Mailbox;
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

/// A message between shards.
pub(crate) enum Message {
    /// A Produce request, of which the receiver appends the partitions that it owns. The sender's
    /// image is included, so that both agree on the owners.
    Produce {
        frame: Request,
        image: RoutedImage,
        token: Token,
        verifications: Verifications,
        sent: Nanos,
    },
    /// The produce results of single partitions, for Produce requests that the receiving shard is
    /// serving.
    Produced(Results),
    /// A Fetch request. The receiving shard reads the partitions that it owns into `part`.
    Fetch { frame: Request, image: RoutedImage, token: Token, part: Box<ShardPart>, sent: Nanos },
    /// The sending shard's part of a fetch response, in response to `Message::Fetch`.
    Fetched { token: Token, part: Box<ShardPart> },
    /// The sending shard's part of the response to a waiting fetch, read again because a partition
    /// advanced at the time `at`.
    Refreshed { token: Token, part: Box<ShardPart>, at: Nanos },
    /// A partition of a waiting fetch advanced at the time `at`. The receiving shard must request
    /// the sender's part of the response again.
    Moved { token: Token, at: Nanos },
    /// A partition that is idle in a follower's fetch session has changed.
    SessionUpdate { to: IdleSession, id: TopicPartition },
    /// A closure that runs on the receiver, for work outside the hot path.
    Call(Box<dyn FnOnce(&Rc<Shard>) + Send>),
    /// A closure from the metrics thread that runs on the receiver. It is not counted as a message
    /// between shards.
    Inspect(Box<dyn FnOnce(&Rc<Shard>) + Send>),
    /// The result of a `Message::Inspect` call. Only the metrics thread receives it.
    Inspected(AnswerId, Box<dyn Any + Send>),
}

/// The topics that were created, were deleted or have grown.
pub(crate) struct ChangedTopics<'a> {
    /// The names of the created, deleted and grown topics, sorted.
    pub(crate) names: Vec<&'a str>,
    pub(crate) has_deleted: bool,
}

/// The coordinator state that derives from one partition of an internal topic.
pub(crate) trait CoordinatorState: Any {
    /// Called when topics are created, deleted or given more partitions.
    fn on_topics(self: Rc<Self>, shard: &Rc<Shard>, changed: &ChangedTopics<'_>);
    /// Called when the log has lost records or the leadership has changed. The state then reloads,
    /// or unloads if this broker no longer leads.
    fn reload(self: Rc<Self>, shard: &Rc<Shard>);
}

/// A coordinator type and its internal topic.
pub(crate) struct CoordinatorKind {
    pub(crate) topic: &'static str,
    /// Creates the unloaded state of one partition.
    pub(crate) create: fn(&Shard, Rc<HostedPartition>) -> Rc<dyn CoordinatorState>,
    /// Runs the periodic maintenance of all coordinators of this type on a shard.
    pub(crate) run_maintenance: fn(Rc<Shard>) -> Pin<Box<dyn Future<Output = ()>>>,
}

/// One broker thread with the partitions and connections that it owns. Other threads reach it only
/// through its mailbox.
pub(crate) struct Shard {
    pub(crate) node: Arc<Node>,
    pub(crate) mailbox: Rc<Mailbox<Message>>,
    pub(crate) routes: Routes,
    pub(crate) requests: Requests,
    pub(crate) produce_results: ProduceResults,
    pub(crate) arrivals: Arrivals,
    pub(crate) receive_pool: Rc<RefCell<ReceivePool>>,
    pub(super) image: RefCell<Arc<MetadataImage>>,
    pub(crate) security_watch: SecurityWatch,
    /// The open replicas. Every batch needs a lookup, which with thousands of partitions costs two
    /// cache misses in a hash map and five in a tree.
    pub(crate) hosted: RefCell<FxHashMap<TopicPartition, Rc<HostedPartition>>>,
    pub(crate) hosted_changes: HostedChanges,
    pub(crate) logs: LogManager,
    pub(crate) cache: Rc<TailCache>,
    /// The catalog, which only shard 0 has.
    catalogue: OnceCell<Rc<Catalogue>>,
    pub(crate) traffic: TopicTraffic,
    pub(super) coordinator_kinds: &'static [CoordinatorKind],
    pub(super) coordinators: RefCell<BTreeMap<TopicPartition, Rc<dyn CoordinatorState>>>,
    /// Keeps transactional Produce requests in order during their verification, by transactional
    /// ID.
    pub(crate) turns: Rc<Turns<String>>,
    pub(crate) produces: SlowProduces,
    /// The number of requests that have started, which shows background work whether clients need
    /// this shard.
    pub(crate) requests_begun: Cell<u64>,
    /// The share partitions that this shard owns, and the share sessions of its connections.
    pub(crate) share_partitions: SharedPartitions,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) buffers: Buffers,
    pub(crate) budgets: Budgets,
    pub(crate) fetches: FetchState,
    pub(crate) phase: Phase,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) membership: Membership,
    pub(crate) moves: Moves,
    pub(crate) remote: Remote,
    me: Weak<Self>,
    /// The pending results of `call`.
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
        coordinator_kinds: &'static [CoordinatorKind],
    ) -> Rc<Self> {
        let cache = node.tail_cache();
        let keeping = log_manager_config(&node, mailbox.shard());
        let logs = LogManager::new(&node.dirs, &recovery.replays, &cache, &keeping);
        let spare_buffers = node.config.spare_buffers;
        logs.homes().iter().for_each(|home| home.keep_read_buffers(spare_buffers));
        let receive_pool = ReceivePool::new(node.config.receive_chunk_bytes, spare_buffers);
        let shard = Rc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            remote: Remote::new(Arc::clone(&node.remote)),
            routes: Routes::new(Placement::new(mailbox.shards(), node.active_shards_min())),
            requests: Requests::new(mailbox.shard()),
            produce_results: ProduceResults::default(),
            arrivals: Arrivals::default(),
            receive_pool: Rc::new(RefCell::new(receive_pool)),
            image: RefCell::default(),
            security_watch: SecurityWatch::default(),
            hosted: RefCell::default(),
            hosted_changes: HostedChanges::default(),
            logs,
            cache,
            catalogue: OnceCell::new(),
            traffic: TopicTraffic::default(),
            coordinator_kinds,
            coordinators: RefCell::default(),
            turns: Rc::default(),
            produces: SlowProduces::default(),
            requests_begun: Cell::new(0),
            share_partitions: SharedPartitions::default(),
            share_sessions: ShareSessions::new(Arc::clone(&node.share_session_slots)),
            buffers: Buffers::new(),
            budgets: Budgets::new(&node, mailbox.shard()),
            fetches: FetchState::new(&node, mailbox.shard()),
            phase: Phase::default(),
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

    pub(crate) fn is_stopping(&self) -> bool {
        self.phase.stopping.get()
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// This shard's request counters.
    pub(crate) fn request_counts(&self) -> &RequestCounts {
        &self.node.requests[self.id()]
    }

    /// This shard's latency histograms.
    pub(crate) fn stages(&self) -> &StageTimes {
        &self.node.stages[self.id()]
    }

    /// Installs the catalog that startup has read. It must be called once, on shard 0.
    pub(crate) fn keep_catalogue(&self, store: CatalogStore) {
        let kept = self.catalogue.set(Rc::new(Catalogue::new(store)));
        assert!(kept.is_ok() && self.id() == 0, "the catalog is installed once, on shard 0");
    }

    /// The catalog, on shard 0 only. Other shards reach it through `call`.
    pub(crate) fn catalogue(&self) -> Rc<Catalogue> {
        Rc::clone(self.catalogue.get().expect("topics are changed on shard 0"))
    }

    /// Allocates an unused producer ID.
    ///
    /// # Errors
    /// No ID is available.
    pub(crate) fn take_producer_id(&self) -> Result<ProducerId, ErrorCode> {
        match self.node.is_in_cluster() {
            true => self.producer_ids.take_from_controller(),
            false => self.producer_ids.take(&self.node.producer_id_authority),
        }
    }

    /// The shard that owns a partition. It stays the same while the caller holds a `Route` guard
    /// for the partition, and always for internal topics.
    pub(crate) fn owner_of(&self, id: TopicPartition) -> usize {
        self.routes.placement().owner(id, self.is_internal(id))
    }

    /// Combines a metadata image with the current assignment of partitions to shards, for a request
    /// that several shards work on.
    pub(crate) fn routed(&self, image: Arc<MetadataImage>) -> RoutedImage {
        RoutedImage::new(image, Arc::clone(&self.routes.placement()))
    }

    /// The shard that owns a partition, as `owner_of` returns it, for a caller that has already
    /// looked up the topic.
    pub(crate) fn owner_in(&self, topic: &TopicImage, id: TopicPartition) -> usize {
        self.routes.placement().owner(id, topic.is_internal())
    }

    pub(crate) fn is_internal(&self, id: TopicPartition) -> bool {
        self.image.borrow().by_id.get(&id.topic_id).is_some_and(|topic| topic.is_internal())
    }

    /// The replica of a partition that this shard serves to clients, as the leader or a shadow.
    pub(crate) fn hosted(&self, partition: TopicPartition) -> Option<Rc<HostedPartition>> {
        self.replica(partition).filter(|hosted| hosted.role() != Role::Follower)
    }

    /// This shard's open replica of a partition, in any role.
    #[inline]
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

    /// The disk usage of this shard's replicas among `wanted`, or of all of them.
    pub(crate) fn sizes(&self, wanted: Option<Vec<TopicPartition>>) -> Vec<ReplicaUsage> {
        let ids = wanted.unwrap_or_else(|| self.hosted_ids());
        let replicas = ids.into_iter().filter_map(|id| self.replica(id));
        replicas
            .flat_map(|one| self.moves.stored(self.logs.dir_index_of(&one.log), &one.log))
            .collect()
    }

    /// The coordinator state of a partition, if it is of type `T`.
    pub(crate) fn coordinator<T: CoordinatorState>(&self, id: TopicPartition) -> Option<Rc<T>> {
        let found: Rc<dyn Any> = Rc::clone(self.coordinators.borrow().get(&id)?) as Rc<dyn Any>;
        found.downcast().ok()
    }

    /// All of this shard's coordinator states of type `T`.
    pub(crate) fn coordinators<T: CoordinatorState>(&self) -> Vec<Rc<T>> {
        let coordinators = self.coordinators.borrow();
        let any = coordinators.values().map(|state| Rc::clone(state) as Rc<dyn Any>);
        any.filter_map(|state| state.downcast().ok()).collect()
    }

    /// All open replicas of this shard.
    pub(crate) fn all_hosted(&self) -> Vec<Rc<HostedPartition>> {
        self.hosted.borrow().values().cloned().collect()
    }

    /// Calls `visit` with each open replica of this shard, without listing them.
    pub(crate) fn visit_hosted(&self, mut visit: impl FnMut(&HostedPartition)) {
        self.hosted.borrow().values().for_each(|hosted| visit(hosted));
    }

    /// The ids of all partitions of this shard. Unlike references to the partitions, they can be
    /// held across a yield without preventing a move to another shard.
    pub(crate) fn hosted_ids(&self) -> Vec<TopicPartition> {
        self.hosted.borrow().keys().copied().collect()
    }

    /// The error for a partition that this shard does not serve. It is a storage error only if this
    /// broker should lead the partition and its log has failed. A replica that is about to be
    /// opened or promoted is not the leader yet.
    pub(crate) fn unavailable_error(&self, id: TopicPartition) -> ErrorCode {
        if self.is_stopping() {
            ErrorCode::NotLeaderOrFollower
        } else if let Some(topic) = self.image.borrow().by_id.get(&id.topic_id) {
            let placed = topic.placed(id.partition.0);
            let is_here = placed.is_some_and(|placed| placed.leader == self.node.id());
            let has_failed = || match self.replica(id) {
                Some(hosted) => hosted.log.is_offline() || hosted.awaits_repair(),
                None => self.logs.refusal(id).is_some(),
            };
            if is_here && has_failed() {
                ErrorCode::KafkaStorageError
            } else {
                ErrorCode::NotLeaderOrFollower
            }
        } else {
            ErrorCode::UnknownTopicOrPartition
        }
    }

    /// The topic's partitions that have a replica on this broker and belong to this shard.
    pub(crate) fn own(&self, topic: &TopicImage) -> impl Iterator<Item = TopicPartition> {
        let ids = (0..topic.count()).map(|index| topic.partition(index).expect("in range"));
        ids.filter(|id| self.has(topic, *id))
    }

    /// Whether the partition has a replica on this broker and belongs to this shard.
    pub(crate) fn has(&self, topic: &TopicImage, id: TopicPartition) -> bool {
        let placed = topic.placed(id.partition.0);
        self.owner_in(topic, id) == self.id()
            && placed.is_some_and(|placed| placed.replicas.contains(&self.node.id()))
    }

    /// The highest leader epoch among this shard's partitions.
    pub(crate) fn latest_epoch(&self) -> LeaderEpoch {
        let hosted = self.hosted.borrow();
        hosted.values().map(|hosted| hosted.leader.borrow().epoch()).max().unwrap_or(LeaderEpoch(0))
    }

    /// Raises all partitions to this leader epoch, and installs the image that advertises it.
    pub(crate) fn lead_since(&self, epoch: LeaderEpoch, image: Arc<MetadataImage>) {
        for hosted in self.hosted.borrow().values() {
            hosted.leader.borrow_mut().follow_epoch(epoch);
        }
        *self.image.borrow_mut() = image;
    }

    /// This shard's part of each log directory.
    pub(crate) fn log_dirs(&self) -> &[Rc<LogDir>] {
        self.logs.homes()
    }

    /// The logs of all open replicas.
    pub(crate) fn all_logs(&self) -> Vec<Rc<Log>> {
        self.hosted.borrow().values().map(|hosted| Rc::clone(&hosted.log)).collect()
    }

    /// Allows this shard to accept clients, after all shards have recovered their partitions.
    pub(crate) fn on_begun(&self) {
        self.phase.begun.set(true);
        self.phase.changed.notify();
    }
}
