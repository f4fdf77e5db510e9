//! Samples consumer lag: the log end offsets minus the consumers' positions, and minus their
//! committed offsets. The first shows how far processing is behind, and the second how much would
//! be reprocessed after a restart.

use crate::options::args::Args;
use crate::report::csv;
use crate::report::output::AppendFile;
use crate::statistics::theil_sen;
use crate::verdict::result::{GroupLag, PartitionFound, PlaceLag};
use crate::workers::consumer::group_id;
use crate::workers::layout::Layout;
use crate::workers::leaders::KnownLeaders;
use crate::workers::progress::Progress;
use client::{Connection, committed_offsets, end_offsets, find_coordinator, open_any, within};
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The maximum number of (group, partition) pairs for which samples are written to `lag.csv`.
const PLACES_WRITTEN_MAX: usize = 2_000;
/// The number of partitions whose lag the report draws.
const PLACES_SHOWN: usize = 5;
/// The timeout of each request of a sample. After a timeout, the sampler reconnects.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that the leaders of a new topic may take to apply its metadata.
const FIRST_ENDS_TIMEOUT: Duration = Duration::from_secs(10);

/// The lag of all groups at one time.
pub(crate) struct LagSample {
    pub(crate) at: Nanos,
    /// Each group's lag in records, measured from its consumers' positions. The field `committed`
    /// holds the lag measured from its committed offsets.
    pub(crate) behind: Vec<i64>,
    pub(crate) committed: Vec<Option<i64>>,
    /// Each group's largest partition lag, in records and (`max_time_ms`) in time.
    max_partition: Vec<i64>,
    max_time_ms: Vec<f64>,
    /// The lag in records for each pair of group and partition. Empty unless the sampler writes
    /// `lag.csv`.
    places: Vec<i64>,
}

/// Takes the lag samples of a run and keeps them.
pub(crate) struct LagSampler {
    args: Arc<Args>,
    layout: Arc<Layout>,
    servers: String,
    run: u64,
    progress: Arc<Progress>,
    connections: BTreeMap<String, Connection>,
    /// The last known leader of each partition.
    leaders: KnownLeaders,
    coordinators: BTreeMap<usize, String>,
    pub(crate) samples: Vec<LagSample>,
    pub(crate) errors: u64,
    /// The largest lag of each partition over all groups and samples.
    max_of_slot: Vec<i64>,
    csv: Option<AppendFile>,
}

impl LagSampler {
    pub(crate) fn new(
        args: &Arc<Args>,
        layout: &Arc<Layout>,
        servers: &str,
        run: u64,
        progress: &Arc<Progress>,
        csv: Option<&Path>,
    ) -> Self {
        let written = layout.slots() * args.groups as usize <= PLACES_WRITTEN_MAX;
        let mut csv = csv.filter(|_| written).map(|path| AppendFile::new(path.to_owned()));
        if let Some(csv) = &mut csv {
            csv.append(b"at_s,group,topic,partition,end_offset,position,committed\n");
        }
        Self {
            args: Arc::clone(args),
            layout: Arc::clone(layout),
            servers: servers.to_owned(),
            run,
            progress: Arc::clone(progress),
            connections: BTreeMap::new(),
            leaders: KnownLeaders::new(servers, args.client(), layout),
            coordinators: BTreeMap::new(),
            samples: Vec::new(),
            errors: 0,
            max_of_slot: vec![0; layout.slots()],
            csv,
        }
    }

    async fn connection(&mut self, address: &str) -> Result<&mut Connection, String> {
        let known = self.connections.get(address);
        if known.is_none_or(Connection::is_due_for_renewal) {
            let connection = Connection::open(address, &self.args.client()).await?;
            self.connections.insert(address.to_owned(), connection);
        }
        Ok(self.connections.get_mut(address).expect("inserted above"))
    }

    /// Closes all connections after a cancelled sample, because a response may still be pending on
    /// them.
    pub(crate) fn forget_connections(&mut self) {
        self.connections.clear();
    }

    /// Returns the log end offset of every partition.
    ///
    /// # Errors
    /// A broker did not respond or is no longer the leader. The leaders are then refreshed for the
    /// next call.
    pub(crate) async fn ends(&mut self) -> Result<Vec<i64>, String> {
        let ends = self.ends_at_leaders().await;
        if ends.is_err() {
            self.leaders.refresh().await;
        }
        ends
    }

