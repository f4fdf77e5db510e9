//! One `weir serve` process with its directory, its log and its addresses.

use crate::process::LISTENING;
use crate::{Command, HANG_TIMEOUT, Process, eventually, temp_dir, try_eventually};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use tempfile::TempDir;

/// A test that panics shows this many lines from the end of each broker's log.
const SHOWN_LINES: usize = 50;

/// A broker or a controller, which a test can start, stop and start again.
///
/// Unless its arguments name a listener, a log directory or a `--config` file, it listens on a free
/// loopback port and stores its data in [`data`](Self::data). Dropping it sends SIGKILL.
#[derive(Debug)]
pub struct Broker {
    /// The address of the first listener. With port 0, every start changes it.
    pub address: String,
    /// The arguments of the next start, after the subcommand.
    pub args: Vec<String>,
    program: PathBuf,
    subcommand: &'static str,
    launcher: Vec<String>,
    variables: Vec<(String, String)>,
    working_dir: Option<PathBuf>,
    adds_defaults: bool,
    process: Option<Process>,
    home: PathBuf,
    data: PathBuf,
    /// Declared after `process`, so that the process is dead before its files are removed.
    temporary: Option<TempDir>,
}

/// Why a broker did not start to listen.
#[derive(Debug)]
pub struct StartError {
    /// The exit code, if the broker exited by itself.
    pub code: Option<i32>,
    /// The broker's log, or the reason why there is no process.
    pub log: String,
}

impl From<String> for StartError {
    fn from(log: String) -> Self {
        Self { code: None, log }
    }
}

impl From<StartError> for String {
    fn from(error: StartError) -> Self {
        format!("the broker did not start (exit code {:?}): {}", error.code, error.log)
    }
}

/// Configuration. None of these methods starts a process.
impl Broker {
    /// A stopped broker with a temporary directory.
    pub fn new(program: impl AsRef<Path>) -> Self {
        Self::in_temporary(program, temp_dir())
    }

    /// A stopped broker that owns `home`.
    pub fn in_temporary(program: impl AsRef<Path>, home: TempDir) -> Self {
        let mut broker = Self::in_directory(program, home.path());
        broker.temporary = Some(home);
        broker
    }

    /// A stopped broker whose `data` directory and `log` file are in `home`, and outlive it.
    pub fn in_directory(program: impl AsRef<Path>, home: &Path) -> Self {
        Self {
            address: String::new(),
            args: Vec::new(),
            program: program.as_ref().to_owned(),
            subcommand: "serve",
            launcher: Vec::new(),
            variables: Vec::new(),
            working_dir: None,
            adds_defaults: true,
            process: None,
            home: home.to_owned(),
            data: home.join("data"),
            temporary: None,
        }
    }

    /// Adds arguments.
    #[must_use]
    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.args.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    /// Uses `dirs` as `log.dirs`. The caller owns these directories.
    #[must_use]
    pub fn log_dirs(mut self, dirs: impl AsRef<Path>) -> Self {
        dirs.as_ref().clone_into(&mut self.data);
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: impl Display) -> Self {
        self.variables.push((name.to_owned(), value.to_string()));
        self
    }

    /// Sets the working directory.
    #[must_use]
    pub fn current_dir(mut self, dir: &Path) -> Self {
        self.working_dir = Some(dir.to_owned());
        self
    }

    /// Adds no flag for the listener and the log directory, because they come from another source.
    #[must_use]
    pub fn without_defaults(mut self) -> Self {
        self.adds_defaults = false;
        self
    }

    /// Replaces the subcommand `serve`.
    #[must_use]
    pub fn subcommand(mut self, subcommand: &'static str) -> Self {
        self.subcommand = subcommand;
        self
    }

    /// Runs the broker under a command, such as `taskset`, that executes its remaining arguments.
    #[must_use]
    pub fn launcher(mut self, words: &[&str]) -> Self {
        self.launcher.extend(words.iter().map(|&word| word.to_owned()));
        self
    }

    /// Limits the number of open file descriptors.
    #[must_use]
    pub fn open_files(self, limit: u64) -> Self {
        self.launcher(&["sh", "-c", &format!("ulimit -n {limit}; exec \"$0\" \"$@\"")])
    }

    /// The value of the flag `--name` in the arguments.
    #[must_use]
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.args.iter().enumerate().find_map(|(index, arg)| {
            match arg.strip_prefix("--")?.strip_prefix(name)? {
                "" => self.args.get(index + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            }
        })
    }

    /// Adds the flag `--name`, unless the arguments have it.
    #[must_use]
    pub fn default_flag(mut self, name: &str, value: impl Display) -> Self {
        if self.flag(name).is_none() {
            self.args.push(format!("--{name}={value}"));
        }
        self
    }

    /// The command of the next start, for a test that needs other streams or no running broker.
    ///
    /// # Errors
    /// The program cannot be opened, or the log file cannot be created.
    pub fn command(&self) -> io::Result<Command> {
        let mut command = Command::new(self.launcher.first().map_or(&*self.program, Path::new));
        if let [_, options @ ..] = &self.launcher[..] {
            // Another user can run the program through its descriptor, from any checkout.
            command.args(options).arg("/proc/self/fd/0").stdin(File::open(&self.program)?);
        }
        command.arg(self.subcommand).envs(self.variables.iter().cloned());
        if let Some(dir) = &self.working_dir {
            command.current_dir(dir);
        }
        let lacks = |names: [&str; 3]| {
            self.adds_defaults && names.iter().all(|name| self.flag(name).is_none())
        };
        if lacks(["config", "log.dirs", "data-dir"]) {
            command.arg("--log.dirs").arg(&self.data);
        }
        if lacks(["config", "listeners", "listen"]) {
            let is_controller = self.flag("process.roles").is_some_and(|of| of != "broker");
            let controller = if is_controller { ",CONTROLLER://127.0.0.1:0" } else { "" };
            command.arg(format!("--listeners=127.0.0.1:0{controller}"));
        }
        std::fs::create_dir_all(&self.home)?;
        command.args(&self.args).stdout(File::create(self.home.join("out"))?);
        command.stderr(File::create(self.home.join("log"))?);
        Ok(command)
    }
}

