//! `weir consume`: prints records, alone or as a member of a consumer group.
//!
//! An offset is committed only after its record was written to standard output.

use super::decoding::{DecodedRecord, ReadAhead};
use super::display::Layout;
use super::flags::ConsumeFlags;
use super::printer::Printer;
use super::source::{Place, Source};
use super::topic_identity::TopicIdentity;
use super::topic_lookup::brokers_for;
use crate::failures::{THROTTLED, report};
use crate::view::remark;
use client::{Cluster, ConsumedRecord, GroupMember, PartitionRecords, Settings, within};
use deserializer::{Deserializer, Registry, TopicDecoder};
use runtime::clock::{self, Nanos};
use runtime::process::StopSignals;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::rc::Rc;
use std::time::Duration;

/// The interval of commits, and of heartbeats while the output is blocked.
const TICK: Duration = Duration::from_secs(1);
/// While following, the consumer looks for added partitions at this interval.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// Output is handed to the printer at this size, because deserialized records can be very large.
const CHUNK_BYTES: usize = 4 << 20;
/// The number of different deserialization failures that are reported.
const REPORTS_MAX: usize = 20;
const COMMIT_REJECTED: &str = "the group rebalanced before the last offsets were committed, so \
                               those records will be delivered again";

struct Consumer {
    flags: Rc<ConsumeFlags>,
    source: Source,
    member: Option<GroupMember>,
    printer: Printer,
    layout: Layout,
    registry: Option<Rc<Registry>>,
    /// The kinds of deserialization failures that have been reported.
    reported: BTreeSet<String>,
    /// The number of keys and values that were printed as raw bytes because of such a failure.
    undecoded: u64,
    /// The number of records that `--count` still allows.
    remaining: u64,
    /// The printed offset that a partition reaches when the printer finishes.
    printing: Option<(Place, i64)>,
    commit_at: Nanos,
    discover_at: Nanos,
}

pub(super) async fn run(
    mut flags: ConsumeFlags,
    bootstrap: &str,
    settings: &Settings,
) -> Result<(), String> {
    flags.from_time.into_iter().for_each(|time| crate::units::report_time("--from-time", time));
    flags.until_time.into_iter().for_each(|time| crate::units::report_time("--until-time", time));
    flags.check()?;
    let mut seen = BTreeSet::new();
    flags.topics.retain(|topic| seen.insert(topic.clone()));
    flags.partition.sort_unstable();
    flags.partition.dedup();
    // A member handles signals to commit and leave. This must precede the start of any thread.
    let signals = flags.group.as_ref().map(|_| StopSignals::listen()).transpose();
    let signals = signals.map_err(|error| format!("cannot handle signals: {error}"))?;
    let opening = Consumer::open(flags, bootstrap, settings);
    let Some(mut consumer) = until_signal(signals.as_ref(), opening).await.transpose()? else {
        return Ok(());
    };
    let consume = async {
        if consumer.flags.is_following() || consumer.flags.group.is_some() {
            return consumer.consume().await;
        }
        let identity = TopicIdentity::of(bootstrap, settings, consumer.flags.topics.clone()).await;
        runtime::race(consumer.consume(), identity.watch()).await?;
        identity.check().await
    };
    let consumed = until_signal(signals.as_ref(), consume).await.unwrap_or(Ok(()));
    let closed = until_signal(signals.as_ref(), consumer.close()).await;
    consumed.and(closed.unwrap_or_else(|| Err("interrupted during the last commit".to_owned())))
}

async fn until_signal<T>(
    signals: Option<&StopSignals>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let Some(signals) = signals else { return Some(work.await) };
    let signal = async {
        signals.wait().await;
        None
    };
    runtime::race(signal, async { Some(work.await) }).await
}

impl Consumer {
    async fn open(
        flags: ConsumeFlags,
        bootstrap: &str,
        settings: &Settings,
    ) -> Result<Self, String> {
        let registry = flags.registry.open(settings)?;
        let mut cluster = Cluster::open_first(bootstrap, settings).await?;
        let (brokers, flags) =
            (brokers_for(&mut cluster, &flags.topics, false).await?, Rc::new(flags));
        let source = Source::open(Rc::clone(&flags), &brokers, settings).await?;
        let layout = Layout::new(&flags, std::io::stdout().is_terminal());
        Ok(Self {
            source,
            member: flags.group.as_ref().map(|id| GroupMember::new(cluster, id, &flags.topics)),
            printer: Printer::new()?,
            layout,
            registry: registry.map(Rc::new),
            reported: BTreeSet::new(),
            undecoded: 0,
            remaining: flags.count.unwrap_or(u64::MAX),
            printing: None,
            commit_at: clock::now() + TICK,
            discover_at: clock::now() + DISCOVERY_INTERVAL,
            flags,
        })
    }

