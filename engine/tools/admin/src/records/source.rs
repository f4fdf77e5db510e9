//! The topics of `weir consume`: where each of their partitions starts and ends, and what is printed.

use super::flags::ConsumeFlags;
use super::open_transactions::OpenTransactions;
use crate::confirm::Question;
use crate::view::remark;
use client::{OffsetSpec, PartitionRecords, ReadOptions, Settings, TopicReader};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The position of a topic in the flags, and the index of one of its partitions.
pub(super) type Place = (usize, i32);
/// An offset for each partition.
type Offsets = BTreeMap<Place, i64>;

pub(super) struct Source {
    pub(super) reader: TopicReader<Place>,
    brokers: String,
    settings: Settings,
    flags: Rc<ConsumeFlags>,
    /// Whether the partitions continue beyond their current end.
    is_following: bool,
    /// The offset at which a partition is complete, if it has one.
    ends: Offsets,
    /// The offset after the last printed record of each assigned partition.
    pub(super) printed: Offsets,
    pub(super) committed: Offsets,
    /// The offset at which each partition was assigned.
    starts: Offsets,
    /// It has the topics that a transaction has blocked, by their position.
    open_transactions: BTreeMap<usize, OpenTransactions>,
}

impl Source {
    pub(super) async fn open(
        flags: Rc<ConsumeFlags>,
        brokers: &str,
        settings: &Settings,
    ) -> Result<Self, String> {
        let options = ReadOptions { read_committed: !flags.read_uncommitted, ..Default::default() };
        Ok(Self {
            reader: TopicReader::open_all(brokers, settings, &flags.topics, options).await?,
            brokers: brokers.to_owned(),
            settings: settings.clone(),
            is_following: flags.is_following(),
            ends: Offsets::new(),
            printed: Offsets::new(),
            committed: Offsets::new(),
            starts: Offsets::new(),
            open_transactions: BTreeMap::new(),
            flags,
        })
    }

    /// The offset before which the records of a partition are printed.
    pub(super) fn end_of(&self, partition: Place) -> i64 {
        let end = self.ends.get(&partition).copied().unwrap_or(i64::MAX);
        end.min(self.flags.until_offset.unwrap_or(i64::MAX))
    }

    /// Assigns partitions at their committed offsets, or else where the flags start them.
    pub(super) async fn start(
        &mut self,
        partitions: &[Place],
        committed: Offsets,
    ) -> Result<(), String> {
        let spec = match self.flags.from_time {
            Some(time) => OffsetSpec::Time(time),
            None if self.flags.from_end => OffsetSpec::Latest,
            None => OffsetSpec::Earliest,
        };
        // The record of that time may follow an open transaction.
        let read_committed = !self.flags.read_uncommitted && self.flags.from_time.is_none();
        let mut starts = self.reader.offsets_with(partitions, spec, read_committed).await?;
        match self.flags.offset {
            None => {}
            Some(offset @ 0..) => starts.values_mut().for_each(|start| *start = offset),
            Some(before_end) => {
                let ends = self.reader.high_watermarks(partitions).await?;
                for (partition, start) in &mut starts {
                    *start = (*start).max(ends[partition].saturating_add(before_end));
                }
            }
        }
        starts.extend(&committed);
        if !committed.is_empty() || self.flags.offset.is_some_and(|offset| offset >= 0) {
            // A refusal must come before any partition is printed and committed.
            let mut risks = Vec::new();
            for (partition, first) in self.reader.offsets(partitions, OffsetSpec::Earliest).await? {
                let Some(start) = starts.get_mut(&partition).filter(|start| **start < first) else {
                    continue;
                };
                risks.push(self.deleted(partition, *start..first));
                *start = first;
            }
            self.confirm(&risks)?;
        }
        self.assign(starts).await?;
        self.committed = committed;
        Ok(())
    }

    async fn assign(&mut self, starts: Offsets) -> Result<(), String> {
        if !self.is_following {
            let partitions = Vec::from_iter(starts.keys().copied());
            self.ends.extend(self.reader.high_watermarks(&partitions).await?);
        }
        for (partition, offset) in starts {
            self.printed.insert(partition, offset);
            self.starts.insert(partition, offset);
            // An offset beyond the end is fetched once, so that the broker validates it.
            match self.end_of(partition) == offset {
                true => self.reader.unassign(partition),
                false => self.reader.seek(partition, offset),
            }
        }
        Ok(())
    }

