//! A node's phase from startup to shutdown, and the liveness and readiness checks that follow from
//! it.

use crate::shard::node::Node;
use config::Config;
use runtime::busy_time::BusyTime;
use runtime::clock::{self, Nanos};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A shard whose event loop has not run for this long fails the liveness check.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The phases of a node, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Recovering,
    Joining,
    Serving,
    Stopping,
}

/// What a shard reports about its thread.
#[derive(Default)]
pub(super) struct Pulse {
    /// When the event loop last ran; 0 until the shard serves.
    pub(super) ran_at_ns: AtomicU64,
    pub(super) busy: OnceLock<BusyTime>,
}

/// The state that the node's threads publish to the metrics thread.
pub(super) struct Status {
    phase: AtomicU8,
    started_at: Nanos,
    /// Set once the serving node has passed `check_security`.
    has_been_secure: AtomicBool,
    pub(super) started_unix_ms: i64,
    /// Set once a broker has opened its log directories.
    pub(super) broker: OnceLock<Arc<Node>>,
    /// Set on a node that is only a controller.
    pub(super) controller_only: OnceLock<(Arc<Config>, Arc<quorum::Handle>)>,
    pub(super) pulses: Vec<Pulse>,
}

impl Status {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            phase: AtomicU8::new(Phase::Recovering as u8),
            started_at: clock::now(),
            has_been_secure: AtomicBool::new(false),
            started_unix_ms: clock::unix_ms(),
            broker: OnceLock::new(),
            controller_only: OnceLock::new(),
            pulses: (0..shards).map(|_| Pulse::default()).collect(),
        }
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Relaxed);
    }

    pub(super) fn phase(&self) -> Phase {
        let phases = [Phase::Recovering, Phase::Joining, Phase::Serving, Phase::Stopping];
        phases[usize::from(self.phase.load(Relaxed))]
    }

    /// The controller of this process, whether it runs alone or together with a broker.
    pub(super) fn controller(&self) -> Option<&quorum::Handle> {
        let combined = self.broker.get().and_then(|node| node.controller.as_deref());
        combined.or(self.controller_only.get().map(|(_, handle)| &**handle))
    }

    /// The time since the broker last had all committed metadata. Zero on a standalone broker.
    pub(super) fn metadata_age(&self, node: &Node) -> Duration {
        let as_of = Nanos(node.cluster.metadata_as_of_ns.load(Relaxed)).max(self.started_at);
        Duration::from_nanos(if node.is_in_cluster() { clock::now().since(as_of) } else { 0 })
    }

    /// Whether the metadata is older than the broker's session timeout.
    pub(super) fn is_stale(&self, node: &Node) -> bool {
        node.config.member.as_ref().is_some_and(|member| self.metadata_age(node) > member.session)
    }

    /// Whether the controller has fenced the broker, or would have if it were reachable.
    pub(super) fn is_fenced(node: &Node) -> bool {
        node.is_in_cluster()
            && (!node.cluster.is_unfenced.load(Relaxed) || node.is_session_expired())
    }

    /// The liveness check. It fails only if a shard has stalled, which a restart of this process
    /// can fix. Other nodes never affect it.
    pub(super) fn check_live(&self) -> Result<(), String> {
        for (shard, pulse) in self.pulses.iter().enumerate() {
            let ran_at = Nanos(pulse.ran_at_ns.load(Relaxed));
            let stall = Duration::from_nanos(clock::now().since(ran_at));
            if self.phase() == Phase::Serving && ran_at != Nanos(0) && stall > STALL_MAX {
                return Err(format!("Shard {shard} has not run for {} s.", stall.as_secs()));
            }
        }
        Ok(())
    }

    /// Fails with the reason why clients should not be sent to this node.
    pub(super) fn check_ready(&self) -> Result<(), String> {
        match self.phase() {
            Phase::Recovering => return Err("The node is recovering its logs.".to_owned()),
            Phase::Joining => {
                self.check_crls()?;
                return Err("The broker is waiting for the active controller to register and \
                            unfence it."
                    .to_owned());
            }
            Phase::Stopping => return Err("The node is stopping.".to_owned()),
            Phase::Serving => self.check_live()?,
        }
        self.check_security()?;
        let Some(node) = self.broker.get() else {
            let leader = self.controller().and_then(quorum::Handle::leader_id);
            return leader.map(drop).ok_or_else(|| "The quorum has no leader.".to_owned());
        };
        if self.is_stale(node) {
            let age_s = self.metadata_age(node).as_secs();
            Err(format!("The metadata is stale: no active controller has responded for {age_s} s."))
        } else if Self::is_fenced(node) {
            Err("The broker is fenced.".to_owned())
        } else {
            Ok(())
        }
    }

    fn config(&self) -> Option<&Config> {
        let of_controller = self.controller_only.get().map(|(config, _)| &**config);
        self.broker.get().map(|node| &node.config).or(of_controller)
    }

    fn check_crls(&self) -> Result<(), String> {
        for (name, files) in self.config().into_iter().flat_map(Config::tls_files) {
            if let Some(why) = files.crl_status().and_then(|status| status.failure) {
                return Err(format!("The {name} connections cannot be authenticated: {why}."));
            }
        }
        Ok(())
    }

    /// Fails until the node has once been able to authenticate its peers. A later loss of OAuth
    /// keys or of current CRLs does not count, because that would take every node out of service at
    /// once, with all its listeners.
    fn check_security(&self) -> Result<(), String> {
        let Some(config) = self.config().filter(|_| !self.has_been_secure.load(Relaxed)) else {
            return Ok(());
        };
        for (listener, security) in config.served_listeners() {
            security.check_ready().map_err(|why| {
                format!("The listener {} cannot authenticate clients: {why}.", listener.name)
            })?;
        }
        self.check_crls().inspect(|()| self.has_been_secure.store(true, Relaxed))
    }

    /// Fails with the reason why a rolling restart must not stop the next node yet.
    pub(super) fn check_in_sync(&self) -> Result<(), String> {
        self.check_ready()?;
        let member = self.broker.get().filter(|node| node.is_in_cluster());
        let offline =
            |node: &Node| node.config.data_dirs.iter().find(|dir| node.is_offline(dir)).cloned();
        if let Some(dir) = member.and_then(|node| offline(node)) {
            return Err(format!(
                "The log directory {} is offline; replace it, or remove it from log.dirs.",
                dir.display()
            ));
        }
        if let Some(behind) = member.and_then(|node| node.cluster.catching_up()) {
            return Err(format!(
                "The broker is catching up: {behind} replicas are outside the ISR."
            ));
        }
        match self.controller().is_none_or(|handle| handle.status.has_caught_up.load(Relaxed)) {
            true => Ok(()),
            false => Err("The controller lacks committed metadata, or its vote.".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_shard_fails_liveness_and_readiness_checks_only_while_the_node_serves() {
        let status = Status::new(2);
        let long_ago = clock::now().0.saturating_sub(2 * STALL_MAX.as_nanos() as u64).max(1);
        status.pulses[0].ran_at_ns.store(clock::now().0, Relaxed);
        status.pulses[1].ran_at_ns.store(long_ago, Relaxed);
        assert_eq!(status.check_live(), Ok(()));
        status.enter(Phase::Serving);
        assert!(status.check_live().unwrap_err().starts_with("Shard 1 has not run"));
        assert_eq!(status.check_ready(), status.check_live());
        status.enter(Phase::Stopping);
        assert_eq!(status.check_live(), Ok(()));
        assert_eq!(status.check_ready().unwrap_err(), "The node is stopping.");
    }
}
