//! Runs a command that is not a test, such as a build or a subcommand, with a hang limit and its output
//! in a log file.

use crate::support::seccomp;
use crate::support::steps::{self, Done, NOTHING_CHECKED, top};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use testkit::Command;

/// The hang limit of a job that sets no other. No job is expected to come close to its limit.
const HANG_LIMIT: Duration = Duration::from_secs(20 * 60);
/// The hang limit of a command that may compile the workspace from scratch.
pub(crate) const BUILD_HANG_LIMIT: Duration = Duration::from_secs(60 * 60);
/// The hang limit of the long check's subcommands.
pub(crate) const LONG_HANG_LIMIT: Duration = Duration::from_secs(120 * 60);
/// Jobs that take longer are printed with their time.
const SLOW: Duration = Duration::from_secs(20);
/// Lines of a failed job's output that a report repeats.
const TAIL_LINES: usize = 60;
/// A test or a step prints this, followed by the reason, for each part that it cannot run.
const SKIP_MARKER: &str = "skipped: ";

/// One command of a check.
pub(crate) struct Job {
    pub(crate) name: String,
    program: PathBuf,
    args: Vec<String>,
    env: Vec<(&'static str, String)>,
    dir: PathBuf,
    denies_io_uring: bool,
    hang_limit: Duration,
    /// The command line that a developer types for this job, if it is not the program itself.
    repeated_by: Option<String>,
}

/// How a job ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Passed,
    Failed(String),
    /// The job was killed at this hang limit, which is a failure.
    Hung(Duration),
    /// The job checked nothing, because it lacks a tool or a privilege. A test reports this with
    /// `testkit::unavailable`, and a subcommand with `steps::skip_all`.
    Unavailable,
}

impl Status {
    /// The cause, if the job has failed or hung.
    pub(crate) fn failure(&self) -> Option<String> {
        match self {
            Self::Failed(why) => Some(why.clone()),
            Self::Hung(limit) => Some(format!("hung, and was killed after {} s", limit.as_secs())),
            Self::Passed | Self::Unavailable => None,
        }
    }
}

/// A job that has ended.
pub(crate) struct Finished {
    pub(crate) name: String,
    pub(crate) status: Status,
    pub(crate) elapsed: Duration,
    pub(crate) output: String,
    pub(crate) log: PathBuf,
    /// The command line that runs the job again.
    pub(crate) repeat: String,
}

impl Finished {
    /// The reasons that the job gave for skipping parts of its work.
    pub(crate) fn skips(&self) -> Vec<&str> {
        self.output.lines().filter_map(skip_reason).collect()
    }

    /// The last lines of the output, and the path of the log file.
    pub(crate) fn tail(&self) -> String {
        let lines: Vec<&str> = self.output.lines().collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
        format!("{tail}\nfull output: {}", self.log.display())
    }
}

/// Returns the reason from an output line of the form `skipped: REASON`. The test harness may print
/// `test NAME ... ` in front of a test's first line.
fn skip_reason(line: &str) -> Option<&str> {
    let own = line.split_once(" ... ").filter(|_| line.starts_with("test "));
    own.map_or(line, |(_, own)| own).trim_start().strip_prefix(SKIP_MARKER)
}

/// Whether the output is that of a single test whose only panic came from `testkit::unavailable`.
/// A step that skips one part and fails in another has failed.
pub(crate) fn is_unavailable(output: &str) -> bool {
    let count = |text| output.matches(text).count();
    output.lines().any(|line| skip_reason(line).is_some())
        && (count(" panicked at "), count(testkit::UNAVAILABLE)) == (1, 1)
}

/// Joins arguments for a shell.
fn quoted(args: &[impl AsRef<str>]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=:/.,".contains(c);
    let quote = |arg: &str| match !arg.is_empty() && arg.chars().all(is_plain) {
        true => arg.to_owned(),
        false => format!("'{}'", arg.replace('\'', r"'\''")),
    };
    args.iter().map(|arg| quote(arg.as_ref())).collect::<Vec<_>>().join(" ")
}

impl Job {
    pub(crate) fn new(name: impl Into<String>, program: impl AsRef<OsStr>, args: &[&str]) -> Self {
        Self {
            name: name.into(),
            program: program.as_ref().into(),
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            env: Vec::new(),
            dir: top(),
            denies_io_uring: false,
            hang_limit: HANG_LIMIT,
            repeated_by: None,
        }
    }

