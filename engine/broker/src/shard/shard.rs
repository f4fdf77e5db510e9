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
use crate::observe::partition_log::{log_recovery, partition_name, with_remedy};
use crate::observe::request_counts::RequestCounts;
use crate::observe::stages::StageTimes;
use crate::observe::topic_traffic::TopicTraffic;
use crate::partitions::hosted_partition::{Host, HostedPartition, IdleFollower, Role};
use crate::partitions::isr_proposal::IsrProposal;
use crate::partitions::producer_state::ProducerState;
use crate::partitions::remote_log::{Recorded, Tier};
use crate::partitions::replicated::Change;
use crate::quotas::client::{running_client, spawn_for};
use crate::shard::catalogue::Catalogue;
use crate::shard::hosted_changes::HostedChanges;
use crate::shard::membership::Membership;
use crate::shard::moves::{Moves, Stored};
use crate::shard::node::Node;
use crate::shard::placement::{Placement, RoutedImage};
use crate::shard::produce_results::{ProduceResults, Results};
use crate::shard::producer_ids::ProducerIds;
use crate::shard::remote_storage::Remote;
use crate::shard::routes::{Routes, Scope, Traffic};
use crate::shard::security_watch::SecurityWatch;
use crate::shard::share_sessions::ShareSessions;
use crate::shard::shared_partition::SharedPartitions;
use crate::shard::turns::SlowProduces;
use crate::shard::verification::Verifications;
use config::logging::{error, info, warning};
use metadata::image::{MetadataImage, TopicImage};
use model::limits::DECOMPRESSED_BYTES_MAX;
use model::{BatchRewriter, ErrorCode, LeaderEpoch, Offset, ProducerId, TopicPartition};
use partition::Leader;
use runtime::answers::{AnswerId, Answers};
use runtime::budget::Budget;
use runtime::buffer::{ChunkPool, ChunkWriter, SharedBytes};
use runtime::clock::{self, Nanos};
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
use std::time::Duration;
use storage::directory::data_dirs::Recovery;
use storage::directory::log_manager::{LogManagerConfig, Opened, Refusal};
use storage::directory::topic_changes::CatalogStore;
use storage::{Log, LogDir, LogManager, StorageError, TailCache};
use wire::produce::ProduceResult;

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

