//! `weir doctor`: checks whether a node can run well with its settings, and whether a cluster is
//! healthy.
//!
//! In: the arguments of `weir serve`, and optionally a cluster. Out: one line per check, and
//! optionally a bundle. Never: a change to the node or the cluster, a secret, or an unbounded wait.

mod bundle;
mod certificates;
mod check;
mod cluster;
mod cluster_state;
mod contents;
mod directories;
mod job;
mod machine;
mod metrics;
mod network;
mod oauth;
mod procfs;
mod report;
mod running;
mod settings;
mod store;
mod write_limit;

use self::check::{Check, Finding, Findings, Status};
use self::job::Job;
use self::report::Report;
use self::running::Choice;
use admin::Where;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use config::Config;
use launcher::serve;
use model::text::Secrets;
use runtime::clock::{self, Nanos};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// The default of `--timeout`. It is 300 ms below the documented 5 s, to leave time for starting
/// the program and printing the report.
const TIME_LIMIT: Duration = Duration::from_millis(4700);

const MOUNTS: &str = "check the disks and mounts of log.dirs";
const RESOLVER: &str = "check the name servers in /etc/resolv.conf";

/// The deadline of each stage of one `weir doctor` run.
#[derive(Clone, Copy)]
struct Deadlines {
    /// The deadline for reading the settings, and for a response from a bootstrap broker.
    start: Nanos,
    /// The deadline for all network requests. It is earlier than `checks`, so that the checks still
    /// have time to report which requests timed out.
    requests: Nanos,
    checks: Nanos,
    /// The deadline for the process that checks a running node, which has the same `checks`.
    adopted: Nanos,
    bundle: Nanos,
}

impl Deadlines {
    fn within(limit: Duration) -> Self {
        let now = clock::now();
        let [start, requests, checks, adopted, bundle] =
            [45, 80, 85, 92, 100].map(|part| now + limit * part / 100);
        Self { start, requests, checks, adopted, bundle }
    }
}

pub(crate) fn command() -> Command {
    let format = Arg::new("format").long("format").value_name("FORMAT").help("Output format");
    let bundle = Arg::new("bundle")
        .long("bundle")
        .value_name("FILE")
        .value_parser(clap::value_parser!(PathBuf))
        .help(
            "Also write the report, settings and metrics, without secrets, to a new .tar.gz file",
        );
    let pid = |id: &'static str| {
        Arg::new(id).long(id).value_name("PID").value_parser(clap::value_parser!(u32))
    };
    let command = Where::augment_args(Command::new("doctor"))
        .mut_arg("bootstrap_server", |arg| {
            arg.env(None::<&str>).help("Check the cluster of these brokers").long_help(None::<&str>)
        })
        .mut_arg("profile", |arg| arg.env(None::<&str>).help("Check the cluster of this profile"))
        .mut_arg("timeout", |arg| arg.help("Time limit for all checks together (default: 5s)"))
        .args([format.value_parser(["table", "json"]).default_value("table"), bundle])
        .arg(
            pid(running::PID)
                .help("Check the running node with this process ID, with its own settings"),
        )
        .arg(pid(running::ADOPTED).hide(true));
    serve::with_settings(command)
        .about("Check this machine, a node's directories and settings, and with -b a cluster")
        .long_about(None::<&str>)
        .after_help(
            "Takes the same settings as `weir serve`, and changes no data. Without settings, it checks \
             the running node, or with -b only the cluster. Exits with code 1 if a check fails.",
        )
}

