//! Signals and resource usage (CPU time, memory, descriptors) of this process and others.
#![allow(unsafe_code)]

use crate::descriptor::Descriptor;
use crate::op::Op;
use crate::submit::submit_on;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// Lets a task wait for SIGINT, SIGTERM and SIGHUP (a closed terminal). SIGUSR1 and SIGUSR2, which
/// log rotation may send, are ignored.
pub struct StopSignals {
    descriptor: Arc<Descriptor>,
}

/// What `StopSignals` received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT or SIGTERM.
    Stop,
    /// SIGHUP.
    HangUp,
}

impl StopSignals {
    /// Blocks the signals on this thread and on the threads that it starts later, and listens for
    /// them. Call this before starting any thread.
    ///
    /// # Errors
    /// As signalfd(2).
    pub fn listen() -> io::Result<Self> {
        Self::listen_to(false)
    }

    /// Like `listen`, for a program that reloads on SIGHUP. It receives that signal even under
    /// nohup(1).
    ///
    /// # Errors
    /// As signalfd(2).
    pub fn listen_with_reload() -> io::Result<Self> {
        Self::listen_to(true)
    }

    fn listen_to(every_hang_up: bool) -> io::Result<Self> {
        // SAFETY: all zeroes is valid for both C structures, and `sigemptyset` initializes `set`
        // before it is used. Every pointer refers to one of these locals or is a null that the call
        // permits, and no handler function is installed.
        let fd = unsafe {
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&raw mut set);
            libc::sigaddset(&raw mut set, libc::SIGINT);
            libc::sigaddset(&raw mut set, libc::SIGTERM);
            // Under nohup(1), SIGHUP is ignored and must not arrive through the descriptor either.
            let mut hang_up: libc::sigaction = std::mem::zeroed();
            libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut hang_up);
            if every_hang_up || hang_up.sa_sigaction != libc::SIG_IGN {
                libc::sigaddset(&raw mut set, libc::SIGHUP);
            }
            libc::signal(libc::SIGUSR1, libc::SIG_IGN);
            libc::signal(libc::SIGUSR2, libc::SIG_IGN);
            libc::pthread_sigmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
            libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)
        };
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is new, so nothing else owns it.
        Ok(Self { descriptor: unsafe { Descriptor::own(fd) } })
    }

    /// Waits for the next signal.
    pub async fn wait(&self) {
        self.next().await;
    }

    /// Waits for the next signal and returns its kind.
    pub async fn next(&self) -> Signal {
        let mut info = [0u8; size_of::<libc::signalfd_siginfo>()];
        let fd = self.descriptor.raw();
        loop {
            submit_on(Some(&self.descriptor), Op::Readable { fd }).await;
            // SAFETY: the pointer and length describe `info`, which has room for one
            // `signalfd_siginfo`. `self` keeps the descriptor open.
            let read = unsafe { libc::read(fd, info.as_mut_ptr().cast(), info.len()) };
            if read > 0 {
                // The signal's number is the first field.
                let is_hang_up = info.starts_with(&libc::SIGHUP.to_ne_bytes());
                return if is_hang_up { Signal::HangUp } else { Signal::Stop };
            }
        }
    }
}

/// The host name of this machine, if one is set.
#[must_use]
pub fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty() && name != "(none)")
}

/// Asks a process to stop (SIGTERM).
pub fn terminate(pid: u32) {
    signal(pid, libc::SIGTERM);
}

/// Kills a process (SIGKILL).
pub fn kill(pid: u32) {
    signal(pid, libc::SIGKILL);
}

/// Suspends a process (SIGSTOP).
pub fn pause(pid: u32) {
    signal(pid, libc::SIGSTOP);
}

/// Resumes a suspended process (SIGCONT).
pub fn resume(pid: u32) {
    signal(pid, libc::SIGCONT);
}

fn signal(pid: u32, number: libc::c_int) {
    // SAFETY: the call takes only integers and accesses no memory of this process.
    unsafe { libc::kill(pid as libc::pid_t, number) };
}

/// Makes the kernel kill this process when its parent dies, so that it is not left running.
pub fn die_with_parent() {
    // SAFETY: this `prctl` option takes only an integer and accesses no memory of this process.
    unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
}

/// Makes the timers of this thread fire on time instead of up to 50 microseconds late.
pub fn precise_timers() {
    // SAFETY: this `prctl` option takes only an integer and accesses no memory of this process.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1) };
}

/// The resources that a process has used so far, according to /proc.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// CPU time in user mode, in seconds.
    pub user_s: f64,
    /// CPU time in the kernel, in seconds.
    pub system_s: f64,
    /// Peak resident memory, in bytes.
    pub resident_peak_bytes: u64,
    /// Resident memory now, in bytes.
    pub resident_bytes: u64,
    /// Bytes that the process has written to storage, or 0 if /proc does not report them.
    pub disk_write_bytes: u64,
}