/// The life of the process.
impl Broker {
    /// Kills the previous process and starts another. It does not wait, because a node of a cluster
    /// listens only when a quorum of controllers runs.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn spawn(&mut self) -> Result<(), String> {
        self.kill();
        let mut command =
            self.command().map_err(|error| format!("{}: {error}", self.home.display()))?;
        self.process = Some(Process::spawn(&mut command)?);
        Ok(())
    }

    /// Waits until the process listens, and sets [`address`](Self::address).
    ///
    /// # Errors
    /// The process exited or hangs.
    pub fn wait_until_listening(&mut self) -> Result<(), StartError> {
        let outcome = try_eventually("the broker listens", || {
            let exit = self.process().try_wait().ok().flatten();
            self.printed(LISTENING, 0).map(Ok).or(exit.map(Err))
        });
        self.address = outcome
            .map_err(|hang| format!("{hang}\n{}", self.log()))?
            .map_err(|exit| StartError { code: exit.code(), log: self.log() })?;
        Ok(())
    }

    /// Starts the broker and waits until it listens.
    ///
    /// # Errors
    /// The broker did not start.
    pub fn try_start(mut self) -> Result<Self, StartError> {
        self.spawn()?;
        self.wait_until_listening()?;
        Ok(self)
    }

    /// Starts the broker and waits until it listens.
    ///
    /// # Panics
    /// The broker did not start.
    #[must_use]
    #[track_caller]
    pub fn start(mut self) -> Self {
        self.restart();
        self
    }

    /// Kills the broker if it runs, starts it on the same data, and waits until it listens.
    ///
    /// # Panics
    /// The broker did not start.
    #[track_caller]
    pub fn restart(&mut self) {
        self.spawn().expect("the broker's process starts");
        self.wait_until_listening().expect("the broker starts");
    }

    /// Sends SIGKILL if the broker runs, and waits for the exit.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// The process had exited before, or it hangs.
    pub fn terminate(&mut self) -> Result<ExitStatus, String> {
        self.process().signal("TERM")?;
        self.process().exit_status()
    }

    /// Sends SIGTERM, waits for a clean shutdown, and returns the log.
    ///
    /// # Panics
    /// The shutdown was not clean.
    #[track_caller]
    pub fn stop(&mut self) -> String {
        let (status, log) = (self.terminate().expect("the broker stops"), self.log());
        assert!(status.success() && log.contains("stopped cleanly"), "{status}: {log}");
        log
    }

    /// Whether the broker was started and has not exited.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// The process.
    ///
    /// # Panics
    /// The broker was killed or never started.
    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the broker was started")
    }

    /// The process ID.
    ///
    /// # Panics
    /// The broker was killed or never started.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the broker was started").id()
    }
}

/// What a test can observe.
impl Broker {
    /// The data directory.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The directory of the log file, in which a test can keep other files.
    #[must_use]
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// What the broker has logged since its last start.
    #[must_use]
    pub fn log(&self) -> String {
        self.read("log")
    }

    /// What the broker has printed since its last start.
    #[must_use]
    pub fn stdout(&self) -> String {
        self.read("out")
    }

    /// Waits until one line of the log contains all of `parts`.
    #[track_caller]
    pub fn wait_for_log(&self, parts: &[&str]) {
        eventually(&format!("the broker logs {parts:?}"), || {
            self.log().lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
    }

    /// The bound address of the listener at `index` in `listeners`.
    #[must_use]
    #[track_caller]
    pub fn listener(&self, index: usize) -> String {
        eventually("the broker prints the listener", || self.printed(LISTENING, index))
    }

    /// The address of the metrics endpoint, which `weir.metrics.listen` must enable.
    #[must_use]
    #[track_caller]
    pub fn metrics_address(&self) -> String {
        if let Some(fixed) = self.flag("weir.metrics.listen").filter(|at| !at.ends_with(":0")) {
            return fixed.to_owned();
        }
        let url = eventually("the broker has metrics", || self.printed("metrics at http://", 0));
        url.trim_end_matches("/metrics").to_owned()
    }

    /// The whole HTTP response to a GET of `path` on the metrics endpoint.
    ///
    /// # Errors
    /// The endpoint does not respond.
    pub fn get(&self, path: &str) -> io::Result<String> {
        let (mut stream, mut response) =
            (TcpStream::connect(self.metrics_address())?, String::new());
        stream.set_read_timeout(Some(HANG_TIMEOUT))?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    /// The whole HTTP response to a GET of `/metrics`.
    ///
    /// # Panics
    /// The endpoint does not respond.
    #[must_use]
    #[track_caller]
    pub fn metrics(&self) -> String {
        self.get("/metrics").expect("the metrics endpoint responds")
    }

    /// The rest of the complete line of standard output at `index` among those with `prefix`.
    fn printed(&self, prefix: &str, index: usize) -> Option<String> {
        let output = self.stdout();
        let lines = output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        lines.filter_map(|line| line.strip_prefix(prefix)).nth(index).map(str::to_owned)
    }

    fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.home.join(file)).unwrap_or_default()).into()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let skipped = log.lines().count().saturating_sub(SHOWN_LINES);
            let end: Vec<_> = log.lines().skip(skipped).collect();
            eprintln!("---- log of the broker at {} ----\n{}", self.address, end.join("\n"));
        }
    }
}
