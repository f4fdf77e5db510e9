//! Whether a node may be restarted without anybody but itself being missed.

use super::known::{
    all_partitions, describe_quorum, in_sync_min, lacks, needed, now_ms, registered, tell,
};
use super::reassign;
use crate::offsets::Partition;
use crate::view::{Format, View, print_line};
use client::Cluster;
use model::ErrorCode;
use model::TopicId;
use runtime::timer;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{DescribedQuorumPartition, MetadataPartition, QuorumReplica};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Who has had all of the controllers' log so lately is one to count on.
const CURRENT_WITHIN_MS: i64 = 5_000;
/// Controllers that are there ask for the log twice a second: they are waited for so often, so long each time.
const LOOKS_FOR_FETCHES: (u32, Duration) = (30, Duration::from_millis(100));

/// What speaks against it, each with a subject and a reason.
type Reasons = Vec<(String, String)>;

/// Partitions that would lose a second copy.
fn partitions_at_risk(node: i32, all: &BTreeMap<Partition, MetadataPartition>) -> Reasons {
    let reason = |((topic, index), one): (&Partition, &MetadataPartition)| {
        let others: Vec<i32> = lacks(one).into_iter().filter(|id| *id != node).collect();
        let is_there = one.replica_nodes.contains(&node) && !others.is_empty();
        is_there.then(|| (format!("{topic}-{index}"), format!("{others:?} not in sync")))
    };
    all.iter().filter_map(reason).collect()
}

/// Whether the controllers stand still without this one, however well the others are.
fn is_missed(node: i32, quorum: &DescribedQuorumPartition) -> bool {
    let voters = &quorum.current_voters;
    voters.len() < 3 && voters.iter().any(|one| one.replica_id == node)
}

/// Why the other controllers would be no majority. Only those count that were heard since the `first` look: one that went a
/// moment before it still seems current.
fn controllers_at_risk(
    node: i32,
    first: &DescribedQuorumPartition,
    quorum: &DescribedQuorumPartition,
) -> Reasons {
    let voters = &quorum.current_voters;
    if voters.len() < first.current_voters.len() {
        return vec![("controllers".to_owned(), "a voter has just been removed".to_owned())];
    }
    let has_part = voters.iter().any(|one| one.replica_id == node);
    if !has_part || is_missed(node, quorum) {
        return Vec::new();
    }
    let (since_ms, now_ms) = (now_ms(first), now_ms(quorum));
    let is_current = |one: &QuorumReplica| {
        let at_ms = one.last_caught_up_timestamp;
        let is_heard = at_ms.max(one.last_fetch_timestamp) >= since_ms;
        is_heard && at_ms >= 0 && now_ms - at_ms <= CURRENT_WITHIN_MS
    };
    // Old controllers do not say when that was.
    let tells = now_ms >= 0;
    // It is there with another disk, which has no vote yet, or never will.
    let lost_disk = |voter: &QuorumReplica| {
        quorum.observers.iter().any(|one| {
            one.replica_id == voter.replica_id
                && one.replica_directory_id != TopicId::ZERO
                && one.last_fetch_timestamp > voter.last_fetch_timestamp
        })
    };
    let others = voters.iter().filter(|one| one.replica_id != node);
    let away: Vec<i32> = others
        .filter(|one| (tells && !is_current(one)) || lost_disk(one))
        .map(|one| one.replica_id)
        .collect();
    let left = voters.len() - 1 - away.len();
    if left > voters.len() / 2 {
        return Vec::new();
    }
    let why = format!(
        "{away:?} are offline or lagging, so {left} of {} voters would remain",
        voters.len()
    );
    vec![("controllers".to_owned(), why)]
}

