//! The records that each group received, merged over its members and their assignments.

use crate::options::args::{Args, OffsetReset};
use crate::workers::consumer::ConsumerOutcome;
use crate::workers::producer::ProducerOutcome;
use crate::workers::verifier::{Absent, Records, Seen};
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Received {
    /// The sequence numbers, by group, partition and producer.
    pub(super) seen: BTreeMap<(usize, usize, u32), Seen>,
    /// By group and partition. Every offset reset has an entry.
    pub(super) absent: BTreeMap<(usize, usize), Absent>,
    /// By group.
    pub(super) skipped_in_window: BTreeMap<usize, u64>,
    pub(super) redelivered: u64,
}

/// Whether a group must receive every record. A late group that starts at the log end need not.
pub(super) fn reads_all(args: &Args, group: usize) -> bool {
    !args.is_late(group) || args.auto_offset_reset == OffsetReset::Earliest
}

impl Received {
    pub(super) fn take_from(consumers: &mut [ConsumerOutcome]) -> Self {
        let mut all = Self::default();
        for consumer in consumers {
            *all.skipped_in_window.entry(consumer.group).or_default() += consumer.skipped_in_window;
            for (key, session) in std::mem::take(&mut consumer.sessions) {
                all.redelivered += all.seen.entry(key).or_default().join(&session);
            }
            for (slot, absent) in &consumer.absent {
                let total = all.absent.entry((consumer.group, *slot)).or_default();
                total.skipped += absent.skipped;
                total.gaps += absent.gaps;
            }
        }
        all
    }

    /// The acknowledged records of a partition that a group has not received.
    pub(super) fn missing(
        &self,
        produced: &[ProducerOutcome],
        group: usize,
        slot: usize,
    ) -> Records {
        missing(produced, slot, |producer| self.seen.get(&(group, slot, producer)))
    }

    /// Whether the groups leave any doubt that a partition stores every acknowledged record.
    pub(super) fn is_in_doubt(
        &self,
        args: &Args,
        produced: &[ProducerOutcome],
        slot: usize,
    ) -> bool {
        // The first group stands in if no group reads everything.
        let groups = 0..args.groups as usize;
        groups.filter(|group| *group == 0 || reads_all(args, *group)).any(|group| {
            self.absent.contains_key(&(group, slot))
                || self.missing(produced, group, slot).count() > 0
        })
    }
}

/// The acknowledged records of a partition that a reader has not seen. Aborted ones are excluded.
pub(super) fn missing<'s>(
    produced: &[ProducerOutcome],
    slot: usize,
    seen: impl Fn(u32) -> Option<&'s Seen>,
) -> Records {
    let nothing = Seen::default();
    Records::of(produced.iter().filter_map(|producer| {
        let (number, numbers) = (producer.number as u32, producer.sequences.get(slot)?);
        let excused = numbers.failed.iter().chain(&numbers.aborted);
        Some((number, seen(number).unwrap_or(&nothing).missing(numbers.sent, excused)))
    }))
}
