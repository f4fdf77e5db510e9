//! Has the coordinators move their groups back to the end of each log that may have lost records.
//!
//! The leader of such a log asks every partition of `__consumer_offsets` and `__share_group_state`
//! until it has responded. The file `losses` records the progress, so a restart continues it.

use crate::cluster::peers;
use crate::coordinators::groups::GroupLog;
use crate::coordinators::share_states::ShareStateLog;
use crate::partitions::hosted_partition::Role;
use crate::shard::lists::{CONCURRENT_COMMITS, CONCURRENT_READS, unless_failed};
use crate::shard::shard::Shard;
use config::logging::warning;
use coordinator::MovedBack;
use metadata::image::MetadataImage;
use metadata::topic_settings::{OFFSETS_TOPIC, SHARE_STATES_TOPIC, is_internal};
use model::{BrokerId, ErrorCode, Offset, TopicPartition};
use runtime::timer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::losses::{CoordinatorPartition, LostEnd};
use wire::messages::{ListGroupsRequest, ListGroupsResponse, Rewind, ShortenedLog};

/// The backoff between rounds doubles from the first of these to the second.
const RETRY: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(2)];
/// The number of logs, over all its coordinators, after which a request is full.
const LOGS_PER_REQUEST: usize = 20_000;
const LIST_GROUPS_VERSION: i16 = 4;

/// Runs on shard 0.
pub(super) async fn run(shard: Rc<Shard>) {
    let leading = || {
        let ends = |all: &BTreeMap<_, LostEnd>| all.values().filter(|it| it.end.is_some()).count();
        shard.node.losses.with(|losses| ends(&losses.ends))
    };
    let mut backoff = RETRY[0];
    while !shard.is_stopping() {
        Box::pin(rewind_all(&shard)).await;
        let (known, is_idle) = (leading(), shard.node.losses.with(|losses| losses.ends.is_empty()));
        let has_more = shard.membership.changed.until(|| (leading() > known).then_some(()));
        let retry_at = (!is_idle).then(|| runtime::clock::now() + backoff);
        backoff = match timer::before(retry_at, has_more).await {
            Some(()) => RETRY[0],
            None => RETRY[1].min(backoff * 2),
        };
    }
}

/// Asks each coordinator that has yet to respond, and forgets the losses that need nothing more.
pub(crate) async fn rewind_all(shard: &Rc<Shard>) {
    shard.store_losses().await;
    let (image, ends) = (shard.image(), shard.node.losses.with(|losses| losses.ends.clone()));
    let coordinators = coordinators(shard, &image);
    let mut wanted: BTreeMap<CoordinatorPartition, Vec<(TopicPartition, ShortenedLog)>> =
        BTreeMap::new();
    let ids = Vec::from_iter(ends.keys().map(|id| (*id, ())));
    let log_start = async |owner: &Rc<Shard>, id, ()| owner.replica(id).map(|it| it.log_start());
    let starts = shard.call_each(ids.clone(), CONCURRENT_READS, log_start).await;
    for ((id, lost), start) in ends.iter().zip(starts) {
        let Some(log) = describe(&image, *id, start, lost.end) else { continue };
        for one in coordinators.keys().filter(|one| !lost.rewound.contains(one)) {
            wanted.entry(*one).or_default().push((*id, log.clone()));
        }
    }
    let mut requests: Vec<(Option<BrokerId>, Vec<CoordinatorPartition>)> = Vec::new();
    let per_request = (LOGS_PER_REQUEST / ends.len().max(1)).max(1);
    for one in wanted.keys() {
        let leader = coordinators[one];
        match requests.iter_mut().find(|(to, all)| *to == leader && all.len() < per_request) {
            Some((_, all)) => all.push(*one),
            None => requests.push((leader, vec![*one])),
        }
    }
    for (leader, asked) in requests {
        let rewinds = asked.iter().map(|one| Rewind {
            is_of_share_groups: one.0,
            coordinator_partition: one.1,
            logs: wanted[one].iter().map(|(_, log)| log.clone()).collect(),
        });
        let results = send(shard, leader, rewinds.collect()).await;
        for (one, _) in asked.iter().zip(results).filter(|(_, code)| *code == 0) {
            shard.node.losses.with(|losses| {
                for (id, log) in &wanted[one] {
                    let lost = losses.ends.get_mut(id);
                    let same = lost.filter(|lost| lost.end == Some(Offset(log.end_offset)));
                    same.map(|lost| lost.rewound.insert(*one));
                }
            });
        }
    }
    let all = Vec::from_iter(coordinators.into_keys());
    let forget = async move |owner: &Rc<Shard>, id, ()| forget_if_done(owner, id, &all);
    shard.call_each(ids, CONCURRENT_READS, forget).await;
    shard.store_losses().await;
}

/// The partitions that hold the progress of groups, each with its leader unless that is this broker.
fn coordinators(
    shard: &Shard,
    image: &MetadataImage,
) -> BTreeMap<CoordinatorPartition, Option<BrokerId>> {
    let mut all = BTreeMap::new();
    for (is_share, name) in [(false, OFFSETS_TOPIC), (true, SHARE_STATES_TOPIC)] {
        let Some(topic) = image.topic(name) else { continue };
        for id in (0..topic.count()).filter_map(|index| topic.partition(index)) {
            all.insert((is_share, id.partition.0), peers::remote_leader(shard, id));
        }
    }
    all
}

