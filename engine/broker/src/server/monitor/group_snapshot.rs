//! Copies the figures of groups and partitions from the shards, without formatting them there.
//!
//! The copy yields regularly, and waits for no disk and no replica.

use crate::coordinators::groups::GroupLog;
use crate::partitions::hosted_partition::Role;
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use metadata::image::MetadataImage;
use model::{TopicId, TopicPartition};
use runtime::Slice;
use share_partition::ShareCounts;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use wire::messages::{ListGroupsRequest, ListedGroup};

/// The memory limit for the groups and offsets that one scrape copies, whose number the clients
/// choose. More than this would not fit the `/metrics/groups` page.
const GROUP_BYTES_MAX: usize = 8 << 20;

/// A replica on this broker.
pub(super) struct Replica {
    pub(super) id: TopicPartition,
    pub(super) is_leader: bool,
    pub(super) start: i64,
    pub(super) high_watermark: i64,
    pub(super) bytes: u64,
    pub(super) fetches_below_start: u64,
}

/// A group that this broker coordinates.
pub(super) struct Group {
    pub(super) listed: ListedGroup,
    pub(super) members: usize,
    pub(super) epoch: i32,
    /// The committed offsets, in the order of their partitions.
    pub(super) offsets: Vec<(TopicPartition, i64)>,
    /// The topics in which the group has a committed offset or a member.
    pub(super) topics: Vec<TopicId>,
}

/// A share group's start offset and record counts in a partition that this broker leads.
pub(super) struct Share {
    pub(super) group: String,
    pub(super) id: TopicPartition,
    pub(super) start: i64,
    pub(super) in_flight: i64,
    pub(super) counts: ShareCounts,
}

/// The figures of the replicas, groups and share groups of all shards. The value is passed from
/// shard to shard, and each adds its own.
#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) image: Arc<MetadataImage>,
    pub(super) replicas: Vec<Replica>,
    pub(super) groups: Vec<Group>,
    pub(super) shares: Vec<Share>,
    /// The number of groups and offsets that were left out, because they exceed `GROUP_BYTES_MAX`.
    pub(super) left_out: usize,
    group_bytes: usize,
}

impl Snapshot {
    pub(super) async fn take(shard: Rc<Shard>) -> Self {
        let mut snapshot = Self::default();
        // Groups come first, so that no committed offset is newer than its high watermark.
        for to in 0..shard.mailbox.shards() {
            snapshot = shard.call(to, async |owner| snapshot.with_groups(&owner).await).await;
        }
        let _route = shard.routes.enter(Traffic::Call, Scope::All).await;
        for to in 0..shard.mailbox.shards() {
            snapshot = shard.call(to, async |owner| snapshot.with_partitions(&owner).await).await;
        }
        Self { image: shard.image(), ..snapshot }
    }

    async fn with_partitions(mut self, shard: &Shard) -> Self {
        let mut slice = Slice::begin();
        for hosted in shard.all_hosted() {
            self.replicas.push(Replica {
                id: hosted.id,
                is_leader: hosted.role() != Role::Follower,
                start: hosted.log_start().0,
                high_watermark: hosted.visible_end(false).0,
                bytes: hosted.log.size_bytes(),
                fetches_below_start: hosted.fetches_below_start.get(),
            });
            slice.yield_if_over().await;
        }
        for shared in shard.share_partitions.loaded() {
            slice.yield_if_over().await;
            let window = shared.window.borrow();
            self.shares.push(Share {
                group: shared.group.to_string(),
                id: shared.id,
                start: window.start().0,
                in_flight: window.in_flight(),
                counts: window.counts(),
            });
        }
        self
    }

    async fn with_groups(mut self, shard: &Shard) -> Self {
        let (image, mut slice) = (shard.image(), Slice::begin());
        for log in shard.coordinators::<GroupLog>().iter().filter(|log| log.is_loaded()) {
            for listed in log.peek(|groups| groups.list(&ListGroupsRequest::default())) {
                log.peek(|groups| {
                    let Some(figures) = groups.group_stats(&listed.group_id) else { return };
                    let offsets = figures.offsets.iter().filter_map(|(topic, index, offset)| {
                        Some((image.topic(topic)?.partition(*index)?, *offset))
                    });
                    let (members, epoch) = (figures.members, figures.epoch);
                    let mut offsets = Vec::from_iter(offsets);
                    offsets.sort_unstable();
                    let subscribed =
                        figures.subscribed.iter().filter_map(|name| Some(image.topic(name)?.id));
                    let topics = offsets.iter().map(|(id, _)| id.topic_id).chain(subscribed);
                    let topics = Vec::from_iter(BTreeSet::from_iter(topics));
                    self.add(Group { listed, members, epoch, offsets, topics });
                });
                slice.yield_if_over().await;
            }
        }
        self
    }

    fn add(&mut self, group: Group) {
        let bytes = size_of::<Group>()
            + group.listed.group_id.len()
            + size_of_val(&*group.offsets)
            + size_of_val(&*group.topics);
        if self.group_bytes + bytes > GROUP_BYTES_MAX {
            self.left_out += 1 + group.offsets.len();
        } else {
            self.group_bytes += bytes;
            self.groups.push(group);
        }
    }
}
