//! A cluster of three combined nodes that a test can kill and restart. Node N is at index N - 1.

use crate::common::logged::temporary;
use crate::common::{Client, free_port, weir};
use crate::produce_consume::{Running, until};
use runtime::fs::TemporaryDir;
use std::path::PathBuf;
use std::process::Stdio;
use wire::messages::{MetadataRequest, MetadataResponse};

pub(crate) struct ThreeNodes {
    processes: [Running; 3],
    pub(crate) brokers: [String; 3],
    pub(crate) metrics: [u16; 3],
    pub(crate) controllers: [String; 3],
    settings: Vec<String>,
    pub(crate) dir: TemporaryDir,
}

impl ThreeNodes {
    /// Starts the nodes with these flags, and creates the topic `t` with a replica on each. In a
    /// flag, `{id}` stands for the node's id.
    pub(crate) fn start(settings: &[&str]) -> Self {
        let addresses = || [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let mut nodes = Self {
            processes: [(); 3].map(|()| Running(None)),
            brokers: addresses(),
            metrics: [(); 3].map(|()| free_port()),
            controllers: addresses(),
            settings: settings.iter().map(|&one| one.to_owned()).collect(),
            dir: temporary(),
        };
        (0..3).for_each(|index| nodes.restart(index));
        until("three brokers have registered", || {
            let create = "topic create t -p 1 -r 3 -c min.insync.replicas=2 --if-not-exists";
            Running::start(&nodes.brokers.join(","), create).finish(b"").status.success()
        });
        // A broker that was still fenced is not in the first ISR, so a kill could leave no leader.
        until("every replica of t is in sync", || {
            let listing = Running::start(
                &nodes.brokers.join(","),
                "cluster partitions t --under-replicated --format json",
            )
            .finish(b"");
            listing.status.success() && listing.stdout.trim_ascii() == b"[]"
        });
        nodes
    }

    /// As `start`, and waits until every broker knows that all three are unfenced.
    pub(crate) fn start_unfenced(settings: &[&str]) -> Self {
        let nodes = Self::start(settings);
        for address in &nodes.brokers {
            let mut client = Client::connect(address).with_long_timeout();
            until("three brokers are unfenced", || {
                client.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).brokers.len()
                    == 3
            });
        }
        nodes
    }

    pub(crate) fn data(&self, index: usize) -> PathBuf {
        self.dir.path().join(index.to_string())
    }

    pub(crate) fn kill(&mut self, index: usize) {
        self.processes[index] = Running(None);
    }

    /// Stops a node with SIGSTOP, so that its connections stay open without responses.
    pub(crate) fn freeze(&self, index: usize) {
        let pid = self.processes[index].0.as_ref().unwrap().id().to_string();
        assert!(testkit::Command::new("kill").args(["-STOP", &pid]).status().unwrap().success());
    }

    pub(crate) fn restart(&mut self, index: usize) {
        self.kill(index);
        let (broker, controller) = (&self.brokers[index], &self.controllers[index]);
        let mut command = weir(&[
            "--process.roles=broker,controller",
            &format!("--node.id={}", index + 1),
            &format!("--controller.quorum.bootstrap.servers={}", self.controllers.join(",")),
            &format!("--listeners={broker},CONTROLLER://{controller}"),
            &format!("--log.dirs={}", self.data(index).display()),
            &format!("--weir.metrics.listen=127.0.0.1:{}", self.metrics[index]),
            "--weir.shards=1",
        ]);
        let flags = self.settings.iter().map(|flag| flag.replace("{id}", &(index + 1).to_string()));
        command.args(flags).stdout(Stdio::null()).stderr(Stdio::null());
        self.processes[index] = Running(Some(command.spawn().unwrap()));
    }
}
