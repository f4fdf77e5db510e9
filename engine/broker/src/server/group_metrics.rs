//! The page of groups for Prometheus: each shard is asked for what it coordinates and leads, and rests meanwhile.

use crate::coordinators::groups::GroupLog;
use crate::partitions::hosted_partition::Role;
use crate::shard::shard::Shard;
use coordinator::GroupFigures;
use metadata::image::MetadataImage;
use model::TopicPartition;
use runtime::Slice;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;
use wire::messages::{ListGroupsRequest, ListedGroup};

/// Clients choose how many groups there are and how long their names: what is beyond this is counted, not told.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// Name and help. Counters end in `_total`.
type Family = (&'static str, &'static str);

const END: Family = ("weir_partition_end_offset", "HighWatermark of a partition that is led here.");
const MEMBERS: Family = ("weir_group_members", "Members of a group.");
const EPOCH: Family = ("weir_group_epoch", "Epoch or generation: each rebalance raises it.");
const OFFSET: Family = ("weir_group_offset", "Committed offset; of a share group its start.");
const LAG: Family = ("weir_group_lag_records", "From there to the end, if that is known here.");
const IN_FLIGHT: Family = ("weir_share_in_flight_records", "Records that members work on.");
const DELIVERED: Family = ("weir_share_delivered_total", "Records given to members, each try.");
const ACCEPTED: Family = ("weir_share_accepted_total", "Records that members have done.");
const RELEASED: Family = ("weir_share_released_total", "Records given back for another try.");
const REJECTED: Family = ("weir_share_rejected_total", "Records given back for good.");
const LEFT_OUT: Family = ("weir_group_samples_left_out", "Samples that this page has no room for.");

/// A text as the value of a label.
pub(crate) fn label(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// What is told so far; it goes from shard to shard.
#[derive(Default)]
struct Page {
    samples: BTreeMap<Family, String>,
    bytes: usize,
    left_out: i64,
    ends: BTreeMap<TopicPartition, i64>,
}

/// The whole page.
pub(crate) async fn page(shard: &Rc<Shard>) -> String {
    let mut page = Page::default();
    for to in 0..shard.mailbox.shards() {
        page = shard.call(to, async |owner| page.with_partitions(&owner).await).await;
    }
    for to in 0..shard.mailbox.shards() {
        page = shard.call(to, async |owner| page.with_groups(&owner).await).await;
    }
    page.samples.insert(LEFT_OUT, format!("{} {}\n", LEFT_OUT.0, page.left_out));
    let mut out = String::new();
    for ((name, about), samples) in page.samples {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _ = write!(out, "# HELP {name} {about}\n# TYPE {name} {kind}\n{samples}");
    }
    out
}

fn partition_labels(image: &MetadataImage, id: TopicPartition) -> Option<String> {
    let topic = &image.by_id.get(&id.topic_id)?.name;
    Some(format!("topic=\"{topic}\",partition=\"{}\"", id.partition))
}

impl Page {
    fn put(&mut self, family: Family, [first, second]: [&str; 2], value: i64) {
        if self.bytes > PAGE_BYTES_MAX {
            self.left_out += 1;
            return;
        }
        let samples = self.samples.entry(family).or_default();
        let (before, comma) = (samples.len(), if second.is_empty() { "" } else { "," });
        let _ = writeln!(samples, "{}{{{first}{comma}{second}}} {value}", family.0);
        self.bytes += samples.len() - before;
    }

    fn put_offset(&mut self, labels: [&str; 2], id: TopicPartition, offset: i64) {
        self.put(OFFSET, labels, offset);
        if let Some(end) = self.ends.get(&id) {
            self.put(LAG, labels, end.saturating_sub(offset).max(0));
        }
    }

    async fn with_partitions(mut self, shard: &Shard) -> Self {
        let (image, mut slice) = (shard.image(), Slice::begin());
        for hosted in shard.all_hosted().iter().filter(|hosted| hosted.role() != Role::Follows) {
            let Some(partition) = partition_labels(&image, hosted.id) else { continue };
            let end = hosted.visible_end(false).0;
            self.ends.insert(hosted.id, end);
            self.put(END, [&partition, ""], end);
            slice.rest().await;
        }
        for shared in shard.shared.loaded() {
            slice.rest().await;
            let Some(partition) = partition_labels(&image, shared.id) else { continue };
            let labels = [&*format!("group=\"{}\"", label(&shared.group)), &partition];
            let window = shared.window.borrow();
            self.put_offset(labels, shared.id, window.start().0);
            self.put(IN_FLIGHT, labels, window.in_flight());
            self.put(DELIVERED, labels, window.counts().delivered);
            self.put(ACCEPTED, labels, window.counts().accepted);
            self.put(RELEASED, labels, window.counts().released);
            self.put(REJECTED, labels, window.counts().rejected);
        }
        self
    }

    /// Waits for no disk and no replica: metrics are wanted most when those are in trouble.
    async fn with_groups(mut self, shard: &Shard) -> Self {
        let (image, mut slice) = (shard.image(), Slice::begin());
        for log in shard.followers::<GroupLog>().iter().filter(|log| log.is_loaded()) {
            for listed in log.peek(|groups| groups.list(&ListGroupsRequest::default())) {
                log.peek(|groups| {
                    if let Some(figures) = groups.figures(&listed.group_id) {
                        self.put_group(&image, &listed, figures);
                    }
                });
                slice.rest().await;
            }
        }
        self
    }

    fn put_group(
        &mut self,
        image: &MetadataImage,
        listed: &ListedGroup,
        figures: GroupFigures<'_>,
    ) {
        let group = format!("group=\"{}\"", label(&listed.group_id));
        let kind = format!("type=\"{}\",state=\"{}\"", listed.group_type, listed.group_state);
        self.put(MEMBERS, [&group, &kind], figures.members as i64);
        self.put(EPOCH, [&group, ""], i64::from(figures.epoch));
        for (topic, index, offset) in figures.offsets {
            if let Some(id) = image.topic(topic).and_then(|topic| topic.partition(index))
                && let Some(partition) = partition_labels(image, id)
            {
                self.put_offset([&group, &partition], id, offset);
            }
        }
    }
}
