//! Starts named threads, optionally pinned to a CPU, and reads the CPU and memory limits of the
//! process.
#![allow(clippy::disallowed_methods)]
#![allow(unsafe_code)]

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// What the operator can do when no thread can be started.
pub const THREAD_LIMIT_REMEDY: &str = "raise the limit on threads (`ulimit -u`, Docker's \
                                       --pids-limit, systemd's TasksMax)";

/// The CPUs that the process was allowed before it pinned its first thread.
static UNPINNED: OnceLock<Vec<usize>> = OnceLock::new();
static ON_SHORTAGE: OnceLock<fn()> = OnceLock::new();

thread_local! {
    /// Whether a simulated runtime is running on this thread. It changes with the current runtime.
    pub(crate) static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Starts a thread with this name. Pinning to `cpu` is best effort: a container may forbid it.
/// Without a `cpu` the thread may use all CPUs of the process, also if the calling thread is
/// pinned.
///
/// # Errors
/// A limit on threads or memory is reached. The text names the remedy.
///
/// # Panics
/// Under simulation, because the new thread would use the real clock, disks and network.
/// `threads::Threads` starts simulated threads.
pub fn spawn<T: Send + 'static>(
    name: &str,
    cpu: Option<usize>,
    body: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    assert!(!IS_SIMULATED.get(), "a simulation attempted to start the real thread {name:?}");
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        match cpu {
            Some(cpu) => pin_current(cpu),
            None => UNPINNED.get().into_iter().for_each(|cpus| set_affinity(cpus)),
        }
        body()
    });
    spawned.map_err(|error| io::Error::new(error.kind(), format!("{error}; {THREAD_LIMIT_REMEDY}")))
}

/// Registers a function that is called once, when a file operation first gets no worker thread.
pub fn on_shortage(report: fn()) {
    let _ = ON_SHORTAGE.set(report);
}

/// Whether a file operation got no worker thread and the callback in `ON_SHORTAGE` has not been
/// called yet.
static IS_SHORTAGE_DUE: AtomicBool = AtomicBool::new(false);

