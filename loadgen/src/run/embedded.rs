//! The embedded cluster: Weir brokers that run as child processes of the loadgen executable, by
//! default in a temporary directory.
#![expect(clippy::disallowed_types, reason = "the child process needs the user's environment")]

use crate::exit::Failure;
use crate::options::args::Args;
use crate::options::faults::Fault;
use crate::run::data_directory::DataDirectory;
use crate::run::proxy::{ProxiedListener, Proxy};
use crate::terminal::{erase_progress_line, status};
use model::text::Secrets;
use runtime::fs::{self, TemporaryDir};
use runtime::left_memory::OrphanedMemory;
use runtime::socket::Listener;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const SUBCOMMAND: &str = "embedded-broker";
const METRICS: &str = "--weir.metrics.listen";
/// The time that brokers with a persistent data directory get to shut down before they are killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Broker settings that apply unless the user overrides them. The initial rebalance delay is short,
/// because loadgen's consumers all join at the same time.
const DEFAULT_SETTINGS: [[&str; 2]; 3] = [
    ["--group.initial.rebalance.delay.ms", "200"],
    [METRICS, "127.0.0.1:0"],
    ["--listeners", "127.0.0.1:0"],
];
const LISTENERS: &str = "listeners";
/// The highest default replication factor, which is the usual one for Kafka clusters.
const REPLICATION_FACTOR_MAX: usize = 3;
/// The ports for fixed listeners. They lie below Linux's ephemeral range, where another socket
/// could get a port before the node binds it.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// Runs the broker if this process was started as an embedded broker.
pub(crate) fn serve_if_requested() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    if args.next()? != SUBCOMMAND {
        return None;
    }
    runtime::process::die_with_parent();
    Some(launcher::serve::main(args))
}

/// The embedded cluster: one standalone broker, or several combined nodes. Dropping the value stops
/// the brokers and removes their data if it is temporary.
pub(crate) struct EmbeddedCluster {
    /// The brokers in order of node ID, which starts at 1.
    brokers: Vec<Broker>,
    path: PathBuf,
    /// The temporary data directory, or `None` with `--data-dir`.
    temporary: Option<TemporaryData>,
    /// The directory of `--data-dir`.
    _claimed: Option<DataDirectory>,
    /// The proxy between the brokers, if the run injects network partitions.
    proxy: Option<Proxy>,
}

/// Restarted brokers that have not yet reported that they are ready. Dropping the value before then
/// terminates them.
pub(crate) struct Starting {
    which: std::ops::Range<usize>,
    pids: Vec<u32>,
    ready: std::sync::mpsc::Receiver<Result<Vec<Broker>, Failure>>,
}

impl Drop for Starting {
    fn drop(&mut self) {
        self.pids.iter().for_each(|pid| runtime::process::terminate(*pid));
    }
}

/// One broker process of the embedded cluster.
struct Broker {
    child: Child,
    address: String,
    /// The address of the broker's Prometheus endpoint, unless that is disabled.
    metrics: Option<String>,
    settings: Vec<String>,
    path: PathBuf,
    /// Set before the cluster stops, when each broker warns about the loss of the others.
    is_muted: Arc<AtomicBool>,
}

fn start_failure(why: impl std::fmt::Display) -> Failure {
    Failure::unreachable(format!("cannot start the embedded broker: {why}"))
}

/// Removes the shared-memory tail cache that a killed broker with this log directory has left.
fn remove_left_memory(dir: &Path) {
    // The broker's `memory` file names the directory of its shared-memory tail cache.
    let Ok(memory_dir) = std::fs::read_to_string(dir.join("memory")) else { return };
    let left = OrphanedMemory::find(Path::new(&memory_dir), dir);
    left.filter(|memory| memory.is_of(dir)).for_each(|memory| drop(memory.remove()));
}

/// Removes the shared-memory tail caches that killed brokers have left, for the log directory `top`
/// and for each of its subdirectories.
fn remove_all_left_memory(top: &Path) {
    let below = fs::list(top).unwrap_or_default().into_iter().map(|name| top.join(name));
    below.chain([top.to_owned()]).for_each(|dir| remove_left_memory(&dir));
}

/// A temporary directory for brokers. Their caches in shared memory are removed with it.
struct TemporaryData(TemporaryDir);

