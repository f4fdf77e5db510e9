//! A KRaft cluster of [`Broker`] processes on reserved loopback ports.

use crate::{Broker, free_address, try_eventually};
use std::net::TcpStream;

/// Nodes that keep their addresses when they restart. Dropping it sends SIGKILL to all of them.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in the order of their IDs. Each has its `address` before it starts.
    pub nodes: Vec<Broker>,
    /// The addresses of the controller listeners, in the same order.
    pub controllers: Vec<String>,
}

impl Cluster {
    /// A stopped cluster with a node for each ID. `node` returns a stopped broker for an ID.
    ///
    /// The cluster adds the flags that the broker lacks: `process.roles` (both roles), `node.id`,
    /// `listeners` and `controller.quorum.bootstrap.servers`.
    pub fn new(ids: impl IntoIterator<Item = i32>, mut node: impl FnMut(i32) -> Broker) -> Self {
        let (mut nodes, mut controllers) = (Vec::new(), Vec::new());
        for id in ids {
            let mut broker = node(id).default_flag("process.roles", "broker,controller");
            let roles = broker.flag("process.roles").unwrap_or_default().to_owned();
            let mut listeners = Vec::new();
            if roles.contains("broker") {
                listeners.push(free_address());
            }
            if roles.contains("controller") {
                let address = free_address();
                listeners.push(format!("CONTROLLER://{address}"));
                controllers.push(address);
            }
            broker.address = listeners[0].replace("CONTROLLER://", "");
            let broker = broker.default_flag("listeners", listeners.join(","));
            nodes.push(broker.default_flag("node.id", id));
        }
        let quorum = controllers.join(",");
        let join = |node: Broker| node.default_flag("controller.quorum.bootstrap.servers", &quorum);
        Self { nodes: nodes.into_iter().map(join).collect(), controllers }
    }

    /// Starts the nodes that do not run, and waits until all nodes listen.
    ///
    /// # Errors
    /// A node did not start.
    pub fn try_start(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            if !node.is_running() {
                node.spawn()?;
            }
        }
        Ok(self.nodes.iter_mut().try_for_each(Broker::wait_until_listening)?)
    }

    /// Starts the nodes that do not run, and waits until all nodes listen.
    ///
    /// # Panics
    /// A node did not start.
    #[track_caller]
    pub fn start(&mut self) {
        self.try_start().expect("the cluster starts");
    }

    /// The comma-separated addresses of the nodes that have the broker role.
    #[must_use]
    pub fn bootstrap_servers(&self) -> String {
        let brokers = self.nodes.iter().filter(|node| !self.controllers.contains(&node.address));
        brokers.map(|node| node.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Kills the node at `index`, and waits until its port is closed.
    pub fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.kill();
        // The kernel closes the listeners of an io_uring instance shortly after the process exits.
        let _ = try_eventually("the port closes", || TcpStream::connect(&node.address).is_err());
    }

    /// Kills all nodes before it waits for any, so that no node reacts to the death of another.
    pub fn kill_all(&mut self) {
        for node in &mut self.nodes {
            if node.is_running() {
                let _ = node.process().kill();
            }
        }
        (0..self.nodes.len()).for_each(|index| self.kill(index));
    }
}