    async fn consume(&mut self) -> Result<(), String> {
        if self.flags.group.is_none() {
            let named = |topic| self.flags.partition.iter().map(move |index| (topic, *index));
            let partitions = match self.flags.partition.is_empty() {
                true => self.source.reader.partitions(),
                false => (0..self.flags.topics.len()).flat_map(named).collect(),
            };
            self.source.start(&partitions, BTreeMap::new()).await?;
        }
        loop {
            self.maintain_membership().await?;
            self.discover_partitions().await?;
            self.source.stop_following_if_due().await?;
            self.source.check_progress()?;
            if self.is_complete() {
                return Ok(());
            }
            let was_throttled = self.source.reader.was_throttled();
            let polled = self.source.reader.poll().await?;
            if self.source.reader.was_throttled() && !was_throttled {
                report(THROTTLED);
            }
            for fetched in polled {
                if fetched.is_out_of_range {
                    self.source.reset(fetched.partition).await?;
                } else if !self.print(&fetched).await? || self.remaining == 0 {
                    return Ok(());
                } else {
                    self.source.end_if_blocked(&fetched).await?;
                }
            }
        }
    }

    /// Whether every partition has reached its end. A following member without partitions waits for
    /// the next rebalance.
    fn is_complete(&self) -> bool {
        self.source.reader.positions().is_empty()
            && (!self.source.printed.is_empty() || !self.flags.is_following())
    }

    /// Returns false if standard output accepts no more.
    async fn print(&mut self, fetched: &PartitionRecords<Place>) -> Result<bool, String> {
        let (flags, source) = (Rc::clone(&self.flags), &mut self.source);
        let place = fetched.partition;
        let (topic, partition) = (flags.topics[place.0].as_str(), place.1);
        let is_late =
            |one: &&ConsumedRecord| flags.until_time.is_some_and(|t| one.timestamp_ms >= t);
        let first_late = fetched.records.iter().find(is_late).map_or(i64::MAX, |one| one.offset);
        let end = source.end_of(place).min(first_late);
        let mut next = fetched.next_offset.min(end).max(source.printed[&place]);
        if next >= end {
            source.reader.unassign(place);
        }
        let (mut out, mut flush_at) = (Vec::new(), clock::now() + TICK);
        let (registry, mut ahead) = (self.registry.clone(), ReadAhead::default());
        let deserializers = [flags.key_deserializer, flags.value_deserializer];
        let decoder = TopicDecoder::new(registry.as_deref(), topic, deserializers);
        let before_end = fetched.records.partition_point(|record| record.offset < end);
        let records = &fetched.records[..self.remaining.min(before_end as u64) as usize];
        let (keeps_bytes, mut decoded) = (decoder.keeps_bytes(), DecodedRecord::default());
        for (at, record) in records.iter().enumerate() {
            if !keeps_bytes {
                decoded = ahead.next(&decoder, records[at..].iter()).await;
                self.report_failures((topic, partition), record, &decoded);
            }
            self.layout.put_record(&mut out, (topic, partition), record, &decoded);
            self.remaining -= 1;
            let after = record.offset.saturating_add(1);
            if self.remaining == 0 {
                next = after;
                break;
            }
            // Requests to the registry take time, in which a member must still send heartbeats.
            if out.len() >= CHUNK_BYTES || self.registry.is_some() && clock::now() >= flush_at {
                if !self.flush(std::mem::take(&mut out), place, after).await? {
                    return Ok(false);
                }
                if let Some(member) = &mut self.member {
                    member.heartbeat().await?;
                }
                flush_at = clock::now() + TICK;
            }
        }
        self.flush(out, place, next).await
    }

    /// Counts the deserialization failures of a record, and reports the first of each kind.
    fn report_failures(
        &mut self,
        (topic, partition): (&str, i32),
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
    ) {
        for (part, outcome) in [("key", &decoded.key), ("value", &decoded.value)] {
            let Some(Err(why)) = outcome else { continue };
            // Large keys of type long look like many different schema IDs.
            let may_be_long = part == "key"
                && self.flags.key_deserializer == Deserializer::Auto
                && record.key.as_ref().is_some_and(|key| key.len() == 8);
            self.undecoded += u64::from(!may_be_long);
            let kind = if may_be_long { "long".to_owned() } else { format!("{part} {why}") };
            if self.reported.len() < REPORTS_MAX && self.reported.insert(kind) {
                let rest = match self.reported.len() {
                    REPORTS_MAX => "; only --format json reports further failures",
                    _ if may_be_long => "; if the keys are numbers, add --key-deserializer long",
                    _ => "",
                };
                let offset = record.offset;
                report(&format!(
                    "the {part} at offset {offset} of {topic}-{partition}, and any with the same \
                     failure, is printed as raw bytes: {why}{rest}"
                ));
            }
        }
    }

