//! The context of API handlers: narrow views of topics, partitions and coordinators.
//!
//! Handlers use these views instead of the shard, so they need not know which shard owns what.

use crate::api::authorizer::Authorizer;
use crate::cluster::forward;
use crate::cluster::{node_probe, peers};
use crate::coordinators::groups::{self, partition_for_group};
use crate::coordinators::share_coordinator;
use crate::coordinators::state_log::{self, StepContext, partition_for};
use crate::coordinators::transactions::{self, Target, TransactionLog};
use crate::metadata::{standalone_controller, topics};
use crate::network::request::{Request, ResponseTo};
use crate::partitions::hosted_partition::{HostedPartition, MarkerOrigin};
use crate::remote_storage::lookup;
use crate::remote_storage::{awaited_upload, purged_input};
use crate::replication::log_dir_mover;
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
use model::{
    ErrorCode, Marker, Offset, PartitionIndex, Producer, ProducerId, TopicId, TopicPartition,
};
use remote_storage::failure::Failure;
use runtime::budget::Budget;
use runtime::clock::{self, Nanos};
use runtime::timer;
use share_partition::ShareCounts;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::TimestampOffset;
use wire::api_key::{Api, ApiKey};
use wire::messages::{
    CreatableTopic, Message, NodeConnection, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};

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

    /// Runs `body` on the shard that owns a partition. `body` also gets that shard's decompression
    /// budget.
    ///
    /// # Errors
    /// The partition is not served here, or `body` fails.
    pub(crate) async fn at<T: Send + 'static, F>(
        self,
        id: TopicPartition,
        body: impl FnOnce(Rc<HostedPartition>, Rc<Budget>) -> F + Send + 'static,
    ) -> Result<T, ErrorCode>
    where
        F: Future<Output = Result<T, ErrorCode>> + 'static,
    {
        let on_owner = move |owner: Rc<Shard>| async move {
            let hosted = owner.hosted(id).ok_or_else(|| owner.unavailable_error(id))?;
            body(hosted, Rc::clone(&owner.budgets.decompression)).await
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Runs `body` on the shard that owns a partition, as `at` does. `body` also gets access to the
    /// partition's records in the bucket.
    pub(crate) async fn at_owner<T: Send + 'static, F>(
        self,
        id: TopicPartition,
        body: impl FnOnce(Tiers, Rc<HostedPartition>) -> F + Send + 'static,
    ) -> Result<T, ErrorCode>
    where
        F: Future<Output = T> + 'static,
    {
        let on_owner = move |owner: Rc<Shard>| async move {
            let hosted = owner.hosted(id).ok_or_else(|| owner.unavailable_error(id))?;
            Ok(body(Tiers(owner), hosted).await)
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Inspects a local replica, which may be a follower.
    ///
    /// # Errors
    /// This broker has no open replica of the partition.
    pub(crate) async fn inspect_replica<T: Send + 'static>(
        self,
        id: TopicPartition,
        look: fn(&HostedPartition) -> T,
    ) -> Result<T, ErrorCode> {
        let on_owner = async move |owner: Rc<Shard>| {
            owner.replica(id).map(|hosted| look(&hosted)).ok_or_else(|| owner.unavailable_error(id))
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Gets a partition's high watermark from its leader, which may be another broker.
    ///
    /// # Errors
    /// The leader is unavailable.
    pub(crate) async fn high_watermark(self, id: TopicPartition) -> Result<i64, ErrorCode> {
        match peers::remote_leader(self.0, id) {
            Some(broker) => peers::high_watermark_of(self.0, broker, id).await,
            None => {
                let end = |hosted: Rc<HostedPartition>, _| async move {
                    Ok(hosted.leader.borrow().high_watermark().0)
                };
                self.at(id, end).await
            }
        }
    }

    /// Runs `HostedPartition::delete_records` on the leader, and wakes the followers. Returns the
    /// deleted offsets, which end at the new log start offset.
    pub(crate) async fn delete_records(
        self,
        id: TopicPartition,
        offset: Option<Offset>,
    ) -> Result<std::ops::Range<Offset>, ErrorCode> {
        let on_owner = move |owner: Rc<Shard>| async move {
            let hosted = owner.hosted(id).ok_or_else(|| owner.unavailable_error(id))?;
            hosted.check_writable()?;
            let before = hosted.log_start();
            let start = hosted.delete_records(offset).await?;
            hosted.wake_followers(&*owner);
            hosted.notify_consumers(&*owner);
            Ok(before..start)
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Starts uploading a tiered partition's records below `offset`, which are about to be deleted,
    /// if a restore may need them. Waits for the upload until the time `until`.
    pub(crate) async fn upload_below(
        self,
        id: TopicPartition,
        offset: Option<Offset>,
        until: Nanos,
    ) {
        let on_owner = async move |owner: Rc<Shard>| {
            if let Some(hosted) = owner.hosted(id) {
                awaited_upload::upload_below(&owner, &hosted, offset, until).await;
            }
        };
        if purged_input::is_kept(self.0, id) {
            self.0.call_owner(id, on_owner).await;
        }
    }

    /// Waits until all ISR members have deleted the records below `start`, so that the next leader
    /// cannot serve them again.
    pub(crate) async fn until_deleted(
        self,
        id: TopicPartition,
        start: Offset,
        until: Nanos,
    ) -> Result<(), ErrorCode> {
        let on_owner = async move |owner: Rc<Shard>| {
            while !owner
                .hosted(id)
                .ok_or_else(|| owner.unavailable_error(id))?
                .isr_has_deleted_below(start)
            {
                if clock::now() >= until {
                    return Err(ErrorCode::RequestTimedOut);
                }
                timer::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        };
        self.0.call_owner(id, on_owner).await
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

    /// Queues a move of the local replica to the log directory with the index `dir`. See
    /// `log_dir_mover::request_move`.
    pub(crate) async fn move_to_log_dir(
        self,
        id: TopicPartition,
        dir: usize,
    ) -> Result<(), ErrorCode> {
        self.0.call_owner(id, async move |owner| log_dir_mover::request_move(&owner, id, dir)).await
    }

    /// Writes a transaction marker to these partitions for WriteTxnMarkers. The sender counts as
    /// an operator on a single broker, or if it is a client that aborts.
    pub(crate) async fn write_markers(
        self,
        marker: (Marker, i64),
        (transaction_version, is_from_client): (i8, bool),
        partitions: Vec<TopicPartition>,
    ) -> Vec<Result<(), ErrorCode>> {
        let writer = match (self.0.image().has_peers(), transaction_version) {
            (false, _) => MarkerOrigin::Operator,
            (true, 2..) => MarkerOrigin::CoordinatorWithNewEpoch,
            (true, _) if is_from_client && !marker.0.commit => MarkerOrigin::Operator,
            (true, _) => MarkerOrigin::Coordinator,
        };
        transactions::write_markers(self.0, marker, partitions, writer).await
    }
}

/// A handler's lookups over the local and the remote records of a shard's partitions.
pub(crate) struct Tiers(Rc<Shard>);

impl Tiers {
    /// Whether this broker tiers the partition's topic.
    pub(crate) fn is_tiered(&self, hosted: &HostedPartition) -> bool {
        self.0.is_tiered(hosted.id)
    }

    /// The offset after the partition's last record in the bucket, if the bucket has any.
    pub(crate) async fn tiered_end(
        &self,
        hosted: &HostedPartition,
    ) -> Result<Option<Offset>, Failure> {
        Box::pin(lookup::tiered_end(&self.0, hosted)).await
    }

    /// The largest timestamp of the partition's local and remote records, or -1.
    pub(crate) async fn max_timestamp(&self, hosted: &HostedPartition) -> Result<i64, Failure> {
        lookup::max_timestamp(&self.0, hosted).await
    }

    /// The first local or remote record below the offset `below` whose timestamp is at least
    /// `timestamp`.
    pub(crate) async fn find_timestamp(
        &self,
        hosted: &HostedPartition,
        timestamp: i64,
        below: Offset,
    ) -> Result<Option<TimestampOffset>, Failure> {
        lookup::find_timestamp(&self.0, hosted, timestamp, below).await
    }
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
                    share_coordinator::initialize_all(&shard, new.await?, false).await?;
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
                    && share_coordinator::initialize_all(&shard, uninitialized.clone(), true)
                        .await
                        .is_ok()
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

/// A share group's partitions by topic, and whether the group has members.
type StatesOfGroup = (Vec<(TopicId, Vec<i32>)>, bool);

impl Shares<'_> {
    /// The authorizer for the request's principal.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// The share coordinator's key for a group's partition.
    pub(crate) fn key(group: &str, topic: TopicId, partition: i32) -> SharePartitionKey {
        SharePartitionKey { group: group.to_owned(), topic, partition }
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

    /// The number of a share partition's in-flight records, and its delivery counters. Returns
    /// `None` if this broker does not lead the partition.
    pub(crate) async fn counts(
        self,
        group: &str,
        id: TopicPartition,
    ) -> Option<(i64, ShareCounts)> {
        let group = group.to_owned();
        let on_owner = move |owner: Rc<Shard>| async move {
            owner.hosted(id)?;
            let Some(shared) = owner.share_partitions.find(id, &group) else {
                return Some(Default::default());
            };
            let window = shared.window.borrow();
            Some((window.in_flight(), window.counts()))
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Acknowledges and acquires records for a member, on the shards that own its partitions.
    pub(crate) async fn serve(self, request: MemberRequest) -> Vec<SharePartitionResult> {
        acquisition::serve_on_owners(self.0, request).await
    }

    /// The key's partition of `__share_group_state`.
    pub(crate) async fn partition_for(self, key: &str) -> Result<TopicPartition, ErrorCode> {
        partition_for::<ShareStates>(self.0, key).await
    }

    /// Runs `step` on the key's share coordinator. Returns once its records and all earlier ones
    /// are committed.
    pub(crate) async fn step<T: Send + 'static>(
        self,
        key: SharePartitionKey,
        step: impl FnOnce(&mut ShareStates, &SharePartitionKey, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let name = key.to_string();
        state_log::step_at(self.0, &name, move |_, states, now| step(states, &key, now)).await
    }

    /// Like `step`, for a step that stores state. In a cluster it fails with a retriable error
    /// while this broker does not know the topic, because that state would be discarded as
    /// belonging to a deleted topic.
    pub(crate) async fn write_step<T: Send + 'static>(
        self,
        key: SharePartitionKey,
        step: impl FnOnce(&mut ShareStates, &SharePartitionKey, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        state_log::step_at(self.0, &key.to_string(), move |here, states, now| {
            let image = here.image();
            let is_known = !image.has_peers() || image.by_id.contains_key(&key.topic);
            is_known.then(|| step(states, &key, now)).ok_or(ErrorCode::CoordinatorLoadInProgress)
        })
        .await?
    }

    /// Reads the summary of a share partition's state.
    pub(crate) async fn read(
        self,
        group: &str,
        id: TopicPartition,
    ) -> Result<Option<ShareState>, ErrorCode> {
        share_coordinator::summary(self.0, &maintenance::key_of(group, id)).await
    }

    /// The partitions for which a group has share state, and whether the group has members.
    ///
    /// # Errors
    /// The share group does not exist.
    pub(crate) async fn states_of(self, group: &str) -> Result<StatesOfGroup, ErrorCode> {
        let id = group.to_owned();
        let step = Groups(self.0).step(group, move |_, groups, _| groups.share_states_of(&id));
        step.await?.ok_or(ErrorCode::GroupIdNotFound)
    }

    /// Checks that the group is empty, so that its offsets may be changed.
    ///
    /// # Errors
    /// The share group does not exist, or has members.
    pub(crate) async fn check_empty(self, group: &str) -> Result<(), ErrorCode> {
        let (_, has_members) = self.states_of(group).await?;
        if has_members { Err(ErrorCode::NonEmptyGroup) } else { Ok(()) }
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
        self.check_empty(group).await
    }

    /// Sets a share group's start offset in a partition.
    pub(crate) async fn reset_start_offset(
        self,
        group: &str,
        topic: &str,
        id: TopicPartition,
        start: i64,
    ) -> Result<(), ErrorCode> {
        let new = vec![(id.topic_id, topic.to_owned(), id.partition.0)];
        let name = group.to_owned();
        let step = Groups(self.0).step(group, move |_, groups, _| {
            groups.change_share_states(&name, &[], &new);
        });
        step.await?;
        acquisition::reset_state(self.0, group, id, Some(start)).await
    }

    /// Deletes a share group's state for one topic, or for all topics.
    pub(crate) async fn delete_state(
        self,
        group: &str,
        topic: Option<TopicId>,
    ) -> Result<(), ErrorCode> {
        let (mut states, _) = self.states_of(group).await?;
        states.retain(|(id, _)| topic.is_none_or(|topic| topic == *id));
        for (topic_id, partitions) in &states {
            for index in partitions {
                let partition = PartitionIndex(*index);
                let id = TopicPartition { topic_id: *topic_id, partition };
                acquisition::reset_state(self.0, group, id, None).await?;
            }
        }
        let (name, gone) = (group.to_owned(), states.iter().map(|(id, _)| *id).collect::<Vec<_>>());
        let step = Groups(self.0).step(group, move |_, groups, _| {
            groups.change_share_states(&name, &gone, &[]);
        });
        step.await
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