pub(crate) fn run(args: &ArgMatches) -> ExitCode {
    let is_given = |id: &str| args.value_source(id) == Some(ValueSource::CommandLine);
    let has_cluster = is_given("bootstrap_server") || is_given("profile");
    if is_given("command_config") && !has_cluster {
        let _ = writeln!(std::io::stderr(), "weir: --command-config needs -b or --profile");
        return ExitCode::from(2);
    }
    if is_given("command_property") && !has_cluster {
        let _ = writeln!(std::io::stderr(), "weir: -X needs -b or --profile");
        return ExitCode::from(2);
    }
    let has_settings = serve::has_settings(args);
    if has_settings && is_given(running::PID) {
        let _ = writeln!(
            std::io::stderr(),
            "weir: --pid takes the settings from that process; remove the others"
        );
        return ExitCode::from(2);
    }
    let place = Where::from_arg_matches(args).expect("clap has validated the arguments");
    let deadlines = Deadlines::within(place.timeout().unwrap_or(TIME_LIMIT));
    let bundle_path = args.get_one::<PathBuf>("bundle").cloned();
    let wants_metrics = bundle_path.is_some();
    let cluster = has_cluster.then(|| cluster_job(place, wants_metrics, deadlines));
    let mut report = Report::new(Secrets::of(std::env::args_os()));
    if let Some(pid) = args.get_one::<u32>(running::ADOPTED) {
        report.add(Finding::Check(running::source(*pid)));
        check_node(&mut report, args, wants_metrics, deadlines);
        return print(&report.findings(), ExitCode::SUCCESS);
    }
    if has_settings {
        check_node(&mut report, args, wants_metrics, deadlines);
    } else if !has_cluster || is_given(running::PID) {
        match running::adopt(args) {
            Choice::Node(job) => add_results(&mut report, job, deadlines.adopted),
            Choice::Defaults(source) => {
                report.add(Finding::Check(source));
                check_node(&mut report, args, wants_metrics, deadlines);
            }
            Choice::Nothing(failure) => report.add(Finding::Check(failure)),
        }
    }
    cluster.into_iter().for_each(|job| add_results(&mut report, job, deadlines.checks));
    if let Some(path) = bundle_path {
        let files = report.take_files();
        let on_timeout = Check::fail("bundle", "writing the bundle timed out", "use another disk");
        let write = async move |findings: &Findings| findings.add(bundle::write(&path, &files));
        add_results(&mut report, Job::of_checks(on_timeout, write), deadlines.bundle);
    }
    let is_json = args.get_one::<String>("format").is_some_and(|format| format == "json");
    let text = if is_json { report.json() } else { report.text() };
    print(&text, ExitCode::from(u8::from(report.count(Status::Fail) > 0)))
}

/// Returns `code`, unless the text cannot be written.
fn print(text: &str, code: ExitCode) -> ExitCode {
    let mut out = std::io::stdout();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            let _ = writeln!(std::io::stderr(), "weir: cannot write the report: {error}");
            ExitCode::FAILURE
        }
        _ => code,
    }
}

fn check_node(report: &mut Report, args: &ArgMatches, wants_metrics: bool, deadlines: Deadlines) {
    let config = match read_settings(args.clone(), deadlines.start) {
        Ok(config) => Arc::new(config),
        Err(failure) => return report.add(Finding::Check(failure)),
    };
    for job in node_jobs(&config, wants_metrics, deadlines.requests) {
        add_results(report, job, deadlines.checks);
    }
    // This check follows the others, because it may use up the limits that they need.
    let on_timeout = Check::fail("threads", "starting the threads timed out", "raise --timeout");
    let own = Arc::clone(&config);
    let job = Job::start(on_timeout, move |results| {
        machine::threads(&own).into_iter().for_each(|one| Findings(results.clone()).add(one));
    });
    add_results(report, job, deadlines.checks);
    // Reading the journals any earlier would slow the measured syncs down.
    let on_timeout =
        Check::fail(contents::NAME, "reading the journals timed out", "raise --timeout");
    let checks = async move |found: &Findings| contents::check_journals(&config, found).await;
    add_results(report, Job::of_checks(on_timeout, checks), deadlines.checks);
}

fn add_results(report: &mut Report, job: Job<Finding>, deadline: Nanos) {
    let (findings, failure) = job.finish(deadline);
    findings.into_iter().chain(failure.map(Finding::Check)).for_each(|one| report.add(one));
}

/// Reads the node's settings on a separate thread, and fails at `deadline`. Reading them opens
/// files and resolves the listeners' hosts, either of which can hang.
fn read_settings(args: ArgMatches, deadline: Nanos) -> Result<Config, Check> {
    let on_timeout = Check::fail(
        "settings",
        "reading the settings timed out",
        "check that the files they name are readable, and that DNS resolves the listeners' hosts",
    );
    let unread = serve::unread_environment(&args);
    let read = move || serve::sources_of(&args).and_then(|sources| Config::read(&sources));
    let job = Job::start(on_timeout.clone(), move |results| drop(results.send(read())));
    let (mut results, failure) = job.finish(deadline);
    let mut config = results.pop().ok_or(failure.unwrap_or(on_timeout))?.map_err(|why| {
        Check::of_message(Status::Fail, "settings", &why, "correct this, and run the command again")
    })?;
    config.warnings.extend(unread);
    Ok(config)
}

