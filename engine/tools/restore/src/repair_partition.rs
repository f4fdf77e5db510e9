//! Repairs one partition, completely or not at all: it attaches the objects that the head lacks, and
//! replaces those that are lost.

use crate::check::check_object;
use crate::examination::{Examination, text_of};
use crate::pinning::defaults_of;
use crate::report::RepairStep;
use crate::source::Source;
use model::TopicPartition;
use remote_storage::failure::Failure;
use remote_storage::{Entry, Head};
use runtime::clock;
use std::time::Duration;

/// A running leader gets this time to list an object that it has just uploaded.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(2);

/// A partition, and the choices of its repair. They are those of `RepairOptions`.
pub(super) struct Partition<'a> {
    pub(super) source: &'a Source,
    pub(super) id: TopicPartition,
    pub(super) name: String,
    pub(super) deep: bool,
    pub(super) skip_lost: bool,
    pub(super) execute: bool,
}

impl Partition<'_> {
    pub(super) async fn repair(&self) -> Result<Vec<RepairStep>, Failure> {
        let (archive, id) = (&self.source.archive, self.id);
        let mut found = self.source.examine(id, UPLOAD_PATIENCE).await?;
        // The first upload of a compacted log must become visible as a whole.
        found.rebuilt.take_if(|rebuilt| {
            !rebuilt.is_certain && found.stored.entries.is_empty() && self.is_compacted()
        });
        let mut head = found.head().clone();
        if found.loss.is_some() && head.entries.is_empty() {
            head.start_at(self.source.holdings.ranges.get(&id).map_or(head.start, |one| one.start));
        }
        let mut steps = self.head_steps(&found, &head);
        for entry in &found.head().entries {
            let mut unwritten = found.rebuilt.iter().flat_map(|rebuilt| &rebuilt.unwritten);
            let source =
                unwritten.find(|one| one.offsets == entry.offsets()).and_then(|one| one.source);
            let size = found.listing.0.get(&entry.name).copied();
            let problem = match source.filter(|source| found.listing.has(source)) {
                Some(_) => Some("it overlaps another object".to_owned()),
                None => {
                    check_object(archive, id, entry, size, (entry.end == head.end, self.deep))
                        .await?
                }
            };
            if let Some(problem) = problem {
                let source = source.as_ref().unwrap_or(entry);
                steps.push(self.replace(&mut head, &found, (entry, source), &problem).await?);
            }
        }
        if steps.iter().any(|step| step.refused) {
            steps.iter_mut().for_each(|step| step.refused = true);
        } else if self.execute && !steps.is_empty() {
            let key = archive.layout.head(id);
            head.sequence = head.next_sequence(clock::unix_ms());
            if !head.is_consistent() {
                return Err(Failure::Mismatch(format!(
                    "{key}: the objects do not form a log; recover an earlier version of the head"
                )));
            }
            archive.bucket.swap_patiently(&key, &head.encode(), found.version.as_ref()).await?;
        }
        Ok(steps)
    }

    fn is_compacted(&self) -> bool {
        let metadata = &self.source.metadata;
        let defaults = defaults_of(&metadata.cluster.static_defaults, &metadata.cluster);
        let topic = metadata.topics().find(|(id, _)| *id == self.id.topic_id);
        let policy = topic.and_then(|(_, topic)| topic.settings.get("cleanup.policy"));
        policy.or(defaults.get("log.cleanup.policy")).is_some_and(|one| one.contains("compact"))
    }

    /// The steps that change only the head.
    fn head_steps(&self, found: &Examination, head: &Head) -> Vec<RepairStep> {
        let (Self { source, id, name, .. }, mut steps) = (self, Vec::new());
        let mut add = |kind, action, refused| {
            steps.push(RepairStep { kind, key: source.archive.layout.head(*id), action, refused });
        };
        let count = found.rebuilt.as_ref().map_or(0, |rebuilt| rebuilt.attached.len());
        let offsets = format!("from offset {} to the end offset {}", head.start, head.end);
        if found.loss.is_some() {
            let action = format!("rebuild the head of {name} from {count} objects, {offsets}");
            add("rebuild_head", action, false);
        } else if count > 0 {
            let action = format!(
                "attach the objects that the head of {name} lacks ({count}); it then reaches {offsets}"
            );
            add("attach_objects", action, false);
        } else if found.rebuilt.as_ref().is_some_and(|rebuilt| rebuilt.unwritten.is_empty()) {
            add("rebuild_head", format!("remove deleted records from the head of {name}"), false);
        }
        if let Some(offsets) = source.holdings.lost_tail(*id, head).as_ref().map(text_of) {
            let action = format!(
                "continue without the missing objects for the offsets {offsets} of {name}; if the \
                 leader cannot upload them again, it asks for another repair"
            );
            add("skip_offsets", action, !self.skip_lost);
        }
        for offsets in found.rebuilt.iter().flat_map(|rebuilt| &rebuilt.uncompacted).map(text_of) {
            let action = format!(
                "use the offsets {offsets} of {name} from before their compaction, because the \
                 compacted object is lost; deleted keys may return"
            );
            add("attach_objects", action, !self.skip_lost);
        }
        steps
    }

    /// Replaces an entry of `head` with an object that has the intact records of `source`. Uploads
    /// that object only if the repair is executed and not refused.
    async fn replace(
        &self,
        head: &mut Head,
        found: &Examination,
        (entry, source): (&Entry, &Entry),
        problem: &str,
    ) -> Result<RepairStep, Failure> {
        let (Self { id, name, .. }, archive) = (self, &self.source.archive);
        let (object, skipped) = archive.salvage(*id, (head, &found.listing), entry, source).await?;
        let refused = !skipped.is_empty() && !self.skip_lost;
        if self.execute && !refused {
            archive
                .bucket
                .put(&archive.layout.object(*id, object.entry.name), &object.body)
                .await?;
        }
        head.replace(object.entry);
        let ranges = Vec::from_iter(skipped.iter().map(text_of)).join(", ");
        let action = match skipped.is_empty() {
            true => format!("rewrite an object of {name} with all its records, because {problem}"),
            false => format!("skip the offsets {ranges} of {name}, because {problem}"),
        };
        let key = match source.data_bytes {
            0 => archive.layout.head(*id),
            _ => archive.layout.object(*id, source.name),
        };
        Ok(RepairStep { kind: "skip_offsets", key, action, refused })
    }
}