    async fn ends_at_leaders(&mut self) -> Result<Vec<i64>, String> {
        let mut requests: BTreeMap<(String, usize), Vec<i32>> = BTreeMap::new();
        let layout = Arc::clone(&self.layout);
        for topic in 0..layout.topics.len() {
            let (first, partitions) = layout.span_of(topic);
            for partition in 0..partitions {
                let leader = self.leaders.by_slot()[first + partition].clone();
                requests.entry((leader, topic)).or_default().push(partition as i32);
            }
        }
        let mut ends = vec![-1; layout.slots()];
        for ((leader, topic), partitions) in requests {
            let sending = async {
                let connection = self.connection(&leader).await?;
                Ok(end_offsets(connection, &layout.topics[topic], &partitions).await?)
            };
            let found = within(REQUEST_TIMEOUT, sending).await;
            let found = found.unwrap_or_else(|| Err("the request timed out".to_owned()));
            if found.is_err() {
                self.connections.remove(&leader);
            }
            for (partition, end) in found? {
                ends[layout.span_of(topic).0 + partition as usize] = end;
            }
        }
        match ends.iter().position(|end| *end == -1) {
            None => Ok(ends),
            Some(slot) => {
                let (topic, partition) = layout.place(slot);
                Err(format!("the log end offset of {topic}-{partition} is unknown"))
            }
        }
    }

    /// Returns the log end offset of every partition, with retries, because the leaders of a new
    /// topic may not have applied its metadata yet.
    ///
    /// # Errors
    /// An offset is still unknown after 10 s.
    pub(crate) async fn first_ends(&mut self) -> Result<Vec<i64>, String> {
        let until = clock::now() + FIRST_ENDS_TIMEOUT;
        loop {
            match self.ends().await {
                Err(_) if clock::now() < until => {
                    timer::sleep(Duration::from_millis(100)).await;
                }
                done => return done,
            }
        }
    }

    /// A group's committed offset for each partition of the run, or -1 where it has none.
    async fn committed(&mut self, group: usize) -> Result<Vec<i64>, String> {
        let id = group_id(self.run, group);
        if !self.coordinators.contains_key(&group) {
            let (mut first, _) = open_any(&self.servers, &self.args.client()).await?;
            let found = find_coordinator(&mut first, &id).await?;
            let address = found.map_err(|error| error.name())?;
            self.coordinators.insert(group, address);
        }
        let address = self.coordinators[&group].clone();
        let topics = committed_offsets(self.connection(&address).await?, &id, None).await?;
        let topics = topics.map_err(|error| error.name())?;
        let mut offsets = vec![-1; self.layout.slots()];
        for topic in &topics {
            for partition in &topic.partitions {
                if let Some(slot) = self.layout.slot_of(&topic.name, partition.partition_index) {
                    offsets[slot] = partition.committed_offset.unwrap_or(-1);
                }
            }
        }
        Ok(offsets)
    }

    /// The committed offsets of each group, or `None` for a group whose request failed.
    async fn all_committed(&mut self, groups: usize) -> Vec<Option<Vec<i64>>> {
        let mut committed = Vec::with_capacity(groups);
        for group in 0..groups {
            let found = within(REQUEST_TIMEOUT, self.committed(group)).await;
            match found.unwrap_or_else(|| Err("the request timed out".to_owned())) {
                Ok(offsets) => committed.push(Some(offsets)),
                Err(_) => {
                    // The next sample looks up the coordinator again.
                    if let Some(address) = self.coordinators.remove(&group) {
                        self.connections.remove(&address);
                    }
                    self.errors += 1;
                    committed.push(None);
                }
            }
        }
        committed
    }

