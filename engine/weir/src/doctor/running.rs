//! Finds a running node, and repeats `weir doctor` with its arguments and environment.
//!
//! Settings also come from the environment and from relative paths, so a child process checks the
//! node. The cluster's checks stay in this process, whose profile and files the operator has named.
//! Only a node of the same user and in the same container is adopted, because its environment
//! controls that process.

use super::check::{Check, Finding};
use super::job::Job;
use super::report::parse_findings;
use clap::ArgMatches;
use clap::parser::ValueSource;
use launcher::process_list;
use runtime::arguments;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// The option that selects a node.
pub(super) const PID: &str = "pid";
/// The hidden option with which the new process learns whose settings it has.
pub(super) const ADOPTED: &str = "settings-of";
const NAME: &str = "settings.source";

/// What a command line without settings checks.
pub(super) enum Choice {
    /// A running node, whose checks have started.
    Node(Job<Finding>),
    /// The default settings, for the reason that the check gives.
    Defaults(Check),
    /// No node, because of this failure.
    Nothing(Check),
}

/// A process that runs `weir serve`.
#[derive(Clone)]
struct Node {
    pid: u32,
    uid: u32,
}

fn proc_path(pid: impl std::fmt::Display, file: &str) -> PathBuf {
    PathBuf::from(format!("/proc/{pid}/{file}"))
}

fn strings(pid: u32, file: &str) -> std::io::Result<Vec<OsString>> {
    arguments::strings_in(&proc_path(pid, file))
}

impl Node {
    fn of(pid: u32) -> Option<Self> {
        let line = strings(pid, "cmdline").ok()?;
        let [program, verb, ..] = &line[..] else { return None };
        let uid = fs::metadata(proc_path(pid, "")).ok()?.uid();
        (Path::new(program).file_name()? == "weir" && verb == "serve").then_some(Self { pid, uid })
    }

    /// Whether a link in /proc is the same as this process's, or `None` if it is unreadable.
    fn shares(&self, link: &str) -> Option<bool> {
        let own = fs::read_link(proc_path("self", link)).ok()?;
        Some(fs::read_link(proc_path(self.pid, link)).ok()? == own)
    }

    fn is_in_other_container(&self) -> bool {
        ["ns/pid", "ns/net"].iter().any(|link| self.shares(link) == Some(false))
    }

    fn is_own(&self) -> bool {
        fs::metadata(proc_path("self", "")).is_ok_and(|own| own.uid() == self.uid)
    }

    /// Checks the node in a child process, which has its arguments and environment.
    #[expect(clippy::disallowed_types, reason = "the environment is replaced with the node's")]
    fn check(&self, args: &ArgMatches) -> std::io::Result<Vec<Finding>> {
        let mut command = std::process::Command::new(std::env::current_exe()?);
        let mut line = vec!["doctor".into(), format!("--{ADOPTED}={}", self.pid).into()];
        for id in ["timeout", "bundle"] {
            let is_given = args.value_source(id) == Some(ValueSource::CommandLine);
            for value in args.get_raw(id).into_iter().flatten().filter(|_| is_given) {
                let mut flag = OsString::from(format!("--{id}="));
                flag.push(value);
                line.push(flag);
            }
        }
        // The process list has masks in place of the secrets.
        line.extend(arguments::of_process(self.pid)?.into_iter().skip(2));
        command.current_dir(proc_path(self.pid, "cwd")).env_clear();
        for entry in strings(self.pid, "environ")? {
            let mut parts = entry.as_bytes().splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
            command.envs(parts.next().zip(parts.next()));
        }
        process_list::pass_arguments(&mut command, &line);
        let output = command.stderr(Stdio::inherit()).output()?;
        let ended = || std::io::Error::other(format!("their check ended with {}", output.status));
        parse_findings(&output.stdout).ok_or_else(ended)
    }

    fn start_checks(self, args: ArgMatches) -> Job<Finding> {
        let on_timeout = Check::fail(NAME, "checking the node timed out", "raise --timeout");
        Job::start(on_timeout, move |results| {
            let findings = self.check(&args).unwrap_or_else(|error| {
                let cause = format!("the settings of process {} are unreadable: {error}", self.pid);
                let remedy = "pass the node's settings to `weir doctor`";
                vec![Finding::Check(Check::fail(NAME, cause, remedy))]
            });
            findings.into_iter().for_each(|one| drop(results.send(one)));
        })
    }
}

fn all() -> impl Iterator<Item = Node> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Node::of(entry.file_name().to_str()?.parse().ok()?))
}

/// The IDs of all visible processes that run `weir serve`, including those in other containers.
pub(super) fn process_ids() -> Vec<u32> {
    all().map(|node| node.pid).collect()
}

/// Whether a process is known to run something other than a node.
pub(super) fn is_other_program(pid: u32) -> bool {
    // A process that is ending has an empty command line.
    strings(pid, "cmdline")
        .is_ok_and(|line| !line[0].is_empty() && line.iter().all(|word| word != "serve"))
}

/// Chooses the node that `--pid` names, or else the only one that runs.
pub(super) fn adopt(args: &ArgMatches) -> Choice {
    let mut nodes: Vec<Node> = all().filter(|node| !node.is_in_other_container()).collect();
    let wanted = args.get_one::<u32>(PID);
    if let Some(pid) = wanted {
        nodes.retain(|node| node.pid == *pid);
    } else if nodes.iter().any(|node| node.shares("cwd") == Some(true)) {
        nodes.retain(|node| node.shares("cwd") == Some(true));
    }
    let (cause, remedy) = match (&nodes[..], wanted) {
        ([], None) => {
            return Choice::Defaults(Check::ok(
                NAME,
                "no node is running, so this report is of the default settings",
            ));
        }
        ([], Some(pid)) => (
            format!("process {pid} is not a node on this machine or in this container"),
            "name a process of `weir serve`".to_owned(),
        ),
        ([node], _) if node.is_own() => {
            return Choice::Node(node.clone().start_checks(args.clone()));
        }
        ([Node { pid, uid, .. }], _) => (
            format!("the running node (process {pid}) belongs to user {uid}"),
            format!("run `sudo -u '#{uid}' weir doctor`, or `docker exec -u {uid}`"),
        ),
        (_, _) => {
            let pids: Vec<String> = nodes.iter().map(|node| node.pid.to_string()).collect();
            (
                format!("several nodes run (processes {})", pids.join(", ")),
                "choose one with --pid".to_owned(),
            )
        }
    };
    match wanted {
        Some(_) => Choice::Nothing(Check::fail(NAME, cause, &remedy)),
        None => Choice::Defaults(Check::warn(
            NAME,
            format!("{cause}, so this report is of the default settings"),
            &remedy,
        )),
    }
}

/// The line that says whose settings the report is of.
pub(super) fn source(pid: u32) -> Check {
    Check::ok(NAME, format!("the arguments and environment of the running node (process {pid})"))
}
