//! What the balancer remembers between observations, and how the watcher chooses its next batch.

use crate::baseline::Baseline;
use crate::cluster::{Cluster, Mobility, Partition};
use crate::goals::{Batch, Goal};
use crate::plan::{Plan, plan};
use crate::trend::{self, Trend};
use std::collections::BTreeMap;
use std::time::Duration;

/// A batch ends at this number of moves, or once it keeps one broker busy for this time.
const BATCH_MOVES: usize = 100;
const BATCH_SECONDS: i64 = 60;
/// The watcher copies no replica for the sake of traffic before this number of observations.
const OBSERVATIONS_MIN: u64 = 10;
/// The estimates still improve for this number of observations after an event.
const LEARNING_OBSERVATIONS: u64 = 64;
/// For this time after a move, the planner avoids undoing it.
const ORIGIN_MEMORY: Duration = Duration::from_secs(7 * 24 * 3600);
/// A replica that has not left its log directory is tried again after this time.
const DIRECTORY_RETRY: Duration = Duration::from_secs(600);
/// Kafka deletes the files of a removed replica after `file.delete.delay.ms`, by default a minute.
const DELETE_DELAY: Duration = Duration::from_secs(90);

type PartitionId = (String, i32);
type DirectoryId = (i32, String);

fn id_of(one: &Partition) -> PartitionId {
    (one.topic.clone(), one.index)
}

/// The recent moves of a partition, taken together.
struct Moved {
    origin: Vec<i32>,
    target: Vec<i32>,
    at: Duration,
}

/// A log directory at the last observation.
struct Disk {
    capacity: i64,
    /// The size of its listed replicas, including those that were leaving.
    listed: i64,
    replicas: usize,
    /// The size of the replicas that it no longer lists but has not deleted yet.
    undeleted: i64,
    last_removal_at: Option<Duration>,
}

/// What earlier observations have shown. Losing it costs only precision.
#[derive(Default)]
pub struct History {
    now: Duration,
    observations: u64,
    /// The observations since a partition was created, deleted or first seen at its peak.
    uneventful: u64,
    baseline: Baseline,
    trends: BTreeMap<PartitionId, Trend>,
    moved: BTreeMap<PartitionId, Moved>,
    disks: BTreeMap<DirectoryId, Disk>,
    /// When each replica was last requested to leave its log directory.
    attempts: BTreeMap<DirectoryId, BTreeMap<PartitionId, Duration>>,
}

impl History {
    /// Records an observation at a monotonic time, and completes it with rates, peaks and the
    /// effects of recent moves.
    pub fn observe(&mut self, now: Duration, cluster: &mut Cluster) {
        let seconds = now.saturating_sub(self.now).as_secs_f64();
        (self.now, self.observations) = (now, self.observations + 1);
        let (mut earlier, mut moved) =
            (std::mem::take(&mut self.trends), std::mem::take(&mut self.moved));
        let mut has_event = earlier.len() != cluster.partitions.len();
        for topic in cluster.partitions.chunk_by_mut(|a, b| a.topic == b.topic) {
            let trend = |one: &Partition| {
                let Some(mut trend) = earlier.remove(&id_of(one)) else {
                    has_event = true;
                    return Trend::new(one);
                };
                let had_peaked = trend.has_peaked;
                trend.record(one, seconds);
                has_event |= trend.has_peaked != had_peaked;
                trend
            };
            let trends: Vec<Trend> = topic.iter().map(trend).collect();
            trend::estimate(topic, &trends);
            for (one, trend) in topic.iter_mut().zip(trends) {
                let id = id_of(one);
                // A move that was cancelled, or that an operator has changed, is forgotten.
                if let Some(known) = moved.remove(&id)
                    && now < known.at + ORIGIN_MEMORY
                    && known.target.iter().all(|id| one.replicas.contains(id))
                {
                    one.origin = Some(known.origin.clone());
                    self.moved.insert(id.clone(), known);
                }
                self.trends.insert(id, trend);
            }
        }
        self.uneventful = if has_event { 0 } else { self.uneventful + 1 };
        let has_learned =
            self.uneventful <= LEARNING_OBSERVATIONS && self.uneventful.is_power_of_two();
        self.baseline
            .apply(cluster, has_event || has_learned || self.observations <= OBSERVATIONS_MIN);
        self.observe_directories(cluster);
    }

    /// Space that a removed replica still occupies must not make its directory shed another one.
    fn observe_directories(&mut self, cluster: &mut Cluster) {
        let (now, mut earlier) = (self.now, std::mem::take(&mut self.disks));
        self.attempts.retain(|_, replicas| {
            replicas.retain(|_, at| now < *at + DIRECTORY_RETRY);
            !replicas.is_empty()
        });
        for broker in &mut cluster.brokers {
            for dir in &mut broker.directories {
                let id = (broker.id, dir.path.clone());
                let mut disk = Disk {
                    capacity: dir.limit(100),
                    listed: dir.used + dir.releasing,
                    replicas: dir.replicas.len(),
                    undeleted: 0,
                    last_removal_at: None,
                };
                if let Some(old) = earlier.remove(&id) {
                    let is_removing = dir.releasing > 0 || disk.replicas < old.replicas;
                    disk.last_removal_at = is_removing.then_some(now).or(old.last_removal_at);
                    if disk.last_removal_at.is_some_and(|at| now < at + DELETE_DELAY) {
                        let lost = old
                            .capacity
                            .saturating_sub(disk.capacity)
                            .min((old.listed - disk.listed).max(0));
                        disk.undeleted = (old.undeleted + lost).max(0);
                    }
                }
                dir.releasing += disk.undeleted;
                if let Some(tried) = self.attempts.get(&id) {
                    let held = dir.replicas.iter().map(|(at, _)| *at);
                    dir.immovable.extend(
                        held.filter(|at| tried.contains_key(&id_of(&cluster.partitions[*at]))),
                    );
                }
                self.disks.insert(id, disk);
            }
        }
    }

    /// Whether there have been two observations, which a rate needs.
    #[must_use]
    pub fn has_rates(&self) -> bool {
        self.trends.is_empty() || self.trends.values().any(|trend| trend.rate().is_some())
    }

    /// The watcher's next moves, for brokers that copy `rate` bytes per second. They replace no
    /// reassignment in progress.
    pub fn next_batch(&self, cluster: &mut Cluster, rate: i64) -> Plan {
        let moving = cluster.partitions.iter_mut().filter(|one| one.is_moving);
        moving.for_each(|one| one.mobility = Mobility::Pinned);
        cluster.has_rough_rates = self.observations < OBSERVATIONS_MIN;
        let bytes_per_broker = rate.saturating_mul(BATCH_SECONDS);
        plan(cluster, Some(Batch { moves: BATCH_MOVES, bytes_per_broker }))
    }

    /// Records that the moves of a plan were requested.
    pub fn record_started(&mut self, cluster: &Cluster, plan: &Plan) {
        // A drained broker may return, and must then get its replicas back.
        for change in plan.changes.iter().filter(|one| one.reason != Goal::Drain) {
            let one = &cluster.partitions[change.partition];
            let origin = one.origin.as_ref().unwrap_or(&one.replicas).clone();
            self.moved.insert(
                id_of(one),
                Moved { origin, target: change.replicas.clone(), at: self.now },
            );
        }
        for one in &plan.directory_moves {
            let tried = self.attempts.entry((one.broker, one.from.clone())).or_default();
            tried.insert(id_of(&cluster.partitions[one.partition]), self.now);
        }
    }
}
