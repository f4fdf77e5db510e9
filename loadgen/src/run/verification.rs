//! Compares the records that producers sent with those that each consumer group received.

use crate::options::args::{Args, Isolation, OffsetReset};
use crate::run::measurements::{Consumed, Measurements, Reread};
use crate::run::topics::Retention;
use crate::verdict::result::{Anomaly, Pauses, Verification};
use crate::workers::producer::{ProducerOutcome, SlotNumbers};
use crate::workers::verifier::{Seen, Span, excuse, joined, length, shared};
use runtime::clock;
use std::collections::BTreeMap;

/// Whether retries cannot explain duplicates: the producer is idempotent, and no batch has failed.
fn is_exact(args: &Args, producer: &ProducerOutcome) -> bool {
    let has_failed = producer.sequences.iter().any(|numbers| !numbers.failed.is_empty());
    args.is_idempotent() && !has_failed
}

/// The sequence numbers of failed or aborted records, for which the cluster guaranteed nothing.
fn excused(numbers: &SlotNumbers) -> Vec<Span> {
    joined(numbers.failed.iter().chain(&numbers.aborted).copied().collect())
}

/// The sequence numbers of lost records, by partition and producer. Every group misses a record
/// that the log lacks, so the spans of one entry can overlap.
#[derive(Default)]
struct Lost(BTreeMap<(usize, u32), Vec<Span>>);

impl Lost {
    fn add(&mut self, slot: usize, producer: u32, spans: &[Span]) {
        if !spans.is_empty() {
            self.0.entry((slot, producer)).or_default().extend(spans);
        }
    }

    /// The number of distinct records.
    fn count(self) -> u64 {
        self.0.into_values().map(|spans| length(&joined(spans))).sum()
    }
}

/// Lists a producer's lost records in one partition in `verification`. `group` is the group that
/// never received them, or `None` for the final reread.
fn list_lost(
    found: &Measurements<'_>,
    (group, slot, producer): (Option<usize>, usize, u32),
    spans: &[Span],
    verification: &mut Verification,
) {
    let (topic, partition) = found.layout.place(slot);
    verification.anomalies.extend(spans.iter().map(|(first, behind)| Anomaly {
        kind: "lost".to_owned(),
        group,
        topic: topic.to_owned(),
        partition,
        offset: None,
        producer: Some(producer),
        sequence: Some(*first),
        records: behind - first,
    }));
}

/// Counts the acknowledged records that the final reread did not find. Returns their sequence
/// numbers by partition and producer, only for partitions with missing records.
fn count_missing_on_reread(
    found: &Measurements<'_>,
    verification: &mut Verification,
) -> BTreeMap<usize, BTreeMap<u32, Vec<Span>>> {
    let mut all: BTreeMap<usize, BTreeMap<_, _>> = BTreeMap::new();
    let Reread::Done(kept) = &found.reread else { return all };
    verification.read_again = true;
    for producer in &found.produced {
        for (slot, numbers) in producer.sequences.iter().enumerate() {
            let number = producer.number as u32;
            let gone = kept.missing(slot, number, numbers.sent, &excused(numbers));
            if !gone.is_empty() {
                verification.lost += length(&gone);
                list_lost(found, (None, slot, number), &gone, verification);
                all.entry(slot).or_default().insert(number, gone);
            }
        }
    }
    all
}

/// The number of offsets that consumers skipped after OFFSET_OUT_OF_RANGE, by group and partition,
/// if retention can explain them.
///
/// On a topic that must still hold every record of the run, a log start offset that moved forward
/// is data loss, so the result is empty.
fn skipped_by_retention(
    found: &Measurements<'_>,
    consumed: &Consumed,
) -> BTreeMap<(usize, usize), u64> {
    let age_ms = u64::try_from(clock::unix_ms() - found.started_unix_ms).unwrap_or(0);
    let mut skipped = BTreeMap::new();
    if Retention::of(&found.topic_settings).may_delete(age_ms * 1_000_000) {
        for (place, offsets) in &consumed.total.skipped_offsets {
            *skipped.entry(*place).or_default() += offsets;
        }
    }
    skipped
}