/// The same, once those that are there have had time to be heard.
async fn look_at_controllers(
    cluster: &mut Cluster,
    node: i32,
    first: &DescribedQuorumPartition,
) -> Result<Reasons, String> {
    let (looks, pause) = LOOKS_FOR_FETCHES;
    let mut reasons = controllers_at_risk(node, first, first);
    for _ in 0..looks {
        if reasons.is_empty() {
            break;
        }
        timer::sleep(pause).await;
        if let Some(Ok(now)) = describe_quorum(cluster).await? {
            reasons = controllers_at_risk(node, first, &now);
        }
    }
    Ok(reasons)
}

/// What its restart interrupts however well all are: there is no copy to go on with.
async fn tell_interrupted(
    cluster: &mut Cluster,
    node: i32,
    all: &BTreeMap<Partition, MetadataPartition>,
) -> Result<(), String> {
    let own: Vec<_> = all.iter().filter(|(_, one)| one.replica_nodes.contains(&node)).collect();
    let min = in_sync_min(cluster, own.iter().map(|(id, _)| *id)).await?;
    let alone = own.iter().filter(|(_, one)| one.replica_nodes.len() == 1).count();
    let is_strict = |(id, one): &&(&Partition, &MetadataPartition)| {
        one.replica_nodes.len() > 1 && needed(&min, id, one) == one.replica_nodes.len()
    };
    let strict = own.iter().filter(is_strict).count();
    if alone > 0 {
        tell(&format!(
            "{alone} partitions have no other replica and will be offline during the restart"
        ));
    }
    if strict > 0 {
        tell(&format!(
            "{strict} partitions will fall below min.insync.replicas and reject acks=all during \
             the restart"
        ));
    }
    Ok(())
}

fn show(reasons: &Reasons, format: Format) {
    let mut view = View::new(&["RESOURCE", "REASON"])
        .legacy_key("RESOURCE", "what")
        .legacy_key("REASON", "why");
    reasons.iter().for_each(|(what, why)| view.row(vec![json!(what), json!(why)]));
    view.show(format);
}

