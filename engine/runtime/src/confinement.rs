//! Limits the memory and the CPU time of this process, which `child::Child` has started.
#![allow(unsafe_code)]

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// The exit code after a failed allocation or a stack overflow.
pub(crate) const OUT_OF_MEMORY: i32 = 99;
const PANICKED: i32 = 101;

extern "C" fn exit_out_of_memory(_: libc::c_int) {
    // SAFETY: `_exit` takes only an integer and may be called in a signal handler.
    unsafe { libc::_exit(OUT_OF_MEMORY) }
}

/// Limits the heap of this process, and returns its blocking connection to the parent.
///
/// # Errors
/// As setrlimit(2) and dup(2).
pub fn enter(heap_bytes: usize) -> io::Result<UnixStream> {
    // With this hook, only a lack of memory aborts the process.
    std::panic::set_hook(Box::new(|_| std::process::exit(PANICKED)));
    // SAFETY: all zeroes is valid for both C structures, and every pointer refers to one of these
    // locals or is a null that the call permits. The handler only exits.
    let result = unsafe {
        // The handler avoids a core dump. A process inherits blocked and ignored signals.
        libc::signal(libc::SIGABRT, exit_out_of_memory as *const () as libc::sighandler_t);
        libc::signal(libc::SIGPROF, libc::SIG_DFL);
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
        let mut limit: libc::rlimit = std::mem::zeroed();
        libc::getrlimit(libc::RLIMIT_DATA, &raw mut limit);
        limit.rlim_cur = limit.rlim_cur.min(heap_bytes as libc::rlim_t);
        libc::setrlimit(libc::RLIMIT_DATA, &raw const limit)
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Makes the kernel end this process after `time` more of CPU time. This replaces the previous
/// limit, and zero removes it.
///
/// # Errors
/// As setitimer(2).
pub fn limit_cpu(time: Duration) -> io::Result<()> {
    let timer = libc::itimerval {
        it_interval: libc::timeval { tv_sec: 0, tv_usec: 0 },
        it_value: libc::timeval { tv_sec: time.as_secs() as _, tv_usec: time.subsec_micros() as _ },
    };
    // SAFETY: the call only reads `timer`, and permits a null for the previous value.
    match unsafe { libc::setitimer(libc::ITIMER_PROF, &raw const timer, std::ptr::null_mut()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Records one byte of progress, which the parent can read even after this process has ended. It
/// does not wake the parent, so at most 4,096 bytes may be unread.
///
/// # Errors
/// The parent has exited.
pub fn record_progress(step: u8) -> io::Result<()> {
    let mut pipe = io::stdout().lock();
    pipe.write_all(&[step])?;
    pipe.flush()
}