    /// Ends a partition that an open transaction blocks, if no committed record follows that.
    pub(super) async fn end_if_blocked(
        &mut self,
        fetched: &PartitionRecords<Place>,
    ) -> Result<(), String> {
        let (partition, offset) = (fetched.partition, fetched.next_offset);
        let (end, until_ms) = (self.end_of(partition), self.flags.until_time.unwrap_or(i64::MAX));
        let is_blocked = !self.is_following
            && (fetched.end_offset..end).contains(&offset)
            && self.printed.get(&partition) == Some(&offset);
        if !is_blocked {
            return Ok(());
        }
        let (topic, index) = partition;
        let new =
            || OpenTransactions::new(&self.flags.topics[topic], &self.brokers, &self.settings);
        let transactions = self.open_transactions.entry(topic).or_insert_with(new);
        if transactions.on_blocked((index, offset), end, until_ms).await? {
            self.reader.unassign(partition);
        }
        Ok(())
    }

    /// Fails if open transactions have blocked all remaining records of a topic for the timeout.
    pub(super) fn check_progress(&self) -> Result<(), String> {
        self.open_transactions.iter().try_for_each(|(&topic, transactions)| {
            transactions.check(|| {
                let all = self.reader.positions();
                let own = all.range((topic, 0)..=(topic, i32::MAX));
                own.map(|((_, index), offset)| (*index, *offset)).collect()
            })
        })
    }

    /// Ends the partitions at their current end once `--until-time` has passed.
    pub(super) async fn stop_following_if_due(&mut self) -> Result<(), String> {
        if self.is_following && !self.flags.is_following() {
            self.is_following = false;
            self.assign(self.reader.positions()).await?;
        }
        Ok(())
    }

    /// Unassigns all partitions.
    pub(super) fn revoke(&mut self) {
        for partition in std::mem::take(&mut self.printed).into_keys() {
            self.reader.unassign(partition);
        }
        self.committed.clear();
    }

    /// Moves a position that is outside the log to the nearest end of the log. A group starts
    /// again as it would without a committed offset, because the topic may have been recreated.
    ///
    /// # Errors
    /// The move would skip or repeat records, and the operator does not accept that.
    pub(super) async fn reset(&mut self, partition: Place) -> Result<(), String> {
        let (offset, name) = (self.printed[&partition], self.name(partition));
        let start = self.reader.offsets(&[partition], OffsetSpec::Earliest).await?[&partition];
        let end = self.reader.high_watermarks(&[partition]).await?[&partition];
        let restarts = offset < start || self.flags.group.is_some() && !self.flags.from_end;
        let next = if restarts { start } else { end };
        let is_first_fetch = self.starts.get(&partition) == Some(&offset);
        let finds_nothing = self.flags.offset == Some(offset) && !self.is_following;
        let beyond = format!("offset {offset} is beyond the end {end} of {name}");
        let risk = if offset < start {
            Some(self.deleted(partition, offset..start))
        } else if is_first_fetch && (restarts || finds_nothing) {
            remark(&format!("{beyond}; the command continues at {next}"));
            None
        } else {
            Some(format!(
                "{beyond}, whose log may have been truncated; the next offset would be {next}"
            ))
        };
        self.confirm(risk.as_slice())?;
        self.assign(Offsets::from([(partition, next)])).await
    }

    fn name(&self, (topic, index): Place) -> String {
        format!("{}-{index}", self.flags.topics[topic])
    }

    fn deleted(&self, partition: Place, Range { start, end }: Range<i64>) -> String {
        let (name, last) = (self.name(partition), end - 1);
        format!("the offsets {start} to {last} of {name} were deleted before they were read")
    }

    fn confirm(&self, risks: &[String]) -> Result<(), String> {
        let if_refused = "the output is incomplete";
        Question { if_refused, ..Question::new(self.flags.confirmation.yes) }.ask(risks)
    }

    /// Assigns the partitions that were added to the topics.
    pub(super) async fn discover_partitions(&mut self) -> Result<(), String> {
        // If this fails, the next call repeats it.
        let _ = self.reader.refresh().await;
        let mut added = self.reader.partitions();
        added.retain(|partition| !self.printed.contains_key(partition));
        let starts = self.reader.offsets(&added, OffsetSpec::Earliest).await?;
        self.assign(starts).await
    }
}