fn describe(
    image: &MetadataImage,
    id: TopicPartition,
    start: Option<Offset>,
    end: Option<Offset>,
) -> Option<ShortenedLog> {
    let topic = image.by_id.get(&id.topic_id).filter(|topic| !is_internal(&topic.name))?;
    let end = end?;
    Some(ShortenedLog {
        topic: topic.name.to_string(),
        topic_id: id.topic_id,
        partition_index: id.partition.0,
        start_offset: start.unwrap_or_default().min(end).0,
        end_offset: end.0,
    })
}

/// Returns the error code of each rewind. The list is empty if the broker has not responded.
async fn send(shard: &Rc<Shard>, leader: Option<BrokerId>, rewinds: Vec<Rewind>) -> Vec<i16> {
    let Some(leader) = leader else { return apply(shard, rewinds).await };
    // The filter keeps the response of a coordinator without the extension small.
    let request =
        ListGroupsRequest { states_filter: vec!["Dead".into()], rewinds, ..Default::default() };
    let response = peers::send(shard, leader, &request, LIST_GROUPS_VERSION).await;
    let Ok(ListGroupsResponse { rewound, error_code, .. }) = response else { return Vec::new() };
    if rewound.is_empty() && error_code == 0 {
        warning!(
            "A log may have lost its end, and a coordinator of Kafka or of an earlier release \
             cannot move its groups back. Use `weir group reset-offsets` for those that are ahead.",
            broker = leader
        );
        return vec![0; request.rewinds.len()];
    }
    rewound
}

/// Runs the rewinds on this broker's coordinators, and returns their error codes.
pub(crate) async fn apply(shard: &Rc<Shard>, rewinds: Vec<Rewind>) -> Vec<i16> {
    let image = shard.image();
    let place = |rewind: Rewind| {
        let name = if rewind.is_of_share_groups { SHARE_STATES_TOPIC } else { OFFSETS_TOPIC };
        let id = image.topic(name).and_then(|it| it.partition(rewind.coordinator_partition));
        Ok((id.ok_or(ErrorCode::NotCoordinator)?, rewind))
    };
    let on_owners = async |placed| shard.call_each(placed, CONCURRENT_COMMITS, apply_one).await;
    let results = unless_failed(rewinds.into_iter().map(place).collect(), on_owners).await;
    results.into_iter().map(|result| result.err().unwrap_or(ErrorCode::None).code()).collect()
}

async fn apply_one(shard: &Rc<Shard>, id: TopicPartition, rewind: Rewind) -> Result<(), ErrorCode> {
    // A coordinator that was replaced may find nothing to change, and so would not notice that.
    if shard.node.is_session_expired() {
        return Err(ErrorCode::NotCoordinator);
    }
    let logs = &rewind.logs;
    let moved = if rewind.is_of_share_groups {
        let log = shard.coordinator::<ShareStateLog>(id).ok_or(ErrorCode::NotCoordinator)?;
        log.run(shard, |here, states, now| states.rewind(now, logs, &here.topics())).await?
    } else {
        let log = shard.coordinator::<GroupLog>(id).ok_or(ErrorCode::NotCoordinator)?;
        log.run(shard, |here, groups, now| groups.rewind(now, logs, &here.topics())).await?
    };
    for MovedBack { group, topic, partition, from, to } in moved {
        warning!(
            "Moved a group back, because the partition has lost records that the group had read.",
            group = group,
            partition = format!("{topic}-{partition}"),
            from_offset = from,
            to_offset = to
        );
    }
    Ok(())
}

/// Runs on the partition's shard, so that no change of its role comes between.
fn forget_if_done(shard: &Shard, id: TopicPartition, coordinators: &[CoordinatorPartition]) {
    let (image, replica) = (shard.image(), shard.replica(id));
    let topic = image.by_id.get(&id.topic_id);
    let placed = topic.filter(|it| shard.has(it, id)).and_then(|it| it.placed(id.partition.0));
    let me = shard.node.id();
    let has_caught_up = placed.is_none_or(|placed| {
        let follows = replica.as_ref().is_some_and(|it| it.role() == Role::Follower);
        follows && placed.leader.0 >= 0 && placed.leader != me && placed.in_sync.contains(&me)
    });
    let has_doubts = shard.hosted(id).is_some_and(|it| it.producers.doubts.need_this_leader());
    let has_groups = topic.is_some_and(|topic| !is_internal(&topic.name));
    let was_rewound = shard.node.losses.with(|losses| {
        let lost = losses.ends.get_mut(&id)?;
        lost.is_new &= !has_caught_up;
        let is_rewound = coordinators.iter().all(|one| lost.rewound.contains(one));
        let end = lost.end.take_if(|_| is_rewound || !has_groups);
        if lost.end.is_none() {
            lost.rewound.clear();
            if !lost.is_new && !has_doubts {
                losses.ends.remove(&id);
            }
        }
        end
    });
    if was_rewound.is_some() {
        replica.inspect(|hosted| hosted.awaits_rewind.set(false));
        // A share partition may have been loaded before its state was moved back.
        shard.share_partitions.on_gone(id);
    }
}
