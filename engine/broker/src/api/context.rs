//! The context of API handlers: narrow views of topics, partitions and coordinators.
//!
//! Handlers use these views instead of the shard, so they need not know which shard owns what.

use crate::api::authorizer::Authorizer;
use crate::cluster::forward;
use crate::cluster::{node_probe, peers};
use crate::coordinators::groups::{self, partition_for_group};
use crate::coordinators::share_coordinator;
use crate::coordinators::state_log::{self, CoordinatorKey, Machine, StepContext, partition_for};
use crate::coordinators::transactions::{self, MarkerWrite, Target, TransactionLog};
use crate::metadata::{standalone_controller, topics};
use crate::network::request::{Request, ResponseTo};
use crate::partitions::hosted_partition::{HostedPartition, MarkerOrigin};
use crate::remote_storage::lookup;
use crate::remote_storage::record_deletion::{self, Deletion};
use crate::replication::log_dir_mover;
use crate::shard::lists::{CONCURRENT_READS, in_groups, unless_failed};
use crate::shard::moves::ReplicaUsage;
use crate::shard::node::Node;
use crate::shard::response::{self, Outcome};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::shard::share_sessions::{Change, Member};
use crate::shard::verification::Verifications;
use crate::share_groups::acquisition::{self, MemberRequest, SharePartitionResult};
use crate::share_groups::maintenance;
use controller::Requester;
use controller::requests::ControllerRequest;
use coordinator::{
    Client, ClientVersion, DelayedResponse, EPOCH_LAST, GroupCoordinator, Now, SharePartitionKey,
    ShareState, ShareStates, Ticket, TransactionCoordinator,
};
use metadata::changes::{NewTopic, Refusal};
use metadata::effective_config::SettingValues;
use metadata::group_settings::ShareRules;
use metadata::image::MetadataImage;
use model::{ErrorCode, Marker, Offset, Producer, ProducerId, TopicId, TopicPartition};
use remote_storage::failure::Failure;
use runtime::clock::{self, Nanos};
use runtime::timer;
use share_partition::ShareCounts;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::TimestampOffset;
use wire::api_key::{Api, ApiKey};
use wire::messages::{
    CreatableTopic, Message, NodeConnection, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};

/// The elements of a request's list, or their results, in the order of the request. An element that
/// has failed keeps its error through all later steps.
pub(crate) type Elements<T> = Vec<Result<T, ErrorCode>>;

/// A handler's access to topic metadata and topic changes.
#[derive(Clone, Copy)]
pub(crate) struct Topics<'a>(pub(super) &'a Rc<Shard>);

impl<'a> Topics<'a> {
    /// Encodes a response for sending.
    pub(crate) fn respond<M: Message>(self, to: ResponseTo, message: &M) -> Outcome {
        response::respond(self.0, to, message)
    }

    /// The authorizer for the request's principal.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// This shard's current metadata image.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// The state that all shards of this broker share.
    pub(crate) fn node(self) -> &'a Arc<Node> {
        &self.0.node
    }

    /// The lowest and highest version of an API. For a forwarded API, this is the range that both
    /// the broker and the controller support.
    pub(crate) fn versions_of(self, api: &Api) -> Option<(i16, i16)> {
        let own = (api.advertised_min, api.version_max);
        if !forward::is_forwarded(self.0, api.key) {
            return Some(own);
        }
        let speaks = self.0.membership.controller_versions.borrow();
        let (lowest, highest) = speaks.get(&(api.key as i16))?;
        Some((own.0.max(*lowest), own.1.min(*highest)))
    }

    /// The broker's static settings, which supply the defaults for topics.
    pub(crate) fn on_broker(self) -> &'a SettingValues {
        &self.0.node.config.set
    }

    /// Creates the unknown topics that a Metadata request names; one result each.
    pub(crate) async fn auto_create(
        self,
        new: Vec<NewTopic>,
        request: &Request,
    ) -> Vec<Result<(), Refusal>> {
        topics::create_for(self.0, new, Some(requester(request, ApiKey::Metadata))).await
    }

    /// Creates topics on behalf of a client. Returns those that could not be created.
    pub(crate) async fn create_for_client(
        self,
        wanted: Vec<CreatableTopic>,
        request: &Request,
    ) -> Vec<(String, Refusal)> {
        let client = requester(request, ApiKey::StreamsGroupHeartbeat);
        topics::create_for_client(self.0, wanted, client).await
    }

    /// Passes an authorized admin request to this standalone broker's built-in controller, and
    /// returns the controller's response.
    pub(crate) async fn decide<R: ControllerRequest>(
        self,
        body: R,
        request: &Request,
    ) -> R::Response {
        standalone_controller::decide(self.0, body, requester(request, R::KEY)).await
    }
}

