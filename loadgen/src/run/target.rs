//! The cluster under load, external or embedded: its addresses, its resource usage and the
//! injection of faults.
#![expect(clippy::disallowed_types, reason = "the child process needs the user's environment")]

use crate::exit::Failure;
use crate::options::args::Args;
use crate::options::faults::{Action, Fault, FaultTarget};
use crate::options::io;
use crate::run::embedded::EmbeddedCluster;
use client::{Cluster, Settings, leaders_of};
use model::text::redacted;
use runtime::io_backend::IoChoice;
use runtime::process::{self, Usage};
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use wire::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

/// The polling interval while a fault is in progress.
const STEP: Duration = Duration::from_millis(20);

/// The cluster that a run sends its load to.
pub(crate) struct Target {
    servers: String,
    embedded: RefCell<Option<EmbeddedCluster>>,
    /// The processes of an external cluster that run on this machine.
    external_pids: Vec<u32>,
    metrics: Option<String>,
    /// The resource usage of broker processes that were killed.
    killed_usage: Cell<Usage>,
    pub(crate) data_dir: Option<PathBuf>,
}

impl Target {
    /// Creates the target, and starts the embedded cluster unless `--bootstrap-server` is set.
    pub(crate) fn of(args: &Args) -> Result<Self, Failure> {
        if args.io == Some(IoChoice::Uring) {
            runtime::check_uring().map_err(|error| Failure::own(io::explain(&error)))?;
        }
        args.check_inputs().map_err(Failure::usage)?;
        let embedded = match args.bootstrap_server {
            Some(_) => None,
            None => Some(EmbeddedCluster::start(args)?),
        };
        let servers = embedded.as_ref().map_or_else(
            || args.bootstrap_server.clone().unwrap_or_default(),
            EmbeddedCluster::servers,
        );
        let data_dir = embedded.as_ref().map(|cluster| cluster.data_dir().to_owned());
        Ok(Self {
            servers,
            embedded: RefCell::new(embedded),
            external_pids: args.broker_pids().to_vec(),
            metrics: args.broker_metrics.clone(),
            killed_usage: Cell::default(),
            data_dir,
        })
    }

    pub(crate) fn servers(&self) -> &str {
        &self.servers
    }

    /// The address of Weir's Prometheus endpoint, if known.
    pub(crate) fn metrics(&self) -> Option<String> {
        let embedded = self.embedded.borrow();
        let own = embedded.as_ref().and_then(EmbeddedCluster::metrics);
        self.metrics.clone().or(own)
    }

    /// The Prometheus endpoints of all embedded brokers.
    pub(crate) fn embedded_metrics(&self) -> Vec<String> {
        self.embedded.borrow().iter().flat_map(EmbeddedCluster::all_metrics).collect()
    }

    /// Whether the cluster and its data are deleted after the run.
    pub(crate) fn is_temporary(&self) -> bool {
        self.embedded.borrow().as_ref().is_some_and(EmbeddedCluster::is_temporary)
    }

    pub(crate) fn is_embedded(&self) -> bool {
        self.data_dir.is_some()
    }

    fn pids(&self) -> Vec<u32> {
        let embedded = self.embedded.borrow();
        embedded.as_ref().map_or_else(|| self.external_pids.clone(), EmbeddedCluster::pids)
    }

    /// The brokers' total resource usage so far, if they run on this machine.
    pub(crate) fn usage(&self) -> Option<Usage> {
        let pids = self.pids();
        let all = pids.iter().map(|pid| process::usage(*pid).unwrap_or_default());
        let concurrent = |a: Usage, b: Usage| Usage {
            resident_peak_bytes: a.resident_peak_bytes + b.resident_peak_bytes,
            ..sum(a, b)
        };
        all.reduce(concurrent).map(|running| sum(self.killed_usage.get(), running))
    }

    /// Returns the index of the embedded broker that a fault affects. Retries for up to 10 s,
    /// because an election may be in progress.
    pub(crate) async fn find(
        &self,
        target: FaultTarget,
        topics: &[String],
    ) -> Result<usize, String> {
        let until = clock::now() + Duration::from_secs(10);
        loop {
            match self.find_now(target, topics).await {
                Err(_) if clock::now() < until => timer::sleep(STEP).await,
                found => return found,
            }
        }
    }

    async fn find_now(&self, target: FaultTarget, topics: &[String]) -> Result<usize, String> {
        if self.pids().len() < 2 {
            return Ok(0);
        }
        let settings = Settings::plaintext("loadgen");
        if target == FaultTarget::Controller {
            let mut cluster = Cluster::open(&self.servers, &settings).await?;
            let request = DescribeQuorumRequest::of_metadata();
            let response: DescribeQuorumResponse = cluster.request(&request).await?;
            let leader = response.metadata().filter(|one| one.leader_id > 0);
            // Node IDs start at 1.
            return leader
                .map(|one| one.leader_id as usize - 1)
                .ok_or_else(|| "no controller is active".to_owned());
        }
        let mut leads: BTreeMap<String, usize> = BTreeMap::new();
        for leader in leaders_of(&self.servers, &settings, topics).await? {
            *leads.entry(leader).or_default() += 1;
        }
        let address = leads.into_iter().max_by_key(|(_, count)| *count).map(|(address, _)| address);
        let embedded = self.embedded.borrow();
        let found = address.and_then(|address| embedded.as_ref()?.index_of(&address));
        found.ok_or_else(|| "no partition has a leader".to_owned())
    }