    /// A subcommand of this program.
    pub(crate) fn xtask(args: &[&str]) -> Self {
        // A build may replace this program's file while it runs; the link in /proc stays valid.
        Self::new(args.join(" "), format!("/proc/{}/exe", std::process::id()), args)
            .repeated_by(&format!("cargo xtask {}", quoted(args)))
    }

    fn repeated_by(self, line: &str) -> Self {
        Self { repeated_by: Some(line.to_owned()), ..self }
    }

    /// The command line that runs this job again, with its variables, its filter and its isolation.
    fn repeat(&self) -> String {
        let own = || format!("{} {}", self.program.display(), quoted(&self.args));
        let filter = if self.denies_io_uring { "cargo xtask deny-io-uring " } else { "" };
        // An xtask subcommand installs its tools and then isolates itself.
        let line = self.repeated_by.clone().unwrap_or_else(own);
        let isolation = if line.starts_with("cargo xtask") { "" } else { "cargo xtask isolated " };
        let variables = self.env.iter().filter(|(name, _)| *name != steps::PROGRAMS_ARE_BUILT);
        let variables: String = variables.map(|(name, value)| format!("{name}={value} ")).collect();
        format!("{variables}{filter}{isolation}{line}")
    }

    pub(crate) fn env(mut self, name: &'static str, value: impl ToString) -> Self {
        self.env.push((name, value.to_string()));
        self
    }

    pub(crate) fn in_dir(self, dir: &Path) -> Self {
        Self { dir: dir.to_owned(), ..self }
    }

    /// Runs the job under a seccomp filter that denies io_uring.
    pub(crate) fn without_io_uring(self) -> Self {
        Self { name: format!("{} [epoll]", self.name), denies_io_uring: true, ..self }
    }

    pub(crate) fn hang_limit(self, hang_limit: Duration) -> Self {
        Self { hang_limit, ..self }
    }

    /// Runs the job to its end, and prints its result if it has failed or was slow.
    pub(crate) fn run(&self) -> Finished {
        let finished = self.run_quietly();
        let Finished { status, elapsed, .. } = &finished;
        if *elapsed >= SLOW || status.failure().is_some() {
            let word = match status {
                Status::Passed => "passed",
                Status::Failed(_) | Status::Hung(_) => "FAILED",
                Status::Unavailable => "ignored",
            };
            println!("    {word} in {:.0} s: {}", elapsed.as_secs_f64(), self.name);
        }
        finished
    }

    /// Runs the job to its end.
    pub(crate) fn run_quietly(&self) -> Finished {
        let (log, started) = (log_of(&self.name), Instant::now());
        let status = self.spawn(&log).map(|child| wait(child, self.hang_limit));
        let (status, output) =
            (status.unwrap_or_else(Status::Failed), std::fs::read(&log).unwrap_or_default());
        let (elapsed, output) = (started.elapsed(), String::from_utf8_lossy(&output).into_owned());
        let status = match status {
            Status::Passed if output.lines().last() == Some(NOTHING_CHECKED) => Status::Unavailable,
            status => status,
        };
        Finished { name: self.name.clone(), status, elapsed, output, log, repeat: self.repeat() }
    }

    /// Starts the job's command with its output in the file `log`. A pipe is not used, because a
    /// broker that outlives its test would keep it open.
    fn spawn(&self, log: &Path) -> Result<Child, String> {
        let cannot_log = |error: std::io::Error| format!("{}: {error}", log.display());
        std::fs::create_dir_all(logs()).map_err(cannot_log)?;
        let out = std::fs::File::create(log).map_err(cannot_log)?;
        let mut command = Command::new(&self.program);
        command.args(&self.args).envs(self.env.iter().cloned()).current_dir(&self.dir);
        command.stdin(Stdio::null()).stdout(out.try_clone().map_err(cannot_log)?).stderr(out);
        match self.denies_io_uring {
            true => seccomp::spawn_without_io_uring(&mut command),
            false => command.spawn().map_err(|e| format!("{}: {e}", self.program.display())),
        }
    }
}

/// Runs a command at the top of the checkout with its output on the terminal, and fails if it hangs.
pub(crate) fn run_shown(program: &str, args: &[&str], hang_limit: Duration) -> Done {
    let child = Command::new(program).args(args).current_dir(top()).stdin(Stdio::null()).spawn();
    let child = child.map_err(|error| format!("{program}: {error}"))?;
    wait(child, hang_limit).failure().map_or(Ok(()), Err)
}

