//! The rules for running a configuration as a standalone broker, which replicates nothing.

use crate::roles::{ROLES, SERVERS, TO_CONTROLLERS, VOTERS};
use crate::values::Values;
use auth::ANONYMOUS;
use std::path::Path;
use storage::directory::notes::MEMBER_OF;
use transport::Protocol;

/// The setting with which an operator accepts that a cluster's file runs as one broker.
pub(super) const STANDALONE: &str = "weir.standalone";
const DEFAULT_FACTOR: &str = "default.replication.factor";
const REPLICATION: [&str; 5] = [
    DEFAULT_FACTOR,
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
];

/// Whether a broker or a controller has stored data in this directory.
pub(super) fn is_used(dir: &str) -> bool {
    let names = ["superblock.0", "superblock.1", "__cluster_metadata-0"];
    names.iter().any(|name| Path::new(dir).join(name).exists())
}

impl Values {
    /// Removes the settings that make this node part of a cluster.
    pub(super) fn without_roles(mut self) -> Self {
        if self.set.remove(ROLES).is_some_and(|roles| !roles.is_empty()) {
            // The controller listener must not become a listener for clients.
            let names = "controller.listener.names";
            self.set.insert(names.to_owned(), self.text(names).to_owned());
        }
        self.set.retain(|name, _| name != SERVERS && name != VOTERS);
        self
    }

    /// Makes the node a standalone broker, with a warning, if its configuration has no
    /// `process.roles` and names only this node as a controller.
    pub(super) fn without_unused_quorum(self) -> Self {
        let named = [VOTERS, SERVERS].into_iter().find(|name| !self.text(name).is_empty());
        match named.filter(|_| self.list(ROLES).is_empty() && self.is_sole_controller()) {
            Some(name) => {
                self.warn(format!(
                    "{name} has no effect without {ROLES}, so this broker is standalone. To form a \
                     cluster, set {ROLES}=broker,controller."
                ));
                self.without_roles()
            }
            None => self,
        }
    }

    /// Checks a standalone broker's settings that ask for more than one replica. Each causes a
    /// warning, or an error if it is `default.replication.factor` or `zookeeper.connect` is set,
    /// unless the operator has accepted a single replica.
    pub(super) fn check_standalone(&self) -> Result<(), String> {
        let is_accepted = self.flag(STANDALONE)
            || self.flag("weir.clamp.replication.factor")
            || !self.text("weir.shadow.of").is_empty();
        let requests = |name: &&str| self.set.contains_key(*name) && self.number(name) > 1;
        let zookeeper = if self.names_zookeeper { " (zookeeper.connect is not used)" } else { "" };
        for name in REPLICATION.into_iter().filter(requests) {
            let cause = format!(
                "{name}={} asks for replication, but this broker is standalone{zookeeper}",
                self.text(name)
            );
            if !is_accepted && (self.names_zookeeper || name == DEFAULT_FACTOR) {
                return Err(format!(
                    "{cause}; set {ROLES} and {SERVERS} to form a cluster, or set \
                     {STANDALONE}=true to keep one replica of each partition"
                ));
            }
            self.warn(format!("{cause} and keeps one replica of each partition."));
        }
        if self.names_zookeeper {
            self.warn(format!(
                "zookeeper.connect is not used, so this broker is standalone. To form a cluster, \
                 set {ROLES} and {SERVERS}."
            ));
        }
        Ok(())
    }

    fn has_file(&self, name: &str) -> bool {
        self.list("log.dirs").iter().any(|dir| Path::new(dir).join(name).exists())
    }

    /// Refuses to form a cluster of one node that could never serve a client. That step would convert
    /// a standalone broker's data permanently.
    pub(super) fn check_cluster_of_one(&self) -> Result<(), String> {
        let is_forming = self.roles().is_ok_and(|roles| roles.broker && roles.controller)
            && self.is_sole_controller()
            && !self.has_file(MEMBER_OF);
        match self.cluster_obstacle().filter(|_| is_forming) {
            Some(cause) => Err(format!(
                "this node cannot form a cluster, because {cause}; correct that, or set \
                 {STANDALONE}=true to run a standalone broker"
            )),
            None => Ok(()),
        }
    }

    /// Why a single node cannot work as a cluster, although it works as a standalone broker.
    fn cluster_obstacle(&self) -> Option<String> {
        if !self.text("weir.shadow.of").is_empty() || self.flag("weir.shards.as.brokers") {
            return Some(
                "weir.shadow.of and weir.shards.as.brokers need a standalone broker".into(),
            );
        }
        let principal = self.unprivileged_principal()?;
        (!self.guard().ok()??.allows_if_no_acl).then(|| {
            format!("it connects to its own controller as {principal}, which super.users lacks")
        })
    }

    /// The node's principal at the controllers, if the settings show it and `super.users` lacks it.
    pub(super) fn unprivileged_principal(&self) -> Option<String> {
        let name = self.controller_listener_name();
        let protocol = *self.protocols(true).ok()?.get(&name)?;
        let principal = match protocol {
            Protocol::Plaintext => ANONYMOUS.to_owned(),
            Protocol::Ssl => return None,
            _ => {
                let security = self.client_security(&name, protocol, TO_CONTROLLERS).ok()?;
                // Only the identity provider knows the subject of a token.
                (!security.uses_tokens()).then(|| security.principal())?
            }
        };
        (!self.guard().ok()??.super_users.contains(&principal)).then_some(principal)
    }
}
