//! Runs on a shard: looks up the offsets of other brokers, and the timestamps of records.

use crate::cluster::peers;
use crate::shard::shard::Shard;
use metadata::image::NO_LEADER;
use model::{BrokerId, Offset, RecordBatch, TopicPartition};
use runtime::{clock, timer};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::list_offsets::{EARLIEST, LATEST};
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

/// The lookup of offsets and that of timestamps each end after this time, with the results
/// that they have so far.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// The last version without tiered offsets, which every broker of a cluster supports.
const LIST_OFFSETS_VERSION: i16 = 7;

type Offsets = BTreeMap<TopicPartition, i64>;

/// The log start offsets and the high watermarks of the sorted partitions in `wanted`.
pub(super) async fn bounds(shard: Rc<Shard>, wanted: Vec<TopicPartition>) -> [Offsets; 2] {
    let [starts, ends] = &<[RefCell<Offsets>; 2]>::default();
    runtime::all(vec![
        list(&shard, &wanted, EARLIEST, starts),
        list(&shard, &wanted, LATEST, ends),
    ])
    .await;
    [starts.take(), ends.take()]
}

/// Sends one ListOffsets request to each leader.
async fn list(
    shard: &Rc<Shard>,
    wanted: &[TopicPartition],
    timestamp: i64,
    found: &RefCell<Offsets>,
) {
    let image = shard.image();
    let mut requests: BTreeMap<BrokerId, Vec<ListOffsetsTopic>> = BTreeMap::new();
    for ids in wanted.chunk_by(|a, b| a.topic_id == b.topic_id) {
        let Some(topic) = image.by_id.get(&ids[0].topic_id) else { continue };
        for index in ids.iter().map(|id| id.partition.0) {
            let leader = topic.placed(index).map_or(NO_LEADER, |placed| placed.leader);
            if !shard.node.is_in_cluster() || leader == NO_LEADER || leader == shard.node.id() {
                continue;
            }
            let topics = requests.entry(leader).or_default();
            if topics.last().is_none_or(|last| *last.name != *topic.name) {
                topics.push(ListOffsetsTopic {
                    name: topic.name.to_string(),
                    partitions: Vec::new(),
                });
            }
            let partition =
                ListOffsetsPartition { partition_index: index, timestamp, ..Default::default() };
            topics.last_mut().expect("pushed above").partitions.push(partition);
        }
    }
    let request = async |(leader, topics): (BrokerId, Vec<ListOffsetsTopic>)| {
        let request = ListOffsetsRequest { topics, ..Default::default() };
        let response: Result<ListOffsetsResponse, _> =
            peers::send(shard, leader, &request, LIST_OFFSETS_VERSION).await;
        for listed in response.map(|response| response.topics).unwrap_or_default() {
            let Some(topic) = image.topic(&listed.name) else { continue };
            let valid =
                listed.partitions.iter().filter(|one| one.error_code == 0 && one.offset >= 0);
            let ends =
                valid.filter_map(|one| Some((topic.partition(one.partition_index)?, one.offset)));
            found.borrow_mut().extend(ends);
        }
    };
    let all = runtime::all(requests.into_iter().map(request).collect());
    timer::before(Some(clock::now() + LOOKUP_MAX), all).await;
}

/// The timestamps of the batches at these offsets, in their order, for as many as time allows.
pub(super) async fn timestamps(
    shard: Rc<Shard>,
    wanted: Vec<(TopicPartition, i64)>,
) -> Vec<Option<i64>> {
    let (until, mut found) = (clock::now() + LOOKUP_MAX, Vec::new());
    for (id, offset) in wanted {
        match timer::before(Some(until), timestamp(&shard, id, Offset(offset))).await {
            Some(timestamp) => found.push(timestamp),
            // Report `None` for the lookup that timed out, so that the next scrape skips it.
            None => return [found, vec![None]].concat(),
        }
    }
    found
}

async fn timestamp(shard: &Rc<Shard>, id: TopicPartition, offset: Offset) -> Option<i64> {
    let read_here = async move |owner: Rc<Shard>| {
        let (hosted, mut pieces) = (owner.replica(id)?, Vec::new());
        let offset = offset.max(hosted.log_start());
        if hosted.is_remote(offset) {
            // A scrape downloads nothing, so the age of the object's newest record stands in.
            return Some(hosted.tier.head()?.entry_at(offset)?.max_timestamp).filter(|ms| *ms >= 0);
        }
        let (from, below) = (offset.max(hosted.log.log_start()), hosted.visible_end(false));
        hosted.log.read_disk(from, 1, below, &mut pieces).await.ok()?;
        timestamp_of(&pieces.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat())
    };
    if let Some(timestamp) = shard.call_owner(id, read_here).await {
        return Some(timestamp);
    }
    let leader = peers::remote_leader(shard, id)?;
    timestamp_of(&peers::fetch(shard, leader, id, offset).await.ok()?)
}

fn timestamp_of(batches: &[u8]) -> Option<i64> {
    let (batch, _) = RecordBatch::split_first(batches).ok()?;
    // After compaction the base timestamp may be a delete horizon, which is later than the records.
    let first = batch.base_timestamp().min(batch.max_timestamp());
    Some(if batch.is_log_append_time() { batch.max_timestamp() } else { first })
        .filter(|ms| *ms >= 0)
}
