//! Sends the ISR changes that this shard's leaders propose to the controller, which decides
//! (KIP-497).

use crate::cluster::{controllers, directories};
use crate::partitions::hosted_partition::Host;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::isr_proposal::IsrProposal;
use crate::replication::bucket::limits::Limits;
use crate::shard::shard::Shard;
use client::ClientError;
use client::Connection;
use config::logging::warning_of;
use model::{BrokerId, ErrorCode, PartitionIndex, TopicId, TopicPartition};
use partition::{CHECKS_UNTIL_SLOW, Decision};
use runtime::timer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    AlterPartitionData, AlterPartitionRequest, AlterPartitionResponse, AlterPartitionTopic,
    AlteredPartition, InSyncBroker,
};

/// The timeout of AlterPartition, after which the broker finds the active controller again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);
/// The maximum number of proposals per request. The controller processes a request without
/// yielding, and accepts no frame above 4 MiB.
const PROPOSALS_PER_REQUEST: usize = 5_000;
/// The minimum interval between two checks of the followers.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Checks all leaders for lagging followers, twice per `replica.lag.time.max.ms`.
pub(crate) async fn check_lagging_followers(shard: Rc<Shard>) {
    let lag_ms = shard.node.config.member.as_ref().map_or(0, |member| member.lag_ms_max);
    let every = Duration::from_millis(lag_ms / 2).max(CHECK_INTERVAL_MIN);
    loop {
        timer::sleep(every).await;
        for hosted in shard.all_hosted().iter().filter(|hosted| hosted.role() == Role::Leader) {
            hosted.update_high_watermark_and_isr(&*shard);
        }
    }
}

/// Periodically checks the watched partitions for slow followers and for a slow leader disk.
pub(crate) async fn check_slow_replicas(shard: Rc<Shard>) {
    let Some(after) = shard.node.config.member.as_ref().and_then(|member| member.slow_after) else {
        return;
    };
    let every = (after / u32::from(CHECKS_UNTIL_SLOW)).max(CHECK_INTERVAL_MIN);
    // A follower that fetches through the bucket is not slow while it waits for the store, so such
    // topics are checked less often.
    let grace =
        (Limits::of(&shard.node).delay_max() / (u32::from(CHECKS_UNTIL_SLOW) - 1)).as_nanos();
    let stride = 1 + grace.div_ceil(every.as_nanos());
    for round in 1..=u128::MAX {
        timer::sleep(every).await;
        let image = shard.image();
        for id in shard.membership.watched.take() {
            let Some(hosted) = shard.replica(id) else { continue };
            let may_wait =
                image.by_id.get(&id.topic_id).is_some_and(|one| one.replicates_through_bucket);
            if may_wait && !round.is_multiple_of(stride) {
                shard.watch_followers(id);
                continue;
            }
            hosted.check_slow_replicas(&*shard);
            if hosted.should_step_down() && directories::are_supported(&shard.image()) {
                hosted.warn_limited(
                    "The leader's disk is slow; moving leadership to another replica.",
                );
                shard.membership.needs_directory_scan.set(true);
                shard.membership.changed.notify();
            }
        }
    }
}

type Waiting = BTreeMap<TopicPartition, IsrProposal>;

/// Sends the queued ISR proposals to the controller in batches, and applies the responses.
pub(crate) async fn send_proposals(shard: Rc<Shard>) {
    let mut connection = None;
    let (mut waiting, mut last_sent) = (Waiting::new(), None);
    loop {
        let come = || {
            let proposed = std::mem::take(&mut *shard.membership.proposed.borrow_mut());
            (!proposed.is_empty()).then_some(proposed)
        };
        let come = if waiting.is_empty() {
            shard.membership.changed.until(come).await
        } else {
            come().unwrap_or_default()
        };
        replace_older(&mut waiting, come);
        waiting.retain(|_, proposed| leader_of(&shard, proposed).is_some());
        if waiting.is_empty() {
            continue;
        }
        let batch = next_of(&waiting, last_sent);
        last_sent = batch.last().map(|one| one.id);
        match send_alter_partition(&shard, &mut connection, &batch, &waiting).await {
            Ok(decided) => {
                waiting.retain(|id, _| !decided.contains_key(id));
                for (proposed, decision) in decided.into_values() {
                    let Some(hosted) = leader_of(&shard, &proposed) else { continue };
                    let (of, epoch) = (proposed.proposal.partition_epoch, proposed.leader_epoch);
                    hosted.on_decision(&*shard, epoch, of, decision);
                }
            }
            Err(why) => {
                warning_of!(
                    None,
                    "Failed to send an ISR change to the controller; retrying.",
                    error = why
                );
                connection = None;
                controllers::forget(&shard);
                timer::sleep(RETRY).await;
            }
        }
    }
}

/// Queues new proposals in place of older ones for the same partition, which newer metadata has
/// already settled. If a request had both, the controller would reject one, and the response would
/// not show which.
fn replace_older(waiting: &mut Waiting, come: Vec<IsrProposal>) {
    waiting.extend(come.into_iter().map(|newer| (newer.id, newer)));
}

