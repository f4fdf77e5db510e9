//! Finds the highest rate that a broker sustains on one core, with loadgen on another.

use crate::bench::deployment::Deployment;
use crate::support::steps::{self, program};
use std::process::Stdio;
use testkit::Command;

pub(crate) const OBJECTIVE: &str = "e2e.p99<=10ms";
const SEARCH: &str = "search --partitions 12 --producers 1 --consumers 1 --warmup 500ms --quiet \
                      --tolerance 25% --confirm 1 --output search";
const RATES: &str = "--from 20k --duration 2s";
const TRIAL_RATES: &str = "--from 1k --max 2k --duration 500ms";

/// Pins every thread of the brokers to the second CPU. The pinning is never undone, so the one-core
/// benchmark must be the last measurement.
pub(crate) fn confine(brokers: &Deployment) -> Result<(), String> {
    let cpus = two_cpus()?;
    let confine = |pid| steps::output("taskset", &["-a", "-p", "-c", &cpus[1], pid]).map(drop);
    brokers.pids().split(',').try_for_each(confine)
}

/// The first two CPUs that this process may use.
fn two_cpus() -> Result<[String; 2], String> {
    let status = steps::read("/proc/self/status".as_ref())?;
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    };
    let mut cpus = list.unwrap_or_default().trim().split(',').filter_map(range).flatten();
    let both = cpus.next().zip(cpus.next()).ok_or("this measurement needs two CPUs")?;
    Ok([both.0.to_string(), both.1.to_string()])
}

/// Runs `loadgen search`, and returns the highest confirmed rate in records per second, or 0 if no
/// rate met the latency objective (`OBJECTIVE`).
pub(crate) fn highest_rate(brokers: &Deployment, is_trial: bool) -> Result<f64, String> {
    let output = brokers.home.join("search");
    let _ = std::fs::remove_dir_all(&output);
    steps::output("sync", &[])?;
    let status = Command::new("taskset")
        .args(["-c", &two_cpus()?[0]])
        .arg(program("loadgen"))
        .args(SEARCH.split_whitespace())
        .args(if is_trial { TRIAL_RATES } else { RATES }.split(' '))
        .args(["--assert", OBJECTIVE, "--bootstrap-server", &brokers.servers])
        .current_dir(&brokers.home)
        .stdout(Stdio::null())
        .status()
        .map_err(|error| format!("taskset: {error}"))?;
    let text = steps::read(&output.join("search.json"))
        .map_err(|_| format!("loadgen search wrote no result: {status}"))?;
    let json: serde_json::Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let rate = json.get("confirmed_rate").ok_or("search.json has no confirmed_rate")?;
    Ok(rate.as_f64().unwrap_or(0.0))
}
