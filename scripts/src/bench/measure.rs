//! Starts a server, runs loadgen against it, and reads the measurements for a benchmark.

use crate::support::steps::{self, Done, top};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use testkit::Command;

/// The arguments with which benchmarks start `weir`.
pub(crate) const WEIR_ARGS: [&str; 3] = ["serve", "--listen", "127.0.0.1:0"];

/// Runs loadgen against a broker and returns the content of its result.json.
pub(crate) fn loadgen_result(
    args: &str,
    address: &str,
    broker_pid: u32,
    output: &std::path::Path,
) -> Result<String, String> {
    loadgen_output(args, address, broker_pid, output, "result.json")
}

/// Runs any loadgen command against a broker and returns the content of the output file `file`.
pub(crate) fn loadgen_output(
    args: &str,
    address: &str,
    broker_pid: u32,
    output: &std::path::Path,
    file: &str,
) -> Result<String, String> {
    let status = Command::new(steps::program("loadgen"))
        .args(args.split_whitespace())
        .args(["--quiet", "--bootstrap-server", address])
        .args(["--broker-pid", &broker_pid.to_string(), "--output"])
        .arg(output)
        .stdout(Stdio::null())
        .status()
        .map_err(|error| format!("loadgen: {error}"))?;
    let result = std::fs::read_to_string(output.join(file));
    result.map_err(|_| format!("loadgen left no result: {status}"))
}

/// Starts a fresh broker and runs `body` with its address, process ID and directory.
pub(crate) fn with_weir(
    args: &[&str],
    body: impl FnOnce(&str, u32, &std::path::Path) -> Done,
) -> Done {
    with_program(&steps::program("weir"), "bench", args, body)
}

/// Like `with_weir`, for any program that prints `listening on ADDRESS` first.
pub(crate) fn with_server(
    program: &std::path::Path,
    home: &str,
    args: &[&str],
    body: impl FnOnce(&str, u32, &std::path::Path) -> Done,
) -> Done {
    let home = top().join("target").join(home);
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home).map_err(|error| error.to_string())?;
    let mut server = Command::new(program)
        .args(args)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| format!("{}: {error}", program.display()))?;
    let mut line = String::new();
    let stdout = server.stdout.take().expect("piped");
    let read = BufReader::new(stdout).read_line(&mut line);
    let done = match (read, line.trim().strip_prefix("listening on ")) {
        (Ok(_), Some(address)) => body(address, server.id(), &home),
        _ => Err(format!("{} did not start", program.display())),
    };
    let _ = server.kill();
    let _ = server.wait();
    let _ = std::fs::remove_dir_all(&home);
    done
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

/// Like `with_weir`, for another build of the broker, with `target/<home>` as its directory.
pub(crate) fn with_program(
    weir: &std::path::Path,
    home: &str,
    args: &[&str],
    body: impl FnOnce(&str, u32, &std::path::Path) -> Done,
) -> Done {
    let data = top().join("target").join(home).join("data");
    let data = ["--data-dir", data.to_str().ok_or("the checkout's name is no text")?];
    with_server(weir, home, &[&WEIR_ARGS[..], args, &data].concat(), body)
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
