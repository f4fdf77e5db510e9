//! Starts a server, runs loadgen against it, and reads the measurements for a benchmark.

use crate::support::steps::{self, program, top};
use crate::support::weir;
use std::path::PathBuf;
use std::process::Stdio;
use testkit::{Broker, Command};

/// The directory of the modules that the benchmarks in Python share.
pub(crate) fn python_path() -> PathBuf {
    top().join("scripts/src/bench")
}

/// Starts a fresh broker for a benchmark.
pub(crate) fn start_weir(args: &[&str]) -> Result<Broker, String> {
    weir::start_fresh(&program("weir"), "bench", args)
}

/// Runs loadgen against a broker or its cluster, and returns the content of its result.json.
pub(crate) fn loadgen_result(broker: &Broker, flags: &str) -> Result<String, String> {
    let output = broker.home().join("result");
    let _ = std::fs::remove_dir_all(&output);
    let status = Command::new(program("loadgen"))
        .args(flags.split_whitespace())
        .args(["--quiet", "--bootstrap-server", &broker.address])
        .args(["--broker-pid", &broker.pid().to_string(), "--output"])
        .arg(&output)
        .stdout(Stdio::null())
        .status()
        .map_err(|error| format!("loadgen: {error}"))?;
    let result = std::fs::read_to_string(output.join("result.json"));
    result.map_err(|_| format!("loadgen left no result: {status}"))
}

/// Runs a `weir` admin command against a broker or its cluster, and returns its output.
pub(crate) fn admin(servers: &str, words: &str) -> Result<String, String> {
    let args: Vec<&str> = words.split(' ').chain(["-b", servers]).collect();
    steps::output(&program("weir").to_string_lossy(), &args)
}

/// The values of the series that start with `name` on the metrics page at `path`.
pub(crate) fn series(broker: &Broker, path: &str, name: &str) -> Result<Vec<f64>, String> {
    let page = broker.get(path).map_err(|error| format!("{path}: {error}"))?;
    let lines = page.lines().filter(|line| line.starts_with(name));
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect())
}

pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

pub(crate) fn number(result: &str, pointer: &str) -> Result<f64, String> {
    let json: serde_json::Value =
        serde_json::from_str(result).map_err(|error| error.to_string())?;
    let value = json.pointer(pointer).and_then(serde_json::Value::as_f64);
    value.ok_or_else(|| format!("the result has no {pointer}"))
}

/// Returns the CPU seconds that a process has used so far, from /proc/PID/stat.
pub(crate) fn cpu_s(pid: u32) -> Result<f64, String> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).map_err(|e| e.to_string())?;
    let behind_name = text.rsplit_once(") ").map(|(_, rest)| rest).unwrap_or_default();
    let mut ticks = behind_name.split(' ').skip(11).take(2).filter_map(|t| t.parse::<f64>().ok());
    let (Some(user), Some(system)) = (ticks.next(), ticks.next()) else {
        return Err(format!("/proc/{pid}/stat: no times"));
    };
    // The times are in USER_HZ ticks, of which Linux has 100 per second.
    Ok((user + system) / 100.0)
}

/// The number after `name` in a file of /proc/PID.
pub(crate) fn proc_field(pid: u32, file: &str, name: &str) -> Result<f64, String> {
    let path = format!("/proc/{pid}/{file}");
    let text = steps::read(path.as_ref())?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    value.and_then(|value| value.parse().ok()).ok_or_else(|| format!("{path} has no {name}"))
}
