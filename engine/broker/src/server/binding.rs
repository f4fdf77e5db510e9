//! Binds a node's listeners, and derives the addresses that it advertises.

use crate::shard::advertised_brokers::advertised_id;
use crate::shard::node::ServedListener;
use config::listeners::{Endpoint, ListenerSetting};
use config::logging::{info, warning};
use config::{Config, ExtraListener};
use runtime::socket::Listener;
use runtime::{clock, timer};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use storage::directory::data_dir::DataDir;
use wire::messages::ControllerListener;

/// A port that is in use is tried again for this time.
const PORT_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for a port that is in use after a crash. The kernel closes the sockets of a
/// killed process's io_uring with a delay, which is much longer on a busy host.
const PORT_WAIT_AFTER_CRASH: Duration = Duration::from_secs(30);

/// The text, in the form `CAUSE; REMEDY`, for an address from `setting` that cannot be bound.
#[must_use]
pub fn cannot_listen(address: SocketAddr, setting: &str, error: &std::io::Error) -> String {
    let do_what = match error.kind() {
        ErrorKind::AddrInUse => "stop the process that uses this port, or choose another port",
        ErrorKind::AddrNotAvailable => "choose an address of this machine",
        ErrorKind::PermissionDenied => {
            "this user may not bind the port, so choose port 1024 or higher"
        }
        _ => "choose another address",
    };
    format!("cannot listen on {address}: {error}; {do_what} ({setting})")
}

/// Binds a port that no other socket shares. It waits for the previous process to release it.
async fn bind_alone(
    address: SocketAddr,
    setting: &str,
    config: &Config,
) -> Result<Listener, String> {
    let retry_for = async |limit| {
        let until = clock::now() + limit;
        loop {
            match Listener::bind(address, false) {
                Err(error) if error.kind() == ErrorKind::AddrInUse && clock::now() < until => {}
                bound => return bound,
            }
            timer::sleep(Duration::from_millis(20)).await;
        }
    };
    let mut bound = retry_for(PORT_WAIT).await;
    if bound.as_ref().is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        && may_have_crashed(config).await
    {
        warning!(
            "The port is in use, perhaps by the sockets of the previous process; waiting.",
            address = address
        );
        bound = retry_for(PORT_WAIT_AFTER_CRASH).await;
    }
    bound.map_err(|error| cannot_listen(address, setting, &error))
}

/// Whether this node ran before and did not stop cleanly. A controller does not record how it
/// stopped.
async fn may_have_crashed(config: &Config) -> bool {
    if let Some(here) = config.controller.as_ref().filter(|_| !config.is_broker()) {
        return quorum::has_log_in(&here.dir);
    }
    for dir in &config.data_dirs {
        if DataDir::hold(dir).await.is_ok_and(|(_, superblock)| !superblock.clean) {
            return true;
        }
    }
    false
}

/// The number of brokers that this node advertises.
fn advertised_count(config: &Config, shards: usize) -> Result<usize, String> {
    let told_as = if config.shards_as_brokers { shards } else { 1 };
    let last_id = advertised_id(config.node_id, told_as - 1);
    last_id.map(|_| told_as).ok_or_else(|| {
        format!(
            "node.id={} is too large to derive broker IDs for {told_as} shards; choose a smaller \
             one",
            config.node_id
        )
    })
}

/// The addresses that a listener binds, each with the setting that it follows from. The first
/// advertised shard has the configured port, and the others have the following ports.
///
/// # Errors
/// There are too few ports or broker IDs for the shards.
pub fn ports_of(
    config: &Config,
    listener: &ListenerSetting,
    shards: usize,
) -> Result<Vec<(SocketAddr, &'static str)>, String> {
    let (count, first) = (advertised_count(config, shards)?, listener.address);
    let of_shard = |shard: usize| {
        let mut address = first;
        if first.port() > 0 {
            address.set_port(first.port().checked_add(u16::try_from(shard).ok()?)?);
        }
        Some((address, if shard == 0 { "listeners" } else { "weir.shards.as.brokers" }))
    };
    (0..count).map(of_shard).collect::<Option<_>>().ok_or_else(|| {
        format!(
            "listeners: weir.shards.as.brokers needs {count} consecutive ports from {first}; choose \
             a lower port"
        )
    })
}

