//! Sends the ISR changes that this shard's leaders propose to the controller, which decides
//! (KIP-497).

use crate::cluster::{controllers, directories};
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::isr_proposal::IsrProposal;
use crate::shard::shard::Shard;
use client::ClientError;
use client::Connection;
use config::logging::warning_of;
use model::{BrokerId, ErrorCode, PartitionIndex, TopicId, TopicPartition};
use partition::{Decision, LOOKS_UNTIL_SLOW};
use runtime::timer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    AlterPartitionData, AlterPartitionRequest, AlterPartitionResponse, AlterPartitionTopic,
    AlteredPartition, InSyncBroker,
};

/// A controller that has not answered by then is asked no more.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);
/// Proposals in one request: the controller decides them without a pause, and takes no frame above 4 MiB.
const ASKED_AT_ONCE: usize = 5_000;
/// Followers are looked at so often at most.
const LOOK_MIN: Duration = Duration::from_millis(20);

/// Looks for followers that have fallen behind, for ever.
pub(crate) async fn look_for_ever(shard: Rc<Shard>) {
    let lag_ms = shard.node.config.member.as_ref().map_or(0, |member| member.lag_ms_max);
    let every = Duration::from_millis(lag_ms / 2).max(LOOK_MIN);
    loop {
        timer::sleep(every).await;
        for hosted in shard.all_hosted().iter().filter(|hosted| hosted.role() == Role::Leads) {
            hosted.settle_others(&*shard);
        }
    }
}

/// Looks for replicas that hold up the others, for ever.
pub(crate) async fn look_for_slow(shard: Rc<Shard>) {
    let Some(after) = shard.node.config.member.as_ref().and_then(|member| member.slow_after) else {
        return;
    };
    loop {
        timer::sleep((after / u32::from(LOOKS_UNTIL_SLOW)).max(LOOK_MIN)).await;
        for id in shard.membership.watched.take() {
            let Some(hosted) = shard.replica(id) else { continue };
            hosted.look_for_slow(&*shard);
            if hosted.gives_way() && directories::are_known(&shard.image()) {
                hosted.complain("The leader's disk is slow; moving leadership to another replica.");
                shard.membership.has_failed.set(true);
                shard.membership.changed.notify();
            }
        }
    }
}

type Waiting = BTreeMap<TopicPartition, IsrProposal>;

/// Takes proposals to the controller, many at a time, for ever.
pub(crate) async fn propose_for_ever(shard: Rc<Shard>) {
    let mut connection = None;
    let (mut waiting, mut last_asked) = (Waiting::new(), None);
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
        let asked = next_of(&waiting, last_asked);
        last_asked = asked.last().map(|one| one.id);
        match ask(&shard, &mut connection, &asked, &waiting).await {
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

/// What was proposed of an older state is decided, by the metadata. Asked for both, the controller would refuse one of them,
/// and nobody could tell which.
fn replace_older(waiting: &mut Waiting, come: Vec<IsrProposal>) {
    waiting.extend(come.into_iter().map(|newer| (newer.id, newer)));
}

/// As many as one request takes, from behind the last one asked: some may be refused and proposed again for long.
fn next_of(waiting: &Waiting, last_asked: Option<TopicPartition>) -> Vec<&IsrProposal> {
    let is_behind = |one: &&IsrProposal| Some(one.id) > last_asked;
    let before = waiting.values().filter(|one| !is_behind(one));
    waiting.values().filter(is_behind).chain(before).take(ASKED_AT_ONCE).collect()
}

/// The partition, if it is still led in the epoch of the proposal.
fn leader_of(shard: &Shard, proposed: &IsrProposal) -> Option<Rc<HostedPartition>> {
    let hosted = shard.replica(proposed.id)?;
    let is_same = hosted.leader.borrow().epoch() == proposed.leader_epoch;
    (hosted.role() == Role::Leads && is_same && !hosted.is_closing()).then_some(hosted)
}

type Decided = BTreeMap<TopicPartition, (IsrProposal, Decision)>;

async fn ask(
    shard: &Rc<Shard>,
    connection: &mut Option<Connection>,
    asked: &[&IsrProposal],
    waiting: &Waiting,
) -> Result<Decided, ClientError> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(controllers::open(shard).await?),
    };
    let mut topics: BTreeMap<TopicId, Vec<AlterPartitionData>> = BTreeMap::new();
    for IsrProposal { id, leader_epoch, proposal } in asked {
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
    let answer: AlterPartitionResponse =
        connection.ask_within(&request, version, ANSWER_WITHIN).await?;
    if answer.error_code != 0 {
        return Err(ErrorCode::from_code(answer.error_code).into());
    }
    let mut decided = Decided::new();
    for topic in answer.topics {
        for told in topic.partitions {
            let partition = PartitionIndex(told.partition_index);
            let id = TopicPartition { topic_id: topic.topic_id, partition };
            let Some(proposed) = waiting.get(&id) else { continue };
            decided.insert(id, (proposed.clone(), decision_of(&told)?));
        }
    }
    Ok(decided)
}

/// What the answer for one partition means.
///
/// # Errors
/// Another controller is to be asked: this one knows less than this broker.
fn decision_of(told: &AlteredPartition) -> Result<Decision, ClientError> {
    Ok(match ErrorCode::from_code(told.error_code) {
        ErrorCode::None => Decision::Now {
            partition_epoch: told.partition_epoch,
            in_sync: told.isr.iter().copied().map(BrokerId).collect(),
        },
        error @ ErrorCode::NotController => return Err(error.into()),
        // Somebody proposed cannot be in sync now: nothing was changed.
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
    fn of_more_than_a_request_takes_each_has_its_turn() {
        let mut waiting = Waiting::new();
        replace_older(&mut waiting, (0..6_000).map(|index| proposed(index, 1)).collect());
        let indexes = |asked: &[&IsrProposal]| asked.iter().map(|one| one.id.partition.0).collect();
        let first = next_of(&waiting, None);
        let second = next_of(&waiting, first.last().map(|one| one.id));
        let expected: [Vec<i32>; 2] =
            [(0..5_000).collect(), (5_000..6_000).chain(0..4_000).collect()];
        let found: [Vec<i32>; 2] = [indexes(&first), indexes(&second)];
        assert!(found == expected);
    }

    #[test]
    fn a_partition_is_asked_for_once_however_many_proposals_come_together() {
        let mut waiting = Waiting::new();
        replace_older(&mut waiting, vec![proposed(0, 3)]);
        replace_older(&mut waiting, vec![proposed(1, 4), proposed(0, 4), proposed(1, 5)]);
        let left = waiting.values().map(|one| (one.id.partition.0, one.proposal.partition_epoch));
        assert_eq!(left.collect::<Vec<_>>(), [(0, 4), (1, 5)]);
    }
}
