//! Compares the acknowledged records with those that the groups received and the cluster stores.
//!
//! A record is lost only if a reread of its partition did not find it, and if neither retention nor
//! compaction can have removed it. Any other record that loadgen never read is not verified. If
//! the topic's settings are needed to tell the two apart and are unknown, the verification is
//! incomplete.

use crate::options::args::{Acks, Args, GroupProtocol, Isolation};
use crate::run::measurements::{Consumed, Measurements};
use crate::run::received::{missing, reads_all};
use crate::run::reread::{Stored, written_bytes};
use crate::run::retention::Retention;
use crate::verdict::not_verified::NotVerified;
use crate::verdict::result::{Anomaly, Pauses, Verification};
use crate::workers::producer::{ProducerOutcome, SlotNumbers};
use crate::workers::verifier::{Absent, Records, Seen, joined, length, minus, shared};
use runtime::clock;

/// Whether retries cannot explain duplicates: the producer is idempotent, no batch has failed, and
/// none has moved to a new epoch.
fn is_exact(args: &Args, producer: &ProducerOutcome) -> bool {
    let has_gap = |numbers: &SlotNumbers| !numbers.failed.is_empty() || numbers.has_new_epoch;
    args.is_idempotent() && !producer.sequences.iter().any(has_gap)
}

/// The evidence about one partition.
struct Partition<'f> {
    found: &'f Measurements<'f>,
    slot: usize,
    /// The acknowledged records that each group has not received.
    missed: Vec<Records>,
}

