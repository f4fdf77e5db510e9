//! Runs on shard 0: samples the shards' utilization, and changes the number of active shards.

use crate::observe::partition_log::partition_name;
use crate::server::handovers;
use crate::server::scaling_policy::{self, ScalingPolicy};
use crate::shard::shard::Shard;
use config::logging::{info, warning};
use runtime::busy_time::BusyTime;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::{spawn, timer};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// After each failed attempt to move partitions to their new shards, the delay before the next
/// attempt doubles. It starts from one sample interval, and doubles at most this many times.
const RETRY_DOUBLINGS_MAX: u32 = 8;
/// After each failed attempt to move partitions to their new shards, the time for which the next
/// attempt waits for their requests doubles, at most this many times. A move thus outlasts slow
/// followers or disks.
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;

/// The source of the shards' utilization.
#[derive(Clone, Copy)]
pub enum Utilization {
    /// The kernel's accounting of the shards' threads.
    Measured,
    /// For simulations: a function that gives every shard's utilization at a given time, and the
    /// interval between samples.
    Scripted(fn(Nanos) -> f64, Duration),
}

/// The handle with which the broker stops scaling before it stops its shards.
#[derive(Default)]
pub(crate) struct Scaling {
    is_stopping: Cell<bool>,
    is_changing: Cell<bool>,
    changed: Notify,
}

struct Sampler {
    source: Utilization,
    threads: Vec<(BusyTime, [Duration; 2])>,
    sampled_at: Nanos,
    utilization: Vec<f64>,
}

impl Sampler {
    async fn new(shard: &Rc<Shard>, source: Utilization) -> Self {
        let (shards, mut threads) = (shard.mailbox.shards(), Vec::new());
        for to in (0..shards).filter(|_| matches!(source, Utilization::Measured)) {
            let busy = shard.call(to, async |_| BusyTime::of_this_thread()).await;
            let times = [busy.running(), busy.waiting()];
            threads.push((busy, times));
        }
        Self { source, threads, sampled_at: clock::now(), utilization: vec![0.0; shards] }
    }

    fn interval(&self) -> Duration {
        match self.source {
            Utilization::Measured => SAMPLE_INTERVAL,
            Utilization::Scripted(_, interval) => interval,
        }
    }

    /// The utilization of the first `active` shards since their last sample.
    fn sample(&mut self, active: usize) -> &[f64] {
        let now = clock::now();
        let elapsed_ns = now.since(std::mem::replace(&mut self.sampled_at, now)).max(1);
        if let Utilization::Scripted(at, _) = self.source {
            self.utilization.fill(at(now));
        }
        for ((busy, before), share) in self.threads.iter_mut().zip(&mut self.utilization[..active])
        {
            let times = [busy.running(), busy.waiting()];
            let part = |at: usize| {
                times[at].saturating_sub(before[at]).as_nanos() as f64 / elapsed_ns as f64
            };
            *share = scaling_policy::utilization(part(0), part(1));
            *before = times;
        }
        &self.utilization[..active]
    }
}

impl Scaling {
    /// Starts the task that adapts the number of active shards to the load, unless all shards are
    /// always active. The journals must have been started.
    pub(crate) fn start(self: &Rc<Self>, shard: &Rc<Shard>, source: Utilization) {
        if shard.node.active_shards_min() < shard.mailbox.shards() {
            spawn(Rc::clone(self).run(Rc::clone(shard), source));
        }
    }

    /// Stops changing the number of active shards, and returns once no partition is moving between
    /// shards. No move starts afterwards.
    pub(crate) async fn stop(&self) {
        self.is_stopping.set(true);
        self.changed.until(|| (!self.is_changing.get()).then_some(())).await;
    }

    async fn run(self: Rc<Self>, shard: Rc<Shard>, source: Utilization) {
        let mut sampler = Sampler::new(&shard, source).await;
        let mut policy = ScalingPolicy::new(shard.node.active_shards_min(), shard.mailbox.shards());
        let (interval, mut retries) = (sampler.interval(), Retries::default());
        loop {
            timer::sleep(interval).await;
            if self.is_stopping.get() {
                return;
            }
            let before = shard.routes.active_shards();
            let wanted = policy.on_sample(sampler.sample(before));
            let has_pending = !shard.routes.placement().pending.is_empty();
            if wanted.is_none() && (!has_pending || clock::now() < retries.next_at) {
                continue;
            }
            self.is_changing.set(true);
            if let Some(active) = wanted {
                handovers::set_active(&shard, active).await;
                info!("Changed the number of active shards.", active = active, before = before);
                retries = Retries::default();
            }
            let timeout = 2 * interval * (1 << retries.failures.min(TIMEOUT_DOUBLINGS_MAX));
            self.hand_over_pending(&shard, timeout).await;
            self.is_changing.set(false);
            self.changed.notify();
            if !self.is_stopping.get() {
                retries.after_attempt(&shard, interval);
            }
            // Discard the sample that covers the moves between shards, which does not show load.
            sampler.sample(shard.routes.active_shards());
        }
    }

    /// Tries once to move each partition that is still on its former shard to its new one.
    async fn hand_over_pending(&self, shard: &Rc<Shard>, timeout: Duration) {
        for batch in handovers::batches(shard).await {
            let began = clock::now();
            if self.is_stopping.get() {
                break;
            }
            handovers::hand_over(shard, batch, timeout, &self.is_stopping).await;
            // Pause between batches of moves, so that requests get at least half of the time.
            timer::sleep(Duration::from_nanos(clock::now().since(began)).min(timeout)).await;
        }
    }
}

/// The backoff for the partitions that could not move to their new shard. It delays only the next
/// attempt to move them, and not a change of the number of active shards.
#[derive(Default)]
struct Retries {
    /// The number of failed attempts to move partitions to their new shards, since the number of
    /// active shards last changed.
    failures: u32,
    next_at: Nanos,
    /// The number of partitions that could not move to another shard, as reported in the last
    /// warning.
    reported: usize,
}

impl Retries {
    fn after_attempt(&mut self, shard: &Shard, interval: Duration) {
        let placement = shard.routes.placement();
        let (count, Some(first)) = (placement.pending.len(), placement.pending.keys().next())
        else {
            return;
        };
        shard.node.scaling.failures.fetch_add(count as u64, Relaxed);
        self.failures += 1;
        self.next_at = clock::now() + interval * (1 << self.failures.min(RETRY_DOUBLINGS_MAX));
        if std::mem::replace(&mut self.reported, count) != count {
            warning!(
                "Partitions could not move to another shard, because they are busy or offline; retrying.",
                partitions = count,
                partition = partition_name(&shard.image(), *first)
            );
        }
    }
}
