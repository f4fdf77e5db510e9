//! Seccomp filters against io_uring, as container runtimes and systemd install them.

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

/// The io_uring calls have these numbers on every architecture that the filter library supports.
const SETUP: i64 = 425;
const ENTER: i64 = 426;
const REGISTER: i64 = 427;
/// systemd's `@system-service` lacks this call, too.
const MINCORE: i64 = if cfg!(target_arch = "x86_64") { 27 } else { 232 };

/// A way in which a host denies io_uring.
#[derive(Clone, Copy, Debug)]
pub enum Filter {
    /// Returns EPERM.
    Docker,
    /// Returns ENOSYS.
    Podman,
    /// Kills the process, as `SystemCallFilter=` does by default.
    Systemd,
    /// Allows creating a ring, but not using it.
    EnterDenied,
}

impl Filter {
    /// Every filter.
    pub const ALL: [Self; 4] = [Self::Docker, Self::Podman, Self::Systemd, Self::EnterDenied];

    /// Runs `body` on a thread that has this filter. The processes that it starts inherit it.
    ///
    /// # Panics
    /// The machine cannot install the filter.
    pub fn apply_to<T: Send>(self, body: impl FnOnce() -> T + Send) -> T {
        self.try_apply_to(body).unwrap_or_else(|why| {
            crate::unavailable(format!("no seccomp filter can be installed: {why}"))
        })
    }

    /// As [`Self::apply_to`]. A filter cannot be removed, so the thread ends with `body`.
    ///
    /// # Errors
    /// The machine cannot install the filter.
    ///
    /// # Panics
    /// `body` panics.
    pub fn try_apply_to<T: Send>(
        self,
        body: impl FnOnce() -> T + Send,
    ) -> Result<T, seccompiler::Error> {
        let (calls, action) = match self {
            Self::Docker => (&[SETUP, ENTER, REGISTER][..], SeccompAction::Errno(1)),
            Self::Podman => (&[SETUP, ENTER, REGISTER][..], SeccompAction::Errno(38)),
            Self::Systemd => (&[SETUP, ENTER, REGISTER, MINCORE][..], SeccompAction::KillProcess),
            Self::EnterDenied => (&[ENTER][..], SeccompAction::Errno(1)),
        };
        let rules = calls.iter().map(|call| (*call, Vec::new())).collect();
        let arch = std::env::consts::ARCH.try_into()?;
        let filter = SeccompFilter::new(rules, SeccompAction::Allow, action, arch)?;
        let filtered = || {
            seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?;
            Ok(body())
        };
        std::thread::scope(|scope| scope.spawn(filtered).join().unwrap())
    }
}
