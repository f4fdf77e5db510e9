//! Chooses the I/O back end of a process: io_uring where it is allowed, epoll elsewhere.

pub use crate::uring_denial::UringDenial;
use std::str::FromStr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::{fmt, io};

/// The back end that the user asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IoChoice {
    /// io_uring, or epoll if a ring cannot be set up.
    #[default]
    Auto,
    /// io_uring, or an error.
    Uring,
    /// epoll. The process makes no io_uring system call.
    Epoll,
}

impl IoChoice {
    const ALL: [Self; 3] = [Self::Auto, Self::Uring, Self::Epoll];

    /// The name of this I/O back end choice as the setting spells it: `auto`, `uring` or `epoll`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Uring => "uring",
            Self::Epoll => "epoll",
        }
    }
}

impl FromStr for IoChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // Logs and metrics say io_uring, so that spelling is accepted, too.
        let name = text.trim().to_ascii_lowercase().replace("io_uring", "uring");
        let found = Self::ALL.into_iter().find(|choice| choice.name() == name);
        found.ok_or_else(|| "expected auto, uring or epoll".to_owned())
    }
}

/// The back end that a thread uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoBackend {
    /// One io_uring per thread.
    Uring,
    /// epoll for sockets and worker threads for files.
    Epoll,
}

impl IoBackend {
    /// The name in logs, metrics and results.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uring => "io_uring",
            Self::Epoll => "epoll",
        }
    }
}

static CHOICE: AtomicU8 = AtomicU8::new(IoChoice::Auto as u8);
static FALLBACK: OnceLock<UringDenial> = OnceLock::new();

/// Sets the I/O back end for the runtimes that this process creates with `Io::Host` from now on.
pub fn choose(choice: IoChoice) {
    CHOICE.store(choice as u8, Ordering::Relaxed);
}

/// The I/O back end that was requested for this process with `choose`. The default is `Auto`.
#[must_use]
pub fn choice() -> IoChoice {
    IoChoice::ALL[usize::from(CHOICE.load(Ordering::Relaxed))]
}

/// The back end behind `Io::Host`. With `Auto` it is known once a runtime has been created.
#[must_use]
pub fn selected() -> IoBackend {
    if choice() == IoChoice::Epoll || fallback().is_some() {
        IoBackend::Epoll
    } else {
        IoBackend::Uring
    }
}

/// The reason why `Auto` has fallen back to epoll, if it has.
#[must_use]
pub fn fallback() -> Option<UringDenial> {
    FALLBACK.get().copied().filter(|_| choice() == IoChoice::Auto)
}

/// Switches this process to epoll if the requested back end is `Auto` and `error` says that
/// io_uring is denied. Returns whether it switched.
pub(crate) fn fall_back(error: &RuntimeError) -> bool {
    let RuntimeError::UringDenied(denial) = error else { return false };
    let is_auto = choice() == IoChoice::Auto;
    if is_auto {
        let _ = FALLBACK.set(*denial);
    }
    is_auto
}

/// Why a runtime could not be created. The text is one line with the cause and the remedy.
#[derive(Debug)]
pub enum RuntimeError {
    /// This process cannot use io_uring.
    UringDenied(UringDenial),
    /// The back end could not get its descriptors or its memory.
    Setup(IoBackend, io::Error),
    /// The thread with this name could not be started.
    Thread(String, io::Error),
}

impl RuntimeError {
    /// Classifies the failure to set up an io_uring instance as a lack of resources or as a denial
    /// of io_uring.
    pub(crate) fn of_ring(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(libc::EMFILE | libc::ENFILE) | None => Self::Setup(IoBackend::Uring, error),
            Some(errno) => Self::UringDenied(UringDenial::of(errno)),
        }
    }
}

impl fmt::Display for RuntimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UringDenied(denial) => write!(f, "{denial}; {}", denial.remedy()),
            Self::Setup(backend, error) => {
                let remedy = match error.raw_os_error() {
                    Some(libc::EMFILE | libc::ENFILE) => {
                        "raise the limit on open files with `ulimit -n 65536` (systemd: LimitNOFILE)"
                    }
                    Some(libc::ENOMEM | libc::ENOSPC) => {
                        "raise the memory limit or the sysctl fs.epoll.max_user_watches"
                    }
                    _ => "allow its system calls in the seccomp profile",
                };
                write!(f, "cannot set up {}: {error}; {remedy}", backend.name())
            }
            Self::Thread(name, error) => write!(f, "cannot start the thread {name}: {error}"),
        }
    }
}

impl std::error::Error for RuntimeError {}