/// Says whether a node may go, or waits until it may.
///
/// # Errors
/// It may not; or nobody knows it.
pub(super) async fn check(
    cluster: &mut Cluster,
    node: i32,
    wait: bool,
    format: Format,
) -> Result<(), String> {
    let mut told = usize::MAX;
    loop {
        let (_, brokers) = registered(cluster).await?;
        let described = describe_quorum(cluster).await?.transpose();
        let controllers = described.clone().ok().flatten();
        let voters =
            controllers.iter().flat_map(|all| all.current_voters.iter().chain(&all.observers));
        let is_known = brokers.iter().map(|broker| broker.broker_id);
        if described.is_ok()
            && !is_known.chain(voters.map(|one| one.replica_id)).any(|id| id == node)
        {
            return Err(format!("node {node} does not exist"));
        }
        let of_controllers = match &described {
            Ok(Some(first)) => look_at_controllers(cluster, node, first).await?,
            Ok(None) => Vec::new(),
            Err(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(
                    "describing the quorum requires the Describe permission on the cluster"
                        .to_owned(),
                );
            }
            Err(_) => {
                vec![("controllers".to_owned(), "no controller describes the quorum".to_owned())]
            }
        };
        let mut all = all_partitions(cluster, Vec::new()).await?;
        // A shadow is never in sync, and was never counted on. If no controller tells of them, all are waited for.
        for (id, shadows) in reassign::to_shadows(cluster, &brokers).await.unwrap_or_default() {
            all.entry(id).and_modify(|one| one.replica_nodes.retain(|id| !shadows.contains(id)));
        }
        let reasons = [partitions_at_risk(node, &all), of_controllers].concat();
        if reasons.is_empty() {
            tell_interrupted(cluster, node, &all).await?;
            if controllers.is_some_and(|quorum| is_missed(node, &quorum)) {
                tell(
                    "the quorum will have no majority during the restart, so cluster metadata \
                     cannot change",
                );
            }
            match format {
                Format::Table => print_line(&format!("node {node} may be restarted")),
                Format::Json => show(&reasons, format),
            }
            return Ok(());
        }
        if !wait {
            show(&reasons, format);
            return Err(format!("node {node} may not be restarted now: {} reasons", reasons.len()));
        }
        if reasons.len() < told {
            told = reasons.len();
            let (what, why) = &reasons[0];
            tell(&format!("waiting for {told} conditions to clear, such as {what}: {why}"));
        }
        timer::sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(replicas: &[i32], in_sync: &[i32]) -> BTreeMap<Partition, MetadataPartition> {
        let one = MetadataPartition {
            replica_nodes: replicas.to_vec(),
            isr_nodes: in_sync.to_vec(),
            ..Default::default()
        };
        BTreeMap::from([(("t".to_owned(), 0), one)])
    }

    #[test]
    fn a_node_may_go_if_no_partition_loses_a_second_copy() {
        let count = |node, all| partitions_at_risk(node, &all).len();
        assert_eq!(count(1, partition(&[1, 2, 3], &[1, 2, 3])), 0);
        assert_eq!(count(1, partition(&[1, 2, 3], &[1, 2])), 1);
        assert_eq!(count(1, partition(&[1, 2, 3], &[2, 3])), 0, "it is the one that lacks");
        assert_eq!(count(4, partition(&[1, 2, 3], &[1])), 0, "it has no part in it");
        assert_eq!(count(1, partition(&[1], &[1])), 0, "waiting would not help");
    }

    #[test]
    fn a_controller_may_go_if_a_majority_is_left_that_has_the_log() {
        let quorum = |caught_up: &[i64]| {
            let voter = |(id, at): (i32, &i64)| QuorumReplica {
                replica_id: id,
                last_caught_up_timestamp: *at,
                ..Default::default()
            };
            let current_voters = (1..).zip(caught_up).map(voter).collect();
            DescribedQuorumPartition { current_voters, ..Default::default() }
        };
        let first = quorum(&[40_000]);
        let at_risk = |node, now: &_| controllers_at_risk(node, &first, now).len();
        let count = |node, caught_up: &[i64]| at_risk(node, &quorum(caught_up));
        let just_now = quorum(&[100_000, 99_900, 99_800]);
        let since = |caught_up: &[i64]| controllers_at_risk(1, &just_now, &quorum(caught_up)).len();
        assert_eq!(since(&[103_000, 102_900, 99_800]), 1, "one went just before the first look");
        assert_eq!(since(&[100_400, 100_400, 100_300]), 0);
        assert_eq!(since(&[100_400, 100_400]), 1, "a new disk is taking the place of an old one");
        assert_eq!(count(1, &[100_000, 99_000, 98_000]), 0);
        assert_eq!(count(1, &[100_000, 99_000, 50_000]), 1);
        assert_eq!(count(3, &[100_000, 99_000, 50_000]), 0, "it is the one that is behind");
        assert_eq!(count(1, &[100_000, 99_000, -1]), 1, "one was never there");
        assert_eq!(count(7, &[100_000, 99_000, -1]), 0, "it is no controller");
        assert_eq!(count(1, &[100_000, 50_000]), 0, "two always need both");
        assert_eq!(count(1, &[100_000]), 0, "waiting would not help");
        assert_eq!(count(1, &[-1, -1, -1]), 0, "old controllers do not say");
        let mut replaced = quorum(&[100_000, 100_000, 100_000]);
        let replica_directory_id = TopicId([7; 16]);
        replaced.observers =
            vec![QuorumReplica { replica_id: 2, replica_directory_id, ..Default::default() }];
        (
            replaced.current_voters[1].last_fetch_timestamp,
            replaced.observers[0].last_fetch_timestamp,
        ) = (98_000, 99_000);
        assert_eq!(at_risk(1, &replaced), 1, "its new disk has no vote yet");
        assert_eq!(at_risk(2, &replaced), 0);
        replaced.current_voters[1].last_fetch_timestamp = 100_000;
        assert_eq!(at_risk(1, &replaced), 0, "that is the disk of before");
    }
}
