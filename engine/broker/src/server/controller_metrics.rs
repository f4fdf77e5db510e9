//! The metrics of the controller in this process. Any thread can render them without waiting.

use crate::observe::metrics::{put_header, put_metric};
use crate::observe::security_counts::SecurityCounts;
use config::Config;
use quorum::Handle;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Writes the state of the quorum and, on the active controller, of the cluster.
pub(crate) fn put(handle: &Handle, out: &mut String) {
    let status = &handle.status;
    put_metric(out, "weir_quorum_epoch", status.epoch.load(Relaxed));
    put_metric(out, "weir_quorum_leader", handle.leader_id().unwrap_or(-1));
    put_metric(out, "weir_quorum_high_watermark", status.high_watermark.load(Relaxed));
    put_metric(out, "weir_quorum_end_offset", status.end_offset.load(Relaxed));
    put_metric(out, "weir_scrub_metadata_repairs_total", status.scrub_repairs.load(Relaxed));
    // Standby controllers export the counter too. Otherwise the series of a new active controller
    // would start with the elections of the failover, and `increase()` would miss them.
    let elections = [("clean", &status.clean_elections), ("unclean", &status.unclean_elections)];
    put_family(out, "weir_elections_total", "kind", elections);
    if handle.is_active() {
        let brokers = [("active", &status.active_brokers), ("fenced", &status.fenced_brokers)];
        put_family(out, "weir_cluster_brokers", "state", brokers);
        put_metric(out, "weir_cluster_partitions_offline", status.offline_partitions.load(Relaxed));
    }
}

fn put_family(out: &mut String, name: &str, label: &str, samples: [(&str, &AtomicU64); 2]) {
    put_header(out, name);
    for (value, count) in samples {
        let _ = writeln!(out, "{name}{{{label}=\"{value}\"}} {}", count.load(Relaxed));
    }
}

/// Writes the security metrics of a node that is only a controller. On a node that is also a
/// broker, `Node::security` includes them.
pub(crate) fn put_security(config: &Config, handle: &Handle, out: &mut String) {
    security_counts(config, Some(handle)).put(out);
}

/// The security metrics of all listeners that the node serves.
pub(super) fn security_counts(config: &Config, controller: Option<&Handle>) -> SecurityCounts {
    let is_broker = config.controller.is_none() || config.member.is_some();
    let names = config.listeners.iter().map(|listener| listener.name.clone());
    let listeners = names.zip(config.listener_security.iter().cloned()).filter(|_| is_broker);
    let controller = config.controller.as_ref().zip(controller).map(|(here, handle)| {
        let extra = here.extra_listeners.iter().map(|one| (&one.setting, &one.security));
        let all = [(&here.listener, &here.listener_security)].into_iter().chain(extra);
        let all = all.map(|(setting, security)| (setting.name.clone(), security.clone()));
        (all.collect(), Arc::clone(&handle.refusals))
    });
    SecurityCounts::new(listeners, controller, config.tls_files())
}