impl Partition<'_> {
    /// The groups that must receive everything, with the records and the offsets that they missed.
    fn groups(&self) -> impl Iterator<Item = (&Records, Absent)> {
        let all = self.missed.iter().enumerate();
        all.filter(|(group, _)| reads_all(self.found.args, *group)).map(|(group, missed)| {
            let absent = self.found.received.absent.get(&(group, self.slot));
            (missed, absent.copied().unwrap_or_default())
        })
    }

    /// For each producer, all records from the sequence number that `first` returns.
    fn starting_at(&self, first: impl Fn(&ProducerOutcome) -> Option<u64>) -> Records {
        let of = |one: &ProducerOutcome| Some((one.number as u32, vec![(first(one)?, u64::MAX)]));
        Records::of(self.found.produced.iter().filter_map(of))
    }

    /// With `acks=0`, the records after a producer's last stored one that may still arrive.
    fn unconfirmed(&self, stored: &Stored) -> Records {
        self.starting_at(|producer| {
            let is_open = producer.unconfirmed > 0 || stored.end.log_end.is_none();
            let next = stored.seen.get(&(producer.number as u32)).map_or(0, Seen::end);
            (self.found.args.acks == Acks::None && is_open).then_some(next)
        })
    }

    /// Returns the records of `gone` that are lost, and how many of the others are lost too.
    ///
    /// Retention and compaction leave the offset of a record absent. A reader that missed more
    /// records than offsets has therefore proved the loss of the difference.
    fn prove_loss(&self, stored: &Stored, gone: &Records) -> (Records, u64) {
        let args = self.found.args;
        let mut readers = vec![(gone.clone(), stored.possibly_removed(stored.absent))];
        // A member of a share group cannot tell which offsets are absent.
        let groups = self.groups().filter(|_| args.group_protocol != GroupProtocol::Share);
        readers.extend(groups.map(|(missed, absent)| (gone.within(missed), absent.count())));
        let mut uncertain = gone.without(&self.starting_at(|producer| {
            // A retry can store a record after later ones.
            let numbers = producer.sequences.get(self.slot)?;
            let is_ordered = args.is_idempotent() && !numbers.has_new_epoch || numbers.retries == 0;
            stored.seen.get(&(producer.number as u32))?.intact_from.filter(|_| is_ordered)
        }));
        for (missed, _) in readers.iter().filter(|(_, absent)| *absent == 0) {
            uncertain = uncertain.without(missed);
        }
        let excess = |(missed, absent): &(Records, u64)| {
            missed.within(&uncertain).count().saturating_sub(*absent)
        };
        (gone.without(&uncertain), readers.iter().map(excess).max().unwrap_or(0))
    }

    fn list_lost(&self, lost: &Records, unidentified: u64, verification: &mut Verification) {
        let (topic, partition) = self.found.layout.place(self.slot);
        let (kind, topic) = ("lost".to_owned(), topic.to_owned());
        let group = self.missed.iter().position(|missed| lost.without(missed).count() == 0);
        let group = group.filter(|_| !verification.read_again);
        let anomaly = Anomaly { kind, topic, partition, ..Anomaly::default() };
        verification.anomalies.extend(lost.spans().map(|(producer, (first, end))| Anomaly {
            group,
            producer: Some(producer),
            sequence: Some(first),
            records: end - first,
            ..anomaly.clone()
        }));
        if unidentified > 0 {
            verification.anomalies.push(Anomaly { records: unidentified, ..anomaly });
        }
        verification.lost += lost.count() + unidentified;
    }

    /// Why records that no group received were not reread.
    fn why_not_reread(&self) -> NotVerified {
        let found = self.found;
        if found.args.consumer_count() == 0 {
            NotVerified::NoConsumers
        } else if found.abort.is_some() || !found.lost_workers.is_empty() {
            NotVerified::EndedEarly
        } else if found.drain.is_complete {
            NotVerified::RereadFailed
        } else if found.drain.ends.get(self.slot).is_some_and(|end| end.readable < end.target) {
            NotVerified::NotReadable
        } else {
            NotVerified::NotDrained
        }
    }

    fn verify(&self, verification: &mut Verification) {
        let Measurements { produced, reread, .. } = self.found;
        let mut unread = self.missed[0].clone();
        self.missed[1..].iter().for_each(|missed| unread = unread.within(missed));
        let Some(stored) = reread.partitions.get(&self.slot) else {
            return verification.add_not_verified(self.why_not_reread(), unread.count());
        };
        let not_found = missing(produced, self.slot, |producer| stored.seen.get(&producer));
        let unconfirmed = not_found.within(&unread).within(&self.unconfirmed(stored));
        verification.add_not_verified(NotVerified::Unconfirmed, unconfirmed.count());
        verification.complete &= unconfirmed.count() == 0;
        let gone = not_found.without(&unconfirmed);
        let (lost, unidentified) = self.prove_loss(stored, &gone);
        self.list_lost(&lost, unidentified, verification);
        let removed = gone.without(&lost);
        let [removed, removed_unread] = [removed.count(), removed.within(&unread).count()]
            .map(|records| records.saturating_sub(unidentified));
        // A record that a group has read may have been lost afterwards, so it counts here too.
        let unexplained = removed.saturating_sub(stored.removed(stored.absent));
        let unexplained = unexplained * u64::from(stored.is_in_doubt());
        verification.add_not_verified(NotVerified::Unexplained, unexplained);
        verification.complete &= unexplained == 0;
        let explained = removed_unread.saturating_sub(unexplained);
        let deleted =
            explained.min(stored.absent.skipped * u64::from(stored.may_delete == Some(true)));
        verification.add_not_verified(NotVerified::Retention, deleted);
        verification.add_not_verified(NotVerified::Compaction, explained - deleted);
        for (missed, absent) in self.groups() {
            let records =
                missed.without(&not_found).count().saturating_sub(stored.possibly_removed(absent));
            // A truncated log reuses its offsets, and a consumer that is already past them skips
            // the new records.
            *match lost.count() + unidentified {
                0 => &mut verification.undelivered,
                _ => &mut verification.passed_over,
            } += records;
        }
    }
}

