//! Finds the age of lag that is older than the recent samples, from the timestamp of the oldest
//! unread record. A group that keeps up causes no fetch.

use crate::ui::snapshot::{PartitionId, Position, Snapshot};
use crate::ui::state::Console;
use client::{ReadOptions, TopicReader, within};
use runtime::clock::{self, Nanos};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const LOOKUPS_PER_SAMPLE: usize = 64;
const TIME_PER_SAMPLE: Duration = Duration::from_secs(2);
/// A topic that cannot be read, usually because of an ACL, is not tried again within this time.
const RETRY_AFTER: Duration = Duration::from_secs(300);

/// A partition and an offset in it.
type Place = (PartitionId, i64);

#[derive(Default)]
pub(super) struct Ages {
    /// The timestamp of the first record at each place, or `None` if there is none to be had.
    timestamps: BTreeMap<Place, Option<i64>>,
    unreadable_until: BTreeMap<String, Nanos>,
}

impl Ages {
    /// Sets the missing ages. Without a timestamp, the age is the lag divided by the produce rate.
    pub(super) async fn fill_in(&mut self, console: &Console, snapshot: &mut Snapshot) {
        let mut groups = std::mem::take(&mut snapshot.groups);
        let positions = groups.values_mut().flat_map(|group| &mut group.partitions);
        let mut missing: Vec<(Place, &mut Position)> = positions
            .filter(|(_, position)| position.lag_seconds.is_none())
            .filter_map(|(id, position)| {
                let next = position.committed?.max(snapshot.partition(id)?.start?);
                Some(((id.clone(), next), position))
            })
            .collect();
        // A stalled position needs only one lookup, so these come first.
        missing.sort_by_key(|(_, position)| {
            (position.rate > Some(0.0), Reverse(position.lag.records))
        });
        let places: Vec<&Place> = missing.iter().map(|(place, _)| place).collect();
        within(TIME_PER_SAMPLE, self.look_up(console, &places)).await;
        for (place, position) in missing {
            let timestamp = self.timestamps.get(&place).copied().flatten();
            let rate = snapshot.partition(&place.0).and_then(|log| log.rate);
            position.lag_seconds = match (timestamp, rate.filter(|rate| *rate > 0.0)) {
                (Some(timestamp), _) => Some((snapshot.time_ms - timestamp).max(0) as f64 / 1000.0),
                (None, Some(rate)) => position.lag.records.map(|lag| lag as f64 / rate),
                (None, None) => None,
            };
        }
        snapshot.groups = groups;
    }

    async fn look_up(&mut self, console: &Console, places: &[&Place]) {
        let wanted: BTreeSet<&Place> = places.iter().copied().collect();
        self.timestamps.retain(|place, _| wanted.contains(place));
        self.unreadable_until.retain(|_, until| clock::now() < *until);
        let unknown = places.iter().filter(|place| {
            !self.timestamps.contains_key(**place)
                && !self.unreadable_until.contains_key(&place.0.0)
        });
        let mut by_topic: BTreeMap<&str, BTreeSet<(i32, i64)>> = BTreeMap::new();
        for ((topic, partition), offset) in unknown.take(LOOKUPS_PER_SAMPLE) {
            by_topic.entry(topic).or_default().insert((*partition, *offset));
        }
        for (topic, offsets) in by_topic {
            if self.read(console, topic, offsets).await.is_err() {
                self.unreadable_until.insert(topic.to_owned(), clock::now() + RETRY_AFTER);
            }
        }
    }

    async fn read(
        &mut self,
        console: &Console,
        topic: &str,
        mut offsets: BTreeSet<(i32, i64)>,
    ) -> Result<(), String> {
        let options = ReadOptions {
            max_wait: Duration::ZERO,
            partition_max_bytes: 16 * 1024,
            ..ReadOptions::default()
        };
        let mut reader =
            TopicReader::open(&console.servers(), &console.settings, topic, options).await?;
        while !offsets.is_empty() {
            // Groups can be at different offsets of one partition. Each round reads one of them.
            let round: BTreeMap<i32, i64> = offsets.iter().copied().collect();
            round.iter().for_each(|(partition, offset)| reader.seek(*partition, *offset));
            while !reader.positions().is_empty() {
                for fetched in reader.poll().await? {
                    let (partition, first) = (fetched.partition, fetched.records.first());
                    if first.is_none() && fetched.next_offset < fetched.end_offset {
                        continue;
                    }
                    let timestamp = first.map(|record| record.timestamp_ms).filter(|ms| *ms >= 0);
                    let offset = round[&partition];
                    self.timestamps.insert(((topic.to_owned(), partition), offset), timestamp);
                    offsets.remove(&(partition, offset));
                    reader.unassign(partition);
                }
            }
        }
        Ok(())
    }
}
