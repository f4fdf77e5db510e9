//! Performs the single runs of a measurement, on an embedded or an external cluster.

use super::args::PlanArgs;
use super::format::milliseconds;
use super::measured::Cluster;
use crate::exit::{ExitStatus, Failure};
use crate::load::Rate;
use crate::numbers::thousands;
use crate::options::args::Args;
use crate::options::given::is_given;
use crate::report::output::Output;
use crate::run::execute::execute;
use crate::run::target::Target;
use crate::run::topics::bootstrap;
use crate::session::Session;
use crate::terminal::status;
use crate::verdict::result::RunResult;
use std::cell::Cell;
use wire::messages::{DescribeClusterRequest, DescribeClusterResponse};

/// The embedded cluster has at most this many brokers, unless `--brokers` is set.
const EMBEDDED_BROKERS_MAX: u32 = 3;

/// The brokers and the replication factor to measure, given the size of an external cluster.
pub(super) fn topology(args: &PlanArgs, external_brokers: Option<u32>) -> Cluster {
    let planned = args.replicas.ceil() as u32;
    let given = u32::try_from(args.run.replication_factor).ok().filter(|factor| *factor > 0);
    let brokers = external_brokers.unwrap_or(match given {
        _ if is_given("brokers") => args.run.brokers,
        _ if planned == 1 && given.is_none_or(|factor| factor == 1) => 1,
        _ => EMBEDDED_BROKERS_MAX,
    });
    let replication_factor = given.unwrap_or(planned.min(brokers));
    Cluster { brokers, replication_factor, ..Cluster::default() }
}

/// Counts the brokers of an external cluster, and checks that `--broker-pid` covers them all.
pub(super) async fn external_brokers(run: &Args) -> Result<Option<u32>, Failure> {
    let Some(servers) = &run.bootstrap_server else { return Ok(None) };
    let (mut connection, _) = bootstrap(servers, &run.client()).await?;
    let request = DescribeClusterRequest::default();
    let response = connection.request::<_, DescribeClusterResponse>(&request).await;
    let brokers = response.map_or(1, |response| response.brokers.len().max(1));
    let pids = run.broker_pids();
    if let Some(pid) = pids.iter().find(|pid| runtime::process::usage(**pid).is_none()) {
        return Err(Failure::usage(format!("--broker-pid {pid}: no such process on this machine")));
    }
    if !pids.is_empty() && pids.len() < brokers {
        return Err(Failure::usage(format!(
            "--broker-pid names {} of the cluster's {brokers} brokers; list them all, or omit it to \
             plan without CPU measurements",
            pids.len()
        )));
    }
    Ok(Some(brokers as u32))
}

pub(super) struct Runner<'r> {
    /// The options of the baseline workload.
    base: Args,
    session: &'r Session,
    output: &'r Output,
    /// The cluster of all runs. A temporary embedded cluster is started afresh for each run
    /// instead, so that no run pays for the background writes of the previous one.
    shared: Option<Target>,
    runs: Cell<u32>,
}

impl<'r> Runner<'r> {
    pub(super) fn new(
        run: &Args,
        cluster: &Cluster,
        session: &'r Session,
        output: &'r Output,
    ) -> Result<Self, Failure> {
        let mut base = run.clone();
        base.replication_factor = i16::try_from(cluster.replication_factor).unwrap_or(i16::MAX);
        if base.bootstrap_server.is_none() {
            base.brokers = cluster.brokers;
        }
        let is_shared = base.bootstrap_server.is_some() || base.data_dir.is_some();
        let shared = is_shared.then(|| Target::of(&base)).transpose()?;
        Ok(Self { base, session, output, shared, runs: Cell::new(0) })
    }

    /// Runs the baseline workload at a rate, after `change` has adjusted its options.
    pub(super) async fn run(
        &self,
        name: &str,
        rate: f64,
        change: impl Fn(&mut Args),
    ) -> Result<RunResult, Failure> {
        let number = self.runs.get() + 1;
        self.runs.set(number);
        let mut run =
            Args { rate: Rate::Records(rate.round().max(1.0)), quiet: true, ..self.base.clone() };
        // Runs differ in partitions and replication factor, so each needs its own topic.
        run.topic = run.topic.map(|topic| format!("{topic}-{number:02}"));
        change(&mut run);
        let dir = self.output.subdirectory(&format!("{number:02}-{}", name.replace(' ', "-")))?;
        let result = match &self.shared {
            Some(target) => execute(&run, target, self.session, &dir).await?,
            None => execute(&run, &Target::of(&run)?, self.session, &dir).await?,
        };
        if self.session.is_interrupted() {
            let why = "interrupted before the plan was complete".to_owned();
            return Err(Failure { status: ExitStatus::Interrupted, message: why });
        }
        let ending = ExitStatus::from_code(result.exit_code);
        if matches!(ending, ExitStatus::RecordsLostOrRepeated | ExitStatus::OwnFailure) {
            let why = format!("the run \"{name}\" failed; see {}/report.html", dir.display());
            return Err(Failure { status: ending, message: why });
        }
        if !self.base.quiet {
            print_progress(name, &result);
        }
        Ok(result)
    }
}

fn print_progress(name: &str, result: &RunResult) {
    let used = result.resources.broker.as_ref();
    status!(
        "{name:<22} {:>9} records/s ({:>3.0}% of the rate)  {} broker cores  end-to-end p99 {} ms",
        thousands(result.throughput.acknowledged_per_s),
        result.throughput.schedule_met * 100.0,
        used.map_or("-".to_owned(), |used| format!("{:.2}", used.cpu_s / result.measured_s)),
        milliseconds(result.latency.end_to_end.p99_ms)
    );
}