/// The sender of a request, as the controller logs it and charges it for mutations.
fn requester(request: &Request, key: ApiKey) -> Requester {
    Requester::new(request.identity(), request.client().id, key, request.version)
}

/// A handler's access to partitions on any shard. Produce and fetch have faster paths.
#[derive(Clone, Copy)]
pub(crate) struct Partitions<'a>(pub(super) &'a Rc<Shard>);

impl<'a> Partitions<'a> {
    /// Whether the broker's session with the controller may have expired, so that other brokers may
    /// now lead its partitions.
    pub(crate) fn is_session_expired(self) -> bool {
        self.0.node.is_session_expired()
    }

    /// Whether the request arrived on the inter-broker listener.
    pub(crate) fn is_inter_broker(self, request: &Request) -> bool {
        self.0.node.is_inter_broker_listener(request.listener)
    }

    /// The authorizer for the request's principal.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// This shard's current metadata image.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// The state that all shards of this broker share.
    pub(crate) fn node(self) -> &'a Arc<Node> {
        &self.0.node
    }

    /// Runs `look_up` for each element on the shard that owns its partition.
    pub(crate) async fn look_up_each<I: Send + 'static, T: Send + 'static>(
        self,
        elements: Elements<(TopicPartition, I)>,
        look_up: impl AsyncFn(Owner<'_>, TopicPartition, I) -> Result<T, ErrorCode>
        + Clone
        + Send
        + 'static,
    ) -> Elements<T> {
        let work = async move |owner: &Rc<Shard>, id, it| look_up(Owner(owner), id, it).await;
        unless_failed(elements, async |all| self.0.call_each(all, CONCURRENT_READS, work).await)
            .await
    }

    /// Gets the high watermarks of partitions from their leaders, which may be other brokers.
    pub(crate) async fn high_watermarks(
        self,
        ids: BTreeSet<TopicPartition>,
    ) -> BTreeMap<TopicPartition, Result<i64, ErrorCode>> {
        let here = async |owner: Owner<'_>, id, ()| {
            Ok(owner.leader(id)?.leader.borrow().high_watermark().0)
        };
        let of_leader = async |leader, ids: Vec<TopicPartition>| match leader {
            Some(broker) => peers::high_watermarks_of(self.0, broker, &ids).await,
            None => self.look_up_each(ids.into_iter().map(|id| Ok((id, ()))).collect(), here).await,
        };
        let leader_of = |id: &TopicPartition| peers::remote_leader(self.0, *id);
        let ends = in_groups(ids.iter().copied().collect(), usize::MAX, leader_of, of_leader).await;
        ids.into_iter().zip(ends).collect()
    }

    /// See `record_deletion::delete`.
    pub(crate) async fn delete_records(
        self,
        deletions: Elements<(TopicPartition, Deletion)>,
    ) -> Elements<std::ops::Range<Offset>> {
        let delete = async |all| self.0.call_owners(all, record_deletion::delete).await;
        unless_failed(deletions, delete).await
    }

    /// Waits until the ISR of each partition has deleted the records below its new log start
    /// offset, so that the next leader cannot serve them again.
    pub(crate) async fn until_deleted(
        self,
        starts: Elements<(TopicPartition, Offset)>,
        until: Nanos,
    ) -> Elements<()> {
        let wait = async move |owner: Owner<'_>, id, start| {
            while !owner.leader(id)?.isr_has_deleted_below(start) {
                if clock::now() >= until {
                    return Err(ErrorCode::RequestTimedOut);
                }
                timer::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        };
        self.look_up_each(starts, wait).await
    }

    /// The outcomes of new connections to the other nodes.
    pub(crate) async fn node_connections(
        self,
        limit: Duration,
        age_max: Duration,
    ) -> Vec<NodeConnection> {
        node_probe::connections(self.0, limit, age_max).await
    }

    /// The disk usage of the replicas among `wanted`, or of all replicas. If each shard is
    /// advertised as a broker of its own, only this shard's replicas count.
    pub(crate) async fn sizes(
        self,
        wanted: Option<Vec<TopicPartition>>,
        with_tiers: bool,
    ) -> Vec<ReplicaUsage> {
        let scope = wanted.clone().map_or(Scope::All, Scope::Partitions);
        let _route = self.0.routes.enter(Traffic::Call, scope).await;
        let mut sizes = Vec::new();
        for to in self.0.node.represented_shards(self.0.id()) {
            let is_owned = |id: &TopicPartition| self.0.owner_of(*id) == to;
            let owned = wanted.as_ref().map(|ids| ids.iter().copied().filter(is_owned).collect());
            if !owned.as_ref().is_some_and(Vec::is_empty) {
                let measure = move |owner: Rc<Shard>| async move {
                    let mut sizes = owner.sizes(owned);
                    for one in sizes.iter_mut().filter(|_| with_tiers) {
                        one.tiered = lookup::tiered_sizes(&owner, one.id).await;
                    }
                    sizes
                };
                sizes.extend(self.0.call(to, measure).await);
            }
        }
        sizes
    }

    /// The replicas that this broker cannot serve: as a whole, or at the offsets of a failed read.
    pub(crate) async fn faults(self) -> Vec<(TopicPartition, Option<std::ops::Range<Offset>>)> {
        let mut faults = Vec::new();
        for to in self.0.node.represented_shards(self.0.id()) {
            faults.extend(self.0.call(to, |owner| async move { owner.faults().await }).await);
        }
        faults
    }

    /// Describes the transactions that wait for an operator.
    pub(crate) async fn undecided_transactions(self) -> Vec<String> {
        let mut all = Vec::new();
        for to in self.0.node.represented_shards(self.0.id()) {
            all.extend(self.0.call(to, async |owner| owner.undecided_transactions()).await);
        }
        all
    }

    /// Names the partitions whose clients wait for the store, and then what else stops tiering.
    pub(crate) async fn tiering_stalls(self) -> String {
        const NAMES_MAX: usize = 10;
        let mut stalls = Vec::new();
        for to in self.0.node.represented_shards(self.0.id()).filter(|_| self.0.node.tiers()) {
            stalls.extend(self.0.call(to, async |owner| owner.tiering_stalls()).await);
        }
        stalls.sort();
        let describe = |is_offline: bool| {
            let mut some = stalls.iter().filter(|it| it.is_offline == is_offline);
            let (first, why) = some.next().map(|it| (&it.name, &it.why))?;
            let names = Vec::from_iter(some.clone().take(NAMES_MAX).map(|it| &*it.name)).join(", ");
            Some(match some.count() {
                0 => format!("partition {first}: {why}"),
                count => format!("partition {first} and {count} more ({names}): {why}"),
            })
        };
        let others = self.0.node.remote.pause_reason().or_else(|| describe(false));
        Vec::from_iter(describe(true).into_iter().chain(others)).join("; ")
    }

    /// Queues moves of local replicas, each to the log directory with its index. See
    /// `log_dir_mover::request_move`.
    pub(crate) async fn move_to_log_dirs(
        self,
        moves: Elements<(TopicPartition, usize)>,
    ) -> Elements<()> {
        let queue = async |owner: Owner<'_>, id, dir| log_dir_mover::request_move(owner.0, id, dir);
        self.look_up_each(moves, queue).await
    }

    /// The role in which the sender of WriteTxnMarkers writes a marker. It counts as an operator on
    /// a single broker, or if it is a client that aborts.
    pub(crate) fn marker_origin(
        self,
        marker: Marker,
        transaction_version: i8,
        is_from_client: bool,
    ) -> MarkerOrigin {
        match (self.0.image().has_peers(), transaction_version) {
            (false, _) => MarkerOrigin::Operator,
            (true, 2..) => MarkerOrigin::CoordinatorWithNewEpoch,
            (true, _) if is_from_client && !marker.commit => MarkerOrigin::Operator,
            (true, _) => MarkerOrigin::Coordinator,
        }
    }

    /// Writes transaction markers. Returns once they are durable.
    pub(crate) async fn write_markers(
        self,
        writes: Elements<(TopicPartition, MarkerWrite)>,
    ) -> Elements<()> {
        unless_failed(writes, async |all| transactions::write_markers(self.0, all).await).await
    }
}

