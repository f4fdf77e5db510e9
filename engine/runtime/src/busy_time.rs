//! Measures how much of its time a thread has work, in a way that costs that thread nothing.
#![allow(clippy::disallowed_methods)]
#![allow(unsafe_code)]

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// The time for which a thread has run or has waited for a CPU. Any thread may read it.
///
/// The event loop cannot measure this itself, because io_uring does most of the work inside the
/// system call in which the thread also sleeps.
pub struct BusyTime {
    cpu_clock: libc::clockid_t,
    /// The thread's `schedstat` file in /proc, which reports how long it has waited for a CPU. It
    /// is `None` if the kernel keeps no scheduler statistics; then only running time counts.
    schedstat: Option<File>,
}

impl BusyTime {
    /// Starts to observe the calling thread.
    #[must_use]
    pub fn of_this_thread() -> Self {
        let mut cpu_clock = 0;
        // SAFETY: the calling thread exists, and `cpu_clock` is a valid place for the result.
        unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut cpu_clock) };
        Self { cpu_clock, schedstat: File::open("/proc/thread-self/schedstat").ok() }
    }

    /// The time for which the observed thread has run or has waited for a CPU so far, or zero once
    /// the thread has ended.
    #[must_use]
    pub fn total(&self) -> Duration {
        self.running() + self.waiting()
    }

    /// The time for which the thread has waited for a CPU.
    #[must_use]
    pub fn waiting(&self) -> Duration {
        Duration::from_nanos(self.waiting_ns().unwrap_or(0))
    }

    /// The time for which the thread has run.
    #[must_use]
    pub fn running(&self) -> Duration {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: `time` is a valid place for the result, and stays zero on failure.
        unsafe { libc::clock_gettime(self.cpu_clock, &raw mut time) };
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    }

    fn waiting_ns(&self) -> Option<u64> {
        let mut line = [0; 96];
        let len = self.schedstat.as_ref()?.read_at(&mut line, 0).ok()?;
        std::str::from_utf8(&line[..len]).ok()?.split(' ').nth(1)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::thread_cpu;

    #[test]
    fn busy_time_read_from_another_thread_includes_the_cpu_time_of_the_observed_thread() {
        let (busy, work) = (BusyTime::of_this_thread(), Duration::from_millis(20));
        let (before, until) = (busy.total(), thread_cpu() + work);
        while thread_cpu() < until {}
        let after = std::thread::scope(|scope| scope.spawn(|| busy.total()).join().unwrap());
        assert!(after - before >= work, "{before:?}, {after:?}");
    }
}
