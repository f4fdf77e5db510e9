//! The embedded cluster: child processes of this very program, with a temporary directory.
#![expect(clippy::disallowed_types, reason = "the child process needs the user's environment")]

use crate::exit::Failure;
use crate::options::args::Args;
use crate::options::faults::Fault;
use crate::run::proxy::{ProxiedListener, Proxy};
use crate::terminal::status;
use model::text::Secrets;
use runtime::fs::{self, TemporaryDir};
use runtime::left_memory::LeftMemory;
use runtime::socket::Listener;
use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const ASKED: &str = "embedded-broker";
const METRICS: &str = "--weir.metrics.listen";
/// A broker whose data stay is given so long to stop.
const STOP_WITHIN: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(20);
/// Unless the user says otherwise. Members come together: there is no one else to wait for.
const OWN_SETTINGS: [[&str; 2]; 3] = [
    ["--group.initial.rebalance.delay.ms", "200"],
    [METRICS, "127.0.0.1:0"],
    ["--listeners", "127.0.0.1:0"],
];
const LISTENERS: &str = "listeners";
/// As many copies as Kafka's clusters mostly have.
const COPIES_MAX: usize = 3;
/// Below those that Linux hands out by itself: it would give one to another socket before a node listens there.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// Becomes the broker if this process was started as one.
pub(crate) fn serve_if_asked() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    if args.next()? != ASKED {
        return None;
    }
    runtime::process::die_with_parent();
    let own = ["weir", "serve"].map(OsString::from);
    Some(weir::cli::main(own.into_iter().chain(args)))
}

/// The embedded cluster: one broker, or several that are their own controllers. Dropping it stops it and removes its data.
pub(crate) struct EmbeddedCluster {
    /// In the order of their ids, from 1 on.
    brokers: Vec<Broker>,
    path: PathBuf,
    /// Set if its data go with it.
    temporary: Option<TemporaryData>,
    /// By which its brokers reach each other, if they are to be cut.
    links: Option<Proxy>,
}

/// Brokers that were started again, and are yet to say that they serve. Who is not waited for any more is stopped.
pub(crate) struct Starting {
    which: std::ops::Range<usize>,
    pids: Vec<u32>,
    told: std::sync::mpsc::Receiver<Result<Vec<Broker>, Failure>>,
}

impl Drop for Starting {
    fn drop(&mut self) {
        self.pids.iter().for_each(|pid| runtime::process::terminate(*pid));
    }
}

/// One process of it.
struct Broker {
    child: Child,
    address: String,
    /// Where it tells Prometheus, unless it was told not to.
    metrics: Option<String>,
    settings: Vec<String>,
    path: PathBuf,
    /// Set before the cluster stops, when each broker warns about the loss of the others.
    is_muted: Arc<AtomicBool>,
}

fn cannot(why: impl std::fmt::Display) -> Failure {
    Failure::unreachable(format!("cannot start the embedded broker: {why}"))
}

/// Removes the shared-memory tail cache that a killed broker with this log directory has left.
fn remove_left_memory(dir: &Path) {
    // The broker notes in this file where it keeps the cache.
    let Ok(memory_dir) = std::fs::read_to_string(dir.join("memory")) else { return };
    let left = LeftMemory::find(Path::new(&memory_dir), dir).into_iter();
    left.filter(|memory| memory.is_of(dir)).for_each(|memory| drop(memory.remove()));
}

/// Removes the caches of the broker in a temporary directory, or of the brokers below it.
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

/// Ports that nobody has at the moment.
fn free_ports(count: usize) -> Result<Vec<u16>, Failure> {
    // Loadgens that start together look in different places.
    let first = std::process::id() as usize * 101 % PORTS.len();
    let is_free =
        |port: &u16| Listener::bind(SocketAddr::from(([127, 0, 0, 1], *port)), false).is_ok();
    let all = PORTS.cycle().skip(first).take(PORTS.len());
    let ports: Vec<u16> = all.filter(is_free).take(count).collect();
    if ports.len() < count {
        return Err(cannot(format!("fewer than {count} of the ports {PORTS:?} are free")));
    }
    Ok(ports)
}

/// Where a node has its own listeners, and where the others find them.
struct Doors {
    controllers: Vec<u16>,
    /// Of brokers: each has one for the others alone only where its links may be cut.
    brokers: Vec<u16>,
    told: Vec<u16>,
    links: Proxy,
}

impl Doors {
    fn make(count: usize) -> Result<Self, Failure> {
        let mut controllers = free_ports(2 * count)?;
        let brokers = controllers.split_off(count);
        let door = |(at, port): (usize, &u16)| ProxiedListener { broker: at % count, port: *port };
        let doors = controllers.iter().chain(&brokers).enumerate().map(door);
        let (links, told) = Proxy::open(count, doors.collect())?;
        Ok(Self { controllers, brokers, told, links })
    }