/// Partitions closed at a time.
const AT_A_TIME: usize = 32;
/// What could not be done for want of space is tried again so often.
const MEND_EVERY: Duration = Duration::from_secs(5);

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
    hosted: RefCell<FxHashMap<TopicPartition, Rc<HostedPartition>>>,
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
    follower_kinds: &'static [CoordinatorKind],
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
    calls: Answers<Box<dyn Any>>,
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

    /// Opens the partitions that the catalog knew at the start. What cannot be opened is refused, and told.
    pub(crate) async fn open_all(self: &Rc<Self>, image: Arc<MetadataImage>, found: &Recovery) {
        let own =
            |topic: &Arc<TopicImage>| self.own(topic).map(|id| (id, topic.log)).collect::<Vec<_>>();
        let wanted = image.by_id.values().flat_map(own).collect();
        self.membership.begin_with(&found.committed);
        let opened = self.logs.open(wanted, found).await;
        self.apply_dynamic_settings(&image);
        *self.image.borrow_mut() = image;
        self.tell_refused();
        self.serve_opened(opened).await;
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

    fn tell_refused(&self) {
        let image = self.image();
        for Refusal { id, error } in self.logs.refusals() {
            let (name, error) = (partition_name(&image, id), with_remedy(&error));
            error!(
                "Failed to open the log; the partition is offline.",
                partition = name,
                error = error
            );
        }
    }

    /// Serves partitions whose logs were opened, many at a time: what is known of their producers is read first.
    pub(super) async fn serve_opened(self: &Rc<Self>, opened: Vec<Opened>) {
        let queue = RefCell::new(opened);
        let server = || async {
            loop {
                let next = queue.borrow_mut().pop();
                let Some(Opened { id, log, recovered }) = next else { break };
                let name = partition_name(&self.image(), id);
                log_recovery(&name, log.log_end(), &recovered);
                let recovery = Box::pin(Tier::recover(&log, &name, self.is_tiered(id)));
                let start = recovery.await.unwrap_or_else(|error| {
                    error!(
                        "Failed to recover a tiered log; the partition is offline.",
                        partition = name,
                        error = error
                    );
                    log.set_offline();
                    Recorded::default()
                });
                let limit = self.node.config.producer_ids_max;
                let producers = ProducerState::recover(&log, &name, limit).await;
                // The topic may have been deleted meanwhile.
                let image = self.image();
                // Or the partition may have moved away.
                match image.by_id.get(&id.topic_id).filter(|topic| self.has(topic, id)) {
                    Some(topic) => self.serve(id, topic, log, producers, start),
                    None => {
                        if let Err(error) = self.logs.remove(&log).await {
                            warning!("Cannot remove the log.", partition = name, error = error);
                        }
                        let _ = self.logs.sync_removed().await;
                    }
                }
            }
        };
        let servers = queue.borrow().len().min(AT_A_TIME);
        runtime::all((0..servers).map(|_| server()).collect()).await;
    }

    /// Begins to serve a partition.
    pub(super) fn serve(
        self: &Rc<Self>,
        id: TopicPartition,
        topic: &TopicImage,
        log: Rc<Log>,
        producers: ProducerState,
        recorded: Recorded,
    ) {
        let role = if recorded.is_truncated { Role::Follows } else { self.node.first_role() };
        let start = recorded.start.unwrap_or(log.log_start());
        if start < log.log_start() && !recorded.is_start_missing {
            self.node.remote.identity.on_evicted_log();
        }
        // Never below an epoch that is in the log: a superblock may have been restored from an older copy. What is
        // copied goes on in the epoch that it has.
        let step = i32::from(role == Role::Leads);
        let after = |epoch: LeaderEpoch| LeaderEpoch(epoch.0.saturating_add(step));
        let Some(placed) = topic.placed(id.partition.0) else {
            unreachable!("a partition is served as part of its topic")
        };
        let epoch = log
            .latest_epoch()
            .map_or(placed.leader_epoch, |latest| placed.leader_epoch.max(after(latest)));
        let leader = match role {
            // What more of it is committed its leader will tell, or its followers.
            Role::Follows => {
                let noted = self.membership.committed.borrow().get(&id).map(|(_, noted)| *noted);
                let committed = noted.unwrap_or_default().max(log.log_start());
                Leader::replicated(epoch, start, log.log_end(), committed)
            }
            Role::Leads | Role::Copies => Leader::new(epoch, start, log.log_end()),
        };
        producers.borrow_mut().set_limit(self.node.config.producer_ids_max);
        // The settings may have changed while the log was being opened.
        log.set_settings(topic.log);
        let name = format!("{}-{}", topic.name, id.partition).into();
        let tier = Tier::new(self.node.tiers(), recorded);
        let hosted = HostedPartition::new(name, leader, log, producers, tier, topic.flushing, role);
        let hosted = Rc::new(hosted);
        self.change_hosted(id).insert(id, Rc::clone(&hosted));
        match role {
            Role::Leads => self.begin_state(&hosted, topic),
            Role::Follows => self.take_role(&hosted),
            Role::Copies => {}
        }
    }

    /// Begins the state that follows from an internal topic's partition.
    fn begin_state(&self, hosted: &Rc<HostedPartition>, topic: &TopicImage) {
        if let Some(kind) = self.follower_kinds.iter().find(|kind| topic.name == kind.topic) {
            let follower = (kind.begin)(self, Rc::clone(hosted));
            self.followers.borrow_mut().insert(hosted.id, follower);
        }
    }

    pub(crate) fn take_role(self: &Rc<Self>, hosted: &Rc<HostedPartition>) {
        let image = self.image();
        let topic = image.by_id.get(&hosted.id.topic_id).filter(|_| !image.brokers.is_empty());
        let Some(topic) = topic else { return };
        let Some(placed) = topic.placed(hosted.id.partition.0) else { return };
        let change = hosted.obey(self, self.node.id(), topic, placed, &image);
        if change != Change::None {
            self.hosted_changes.note(hosted.id);
        }
        match placed.leader == self.node.id() && hosted.role() != Role::Leads {
            true => self.membership.not_leading.borrow_mut().insert(hosted.id),
            false => self.membership.not_leading.borrow_mut().remove(&hosted.id),
        };
        match change {
            Change::None => {}
            Change::Began => {
                if image.has_peers() {
                    // Clients may have heard of it from others, and sooner.
                    hosted.refusals.note(None, ErrorCode::NotLeaderOrFollower);
                }
                self.begin_state(hosted, topic);
                // It is read at once: the leader before may have left something half done.
                let state = self.followers.borrow().get(&hosted.id).cloned();
                state.into_iter().for_each(|state| state.on_lost(self));
            }
            Change::Ended => {
                self.shared.on_gone(hosted.id);
                let state = self.followers.borrow_mut().remove(&hosted.id);
                state.into_iter().for_each(|state| state.on_lost(self));
                self.take_role(hosted);
            }
        }
    }

    /// Removes a replica; `make_replica` follows. Returns false if the replica must stay as it is.
    ///
    /// # Errors
    /// The disk's.
    pub(crate) async fn drop_replica(
        self: &Rc<Self>,
        id: TopicPartition,
    ) -> Result<bool, StorageError> {
        let is_here = self.image().by_id.get(&id.topic_id).is_some_and(|topic| self.has(topic, id));
        let leads = self.replica(id).is_some_and(|hosted| hosted.role() == Role::Leads);
        let was_removed = self.membership.given_up.borrow_mut().remove(&id);
        // Otherwise another task has its open log, and is about to serve it again.
        let is_at_rest =
            was_removed || self.replica(id).is_some() || self.logs.refusal(id).is_some();
        if !is_here || leads || !is_at_rest {
            return Ok(false);
        }
        let hosted = self.change_hosted(id).remove(&id);
        self.membership.committed.borrow_mut().remove(&id);
        match hosted {
            Some(hosted) => self.remove_gone(&hosted).await?,
            None => self.logs.remove_refused(|one| one == id).await?,
        }
        self.logs.sync_removed().await.map(|()| true)
    }

    /// Begins a replica that was given up, empty.
    ///
    /// # Errors
    /// The disk's: the partition is refused then.
    pub(crate) async fn make_replica(
        self: &Rc<Self>,
        id: TopicPartition,
    ) -> Result<(), StorageError> {
        let made = self.logs.make(&[id], |_| true).await;
        let image = self.image();
        let topic = &image.by_id[&id.topic_id];
        let created = self.logs.create(id, topic.log);
        made?;
        self.serve(id, topic, created?, ProducerState::default(), Recorded::default());
        Ok(())
    }

    /// Ends and removes a partition that nobody finds here any more.
    pub(super) async fn remove_gone(
        self: &Rc<Self>,
        hosted: &Rc<HostedPartition>,
    ) -> Result<(), StorageError> {
        let state = self.followers.borrow_mut().remove(&hosted.id);
        self.membership.committed.borrow_mut().remove(&hosted.id);
        self.shared.on_gone(hosted.id);
        let _ = hosted.close(&**self, false).await;
        state.into_iter().for_each(|state| state.on_lost(self));
        self.logs.remove(&hosted.log).await
    }

    /// Cuts off the end of a partition's log, which is a copy: nothing at or behind `to` is left.
    ///
    /// # Errors
    /// As `Log::truncate`. The partition is served again in any case.
    pub(crate) async fn cut(
        self: &Rc<Self>,
        hosted: &Rc<HostedPartition>,
        to: Offset,
    ) -> Result<Offset, StorageError> {
        // Whoever serves a log takes all of it for durable, also if the cut fails.
        while hosted.role() != Role::Leads && hosted.log.flushed().durable < hosted.log.log_end() {
            hosted.sync_soon(hosted.log.log_end());
            let synced = hosted.until_durable(hosted.log.log_end(), hosted.failures()).await;
            synced.map_err(|_| {
                StorageError::Unusable("the partition's disk is full or failed".to_owned())
            })?;
        }
        if hosted.role() == Role::Leads || hosted.is_closing() {
            // It has come to lead since it was told to.
            return Ok(hosted.log.log_end());
        }
        let committed = hosted.leader.borrow().high_watermark().min(to);
        let truncation = hosted.producers.truncate(&hosted.log, &hosted.name, to);
        let cut = self.reopen(hosted, truncation).await;
        if let Some(hosted) = self.replica(hosted.id) {
            hosted.on_leaders_high_watermark(&**self, committed);
        }
        cut
    }

    /// Tries again, for ever, what was refused for want of space or files.
    pub(crate) async fn mend_for_ever(self: Rc<Self>) {
        let mut lasts = self.logs.memory_lasts();
        loop {
            runtime::timer::sleep(MEND_EVERY).await;
            if self.stopping.get() {
                return;
            }
            if std::mem::replace(&mut lasts, self.logs.memory_lasts()) && !lasts {
                warning!(
                    "Writes with acks=1 now wait for the disk, because this shard's file in \
                     weir.tail.shared was removed; check RemoveIPC in logind.conf."
                );
            }
            let opened = self.logs.open_refused().await;
            for opened in &opened {
                let name = partition_name(&self.image(), opened.id);
                info!("The partition is online again.", partition = name);
            }
            self.serve_opened(opened).await;
        }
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

    /// Looks for records to delete, for ever.
    pub(crate) async fn retain_for_ever(self: Rc<Self>) {
        let every = Duration::from_millis(self.node.config.retention_check_ms);
        // A copy begins where its source begins.
        while !self.node.is_shadow() {
            runtime::timer::sleep(every).await;
            for hosted in self.all_hosted() {
                // A read may have failed for a moment only, or a marker have come since.
                hosted.make_sure().await;
                if hosted.role() == Role::Follows {
                    // It begins where its leader begins.
                    continue;
                }
                let image = self.image();
                let Some(topic) = image.by_id.get(&hosted.id.topic_id) else { continue };
                hosted.retain(topic.retention).await;
            }
        }
    }

    /// Closes every partition; true if all of it is durable and need not be scanned.
    pub(crate) async fn close_all(self: &Rc<Self>) -> bool {
        self.hosted_changes.note_all();
        let closing = self.hosted.take();
        let queue = RefCell::new(closing.values().collect::<Vec<_>>());
        let all_closed = Cell::new(true);
        let closer = || async {
            loop {
                let next = queue.borrow_mut().pop();
                let Some(hosted) = next else { break };
                if let Err(error) = hosted.close(&**self, true).await {
                    error!("Failed to close the log.", partition = hosted.name, error = error);
                    all_closed.set(false);
                }
            }
        };
        runtime::all((0..AT_A_TIME.min(closing.len())).map(|_| closer()).collect()).await;
        let mut clean = all_closed.get();
        for home in self.homes() {
            let Some(journal) = home.journal() else { continue };
            if !clean {
                journal.stop().await;
            } else if let Err(error) = journal.close().await {
                error!("Failed to close the journal.", dir = home.path().display(), error = error);
                clean = false;
            }
        }
        // The journals have written down what is known of each log: only now may those go.
        drop(closing);
        clean
    }

    /// Runs `body` on shard `to` and waits for what it returns. For rare things. Once begun it runs
    /// to its end, also if the caller goes away: a client that hangs up leaves nothing half done.
    pub(crate) async fn call<T: Send + 'static, F: Future<Output = T> + 'static>(
        self: &Rc<Self>,
        to: usize,
        body: impl FnOnce(Rc<Self>) -> F + Send + 'static,
    ) -> T {
        let (place, from, client) = (self.calls.open(), self.id(), running_client());
        let id = place.id();
        let output =
            |output: Box<dyn Any>| *output.downcast().expect("the call returns what it returns");
        if to == from {
            let body = body(Rc::clone(self));
            let back = Rc::clone(self);
            let task = async move {
                let output = body.await;
                back.calls.give(id, Box::new(output));
            };
            spawn_for(client, Box::pin(task));
            return output(place.await);
        }
        self.mailbox.until_room().await;
        self.mailbox.send(
            to,
            Message::Call(Box::new(move |there| {
                let there = Rc::clone(there);
                let task = async move {
                    let output = body(Rc::clone(&there)).await;
                    let answer = Message::Call(Box::new(move |back: &Rc<Self>| {
                        back.calls.give(id, Box::new(output));
                    }));
                    there.mailbox.send(from, answer);
                };
                spawn_for(client, Box::pin(task));
            })),
        );
        output(place.await)
    }

    /// As `call`, on the shard that owns a partition. The owner does not change meanwhile.
    pub(crate) async fn call_owner<T: Send + 'static, F: Future<Output = T> + 'static>(
        self: &Rc<Self>,
        id: TopicPartition,
        body: impl FnOnce(Rc<Self>) -> F + Send + 'static,
    ) -> T {
        let _route = self.routes.enter(Traffic::Call, Scope::Partition(id)).await;
        self.call(self.owner_of(id), body).await
    }

    /// Whether requests have places of which there are only a few, or wait for them or for memory: of one connection
    /// they come one at a time then, else a single one would take all that is given back.
    pub(crate) fn places_are_taken(&self) -> bool {
        self.unpacked.is_used()
            || self.large_answers.is_used()
            || self.other_answer_memory.is_short()
    }
}

impl Host for Shard {
    fn answer_produce(&self, token: Token, index: u32, result: ProduceResult) {
        if usize::from(token.shard) == self.id() {
            self.requests.on_produced(token, index, result);
        } else {
            self.produce_results.push(&self.node.spare_results, (token, index, result));
        }
    }

    fn answer_moved(&self, token: Token) {
        let at = clock::now();
        if usize::from(token.shard) == self.id() {
            self.requests.on_moved(token, at, false);
        } else if !self.parked_fetches.on_moved(token, at) {
            self.mailbox.send(usize::from(token.shard), Message::Moved { token, at });
        }
    }

    fn tell_news(&self, to: IdleFollower, id: TopicPartition) {
        if usize::from(to.shard) != self.id() {
            self.mailbox.send(usize::from(to.shard), Message::News { to, id });
        } else if let Some(token) = self.replica_sessions.on_news(to.session_id, id) {
            self.answer_moved(token);
        }
    }

    fn stages(&self) -> &StageTimes {
        self.stages()
    }

    fn on_lost(self: Rc<Self>, id: TopicPartition) {
        if self.replica(id).is_some_and(|hosted| hosted.log.is_offline()) {
            self.membership.has_failed.set(true);
            self.membership.changed.notify();
        }
        let follower = self.followers.borrow().get(&id).cloned();
        if let Some(follower) = follower {
            follower.on_lost(&self);
        }
    }

    fn on_disk_full(&self) {
        self.membership.has_failed.set(true);
        self.membership.changed.notify();
    }

    fn on_proposal(&self, proposed: IsrProposal) {
        self.membership.proposed.borrow_mut().push(proposed);
        self.membership.changed.notify();
    }

    fn watch_followers(&self, id: TopicPartition) {
        self.membership.watched.borrow_mut().insert(id);
    }

    fn lag_ms_max(&self) -> u64 {
        self.node.lag_ms_max()
    }

    fn check_leads(&self, id: TopicPartition) -> Result<Option<partition::Replication>, ErrorCode> {
        let image = self.image.borrow();
        let topic = image.by_id.get(&id.topic_id);
        let replication =
            topic.and_then(|topic| Some(topic.replication(topic.placed(id.partition.0)?)));
        replication.map(|one| one.check_leads(|| self.node.is_cut_off())).transpose()
    }

    fn sends_to_followers(&self) -> bool {
        self.node.config.member.as_ref().is_some_and(|member| member.sends_to_nearest)
    }
}
