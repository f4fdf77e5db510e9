//! The `/metrics/groups` page. Each shard adds its groups and partitions, and yields regularly so
//! that clients are not delayed.

use crate::coordinators::groups::GroupLog;
use crate::observe::metrics::put_header;
use crate::partitions::hosted_partition::Role;
use crate::shard::routes::Traffic;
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

/// The name of a metric in `METRICS`.
type Family = &'static str;

const END: Family = "weir_partition_end_offset";
const MEMBERS: Family = "weir_group_members";
const EPOCH: Family = "weir_group_epoch";
const OFFSET: Family = "weir_group_offset";
const LAG: Family = "weir_group_lag_records";
const IN_FLIGHT: Family = "weir_share_in_flight_records";
const DELIVERED: Family = "weir_share_delivered_total";
const ACCEPTED: Family = "weir_share_accepted_total";
const RELEASED: Family = "weir_share_released_total";
const REJECTED: Family = "weir_share_rejected_total";
const LEFT_OUT: Family = "weir_group_samples_left_out";

/// A text as the value of a label.
pub(crate) fn label(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// The samples collected so far. The page moves from shard to shard, and its size is bounded.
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
    let route = shard.routes.enter(Traffic::Call).await;
    for to in 0..shard.mailbox.shards() {
        page = shard.call(to, async |owner| page.with_partitions(&owner).await).await;
    }
    drop(route);
    for to in 0..shard.mailbox.shards() {
        page = shard.call(to, async |owner| page.with_groups(&owner).await).await;
    }
    page.samples.insert(LEFT_OUT, format!("{LEFT_OUT} {}\n", page.left_out));
    let mut out = String::new();
    for (name, samples) in page.samples {
        put_header(&mut out, name);
        out.push_str(&samples);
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
        let _ = writeln!(samples, "{family}{{{first}{comma}{second}}} {value}");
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