    /// What has a broker use them.
    fn settings_of(&self, at: usize) -> Vec<String> {
        let (count, told) = (self.brokers.len(), &self.told);
        let listeners = format!(
            "127.0.0.1:0,PEERS://127.0.0.1:{},CONTROLLER://127.0.0.1:{}",
            self.brokers[at], self.controllers[at]
        );
        let advertised = format!(
            "PLAINTEXT://127.0.0.1:0,PEERS://127.0.0.1:{},CONTROLLER://127.0.0.1:{}",
            told[count + at],
            told[at]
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

/// What makes each of several brokers a node of their cluster.
fn settings_of_each(count: usize, doors: Option<&Doors>) -> Result<Vec<Vec<String>>, Failure> {
    if count == 1 {
        return Ok(vec![Vec::new()]);
    }
    let ports = match doors {
        Some(doors) => doors.told[..count].to_vec(),
        None => free_ports(count)?,
    };
    let servers: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    // They share the processors of this machine.
    let shards = (runtime::thread::cpus().len() / count).max(1);
    let copies = count.min(COPIES_MAX);
    let of = |(at, port): (usize, &u16)| {
        let settings = [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", (at + 1).to_string()),
            ("controller.quorum.bootstrap.servers", servers.join(",")),
            ("default.replication.factor", copies.to_string()),
            ("min.insync.replicas", (copies / 2 + 1).min(copies).to_string()),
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
        let (temporary, path) = match &args.data_dir {
            Some(path) => (None, path.clone()),
            None => {
                let parent = std::env::temp_dir();
                // What a loadgen left behind that was killed.
                TemporaryDir::sweep(&parent, "loadgen", remove_all_left_memory);
                let temporary = TemporaryDir::new(&parent, "loadgen").map_err(cannot)?;
                let path = temporary.path().to_owned();
                (Some(TemporaryData(temporary)), path)
            }
        };
        let count = args.brokers as usize;
        let doors = args.fault.iter().any(Fault::cuts).then(|| Doors::make(count)).transpose()?;
        let mut begun = Vec::new();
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
                // Each setting may be given once.
                if let Some(place) = settings.iter().position(|known| *known == name) {
                    settings.drain(place..place + 2);
                }
                settings.extend([name, value.to_owned()]);
            }
            let path = if count == 1 { path.clone() } else { path.join((at + 1).to_string()) };
            let child = begin(&path, &settings)?;
            doors.iter().for_each(|doors| doors.links.know(at, child.id()));
            begun.push((child, path, settings));
        }
        // They find each other only once all of them are there.
        let brokers = until_all_ready(begun)?;
        Ok(Self { brokers, path, temporary, links: doors.map(|doors| doors.links) })
    }

    /// HOST:PORT of all, with commas.
    pub(crate) fn servers(&self) -> String {
        let all: Vec<&str> = self.brokers.iter().map(|broker| broker.address.as_str()).collect();
        all.join(",")
    }

    /// Which of them is there.
    pub(crate) fn at(&self, address: &str) -> Option<usize> {
        self.brokers.iter().position(|broker| broker.address == address)
    }

    pub(crate) fn metrics(&self) -> Option<String> {
        self.brokers[0].metrics.clone()
    }

    /// Whether nothing of it is left when it is dropped.
    pub(crate) fn is_thrown_away(&self) -> bool {
        self.temporary.is_some()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.brokers.iter().map(|broker| broker.child.id()).collect()
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.path
    }

    /// kill -9 of one.
    pub(crate) fn kill(&mut self, which: usize) {
        self.brokers[which].kill();
    }

    /// Removes all that a killed one had.
    pub(crate) fn wipe(&self, which: usize) -> Result<(), String> {
        let path = &self.brokers[which].path;
        remove_left_memory(path);
        fs::remove_dir_all(path).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Cuts one off from the others, or ends that.
    pub(crate) fn cut(&self, which: usize, is_cut: bool) {
        self.links.iter().for_each(|links| links.cut(which, is_cut));
    }

    /// Removes what all of them, killed, left in memory.
    pub(crate) fn lose_memory(&self) {
        self.brokers.iter().for_each(|broker| remove_left_memory(&broker.path));
    }

    /// Starts these again on the same data and addresses. They may wait for each other, and loadgen measures meanwhile.
    pub(crate) fn start_again(
        &mut self,
        which: std::ops::Range<usize>,
    ) -> Result<Starting, Failure> {
        let mut begun = Vec::new();
        for which in which.clone() {
            let child = self.begin_again(which)?;
            let Broker { path, settings, .. } = &self.brokers[which];
            begun.push((child, path.clone(), settings.clone()));
        }
        let pids = begun.iter().map(|(child, ..)| child.id()).collect();
        let (tell, told) = std::sync::mpsc::channel();
        let wait = move || drop(tell.send(until_all_ready(begun)));
        runtime::thread::spawn("brokers-start", None, wait).map_err(cannot)?;
        Ok(Starting { which, pids, told })
    }

    /// Whether they serve by now, and are in the place of those that were killed.
    pub(crate) fn has_started(&mut self, starting: &mut Starting) -> Result<bool, Failure> {
        let Ok(ready) = starting.told.try_recv() else { return Ok(false) };
        starting.pids.clear();
        self.brokers.splice(starting.which.clone(), ready?);
        Ok(true)
    }

    fn begin_again(&mut self, which: usize) -> Result<Child, Failure> {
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
        let child = begin(&broker.path, &broker.settings)?;
        self.links.iter().for_each(|links| links.know(which, child.id()));
        Ok(child)
    }
}

fn begin(data: &Path, settings: &[String]) -> Result<Child, Failure> {
    let program = std::env::current_exe().map_err(cannot)?;
    let is_said = |name: &str| settings.iter().step_by(2).any(|setting| setting == name);
    let unsaid = OWN_SETTINGS.into_iter().filter(|[name, _]| !is_said(name));
    Command::new(program)
        .arg(ASKED)
        .arg("--log.dirs")
        .arg(data)
        .args(unsaid.flatten())
        .args(settings)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Ctrl-C is for loadgen, which then stops its broker.
        .process_group(0)
        .spawn()
        .map_err(cannot)
}

/// Waits for all at once: if one ends, the others would wait for it for ever.
fn until_all_ready(begun: Vec<(Child, PathBuf, Vec<String>)>) -> Result<Vec<Broker>, Failure> {
    let pids: Vec<u32> = begun.iter().map(|(child, ..)| child.id()).collect();
    let (tell, told) = std::sync::mpsc::channel();
    for (at, (child, path, settings)) in begun.into_iter().enumerate() {
        let tell = tell.clone();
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
            let _ = tell.send((at, ready.map(broker)));
        };
        runtime::thread::spawn("broker-start", None, wait).map_err(cannot)?;
    }
    drop(tell);
    let mut ready = std::collections::BTreeMap::new();
    for (at, broker) in told {
        if broker.is_err() {
            let others = pids.iter().filter(|pid| **pid != pids[at]);
            others.for_each(|pid| runtime::process::terminate(*pid));
        }
        ready.insert(at, broker?);
    }
    Ok(ready.into_values().collect())
}

/// The process, where it listens, and where it tells Prometheus.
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
        let mut said = String::new();
        let stderr = BufReader::new(child.stderr.take().expect("piped"));
        for line in stderr.lines().map_while(Result::ok).filter(|line| !line.trim().is_empty()) {
            // Of a usage error the first line says what was wrong.
            if said.is_empty() || !said.starts_with("error:") {
                said = line;
            }
        }
        let _ = child.wait();
        return Err(cannot(said));
    };
    let address = address.to_owned();
    let mut metrics = None;
    let said = settings.chunks_exact(2).find(|pair| pair[0] == METRICS);
    if said.is_none_or(|pair| !pair[1].is_empty()) {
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
        if self.is_thrown_away() {
            self.brokers.iter_mut().for_each(Broker::kill);
            return;
        }
        for broker in &self.brokers {
            // It may stand still after an interrupted pause.
            runtime::process::resume(broker.child.id());
            runtime::process::terminate(broker.child.id());
        }
        let mut steps = STOP_WITHIN.as_millis() / LOOK.as_millis();
        for broker in &mut self.brokers {
            while steps > 0 && matches!(broker.child.try_wait(), Ok(None)) {
                steps -= 1;
                runtime::thread::pause(LOOK);
            }
            // It loses nothing that it promised to keep.
            broker.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_always_shown_and_warnings_only_between_start_and_stop() {
        let shown = |line: &str| [false, true].map(|is_muted| is_shown(line, is_muted));
        assert_eq!(shown("0Z ERROR [storage] Failed to open the log."), [true, true]);
        assert_eq!(shown("0Z WARN [replication] The fetcher is reconnecting."), [true, false]);
        assert_eq!(shown("0Z WARN [cluster] The broker is not registered yet."), [false, false]);
        assert_eq!(shown("0Z INFO [server] Started."), [false, false]);
    }
}