/// Starts the checks of this node, in the order of the report.
fn node_jobs(config: &Arc<Config>, wants_metrics: bool, deadline: Nanos) -> Vec<Job<Finding>> {
    let timed_out =
        |name, what: &str, remedy| Check::fail(name, format!("{what} timed out"), remedy);
    let start = |on_timeout, checks: fn(&Config, &Findings)| {
        let config = Arc::clone(config);
        Job::of_checks(on_timeout, async move |findings: &Findings| checks(&config, findings))
    };
    let mut jobs = vec![
        start(timed_out("settings", "checking the settings", "raise --timeout"), settings::run),
        start(timed_out("memory", "sizing the broker", MOUNTS), machine::check),
    ];
    for dir in directories::all(config) {
        let what = format!("{}: examining the files timed out", dir.display());
        let (on_timeout, own) =
            (Check::fail("dir.owner", what, "raise --timeout"), (Arc::clone(config), dir.clone()));
        let check = async move |found: &Findings| found.add(directories::owner(&own.0, &own.1));
        jobs.push(Job::of_checks(on_timeout, check));
        let on_timeout = timed_out("disk.sync", &format!("{}: the disk", dir.display()), MOUNTS);
        let config = Arc::clone(config);
        let checks = async move |found: &Findings| directories::check(&config, &dir, found);
        jobs.push(Job::of_checks(on_timeout, checks));
    }
    let own = Arc::clone(config);
    let checks = async move |found: &Findings| contents::check(&own, found).await;
    jobs.push(Job::of_checks(timed_out(contents::NAME, "reading the data", MOUNTS), checks));
    if config.is_broker() {
        let on_timeout = Check::warn(write_limit::NAME, "fetching metrics timed out", MOUNTS);
        let config = Arc::clone(config);
        let check =
            async move |found: &Findings| write_limit::check(&config, deadline, found).await;
        jobs.push(Job::of_checks(on_timeout, check));
    }
    jobs.push(start(timed_out("port", "checking the ports", MOUNTS), network::check_ports));
    let on_timeout = Check::fail("listener", "resolving the hosts timed out", RESOLVER);
    jobs.push(start(on_timeout, network::check_reachable));
    for name in network::host_names(config) {
        let what = format!("{} {}, whose lookup", name.purpose, name.host);
        let on_timeout = timed_out("dns", &what, RESOLVER);
        let checks = async move |findings: &Findings| findings.add(network::resolve(&name));
        jobs.push(Job::of_checks(on_timeout, checks));
    }
    let on_timeout = timed_out(certificates::NAME, "reading a keystore", "check its file");
    jobs.push(start(on_timeout, certificates::check));
    for key_set in config.key_sets.iter().cloned() {
        let what = format!("listener {}: fetching the key set", key_set.listener);
        let checks = async move |found: &Findings| found.add(oauth::key_set(&key_set).await);
        jobs.push(Job::of_checks(timed_out(oauth::KEYS, &what, oauth::KEYS_REMEDY), checks));
    }
    for (name, security) in config.token_clients() {
        let what = format!("{name}: the request for a token");
        let checks = async move |found: &Findings| found.add(oauth::token(name, &security).await);
        jobs.push(Job::of_checks(timed_out(oauth::TOKEN, &what, oauth::TOKEN_REMEDY), checks));
    }
    if let Some(store) = config.remote.store.clone() {
        let what = format!("{}: the probe", store.location());
        let checks = async move |found: &Findings| found.add(store::probe(store).await);
        jobs.push(Job::of_checks(timed_out(store::NAME, &what, store::REMEDY), checks));
    }
    if wants_metrics {
        let config = Arc::clone(config);
        let fetch =
            async move |found: &Findings| bundle::local_metrics(&config, deadline, found).await;
        jobs.push(Job::of_checks(timed_out("bundle.metrics", "fetching metrics", MOUNTS), fetch));
    }
    jobs
}

fn cluster_job(place: Where, wants_metrics: bool, deadlines: Deadlines) -> Job<Finding> {
    let on_timeout = Check::fail("cluster", "checking the cluster timed out", "raise --timeout");
    let (bootstrap_by, finish_by) = (deadlines.start, deadlines.requests);
    Job::of_checks(on_timeout, async move |findings: &Findings| match place.resolve() {
        Ok((servers, settings)) => {
            let probe =
                cluster::Probe { settings, bootstrap_by, finish_by, wants_metrics, findings };
            probe.check(&servers).await;
        }
        Err(why) => {
            findings.add(Check::of_message(Status::Fail, "cluster", &why, "correct the option"))
        }
    })
}