    /// Prints the records of a partition before offset `next`. Returns false if standard output
    /// accepts no more.
    async fn flush(&mut self, out: Vec<u8>, place: Place, next: i64) -> Result<bool, String> {
        if out.is_empty() {
            self.source.printed.insert(place, next);
            return Ok(true);
        }
        self.printer.start(out);
        self.printing = Some((place, next));
        loop {
            if let Some(is_written) = self.await_printer().await {
                return Ok(is_written);
            }
            if let Some(member) = &mut self.member {
                member.heartbeat().await?;
            }
        }
    }

    /// Whether the pending output was written, or `None` if it is still blocked after one tick.
    async fn await_printer(&mut self) -> Option<bool> {
        let is_written = within(TICK, self.printer.finished()).await?;
        if let Some((place, next)) = self.printing.take().filter(|_| is_written) {
            self.source.printed.insert(place, next);
        }
        Some(is_written)
    }

    async fn discover_partitions(&mut self) -> Result<(), String> {
        let reads_all = self.member.is_none() && self.flags.partition.is_empty();
        if !(reads_all && self.flags.is_following()) || clock::now() < self.discover_at {
            return Ok(());
        }
        self.source.discover_partitions().await?;
        self.discover_at = clock::now() + DISCOVERY_INTERVAL;
        Ok(())
    }

    async fn maintain_membership(&mut self) -> Result<(), String> {
        let Some(member) = &mut self.member else { return Ok(()) };
        member.heartbeat().await?;
        if (member.must_join() || clock::now() >= self.commit_at) && !self.commit().await? {
            remark(COMMIT_REJECTED);
        }
        let Some(member) = self.member.as_mut().filter(|member| member.must_join()) else {
            return Ok(());
        };
        self.source.revoke();
        let assigned = member.join().await?;
        if assigned.is_empty() {
            remark("the group assigned all partitions to other members");
            return Ok(());
        }
        let positions = BTreeMap::from_iter(self.flags.topics.iter().zip(0..));
        let place = |topic: &String, index: i32| Some((*positions.get(topic)?, index));
        let partitions = Vec::from_iter(
            assigned
                .iter()
                .flat_map(|(topic, all)| all.iter().filter_map(|index| place(topic, *index))),
        );
        let committed = member.committed(&assigned).await?.into_iter();
        let committed =
            committed.filter_map(|((topic, index), offset)| Some((place(&topic, index)?, offset)));
        let known = BTreeSet::from_iter(self.source.reader.partitions());
        if partitions.iter().any(|partition| !known.contains(partition)) {
            self.source.reader.refresh().await?;
        }
        self.source.start(&partitions, committed.collect()).await
    }

    /// Returns false if the group has rejected the commit because of a rebalance.
    async fn commit(&mut self) -> Result<bool, String> {
        self.commit_at = clock::now() + TICK;
        let Some(member) = &mut self.member else { return Ok(true) };
        let Source { printed, committed, .. } = &mut self.source;
        let changed = printed.iter().filter(|(place, offset)| committed.get(place) != Some(offset));
        let changed = BTreeSet::from_iter(changed.map(|((topic, _), _)| *topic));
        let mut offsets: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (&(topic, index), &offset) in
            printed.iter().filter(|((topic, _), _)| changed.contains(topic))
        {
            offsets.entry(&self.flags.topics[topic]).or_default().push((index, offset));
        }
        if offsets.is_empty() {
            return Ok(true);
        }
        let is_committed = member.commit(offsets).await?;
        if is_committed {
            committed.clone_from(printed);
        }
        Ok(is_committed)
    }

    async fn close(&mut self) -> Result<(), String> {
        if self.printing.is_some() {
            self.await_printer().await;
        }
        let committed = self.commit().await;
        if let Some(member) = &mut self.member {
            member.leave().await;
        }
        if !committed? {
            return Err(COMMIT_REJECTED.to_owned());
        }
        match self.undecoded {
            0 => Ok(()),
            count => Err(format!(
                "{count} keys or values were not deserialized; to print them as they are, add \
                 --key-deserializer bytes or --value-deserializer bytes"
            )),
        }
    }
}
