//! Samples what Weir brokers report about their disks and shards while a run is behind its schedule.
//! A run that keeps up causes no scrape, so that the samples cannot disturb its latencies.

use crate::run::target::Target;
use crate::workers::pool::Job;
use crate::workers::progress::INTERVAL;
use http::http_get;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A run is behind if more than this many seconds of load are unacknowledged after the linger time.
const BEHIND_S: f64 = 0.1;
/// The labels of `weir_directory_write_limit`, with their names in a report.
const RESOURCES: [(&str, &str); 3] = [
    ("limit=\"bandwidth\"", "bandwidth"),
    ("limit=\"iops\"", "IOPS"),
    ("limit=\"flushes\"", "flushes"),
];

#[derive(Default)]
pub(crate) struct BrokerLimits {
    /// For each sample that had the gauge, the resource that limited a log directory, if any.
    pub(super) disk: Vec<Option<&'static str>>,
    /// The first and the last reading of each shard's busy seconds, by broker and labels.
    shards: BTreeMap<String, [(Nanos, f64); 2]>,
}

impl BrokerLimits {
    /// Takes at most one sample per second of the measurement, until the future is dropped.
    pub(super) async fn watch<T>(&mut self, job: &Job, target: &Target) -> T {
        let (Some(plan), Some(_)) = (job.args.plan(), target.metrics()) else {
            return std::future::pending().await;
        };
        loop {
            timer::sleep(POLL_INTERVAL).await;
            let (now, progress) = (clock::now(), &job.progress);
            let elapsed_s = now.since(progress.starts_at()) as f64 / 1e9;
            let due = plan.records((elapsed_s - BEHIND_S - job.args.linger_ms / 1e3).max(0.0));
            if progress.window().contains(now) && (progress.acked.load(Relaxed) as f64) < due {
                self.sample(target).await;
                timer::sleep(INTERVAL).await;
            }
        }
    }

    async fn sample(&mut self, target: &Target) {
        let addresses: BTreeSet<_> =
            target.embedded_metrics().into_iter().chain(target.metrics()).collect();
        let mut disk = None;
        for address in addresses {
            let page = http_get(&address, "/metrics").await.unwrap_or_default();
            for (series, value) in page.lines().filter_map(|line| line.rsplit_once("} ")) {
                let Ok(value) = value.parse::<f64>() else { continue };
                if series.starts_with("weir_directory_write_limit{") {
                    let resource = RESOURCES.iter().find(|(label, _)| series.contains(label));
                    disk = disk.max(Some(resource.filter(|_| value > 0.0).map(|(_, name)| *name)));
                } else if series.starts_with("weir_shard_busy_seconds_total{") {
                    let (shard, reading) = (format!("{address} {series}"), (clock::now(), value));
                    self.shards.entry(shard).or_insert([reading; 2])[1] = reading;
                }
            }
        }
        self.disk.extend(disk);
    }

    /// The utilization of the busiest shard, or 0 if it is unknown.
    pub(super) fn shard_utilization(&self) -> f64 {
        let share = |[first, last]: &[(Nanos, f64); 2]| {
            (last.1 - first.1) * 1e9 / last.0.since(first.0).max(1) as f64
        };
        self.shards.values().map(share).fold(0.0, f64::max).min(1.0)
    }
}
