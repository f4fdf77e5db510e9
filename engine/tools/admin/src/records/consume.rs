//! `weir consume`: prints records, alone or as a member of a consumer group.
//!
//! An offset is committed only after its record was written to standard output.

use super::decoding::{DecodedRecord, ReadAhead};
use super::display::Layout;
use super::flags::ConsumeFlags;
use super::printer::Printer;
use super::source::Source;
use super::topic_identity::TopicIdentity;
use super::topic_lookup::brokers_for;
use crate::failures::{THROTTLED, report};
use crate::view::remark;
use client::{
    Cluster, ConsumedRecord, GroupMember, PartitionRecords, Settings, TopicReader, within,
};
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
    /// One for each topic, in the order of the flags.
    sources: Vec<Source>,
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

/// The index of a source, and a partition of its topic.
type Place = (usize, i32);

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
        let (flags, mut sources) = (Rc::new(flags), Vec::new());
        for topic in &flags.topics {
            let brokers = brokers_for(&mut cluster, topic, false).await?;
            sources.push(Source::open(topic, Rc::clone(&flags), &brokers, settings).await?);
        }
        let layout = Layout::new(&flags, std::io::stdout().is_terminal());
        Ok(Self {
            sources,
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
        for source in self.sources.iter_mut().filter(|_| self.flags.group.is_none()) {
            let partitions = match self.flags.partition.is_empty() {
                true => source.reader.partitions(),
                false => self.flags.partition.clone(),
            };
            source.start(&partitions, BTreeMap::new()).await?;
        }
        loop {
            self.maintain_membership().await?;
            self.discover_partitions().await?;
            for source in &mut self.sources {
                source.stop_following_if_due().await?;
                source.check_progress()?;
            }
            if self.is_complete() {
                return Ok(());
            }
            let was_throttled = self.was_throttled();
            let mut readers = Vec::from_iter(self.sources.iter_mut().map(|one| &mut one.reader));
            let (index, polled) = TopicReader::poll_any(&mut readers).await?;
            if self.was_throttled() && !was_throttled {
                report(THROTTLED);
            }
            for fetched in polled {
                if fetched.is_out_of_range {
                    self.sources[index].reset(fetched.partition).await?;
                } else if !self.print(index, &fetched).await? || self.remaining == 0 {
                    return Ok(());
                } else {
                    self.sources[index].end_if_blocked(&fetched).await?;
                }
            }
        }
    }

    /// Whether every partition has reached its end. A following member without partitions waits for
    /// the next rebalance.
    fn is_complete(&self) -> bool {
        let is_assigned = self.sources.iter().any(|source| !source.printed.is_empty());
        self.sources.iter().all(|source| source.reader.positions().is_empty())
            && (is_assigned || !self.flags.is_following())
    }

    fn was_throttled(&self) -> bool {
        self.sources.iter().any(|source| source.reader.was_throttled())
    }

    /// Returns false if standard output accepts no more.
    async fn print(&mut self, index: usize, fetched: &PartitionRecords) -> Result<bool, String> {
        let (flags, source) = (Rc::clone(&self.flags), &mut self.sources[index]);
        let (topic, partition) = (flags.topics[index].as_str(), fetched.partition);
        let is_late =
            |one: &&ConsumedRecord| flags.until_time.is_some_and(|t| one.timestamp_ms >= t);
        let first_late = fetched.records.iter().find(is_late).map_or(i64::MAX, |one| one.offset);
        let end = source.end_of(partition).min(first_late);
        let mut next = fetched.next_offset.min(end).max(source.printed[&partition]);
        if next >= end {
            source.reader.unassign(partition);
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
                if !self.flush(std::mem::take(&mut out), (index, partition), after).await? {
                    return Ok(false);
                }
                if let Some(member) = &mut self.member {
                    member.heartbeat().await?;
                }
                flush_at = clock::now() + TICK;
            }
        }
        self.flush(out, (index, partition), next).await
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
            self.sources[place.0].printed.insert(place.1, next);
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
        if let Some(((index, partition), next)) = self.printing.take().filter(|_| is_written) {
            self.sources[index].printed.insert(partition, next);
        }
        Some(is_written)
    }

    async fn discover_partitions(&mut self) -> Result<(), String> {
        let reads_all = self.member.is_none() && self.flags.partition.is_empty();
        if !(reads_all && self.flags.is_following()) || clock::now() < self.discover_at {
            return Ok(());
        }
        for source in &mut self.sources {
            source.discover_partitions().await?;
        }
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
        self.sources.iter_mut().for_each(Source::revoke);
        let assigned = member.join().await?;
        if assigned.is_empty() {
            remark("the group assigned all partitions to other members");
        }
        for source in &mut self.sources {
            let Some(partitions) = assigned.get(&source.topic) else { continue };
            let committed = member.committed(&source.topic, partitions).await?;
            if partitions.iter().any(|partition| !source.reader.partitions().contains(partition)) {
                source.reader.refresh().await?;
            }
            source.start(partitions, committed).await?;
        }
        Ok(())
    }

    /// Returns false if the group has rejected the commit because of a rebalance.
    async fn commit(&mut self) -> Result<bool, String> {
        self.commit_at = clock::now() + TICK;
        let Some(member) = &mut self.member else { return Ok(true) };
        let changed = self.sources.iter().filter(|source| source.printed != source.committed);
        let offsets: BTreeMap<&str, Vec<_>> = changed
            .map(|source| (source.topic.as_str(), Vec::from_iter(source.printed.clone())))
            .collect();
        if offsets.is_empty() {
            return Ok(true);
        }
        let is_committed = member.commit(offsets).await?;
        for source in self.sources.iter_mut().filter(|_| is_committed) {
            source.committed.clone_from(&source.printed);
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
