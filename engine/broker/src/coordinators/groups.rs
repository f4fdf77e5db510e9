//! Connects the group coordinator to its partition of `__consumer_offsets`, and parks JoinGroup and
//! SyncGroup requests.

use crate::coordinators::state_log::{self, CommitPoint, Machine, Records, StateLog, StepContext};
use crate::coordinators::stranded_offsets;
use crate::shard::shard::{ChangedTopics, Shard};
use config::logging::{Level, event, line, put_field};
use coordinator::{
    DelayedResponse, Effects, GroupCoordinator, Now, RebalanceEvent, Ticket, Topics, read_record,
};
use metadata::image::MetadataImage;
use metadata::topic_settings::OFFSETS_TOPIC;
use model::{ErrorCode, LeaderEpoch, Marker, ProducerId, TopicId, TopicPartition};
use runtime::answers::{AnswerId, Answers};
use runtime::{random, timer};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::WireError;

/// The group coordinator of one partition of `__consumer_offsets`.
pub(crate) type GroupLog = StateLog<GroupCoordinator>;

/// The parked JoinGroup and SyncGroup requests, by ticket.
type Waiting = Answers<Result<(DelayedResponse, CommitPoint), ErrorCode>>;

impl Machine for GroupCoordinator {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    const NAME: &'static str = "groups";
    type Effects = Vec<(Ticket, DelayedResponse)>;
    type Transient = Waiting;

    fn empty(shard: &Shard, _: LeaderEpoch, _: i32) -> Self {
        Self::new(shard.node.config.groups.clone(), random::seed())
    }

    fn partitions(shard: &Shard) -> i32 {
        shard.node.config.offsets_partitions
    }

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        in_transaction: Option<ProducerId>,
    ) -> Result<(), WireError> {
        Self::replay(self, read_record(key, value)?, in_transaction);
        Ok(())
    }

    fn on_marker(&mut self, marker: Marker) {
        Self::on_marker(self, marker.producer.id, marker.commit);
    }

    fn on_loaded(&mut self, here: StepContext<'_>, now: Now) {
        Self::on_loaded(self, now, &here.topics());
    }

    fn count(&self) -> usize {
        self.group_ids().count()
    }

    fn next_deadline(&self) -> Option<u64> {
        Self::next_deadline(self)
    }

    fn on_time(&mut self, here: StepContext<'_>, now: Now) {
        Self::on_time(self, now, &here.topics());
    }

    fn take_effects(&mut self) -> (Records, Self::Effects) {
        let Effects { records, transactional, responses: answers, rebalances } =
            Self::take_effects(self);
        rebalances.into_iter().for_each(log_rebalance);
        (Records { plain: records, transactional }, answers)
    }

    fn apply_effects(log: &Rc<GroupLog>, _: &Rc<Shard>, responses: Self::Effects, at: CommitPoint) {
        for (ticket, response) in responses {
            // The response is dropped if its request was cancelled.
            log.transient.deliver(AnswerId(ticket.0), Ok((response, at)));
        }
    }

    /// After a load, deletes the offsets of topics that were deleted while the state was not
    /// loaded. Also starts the recovery of offsets that an older data format left in the wrong
    /// partition.
    fn on_reloaded(log: &Rc<GroupLog>, shard: &Rc<Shard>) {
        if log.is_loaded() {
            let _ = log.step(shard, |here, coordinator, _| coordinator.on_topics(&here.topics()));
        }
        stranded_offsets::recover_if_any(log, shard);
    }

    /// Reassigns the groups that subscribe to changed topics, and deletes the offsets of deleted
    /// topics.
    fn on_topics(log: &Rc<GroupLog>, shard: &Rc<Shard>, changed: &ChangedTopics<'_>) {
        if log.is_loaded() {
            let _ = log.step(shard, |here, coordinator, _| {
                coordinator.on_changed_topics(&changed.names, &here.topics());
            });
        }
    }

    fn on_unloaded(log: &GroupLog) {
        for id in log.transient.open_ids() {
            log.transient.deliver(id, Err(ErrorCode::CoordinatorNotAvailable));
        }
    }
}

