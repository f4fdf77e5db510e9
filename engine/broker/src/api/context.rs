//! The context of API handlers: narrow views of topics, partitions and coordinators.
//!
//! Handlers use these views instead of the shard, so they need not know which shard owns what.

use crate::api::authorizer::Authorizer;
use crate::cluster::forward;
use crate::cluster::peers;
use crate::coordinators::groups::{self, partition_for_group};
use crate::coordinators::share_coordinator;
use crate::coordinators::state_log::{self, Here, partition_for};
use crate::coordinators::transactions::{self, Target, TransactionLog};
use crate::metadata::{standalone_controller, topics};
use crate::network::request::{Request, ResponseTo};
use crate::partitions::hosted_partition::{HostedPartition, Writer};
use crate::remote_storage::lookup;
use crate::remote_storage::{awaited_upload, purged_input};
use crate::replication::log_dir_mover;
use crate::shard::moves::Stored;
use crate::shard::node::Node;
use crate::shard::response::{self, Outcome};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::shard::share_sessions::{Change, Member};
use crate::shard::verification::Verifications;
use crate::share_groups::acquisition::{self, Ask, Given};
use crate::share_groups::maintenance;
use controller::Requester;
use controller::requests::ControllerRequest;
use coordinator::{
    Answer, Client, ClientVersion, EPOCH_LAST, GroupCoordinator, Now, SharePartitionKey,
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
    CreatableTopic, Message, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

/// A handler's access to topic metadata and topic changes.
#[derive(Clone, Copy)]
pub(crate) struct Topics<'a>(pub(super) &'a Rc<Shard>);

impl<'a> Topics<'a> {
    /// A response as bytes to send.
    pub(crate) fn respond<M: Message>(self, to: ResponseTo, message: &M) -> Outcome {
        response::respond(self.0, to, message)
    }