/// Derives a listener's advertised endpoints. `ports` has one address per advertised broker.
pub(super) fn served_at(setting: &ListenerSetting, ports: &[SocketAddr]) -> ServedListener {
    let address = ports[0];
    let own = Endpoint { host: setting.host.clone(), port: address.port() };
    let mut advertised = setting.advertised.clone().unwrap_or(own);
    if advertised.port == 0 {
        advertised.port = address.port();
    }
    if advertised.is_wildcard() {
        // Kafka does the same for a listener without a host.
        advertised.host = setting.advertised_host();
        info!(
            "Advertising this machine's host name; set advertised.listeners to change it.",
            listener = setting.name,
            advertised = advertised
        );
    }
    let at = Endpoint { host: setting.host.clone(), port: address.port() };
    let is_fixed = setting.advertised.as_ref().is_some_and(|endpoint| endpoint.port > 0);
    let endpoint_of = |(shard, port): (usize, &SocketAddr)| Endpoint {
        host: advertised.host.clone(),
        port: if is_fixed { advertised.port.saturating_add(shard as u16) } else { port.port() },
    };
    let advertised = ports.iter().enumerate().map(endpoint_of).collect();
    ServedListener { name: setting.name.clone(), protocol: setting.protocol, at, advertised }
}

pub(super) async fn bind_metrics(config: &Config) -> Result<Option<Listener>, String> {
    let Some(address) = config.metrics_listen else { return Ok(None) };
    let bound = bind_alone(address, "weir.metrics.listen", config).await;
    if bound.is_ok() || !config.has_default_metrics_port {
        return bound.map(Some);
    }
    // Containers can share a network, and the operator has not asked for this port.
    warning!(
        "The default metrics port is unavailable, so the node uses a free one; set weir.metrics.listen to choose it.",
        address = address
    );
    bind_alone(SocketAddr::new(address.ip(), 0), "weir.metrics.listen", config).await.map(Some)
}

/// The listening sockets of a broker.
pub(super) struct Bound {
    /// For each listener, the address of each advertised broker.
    pub(super) addresses: Vec<Vec<SocketAddr>>,
    /// For each shard, a socket for each listener.
    pub(super) listeners: Vec<Vec<Listener>>,
    pub(super) controller: Vec<BoundController>,
}

/// The socket of a controller listener, and the settings with which the controller serves it.
pub(super) type BoundController = (Listener, quorum::ServedListener);

pub(super) async fn bind_all(config: &Config, shards: usize) -> Result<Bound, String> {
    // The ports are first bound without SO_REUSEPORT, so that another program on a port causes an
    // error instead of sharing it.
    let mut probes = Vec::new();
    for listener in &config.listeners {
        let mut own = Vec::new();
        for (address, setting) in ports_of(config, listener, shards)? {
            own.push(bind_alone(address, setting, config).await?);
        }
        probes.push(own);
    }
    let addresses = probes.iter().map(|own| addresses_of(own)).collect::<Result<Vec<_>, _>>()?;
    let controller = bind_controller(config).await?;
    drop(probes);
    // Shards that are not advertised as brokers share one port.
    let of_shard = |shard: usize| {
        let at = |ports: &Vec<SocketAddr>| ports[shard % ports.len()];
        let bind =
            |at| Listener::bind(at, true).map_err(|why| cannot_listen(at, "listeners", &why));
        addresses.iter().map(|ports| bind(at(ports))).collect()
    };
    let listeners = (0..shards).map(of_shard).collect::<Result<Vec<_>, _>>()?;
    Ok(Bound { addresses, listeners, controller })
}

/// Binds the listeners of this process's controller, if it has one, and derives their advertised
/// endpoints. Only the first is required.
pub(super) async fn bind_controller(config: &Config) -> Result<Vec<BoundController>, String> {
    let Some(here) = &config.controller else { return Ok(Vec::new()) };
    let bind = async |ExtraListener { setting, security, users }| {
        let socket = bind_alone(setting.address, "listeners", config).await?;
        let address = socket.local_address().map_err(|error| error.to_string())?;
        let Endpoint { host, port } = served_at(&setting, &[address]).advertised.remove(0);
        let at = ControllerListener { name: setting.name, host, port };
        Ok::<_, String>((socket, quorum::ServedListener { at, security, users }))
    };
    let (security, users) = (here.listener_security.clone(), here.listener_users.clone());
    let first = ExtraListener { setting: here.listener.clone(), security, users };
    let mut all = vec![bind(first).await?];
    for extra in &here.extra_listeners {
        match bind(extra.clone()).await {
            Ok(bound) => all.push(bound),
            Err(why) => warning!(
                "The controller does not serve this listener.",
                listener = extra.setting.name,
                error = why
            ),
        }
    }
    Ok(all)
}

pub(super) fn addresses_of(listeners: &[Listener]) -> Result<Vec<SocketAddr>, String> {
    let local = listeners.iter().map(Listener::local_address);
    local.collect::<Result<_, _>>().map_err(|error| error.to_string())
}
