//! Runs Weir or Apache Kafka on one node or on several combined nodes, from equivalent settings.

use crate::bench::disks::Gp3Volume;
use crate::bench::measure::{admin, cpu_s, proc_field};
use crate::compat::security::certificates;
use crate::support::kafka;
use crate::support::server_process::spawn;
use crate::support::steps::{self, Done, program, top, write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use testkit::{Command, HANG_TIMEOUT, Process, free_address};

/// The segments of a node's internal topics and metadata log stay below this size.
const INTERNAL_BYTES_MAX: u64 = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Software {
    Weir,
    Kafka,
}

impl Software {
    pub(crate) fn name(self) -> String {
        match self {
            Self::Weir => "Weir".to_owned(),
            Self::Kafka => format!("Apache Kafka {}", kafka::NEWEST),
        }
    }
}

/// Running nodes. Dropping the value kills them and deletes their data, but keeps their logs.
pub(crate) struct Deployment {
    pub(crate) software: Software,
    pub(crate) home: PathBuf,
    /// The bootstrap servers of the plaintext listeners.
    pub(crate) servers: String,
    pub(crate) tls_servers: String,
    /// The time from the start of the processes to the first response to a metadata request.
    pub(crate) startup_s: f64,
    nodes: Vec<Process>,
    /// The directory above the nodes' data, in their mount namespace.
    data: PathBuf,
}

/// The listeners of one node.
struct Addresses {
    plaintext: String,
    tls: String,
    controller: String,
}

impl Deployment {
    /// Starts `count` nodes with empty data directories, and returns when all of them serve.
    pub(crate) fn start(software: Software, count: usize) -> Result<Self, String> {
        Self::start_on(None, software, count)
    }

    /// As [`Self::start`], with the data directories on `volume` if there is one.
    pub(crate) fn start_on(
        volume: Option<&Gp3Volume>,
        software: Software,
        count: usize,
    ) -> Result<Self, String> {
        let home = top().join("target/deployments").join(format!("{software:?}").to_lowercase());
        let _ = std::fs::remove_dir_all(&home);
        let trust = format!(
            "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={}/ca.pem\n",
            home.display()
        );
        write(&home.join("tls.properties"), &trust)?;
        certificates(&home)?;
        let free = |_| {
            let (plaintext, tls, controller) = (free_address(), free_address(), free_address());
            Ok(Addresses { plaintext, tls, controller })
        };
        let all = (0..count).map(free).collect::<Result<Vec<_>, String>>()?;
        let data = volume.map_or(home.clone(), |volume| volume.path.join(format!("{software:?}")));
        let commands = (0..count).map(|id| prepare(software, [&home, &data], volume, id, &all));
        let commands = commands.collect::<Result<Vec<_>, _>>()?;
        let mut deployment = Self {
            software,
            servers: all.iter().map(|node| &*node.plaintext).collect::<Vec<_>>().join(","),
            tls_servers: all.iter().map(|node| &*node.tls).collect::<Vec<_>>().join(","),
            startup_s: 0.0,
            nodes: Vec::new(),
            home,
            data,
        };
        let started = Instant::now();
        for (id, mut command) in commands.into_iter().enumerate() {
            deployment.nodes.push(spawn(&mut command, &deployment.home.join(id.to_string()))?);
        }
        deployment.startup_s = deployment.measure_startup_s(started)?;
        Ok(deployment)
    }

    /// Probes at a fixed short interval, because the backoff of `eventually` would add to the time.
    fn measure_startup_s(&mut self, started: Instant) -> Result<f64, String> {
        loop {
            let listens = self.servers.split(',').all(|server| TcpStream::connect(server).is_ok());
            let serves = |count| match count {
                1 => self.admin("topic list").is_ok(),
                _ => self
                    .admin("cluster brokers")
                    .is_ok_and(|brokers| brokers.matches("unfenced").count() == count),
            };
            if listens && serves(self.nodes.len()) {
                return Ok(started.elapsed().as_secs_f64());
            }
            let has_exited = |node: &mut Process| !matches!(node.try_wait(), Ok(None));
            if self.nodes.iter_mut().any(has_exited) || started.elapsed() > HANG_TIMEOUT {
                let (name, logs) = (self.software.name(), self.home.display());
                return Err(format!("{name} did not start; see the logs in {logs}"));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Runs an admin command of `weir`, which works with either software.
    fn admin(&self, words: &str) -> Result<String, String> {
        admin(&self.servers, words)
    }

    /// Creates a topic with a replica on every node.
    pub(crate) fn create_topic(&self, topic: &str, partitions: u64, setting: Option<&str>) -> Done {
        let setting = setting.map(|setting| format!(" -c {setting}")).unwrap_or_default();
        let replicas = self.nodes.len();
        self.admin(&format!("topic create {topic} -p {partitions} -r {replicas}{setting}"))
            .map(drop)
    }

    /// Deletes the records of the only topic that has any, and waits until its segments are gone. The
    /// topic stays, because its deletion would make Weir erase its journal during a later measurement.
    pub(crate) fn empty_topic(&self, topic: &str) -> Done {
        let retain =
            |ms: i64| self.admin(&format!("config set topic {topic} retention.ms={ms} --yes"));
        retain(1)?;
        let data = format!("/proc/{}/root{}", self.nodes[0].id(), self.data.display());
        testkit::try_eventually("the deletion of the segments", || {
            let directories = (0..self.nodes.len()).map(|id| format!("{data}/{id}/data"));
            let segments = directories.flat_map(|dir| steps::files_ending(dir.as_ref(), "log"));
            let bytes: u64 = segments.filter_map(|path| Some(path.metadata().ok()?.len())).sum();
            bytes <= INTERNAL_BYTES_MAX * self.nodes.len() as u64
        })?;
        retain(-1).map(drop)
    }

    /// The client properties for the TLS listeners.
    pub(crate) fn tls_config(&self) -> PathBuf {
        self.home.join("tls.properties")
    }

    /// The process IDs, separated by commas.
    pub(crate) fn pids(&self) -> String {
        self.nodes.iter().map(|node| node.id().to_string()).collect::<Vec<_>>().join(",")
    }

    fn sum(&self, of: impl Fn(u32) -> Result<f64, String>) -> Result<f64, String> {
        self.nodes.iter().map(|node| of(node.id())).sum()
    }

    pub(crate) fn cpu_s(&self) -> Result<f64, String> {
        self.sum(cpu_s)
    }

    pub(crate) fn resident_mb(&self) -> Result<f64, String> {
        Ok(self.sum(|pid| proc_field(pid, "status", "VmRSS:"))? * 1024.0 / 1e6)
    }

    /// The bytes that the nodes have written to storage. The kernel counts a buffered write when it
    /// dirties a page, so this includes bytes that are still in the page cache.
    pub(crate) fn disk_written_bytes(&self) -> Result<f64, String> {
        self.sum(|pid| proc_field(pid, "io", "write_bytes:"))
    }

    pub(crate) fn disk_read_bytes(&self) -> Result<f64, String> {
        self.sum(|pid| proc_field(pid, "io", "read_bytes:"))
    }

    /// Evicts the segments from the page cache. Unlike `drop_caches`, this needs no root and leaves
    /// the programs cached.
    pub(crate) fn evict_from_page_cache(&self) -> Done {
        let home = self.home.to_string_lossy();
        let rest = "-name *.log -size +64k -exec dd if={} iflag=nocache count=0 status=none ;";
        let args: Vec<&str> = std::iter::once(&*home).chain(rest.split(' ')).collect();
        steps::output("find", &args).map(drop)
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        let count = self.nodes.len();
        self.nodes.clear();
        for id in 0..count {
            let _ = std::fs::remove_dir_all(self.home.join(format!("{id}/data")));
        }
    }
}

/// Writes the settings of a node, formats its directory if necessary, and returns its command.
fn prepare(
    software: Software,
    [home, data]: [&Path; 2],
    volume: Option<&Gp3Volume>,
    id: usize,
    all: &[Addresses],
) -> Result<Command, String> {
    let (Addresses { plaintext, tls, controller }, count) = (&all[id], all.len());
    let clients = format!("PLAINTEXT://{plaintext},SSL://{tls}");
    let launch = |name: &str| volume.map_or_else(|| Command::new(name), |on| on.command(name));
    let mut settings = format!(
        "log.dirs={data}/{id}/data\nadvertised.listeners={clients}\nssl.keystore.type=PEM\n\
         ssl.keystore.location={home}/server.pem\ngroup.initial.rebalance.delay.ms=0\n\
         default.replication.factor={count}\nlog.retention.check.interval.ms=1000\n",
        data = data.display(),
        home = home.display()
    );
    settings += &match (software, count) {
        (Software::Weir, 1) => format!("listeners={clients}\n"),
        _ => format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.listener.names=CONTROLLER\n\
             listeners={clients},CONTROLLER://{controller}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT\n"
        ),
    };
    let file = home.join(format!("{id}/server.properties"));
    if software == Software::Weir {
        if count > 1 {
            let controllers: Vec<&str> = all.iter().map(|node| &*node.controller).collect();
            settings += &format!("controller.quorum.bootstrap.servers={}\n", controllers.join(","));
        }
        write(&file, &settings)?;
        let mut command = launch(&program("weir").to_string_lossy());
        command.args(["serve", "--config"]).arg(file);
        return Ok(command);
    }
    let voters = all.iter().enumerate().map(|(id, node)| format!("{id}@{}", node.controller));
    // The short delay frees the disk space of deleted segments before the next window is measured.
    settings += &format!(
        "controller.quorum.voters={}\noffsets.topic.replication.factor={count}\n\
         transaction.state.log.replication.factor={count}\ntransaction.state.log.min.isr=1\n\
         log.segment.delete.delay.ms=200\n",
        voters.collect::<Vec<_>>().join(",")
    );
    write(&file, &settings)?;
    kafka::formatted_broker_in(&|| launch("java"), &kafka::libs_of(kafka::NEWEST)?, &file, &[])
}
