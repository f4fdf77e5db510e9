//! The part of `/metrics` that every role has: the process, readiness, disks and the controller.

use crate::observe::metrics::{label, put_header, put_metric};
use crate::server::controller_metrics;
use crate::server::monitor::status::Status;
use config::Config;
use runtime::watch;
use std::fmt::Write as _;
use std::path::Path;

pub(super) fn put(status: &Status, out: &mut String) {
    let (version, io) = (env!("CARGO_PKG_VERSION"), runtime::io_backend::selected().name());
    put_header(out, "weir_build_info");
    let _ = writeln!(out, "weir_build_info{{version=\"{version}\",io=\"{io}\"}} 1");
    put_metric(out, "weir_ready", u8::from(status.check_ready().is_ok()));
    if let Some(node) = status.broker.get() {
        put_identity(&node.config, out);
        put_space(node.dirs.iter().map(|dir| &*dir.path), out);
    }
    if let Some((config, handle)) = status.controller_only.get() {
        put_identity(config, out);
        put_space(config.controller.iter().map(|controller| &*controller.dir), out);
        controller_metrics::put_security(config, handle, out);
    }
    put_controller(status, out);
    put_event_loops(out);
    put_process(status, out);
}

fn put_identity(config: &Config, out: &mut String) {
    let roles = match (&config.member, &config.controller) {
        (None, None) => "standalone",
        (Some(_), None) => "broker",
        (None, Some(_)) => "controller",
        (Some(_), Some(_)) => "broker,controller",
    };
    put_header(out, "weir_node_info");
    let _ = writeln!(out, "weir_node_info{{node_id=\"{}\",roles=\"{roles}\"}} 1", config.node_id);
}

fn put_space<'a>(dirs: impl Iterator<Item = &'a Path>, out: &mut String) {
    let space = |dir: &Path| Some((label(&dir.to_string_lossy()), runtime::fs::space(dir).ok()?));
    let spaces: Vec<_> = dirs.filter_map(space).collect();
    for (name, is_free) in
        [("weir_directory_total_bytes", false), ("weir_directory_free_bytes", true)]
    {
        put_header(out, name);
        for (dir, (total, free)) in &spaces {
            let _ = writeln!(out, "{name}{{dir=\"{dir}\"}} {}", if is_free { free } else { total });
        }
    }
}

/// A standalone broker is its own active controller.
fn put_controller(status: &Status, out: &mut String) {
    let (broker, controller) = (status.broker.get(), status.controller());
    let is_standalone = broker.is_some_and(|node| !node.is_in_cluster());
    let is_active = is_standalone || controller.is_some_and(quorum::Handle::is_active);
    let is_known = match controller {
        Some(handle) => handle.leader_id().is_some(),
        None => broker.is_some_and(|node| {
            is_standalone || node.broker_epoch() >= 0 && !status.is_stale(node)
        }),
    };
    put_metric(out, "weir_controller_active", u8::from(is_active));
    put_metric(out, "weir_controller_known", u8::from(is_known));
    if let Some(handle) = controller {
        controller_metrics::put(handle, out);
    }
}

fn put_event_loops(out: &mut String) {
    let io = runtime::process_io_counters();
    for (name, count) in [
        ("weir_io_submissions_total", io.submissions),
        ("weir_io_enters_total", io.enters),
        ("weir_io_writes_total", io.writes),
        ("weir_io_written_bytes_total", io.written_bytes),
        ("weir_io_syncs_total", io.syncs),
        ("weir_io_read_bytes_total", io.read_bytes),
        ("weir_io_spliced_bytes_total", io.spliced_bytes),
    ] {
        put_metric(out, name, count);
    }
    let name = "weir_long_turns_total";
    put_header(out, name);
    for (length_ms, count) in watch::LENGTHS_MS.iter().zip(watch::long_turns()) {
        let _ = writeln!(out, "{name}{{over_ms=\"{length_ms}\"}} {count}");
    }
}

fn put_process(status: &Status, out: &mut String) {
    put_metric(out, "process_start_time_seconds", status.started_unix_ms as f64 / 1000.0);
    if let Some((open, max)) = runtime::process::open_files() {
        put_metric(out, "process_open_fds", open);
        put_metric(out, "process_max_fds", max);
    }
    if let Some(usage) = runtime::process::usage(std::process::id()) {
        put_metric(out, "process_cpu_seconds_total", usage.user_s + usage.system_s);
        put_metric(out, "process_resident_memory_bytes", usage.resident_bytes);
    }
}