/// Records, once per process, that a file operation got no worker thread. The I/O back end calls
/// this while it is borrowed, so the callback that `on_shortage` registered runs later, in
/// `deliver_shortage`.
pub(crate) fn report_shortage() {
    static REPORTED: AtomicBool = AtomicBool::new(false);
    if !REPORTED.swap(true, Ordering::Relaxed) {
        IS_SHORTAGE_DUE.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn deliver_shortage() {
    if IS_SHORTAGE_DUE.load(Ordering::Relaxed)
        && IS_SHORTAGE_DUE.swap(false, Ordering::Relaxed)
        && let Some(report) = ON_SHORTAGE.get()
    {
        report();
    }
}

/// Blocks this thread. This is meant for program exit, when no event loop runs anymore.
#[allow(clippy::disallowed_methods)]
pub fn pause(duration: std::time::Duration) {
    std::thread::sleep(duration);
}

/// CPUs this process may run on, in order.
#[must_use]
pub fn cpus() -> Vec<usize> {
    UNPINNED.get().cloned().unwrap_or_else(affinity)
}

/// The number of CPUs that the machine has online, whichever of them this process may use.
#[must_use]
pub fn online_cpus() -> Option<usize> {
    let count = |range: &str| match range.split_once('-') {
        Some((first, last)) => {
            last.parse::<usize>().ok()?.checked_sub(first.parse().ok()?).map(|n| n + 1)
        }
        None => Some(1),
    };
    read(Path::new("/sys/devices/system/cpu/online"))?.trim().split(',').map(count).sum()
}

/// The physical memory of the machine in bytes.
#[must_use]
pub fn machine_memory() -> Option<usize> {
    meminfo_bytes(&read(Path::new("/proc/meminfo"))?, "MemTotal:")
}

/// The memory that the machine could still give to its processes without swapping, and its physical
/// memory, in bytes. A simulated machine has neither.
#[must_use]
pub fn available_memory() -> Option<(usize, usize)> {
    if IS_SIMULATED.get() {
        return None;
    }
    let info = read(Path::new("/proc/meminfo"))?;
    meminfo_bytes(&info, "MemAvailable:").zip(meminfo_bytes(&info, "MemTotal:"))
}

fn meminfo_bytes(info: &str, name: &str) -> Option<usize> {
    let value = info.lines().find_map(|line| line.strip_prefix(name))?;
    value.trim().strip_suffix(" kB")?.parse::<usize>().ok()?.checked_mul(1024)
}

/// The CPUs that the calling thread may run on.
fn affinity() -> Vec<usize> {
    // SAFETY: `cpu_set_t` is a plain C structure, for which all zeroes is a valid value.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: `set` is valid for the call to write, and the size passed is its size.
    let failed = unsafe { libc::sched_getaffinity(0, size_of_val(&set), &raw mut set) };
    if failed != 0 {
        return (0..std::thread::available_parallelism().map_or(1, usize::from)).collect();
    }
    // SAFETY: the closure is called only with indexes below CPU_SETSIZE.
    let is_set = |cpu: &usize| unsafe { libc::CPU_ISSET(*cpu, &set) };
    (0..libc::CPU_SETSIZE as usize).filter(is_set).collect()
}

/// The lowest CPU quota (`cpu.max`) of this process's cgroup and its ancestors, rounded up to whole
/// CPUs. Returns `None` if there is no quota.
#[must_use]
pub fn cpu_quota() -> Option<usize> {
    cpu_quota_by(&read)
}

/// The memory limit of this process's cgroups in bytes, which also covers tmpfs files. Returns
/// `None` if there is no limit.
#[must_use]
pub fn memory_limit() -> Option<usize> {
    memory_limit_by(&read)
}

type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

fn read(file: &Path) -> Option<String> {
    std::fs::read_to_string(file).ok()
}

fn cpu_quota_by(read: Read<'_>) -> Option<usize> {
    lowest_limit(read, "cpu", |read_file| {
        let of_version_1 = || {
            Some(format!(
                "{} {}",
                read_file("cpu.cfs_quota_us")?.trim(),
                read_file("cpu.cfs_period_us")?
            ))
        };
        quota_of(&read_file("cpu.max").or_else(of_version_1)?)
    })
}

fn memory_limit_by(read: Read<'_>) -> Option<usize> {
    lowest_limit(read, "memory", |read_file| {
        // Above `memory.high`, the kernel stalls the process instead of killing it.
        let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        let limits = files.into_iter().filter_map(|file| read_file(file)?.trim().parse().ok());
        // Cgroup v1 represents "no limit" as a huge number.
        limits.filter(|bytes| *bytes < isize::MAX as usize / 2).min()
    })
}

/// The lowest value of `limit_of` over the process's cgroup and its ancestors. In cgroup v1, each
/// controller has a separate hierarchy; see cgroups(7).
fn lowest_limit(
    read: Read<'_>,
    controller: &str,
    limit_of: impl Fn(&dyn Fn(&str) -> Option<String>) -> Option<usize>,
) -> Option<usize> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let least_of = |line: &str| {
        let (controllers, own) = line.split_once(':')?.1.split_once(':')?;
        let tree = controllers.split(',').find(|one| one.is_empty() || *one == controller)?;
        let top = Path::new("/sys/fs/cgroup").join(tree);
        let group = top.join(own.trim_start_matches('/'));
        let above = group.ancestors().take_while(|group| group.starts_with(&top));
        above.filter_map(|group| limit_of(&|file| read(&group.join(file)))).min()
    };
    groups.lines().filter_map(least_of).min()
}

fn quota_of(text: &str) -> Option<usize> {
    let (quota_us, period_us) = text.trim().split_once(' ')?;
    let (quota_us, period_us): (u64, u64) = (quota_us.parse().ok()?, period_us.parse().ok()?);
    (period_us > 0).then(|| (quota_us.div_ceil(period_us) as usize).max(1))
}

/// Pins the calling thread to `cpu`, ignoring failure.
pub fn pin_current(cpu: usize) {
    UNPINNED.get_or_init(affinity);
    set_affinity(&[cpu]);
}

fn set_affinity(cpus: &[usize]) {
    // SAFETY: `cpu_set_t` is a plain C structure, for which all zeroes is a valid value.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for cpu in cpus.iter().filter(|cpu| **cpu < libc::CPU_SETSIZE as usize) {
        // SAFETY: the index is below CPU_SETSIZE.
        unsafe { libc::CPU_SET(*cpu, &mut set) };
    }
    // SAFETY: the call only reads `set`, whose size is given. It refuses an empty set.
    unsafe { libc::sched_setaffinity(0, size_of_val(&set), &raw const set) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_applies_in_cgroup_v1_and_v2() {
        let limits = |groups: &str, files: &[(&str, &str)]| {
            let read = |path: &Path| match path.strip_prefix("/sys/fs/cgroup") {
                Ok(path) => files
                    .iter()
                    .find(|file| Path::new(file.0) == path)
                    .map(|file| format!("{}\n", file.1)),
                Err(_) => Some(groups.to_owned()),
            };
            (cpu_quota_by(&read), memory_limit_by(&read))
        };
        let files =
            [("a/b/memory.max", "max"), ("a/memory.max", "500"), ("a/b/cpu.max", "300 100")];
        assert_eq!(limits("0::/a/b\n", &files), (Some(3), Some(500)));
        for (high, expected) in [("max", 500), ("400", 400), ("600", 500)] {
            for file in ["a/memory.high", "a/b/memory.high"] {
                let files = [&files[..], &[(file, high)]].concat();
                assert_eq!(limits("0::/a/b\n", &files).1, Some(expected));
            }
        }
        let groups = "4:memory:/a\n3:cpu,cpuacct:/a\n2:cpuset:/b\n0::/\n";
        let none = [
            ("memory/a/memory.limit_in_bytes", "9223372036854771712"),
            ("cpu/a/cpu.cfs_quota_us", "-1"),
            ("cpu/a/cpu.cfs_period_us", "100"),
        ];
        assert_eq!(limits(groups, &none), (None, None));
        // A container sees its own cgroup as the root.
        let top = [
            ("memory/memory.limit_in_bytes", "700"),
            ("cpu/cpu.cfs_quota_us", "150"),
            ("cpu/cpu.cfs_period_us", "100"),
        ];
        assert_eq!(limits(groups, &[none, top].concat()), (Some(2), Some(700)));
    }

    #[test]
    fn a_thread_does_not_inherit_the_pinning_of_the_thread_that_starts_it() {
        let all = cpus();
        let pinned = spawn("pinned", Some(all[0]), || {
            (affinity(), spawn("worker", None, affinity).unwrap().join().unwrap())
        });
        assert_eq!(pinned.unwrap().join().unwrap(), (vec![all[0]], all));
    }

    #[test]
    fn a_quota_is_rounded_up_to_whole_processors() {
        assert_eq!(quota_of("max 100000\n"), None);
        assert_eq!(quota_of("200000 100000\n"), Some(2));
        assert_eq!(quota_of("150000 100000\n"), Some(2));
        assert_eq!(quota_of("1000 100000\n"), Some(1));
        assert_eq!(quota_of("nonsense"), None);
    }
}