/// The resource usage of a process, or `None` if it has exited.
#[must_use]
pub fn usage(pid: u32) -> Option<Usage> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    // SAFETY: `sysconf` takes and returns only integers.
    let ticks = unsafe { libc::sysconf(libc::_SC_CLK_TCK) } as f64;
    let seconds = |index: usize| fields.get(index)?.parse::<f64>().ok().map(|t| t / ticks);
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let io = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let number = |text: &str, name: &str| -> u64 {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|l| l.split_whitespace().next()?.parse().ok()).unwrap_or(0)
    };
    // `schedstat` counts nanoseconds where `stat` counts ticks of 10 ms, but only per thread.
    Some(Usage {
        user_s: seconds(11)?,
        system_s: seconds(12)?,
        resident_peak_bytes: number(&status, "VmHWM:") * 1024,
        resident_bytes: number(&status, "VmRSS:") * 1024,
        disk_write_bytes: number(&io, "write_bytes:"),
    })
}

/// Whether a process owns the TCP socket with this local IPv4 address.
#[must_use]
pub fn has_socket(pid: u32, address: SocketAddr) -> bool {
    let SocketAddr::V4(address) = address else { return false };
    let (ip, port) = (u32::from_ne_bytes(address.ip().octets()), address.port());
    let wanted = format!("{ip:08X}:{port:04X}");
    let table = std::fs::read_to_string(format!("/proc/{pid}/net/tcp")).unwrap_or_default();
    let mut lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let line = lines.find(|fields| fields.get(1).is_some_and(|own| *own == wanted));
    let Some(inode) = line.and_then(|fields| fields.get(9).copied()) else { return false };
    let socket = format!("socket:[{inode}]");
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files
        .filter_map(|file| std::fs::read_link(file.path()).ok())
        .any(|to| to.as_os_str() == &*socket)
}

/// The steal time and the total CPU time since boot, in ticks summed over all CPUs.
#[must_use]
pub fn stolen_ticks() -> (u64, u64) {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks: Vec<u64> = stat
        .lines()
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .skip(1)
        .filter_map(|field| field.parse().ok())
        .collect();
    (ticks.get(7).copied().unwrap_or(0), ticks.iter().take(8).sum())
}

/// The number of open descriptors of this process and its limit, or `None` if they are unavailable.
#[must_use]
pub fn open_files() -> Option<(u64, u64)> {
    // Since Linux 6.2, the size of the directory is the count. A listing itself uses a descriptor.
    let open = match std::fs::metadata("/proc/self/fd").ok()?.len() {
        0 => std::fs::read_dir("/proc/self/fd").ok()?.skip(1).count() as u64,
        count => count,
    };
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a valid `rlimit`, which the call only writes.
    let result = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) };
    (result == 0).then_some((open, limit.rlim_cur))
}

/// The size beyond which a write of this process to a file fails.
#[must_use]
pub fn file_size_limit() -> u64 {
    let mut limit = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: 0 };
    // SAFETY: `limit` is a valid `rlimit`, which the call only writes.
    unsafe { libc::getrlimit(libc::RLIMIT_FSIZE, &raw mut limit) };
    limit.rlim_cur
}

/// Whether this process runs in a container, that is, outside the initial PID namespace.
#[must_use]
pub fn is_contained() -> bool {
    // The inode number of the initial PID namespace (PROC_PID_INIT_INO).
    const FIRST: &str = "pid:[4026531836]";
    std::fs::read_link("/proc/self/ns/pid").map_or(true, |link| link.as_os_str() != FIRST)
}

/// Makes the allocator return every freed block of 64 KiB or more to the kernel. By default glibc
/// keeps such blocks, which under load costs tens of megabytes that no budget accounts for.
pub fn return_freed_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt takes two integers and locks the allocator itself.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 64 * 1024);
    }
}

/// Returns the free pages of the heap to the kernel. glibc keeps those below the last block in use.
/// The call locks each of the allocator's arenas in turn, so use it only after much was freed.
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim takes an integer and locks the allocator itself.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Raises the soft limit on open files to the hard limit. Returns the limit now in effect.
#[must_use]
pub fn raise_open_files() -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` and `wanted` are valid `rlimit` values, and the calls access no other memory.
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit);
        let wanted = libc::rlimit { rlim_cur: limit.rlim_max, rlim_max: limit.rlim_max };
        if libc::setrlimit(libc::RLIMIT_NOFILE, &raw const wanted) == 0 {
            limit.rlim_cur = limit.rlim_max;
        }
    }
    limit.rlim_cur
}