    /// Takes one sample. Reads the committed offsets, then the positions, then the log end offsets,
    /// so that progress in between can only overestimate the lag and never makes it negative.
    pub(crate) async fn sample(&mut self) -> Result<(), String> {
        let groups = if self.args.consumer_count() == 0 { 0 } else { self.args.groups as usize };
        if groups == 0 {
            return Ok(());
        }
        let slots = self.layout.slots();
        let committed = self.all_committed(groups).await;
        let places = &self.progress.places;
        let position = |place: usize| places[place].position.load(Relaxed);
        let positions: Vec<i64> = (0..groups * slots).map(position).collect();
        let planned = |place: usize| places[place].last_planned.load(Relaxed);
        let planned: Vec<u64> = (0..groups * slots).map(planned).collect();
        let ends = match self.ends().await {
            Ok(ends) => ends,
            Err(why) => {
                self.errors += 1;
                return Err(why);
            }
        };
        let at = clock::now();
        let mut sample = LagSample {
            at,
            behind: Vec::new(),
            committed: Vec::new(),
            max_partition: Vec::new(),
            max_time_ms: Vec::new(),
            places: Vec::new(),
        };
        let mut lines = String::new();
        let start = self.progress.window().start();
        for (group, kept_of_group) in committed.iter().enumerate() {
            let (mut sum, mut sum_committed, mut max, mut max_ms) = (0, 0, 0, 0.0f64);
            for slot in 0..slots {
                let place = group * slots + slot;
                let behind = (ends[slot] - positions[place]).max(0);
                sum += behind;
                max = max.max(behind);
                if behind > 0 && planned[place] > 0 {
                    max_ms = max_ms.max(at.since(Nanos(planned[place])) as f64 / 1e6);
                }
                self.max_of_slot[slot] = self.max_of_slot[slot].max(behind);
                let kept = kept_of_group.as_ref().map(|offsets| offsets[slot]);
                // Without a committed offset, the lag counts from the run's start offset.
                let from = self.progress.starts.get(slot).copied().unwrap_or(0);
                sum_committed +=
                    kept.map_or(0, |kept| (ends[slot] - if kept < 0 { from } else { kept }).max(0));
                if self.csv.is_some() {
                    sample.places.push(behind);
                    let (topic, partition) = self.layout.place(slot);
                    let topic = csv::cell(topic);
                    let at_s = (at.0 as f64 - start.0 as f64) / 1e9;
                    let kept =
                        kept.filter(|kept| *kept >= 0).map_or(String::new(), |k| k.to_string());
                    let (end, position) = (ends[slot], positions[place]);
                    let _ = writeln!(
                        lines,
                        "{at_s:.3},{group},{topic},{partition},{end},{position},{kept}"
                    );
                }
            }
            sample.behind.push(sum);
            sample.committed.push(kept_of_group.as_ref().map(|_| sum_committed));
            sample.max_partition.push(max);
            sample.max_time_ms.push(max_ms);
        }
        // The times count from the start of the measurement, which an automatic warm-up delays.
        if let Some(csv) = self.csv.as_mut().filter(|_| !self.progress.is_settling()) {
            csv.append(lines.as_bytes());
        }
        self.samples.push(sample);
        Ok(())
    }

    /// Fetches the log end offsets and returns whether every group has consumed up to them.
    pub(crate) async fn is_drained(&mut self) -> Result<bool, String> {
        let groups = self.args.groups as usize;
        let ends = self.ends().await?;
        let read = |group: usize, slot: usize| {
            let place = &self.progress.places[group * ends.len() + slot];
            place.position.load(Relaxed) >= ends[slot]
        };
        Ok((0..groups).all(|group| (0..ends.len()).all(|slot| read(group, slot))))
    }

    /// Summarizes each group's lag between two times.
    pub(crate) fn groups(&self, from: Nanos, to: Nanos) -> Vec<GroupLag> {
        let groups = if self.args.consumer_count() == 0 { 0 } else { self.args.groups as usize };
        let inside: Vec<&LagSample> =
            self.samples.iter().filter(|sample| sample.at >= from && sample.at <= to).collect();
        let of = |group: usize| {
            let points: Vec<(f64, f64)> = inside
                .iter()
                .map(|s| (s.at.since(from) as f64 / 1e9, s.behind[group] as f64))
                .collect();
            let (slope, trend) = trend(&points);
            let sum: f64 = points.iter().map(|(_, lag)| lag).sum();
            GroupLag {
                group,
                max_records: inside.iter().map(|s| s.behind[group]).max(),
                mean_records: (!points.is_empty()).then(|| sum / points.len() as f64),
                max_partition_records: inside.iter().map(|s| s.max_partition[group]).max(),
                max_committed_records: inside.iter().filter_map(|s| s.committed[group]).max(),
                max_time_ms: inside.iter().map(|s| s.max_time_ms[group]).reduce(f64::max),
                slope_per_s: slope,
                trend: trend.to_owned(),
            }
        };
        (0..groups).map(of).collect()
    }

