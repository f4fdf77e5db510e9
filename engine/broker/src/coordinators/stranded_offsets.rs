//! Recovers group offsets that an older data format left in the wrong partition of
//! `__consumer_offsets`.
//!
//! A node that formed a cluster before data format 6 left some groups in partitions where no client
//! looks for them. The leader of such a partition commits their offsets to the right coordinator,
//! unless the group has committed its own since, and then deletes the stranded copy.

use crate::cluster::peers;
use crate::coordinators::state_log::{StateLog, partition_for, step_at};
use crate::error::BrokerError;
use crate::shard::shard::Shard;
use config::logging::{info, warning};
use coordinator::{GroupCoordinator, legacy_partition_of_name};
use model::ErrorCode;
use runtime::timer;
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
    OffsetFetchPartitionResponse, OffsetFetchRequest, OffsetFetchResponse,
    OffsetFetchTopicResponse,
};

/// The last version of OffsetFetch that names a single group. The next constant is the OffsetCommit
/// version, which also identifies topics by name.
const FETCH_VERSION: i16 = 7;
const COMMIT_VERSION: i16 = 8;
/// The first retry waits this long, and each later one twice as long as the one before.
const FIRST_RETRY: Duration = Duration::from_millis(250);
const LAST_RETRY: Duration = Duration::from_secs(60);

type GroupLog = StateLog<GroupCoordinator>;
type Offsets = Vec<OffsetFetchTopicResponse>;

/// Starts moving offsets to the right coordinator if the partition of `__consumer_offsets` that was
/// just loaded holds groups that belong in another partition.
pub(crate) fn recover_if_any(log: &Rc<GroupLog>, shard: &Rc<Shard>) {
    if shard.node.is_in_cluster() && !stranded(log, shard).is_empty() {
        runtime::spawn(recover_all(Rc::clone(log), Rc::clone(shard)));
    }
}

fn stranded(log: &GroupLog, shard: &Shard) -> Vec<String> {
    let (id, image) = (log.hosted().id, shard.image());
    let Some(topic) = image.by_id.get(&id.topic_id) else { return Vec::new() };
    let is_stranded =
        |group: &&str| legacy_partition_of_name(group, topic.count()) == Some(id.partition.0);
    log.peek(|groups| groups.group_ids().filter(is_stranded).map(str::to_owned).collect())
}

async fn recover_all(log: Rc<GroupLog>, shard: Rc<Shard>) {
    let mut retry = FIRST_RETRY;
    while log.is_loaded() && !stranded(&log, &shard).is_empty() {
        for group in stranded(&log, &shard) {
            if let Err(why) = recover(&log, &shard, &group).await
                && retry == LAST_RETRY
            {
                warning!(
                    "Offsets from before a group's upgrade cannot be restored yet; a group \
                     accepts them only while it has no members.",
                    group = group,
                    error = why
                );
            }
        }
        timer::sleep(retry).await;
        retry = (retry * 2).min(LAST_RETRY);
    }
}

async fn recover(log: &Rc<GroupLog>, shard: &Rc<Shard>, group: &str) -> Result<(), BrokerError> {
    let stranded = log.run(shard, |_, groups, _| groups.fetch(group, None, true)).await;
    let stranded = stranded?;
    first_error(stranded.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code))?;
    let home = partition_for::<GroupCoordinator>(shard, group).await?;
    let (response, request) = match peers::remote_leader(shard, home) {
        Some(leader) => {
            let fetch = OffsetFetchRequest { group_id: group.to_owned(), ..Default::default() };
            let current: OffsetFetchResponse =
                peers::send(shard, leader, &fetch, FETCH_VERSION).await?;
            first_error([current.error_code].into_iter())?;
            let request = commit_of_missing(group, &stranded, &current.topics);
            (peers::send(shard, leader, &request, COMMIT_VERSION).await?, request)
        }
        None => commit_here(shard, group, stranded.clone()).await?,
    };
    let OffsetCommitResponse { topics, .. } = response;
    first_error(topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code))?;
    let deleted = log.run(shard, |_, groups, _| groups.delete_group(group)).await;
    first_error([deleted?.code()].into_iter())?;
    let restored: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let position = |topic: &OffsetFetchTopicResponse| {
        let of = |one: &OffsetFetchPartitionResponse| {
            format!("{}-{}@{}", topic.name, one.partition_index, one.committed_offset.unwrap_or(-1))
        };
        topic.partitions.iter().map(of).collect::<Vec<_>>()
    };
    let all: Vec<String> = stranded.iter().flat_map(position).collect();
    info!(
        "Restored a group's offsets from before its upgrade, and kept those that it has committed \
         since.",
        group = group,
        restored = restored,
        total = all.len(),
        old_offsets = all.join(" ")
    );
    Ok(())
}

async fn commit_here(
    shard: &Rc<Shard>,
    group: &str,
    stranded: Offsets,
) -> Result<(OffsetCommitResponse, OffsetCommitRequest), ErrorCode> {
    let id = group.to_owned();
    step_at(shard, group, move |here, groups: &mut GroupCoordinator, now| {
        let request = commit_of_missing(&id, &stranded, &groups.fetch(&id, None, false));
        (groups.commit(now, COMMIT_VERSION, &request, &here.topics()), request)
    })
    .await
}

fn first_error(mut codes: impl Iterator<Item = i16>) -> Result<(), BrokerError> {
    codes.find(|code| *code != 0).map_or(Ok(()), |code| Err(ErrorCode::from_code(code).into()))
}

/// A request that commits the `stranded` offsets (found at the wrong coordinator) of those
/// partitions for which the group has no `current` offset.
fn commit_of_missing(group: &str, stranded: &Offsets, current: &Offsets) -> OffsetCommitRequest {
    let missing = |topic: &OffsetFetchTopicResponse| {
        let known = current.iter().find(|known| known.name == topic.name);
        let known = known.map_or(&[][..], |known| &known.partitions);
        let commit = |one: &OffsetFetchPartitionResponse| {
            let is_missing = known.iter().all(|known| known.partition_index != one.partition_index);
            Some(OffsetCommitPartition {
                partition_index: one.partition_index,
                committed_offset: one.committed_offset.filter(|_| is_missing)?,
                committed_leader_epoch: one.committed_leader_epoch,
                committed_metadata: one.metadata.clone(),
            })
        };
        let partitions = topic.partitions.iter().filter_map(commit).collect();
        OffsetCommitTopic { name: topic.name.clone(), partitions, ..Default::default() }
    };
    let topics =
        stranded.iter().map(missing).filter(|topic| !topic.partitions.is_empty()).collect();
    OffsetCommitRequest { group_id: group.to_owned(), topics, ..Default::default() }
}