/// A handler's access to the partitions of the shard that owns them, with their local and remote
/// records.
#[derive(Clone, Copy)]
pub(crate) struct Owner<'a>(&'a Rc<Shard>);

impl Owner<'_> {
    /// A partition that this broker leads.
    pub(crate) fn leader(self, id: TopicPartition) -> Result<Rc<HostedPartition>, ErrorCode> {
        self.0.hosted(id).ok_or_else(|| self.0.unavailable_error(id))
    }

    /// This broker's replica of a partition, which may be a follower.
    pub(crate) fn replica(self, id: TopicPartition) -> Result<Rc<HostedPartition>, ErrorCode> {
        self.0.replica(id).ok_or_else(|| self.0.unavailable_error(id))
    }

    /// Whether this broker tiers the partition's topic.
    pub(crate) fn is_tiered(&self, hosted: &HostedPartition) -> bool {
        self.0.is_tiered(hosted.id)
    }

    /// The offset after the partition's last record in the bucket, if the bucket has any.
    pub(crate) async fn tiered_end(
        &self,
        hosted: &HostedPartition,
    ) -> Result<Option<Offset>, Failure> {
        Box::pin(lookup::tiered_end(self.0, hosted)).await
    }

    /// The largest timestamp of the partition's local and remote records, or -1.
    pub(crate) async fn max_timestamp(&self, hosted: &HostedPartition) -> Result<i64, Failure> {
        lookup::max_timestamp(self.0, hosted).await
    }

    /// The first local or remote record below the offset `below` whose timestamp is at least
    /// `timestamp`.
    pub(crate) async fn find_timestamp(
        &self,
        hosted: &HostedPartition,
        timestamp: i64,
        below: Offset,
    ) -> Result<Option<TimestampOffset>, Failure> {
        lookup::find_timestamp(self.0, hosted, timestamp, below).await
    }
}

