//! A three-node KRaft cluster with TLS, SASL, ACLs and racks, for third-party tests that need them.

use crate::compat::security;
use crate::support::steps::{self, Done};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::{Broker, Cluster, free_address};

/// The PLAIN and SCRAM user, whose credentials rskafka's tests dictate. It is not a super user.
pub(crate) const USER: &str = "admin";
pub(crate) const PASSWORD: &str = "admin-secret";

const NODES: usize = 3;
/// Listener names and their protocols. `MTLS` requests a client certificate.
const LISTENERS: [(&str, &str); 6] = [
    ("PLAINTEXT", "PLAINTEXT"),
    ("SSL", "SSL"),
    ("MTLS", "SSL"),
    ("SASL_PLAINTEXT", "SASL_PLAINTEXT"),
    ("INTERNAL", "SASL_PLAINTEXT"),
    ("CONTROLLER", "SASL_PLAINTEXT"),
];
const SETTINGS: &str = "\
process.roles=broker,controller
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
sasl.mechanism.controller.protocol=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
connections.max.reauth.ms=10000
ssl.keystore.type=PEM
ssl.truststore.type=PEM
listener.name.mtls.ssl.client.auth=requested
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
super.users=User:node
replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector
num.partitions=4
default.replication.factor=3
group.initial.rebalance.delay.ms=0
weir.shards=1
";

/// The address of each listener of one node.
type Addresses = BTreeMap<&'static str, String>;

/// The nodes are killed when this value is dropped. Their logs remain in its directory.
pub(crate) struct SecuredCluster {
    /// Contains the CA certificate `ca.pem`, and the client's `alice.key` and `alice.crt`.
    pub(crate) directory: PathBuf,
    addresses: Vec<Addresses>,
    running: Cluster,
}

impl SecuredCluster {
    /// Starts an empty cluster in `home/cluster`.
    pub(crate) fn start(home: &Path) -> Result<Self, String> {
        let directory = home.join("cluster");
        let _ = std::fs::remove_dir_all(&directory);
        std::fs::create_dir_all(&directory)
            .and_then(|()| std::fs::write(directory.join("password"), PASSWORD))
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        security::certificates(&directory)?;
        let allocate = |_| LISTENERS.iter().map(|(name, _)| (*name, free_address())).collect();
        let addresses: Vec<Addresses> = (0..NODES).map(allocate).collect();
        let controllers = addresses.iter().map(|node| node["CONTROLLER"].clone()).collect();
        let running = Cluster { nodes: Vec::new(), controllers };
        let mut cluster = Self { directory, addresses, running };
        cluster.running.nodes = (0..NODES).map(|id| cluster.node(id)).collect::<Result<_, _>>()?;
        cluster.running.try_start()?;
        let password = cluster.directory.join("password").display().to_string();
        let set_user =
            ["user", "set", USER, "--password-file", &password, "-b", cluster.address("PLAINTEXT")];
        steps::output(&program(), &set_user)?;
        Ok(cluster)
    }

    /// The bootstrap address of a listener.
    pub(crate) fn address(&self, listener: &str) -> &str {
        self.addresses[0].get(listener).unwrap_or_else(|| panic!("no listener is named {listener}"))
    }

    /// Stops the cluster, and fails if a node has exited during the tests.
    pub(crate) fn stop(mut self) -> Done {
        self.running.nodes.iter_mut().try_for_each(|node| match node.is_running() {
            true => Ok(()),
            false => Err(format!("a node has exited; see {}/log", node.home().display())),
        })
    }

    fn node(&self, id: usize) -> Result<Broker, String> {
        let home = self.directory.join(id.to_string());
        let file = home.join("server.properties");
        steps::write(&file, &self.properties(id))?;
        // Some librdkafka tests fail if a response arrives before the sending call has returned.
        // Under batch scheduling, a broker does not preempt the client that wakes it.
        let node = Broker::in_directory(program(), &home).launcher(&["chrt", "--batch", "0"]);
        Ok(node.args([format!("--config={}", file.display())]))
    }

    fn properties(&self, id: usize) -> String {
        let directory = self.directory.display();
        let listeners =
            LISTENERS.map(|(name, _)| format!("{name}://{}", self.addresses[id][name])).join(",");
        let protocols = LISTENERS.map(|(name, protocol)| format!("{name}:{protocol}")).join(",");
        let voter = |id: usize| format!("{id}@{}", self.addresses[id]["CONTROLLER"]);
        let voters = (0..NODES).map(voter).collect::<Vec<_>>().join(",");
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        let node = r#"username="node" password="node-secret" user_node="node-secret""#;
        format!(
            "{SETTINGS}node.id={id}\nbroker.rack=RACK{id}\nlog.dirs={directory}/data-{id}\n\
             listeners={listeners}\nlistener.security.protocol.map={protocols}\n\
             controller.quorum.voters={voters}\n\
             ssl.keystore.location={directory}/server.pem\n\
             ssl.truststore.location={directory}/ca.pem\n\
             listener.name.controller.plain.sasl.jaas.config={module} {node};\n\
             listener.name.internal.plain.sasl.jaas.config={module} {node};\n\
             listener.name.sasl_plaintext.plain.sasl.jaas.config={module} user_{USER}=\"{PASSWORD}\";\n"
        )
    }
}

/// The path of the broker under test.
pub(crate) fn program() -> String {
    steps::program("weir").display().to_string()
}