fn pauses(pauses_ns: &mut [u64]) -> Pauses {
    pauses_ns.sort_unstable();
    let ms = |ns: Option<&u64>| ns.map_or(0.0, |ns| *ns as f64 / 1e6);
    Pauses { median_ms: ms(pauses_ns.get(pauses_ns.len() / 2)), longest_ms: ms(pauses_ns.last()) }
}

/// Compares what each group should have received with what it received.
pub(super) fn verify(found: &Measurements<'_>, consumed: &mut Consumed) -> Verification {
    let args = found.args;
    let mut skipped = skipped_by_retention(found, consumed);
    let mut verification = Verification {
        pauses: pauses(&mut consumed.pauses_ns),
        skipped: skipped.values().sum(),
        offset_resets: consumed.total.resets,
        damaged: consumed.total.corrupt,
        redelivered: consumed.redelivered,
        assignments: consumed.total.rebalances,
        foreign: consumed.total.foreign,
        complete: args.consumer_count() > 0
            && found.drain.is_complete
            && found.abort.is_none()
            && found.lost_workers.is_empty(),
        anomalies: std::mem::take(&mut consumed.total.anomalies),
        ..Verification::default()
    };
    let gone = count_missing_on_reread(found, &mut verification);
    let (empty, mut lost) = (Seen::default(), Lost::default());
    let (mut by_retry, mut late_by_retry) = (0, 0);
    let groups = if args.consumer_count() == 0 { 0 } else { args.groups as usize };
    for group in 0..groups {
        // A late group that starts at the log end has not seen the earlier records.
        let partial = args.is_late(group) && args.auto_offset_reset == OffsetReset::Latest;
        for producer in &found.produced {
            let is_exact = is_exact(args, producer);
            for (slot, numbers) in producer.sequences.iter().enumerate() {
                let key = (group, slot, producer.number as u32);
                let seen = consumed.seen.get(&key).unwrap_or(&empty);
                let SlotNumbers { sent, failed, unsure, aborted, .. } = numbers;
                let (failed, unsure) = (joined(failed.clone()), joined(unsure.clone()));
                // Duplicates and reordering that the producer's retries caused are not broker
                // errors.
                let tried = joined(failed.iter().chain(&unsure).copied().collect());
                if !is_exact {
                    by_retry += shared(&seen.repeated, &tried);
                    // With several requests in flight, later batches may overtake a retried one.
                    late_by_retry += if numbers.retries > 0 { length(&seen.late) } else { 0 };
                }
                if partial || !verification.complete {
                    continue;
                }
                let (unseen, missing) =
                    (seen.lost(*sent, &[]), seen.lost(*sent, &excused(numbers)));
                verification.unsure_stored += length(&failed) - shared(&failed, &unseen);
                if args.isolation_level == Isolation::ReadCommitted {
                    verification.aborted_read += length(aborted) - shared(aborted, &unseen);
                }
                let missing = excuse(missing, skipped.entry((group, slot)).or_default());
                let Some(gone) = gone.get(&slot) else {
                    lost.add(slot, key.2, &missing);
                    list_lost(found, (Some(group), slot, key.2), &missing, &mut verification);
                    continue;
                };
                // A truncated log reuses its offsets, and a consumer that is already past them
                // skips the new records.
                let gone = gone.get(&key.2).map_or(0, |gone| shared(&missing, gone));
                verification.passed_over += length(&missing) - gone;
            }
        }
    }
    verification.lost += lost.count();
    verification.complete &= !matches!(found.reread, Reread::Failed(_));
    verification.repeated_by_retry = by_retry;
    verification.duplicated = consumed.total.duplicates.saturating_sub(by_retry);
    verification.reordered_by_retry = late_by_retry;
    verification.out_of_order = consumed.total.out_of_order.saturating_sub(late_by_retry);
    verification
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_that_several_groups_miss_is_lost_once() {
        let mut lost = Lost::default();
        (0..3).for_each(|_| lost.add(0, 0, &[(0, 75)]));
        // One group misses five more, and another partition and another producer lose one each.
        lost.add(0, 0, &[(70, 80)]);
        lost.add(1, 0, &[(0, 1)]);
        lost.add(0, 1, &[(0, 1)]);
        assert_eq!(lost.count(), 82);
    }
}