/// Runs a step that can fail on the coordinator of each element that has not failed yet.
async fn step_each<M: Machine, K: CoordinatorKey, I: Send + 'static, T: Send + 'static>(
    shard: &Rc<Shard>,
    elements: Elements<(K, I)>,
    step: impl Fn(StepContext<'_>, &mut M, Now, K, I) -> Result<T, ErrorCode> + Clone + Send + 'static,
) -> Elements<T> {
    let run = async |valid| {
        state_log::step_each(shard, valid, step).await.into_iter().map(Result::flatten).collect()
    };
    unless_failed(elements, run).await
}

/// A handler's access to the group coordinators on all shards.
#[derive(Clone, Copy)]
pub(crate) struct Groups<'a>(pub(super) &'a Rc<Shard>);

impl Groups<'_> {
    /// The authorizer for the request's principal.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// This shard's current metadata image.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// Moves the groups of this broker's coordinators back, and returns an error code for each.
    pub(crate) async fn rewind(self, rewinds: Vec<wire::messages::Rewind>) -> Vec<i16> {
        crate::coordinators::rewinds::apply(self.0, rewinds).await
    }

    /// Checks that the cluster and this broker both enable the feature of a group protocol.
    pub(crate) fn check_protocol(self, feature: &str) -> Result<(), ErrorCode> {
        match self.0.node.config.disabled_features.contains(&feature) {
            true => Err(ErrorCode::UnsupportedVersion),
            false => self.0.image().check_feature(feature),
        }
    }

    /// The group's partition of `__consumer_offsets`.
    pub(crate) async fn partition_for(self, group: &str) -> Result<TopicPartition, ErrorCode> {
        partition_for_group(self.0, group).await
    }

    /// Runs `step` on the group's coordinator. Returns once its records and all earlier ones are
    /// committed.
    pub(crate) async fn step<T: Send + 'static>(
        self,
        group: &str,
        step: impl FnOnce(StepContext<'_>, &mut GroupCoordinator, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        state_log::step_at(self.0, group, step).await
    }

    /// Like `step` for each group, with one call per shard.
    pub(crate) async fn step_each<I: Send + 'static, T: Send + 'static>(
        self,
        groups: Elements<(String, I)>,
        step: impl Fn(StepContext<'_>, &mut GroupCoordinator, String, I) -> Result<T, ErrorCode>
        + Clone
        + Send
        + 'static,
    ) -> Elements<T> {
        step_each(self.0, groups, move |here, groups, _, id, it| step(here, groups, id, it)).await
    }

    /// Like `step`, for records in a producer's transaction. The transaction is checked and the
    /// records are appended without a yield, so that no marker can come in between.
    pub(crate) async fn step_in_transaction<T: Send + 'static>(
        self,
        group: &str,
        producer: Producer,
        guard: Option<partition::VerificationGuard>,
        step: impl FnOnce(StepContext<'_>, &mut GroupCoordinator, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        state_log::with_coordinator(
            self.0,
            group,
            move |shard, log: Rc<groups::GroupLog>| async move {
                let admitted = |here: StepContext<'_>, coordinator: &mut GroupCoordinator, now| {
                    let (hosted, again) = (log.hosted(), ErrorCode::CoordinatorNotAvailable);
                    let admitted = hosted.producers.borrow().admit_transactional(producer, guard);
                    admitted.map_err(|error| hosted.retriable_if_verified(error, guard, again))?;
                    Ok(step(here, coordinator, now))
                };
                log.run(&shard, admitted).await?
            },
        )
        .await
    }

    /// Handles a share group heartbeat. In a cluster, the coordinator initializes the share state
    /// before it assigns a partition, because the partition's leader may be another broker.
    pub(crate) async fn share_heartbeat(
        self,
        request: ShareGroupHeartbeatRequest,
        client: Client,
    ) -> Result<ShareGroupHeartbeatResponse, ErrorCode> {
        let group = request.group_id.clone();
        state_log::with_coordinator(
            self.0,
            &group,
            move |shard, log: Rc<groups::GroupLog>| async move {
                let turns = &shard.membership.share_init_turns;
                let turn = shard.node.is_in_cluster().then(|| turns.take(request.group_id.clone()));
                if let Some(turn) = &turn {
                    turn.wait().await;
                    let new = log.run(&shard, |here: StepContext<'_>, groups, _| {
                        groups.share_states_to_initialize(&request, &here.topics())
                    });
                    let results = share_coordinator::initialize(&shard, new.await?, false).await;
                    results.into_iter().collect::<Result<(), _>>()?;
                }
                let beat = |here: StepContext<'_>, groups: &mut GroupCoordinator, now| {
                    let response = groups.share_heartbeat(now, &request, &client, &here.topics());
                    let pending = turn.as_ref().map(|_| {
                        groups.initializing_share_states(&request.group_id, &here.topics())
                    });
                    (response, pending.unwrap_or_default())
                };
                let (response, uninitialized) = log.run(&shard, beat).await?;
                // The next heartbeat retries a failed initialization.
                if !uninitialized.is_empty()
                    && share_coordinator::initialize(&shard, uninitialized.clone(), true)
                        .await
                        .iter()
                        .all(Result::is_ok)
                {
                    let note = |_: StepContext<'_>, groups: &mut GroupCoordinator, _| {
                        groups.on_share_states_initialized(&request.group_id, &uninitialized);
                    };
                    log.run(&shard, note).await?;
                }
                Ok(response)
            },
        )
        .await
    }

    /// Runs `step` on every group coordinator of this broker, or only on those of this shard if
    /// each shard is advertised as a broker of its own.
    pub(crate) async fn step_all<T: Send + 'static>(
        self,
        step: impl Fn(StepContext<'_>, &mut GroupCoordinator, Now) -> T + Send + Clone + 'static,
    ) -> Vec<Result<T, ErrorCode>> {
        state_log::step_at_all(self.0, step).await
    }

    /// Runs `step` on the group's coordinator for a request whose response may be delayed, such as
    /// JoinGroup. `step` gets a ticket, by which the coordinator later addresses the response.
    pub(crate) async fn parked(
        self,
        group: &str,
        step: impl FnOnce(StepContext<'_>, &mut GroupCoordinator, Now, Ticket) + Send + 'static,
    ) -> Result<DelayedResponse, ErrorCode> {
        state_log::with_coordinator(self.0, group, move |shard, log: Rc<groups::GroupLog>| async move {
            log.run_parked(&shard, step).await
        })
        .await
    }
}