    /// What whoever sent a request may do.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// What this shard sees of them now.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// This broker.
    pub(crate) fn node(self) -> &'a Arc<Node> {
        &self.0.node
    }

    /// Lowest and highest version of an API. Of what is handed on to controllers they are those that both understand.
    pub(crate) fn versions_of(self, api: &Api) -> Option<(i16, i16)> {
        let own = (api.advertised_min, api.version_max);
        if !forward::goes_on(self.0, api.key) {
            return Some(own);
        }
        let speaks = self.0.membership.controller_speaks.borrow();
        let (lowest, highest) = speaks.get(&(api.key as i16))?;
        Some((own.0.max(*lowest), own.1.min(*highest)))
    }

    /// What is set on the broker for topics that do not say otherwise.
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

    /// Has the controller of this standalone broker decide an authorized request.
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
    /// As `Node::is_cut_off`.
    pub(crate) fn is_cut_off(self) -> bool {
        self.0.node.is_cut_off()
    }

    /// Whether a request came where followers do.
    pub(crate) fn is_for_brokers(self, request: &Request) -> bool {
        self.0.node.is_for_brokers(request.listener)
    }

    /// What whoever sent a request may do.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// What this shard sees of their topics now.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// This broker.
    pub(crate) fn node(self) -> &'a Arc<Node> {
        &self.0.node
    }

    /// Runs `body` with a partition, on the shard that owns it; it is given the memory for what it decompresses, too.
    ///
    /// # Errors
    /// Why it is not there, or what `body` says.
    pub(crate) async fn at<T: Send + 'static, F>(
        self,
        id: TopicPartition,
        body: impl FnOnce(Rc<HostedPartition>, Rc<Budget>) -> F + Send + 'static,
    ) -> Result<T, ErrorCode>
    where
        F: Future<Output = Result<T, ErrorCode>> + 'static,
    {
        let on_owner = move |owner: Rc<Shard>| async move {
            let hosted = owner.hosted(id).ok_or_else(|| owner.why_absent(id))?;
            body(hosted, Rc::clone(&owner.unpacked)).await
        };
        self.0.call_owner(id, on_owner).await
    }

    /// As `at`, for work that may also need the records in the bucket.
    pub(crate) async fn at_owner<T: Send + 'static, F>(
        self,
        id: TopicPartition,
        body: impl FnOnce(Tiers, Rc<HostedPartition>) -> F + Send + 'static,
    ) -> Result<T, ErrorCode>
    where
        F: Future<Output = T> + 'static,
    {
        let on_owner = move |owner: Rc<Shard>| async move {
            let hosted = owner.hosted(id).ok_or_else(|| owner.why_absent(id))?;
            Ok(body(Tiers(owner), hosted).await)
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Looks at a partition that is here, also if it only follows.
    ///
    /// # Errors
    /// Why it is not there.
    pub(crate) async fn look_at_replica<T: Send + 'static>(
        self,
        id: TopicPartition,
        look: fn(&HostedPartition) -> T,
    ) -> Result<T, ErrorCode> {
        let on_owner = async move |owner: Rc<Shard>| {
            owner.replica(id).map(|hosted| look(&hosted)).ok_or_else(|| owner.why_absent(id))
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Where a partition ends for consumers, whoever leads it.
    ///
    /// # Errors
    /// Its leader cannot be asked.
    pub(crate) async fn high_watermark(self, id: TopicPartition) -> Result<i64, ErrorCode> {
        match peers::leader_elsewhere(self.0, id) {
            Some(broker) => peers::end_of(self.0, broker, id).await,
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
            let hosted = owner.hosted(id).ok_or_else(|| owner.why_absent(id))?;
            hosted.check_writable()?;
            let before = hosted.log_start();
            let start = hosted.delete_records(offset).await?;
            hosted.wake_copies(&*owner);
            Ok(before..start)
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Uploads the records that are about to be deleted, if a restore may need them.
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

    /// Waits until all that are in sync have deleted what is below `start`: whoever leads next must not serve it again.
    pub(crate) async fn until_deleted(
        self,
        id: TopicPartition,
        start: Offset,
        until: Nanos,
    ) -> Result<(), ErrorCode> {
        let on_owner = async move |owner: Rc<Shard>| {
            while !owner.hosted(id).ok_or_else(|| owner.why_absent(id))?.all_begin_at(start) {
                if clock::now() >= until {
                    return Err(ErrorCode::RequestTimedOut);
                }
                timer::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        };
        self.0.call_owner(id, on_owner).await
    }

    /// What each that this broker speaks for takes on the disks.
    pub(crate) async fn sizes(self) -> Vec<Stored> {
        let _route = self.0.routes.enter(Traffic::Call, Scope::All).await;
        let mut sizes = Vec::new();
        for to in self.0.node.spoken_for(self.0.id()) {
            sizes.extend(self.0.call(to, |owner| async move { owner.sizes() }).await);
        }
        sizes
    }

    /// As `log_dir_mover::want`.
    pub(crate) async fn want_in(self, id: TopicPartition, dir: usize) -> Result<(), ErrorCode> {
        self.0.call_owner(id, async move |owner| log_dir_mover::want(&owner, id, dir)).await
    }

    /// Ends a transaction in these partitions, as an operator asks; or the coordinator, if that may be another broker.
    pub(crate) async fn mark(
        self,
        marker: (Marker, i64),
        transaction_version: i8,
        partitions: Vec<TopicPartition>,
    ) -> Vec<Result<(), ErrorCode>> {
        let writer = match (self.0.image().has_peers(), transaction_version) {
            (false, _) => Writer::Operator,
            (true, 2..) => Writer::CoordinatorWithNewEpoch,
            (true, _) => Writer::Coordinator,
        };
        transactions::mark(self.0, marker, partitions, writer).await
    }
}

/// A handler's lookups over the local and the remote records of a shard's partitions.
pub(crate) struct Tiers(Rc<Shard>);

impl Tiers {
    /// Whether this broker tiers the partition's topic.
    pub(crate) fn is_tiered(&self, hosted: &HostedPartition) -> bool {
        self.0.is_tiered(hosted.id)
    }

    /// As `lookup::tiered_end`.
    pub(crate) async fn tiered_end(
        &self,
        hosted: &HostedPartition,
    ) -> Result<Option<Offset>, Failure> {
        Box::pin(lookup::tiered_end(&self.0, hosted)).await
    }

    /// As `lookup::max_timestamp`.
    pub(crate) async fn max_timestamp(&self, hosted: &HostedPartition) -> Result<i64, Failure> {
        lookup::max_timestamp(&self.0, hosted).await
    }

    /// As `lookup::find_timestamp`.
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
    /// What whoever sent a request may do.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// What this shard sees of topics now.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// Checks that the cluster and this broker both enable the feature of a group protocol.
    pub(crate) fn check_protocol(self, feature: &str) -> Result<(), ErrorCode> {
        match self.0.node.config.disabled_features.contains(&feature) {
            true => Err(ErrorCode::UnsupportedVersion),
            false => self.0.image().check_feature(feature),
        }
    }

    /// The partition that a group lives in.
    pub(crate) async fn partition_for(self, group: &str) -> Result<TopicPartition, ErrorCode> {
        partition_for_group(self.0, group).await
    }

    /// One step of a group's coordinator; returns once all it rests on is durable.
    pub(crate) async fn step<T: Send + 'static>(
        self,
        group: &str,
        step: impl FnOnce(Here<'_>, &mut GroupCoordinator, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        state_log::step_at(self.0, group, step).await
    }

    /// The same, if its records may be written in a producer's transaction: in the same breath as the append, so that no
    /// marker comes in between.
    pub(crate) async fn step_in_transaction<T: Send + 'static>(
        self,
        group: &str,
        producer: Producer,
        proof: Option<partition::VerificationGuard>,
        step: impl FnOnce(Here<'_>, &mut GroupCoordinator, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        state_log::at_home(self.0, group, move |shard, log: Rc<groups::GroupLog>| async move {
            let admitted = |here: Here<'_>, coordinator: &mut GroupCoordinator, now| {
                let (hosted, again) = (log.hosted(), ErrorCode::CoordinatorNotAvailable);
                let admitted = hosted.producers.borrow().admit_transactional(producer, proof);
                admitted.map_err(|error| hosted.or_again(error, proof, again))?;
                Ok(step(here, coordinator, now))
            };
            log.run(&shard, admitted).await?
        })
        .await
    }

    /// A member of a share group says that it is there. In a cluster states are begun before somebody fetches: who leads a
    /// partition may be another broker.
    pub(crate) async fn share_heartbeat(
        self,
        asked: ShareGroupHeartbeatRequest,
        client: Client,
    ) -> Result<ShareGroupHeartbeatResponse, ErrorCode> {
        let group = asked.group_id.clone();
        state_log::at_home(self.0, &group, move |shard, log: Rc<groups::GroupLog>| async move {
            let turns = &shard.membership.beginning;
            let turn = shard.node.is_member().then(|| turns.take(asked.group_id.clone()));
            if let Some(turn) = &turn {
                turn.come().await;
                let new = log.run(&shard, |here: Here<'_>, groups, _| {
                    groups.share_states_to_begin(&asked, &here.topics())
                });
                share_coordinator::begin_all(&shard, new.await?, false).await?;
            }
            let beat = |here: Here<'_>, groups: &mut GroupCoordinator, now| {
                let answer = groups.share_heartbeat(now, &asked, &client, &here.topics());
                let owed = turn
                    .as_ref()
                    .map(|_| groups.share_states_owed(&asked.group_id, &here.topics()));
                (answer, owed.unwrap_or_default())
            };
            let (answer, owed) = log.run(&shard, beat).await?;
            // What fails here is tried again with the next heartbeat.
            if !owed.is_empty()
                && share_coordinator::begin_all(&shard, owed.clone(), true).await.is_ok()
            {
                let note = |_: Here<'_>, groups: &mut GroupCoordinator, _| {
                    groups.on_share_states_begun(&asked.group_id, &owed);
                };
                log.run(&shard, note).await?;
            }
            Ok(answer)
        })
        .await
    }

    /// The same on every partition of groups that this broker speaks for.
    pub(crate) async fn step_all<T: Send + 'static>(
        self,
        step: impl Fn(Here<'_>, &mut GroupCoordinator, Now) -> T + Send + Clone + 'static,
    ) -> Vec<Result<T, ErrorCode>> {
        state_log::step_at_all(self.0, step).await
    }

    /// A step whose answer may come later, to the ticket it is given.
    pub(crate) async fn parked(
        self,
        group: &str,
        step: impl FnOnce(Here<'_>, &mut GroupCoordinator, Now, Ticket) + Send + 'static,
    ) -> Result<Answer, ErrorCode> {
        state_log::at_home(self.0, group, move |shard, log: Rc<groups::GroupLog>| async move {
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
    /// What whoever sent a request may do.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// What the share coordinator knows a partition of a group by.
    pub(crate) fn key(group: &str, topic: TopicId, partition: i32) -> SharePartitionKey {
        SharePartitionKey { group: group.to_owned(), topic, partition }
    }

    /// What this shard sees of topics now.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// What holds for a group now.
    pub(crate) fn rules_of(self, group: &str) -> ShareRules {
        maintenance::rules_of(self.0, group)
    }

    /// The partitions of a member's session, once the request has changed it.
    ///
    /// # Errors
    /// There is no such session, or it expects another request.
    pub(crate) fn session(
        self,
        member: &Member,
        change: &Change<'_>,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        self.0.share_sessions.change(member, change)
    }

    /// Records of a partition that a group has in flight, and what it has done; `None`: it is not led here.
    pub(crate) async fn counts(
        self,
        group: &str,
        id: TopicPartition,
    ) -> Option<(i64, ShareCounts)> {
        let group = group.to_owned();
        let on_owner = move |owner: Rc<Shard>| async move {
            owner.hosted(id)?;
            let Some(shared) = owner.shared.find(id, &group) else {
                return Some(Default::default());
            };
            let window = shared.window.borrow();
            Some((window.in_flight(), window.counts()))
        };
        self.0.call_owner(id, on_owner).await
    }

    /// Does what a member asks, on the shards that own its partitions.
    pub(crate) async fn ask(self, ask: Ask) -> Vec<Given> {
        acquisition::ask_owners(self.0, ask).await
    }

    /// The partition of `__share_group_state` that a key lives in.
    pub(crate) async fn partition_for(self, key: &str) -> Result<TopicPartition, ErrorCode> {
        partition_for::<ShareStates>(self.0, key).await
    }

    /// One step of a key's share coordinator; returns once all it rests on is durable.
    pub(crate) async fn step<T: Send + 'static>(
        self,
        key: SharePartitionKey,
        step: impl FnOnce(&mut ShareStates, &SharePartitionKey, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let name = key.to_string();
        state_log::step_at(self.0, &name, move |_, states, now| step(states, &key, now)).await
    }

    /// The same, which leaves a state. That of a topic which is not known here yet would be taken for one of a topic that is
    /// gone, and be forgotten.
    pub(crate) async fn keep<T: Send + 'static>(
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

    /// What is known of a partition.
    pub(crate) async fn read(
        self,
        group: &str,
        id: TopicPartition,
    ) -> Result<Option<ShareState>, ErrorCode> {
        share_coordinator::summary(self.0, &maintenance::key_of(group, id)).await
    }

    /// Of which partitions a group has a state, and whether it has members.
    ///
    /// # Errors
    /// There is no such share group.
    pub(crate) async fn states_of(self, group: &str) -> Result<StatesOfGroup, ErrorCode> {
        let id = group.to_owned();
        let step = Groups(self.0).step(group, move |_, groups, _| groups.share_states_of(&id));
        step.await?.ok_or(ErrorCode::GroupIdNotFound)
    }

    /// Whether somebody may change where a group is.
    ///
    /// # Errors
    /// There is no such share group, or it has members.
    pub(crate) async fn check_empty(self, group: &str) -> Result<(), ErrorCode> {
        let (_, has_members) = self.states_of(group).await?;
        if has_members { Err(ErrorCode::NonEmptyGroup) } else { Ok(()) }
    }

    /// Whether there is a share group of this name, or could be one.
    pub(crate) async fn may_be(self, group: &str) -> bool {
        let id = group.to_owned();
        let step =
            move |_: Here<'_>, groups: &mut GroupCoordinator, _| groups.may_be_share_group(&id);
        Groups(self.0).step(group, step).await.unwrap_or(false)
    }

    /// The same, of a group that is made if it is not there.
    ///
    /// # Errors
    /// There is a group of another kind, or it has members.
    pub(crate) async fn make_empty(self, group: &str) -> Result<(), ErrorCode> {
        let id = group.to_owned();
        let step =
            Groups(self.0).step(group, move |_, groups, now| groups.make_share_group(now, &id));
        step.await??;
        self.check_empty(group).await
    }

    /// A group begins at an offset of a partition.
    pub(crate) async fn begin_at(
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
        acquisition::begin_at(self.0, group, id, Some(start)).await
    }

    /// A group forgets a topic, or all there is.
    pub(crate) async fn forget(self, group: &str, topic: Option<TopicId>) -> Result<(), ErrorCode> {
        let (mut states, _) = self.states_of(group).await?;
        states.retain(|(id, _)| topic.is_none_or(|topic| topic == *id));
        for (topic_id, partitions) in &states {
            for index in partitions {
                let partition = PartitionIndex(*index);
                let id = TopicPartition { topic_id: *topic_id, partition };
                acquisition::begin_at(self.0, group, id, None).await?;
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
    /// What whoever sent a request may do.
    pub(crate) fn authorizer(self, request: &Request) -> Authorizer {
        Authorizer::of(request, || self.0.image())
    }

    /// What this shard sees of topics now.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// The partition that a transactional id lives in.
    pub(crate) async fn partition_for(self, id: &str) -> Result<TopicPartition, ErrorCode> {
        partition_for::<TransactionCoordinator>(self.0, id).await
    }

    /// A producer id that nobody has yet.
    ///
    /// # Errors
    /// There are none left.
    pub(crate) fn take_producer_id(self) -> Result<ProducerId, ErrorCode> {
        self.0.take_producer_id()
    }

    /// One step of a transactional id's coordinator; returns once all it rests on is durable.
    pub(crate) async fn step<T: Send + 'static>(
        self,
        id: &str,
        step: impl FnOnce(Here<'_>, &mut TransactionCoordinator, Now) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        state_log::step_at(self.0, id, step).await
    }

    /// The same on every partition of transactional ids that this broker speaks for.
    pub(crate) async fn step_all<T: Send + 'static>(
        self,
        step: impl Fn(Here<'_>, &mut TransactionCoordinator, Now) -> T + Send + Clone + 'static,
    ) -> Vec<Result<T, ErrorCode>> {
        state_log::step_at_all(self.0, step).await
    }

    /// Ends a transaction; its outcome is durable then, and usually its partitions have been told.
    pub(crate) async fn end(
        self,
        id: &str,
        producer: Producer,
        commit: bool,
        version: ClientVersion,
    ) -> Result<Producer, ErrorCode> {
        let name = id.to_owned();
        state_log::at_home(self.0, id, move |shard, log: Rc<TransactionLog>| async move {
            let step = log.run(&shard, |here: Here<'_>, coordinator, now| {
                // Ids come from the controllers, without which transactions go on.
                let is_last = producer.epoch >= EPOCH_LAST;
                let fresh = if is_last { here.take_producer_id()? } else { producer.id };
                coordinator.end(now, &name, producer, commit, version, fresh)
            });
            let ended = step.await??;
            transactions::until_told(&log, &name).await;
            Ok(ended)
        })
        .await
    }

    /// Whether a producer may write to these partitions in its transaction.
    pub(crate) async fn prove(
        self,
        id: &str,
        written: Vec<Target>,
        version: ClientVersion,
    ) -> Verifications {
        transactions::prove(self.0, id, written, version).await
    }
}