    /// The lag series of the partitions with the highest peak lag.
    pub(crate) fn worst(&self) -> Vec<PlaceLag> {
        let (slots, start) = (self.layout.slots(), self.progress.window().start());
        let kept: Vec<&LagSample> = self.samples.iter().filter(|s| !s.places.is_empty()).collect();
        let places = kept.first().map_or(0, |sample| sample.places.len());
        let largest = |place: usize| kept.iter().map(|s| s.places[place]).max().unwrap_or(0);
        let mut ranked: Vec<(i64, usize)> = (0..places)
            .map(|place| (largest(place), place))
            .filter(|(most, _)| *most > 0)
            .collect();
        ranked.sort_by_key(|(most, place)| (-most, *place));
        let of = |&(_, place): &(i64, usize)| {
            let (topic, partition) = self.layout.place(place % slots);
            let point =
                |s: &&LagSample| ((s.at.0 as f64 - start.0 as f64) / 1e9, s.places[place] as f64);
            PlaceLag {
                group: place / slots,
                topic: topic.to_owned(),
                partition,
                points: kept.iter().map(point).collect(),
            }
        };
        ranked.iter().take(PLACES_SHOWN).map(of).collect()
    }

    pub(crate) fn last(&self) -> Option<&LagSample> {
        self.samples.last()
    }

    pub(crate) fn partitions(&self, acked: &[u64]) -> Vec<PartitionFound> {
        let of = |slot: usize| {
            let (topic, partition) = self.layout.place(slot);
            PartitionFound {
                topic: topic.to_owned(),
                partition,
                leader: self.layout.leaders[slot].clone(),
                acknowledged_records: acked.get(slot).copied().unwrap_or(0),
                max_lag_records: self.max_of_slot[slot],
            }
        };
        (0..self.layout.slots()).map(of).collect()
    }

    /// The write error that left `lag.csv` incomplete, if any.
    pub(crate) fn write_error(&self) -> Option<&String> {
        self.csv.as_ref().and_then(AppendFile::error)
    }
}

/// The slope of the lag with its 95 % confidence interval, and the name of the trend.
fn trend(points: &[(f64, f64)]) -> (Option<(f64, f64, f64)>, &'static str) {
    let slope = theil_sen(points);
    let mean = points.iter().map(|(_, lag)| lag).sum::<f64>() / points.len().max(1) as f64;
    let span = points.last().map_or(0.0, |last| last.0 - points[0].0);
    let word = match slope {
        None => "unknown",
        // The lag counts as growing if even the lower end of the slope's confidence interval adds
        // more than the mean lag over the sampled time.
        Some((_, low, _)) if low * span > mean => "growing",
        Some((_, _, high)) if -high * span > mean => "draining",
        Some(_) => "stable",
    };
    (slope, word)
}

impl LagSample {
    pub(crate) fn max_time_ms(&self) -> Option<f64> {
        self.max_time_ms.iter().copied().reduce(f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    #[test]
    fn trend_distinguishes_growing_and_draining_lag_from_noise() {
        let mut random = Random::new(5);
        let mut points = |from: f64, per_s: f64| -> Vec<(f64, f64)> {
            let mut noise = || random.below(400) as f64;
            (0..20)
                .map(|at| (f64::from(at), (from + per_s * f64::from(at) + noise()).max(0.0)))
                .collect()
        };
        assert_eq!(trend(&points(0.0, 1000.0)).1, "growing");
        assert_eq!(trend(&points(20_000.0, -1000.0)).1, "draining");
        for _ in 0..200 {
            assert_eq!(trend(&points(1000.0, 0.0)).1, "stable");
        }
        assert_eq!(trend(&points(0.0, 1000.0)[..5]).1, "unknown");
    }
}
