//! Explains why a process cannot use io_uring, and what the operator can do about it.
#![allow(unsafe_code)]

use std::sync::OnceLock;
use std::{fmt, io};

const SYSCTL: &str = "/proc/sys/kernel/io_uring_disabled";

/// The reason why io_uring could not be set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UringDenial {
    /// A seccomp filter denies the io_uring system calls.
    Seccomp,
    /// The sysctl `kernel.io_uring_disabled` denies the use of io_uring.
    Sysctl,
    /// The kernel is older than 6.1, or was built without io_uring.
    OldKernel,
    /// `io_uring_setup` returned ENOSYS under a seccomp filter, so either the kernel has no
    /// io_uring or the filter denies it.
    SeccompOrOldKernel,
    /// A ring would exceed the limit on locked memory.
    LockedMemory,
    /// A security module or a sandbox returned this errno.
    Other(i32),
}

impl UringDenial {
    /// Classifies the errno of a failed setup on this machine.
    pub(crate) fn of(errno: i32) -> Self {
        let sysctl = std::fs::read_to_string(SYSCTL).ok().and_then(|text| text.trim().parse().ok());
        Self::classify(errno, has_seccomp_filter(), sysctl)
    }

    /// Determines why io_uring is denied from the errno of its setup, whether a seccomp filter is
    /// active, and the value of the sysctl `kernel.io_uring_disabled`. That sysctl exists only in
    /// kernels that have io_uring.
    fn classify(errno: i32, has_filter: bool, sysctl: Option<u8>) -> Self {
        match (errno, has_filter, sysctl) {
            (libc::EPERM, _, Some(1..)) => Self::Sysctl,
            (libc::EPERM | libc::EACCES, true, _) | (libc::ENOSYS, true, Some(_)) => Self::Seccomp,
            (libc::ENOSYS, true, None) => Self::SeccompOrOldKernel,
            (libc::ENOSYS | libc::EINVAL, ..) => Self::OldKernel,
            (libc::ENOMEM, ..) => Self::LockedMemory,
            _ => Self::Other(errno),
        }
    }

    /// The action that the operator must take to make io_uring available.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Seccomp | Self::SeccompOrOldKernel => {
                "allow io_uring_setup, io_uring_enter and io_uring_register in the seccomp profile"
            }
            Self::Sysctl => "set the sysctl kernel.io_uring_disabled=0",
            Self::OldKernel => "use Linux 6.1 or newer with CONFIG_IO_URING",
            Self::LockedMemory => {
                "raise the limit with `ulimit -l 65536` (systemd: LimitMEMLOCK=64M)"
            }
            Self::Other(_) => "allow io_uring in the SELinux, AppArmor or sandbox policy",
        }
    }
}

impl fmt::Display for UringDenial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Seccomp => "a seccomp filter denies io_uring",
            Self::Sysctl => "the sysctl kernel.io_uring_disabled denies io_uring",
            Self::OldKernel => {
                "the kernel is too old for Weir's use of io_uring, or lacks io_uring"
            }
            Self::SeccompOrOldKernel => "a seccomp filter denies io_uring, or the kernel lacks it",
            Self::LockedMemory => "the limit on locked memory is too low for io_uring",
            Self::Other(errno) => {
                return write!(f, "io_uring is denied: {}", io::Error::from_raw_os_error(*errno));
            }
        })
    }
}

fn has_seccomp_filter() -> bool {
    // SAFETY: the request takes no further arguments and only returns the mode.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP) == libc::SECCOMP_MODE_FILTER as i32 }
}

/// Whether a seccomp filter would kill this process for using io_uring, as systemd's
/// `SystemCallFilter=` does by default, or would let it create a ring that it cannot enter. A child
/// process tries the three system calls, once.
pub(crate) fn filter_breaks_rings() -> bool {
    static BREAKS: OnceLock<bool> = OnceLock::new();
    has_seccomp_filter() && *BREAKS.get_or_init(|| fails_in_child(ring_cannot_be_entered))
}

fn ring_cannot_be_entered() -> bool {
    // The size of `struct io_uring_params`.
    let mut params = [0u64; 15];
    // SAFETY: `params` is zeroed and large enough; the other calls take no memory.
    unsafe {
        let ring = libc::syscall(libc::SYS_io_uring_setup, 1, params.as_mut_ptr());
        if ring < 0 {
            return false;
        }
        libc::syscall(libc::SYS_io_uring_register, ring, 1, 0usize, 0);
        libc::syscall(libc::SYS_io_uring_enter, ring, 0, 0, 0, 0usize, 0usize) < 0
    }
}

/// Runs `fails` in a forked child process, and returns whether it returned true or the child was
/// killed. `fails` may make only raw system calls.
fn fails_in_child(fails: fn() -> bool) -> bool {
    // SAFETY: the child makes only raw system calls on its own stack, and then exits.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: both calls take only numbers.
        unsafe {
            libc::prctl(libc::PR_SET_DUMPABLE, 0);
            libc::_exit(i32::from(fails()));
        }
    }
    let mut status = 0;
    // SAFETY: `status` is a valid place for the result.
    let wait = || unsafe { libc::waitpid(child, &raw mut status, 0) } as isize;
    child > 0 && crate::op::retrying(wait) == child && status != 0
}

#[cfg(test)]
mod tests {
    use super::UringDenial::{self, *};

    #[test]
    fn io_uring_denial_cause_is_derived_from_errno_seccomp_filter_and_sysctl() {
        for (environment, errno, has_filter, sysctl, cause) in [
            ("Docker", libc::EPERM, true, Some(0), Seccomp),
            ("Docker on Linux 6.1", libc::EPERM, true, None, Seccomp),
            ("Podman", libc::ENOSYS, true, Some(0), Seccomp),
            ("Podman on Linux 6.1", libc::ENOSYS, true, None, SeccompOrOldKernel),
            ("RHEL 9.3", libc::EPERM, false, Some(2), Sysctl),
            ("one group only", libc::EPERM, false, Some(1), Sysctl),
            ("RHEL 9.0", libc::ENOSYS, false, None, OldKernel),
            ("Linux 5.15", libc::EINVAL, false, None, OldKernel),
            ("ulimit -l 64", libc::ENOMEM, true, Some(0), LockedMemory),
            ("SELinux", libc::EACCES, false, Some(0), Other(libc::EACCES)),
        ] {
            assert_eq!(UringDenial::classify(errno, has_filter, sysctl), cause, "{environment}");
        }
    }
}
