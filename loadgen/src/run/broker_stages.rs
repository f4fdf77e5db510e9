//! The latency of each request stage inside a Weir broker. loadgen scrapes the broker's Prometheus
//! histograms at the start and the end of the measurement, and reports the difference.

use crate::histogram::Latency;
use crate::verdict::result::{LatencyFound, StageFound};
use http::http_get;
use runtime::{clock, timer};
use std::time::Duration;

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);
const BUCKET: &str = "weir_stage_seconds_bucket{stage=\"";

/// The cumulative histogram of each stage, as (upper bound in seconds, count) buckets. Each count
/// includes the lower buckets.
#[derive(Debug, PartialEq)]
pub(crate) struct StageCounts {
    stages: Vec<(String, Vec<(f64, u64)>)>,
}

impl StageCounts {
    /// Scrapes `/metrics` at `address` (HOST:PORT).
    pub(crate) async fn read(address: &str) -> Result<Self, String> {
        let cannot = |why: &str| format!("http://{address}/metrics: {why}");
        let until = Some(clock::now() + SCRAPE_TIMEOUT);
        let text = timer::before(until, http_get(address, "/metrics")).await;
        let text = text.ok_or_else(|| cannot("no response"))?.map_err(|why| cannot(&why))?;
        Self::of(&text).ok_or_else(|| cannot("the response has no Weir stage histograms"))
    }

    /// Parses the Prometheus exposition format. Returns `None` if the text is malformed or has no
    /// stage histogram.
    fn of(text: &str) -> Option<Self> {
        let mut stages: Vec<(String, Vec<(f64, u64)>)> = Vec::new();
        for line in text.lines() {
            let Some(rest) = line.strip_prefix(BUCKET) else { continue };
            let (stage, rest) = rest.split_once("\",le=\"")?;
            let (end, count) = rest.split_once("\"} ")?;
            let bucket = (end.parse().ok()?, count.parse().ok()?);
            match stages.last_mut().filter(|(name, _)| name == stage) {
                Some((_, buckets)) => buckets.push(bucket),
                None => stages.push((stage.to_owned(), vec![bucket])),
            }
        }
        (!stages.is_empty()).then_some(Self { stages })
    }

    /// The latencies recorded since `before`, or `None` if the counts come from different
    /// processes.
    pub(crate) fn since(&self, before: &Self) -> Option<Vec<StageFound>> {
        let mut found = Vec::new();
        if self.stages.len() != before.stages.len() {
            return None;
        }
        for ((stage, after), (_, before)) in self.stages.iter().zip(&before.stages) {
            let mut latency = Latency::default();
            let (mut below, mut last_end_s) = (0, 0.0);
            for ((end_s, after), (_, before)) in after.iter().zip(before) {
                let count = after.checked_sub(*before)?;
                // The last bucket has no upper bound, so its samples are recorded at the previous
                // bucket's bound.
                last_end_s = if end_s.is_finite() { *end_s } else { last_end_s };
                match count.checked_sub(below)? {
                    0 => {}
                    some => latency.record((last_end_s * 1e9) as u64, some),
                }
                below = count;
            }
            found.push(StageFound { stage: stage.clone(), latency: LatencyFound::of(&latency) });
        }
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scraped(sync: [u64; 3], send: [u64; 3]) -> StageCounts {
        let mut text = "# TYPE weir_stage_seconds histogram\nother 1\n".to_owned();
        for (stage, counts) in [("sync", sync), ("send", send)] {
            for (end, count) in ["0.001", "0.002", "+Inf"].iter().zip(counts) {
                text += &format!("{BUCKET}{stage}\",le=\"{end}\"}} {count}\n");
            }
            text += &format!("weir_stage_seconds_sum{{stage=\"{stage}\"}} 7.5\n");
        }
        StageCounts::of(&text).unwrap()
    }

    #[test]
    fn samples_between_scrapes_are_reported_per_stage_at_bucket_upper_bounds() {
        let (before, after) =
            (scraped([100, 100, 100], [0, 0, 5]), scraped([350, 600, 600], [0, 0, 35]));
        let found = after.since(&before).unwrap();
        let names: Vec<_> = found.iter().map(|stage| stage.stage.as_str()).collect();
        assert_eq!(names, ["sync", "send"]);
        let sync = &found[0].latency;
        let near = |ms: Option<f64>, expected: f64| (ms.unwrap() / expected - 1.0).abs() < 0.002;
        assert_eq!((sync.count, sync.max_ms < 2.01), (500, true));
        assert!(near(sync.p50_ms, 1.0) && near(sync.p90_ms, 2.0), "{sync:?}");
        assert_eq!(sync.p99_ms, None, "fewer than ten samples lie beyond p99");
        assert!(found[1].latency.count == 30 && near(found[1].latency.p50_ms, 2.0));
    }

    #[test]
    fn restarted_broker_or_foreign_metrics_yield_no_stages() {
        assert!(scraped([1, 1, 1], [0, 0, 0]).since(&scraped([2, 2, 2], [0, 0, 0])).is_none());
        assert_eq!(StageCounts::of("process_cpu_seconds_total 3\n"), None);
        assert_eq!(StageCounts::of("weir_stage_seconds_bucket{stage=\"x\",le=\"y\n"), None);
    }
}