/// A handler's access to share partition state on all shards.
#[derive(Clone, Copy)]
pub(crate) struct Shares<'a>(pub(super) &'a Rc<Shard>);

/// The partitions in which a share group has state, by topic.
pub(crate) type StatesOfGroup = Vec<(TopicId, Vec<i32>)>;

impl Shares<'_> {
    /// The authorizer for the request's principal.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// The share coordinator's key for a group's partition.
    pub(crate) fn key(group: &Arc<str>, topic: TopicId, partition: i32) -> SharePartitionKey {
        SharePartitionKey { group: Arc::clone(group), topic, partition }
    }

    /// This shard's current metadata image.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// The group's effective share settings.
    pub(crate) fn rules_of(self, group: &str) -> ShareRules {
        maintenance::rules_of(self.0, group)
    }

    /// Applies a request to the member's share session, and returns the session's partitions.
    ///
    /// # Errors
    /// The session does not exist, its epoch differs, or the session limit is reached.
    pub(crate) fn session(
        self,
        member: &Member,
        change: &Change<'_>,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        self.0.share_sessions.change(member, change)
    }

    /// The number of in-flight records and the delivery counters of each group's share partition.
    /// An element fails if this broker does not lead its partition.
    pub(crate) async fn counts(
        self,
        wanted: Elements<(TopicPartition, Arc<str>)>,
    ) -> Elements<(i64, ShareCounts)> {
        let count = async |owner: Owner<'_>, id, group: Arc<str>| {
            owner.leader(id)?;
            let Some(shared) = owner.0.share_partitions.find(id, &group) else {
                return Ok(Default::default());
            };
            let window = shared.window.borrow();
            Ok((window.in_flight(), window.counts()))
        };
        Partitions(self.0).look_up_each(wanted, count).await
    }

    /// Acknowledges and acquires records for a member, on the shards that own its partitions.
    pub(crate) async fn serve(self, request: MemberRequest) -> Vec<SharePartitionResult> {
        acquisition::serve_on_owners(self.0, request).await
    }

    /// The key's partition of `__share_group_state`.
    pub(crate) async fn partition_for(self, key: &str) -> Result<TopicPartition, ErrorCode> {
        partition_for::<ShareStates>(self.0, key).await
    }

    /// Runs `step` on each key's share coordinator. Returns once its records and all earlier ones
    /// are committed.
    pub(crate) async fn step_each<I: Send + 'static, T: Send + 'static>(
        self,
        elements: impl Iterator<Item = (SharePartitionKey, I)>,
        step: impl Fn(&mut ShareStates, &SharePartitionKey, Now, I) -> Result<T, ErrorCode>
        + Clone
        + Send
        + 'static,
    ) -> Elements<T> {
        let elements = elements.map(Ok).collect();
        step_each(self.0, elements, move |_, states, now, key, it| step(states, &key, now, it))
            .await
    }

    /// Like `step_each`, for a step that stores state. In a cluster it fails with a retriable error
    /// while this broker does not know the topic, because that state would be discarded as
    /// belonging to a deleted topic.
    pub(crate) async fn write_each<I: Send + 'static>(
        self,
        elements: impl Iterator<Item = (SharePartitionKey, I)>,
        step: fn(&mut ShareStates, &SharePartitionKey, Now, I) -> Result<(), ErrorCode>,
    ) -> Elements<()> {
        step_each(self.0, elements.map(Ok).collect(), move |here, states, now, key, it| {
            let image = here.image();
            let is_known = !image.has_peers() || image.by_id.contains_key(&key.topic);
            is_known
                .then(|| step(states, &key, now, it))
                .ok_or(ErrorCode::CoordinatorLoadInProgress)?
        })
        .await
    }

    /// Reads the summaries of share partitions' states, from coordinators on any broker.
    pub(crate) async fn summaries(
        self,
        keys: impl Iterator<Item = SharePartitionKey>,
    ) -> Elements<Option<ShareState>> {
        share_coordinator::summaries(self.0, keys).await
    }

    /// Checks that the group is empty, so that its offsets may be changed. Returns the partitions
    /// in which it has state.
    ///
    /// # Errors
    /// The share group does not exist, or has members.
    pub(crate) async fn check_empty(self, group: &str) -> Result<StatesOfGroup, ErrorCode> {
        let id = group.to_owned();
        let step = Groups(self.0).step(group, move |_, groups, _| groups.share_states_of(&id));
        let (states, has_members) = step.await?.ok_or(ErrorCode::GroupIdNotFound)?;
        if has_members { Err(ErrorCode::NonEmptyGroup) } else { Ok(states) }
    }

    /// Whether a share group with this ID exists or could be created.
    pub(crate) async fn could_be_share_group(self, group: &str) -> bool {
        let id = group.to_owned();
        let step = move |_: StepContext<'_>, groups: &mut GroupCoordinator, _| {
            groups.may_be_share_group(&id)
        };
        Groups(self.0).step(group, step).await.unwrap_or(false)
    }

    /// Like `check_empty`, but first creates the group if it does not exist.
    ///
    /// # Errors
    /// The group has another type, or has members.
    pub(crate) async fn ensure_empty_group(self, group: &str) -> Result<(), ErrorCode> {
        let id = group.to_owned();
        let step =
            Groups(self.0).step(group, move |_, groups, now| groups.ensure_share_group(now, &id));
        step.await??;
        self.check_empty(group).await.map(drop)
    }

    /// Sets a share group's start offsets. Each partition comes with the name of its topic.
    pub(crate) async fn reset_start_offsets(
        self,
        group: &str,
        starts: Elements<(&str, TopicPartition, i64)>,
    ) -> Elements<()> {
        let reset = async |starts: Vec<(&str, TopicPartition, i64)>| {
            let new = starts
                .iter()
                .map(|(topic, id, _)| (id.topic_id, (*topic).to_owned(), id.partition.0));
            let (name, new) = (group.to_owned(), Vec::from_iter(new));
            let step = Groups(self.0).step(group, move |_, groups, _| {
                groups.change_share_states(&name, &[], &new);
            });
            if let Err(error) = step.await {
                return vec![Err(error); starts.len()];
            }
            let group = group.into();
            let key = |id: &TopicPartition| Self::key(&group, id.topic_id, id.partition.0);
            let keyed = starts.iter().map(|(_, id, start)| (key(id), *start));
            acquisition::reset_states(self.0, keyed.collect()).await
        };
        unless_failed(starts, reset).await
    }

    /// Deletes the state of empty share groups in some of their topics. An element is a group with
    /// one topic and its partitions.
    pub(crate) async fn delete_states(self, topics: &[(&str, TopicId, &[i32])]) -> Elements<()> {
        let keys = topics.iter().flat_map(|(group, topic, partitions)| {
            let group = Arc::from(*group);
            partitions.iter().map(move |partition| Self::key(&group, *topic, *partition))
        });
        let mut results = acquisition::delete_states(self.0, keys.collect()).await.into_iter();
        let deleted = topics.iter().map(|(group, topic, partitions)| {
            let all = results.by_ref().take(partitions.len()).fold(Ok(()), Result::and);
            all.map(|()| (*group, *topic))
        });
        // A group's list of partitions is one record, so all its topics leave it in one step.
        let forget = async |deleted: Vec<(&str, TopicId)>| {
            let by_group = Vec::from_iter(deleted.chunk_by(|a, b| a.0 == b.0));
            let gone = by_group.iter().map(|same| {
                Ok((same[0].0.to_owned(), Vec::from_iter(same.iter().map(|(_, topic)| *topic))))
            });
            let results = Groups(self.0).step_each(gone.collect(), |_, groups, id, gone| {
                groups.change_share_states(&id, &gone, &[]);
                Ok(())
            });
            let results = by_group.iter().zip(results.await);
            results.flat_map(|(same, result)| std::iter::repeat_n(result, same.len())).collect()
        };
        unless_failed(deleted.collect(), forget).await
    }
}

