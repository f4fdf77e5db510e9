//! `weir consume`: prints records, alone or as a member of a consumer group.
//!
//! An offset is committed only after its record was written to standard output.

use super::decoding::{DecodedRecord, ReadAhead};
use super::display::put_record;
use super::flags::ConsumeFlags;
use super::printer::Printer;
use super::topic_lookup::brokers_for;
use crate::failures::{THROTTLED, report};
use crate::view::{Format, warn};
use client::{
    Cluster, ConsumedRecord, GroupMember, OffsetSpec, PartitionRecords, ReadOptions, Settings,
    TopicReader, within,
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
/// The number of different deserialization failures that get a warning.
const WARNINGS_MAX: usize = 20;
const COMMIT_REJECTED: &str = "the group rebalanced before the last offsets were committed, so \
                               those records will be delivered again";

struct Consumer {
    flags: ConsumeFlags,
    reader: TopicReader,
    member: Option<GroupMember>,
    printer: Printer,
    is_terminal: bool,
    registry: Option<Rc<Registry>>,
    /// The deserialization failures that have had their warning.
    warned: BTreeSet<String>,
    /// The number of records that `--count` still allows.
    remaining: u64,
    /// The offset at which each partition is complete. It is empty while following.
    ends: BTreeMap<i32, i64>,
    /// The offset after the last printed record of each assigned partition.
    printed: BTreeMap<i32, i64>,
    /// The entry of `printed` that becomes true when the printer finishes.
    printing: Option<(i32, i64)>,
    committed: BTreeMap<i32, i64>,
    commit_at: Nanos,
    discover_at: Nanos,
}

pub(super) async fn run(
    mut flags: ConsumeFlags,
    bootstrap: &str,
    settings: &Settings,
) -> Result<(), String> {
    flags.from_time.into_iter().for_each(|time| crate::units::report_time("--from-time", time));
    let has_layout = !flags.print.is_empty() || flags.key_separator.is_some() || flags.no_newline;
    if flags.format == Format::Json && has_layout {
        return Err("--print, --key-separator and --no-newline apply only to --format text".into());
    }
    flags.follow |= flags.from_end;
    flags.partition.sort_unstable();
    flags.partition.dedup();
    // A member handles signals to commit and leave. This must precede the start of any thread.
    let signals = flags.group.as_ref().map(|_| StopSignals::listen()).transpose();
    let signals = signals.map_err(|error| format!("cannot handle signals: {error}"))?;
    let opening = Consumer::open(flags, bootstrap, settings);
    let Some(mut consumer) = until_signal(signals.as_ref(), opening).await.transpose()? else {
        return Ok(());
    };
    let consumed = until_signal(signals.as_ref(), consumer.consume()).await.unwrap_or(Ok(()));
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
        let brokers = brokers_for(&mut cluster, &flags.topic, false).await?;
        let options = ReadOptions { read_committed: flags.read_committed, ..Default::default() };
        Ok(Self {
            reader: TopicReader::open(&brokers, settings, &flags.topic, options).await?,
            member: flags
                .group
                .as_ref()
                .map(|group| GroupMember::new(cluster, group, &flags.topic)),
            printer: Printer::new()?,
            is_terminal: std::io::stdout().is_terminal(),
            registry: registry.map(Rc::new),
            warned: BTreeSet::new(),
            remaining: flags.count.unwrap_or(u64::MAX),
            ends: BTreeMap::new(),
            printed: BTreeMap::new(),
            printing: None,
            committed: BTreeMap::new(),
            commit_at: clock::now() + TICK,
            discover_at: clock::now() + DISCOVERY_INTERVAL,
            flags,
        })
    }

    async fn consume(&mut self) -> Result<(), String> {
        if self.member.is_none() {
            let partitions = match self.flags.partition.is_empty() {
                true => self.reader.partitions(),
                false => self.flags.partition.clone(),
            };
            let starts = self.start_offsets(&partitions).await?;
            self.assign(starts).await?;
        }
        loop {
            self.maintain_membership().await?;
            self.discover_partitions().await?;
            if !self.flags.follow && self.reader.positions().is_empty() {
                return Ok(());
            }
            let was_throttled = self.reader.was_throttled();
            let polled = self.reader.poll().await?;
            if self.reader.was_throttled() && !was_throttled {
                report(THROTTLED);
            }
            for fetched in polled {
                if fetched.is_out_of_range {
                    self.reset(fetched.partition).await?;
                } else if !self.print(fetched).await? || self.remaining == 0 {
                    return Ok(());
                }
            }
        }
    }

    /// Where the flags start these partitions.
    async fn start_offsets(&mut self, partitions: &[i32]) -> Result<BTreeMap<i32, i64>, String> {
        let spec = match self.flags.from_time {
            Some(time) => OffsetSpec::Time(time),
            None if self.flags.from_end => OffsetSpec::Latest,
            None => OffsetSpec::Earliest,
        };
        let mut starts = self.reader.offsets(partitions, spec).await?;
        match self.flags.offset {
            None => {}
            Some(offset @ 0..) => starts.values_mut().for_each(|start| *start = offset),
            Some(before_end) => {
                let ends = self.reader.offsets(partitions, OffsetSpec::Latest).await?;
                for (partition, start) in &mut starts {
                    *start = (*start).max(ends[partition].saturating_add(before_end));
                }
            }
        }
        Ok(starts)
    }

    async fn assign(&mut self, starts: BTreeMap<i32, i64>) -> Result<(), String> {
        if !self.flags.follow {
            let partitions: Vec<i32> = starts.keys().copied().collect();
            self.ends.extend(self.reader.offsets(&partitions, OffsetSpec::Latest).await?);
        }
        for (partition, offset) in starts {
            self.printed.insert(partition, offset);
            // An offset beyond the end is fetched once, so that the broker validates it.
            if self.ends.get(&partition) != Some(&offset) {
                self.reader.seek(partition, offset);
            }
        }
        Ok(())
    }

    /// Moves a position that is outside the log to the nearest end of the log. A group starts
    /// again as it would without a committed offset, because the topic may have been recreated.
    async fn reset(&mut self, partition: i32) -> Result<(), String> {
        let offset = self.printed[&partition];
        let start = self.reader.offsets(&[partition], OffsetSpec::Earliest).await?[&partition];
        let end = self.reader.offsets(&[partition], OffsetSpec::Latest).await?[&partition];
        let restarts = offset < start || self.member.is_some() && !self.flags.from_end;
        let next = if restarts { start } else { end };
        warn(&format!(
            "offset {offset} is outside partition {}-{partition}, which starts at {start} and ends \
             at {end}; continuing at {next}",
            self.flags.topic
        ));
        self.assign(BTreeMap::from([(partition, next)])).await
    }

    /// Returns false if standard output accepts no more.
    async fn print(&mut self, fetched: PartitionRecords) -> Result<bool, String> {
        let partition = fetched.partition;
        let end = self.ends.get(&partition).copied().unwrap_or(i64::MAX);
        let mut next = fetched.next_offset.min(end).max(self.printed[&partition]);
        if next >= end {
            self.reader.unassign(partition);
        }
        let (mut out, mut flush_at) = (Vec::new(), clock::now() + TICK);
        let (registry, mut ahead) = (self.registry.clone(), ReadAhead::default());
        let deserializers = [self.flags.key_deserializer, self.flags.value_deserializer];
        let decoder = TopicDecoder::new(registry.as_deref(), &self.flags.topic, deserializers);
        let before_end = fetched.records.partition_point(|record| record.offset < end);
        let records = &fetched.records[..self.remaining.min(before_end as u64) as usize];
        for (index, record) in records.iter().enumerate() {
            let decoded = ahead.next(&decoder, records[index..].iter()).await;
            self.warn_of_failures(partition, record, &decoded);
            put_record(&mut out, &self.flags, self.is_terminal, partition, record, &decoded);
            self.remaining -= 1;
            let after = record.offset.saturating_add(1);
            if self.remaining == 0 {
                next = after;
                break;
            }
            // Requests to the registry take time, in which a member must still send heartbeats.
            if out.len() >= CHUNK_BYTES || self.registry.is_some() && clock::now() >= flush_at {
                if !self.flush(std::mem::take(&mut out), partition, after).await? {
                    return Ok(false);
                }
                if let Some(member) = &mut self.member {
                    member.heartbeat().await?;
                }
                flush_at = clock::now() + TICK;
            }
        }
        self.flush(out, partition, next).await
    }

    /// Warns of the first deserialization failure of each kind.
    fn warn_of_failures(
        &mut self,
        partition: i32,
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
    ) {
        for (part, outcome) in [("key", &decoded.key), ("value", &decoded.value)] {
            let Some(Err(why)) = outcome else { continue };
            // Large keys of type long look like many different schema IDs.
            let may_be_long = part == "key"
                && self.flags.key_deserializer == Deserializer::Auto
                && record.key.as_ref().is_some_and(|key| key.len() == 8);
            let kind = if may_be_long { "long".to_owned() } else { format!("{part} {why}") };
            if self.warned.len() < WARNINGS_MAX && self.warned.insert(kind) {
                let rest = match self.warned.len() {
                    WARNINGS_MAX => "; only --format json reports further failures",
                    _ if may_be_long => "; if the keys are numbers, add --key-deserializer long",
                    _ => "",
                };
                let (topic, offset) = (&self.flags.topic, record.offset);
                warn(&format!(
                    "the {part} at offset {offset} of {topic}-{partition}, and any with the same \
                     failure, is printed as raw bytes: {why}{rest}"
                ));
            }
        }
    }

    /// Prints the records of a partition before offset `next`. Returns false if standard output
    /// accepts no more.
    async fn flush(&mut self, out: Vec<u8>, partition: i32, next: i64) -> Result<bool, String> {
        if out.is_empty() {
            self.printed.insert(partition, next);
            return Ok(true);
        }
        self.printer.start(out);
        self.printing = Some((partition, next));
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
        self.printed.extend(self.printing.take().filter(|_| is_written));
        Some(is_written)
    }

    async fn discover_partitions(&mut self) -> Result<(), String> {
        let reads_all = self.member.is_none() && self.flags.partition.is_empty();
        if !(reads_all && self.flags.follow) || clock::now() < self.discover_at {
            return Ok(());
        }
        // If this fails, the next interval repeats it.
        let _ = self.reader.refresh().await;
        self.discover_at = clock::now() + DISCOVERY_INTERVAL;
        let mut added = self.reader.partitions();
        added.retain(|partition| !self.printed.contains_key(partition));
        let starts = self.reader.offsets(&added, OffsetSpec::Earliest).await?;
        self.assign(starts).await
    }

    async fn maintain_membership(&mut self) -> Result<(), String> {
        let Some(member) = &mut self.member else { return Ok(()) };
        member.heartbeat().await?;
        if (member.must_join() || clock::now() >= self.commit_at) && !self.commit().await? {
            warn(COMMIT_REJECTED);
        }
        let Some(member) = self.member.as_mut().filter(|member| member.must_join()) else {
            return Ok(());
        };
        for partition in std::mem::take(&mut self.printed).into_keys() {
            self.reader.unassign(partition);
        }
        self.committed.clear();
        let partitions = member.join().await?;
        if partitions.is_empty() {
            warn("the group assigned all partitions to other members");
            return Ok(());
        }
        let committed = member.committed(&partitions).await?;
        if partitions.iter().any(|partition| !self.reader.partitions().contains(partition)) {
            self.reader.refresh().await?;
        }
        let mut starts = self.start_offsets(&partitions).await?;
        starts.extend(&committed);
        self.assign(starts).await?;
        self.committed = committed;
        Ok(())
    }

    /// Returns false if the group has rejected the commit because of a rebalance.
    async fn commit(&mut self) -> Result<bool, String> {
        self.commit_at = clock::now() + TICK;
        let Some(member) = &mut self.member else { return Ok(true) };
        if self.printed.is_empty() || self.printed == self.committed {
            return Ok(true);
        }
        let is_committed = member.commit(&self.printed).await?;
        if is_committed {
            self.committed.clone_from(&self.printed);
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
        if committed? { Ok(()) } else { Err(COMMIT_REJECTED.to_owned()) }
    }
}
