//! Finds listeners that other machines cannot reach at their advertised address.
//!
//! It only resolves names and binds free ports. An address of another machine may lead here through
//! NAT or a load balancer, so such an address is never a problem by itself.

use config::Config;
use config::listeners::{Endpoint, ListenerSetting};
use runtime::socket::Listener;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The address that Debian's installer gives the machine's own name in /etc/hosts.
const DEBIAN_OWN_NAME: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// A listener that some peers cannot reach.
#[derive(Debug)]
pub struct Unreachable {
    /// Whether the node cannot work in its cluster. Otherwise the operator may intend this.
    pub is_fatal: bool,
    /// The text, in the form `CAUSE; REMEDY`.
    pub message: String,
}

fn addresses(host: &str) -> Vec<IpAddr> {
    let found = runtime::names::resolve_blocking(host, 0).unwrap_or_default();
    found.iter().map(|address| address.ip().to_canonical()).collect()
}

fn is_of_this_machine(ip: &IpAddr) -> bool {
    let bound = || Listener::bind(SocketAddr::new(*ip, 0), false).map_err(|error| error.kind());
    ip.is_loopback() || !matches!(bound(), Err(ErrorKind::AddrNotAvailable))
}

/// Whether every machine takes this host for itself. Another name that resolves to loopback here
/// can resolve to this machine's address elsewhere.
#[must_use]
pub fn is_loopback_everywhere(host: &str) -> bool {
    host.split('.').next().is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// The hosts of the controllers that the settings name.
#[must_use]
pub fn controller_hosts(config: &Config) -> Vec<&str> {
    let servers: Vec<&str> = match (&config.member, &config.controller) {
        (Some(member), _) => member.controllers.split(',').collect(),
        (None, Some(here)) => here.servers.iter().map(String::as_str).collect(),
        (None, None) => Vec::new(),
    };
    let hosts = servers.into_iter().filter_map(|address| Some(address.rsplit_once(':')?.0));
    hosts.map(|host| host.trim_matches(['[', ']'])).collect()
}

fn is_of_controller(config: &Config, listener: &ListenerSetting) -> bool {
    config.controller.as_ref().is_some_and(|here| here.listener.name == listener.name)
}

/// Returns the problem of a listener that binds or advertises loopback, although it is meant for
/// other machines. Other listeners cause no lookup, so that a start does not wait for DNS.
#[must_use]
pub fn check_loopback(config: &Config, listener: &ListenerSetting) -> Option<Unreachable> {
    let ListenerSetting { name, host, address, .. } = listener;
    let (ip, port, advertised) = (address.ip(), address.port(), listener.advertised_host());
    let is_for_nodes = is_of_controller(config, listener)
        || config.member.as_ref().is_some_and(|member| member.listener == *name);
    let is_by_name = ip.is_loopback() && !is_loopback_everywhere(host);
    if !(is_by_name || is_for_nodes && (ip.is_loopback() || is_loopback_everywhere(&advertised))) {
        return None;
    }
    let controllers = controller_hosts(config);
    let is_remote = |host: &&&str| {
        let found = addresses(host);
        !found.is_empty() && !found.iter().any(is_of_this_machine)
    };
    let remote = controllers.iter().find(is_remote);
    // With ip_nonlocal_bind every address seems to be local, so only loopback proves one machine.
    let is_on_loopback = |host: &&str| addresses(host).iter().all(IpAddr::is_loopback);
    let is_on_one_machine = || controllers.len() > 1 && controllers.iter().all(is_on_loopback);
    let effect = match remote {
        Some(remote) => format!("but the controller {remote} is on another machine"),
        None if is_by_name && ip == DEBIAN_OWN_NAME && !is_on_one_machine() => {
            "so other machines cannot connect".to_owned()
        }
        None => return None,
    };
    // A proxy can forward another advertised host to loopback, and one broker has no followers.
    let is_fatal = remote.is_some()
        && is_of_controller(config, listener)
        && (advertised == *host || is_loopback_everywhere(&advertised));
    let public = match is_loopback_everywhere(&advertised) {
        true => format!("HOST:{port}"),
        false => Endpoint { host: advertised.clone(), port }.to_string(),
    };
    let cause = match (ip.is_loopback(), is_by_name) {
        (true, true) => format!("binds the loopback address {ip}, to which {host} resolves here"),
        (true, false) => format!("binds the loopback address {ip}"),
        (false, _) => format!("advertises the loopback address {advertised}"),
    };
    let message = format!(
        "listener {name} {cause}, {effect}; use {name}://:{port} in listeners, and \
         {name}://{public} in advertised.listeners"
    );
    Some(Unreachable { is_fatal, message })
}

/// Returns the problem of a listener that advertises an address of this machine on which it does
/// not listen.
#[must_use]
pub fn check_advertised(config: &Config, listener: &ListenerSetting) -> Option<Unreachable> {
    let ListenerSetting { name, address, .. } = listener;
    let (ip, host) = (address.ip(), listener.advertised_host());
    let port = listener.advertised.as_ref().map(|at| at.port).filter(|port| *port > 0);
    let (port, found) = (port.unwrap_or(address.port()), addresses(&host));
    // A container's published port is on the host's loopback interface.
    let may_be_published = is_loopback_everywhere(&host) && !ip.is_loopback();
    if found.is_empty() || !found.iter().all(is_of_this_machine) || may_be_published {
        return None;
    }
    let is_bound = |one: &IpAddr| {
        let is_covered = ip.is_unspecified() && (ip.is_ipv6() || one.is_ipv4());
        // Only a controller connects to itself. Other machines resolve the name on their own.
        let is_local_alias =
            one.is_loopback() && !ip.is_loopback() && !is_of_controller(config, listener);
        *one == ip.to_canonical() || is_covered || is_local_alias
    };
    if port == address.port() && found.iter().any(is_bound) {
        return None;
    }
    let message = format!(
        "listener {name} advertises {}, which leads to {} on this machine, but it listens on \
         {address}; correct advertised.listeners or listeners, unless a proxy forwards that address",
        Endpoint { host, port },
        SocketAddr::new(found[0], port)
    );
    Some(Unreachable { is_fatal: false, message })
}