/// A handler's access to the transaction coordinators on all shards.
#[derive(Clone, Copy)]
pub(crate) struct Transactions<'a>(pub(super) &'a Rc<Shard>);

impl Transactions<'_> {
    /// The authorizer for the request's principal.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// This shard's current metadata image.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// The transactional ID's partition of `__transaction_state`.
    pub(crate) async fn partition_for(self, id: &str) -> Result<TopicPartition, ErrorCode> {
        partition_for::<TransactionCoordinator>(self.0, id).await
    }

    /// Allocates an unused producer ID.
    ///
    /// # Errors
    /// No ID is available.
    pub(crate) fn take_producer_id(self) -> Result<ProducerId, ErrorCode> {
        self.0.take_producer_id()
    }

    /// Runs `step` on the transactional ID's coordinator. Returns once its records and all earlier
    /// ones are committed.
    pub(crate) async fn step<T: Send + 'static>(
        self,
        id: &str,
        step: impl FnOnce(StepContext<'_>, &mut TransactionCoordinator, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        state_log::step_at(self.0, id, step).await
    }

    /// Like `step` for each transactional ID, with one call per shard.
    pub(crate) async fn step_each<I: Send + 'static, T: Send + 'static>(
        self,
        ids: Elements<(String, I)>,
        step: impl Fn(&mut TransactionCoordinator, Now, String, I) -> Result<T, ErrorCode>
        + Clone
        + Send
        + 'static,
    ) -> Elements<T> {
        step_each(self.0, ids, move |_, machine, now, id, it| step(machine, now, id, it)).await
    }

    /// Runs `step` on every transaction coordinator of this broker, or only on those of this shard
    /// if each shard is advertised as a broker of its own.
    pub(crate) async fn step_all<T: Send + 'static>(
        self,
        step: impl Fn(StepContext<'_>, &mut TransactionCoordinator, Now) -> T + Send + Clone + 'static,
    ) -> Vec<Result<T, ErrorCode>> {
        state_log::step_at_all(self.0, step).await
    }

    /// The outcomes of the doubted transactions that this broker coordinates.
    pub(crate) async fn outcomes(
        self,
        doubted: Vec<wire::messages::DoubtedTransaction>,
    ) -> wire::messages::ListTransactionsResponse {
        crate::coordinators::outcomes::find(self.0, doubted).await
    }

    /// Commits or aborts a transaction. On return the outcome is durable, and the markers are
    /// usually written.
    pub(crate) async fn end(
        self,
        id: &str,
        producer: Producer,
        commit: bool,
        version: ClientVersion,
    ) -> Result<Producer, ErrorCode> {
        let name = id.to_owned();
        state_log::with_coordinator(self.0, id, move |shard, log: Rc<TransactionLog>| async move {
            let step = log.run(&shard, |here: StepContext<'_>, coordinator, now| {
                // A new producer ID is taken only when the epoch is exhausted. IDs come from the
                // controller, and transactions must continue while it is unavailable.
                let is_last = producer.epoch >= EPOCH_LAST;
                let fresh = if is_last { here.take_producer_id()? } else { producer.id };
                coordinator.end(now, &name, producer, commit, version, fresh)
            });
            let ended = step.await??;
            transactions::until_markers_written(&log, &name).await;
            Ok(ended)
        })
        .await
    }

    /// Verifies that a producer may write to these partitions in its transaction (KIP-890).
    pub(crate) async fn verify(
        self,
        id: &str,
        written: Vec<Target>,
        version: ClientVersion,
    ) -> Verifications {
        transactions::verify(self.0, id, written, version).await
    }
}