impl Drop for TemporaryData {
    fn drop(&mut self) {
        remove_all_left_memory(self.0.path());
    }
}

/// Refuses a temporary directory that `log.dirs` would split into two other directories.
fn without_comma(dir: PathBuf) -> Result<PathBuf, Failure> {
    match dir.as_os_str().as_encoded_bytes().contains(&b',') {
        true => Err(start_failure("TMPDIR has a comma; set another one, or use --data-dir")),
        false => Ok(dir),
    }
}

/// Finds `count` ports that are currently unused.
fn free_ports(count: usize) -> Result<Vec<u16>, Failure> {
    // Concurrent loadgen processes start their search at different ports.
    let first = std::process::id() as usize * 101 % PORTS.len();
    let is_free =
        |port: &u16| Listener::bind(SocketAddr::from(([127, 0, 0, 1], *port)), false).is_ok();
    let all = PORTS.cycle().skip(first).take(PORTS.len());
    let ports: Vec<u16> = all.filter(is_free).take(count).collect();
    if ports.len() < count {
        return Err(start_failure(format!("fewer than {count} of the ports {PORTS:?} are free")));
    }
    Ok(ports)
}

/// The controller and inter-broker ports of all nodes, and the proxy ports that the nodes advertise
/// instead.
struct ProxiedPorts {
    controllers: Vec<u16>,
    /// The inter-broker ports. A broker has a separate inter-broker listener only if the run
    /// injects network partitions.
    brokers: Vec<u16>,
    advertised: Vec<u16>,
    proxy: Proxy,
}

impl ProxiedPorts {
    fn open(count: usize) -> Result<Self, Failure> {
        let mut controllers = free_ports(2 * count)?;
        let brokers = controllers.split_off(count);
        let listener =
            |(at, port): (usize, &u16)| ProxiedListener { broker: at % count, port: *port };
        let doors = controllers.iter().chain(&brokers).enumerate().map(listener);
        let (links, reported) = Proxy::open(count, doors.collect())?;
        Ok(Self { controllers, brokers, advertised: reported, proxy: links })
    }

    /// The listener settings that make the broker at index `at` use these ports.
    fn settings_of(&self, at: usize) -> Vec<String> {
        let (count, reported) = (self.brokers.len(), &self.advertised);
        let listeners = format!(
            "127.0.0.1:0,PEERS://127.0.0.1:{},CONTROLLER://127.0.0.1:{}",
            self.brokers[at], self.controllers[at]
        );
        let advertised = format!(
            "PLAINTEXT://127.0.0.1:0,PEERS://127.0.0.1:{},CONTROLLER://127.0.0.1:{}",
            reported[count + at],
            reported[at]
        );
        let settings = [
            (LISTENERS, listeners),
            ("advertised.listeners", advertised),
            ("inter.broker.listener.name", "PEERS".to_owned()),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT".to_owned()),
        ];
        settings.into_iter().flat_map(|(name, value)| [format!("--{name}"), value]).collect()
    }
}

/// The default replication factor and `min.insync.replicas` of an embedded cluster.
pub(crate) fn default_replication(brokers: usize) -> (usize, usize) {
    let factor = brokers.min(REPLICATION_FACTOR_MAX);
    (factor, factor / 2 + 1)
}

