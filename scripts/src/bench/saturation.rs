//! Measures how busy the machine is, and decides whether two latencies may be published as a ratio.

use crate::bench::spread::Spread;
use crate::support::steps;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// From this share of busy time on, a latency consists largely of waits for a core.
pub(crate) const SATURATED: f64 = 0.8;
/// The largest factor between the rounds of one side at which their median counts as repeatable.
const ROUNDS_FACTOR_MAX: f64 = 2.0;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The reason why no ratio of these times may be published. `busy` has the machine's load in every
/// round of both sides.
pub(crate) fn objection(times: &[Vec<f64>; 2], busy: &[f64]) -> Option<&'static str> {
    let differs = |rounds: &Vec<f64>| {
        rounds.iter().any(|high| rounds.iter().any(|low| *high > ROUNDS_FACTOR_MAX * low))
    };
    if busy.iter().any(|share| *share >= SATURATED) {
        return Some("the machine was saturated");
    }
    times.iter().any(differs).then_some("the rounds differ more than twofold")
}

/// The mean idle time of the CPUs in `allowed`, a list such as `0-3,8`, from the text of /proc/stat.
fn idle_s(stat: &str, allowed: &str) -> Option<f64> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    };
    let of_cpu = |cpu| {
        let times = stat.lines().find_map(|line| line.strip_prefix(&format!("cpu{cpu} ")))?;
        // The fields are idle and iowait, in hundredths of a second.
        times.split(' ').skip(3).take(2).map(|ticks| ticks.parse::<f64>().ok()).sum::<Option<f64>>()
    };
    let cpus = allowed.trim().split(',').filter_map(range).flatten();
    let ticks: Vec<f64> = cpus.filter_map(of_cpu).collect();
    (!ticks.is_empty()).then(|| ticks.iter().sum::<f64>() / 100.0 / ticks.len() as f64)
}

fn sample() -> Result<(Instant, f64), String> {
    let status = steps::read("/proc/self/status".as_ref())?;
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let idle = idle_s(&steps::read("/proc/stat".as_ref())?, allowed.unwrap_or_default());
    Ok((Instant::now(), idle.ok_or("/proc/stat has no idle time for the CPUs of this process")?))
}

/// Runs `body`, and also returns the share of the time in which the CPUs were not idle. That is the
/// upper quartile of short intervals, so that the set-up and the end of a load do not lower it.
pub(crate) fn watch<T>(body: impl FnOnce() -> Result<T, String>) -> Result<(T, f64), String> {
    let (running, ended) = channel::<()>();
    let sampler = std::thread::spawn(move || {
        let (mut before, mut shares) = (sample()?, Vec::new());
        while ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout)
            || shares.is_empty()
        {
            let now = sample()?;
            shares.push(1.0 - (now.1 - before.1) / (now.0 - before.0).as_secs_f64());
            before = now;
        }
        shares.sort_by(f64::total_cmp);
        Ok::<f64, String>(Spread::of(&shares[shares.len() / 2..]).median.clamp(0.0, 1.0))
    });
    let found = body();
    drop(running);
    Ok((found?, sampler.join().expect("the sampler does not panic")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_includes_iowait_and_only_the_allowed_cpus() {
        let stat = "cpu  9 9 9 9 9\ncpu0 1 1 1 900 0 1\ncpu1 1 1 1 70 30 1\ncpu10 1 1 1 300 0 1\n";
        assert_eq!(idle_s(stat, "\t0-1"), Some(5.0));
        assert_eq!(idle_s(stat, "1,10-31"), Some(2.0));
        assert_eq!(idle_s(stat, ""), None);
    }
}