/// The offsets that consumers skipped after OFFSET_OUT_OF_RANGE, if retention can explain them.
fn skipped_by_retention(found: &Measurements<'_>) -> u64 {
    let age_ms = u64::try_from(clock::unix_ms() - found.started_unix_ms).unwrap_or(0);
    let first_topic = Retention::of(&found.topic_settings);
    let may_delete = |slot: &usize| match found.reread.partitions.get(slot) {
        Some(stored) => stored.may_delete,
        None => first_topic.may_delete(age_ms * 1_000_000, written_bytes(&found.produced, *slot)),
    };
    let explained =
        found.received.absent.iter().filter(|((_, slot), _)| may_delete(slot) == Some(true));
    explained.map(|(_, absent)| absent.skipped).sum()
}

fn pauses(pauses_ns: &mut [u64]) -> Pauses {
    pauses_ns.sort_unstable();
    let ms = |ns: Option<&u64>| ns.map_or(0.0, |ns| *ns as f64 / 1e6);
    Pauses { median_ms: ms(pauses_ns.get(pauses_ns.len() / 2)), longest_ms: ms(pauses_ns.last()) }
}

/// Counts the received records that a producer had retried, failed or aborted.
fn count_attempts(found: &Measurements<'_>, verification: &mut Verification) {
    let args = found.args;
    for producer in &found.produced {
        let is_exact = is_exact(args, producer);
        for (slot, numbers) in producer.sequences.iter().enumerate() {
            let SlotNumbers { sent, failed, unsure, aborted, .. } = numbers;
            let tried = joined(failed.iter().chain(unsure).copied().collect());
            for group in 0..args.groups as usize {
                let key = (group, slot, producer.number as u32);
                let Some(seen) = found.received.seen.get(&key) else { continue };
                if !is_exact {
                    verification.repeated_by_retry += shared(&seen.repeated, &tried);
                    // With several requests in flight, later batches may overtake a retried one.
                    verification.reordered_by_retry +=
                        length(&seen.late) * u64::from(numbers.retries > 0);
                }
                if reads_all(args, group) && verification.complete {
                    let unseen = seen.missing(*sent, []);
                    let read = |spans: &Vec<_>| length(&minus(&joined(spans.clone()), &unseen));
                    verification.unsure_stored += read(failed);
                    if args.isolation_level == Isolation::ReadCommitted {
                        verification.aborted_read += read(aborted);
                    }
                }
            }
        }
    }
}

pub(super) fn verify(found: &Measurements<'_>, consumed: &mut Consumed) -> Verification {
    let (args, total) = (found.args, &mut consumed.total);
    let mut verification = Verification {
        pauses: pauses(&mut consumed.pauses_ns),
        read_again: args.reads_again() && found.reread.partitions.len() == found.layout.slots(),
        skipped: skipped_by_retention(found),
        offset_resets: total.resets,
        damaged: total.corrupt,
        redelivered: found.received.redelivered,
        assignments: total.rebalances,
        foreign: total.foreign,
        complete: args.consumer_count() > 0
            && found.drain.is_complete
            && found.abort.is_none()
            && found.lost_workers.is_empty(),
        anomalies: std::mem::take(&mut total.anomalies),
        ..Verification::default()
    };
    count_attempts(found, &mut verification);
    verification.duplicated = total.duplicates.saturating_sub(verification.repeated_by_retry);
    verification.out_of_order = total.out_of_order.saturating_sub(verification.reordered_by_retry);
    for slot in 0..found.layout.slots() {
        let of = |group| found.received.missing(&found.produced, group, slot);
        let missed = (0..args.groups.max(1) as usize).map(of).collect();
        Partition { found, slot, missed }.verify(&mut verification);
    }
    verification.complete &= found.reread.error.is_none();
    verification
}

impl Verification {
    fn add_not_verified(&mut self, cause: NotVerified, records: u64) {
        if records > 0 {
            *self.not_verified.entry(cause).or_default() += records;
        }
    }
}
