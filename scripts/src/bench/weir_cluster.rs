//! Starts a cluster of three combined Weir nodes for benchmarks.

use crate::bench::measure::cpu_s;
use crate::support::server_process::{Server, empty_home, start};
use crate::support::steps::program;
use std::path::PathBuf;
use testkit::Command;
use testkit::free_address;

/// A cluster of three combined nodes with IDs 0 to 2.
pub(crate) struct ThreeNodeCluster {
    pub(crate) nodes: Vec<Server>,
    /// The comma-separated bootstrap servers.
    pub(crate) servers: String,
    pub(crate) home: PathBuf,
    controllers: Vec<String>,
}

impl ThreeNodeCluster {
    /// Starts the cluster and waits until all three brokers are unfenced.
    pub(crate) fn start() -> Result<Self, String> {
        Self::start_with(&[])
    }

    /// Starts the nodes with these additional flags, in which `{id}` stands for the node's id.
    pub(crate) fn start_with(flags: &[String]) -> Result<Self, String> {
        let mut addresses = (0..6).map(|_| free_address()).collect::<Vec<_>>();
        let controllers = addresses.split_off(3);
        let servers = addresses.join(",");
        let mut three = Self { nodes: Vec::new(), servers, home: empty_home()?, controllers };
        three.nodes = (0..3).map(|id| three.start_node(id, flags)).collect::<Result<_, _>>()?;
        three.until_all_serve()?;
        Ok(three)
    }

    /// Starts a node on its directory.
    fn start_node(&self, id: usize, flags: &[String]) -> Result<Server, String> {
        let dir = self.home.join(id.to_string());
        std::fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
        let broker = self.servers.split(',').nth(id).expect("the id is from 0 to 2");
        let mut node = Command::new(program("weir"));
        node.args(["serve", "--process.roles=broker,controller", "--default.replication.factor=3"])
            .arg(format!("--node.id={id}"))
            .arg(format!("--controller.quorum.bootstrap.servers={}", self.controllers.join(",")))
            .arg(format!("--listeners={broker},CONTROLLER://{}", self.controllers[id]))
            .arg(format!("--log.dirs={}/data", dir.display()))
            .args(flags.iter().map(|flag| flag.replace("{id}", &id.to_string())));
        start(&mut node, &dir, &self.controllers[id])
    }

    /// Kills a node, and starts it again with an empty disk and these additional flags.
    pub(crate) fn replace(&mut self, id: usize, flags: &[String]) -> Result<(), String> {
        drop(self.nodes.remove(id));
        let _ = std::fs::remove_dir_all(self.home.join(id.to_string()));
        self.nodes.insert(id, self.start_node(id, flags)?);
        self.until_all_serve()
    }

    /// Starts node 2 again after a kill, with its data.
    pub(crate) fn start_last_again(&mut self) -> Result<(), String> {
        self.nodes.push(self.start_node(2, &[])?);
        self.until_all_serve()
    }

    /// What the nodes have logged since their last start.
    pub(crate) fn logs(&self) -> String {
        (0..3)
            .filter_map(|id| std::fs::read_to_string(self.home.join(format!("{id}/log"))).ok())
            .collect()
    }

    pub(crate) fn until_all_serve(&self) -> Result<(), String> {
        for _ in 0..600 {
            if self
                .weir("cluster brokers")
                .is_ok_and(|message| message.matches("unfenced").count() == 3)
            {
                return Ok(());
            }
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        Err(format!("three brokers do not come together; see {}", self.home.display()))
    }

    /// Runs a `weir` admin command against the cluster and returns its stdout.
    pub(crate) fn weir(&self, words: &str) -> Result<String, String> {
        let mut weir = Command::new(program("weir"));
        weir.args(words.split(' ')).args(["-b", &self.servers]).current_dir(&self.home);
        let output = weir.output().map_err(|error| format!("weir: {error}"))?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(format!("{words}: {}", String::from_utf8_lossy(&output.stderr))),
        }
    }

    /// Runs loadgen against the cluster and returns its result.json.
    pub(crate) fn load(&self, name: &str, load: &str) -> Result<String, String> {
        crate::bench::measure::loadgen_result(
            load,
            &self.servers,
            self.nodes[0].0.id(),
            &self.home.join(name),
        )
    }

    /// Returns the CPU seconds that each node has used so far.
    pub(crate) fn cpu_s(&self) -> Result<Vec<f64>, String> {
        self.nodes.iter().map(|node| cpu_s(node.0.id())).collect()
    }
}
