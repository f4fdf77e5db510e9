//! `loadgen selftest --accuracy`: compares the figures of real runs with their known values.
#![expect(clippy::disallowed_types, reason = "the agents need the user's environment")]

use crate::calibrate::cases::{self, COMMON, Case};
use crate::calibrate::link::Link;
use crate::exit::{ExitStatus, Failure};
use crate::options::flags::parse_run;
use crate::report::output::{Output, pretty};
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::secure_channel::Secret;
use crate::session::Session;
use crate::statistics::median;
use crate::terminal::print_line;
use crate::verdict::gate::Verdict;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

const TOLERANCE: f64 = 0.05;
/// The maximum number of runs of an accuracy case. A case with a wrong figure is repeated, because
/// a stall of the machine can distort a latency, but not in every run.
const ATTEMPTS: usize = 3;

/// A `loadgen agent` child process, which generates load for this one. Dropping it kills the
/// process.
struct Agent {
    child: Child,
    address: String,
}

impl Agent {
    fn start(secret: &str) -> std::io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["agent", "--listen", "127.0.0.1:0", "--secret", "/dev/stdin"]);
        let (input, mut writer) = std::io::pipe()?;
        writer.write_all(secret.as_bytes())?;
        drop(writer);
        command.stdin(input);
        let mut agent =
            Self { child: command.stdout(Stdio::piped()).spawn()?, address: String::new() };
        let mut line = String::new();
        BufReader::new(agent.child.stdout.as_mut().expect("it is piped")).read_line(&mut line)?;
        line.trim().trim_start_matches("listening on ").clone_into(&mut agent.address);
        Ok(agent)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// One figure of a run's `result.json`, compared with the value that it is known to have.
#[derive(serde::Serialize)]
struct Checked {
    figure: String,
    truth: Value,
    reported: Value,
    is_right: bool,
}

/// Returns the number at a dot-separated path of `result.json`. For a path under `series`, the
/// per-second timeline, it returns the median over the measured seconds.
fn figure(result: &Value, path: &str) -> Option<f64> {
    let Some(name) = path.strip_prefix("series.") else {
        return result.pointer(&format!("/{}", path.replace('.', "/")))?.as_f64();
    };
    let measured = 0.5..result["measured_s"].as_f64()? + 0.5;
    let is_measured =
        |sample: &&Value| sample["at_s"].as_f64().is_some_and(|at| measured.contains(&at));
    let seconds = result["series"].as_array()?.iter().filter(is_measured);
    let values: Vec<f64> = seconds.filter_map(|sample| sample[name].as_f64()).collect();
    (!values.is_empty()).then(|| median(&values))
}

async fn check(
    case: &Case,
    agents: Option<(String, Secret)>,
    session: &Session,
    dir: &std::path::Path,
) -> Result<Vec<Checked>, Failure> {
    let link = Link::open(case.shape)?;
    let mut run =
        parse_run(COMMON.split_whitespace().chain(case.flags.split_whitespace()).map(Into::into))?;
    // The user's variables must not direct this load at a real cluster.
    (run.bootstrap_server, run.command_config, run.schema_registry) = (None, None, None);
    run.broker_config.push(format!("advertised.listeners={}", link.address));
    let broker = Target::of(&run)?;
    link.lead_to(broker.servers().parse().map_err(|_| Failure::own("the broker has no address"))?);
    run.broker_config.clear();
    run.bootstrap_server = Some(link.address.to_string());
    (run.agents, run.agents_secret) = agents.unzip();
    let result = json!(execute(&run, &Target::of(&run)?, session, dir).await?);
    let number = |(path, truth): (String, f64)| {
        let reported = figure(&result, &path);
        let is_right = reported.is_some_and(|value| (value - truth).abs() <= TOLERANCE * truth);
        Checked { figure: path, truth: json!(truth), reported: json!(reported), is_right }
    };
    let word = |(name, truth): (&str, Option<&str>)| Checked {
        figure: name.to_owned(),
        is_right: result[name] == json!(truth),
        truth: json!(truth),
        reported: result[name].clone(),
    };
    let words = [("outcome", Some(case.outcome)), ("own_limit", case.own_limit)].map(word);
    Ok((case.truth)(link.counts()).into_iter().map(number).chain(words).collect())
}

/// Runs the accuracy test cases whose names contain `only`, each once in this process alone and
/// once with two `loadgen agent` processes.
pub(super) async fn run(
    only: &str,
    session: &Session,
    output: &Output,
) -> Result<Verdict, Failure> {
    let mut cases = cases::all();
    let names: Vec<_> = cases.iter().map(|case| case.name).collect();
    cases.retain(|case| case.name.contains(only));
    if cases.is_empty() {
        return Err(Failure::usage(format!(
            "--accuracy {only}: the cases are {}",
            names.join(", ")
        )));
    }
    let (secret, text) = Secret::generate();
    let started: Result<Vec<Agent>, _> = (0..2).map(|_| Agent::start(&text)).collect();
    let agents =
        started.map_err(|error| Failure::own(format!("cannot start an agent: {error}")))?;
    let addresses = agents.iter().map(|agent| &*agent.address).collect::<Vec<_>>().join(",");
    let (mut all, mut wrong) = (Vec::new(), 0);
    for (case, has_agents) in cases.iter().flat_map(|case| [(case, false), (case, true)]) {
        let name = format!("{}{}", case.name, if has_agents { "-with-agents" } else { "" });
        let (mut figures, mut attempts) = (Vec::<Checked>::new(), 0);
        while attempts == 0 || attempts < ATTEMPTS && figures.iter().any(|one| !one.is_right) {
            attempts += 1;
            let dir = output.subdirectory(&format!("{name}-{attempts}"))?;
            let agents = has_agents.then(|| (addresses.clone(), secret.clone()));
            figures = check(case, agents, session, &dir).await?;
            if session.is_interrupted() {
                return Ok(Verdict::interrupted());
            }
        }
        let missed: Vec<_> = figures.iter().filter(|one| !one.is_right).collect();
        let (right, count) = (figures.len() - missed.len(), figures.len());
        print_line(&format!(
            "{name:<27} {right:>2} of {count:>2} figures within 5% (attempt {attempts})"
        ));
        for Checked { figure, truth, reported, .. } in &missed {
            print_line(&format!("  {figure} is {reported}, but should be {truth}"));
        }
        wrong += missed.len();
        all.push(json!({ "case": name, "attempts": attempts, "figures": figures }));
    }
    let json = json!({ "format": "weir-loadgen-accuracy", "format_version": 1, "cases": all });
    let verdict = verdict(wrong == 0);
    output.write("accuracy.json", &pretty(&verdict.add_to(json)))?;
    Ok(verdict)
}

/// The verdict of a self-test.
pub(super) fn verdict(is_accurate: bool) -> Verdict {
    match is_accurate {
        true => Verdict::new(ExitStatus::Success, "Every figure has its known value."),
        false => Verdict::shortfall("A figure differs from its known value."),
    }
}
