//! Checks the node's ports, the host names that it advertises or connects to, and its certificates.

use super::check::{Check, Findings, Status, count};
use super::{directories, procfs};
use broker::server::HostPlan;
use config::Config;
use runtime::clock;
use runtime::socket::Listener;
use std::io::ErrorKind;
use std::net::SocketAddr;
use storage::tools::inspect::time_of;

const DAY_MS: i64 = 86_400_000;
const RENEW_WITHIN_DAYS: i64 = 30;

/// An address that other machines must be able to resolve.
pub(super) struct HostName {
    /// What the name is used for, such as `listener EXTERNAL advertises`.
    pub(super) purpose: String,
    pub(super) host: String,
    /// The listener accepts connections from other machines.
    is_for_others: bool,
}

pub(super) fn check_ports(config: &Config, findings: &Findings) {
    let shards = || HostPlan::of(config).map_or(1, |plan| plan.shards);
    let ports_each = if config.shards_as_brokers { shards() as u16 } else { 1 };
    for (listener, _) in config.served_listeners() {
        let (ip, first) = (listener.address.ip(), listener.address.port());
        let last = if first == 0 { 0 } else { first.saturating_add(ports_each - 1) };
        let purpose = format!("listener {}", listener.name);
        (first..=last).for_each(|one| findings.add(port(config, (ip, one).into(), &purpose)));
    }
    if let Some(address) = config.metrics_listen {
        let check = port(config, address, "weir.metrics.listen");
        findings.add(match check.status {
            Status::Fail if config.has_default_metrics_port => {
                let value = format!("{}; the node uses a free port instead", check.value);
                Check::warn("port", value, "set weir.metrics.listen")
            }
            _ => check,
        });
    }
}

/// Returns the process ID of the node that runs in the configured log directories, unless that
/// process is known not to listen on `port`.
pub(super) fn node_on_port(config: &Config, port: u16) -> Option<u32> {
    let pid = directories::all(config).iter().find_map(|dir| directories::running_node(dir))?;
    procfs::listens_on(pid, port).unwrap_or(true).then_some(pid)
}

fn port(config: &Config, address: SocketAddr, purpose: &str) -> Check {
    let Err(error) = Listener::bind(address, false) else {
        return Check::ok("port", format!("{address} ({purpose}) is free"));
    };
    let remedy = match error.kind() {
        ErrorKind::AddrInUse => match node_on_port(config, address.port()) {
            Some(pid) => {
                let user = format!("the running node (process {pid})");
                return Check::ok("port", format!("{address} ({purpose}) is in use by {user}"));
            }
            None => "stop the process that uses this port, or choose another port",
        },
        ErrorKind::AddrNotAvailable => "choose an address of this machine",
        ErrorKind::PermissionDenied => "choose port 1024 or higher",
        _ => "choose another address",
    };
    Check::fail("port", format!("{address} ({purpose}) cannot be bound: {error}"), remedy)
}

/// The hosts that the node advertises, and those of its controllers.
pub(super) fn host_names(config: &Config) -> Vec<HostName> {
    let advertised = config.served_listeners().map(|(listener, _)| HostName {
        purpose: format!("listener {} advertises", listener.name),
        host: listener.advertised_host(),
        is_for_others: !listener.address.ip().is_loopback(),
    });
    let controllers = match (&config.member, &config.controller) {
        (Some(member), _) => member.controllers.clone(),
        (None, Some(controller)) => controller.servers.join(","),
        (None, None) => String::new(),
    };
    let hosts = controllers.split(',').filter_map(|address| Some(address.rsplit_once(':')?.0));
    let controller = |host: &str| HostName {
        purpose: "a controller is at".to_owned(),
        host: host.trim_matches(['[', ']']).to_owned(),
        is_for_others: false,
    };
    let mut names: Vec<HostName> = advertised.chain(hosts.map(controller)).collect();
    names.dedup_by(|a, b| (&a.purpose, &a.host) == (&b.purpose, &b.host));
    names
}

pub(super) fn resolve(HostName { purpose, host, is_for_others }: &HostName) -> Check {
    let addresses: Vec<_> = match runtime::names::resolve_blocking(host, 0) {
        Ok(found) => found.iter().map(SocketAddr::ip).collect(),
        Err(error) => {
            let value = format!("{purpose} {host}, which does not resolve: {error}");
            return Check::fail("dns", value, "correct the name, or add it to DNS or /etc/hosts");
        }
    };
    let listed = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let resolved = if listed == *host { String::new() } else { format!(" ({listed})") };
    let value = format!("{purpose} {host}{resolved}");
    if *is_for_others && addresses.iter().all(|ip| ip.is_loopback()) {
        let remedy = "set advertised.listeners to an address that other machines can reach";
        return Check::warn("dns", format!("{value}, which is a loopback address"), remedy);
    }
    Check::ok("dns", value)
}

pub(super) fn check_certificates(config: &Config, findings: &Findings) {
    for (listener, _) in config.served_listeners().filter(|(one, _)| one.protocol.has_tls()) {
        let expiry_ms = config.certificate_expiry_ms(&listener.name);
        findings.add(certificate(&listener.name, expiry_ms, clock::unix_ms()));
    }
}

fn certificate(listener: &str, expiry_ms: Option<i64>, now_ms: i64) -> Check {
    const NAME: &str = "certificate";
    const REMEDY: &str = "renew it; a running node reloads the keystore without a restart";
    let Some(expiry_ms) = expiry_ms else {
        let value = format!("listener {listener}: the expiry date cannot be read");
        return Check::warn(NAME, value, "inspect the certificate with `openssl x509`");
    };
    let date = time_of(expiry_ms);
    if expiry_ms < now_ms {
        return Check::fail(NAME, format!("listener {listener}: expired at {date}"), REMEDY);
    }
    let days = (expiry_ms - now_ms) / DAY_MS;
    let value =
        format!("listener {listener}: expires in {}, at {date}", count(days as usize, "day"));
    if days < RENEW_WITHIN_DAYS { Check::warn(NAME, value, REMEDY) } else { Check::ok(NAME, value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_check_warns_30_days_before_expiry_and_fails_after_it() {
        let status = |days: i64| certificate("A", Some(days * DAY_MS), 100 * DAY_MS).status;
        assert_eq!([131, 129, 99].map(status), [Status::Ok, Status::Warn, Status::Fail]);
    }
}