/// The settings that make each broker a combined node of the cluster. A single broker needs none.
fn settings_of_each(
    count: usize,
    doors: Option<&ProxiedPorts>,
) -> Result<Vec<Vec<String>>, Failure> {
    if count == 1 {
        return Ok(vec![Vec::new()]);
    }
    let ports = match doors {
        Some(doors) => doors.advertised[..count].to_vec(),
        None => free_ports(count)?,
    };
    let servers: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    // The brokers share this machine's CPUs.
    let shards = (runtime::thread::cpus().len() / count).max(1);
    let (replication_factor, in_sync) = default_replication(count);
    let of = |(at, port): (usize, &u16)| {
        let settings = [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", (at + 1).to_string()),
            ("controller.quorum.bootstrap.servers", servers.join(",")),
            ("default.replication.factor", replication_factor.to_string()),
            ("min.insync.replicas", in_sync.to_string()),
            ("weir.shards", shards.to_string()),
        ];
        let own = settings.into_iter().flat_map(|(name, value)| [format!("--{name}"), value]);
        let listeners = match doors {
            Some(doors) => doors.settings_of(at),
            None => {
                let listeners = format!("127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
                vec![format!("--{LISTENERS}"), listeners]
            }
        };
        own.chain(listeners).collect()
    };
    Ok(ports.iter().enumerate().map(of).collect())
}

impl EmbeddedCluster {
    pub(crate) fn start(args: &Args) -> Result<Self, Failure> {
        let claimed = args.data_dir.as_deref().map(DataDirectory::claim).transpose()?;
        let (temporary, path) = match &args.data_dir {
            Some(path) => (None, path.clone()),
            None => {
                let parent = without_comma(std::env::temp_dir())?;
                // Remove the directories that killed loadgen processes left behind.
                TemporaryDir::sweep(&parent, "loadgen", remove_all_left_memory);
                let temporary = TemporaryDir::new(&parent, "loadgen").map_err(start_failure)?;
                let path = temporary.path().to_owned();
                (Some(TemporaryData(temporary)), path)
            }
        };
        let count = args.brokers as usize;
        let doors = args
            .fault
            .iter()
            .any(Fault::is_network_partition)
            .then(|| ProxiedPorts::open(count))
            .transpose()?;
        let mut spawned = Vec::new();
        for (at, mut settings) in settings_of_each(count, doors.as_ref())?.into_iter().enumerate() {
            settings
                .extend(args.io.iter().flat_map(|io| ["--weir.io", io.name()]).map(str::to_owned));
            if let Some(rack) = args.rack_of(at) {
                let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
                let added = ["--broker.rack", rack, "--replica.selector.class", selector];
                settings.extend(added.map(str::to_owned));
            }
            for setting in &args.broker_config {
                let (key, value) = setting.split_once('=').expect("checked when parsed");
                let name = format!("--{key}");
                // The broker accepts each setting only once, so replace an earlier value.
                if let Some(place) = settings.iter().position(|known| *known == name) {
                    settings.drain(place..place + 2);
                }
                settings.extend([name, value.to_owned()]);
            }
            let path = if count == 1 { path.clone() } else { path.join((at + 1).to_string()) };
            let child = spawn_broker(&path, &settings)?;
            doors.iter().for_each(|doors| doors.proxy.set_pid(at, child.id()));
            spawned.push((child, path, settings));
        }
        // The brokers become ready only together, so all are spawned before any is awaited.
        let brokers = until_all_ready(spawned)?;
        Ok(Self {
            brokers,
            path,
            temporary,
            _claimed: claimed,
            proxy: doors.map(|doors| doors.proxy),
        })
    }

    /// The bootstrap servers: each broker's HOST:PORT, separated by commas.
    pub(crate) fn servers(&self) -> String {
        let all: Vec<&str> = self.brokers.iter().map(|broker| broker.address.as_str()).collect();
        all.join(",")
    }

    /// The index of the broker that listens on `address`.
    pub(crate) fn index_of(&self, address: &str) -> Option<usize> {
        self.brokers.iter().position(|broker| broker.address == address)
    }

    pub(crate) fn metrics(&self) -> Option<String> {
        self.brokers[0].metrics.clone()
    }

    pub(crate) fn all_metrics(&self) -> Vec<String> {
        self.brokers.iter().filter_map(|broker| broker.metrics.clone()).collect()
    }

    /// Whether the cluster's data is deleted when the cluster is dropped.
    pub(crate) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.brokers.iter().map(|broker| broker.child.id()).collect()
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.path
    }

    /// Kills the broker at index `which` with SIGKILL.
    pub(crate) fn kill(&mut self, which: usize) {
        self.brokers[which].kill();
    }

    /// Deletes the log directory and the shared-memory tail cache of a killed broker.
    pub(crate) fn wipe(&self, which: usize) -> Result<(), String> {
        let path = &self.brokers[which].path;
        remove_left_memory(path);
        fs::remove_dir_all(path).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Starts or heals a network partition between one broker and the others.
    pub(crate) fn set_isolated(&self, which: usize, is_cut: bool) {
        self.proxy.iter().for_each(|links| links.set_isolated(which, is_cut));
    }

    /// Removes the shared-memory tail caches of all brokers, which must have been killed.
    pub(crate) fn lose_memory(&self) {
        self.brokers.iter().for_each(|broker| remove_left_memory(&broker.path));
    }

    /// Restarts these brokers with the same data and addresses. Returns without waiting, because
    /// the brokers may wait for each other and loadgen must keep measuring.
    pub(crate) fn restart(&mut self, which: std::ops::Range<usize>) -> Result<Starting, Failure> {
        let mut spawned = Vec::new();
        for which in which.clone() {
            let child = self.respawn(which)?;
            let Broker { path, settings, .. } = &self.brokers[which];
            spawned.push((child, path.clone(), settings.clone()));
        }
        let pids = spawned.iter().map(|(child, ..)| child.id()).collect();
        let (report, reported) = std::sync::mpsc::channel();
        let wait = move || drop(report.send(until_all_ready(spawned)));
        runtime::thread::spawn("brokers-start", None, wait).map_err(start_failure)?;
        Ok(Starting { which, pids, ready: reported })
    }

    /// Returns whether the restarted brokers are ready. If so, they replace the killed ones.
    pub(crate) fn has_started(&mut self, starting: &mut Starting) -> Result<bool, Failure> {
        let Ok(ready) = starting.ready.try_recv() else { return Ok(false) };
        starting.pids.clear();
        self.brokers.splice(starting.which.clone(), ready?);
        Ok(true)
    }

    fn respawn(&mut self, which: usize) -> Result<Child, Failure> {
        let broker = &mut self.brokers[which];
        let place = broker.settings.iter().position(|name| *name == format!("--{LISTENERS}"));
        match place {
            Some(at) => {
                let (_, others) = broker.settings[at + 1].split_once(',').unwrap_or_default();
                broker.settings[at + 1] = format!("{},{others}", broker.address);
            }
            None => {
                let name = format!("--{LISTENERS}");
                broker.settings.extend([name, broker.address.clone()]);
            }
        }
        let child = spawn_broker(&broker.path, &broker.settings)?;
        self.proxy.iter().for_each(|links| links.set_pid(which, child.id()));
        Ok(child)
    }
}

fn spawn_broker(data: &Path, settings: &[String]) -> Result<Child, Failure> {
    let program = std::env::current_exe().map_err(start_failure)?;
    let is_set = |name: &str| settings.iter().step_by(2).any(|setting| setting == name);
    let defaults = DEFAULT_SETTINGS.into_iter().filter(|[name, _]| !is_set(name));
    let mut arguments = vec![SUBCOMMAND.into(), "--log.dirs".into(), data.into()];
    arguments.extend(defaults.flatten().map(Into::into).chain(settings.iter().map(Into::into)));
    let mut command = Command::new(program);
    launcher::process_list::pass_arguments(&mut command, &arguments);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // A separate process group keeps Ctrl-C from the broker. loadgen handles the signal and
        // then stops the broker.
        .process_group(0)
        .spawn()
        .map_err(start_failure)
}

/// Waits until all brokers are ready. The waits are concurrent, because if one broker exits, the
/// others would wait for it indefinitely.
fn until_all_ready(spawned: Vec<(Child, PathBuf, Vec<String>)>) -> Result<Vec<Broker>, Failure> {
    let pids: Vec<u32> = spawned.iter().map(|(child, ..)| child.id()).collect();
    let (report, reported) = std::sync::mpsc::channel();
    for (at, (child, path, settings)) in spawned.into_iter().enumerate() {
        let report = report.clone();
        let wait = move || {
            let is_muted = Arc::new(AtomicBool::new(false));
            let ready = until_ready(child, &settings, Arc::clone(&is_muted));
            let broker = |(child, address, metrics)| Broker {
                child,
                address,
                metrics,
                settings,
                path,
                is_muted,
            };
            let _ = report.send((at, ready.map(broker)));
        };
        runtime::thread::spawn("broker-start", None, wait).map_err(start_failure)?;
    }
    drop(report);
    let mut ready = std::collections::BTreeMap::new();
    for (at, broker) in reported {
        if broker.is_err() {
            let others = pids.iter().filter(|pid| **pid != pids[at]);
            others.for_each(|pid| runtime::process::terminate(*pid));
        }
        ready.insert(at, broker?);
    }
    Ok(ready.into_values().collect())
}

/// Waits until the broker is ready, and returns its process, its client address and its metrics
/// address.
fn until_ready(
    mut child: Child,
    settings: &[String],
    is_muted: Arc<AtomicBool>,
) -> Result<(Child, String, Option<String>), Failure> {
    let mut line = String::new();
    let stdout = child.stdout.take().expect("piped");
    let mut stdout = BufReader::new(stdout);
    let _ = stdout.read_line(&mut line);
    let Some(address) = line.trim().strip_prefix("listening on ") else {
        let mut message = String::new();
        let stderr = BufReader::new(child.stderr.take().expect("piped"));
        for line in stderr.lines().map_while(Result::ok).filter(|line| !line.trim().is_empty()) {
            // Keep the last line, except for a usage error, whose first line states the cause.
            if message.is_empty() || !message.starts_with("error:") {
                message = line;
            }
        }
        if let (Ok(status), true) = (child.wait(), message.is_empty()) {
            message = format!("its process ended without a message ({status})");
        }
        return Err(start_failure(message));
    };
    let address = address.to_owned();
    let mut metrics = None;
    let reported = settings.as_chunks().0.iter().find(|[name, _]| name == METRICS);
    if reported.is_none_or(|[_, address]| !address.is_empty()) {
        line.clear();
        let _ = stdout.read_line(&mut line);
        let told = line.trim().strip_prefix("metrics at http://");
        metrics = told.and_then(|told| told.strip_suffix("/metrics")).map(str::to_owned);
    }
    if let Some(stderr) = child.stderr.take() {
        let secrets = Secrets::of(settings);
        let _ = runtime::thread::spawn("broker-log", None, move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                if is_shown(&line, is_muted.load(Relaxed)) {
                    erase_progress_line();
                    status!("broker: {}", secrets.redact(&line));
                }
            }
        });
    }
    Ok((child, address, metrics))
}

