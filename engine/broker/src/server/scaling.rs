//! Runs on shard 0: samples the shards' utilization, and changes the number of active shards.

use crate::server::handovers;
use crate::server::scaling_policy::ScalingPolicy;
use crate::shard::shard::Shard;
use config::logging::info;
use runtime::busy_time::BusyTime;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::{spawn, timer};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// A failed attempt is repeated after these numbers of samples, doubling from one to the other.
const RETRY_SAMPLES_MIN: u32 = 2;
const RETRY_SAMPLES_MAX: u32 = 256;

/// The source of the shards' utilization.
#[derive(Clone, Copy)]
pub enum Utilization {
    /// The kernel's accounting of the shards' threads.
    Measured,
    /// A simulation's utilization of every shard at a time, and the interval of its samples.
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
    threads: Vec<(BusyTime, Duration)>,
    sampled_at: Nanos,
    utilization: Vec<f64>,
}

impl Sampler {
    async fn new(shard: &Rc<Shard>, source: Utilization) -> Self {
        let (shards, mut threads) = (shard.mailbox.shards(), Vec::new());
        for to in (0..shards).filter(|_| matches!(source, Utilization::Measured)) {
            let busy = shard.call(to, async |_| BusyTime::of_this_thread()).await;
            let total = busy.total();
            threads.push((busy, total));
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
            let total = busy.total();
            let busy = total.saturating_sub(std::mem::replace(before, total));
            *share = busy.as_nanos() as f64 / elapsed_ns as f64;
        }
        &self.utilization[..active]
    }
}

impl Scaling {
    /// Starts to follow the load, unless all shards are always active. The journals must have begun.
    pub(crate) fn start(self: &Rc<Self>, shard: &Rc<Shard>, source: Utilization) {
        if shard.node.active_shards_min() < shard.mailbox.shards() {
            spawn(Rc::clone(self).run(Rc::clone(shard), source));
        }
    }

    /// Returns once no handover is in progress. None starts afterwards.
    pub(crate) async fn stop(&self) {
        self.is_stopping.set(true);
        self.changed.until(|| (!self.is_changing.get()).then_some(())).await;
    }

    async fn run(self: Rc<Self>, shard: Rc<Shard>, source: Utilization) {
        let mut sampler = Sampler::new(&shard, source).await;
        let mut policy = ScalingPolicy::new(shard.node.active_shards_min(), shard.mailbox.shards());
        let (interval, mut retry_samples, mut retry_at) = (sampler.interval(), 0, Nanos(0));
        loop {
            timer::sleep(interval).await;
            if self.is_stopping.get() {
                return;
            }
            let wanted = policy.on_sample(sampler.sample(shard.routes.active_shards()));
            let has_pending = !shard.routes.placement().pending.is_empty();
            if wanted.is_none() && !has_pending || clock::now() < retry_at {
                continue;
            }
            self.is_changing.set(true);
            let has_progressed = self.change(&shard, wanted, 2 * interval).await;
            self.is_changing.set(false);
            self.changed.notify();
            retry_samples = match has_progressed {
                true => 0,
                false => (2 * retry_samples).clamp(RETRY_SAMPLES_MIN, RETRY_SAMPLES_MAX),
            };
            retry_at = clock::now() + retry_samples * interval;
            // The time of the handovers says nothing about the load.
            sampler.sample(shard.routes.active_shards());
        }
    }

    /// Changes the number of active shards, if `wanted`, and tries each pending handover once.
    /// Returns whether anything changed.
    async fn change(&self, shard: &Rc<Shard>, wanted: Option<usize>, timeout: Duration) -> bool {
        let before = shard.routes.active_shards();
        if let Some(active) = wanted {
            if !handovers::set_active(shard, active, timeout).await {
                return false;
            }
            info!("Changed the number of active shards.", active = active, before = before);
        }
        let mut has_progressed = wanted.is_some();
        let batches = handovers::batches(&shard.routes.placement());
        for batch in batches {
            let began = clock::now();
            if self.is_stopping.get() {
                break;
            }
            let Some(moved) = handovers::hand_over(shard, batch, timeout).await else { break };
            has_progressed |= moved > 0;
            // Requests get at least half of the time.
            timer::sleep(Duration::from_nanos(clock::now().since(began))).await;
        }
        has_progressed
    }
}
