//! Runs this program again as a child process, for work whose cost only the kernel can bound.
//!
//! The child calls `confinement::enter`, and exits when its connection to the parent closes.
#![allow(unsafe_code)]

use crate::confinement::OUT_OF_MEMORY;
use crate::descriptor::Descriptor;
use crate::op::Op;
use crate::submit::submit_on;
use std::io::{self, ErrorKind, PipeReader, Read, Write};
use std::os::fd::{AsRawFd, IntoRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

/// A child process and the connection to it. Dropping it kills the process.
pub struct Child {
    process: std::process::Child,
    stream: UnixStream,
    /// A duplicate of `stream`, on which the event loop waits.
    descriptor: Arc<Descriptor>,
    progress: PipeReader,
}

/// Why a child process ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Exit {
    /// It reached its limit of CPU time.
    CpuLimit,
    /// It reached its limit of memory.
    MemoryLimit,
    /// It ended with this status.
    Other(String),
}

impl Child {
    /// Starts this program with one argument. The environment, which may hold credentials, is not
    /// passed on.
    ///
    /// # Errors
    /// As socketpair(2), pipe(2) and posix_spawn(3).
    ///
    /// # Panics
    /// Under simulation.
    #[allow(clippy::disallowed_types)]
    pub fn start(argument: &str) -> io::Result<Self> {
        assert!(!crate::timer::is_simulated(), "a simulation starts no process");
        // The link refers to the running version even after an upgrade has replaced the file.
        let link = PathBuf::from("/proc/self/exe");
        let program = if link.exists() { link } else { std::env::current_exe()? };
        let ((stream, input), (progress, output)) = (UnixStream::pair()?, io::pipe()?);
        stream.set_nonblocking(true)?;
        // SAFETY: `progress` keeps the descriptor open, and the call takes only integers.
        if unsafe { libc::fcntl(progress.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) } < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the duplicate is new, so nothing else owns it.
        let descriptor = unsafe { Descriptor::own(stream.try_clone()?.into_raw_fd()) };
        let process = std::process::Command::new(program)
            .arg0(std::env::args_os().next().unwrap_or_default())
            .arg(argument)
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"))
            // Ctrl-C must not end the child while the parent still uses it.
            .process_group(0)
            .stdin(OwnedFd::from(input))
            .stdout(output)
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, stream, descriptor, progress })
    }

    /// The ID of the process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Whether the process has not ended.
    pub fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// Sends all of `bytes`.
    ///
    /// # Errors
    /// The process has ended.
    pub async fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.stream.write(bytes) {
                Ok(sent) => bytes = &bytes[sent..],
                Err(error) => self.wait(error, Op::Writable { fd: self.descriptor.raw() }).await?,
            }
        }
        Ok(())
    }

    /// Fills all of `buffer`.
    ///
    /// # Errors
    /// The process has ended.
    pub async fn receive(&mut self, mut buffer: &mut [u8]) -> io::Result<()> {
        while !buffer.is_empty() {
            match self.stream.read(buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(received) => buffer = &mut buffer[received..],
                Err(error) => self.wait(error, Op::Readable { fd: self.descriptor.raw() }).await?,
            }
        }
        Ok(())
    }

    async fn wait(&self, error: io::Error, readiness: Op) -> io::Result<()> {
        if error.kind() != ErrorKind::WouldBlock {
            return Err(error);
        }
        submit_on(Some(&self.descriptor), readiness).await;
        Ok(())
    }

    /// The bytes of `confinement::record_progress` since the previous call.
    pub fn take_progress(&mut self) -> Vec<u8> {
        let mut steps = Vec::new();
        // While the process runs, the read ends with `WouldBlock`.
        let _ = self.progress.read_to_end(&mut steps);
        steps
    }

    /// Kills the process unless it has ended, and returns why it ended.
    pub fn stop(&mut self) -> Exit {
        match self.process.kill().and_then(|()| self.process.wait()) {
            Ok(status) if status.signal() == Some(libc::SIGPROF) => Exit::CpuLimit,
            Ok(status) if status.code() == Some(OUT_OF_MEMORY) => Exit::MemoryLimit,
            Ok(status) => Exit::Other(status.to_string()),
            Err(error) => Exit::Other(error.to_string()),
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.stop();
    }
}