fn log_rebalance(rebalance: RebalanceEvent) {
    let RebalanceEvent { group, group_type, epoch, reason, member, client_reason } = rebalance;
    let mut text = event!(
        "A group is rebalancing.",
        group = group,
        group_type = group_type,
        epoch = epoch,
        reason = reason
    );
    for (key, value) in [("member", member), ("client_reason", client_reason)] {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            put_field(&mut text, key, &value);
        }
    }
    line(Level::Info, module_path!(), &text);
}

/// Presents a shard's metadata image to the coordinators.
pub(crate) struct KnownTopics<'a> {
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) sight: Option<&'a dyn Fn(&str) -> bool>,
}

impl Topics for KnownTopics<'_> {
    fn describe_authorizer(&self) -> Option<&dyn Fn(&str) -> bool> {
        self.sight
    }

    fn find(&self, name: &str) -> Option<(TopicId, i32)> {
        self.image.topic(name).map(|topic| (topic.id, topic.count()))
    }

    fn name_of(&self, id: TopicId) -> Option<&str> {
        self.image.by_id.get(&id).map(|topic| &*topic.name)
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.image.by_name.keys().map(|name| &**name))
    }

    fn racks_of(&self, topic: TopicId, partition: i32) -> Vec<&str> {
        let placed = self.image.by_id.get(&topic).and_then(|topic| topic.placed(partition));
        let replicas = placed.into_iter().flat_map(|placed| placed.replicas.iter());
        replicas.filter_map(|id| self.image.brokers.get(id)?.rack.as_deref()).collect()
    }

    fn group_config(&self, group: &str, setting: &str) -> Option<i64> {
        self.image.on_group(group).get(setting)?.parse().ok()
    }
}

impl StepContext<'_> {
    /// This shard's topics, in the form that the coordinators need.
    pub(crate) fn topics(self) -> KnownTopics<'static> {
        KnownTopics { image: self.image(), sight: None }
    }
}

/// The group's partition of `__consumer_offsets`. Creates the topic if necessary.
pub(crate) async fn partition_for_group(
    shard: &Rc<Shard>,
    group: &str,
) -> Result<TopicPartition, ErrorCode> {
    state_log::partition_for::<GroupCoordinator>(shard, group).await
}

impl GroupLog {
    /// Runs `step` on this group coordinator for a request whose response may be delayed, such as
    /// JoinGroup. `step` gets a ticket, by which the coordinator later addresses the response.
    /// Returns the response once the records behind it are committed.
    pub(crate) async fn run_parked(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        step: impl FnOnce(StepContext<'_>, &mut GroupCoordinator, Now, Ticket),
    ) -> Result<DelayedResponse, ErrorCode> {
        self.until_loaded(shard).await?;
        let place = self.transient.open();
        let ticket = Ticket(place.id().0);
        self.step(shard, |here, coordinator, now| step(here, coordinator, now, ticket))?;
        let (response, written) = place.await?;
        self.until_committed_or_timeout(shard, written).await?;
        Ok(response)
    }
}

/// Loads this shard's group coordinators, and expires their offsets periodically.
pub(crate) async fn run_maintenance(shard: Rc<Shard>) {
    let every = Duration::from_millis(shard.node.config.offsets_check_ms);
    loop {
        for log in shard.coordinators::<GroupLog>() {
            let expire = |_: StepContext<'_>, coordinator: &mut GroupCoordinator, now: Now| {
                let Some(extra_ms) = shard.node.extra_offsets_retention_ms() else { return };
                coordinator
                    .expire_offsets(Now { unix_ms: now.unix_ms.saturating_sub(extra_ms), ..now });
            };
            let _ = log.run(&shard, expire).await;
        }
        timer::sleep(every).await;
    }
}
