//! Checks the I/O back end, CPUs, memory, the limits on files and shared memory.

use super::check::{Check, Findings, Status, count, size};
use super::{directories, procfs};
use broker::server::{HostPlan, access};
use config::{Config, TailShared};
use runtime::RuntimeError;
use runtime::io_backend::IoChoice;
use runtime::volume::Volume;

const TAIL: &str = "shared-memory";

pub(super) fn check(config: &Config, findings: &Findings) {
    findings.add(io_backend(config.io));
    let plan = match HostPlan::of(config) {
        Ok(plan) => plan,
        Err(why) => {
            return findings.add(Check::of_message(
                Status::Fail,
                "memory",
                &why,
                "raise the limit",
            ));
        }
    };
    findings.add(cpus(&plan));
    findings.add(open_files(&plan));
    if let Err(why) = access::check_file_size(config) {
        findings.add(Check::of_message(Status::Fail, "file-size", &why, "remove the limit"));
    }
    if config.is_broker() {
        findings.add(memory(&plan));
        for warning in &plan.warnings {
            findings.add(Check::of_message(Status::Warn, "sizing", warning, "lower the setting"));
        }
        findings.add(shared_memory(config, &plan));
    }
}

/// Returns a failure if the limits do not admit the node's threads. A running node has them, and
/// would share the limits with a second set.
pub(super) fn threads(config: &Config) -> Option<Check> {
    if directories::all(config).iter().any(|dir| directories::running_node(dir).is_some()) {
        return None;
    }
    let why = HostPlan::of(config).ok()?.try_threads(config).err()?;
    Some(Check::of_message(Status::Fail, "threads", &why, "raise the limit"))
}

fn io_backend(choice: IoChoice) -> Check {
    if choice == IoChoice::Epoll {
        return Check::ok("io", "epoll, as weir.io requests");
    }
    match runtime::check_uring() {
        Ok(()) => Check::ok("io", "io_uring"),
        Err(RuntimeError::UringDenied(denial)) if choice == IoChoice::Auto => Check::warn(
            "io",
            format!("epoll, because {denial}"),
            &format!("to use io_uring, {}", denial.remedy()),
        ),
        Err(RuntimeError::UringDenied(denial)) => Check::fail(
            "io",
            format!("weir.io=uring, but {denial}"),
            &format!("{}, or set weir.io=auto", denial.remedy()),
        ),
        Err(error) => {
            Check::of_message(Status::Fail, "io", &error.to_string(), "set weir.io=epoll")
        }
    }
}

fn cpus(plan: &HostPlan) -> Check {
    let quota = plan.cpu_quota.map_or("no quota".to_owned(), |quota| format!("a quota of {quota}"));
    let pinning = if plan.pins_threads { "pinned" } else { "not pinned" };
    let (cpus, shards) = (count(plan.cpus, "CPU"), count(plan.shards, "shard"));
    let value = format!("{cpus}, {quota}, {shards}, {pinning}");
    let usable = plan.cpus.min(plan.cpu_quota.unwrap_or(usize::MAX));
    if plan.shards > usable {
        return Check::warn("cpu", value, &format!("lower weir.shards to {usable}, or remove it"));
    }
    Check::ok("cpu", value)
}

fn memory(plan: &HostPlan) -> Check {
    let (limit, worst) = (size(plan.memory_bytes as u64), size(plan.worst_case_bytes as u64));
    let value = format!("the limit is {limit}, and full caches and budgets take {worst}");
    if plan.worst_case_bytes > plan.memory_bytes {
        let remedy = "raise the limit, or remove the settings of caches and budgets so that they \
                      follow it";
        return Check::warn("memory", value, remedy);
    }
    Check::ok("memory", value)
}

fn open_files(plan: &HostPlan) -> Check {
    let value = format!("the limit is {}", plan.open_files);
    if plan.has_few_open_files() {
        let remedy = "raise it with `ulimit -n 65536` (systemd: LimitNOFILE)";
        return Check::warn("open-files", value, remedy);
    }
    Check::ok("open-files", value)
}

fn shared_memory(config: &Config, plan: &HostPlan) -> Check {
    const REMEDY: &str = "set weir.tail.shared to a writable tmpfs that outlives the broker";
    let slow =
        |why: String| Check::warn(TAIL, format!("{why}, so acks=1 waits for the disk"), REMEDY);
    let Some(dir) = &plan.memory_dir else {
        return match config.tail_shared {
            TailShared::Auto => slow("a container's /dev/shm is not used".to_owned()),
            _ => Check::ok(TAIL, "weir.tail.shared=none, so acks=1 waits for the disk"),
        };
    };
    let name = dir.display();
    if !dir.is_dir() || Volume::of(dir).is_none_or(|volume| volume.writable.is_err()) {
        return slow(format!("{name} is not a writable directory"));
    }
    if let Some(kind) = procfs::file_system(dir).filter(|kind| kind != "tmpfs") {
        return slow(format!("{name} is on {kind} instead of tmpfs"));
    }
    let total = runtime::fs::space(dir).map_or(0, |(total, _)| total.unsigned_abs());
    let needed = plan.tail_cache_bytes as u64;
    let value =
        format!("{name} holds {}, and the tail cache takes up to {}", size(total), size(needed));
    // A tmpfs without a size limit reports a size of 0.
    if (1..needed).contains(&total) {
        return Check::warn(TAIL, value, "enlarge it, or lower weir.tail.cache.bytes");
    }
    Check::ok(TAIL, value)
}
