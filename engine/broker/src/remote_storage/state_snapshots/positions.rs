//! Copies the committed offsets of groups and the start offsets of share groups into snapshot
//! content, each with its history.

use crate::coordinators::groups::GroupLog;
use crate::coordinators::share_coordinator;
use crate::remote_storage::state_snapshots::capture::Captured;
use crate::shard::shard::Shard;
use coordinator::{OffsetCommitValue, SharePartitionKey};
use model::{TopicId, TopicPartition};
use remote_storage::offset_history::{ALWAYS_SETTLED, advance};
use remote_storage::snapshot_format::{
    CommittedOffset, Header, OffsetsEntry, Stamp, TimedOffset, put_entry,
};
use runtime::{Slice, clock};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use wire::messages::ListGroupsRequest;

/// The history of each group, topic ID and partition.
pub(super) type Histories = BTreeMap<(String, String, i32), Vec<TimedOffset>>;

/// The histories in a stored snapshot. An offset without one dates from the snapshot.
pub(super) fn histories_of(header: &Header, entries: Vec<OffsetsEntry>) -> Histories {
    let mut all = Histories::new();
    for entry in entries {
        let OffsetsEntry::Committed { group, topic_id, partitions, mut history } = entry else {
            continue;
        };
        if history.is_empty() {
            history.extend(partitions.into_iter().map(|one| (header.taken_ms, one)));
        }
        for one in history {
            all.entry((group.clone(), topic_id.clone(), one.1.partition)).or_default().push(one);
        }
    }
    all
}

/// A snapshot that is being written.
struct Writer {
    before: Histories,
    after: Histories,
    settled_ms: i64,
    content: Vec<u8>,
}

impl Writer {
    /// Writes the entry of one group and topic. A partition without a current offset keeps its history.
    fn put(
        &mut self,
        (group, topic_id, is_share): (&str, TopicId, bool),
        current: Vec<(i32, Option<TimedOffset>)>,
    ) {
        let (group, topic_id) = (group.to_owned(), topic_id.to_string());
        let (mut partitions, mut history) = (Vec::new(), Vec::new());
        for (partition, current) in current {
            let key = (group.clone(), topic_id.clone(), partition);
            let mut own = self.before.remove(&key).unwrap_or_default();
            if let Some(current) = current {
                partitions.extend((!is_share).then(|| current.1.clone()));
                advance(&mut own, current, self.settled_ms);
            }
            history.extend(own.iter().cloned());
            self.after.insert(key, own);
        }
        put_entry(
            &mut self.content,
            &OffsetsEntry::Committed { group, topic_id, partitions, history },
        );
    }
}

/// Copies the offsets of a partition of `__consumer_offsets`, on the shard that owns it. Returns
/// `None` unless this broker leads the partition, has loaded it, and has committed all it copied.
pub(super) async fn capture(
    shard: Rc<Shard>,
    id: TopicPartition,
    before: Histories,
) -> Option<(Captured, Histories)> {
    let log = shard.coordinator::<GroupLog>(id)?;
    log.until_loaded(&shard).await.ok()?;
    let (failures, stamp) = {
        let leader = log.hosted().leader.borrow();
        let (epoch, offset) = (leader.epoch().0, leader.log_end().0);
        let stamp = Stamp { generation: 0, is_cluster: shard.node.is_in_cluster(), epoch, offset };
        (log.hosted().failures(), stamp)
    };
    let settled_ms = shard.node.remote.settled_ms.load(Relaxed);
    let mut writer = Writer { before, after: Histories::new(), settled_ms, content: Vec::new() };
    let mut slice = Slice::begin();
    for listed in log.peek(|groups| groups.list(&ListGroupsRequest::default())) {
        let group = &listed.group_id;
        if let Some((states, _)) = log.peek(|groups| groups.share_states_of(group)) {
            put_share_group(&shard, &mut writer, group, states).await;
        }
        log.peek(|groups| {
            for (topic, offsets) in groups.offsets_of(group) {
                let Some(topic_id) = shard.image().topic(topic).map(|it| it.id) else { continue };
                let timed =
                    offsets.iter().map(|(index, value)| (*index, Some(timed(*index, value))));
                writer.put((group, topic_id, false), timed.collect());
            }
        });
        slice.yield_if_over().await;
    }
    // The coordinator's state includes offset commits that are not durable yet. Running an empty
    // operation on its log waits until they are.
    log.run(&shard, |_, _, _| ()).await.ok()?;
    let captured = Captured { stamp, content: writer.content };
    (log.hosted().failures() == failures).then_some((captured, writer.after))
}

fn timed(partition: i32, value: &OffsetCommitValue) -> TimedOffset {
    let (offset, metadata) = (value.offset, value.metadata.clone());
    let leader_epoch = value.leader_epoch.map(|epoch| epoch.0);
    let ms = if value.is_transactional { ALWAYS_SETTLED } else { value.commit_timestamp };
    (ms, CommittedOffset { partition, offset, leader_epoch, metadata })
}

async fn put_share_group(
    shard: &Rc<Shard>,
    writer: &mut Writer,
    group: &str,
    states: Vec<(TopicId, Vec<i32>)>,
) {
    put_entry(&mut writer.content, &OffsetsEntry::ShareGroup(group.to_owned()));
    let keys = states.iter().flat_map(|(topic, partitions)| {
        let key = |partition: &i32| SharePartitionKey {
            group: group.into(),
            topic: *topic,
            partition: *partition,
        };
        partitions.iter().map(key)
    });
    let mut summaries = Box::pin(share_coordinator::summaries(shard, keys)).await.into_iter();
    for (topic, partitions) in states {
        let mut current = Vec::new();
        for (partition, state) in partitions.into_iter().zip(&mut summaries) {
            let start = state.ok().flatten().map(|it| it.start_offset).filter(|it| *it >= 0);
            let metadata = String::new();
            let start = start.map(|offset| CommittedOffset {
                partition,
                offset,
                leader_epoch: None,
                metadata,
            });
            current.push((partition, start.map(|start| (clock::unix_ms(), start))));
        }
        writer.put((group, topic, true), current);
    }
}