    /// Kills an embedded broker and restarts it after `duration`. With `wipes`, the broker restarts
    /// without its data.
    async fn kill(
        &self,
        which: usize,
        wipes: bool,
        duration: Duration,
        running: &Cell<bool>,
    ) -> Result<(), String> {
        let used = process::usage(self.pids()[which]).unwrap_or_default();
        self.killed_usage.set(sum(self.killed_usage.get(), Usage { resident_bytes: 0, ..used }));
        if let Some(cluster) = self.embedded.borrow_mut().as_mut() {
            cluster.kill(which);
            if wipes {
                cluster.wipe(which)?;
            }
        }
        let lasted = wait_for_fault_end(duration, running).await;
        self.restart(which..which + 1).await.map_err(|failure| failure.message).and(lasted)
    }

    /// Restarts killed embedded brokers and waits until they are ready.
    async fn restart(&self, which: std::ops::Range<usize>) -> Result<(), Failure> {
        const WITHIN: Duration = Duration::from_secs(120);
        let starting = self.embedded.borrow_mut().as_mut().map(|all| all.restart(which));
        let Some(mut starting) = starting.transpose()? else { return Ok(()) };
        let until = clock::now() + WITHIN;
        while clock::now() < until {
            timer::sleep(STEP).await;
            if self
                .embedded
                .borrow_mut()
                .as_mut()
                .map_or(Ok(true), |all| all.has_started(&mut starting))?
            {
                return Ok(());
            }
        }
        Err(Failure::unreachable(format!("a restarted broker was not ready within {WITHIN:?}")))
    }

    /// Simulates a power loss: kills all embedded brokers, discards their shared-memory tail caches
    /// and restarts them after `duration`.
    async fn cut_power(&self, duration: Duration, running: &Cell<bool>) -> Result<(), String> {
        let used = self.pids().into_iter().filter_map(process::usage);
        let gone = used.map(|used| Usage { resident_bytes: 0, ..used });
        self.killed_usage.set(gone.fold(self.killed_usage.get(), sum));
        let count = self.pids().len();
        if let Some(cluster) = self.embedded.borrow_mut().as_mut() {
            (0..count).for_each(|which| cluster.kill(which));
            cluster.lose_memory();
        }
        let lasted = wait_for_fault_end(duration, running).await;
        self.restart(0..count).await.map_err(|failure| failure.message).and(lasted)
    }

    /// Injects a fault and reverts it after its duration, or earlier if the load ends (`running` is
    /// false). `which` is the broker index from `find`.
    pub(crate) async fn inject(
        &self,
        fault: &Fault,
        which: usize,
        running: &Cell<bool>,
    ) -> Result<(), String> {
        match &fault.action {
            Action::Kill(_) => self.kill(which, false, fault.long, running).await,
            Action::Wipe => self.kill(which, true, fault.long, running).await,
            Action::Pause(_) => {
                let pid = *self.pids().get(which).ok_or("there is no process to pause")?;
                process::pause(pid);
                let lasted = wait_for_fault_end(fault.long, running).await;
                process::resume(pid);
                lasted
            }
            Action::Partition(_) => {
                let cut = |is_cut| {
                    self.embedded
                        .borrow()
                        .iter()
                        .for_each(|cluster| cluster.set_isolated(which, is_cut));
                };
                cut(true);
                let lasted = wait_for_fault_end(fault.long, running).await;
                cut(false);
                lasted
            }
            Action::PowerCut => self.cut_power(fault.long, running).await,
            Action::Exec(command) => {
                let child = shell(command).spawn();
                let command = redacted(command);
                let mut child = child.map_err(|error| format!("sh -c {command:?}: {error}"))?;
                loop {
                    match child.try_wait() {
                        Ok(Some(status)) if status.success() => return Ok(()),
                        Ok(Some(status)) => return Err(format!("{command:?} ended with {status}")),
                        Ok(None) if running.get() => timer::sleep(STEP).await,
                        Ok(None) => {
                            return Err(format!(
                                "{command:?} was still running when the run ended"
                            ));
                        }
                        Err(error) => return Err(error.to_string()),
                    }
                }
            }
        }
    }
}

/// The shell that runs the command of a fault. It reads the command from its environment, because
/// other users can read its arguments.
fn shell(command: &str) -> Command {
    let mut shell = Command::new("sh");
    let script = r#"eval "unset WEIR_FAULT_COMMAND; $WEIR_FAULT_COMMAND""#;
    shell.args(["-c", script]).env("WEIR_FAULT_COMMAND", command);
    shell
}

/// Waits for `duration` or until the load ends. Returns an error if the load ended significantly
/// earlier.
async fn wait_for_fault_end(duration: Duration, running: &Cell<bool>) -> Result<(), String> {
    let until = clock::now() + duration;
    while running.get() && clock::now() < until {
        timer::sleep_until(until.min(clock::now() + STEP)).await;
    }
    // Allow some slack, because a fault that is scheduled to end with the load starts slightly
    // late.
    match Duration::from_nanos(until.since(clock::now())) {
        left if left > duration / 10 + 5 * STEP => {
            Err(format!("the load ended {left:.1?} before the fault's scheduled end"))
        }
        _ => Ok(()),
    }
}

fn sum(a: Usage, b: Usage) -> Usage {
    Usage {
        user_s: a.user_s + b.user_s,
        system_s: a.system_s + b.system_s,
        resident_peak_bytes: a.resident_peak_bytes.max(b.resident_peak_bytes),
        resident_bytes: a.resident_bytes + b.resident_bytes,
        disk_write_bytes: a.disk_write_bytes + b.disk_write_bytes,
    }
}