/// Selects the ISR proposals for one AlterPartition request, starting after the last one sent. The
/// rotation keeps repeatedly rejected proposals from starving the others.
fn next_of(waiting: &Waiting, last_sent: Option<TopicPartition>) -> Vec<&IsrProposal> {
    let is_behind = |one: &&IsrProposal| Some(one.id) > last_sent;
    let before = waiting.values().filter(|one| !is_behind(one));
    waiting.values().filter(is_behind).chain(before).take(PROPOSALS_PER_REQUEST).collect()
}

/// The partition, if this broker still leads it in the proposal's leader epoch.
fn leader_of(shard: &Shard, proposed: &IsrProposal) -> Option<Rc<HostedPartition>> {
    let hosted = shard.replica(proposed.id)?;
    let is_same = hosted.leader.borrow().epoch() == proposed.leader_epoch;
    (hosted.role() == Role::Leader && is_same && !hosted.is_closing()).then_some(hosted)
}

type Decided = BTreeMap<TopicPartition, (IsrProposal, Decision)>;

async fn send_alter_partition(
    shard: &Rc<Shard>,
    connection: &mut Option<Connection>,
    batch: &[&IsrProposal],
    waiting: &Waiting,
) -> Result<Decided, ClientError> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(controllers::open(shard).await?),
    };
    let mut topics: BTreeMap<TopicId, Vec<AlterPartitionData>> = BTreeMap::new();
    for IsrProposal { id, leader_epoch, proposal } in batch {
        let of =
            |(id, epoch): &(BrokerId, i64)| InSyncBroker { broker_id: id.0, broker_epoch: *epoch };
        topics.entry(id.topic_id).or_default().push(AlterPartitionData {
            partition_index: id.partition.0,
            leader_epoch: leader_epoch.0,
            new_isr: proposal.in_sync.iter().map(|(id, _)| id.0).collect(),
            new_isr_with_epochs: proposal.in_sync.iter().map(of).collect(),
            leader_recovery_state: 0,
            partition_epoch: proposal.partition_epoch,
        });
    }
    let topic = |(topic_id, partitions)| AlterPartitionTopic { topic_id, partitions };
    let request = AlterPartitionRequest {
        broker_id: shard.node.id().0,
        broker_epoch: shard.node.broker_epoch(),
        topics: topics.into_iter().map(topic).collect(),
    };
    let version = connection.version(ApiKey::AlterPartition, 3)?;
    let response: AlterPartitionResponse =
        connection.request_in_version(&request, version, REQUEST_TIMEOUT).await?;
    if response.error_code != 0 {
        return Err(ErrorCode::from_code(response.error_code).into());
    }
    let mut decided = Decided::new();
    for topic in response.topics {
        for result in topic.partitions {
            let partition = PartitionIndex(result.partition_index);
            let id = TopicPartition { topic_id: topic.topic_id, partition };
            let Some(proposed) = waiting.get(&id) else { continue };
            decided.insert(id, (proposed.clone(), decision_of(&result)?));
        }
    }
    Ok(decided)
}

/// Interprets one partition's result. Most errors leave the outcome unknown, because an earlier
/// attempt may have succeeded.
///
/// # Errors
/// The controller is not the active one, so the request must be sent again.
fn decision_of(result: &AlteredPartition) -> Result<Decision, ClientError> {
    Ok(match ErrorCode::from_code(result.error_code) {
        ErrorCode::None => Decision::Now {
            partition_epoch: result.partition_epoch,
            in_sync: result.isr.iter().copied().map(BrokerId).collect(),
        },
        error @ ErrorCode::NotController => return Err(error.into()),
        // A proposed replica is not eligible, so the ISR is certainly unchanged.
        ErrorCode::IneligibleReplica => Decision::Refused,
        _ => Decision::Unknown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::LeaderEpoch;
    use partition::Proposal;

    fn proposed(index: i32, partition_epoch: i32) -> IsrProposal {
        IsrProposal {
            id: TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) },
            leader_epoch: LeaderEpoch(1),
            proposal: Proposal { partition_epoch, in_sync: Vec::new() },
        }
    }

    #[test]
    fn proposals_beyond_the_request_limit_are_sent_in_rotation() {
        let mut waiting = Waiting::new();
        replace_older(&mut waiting, (0..6_000).map(|index| proposed(index, 1)).collect());
        let indexes = |batch: &[&IsrProposal]| batch.iter().map(|one| one.id.partition.0).collect();
        let first = next_of(&waiting, None);
        let second = next_of(&waiting, first.last().map(|one| one.id));
        let expected: [Vec<i32>; 2] =
            [(0..5_000).collect(), (5_000..6_000).chain(0..4_000).collect()];
        let found: [Vec<i32>; 2] = [indexes(&first), indexes(&second)];
        assert!(found == expected);
    }

    #[test]
    fn newer_proposal_replaces_the_queued_one_of_its_partition() {
        let mut waiting = Waiting::new();
        replace_older(&mut waiting, vec![proposed(0, 3)]);
        replace_older(&mut waiting, vec![proposed(1, 4), proposed(0, 4), proposed(1, 5)]);
        let left = waiting.values().map(|one| (one.id.partition.0, one.proposal.partition_epoch));
        assert_eq!(left.collect::<Vec<_>>(), [(0, 4), (1, 5)]);
    }
}