/// Whether loadgen prints a log line of a broker that has started. It omits the warnings that
/// every start and stop of a cluster causes.
fn is_shown(line: &str, is_muted: bool) -> bool {
    let is_expected = line.contains(" WARN ") && (is_muted || line.contains("not registered yet"));
    !is_expected && !line.contains(" INFO ")
}

impl Broker {
    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for EmbeddedCluster {
    fn drop(&mut self) {
        self.brokers.iter().for_each(|broker| broker.is_muted.store(true, Relaxed));
        if self.is_temporary() {
            self.brokers.iter_mut().for_each(Broker::kill);
            return;
        }
        for broker in &self.brokers {
            // The broker may still be suspended by an interrupted pause fault.
            runtime::process::resume(broker.child.id());
            runtime::process::terminate(broker.child.id());
        }
        let mut steps = SHUTDOWN_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis();
        for broker in &mut self.brokers {
            while steps > 0 && matches!(broker.child.try_wait(), Ok(None)) {
                steps -= 1;
                runtime::thread::pause(POLL_INTERVAL);
            }
            // Killing a broker that is slow to stop loses no data that it guaranteed to keep.
            broker.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_that_ends_without_a_message_is_reported_with_its_exit_status() {
        let mut command = testkit::Command::new("sh");
        command.args(["-c", "exit 7"]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let failure = until_ready(command.spawn().unwrap(), &[], Arc::default()).unwrap_err();
        assert!(format!("{failure:?}").contains("exit status: 7"), "{failure:?}");
    }

    #[test]
    fn temporary_directory_with_a_comma_is_refused() {
        assert!(
            without_comma("/tmp/a,b".into()).is_err() && without_comma("/tmp/a b".into()).is_ok()
        );
    }

    #[test]
    fn broker_log_errors_are_always_shown_and_warnings_only_between_startup_and_shutdown() {
        let shown = |line: &str| [false, true].map(|is_muted| is_shown(line, is_muted));
        assert_eq!(shown("0Z ERROR [storage] Failed to open the log."), [true, true]);
        assert_eq!(shown("0Z WARN [replication] The fetcher is reconnecting."), [true, false]);
        assert_eq!(shown("0Z WARN [cluster] The broker is not registered yet."), [false, false]);
        assert_eq!(shown("0Z INFO [server] Started."), [false, false]);
    }
}
