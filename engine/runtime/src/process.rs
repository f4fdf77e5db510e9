//! This process and others: signals, CPU time, memory, descriptors.
#![allow(unsafe_code)]

use crate::descriptor::Descriptor;
use crate::op::Op;
use crate::submit::submit_on;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// SIGINT, SIGTERM and SIGHUP (a terminal that was closed) as something a thread can wait for. SIGUSR1 and SIGUSR2,
/// which log rotation may send, are ignored.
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
    /// Blocks these signals for this thread and those it starts later, and listens for them. Call
    /// before starting threads.
    ///
    /// # Errors
    /// As signalfd(2).
    pub fn listen() -> io::Result<Self> {
        Self::listen_to(false)
    }

    /// As `listen`, for a program that reloads at SIGHUP. It gets that signal under nohup(1), too.
    ///
    /// # Errors
    /// As signalfd(2).
    pub fn listen_with_reload() -> io::Result<Self> {
        Self::listen_to(true)
    }

    fn listen_to(every_hang_up: bool) -> io::Result<Self> {
        // SAFETY: `set` is initialised by sigemptyset before it is used.
        let fd = unsafe {
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&raw mut set);
            libc::sigaddset(&raw mut set, libc::SIGINT);
            libc::sigaddset(&raw mut set, libc::SIGTERM);
            // Who was started by nohup(1) ignores it, and must not hear of it through the descriptor.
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

    /// Waits for the next one.
    pub async fn wait(&self) {
        self.next().await;
    }

    /// Waits for the next one, and returns its kind.
    pub async fn next(&self) -> Signal {
        let mut info = [0u8; size_of::<libc::signalfd_siginfo>()];
        let fd = self.descriptor.raw();
        loop {
            submit_on(Some(&self.descriptor), Op::Readable { fd }).await;
            // SAFETY: the buffer is as long as one siginfo.
            let read = unsafe { libc::read(fd, info.as_mut_ptr().cast(), info.len()) };
            if read > 0 {
                // The signal's number is the first field.
                let is_hang_up = info.starts_with(&libc::SIGHUP.to_ne_bytes());
                return if is_hang_up { Signal::HangUp } else { Signal::Stop };
            }
        }
    }
}

/// This machine's name, if it has one.
#[must_use]
pub fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty() && name != "(none)")
}

/// Asks a process to stop (SIGTERM).
pub fn terminate(pid: u32) {
    signal(pid, libc::SIGTERM);
}

/// Ends a process at once (SIGKILL).
pub fn kill(pid: u32) {
    signal(pid, libc::SIGKILL);
}

/// Makes a process stand still (SIGSTOP).
pub fn pause(pid: u32) {
    signal(pid, libc::SIGSTOP);
}

/// Lets a paused process go on (SIGCONT).
pub fn resume(pid: u32) {
    signal(pid, libc::SIGCONT);
}

fn signal(pid: u32, number: libc::c_int) {
    // SAFETY: a plain system call.
    unsafe { libc::kill(pid as libc::pid_t, number) };
}

/// Makes the kernel end this process when its parent dies, so that no child is left behind.
pub fn die_with_parent() {
    // SAFETY: a plain system call.
    unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
}

/// Lets timers of this thread fire on time instead of up to 50 microseconds late.
pub fn precise_timers() {
    // SAFETY: a plain system call.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1) };
}

/// What a process used so far, from /proc.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// CPU time in user mode, in seconds.
    pub user_s: f64,
    /// CPU time in the kernel, in seconds.
    pub system_s: f64,
    /// Largest resident memory so far, in bytes.
    pub resident_peak_bytes: u64,
    /// Resident memory now, in bytes.
    pub resident_bytes: u64,
    /// Bytes its writes sent towards the disks (0 where /proc does not tell).
    pub disk_write_bytes: u64,
}

/// Usage of a process; `None` when it is gone.
#[must_use]
pub fn usage(pid: u32) -> Option<Usage> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    // SAFETY: a plain library call.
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

/// Whether a process has the TCP socket whose own end is at this address of IPv4.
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

/// The share of CPU time the hypervisor kept from this machine since boot, as (stolen, total) in
/// ticks over all CPUs.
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

/// Files and connections that this process has open, and as many as it may have; `None` where /proc does not tell.
#[must_use]
pub fn open_files() -> Option<(u64, u64)> {
    let open = std::fs::read_dir("/proc/self/fd").ok()?.count() as u64;
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a valid place, which the call only writes.
    let told = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) };
    // One is open to list them.
    (told == 0).then_some((open.saturating_sub(1), limit.rlim_cur))
}

/// Whether it runs in a container: its processes are not those that the machine began with.
#[must_use]
pub fn is_contained() -> bool {
    // The kernel's number of the first namespace (PROC_PID_INIT_INO).
    const FIRST: &str = "pid:[4026531836]";
    std::fs::read_link("/proc/self/ns/pid").map_or(true, |link| link.as_os_str() != FIRST)
}

/// Makes the allocator return every freed block of 64 KiB or more to the kernel. By default glibc keeps such blocks,
/// which under load costs tens of megabytes that no budget accounts for.
pub fn return_freed_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt takes two integers and locks the allocator itself.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 64 * 1024);
    }
}

/// Raises the limit of open files as far as allowed; returns the limit now in force.
#[must_use]
pub fn raise_open_files() -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a valid place; the calls only read and write it.
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit);
        let wanted = libc::rlimit { rlim_cur: limit.rlim_max, rlim_max: limit.rlim_max };
        if libc::setrlimit(libc::RLIMIT_NOFILE, &raw const wanted) == 0 {
            limit.rlim_cur = limit.rlim_max;
        }
    }
    limit.rlim_cur
}
