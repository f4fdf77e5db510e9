//! Seccomp filters against io_uring, as container runtimes and systemd install them.

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

const SETUP: i64 = 425;
const ENTER: i64 = 426;
const REGISTER: i64 = 427;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Filter {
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
    pub(crate) const ALL: [Self; 4] =
        [Self::Docker, Self::Podman, Self::Systemd, Self::EnterDenied];

    /// Runs `body` on a thread that has this filter. The processes that it starts inherit it.
    pub(crate) fn apply_to<T: Send>(self, body: impl FnOnce() -> T + Send) -> T {
        let (calls, action) = match self {
            Self::Docker => (&[SETUP, ENTER, REGISTER][..], SeccompAction::Errno(1)),
            Self::Podman => (&[SETUP, ENTER, REGISTER][..], SeccompAction::Errno(38)),
            Self::Systemd => (&[SETUP, ENTER, REGISTER][..], SeccompAction::KillProcess),
            Self::EnterDenied => (&[ENTER][..], SeccompAction::Errno(1)),
        };
        let rules = calls.iter().map(|call| (*call, Vec::new())).collect();
        let arch = std::env::consts::ARCH.try_into().unwrap();
        let filter = SeccompFilter::new(rules, SeccompAction::Allow, action, arch).unwrap();
        let filtered = || {
            seccompiler::apply_filter(&BpfProgram::try_from(filter).unwrap()).unwrap();
            body()
        };
        std::thread::scope(|scope| scope.spawn(filtered).join().unwrap())
    }
}