fn wait(mut child: Child, hang_limit: Duration) -> Status {
    let started = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) if status.success() => return Status::Passed,
            Ok(Some(status)) => return Status::Failed(status.to_string()),
            Ok(None) if started.elapsed() >= hang_limit => break,
            Ok(None) => {}
            Err(error) => return Status::Failed(error.to_string()),
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    kill_tree(child.id());
    let _ = child.wait();
    Status::Hung(hang_limit)
}

/// The directory of the log files.
pub(crate) fn logs() -> PathBuf {
    top().join("target/check/logs")
}

/// The log file of a job or a test.
pub(crate) fn log_of(name: &str) -> PathBuf {
    let safe = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    logs().join(name.chars().map(safe).take(240).collect::<String>() + ".log")
}

/// Kills a process and its descendants. Jobs stay in the terminal's process group, so that Ctrl-C
/// reaches them; therefore the descendants are looked up in /proc.
fn kill_tree(root: u32) {
    let parent_of = |pid: u32| -> Option<(u32, u32)> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        Some((pid, stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?))
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parents: Vec<(u32, u32)> = pids.filter_map(parent_of).collect();
    let (mut tree, mut visited) = (vec![root], 0);
    while let Some(&pid) = tree.get(visited) {
        tree.extend(parents.iter().filter(|(_, parent)| *parent == pid).map(|(child, _)| *child));
        visited += 1;
    }
    let pids: Vec<String> = tree.iter().map(u32::to_string).collect();
    steps::works("sh", &["-c", &format!("kill -KILL {}", pids.join(" "))]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(name: &str, script: &str) -> Job {
        Job::new(format!("self-test {name}"), "sh", &["-c", script])
    }

    #[test]
    fn job_keeps_its_status_and_output() {
        let jobs = [
            shell("passes", "echo '    skipped: no root'; echo 'nothing skipped: fine'"),
            shell("fails", "echo broken >&2; exit 3"),
            Job::new("self-test missing", "/nonexistent/program", &[]),
        ];
        let [passes, fails, missing] = jobs.map(|job| job.run());
        assert_eq!((&passes.status, passes.skips()), (&Status::Passed, vec!["no root"]));
        assert!(matches!(fails.status, Status::Failed(_)) && fails.output == "broken\n");
        assert!(matches!(missing.status, Status::Failed(_)));
    }

    #[test]
    fn repeat_command_has_the_variables_and_the_filter_of_its_job() {
        let test = Job::new("t", "/deps/t", &[]).repeated_by("cargo test t").env("WEIR_FROM", 7);
        assert_eq!(
            test.without_io_uring().repeat(),
            "WEIR_FROM=7 cargo xtask deny-io-uring cargo xtask isolated cargo test t"
        );
        let verb = Job::xtask(&["mutants", "a|b"]).env(steps::PROGRAMS_ARE_BUILT, 1);
        assert_eq!(verb.repeat(), "cargo xtask mutants 'a|b'");
    }

    #[test]
    fn subcommand_is_unavailable_only_if_it_skips_all_of_its_tests() {
        let all = shell("skips all", &format!("echo 'skipped: root'; echo '{NOTHING_CHECKED}'"));
        assert_eq!(all.run().status, Status::Unavailable);
        assert_eq!(shell("skips one", "echo 'skipped: root'").run().status, Status::Passed);
    }

    #[test]
    fn hang_fails() {
        let limit = Duration::from_millis(10);
        let job = shell("hangs", "exec sleep 600");
        assert_eq!(job.hang_limit(limit).run().status, Status::Hung(limit));
        assert!(run_shown("sleep", &["600"], limit).unwrap_err().starts_with("hung"));
        assert_eq!(run_shown("true", &[], HANG_LIMIT), Ok(()));
    }

    #[test]
    #[ignore = "uses real time: cargo xtask check"]
    fn hung_job_is_killed_with_its_children() {
        let limit = Duration::from_secs(2);
        let finished = shell("children", "sleep 600 & echo $!; wait").hang_limit(limit).run();
        assert_eq!(finished.status, Status::Hung(limit));
        let is_gone = || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", finished.output.trim()));
            std::thread::sleep(Duration::from_millis(10));
            stat.map_or(true, |stat| stat.contains(") Z "))
        };
        assert!((0..3000).any(|_| is_gone()));
    }
}
