//! One topic of `weir consume`: where each of its partitions starts and ends, and what is printed.

use super::flags::ConsumeFlags;
use super::uncommitted::Uncommitted;
use crate::view::{Format, warn};
use client::{OffsetSpec, ReadOptions, Settings, TopicReader};
use std::collections::BTreeMap;
use std::rc::Rc;

/// An offset for each partition.
type Offsets = BTreeMap<i32, i64>;

pub(super) struct Source {
    pub(super) topic: String,
    pub(super) reader: TopicReader,
    flags: Rc<ConsumeFlags>,
    /// Whether the partitions continue beyond their current end.
    is_following: bool,
    /// The offset at which a partition is complete, if it has one.
    ends: Offsets,
    /// The offset after the last printed record of each assigned partition.
    pub(super) printed: Offsets,
    pub(super) committed: Offsets,
    /// Present if JSON is printed without `--read-committed`.
    pub(super) uncommitted: Option<Uncommitted>,
    /// The last stable offset of each partition of a JSON dump that an open transaction shortens.
    blocked: Offsets,
}

impl Source {
    pub(super) async fn open(
        topic: &str,
        flags: Rc<ConsumeFlags>,
        brokers: &str,
        settings: &Settings,
    ) -> Result<Self, String> {
        let options = ReadOptions { read_committed: flags.read_committed, ..Default::default() };
        let may_print_uncommitted = flags.format == Format::Json && !flags.read_committed;
        Ok(Self {
            topic: topic.to_owned(),
            reader: TopicReader::open(brokers, settings, topic, options).await?,
            is_following: flags.is_following(),
            ends: Offsets::new(),
            printed: Offsets::new(),
            committed: Offsets::new(),
            uncommitted: may_print_uncommitted.then(|| Uncommitted::new(topic)),
            blocked: Offsets::new(),
            flags,
        })
    }

    /// The offset before which the records of a partition are printed.
    pub(super) fn end_of(&self, partition: i32) -> i64 {
        let end = self.ends.get(&partition).copied().unwrap_or(i64::MAX);
        end.min(self.flags.until_offset.unwrap_or(i64::MAX))
    }

    /// Assigns partitions at their committed offsets, or else where the flags start them.
    pub(super) async fn start(
        &mut self,
        partitions: &[i32],
        committed: Offsets,
    ) -> Result<(), String> {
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
        starts.extend(&committed);
        self.assign(starts).await?;
        self.committed = committed;
        Ok(())
    }

    async fn assign(&mut self, starts: Offsets) -> Result<(), String> {
        if !self.is_following {
            self.look_up_ends(&Vec::from_iter(starts.keys().copied())).await?;
        }
        for (partition, offset) in starts {
            self.printed.insert(partition, offset);
            self.uncommitted.iter_mut().for_each(|seen| seen.on_seek(partition, offset));
            // An offset beyond the end is fetched once, so that the broker validates it.
            match self.end_of(partition) == offset {
                true => self.reader.unassign(partition),
                false => self.reader.seek(partition, offset),
            }
        }
        Ok(())
    }

    async fn look_up_ends(&mut self, partitions: &[i32]) -> Result<(), String> {
        // The high watermarks come first, so that a later append does not look like a transaction.
        let high_watermarks = match self.flags.format == Format::Json && self.flags.read_committed {
            true => self.reader.high_watermarks(partitions).await?,
            false => Offsets::new(),
        };
        for (partition, end) in self.reader.offsets(partitions, OffsetSpec::Latest).await? {
            self.ends.insert(partition, end);
            match high_watermarks.get(&partition).is_some_and(|high| end < *high) {
                true => self.blocked.insert(partition, end),
                false => self.blocked.remove(&partition),
            };
        }
        Ok(())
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
    pub(super) async fn reset(&mut self, partition: i32) -> Result<(), String> {
        let offset = self.printed[&partition];
        let start = self.reader.offsets(&[partition], OffsetSpec::Earliest).await?[&partition];
        let end = self.reader.offsets(&[partition], OffsetSpec::Latest).await?[&partition];
        let restarts = offset < start || self.flags.group.is_some() && !self.flags.from_end;
        let next = if restarts { start } else { end };
        warn(&format!(
            "offset {offset} is outside partition {}-{partition}, which starts at {start} and ends \
             at {end}; continuing at {next}",
            self.topic
        ));
        self.assign(Offsets::from([(partition, next)])).await
    }

    /// Assigns the partitions that were added to the topic.
    pub(super) async fn discover_partitions(&mut self) -> Result<(), String> {
        // If this fails, the next call repeats it.
        let _ = self.reader.refresh().await;
        let mut added = self.reader.partitions();
        added.retain(|partition| !self.printed.contains_key(partition));
        let starts = self.reader.offsets(&added, OffsetSpec::Earliest).await?;
        self.assign(starts).await
    }

    /// Warns where the printed JSON would not restore the committed records.
    pub(super) async fn warn_of_transactions(&mut self) {
        if let Some(uncommitted) = &mut self.uncommitted {
            uncommitted.finish(&mut self.reader).await;
        }
        let is_reached = |(partition, end): &(&i32, &i64)| {
            self.printed.get(partition) == Some(end) && self.flags.until_offset != Some(**end)
        };
        let mut reached = self.blocked.iter().filter(is_reached);
        if let Some((partition, end)) = reached.next() {
            let (topic, more) = (&self.topic, reached.count());
            let others = if more > 0 { format!(", and {more} more early") } else { String::new() };
            warn(&format!(
                "an open transaction ends partition {topic}-{partition} at offset {end}{others}, \
                 so the output lacks any later records; see `weir transaction producers {topic} \
                 --open`, and repeat the command when the transaction has ended"
            ));
        }
    }
}
