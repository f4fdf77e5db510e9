//! Checks the node's ports, whether peers reach them, and the host names that it advertises or
//! connects to.

use super::check::{Check, Findings, Status};
use super::{directories, procfs};
use broker::server::{HostPlan, cannot_listen, ports_of, reachability};
use config::Config;
use config::listeners::ListenerSetting;
use runtime::socket::Listener;
use std::io::ErrorKind;
use std::net::SocketAddr;

/// An address that other machines must be able to resolve.
pub(super) struct HostName {
    /// What the name is used for, such as `listener EXTERNAL advertises`.
    pub(super) purpose: String,
    pub(super) host: String,
    /// Other machines use the listener, and may resolve its host as this machine does.
    is_for_others: bool,
}

/// Binds the ports in the order of a start, and keeps them, so that they can conflict.
pub(super) fn check_ports(config: &Config, findings: &Findings) {
    let mut bound = Vec::new();
    let mut bind = |address: SocketAddr, purpose: &str, setting: &str| {
        let error = match Listener::bind(address, false) {
            Ok(socket) => {
                bound.push(socket);
                return Check::ok("port", format!("{address} ({purpose}) is free"));
            }
            Err(error) => error,
        };
        match node_on_port(config, address.port()).filter(|_| error.kind() == ErrorKind::AddrInUse)
        {
            Some(pid) => {
                let user = format!("the running node (process {pid})");
                Check::ok("port", format!("{address} ({purpose}) is in use by {user}"))
            }
            None => refusal(&cannot_listen(address, setting, &error)),
        }
    };
    if let Some(address) = config.metrics_listen {
        let check = bind(address, "weir.metrics.listen", "weir.metrics.listen");
        findings.add(match check.status {
            Status::Fail if config.has_default_metrics_port => {
                let value = format!("{}; the node uses a free port instead", check.value);
                Check::warn("port", value, "set weir.metrics.listen")
            }
            _ => check,
        });
    }
    let plan = config.shards_as_brokers.then(|| HostPlan::of(config).ok()).flatten();
    for (listener, _) in config.served_listeners() {
        let purpose = format!("listener {}", listener.name);
        match ports_of(config, listener, plan.as_ref().map_or(1, |plan| plan.shards)) {
            Ok(ports) => ports
                .into_iter()
                .for_each(|(at, setting)| findings.add(bind(at, &purpose, setting))),
            Err(why) => findings.add(refusal(&why)),
        }
    }
}

fn refusal(why: &str) -> Check {
    Check::of_message(Status::Fail, "port", why, "choose another address")
}

pub(super) fn check_reachable(config: &Config, findings: &Findings) {
    for (listener, _) in config.served_listeners() {
        let problem = reachability::check_loopback(config, listener)
            .or_else(|| reachability::check_advertised(config, listener));
        if let Some(problem) = problem {
            let status = if problem.is_fatal { Status::Fail } else { Status::Warn };
            findings.add(Check::of_message(
                status,
                "listener",
                &problem.message,
                "check listeners",
            ));
        }
    }
}

/// Returns the process ID of the node that runs in the configured log directories, unless that
/// process is known not to listen on `port`.
pub(super) fn node_on_port(config: &Config, port: u16) -> Option<u32> {
    let pid = directories::all(config).iter().find_map(|dir| directories::running_node(dir))?;
    procfs::listens_on(pid, port).unwrap_or(true).then_some(pid)
}

/// The hosts that the node advertises, and those of its controllers.
pub(super) fn host_names(config: &Config) -> Vec<HostName> {
    // A name that the operator chose may be loopback only here, as Debian's own name is.
    let is_chosen = |listener: &ListenerSetting| {
        let at = listener.advertised.as_ref();
        at.is_some_and(|at| !at.is_wildcard() && !reachability::is_loopback_everywhere(&at.host))
    };
    let advertised = config.served_listeners().map(|(listener, _)| HostName {
        purpose: format!("listener {} advertises", listener.name),
        host: listener.advertised_host(),
        is_for_others: !listener.address.ip().is_loopback() && !is_chosen(listener),
    });
    let controllers = reachability::controller_hosts(config).into_iter().map(|host| HostName {
        purpose: "a controller is at".to_owned(),
        host: host.to_owned(),
        is_for_others: false,
    });
    let mut names: Vec<HostName> = advertised.chain(controllers).collect();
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
