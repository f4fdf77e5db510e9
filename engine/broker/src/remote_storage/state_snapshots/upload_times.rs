//! Finds up to which time the bucket has the records of this broker's partitions, from samples of
//! their log end offsets. The records' own timestamps are the producers' choice.

use metadata::image::MetadataImage;
use model::{Offset, TopicId, TopicPartition};
use remote_storage::cut::NEVER_UPLOADED;
use std::collections::{BTreeMap, BTreeSet};

/// Every second sample is dropped when a partition has more than this many.
const SAMPLES_MAX: usize = 64;

/// One look at a leader's log.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// Every record that was appended up to this time is below `log_end`.
    pub(super) ms: i64,
    pub(super) log_end: Offset,
    /// The bucket has the records below this offset, unless they are deleted.
    pub(super) uploaded_end: Offset,
}

#[derive(Default)]
pub(super) struct UploadTimes {
    /// The samples that the uploads have yet to reach, oldest first.
    waiting: BTreeMap<TopicPartition, Vec<(i64, Offset)>>,
    /// The topics that were seen without tiering.
    untiered: BTreeSet<TopicId>,
}

impl UploadTimes {
    /// Notes the topics whose records no settled time covers. A tiered one stays in that state until
    /// a round of samples has seen it.
    pub(super) fn on_topics(&mut self, image: &MetadataImage) {
        let untiered = image.by_id.values().filter(|topic| !topic.tiering.is_enabled);
        self.untiered.extend(untiered.map(|topic| topic.id));
    }

    /// Ends a round of samples, and forgets the partitions that this broker no longer leads.
    pub(super) fn end_round(
        &mut self,
        image: &MetadataImage,
        leads: impl Fn(&TopicPartition) -> bool,
    ) {
        self.untiered.retain(|id| image.by_id.get(id).is_some_and(|it| !it.tiering.is_enabled));
        self.waiting.retain(|id, _| leads(id));
    }

    /// Adds a sample, and returns the partition's `Progress::uploaded_ms` if it has a new one.
    pub(super) fn add(&mut self, id: TopicPartition, sample: Sample) -> Option<i64> {
        let waiting = self.waiting.entry(id).or_default();
        waiting.retain(|(_, end)| *end < sample.log_end);
        waiting.push((sample.ms, sample.log_end));
        if waiting.len() > SAMPLES_MAX {
            *waiting = waiting.iter().copied().step_by(2).collect();
        }
        let reached = waiting.partition_point(|(_, end)| *end <= sample.uploaded_end);
        let uploaded_ms = waiting.drain(..reached).next_back().map(|(ms, _)| ms);
        // The caller keeps the highest value, so this one lasts only until a sample is reached.
        uploaded_ms.or(self.untiered.contains(&id.topic_id).then_some(NEVER_UPLOADED))
    }
}
