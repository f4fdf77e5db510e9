//! Parses `process.roles` and the settings of the broker and controller roles.

use crate::initial_users::{self, CONTROLLER_USERS};
use crate::listeners::{self, Endpoint, ListenerSetting, PLAINTEXT, listener_name};
use crate::values::Values;
use client::Security;
use metadata::security::SecurityMetadata;
use metadata::topic_settings::{OFFSETS_TOPIC, SHARE_STATES_TOPIC, TRANSACTIONS_TOPIC};
use model::limits::CONTROLLER_LISTENERS_MAX;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use transport::listener_security::ListenerSecurity;

/// The settings of a broker in a KRaft cluster. A standalone broker has none.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The controller addresses, as comma-separated HOST:PORT.
    pub controllers: String,
    /// The name of the inter-broker listener.
    pub listener: String,
    /// The TLS and SASL settings for connections to other brokers.
    pub to_brokers: Arc<Security>,
    /// The TLS and SASL settings for connections to controllers.
    pub to_controllers: Arc<Security>,
    /// The value of `broker.rack`.
    pub rack: Option<String>,
    /// Whether leaders direct consumers to a replica in the consumer's rack (KIP-392).
    pub selects_replica_by_rack: bool,
    /// Whether this broker hosts only shadow replicas, which never join the ISR or lead.
    pub stays_fenced: bool,
    /// The interval between heartbeats to the controller.
    pub heartbeat_every: Duration,
    /// The leader removes a follower from the ISR if it has not caught up within this time.
    pub lag_ms_max: u64,
    /// A replica that delays acks=all writes for this time leaves the ISR. `None` disables the
    /// check.
    pub slow_after: Option<Duration>,
    /// The controller fences this broker after this time without a heartbeat.
    pub session: Duration,
    /// The interval between high watermark checkpoints.
    pub high_watermark_checkpoint_interval: Duration,
    /// The replication settings of the coordinators' internal topics, by topic name.
    pub internal_topics: BTreeMap<&'static str, InternalTopic>,
}

/// A further listener of the controller, which it serves but does not use to reach other nodes.
#[derive(Clone, Debug)]
pub struct ExtraListener {
    /// The name and address.
    pub setting: ListenerSetting,
    /// The TLS and SASL settings.
    pub security: ListenerSecurity,
    /// The SCRAM users that the listener accepts.
    pub users: SecurityMetadata,
}

/// The settings of the controller that runs in this process.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// The first controller listener, whose name the nodes use to reach the controllers.
    pub listener: ListenerSetting,
    /// The other listeners of `controller.listener.names`. They let the nodes move to another
    /// security protocol one at a time.
    pub extra_listeners: Vec<ExtraListener>,
    /// The TLS and SASL settings of the controller listener.
    pub listener_security: ListenerSecurity,
    /// The TLS and SASL settings for connections to other controllers.
    pub to_controllers: Arc<Security>,
    /// The HOST:PORT of every controller. The list is empty if this is the only controller.
    pub servers: Vec<String>,
    /// The node IDs of `servers`, if `controller.quorum.voters` is set.
    pub ids: Option<Vec<i32>>,
    /// Whether the settings name no controller other than this one.
    pub is_sole: bool,
    /// The SCRAM users that the controller listener accepts.
    pub listener_users: SecurityMetadata,
    /// Whether this controller becomes a voter of an existing cluster automatically.
    pub auto_joins: bool,
    /// The directory that holds the metadata log.
    pub dir: PathBuf,
    /// An undecided election restarts after this time.
    pub election_timeout_ms: u64,
    /// The voters elect a new active controller after this time without a response from the current
    /// one.
    pub fetch_timeout_ms: u64,
    /// The controller writes a snapshot after the metadata log has grown by this many bytes.
    pub snapshot_after_bytes: usize,
    /// The controller fences a broker after this time without a heartbeat.
    pub session_ms: u64,
    /// The default replication factor of new topics.
    pub replication_factor: i16,
    /// The interval between automatic preferred leader elections, or `None` if they are disabled.
    pub balance_every_ms: Option<u64>,
    /// The maximum number of connections. Startup derives it from the open file limit.
    pub connections_max: usize,
}

/// The partition and replication settings with which an internal topic is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InternalTopic {
    /// The replication factor if the cluster has enough brokers.
    replication_factor: i16,
    /// The lowest replication factor. The topic is not created while there are fewer brokers.
    replication_factor_min: i16,
    min_isr: Option<i64>,
}

impl InternalTopic {
    /// Returns the replication factor and `min.insync.replicas` for a cluster with `brokers`
    /// brokers. `None` means that the topic inherits the default `min.insync.replicas`.
    #[must_use]
    pub fn replication_for(&self, brokers: usize) -> (i16, Option<i64>) {
        let copies = i16::try_from(brokers)
            .unwrap_or(i16::MAX)
            .clamp(self.replication_factor_min, self.replication_factor);
        // Omit a `min.insync.replicas` above the replication factor, so that the cluster's default
        // applies. A lowered value would stay on the topic after the cluster has grown.
        (copies, self.min_isr.filter(|min| *min <= i64::from(copies)))
    }
}

/// Checks that each entry of a comma-separated list is HOST:PORT.
pub(crate) fn check_addresses(setting: &str, servers: &str) -> Result<(), String> {
    let is_address = |server: &str| {
        let port = server.trim().rsplit_once(':').map(|(_, port)| port.parse::<u16>());
        matches!(port, Some(Ok(1..)))
    };
    match servers.split(',').find(|server| !is_address(server)) {
        Some(server) => Err(format!("{setting}: {server:?} is not HOST:PORT")),
        None => Ok(()),
    }
}

pub(super) const ROLES: &str = "process.roles";
pub(super) const TO_CONTROLLERS: &str = "sasl.mechanism.controller.protocol";
pub(super) const TO_BROKERS: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLER_NAMES: &str = "controller.listener.names";
pub(super) const SERVERS: &str = "controller.quorum.bootstrap.servers";
pub(super) const VOTERS: &str = "controller.quorum.voters";
/// The default controller listener address of a combined node that has no other controllers.
const SOLE_CONTROLLER_ADDRESS: &str = "127.0.0.1:9093";

/// The roles that `process.roles` enables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roles {
    pub(crate) broker: bool,
    pub(crate) controller: bool,
}

impl Roles {
    pub(super) fn is_clustered(self) -> bool {
        self.broker || self.controller
    }
}

/// Removes the listener name that Kafka allows in front of a controller's address.
fn without_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest).trim()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The controllers that the configuration lists, as voters or as bootstrap servers.
struct Named {
    servers: Vec<String>,
    ids: Option<Vec<i32>>,
}

impl Values {
    pub(crate) fn roles(&self) -> Result<Roles, String> {
        let mut roles = Roles::default();
        for role in self.text(ROLES).split(',').map(str::trim).filter(|role| !role.is_empty()) {
            match role {
                "broker" => roles.broker = true,
                "controller" => roles.controller = true,
                _ => return Err(format!("{ROLES}: {role:?} is neither broker nor controller")),
            }
        }
        let has_none = roles == Roles::default();
        match [SERVERS, VOTERS].into_iter().find(|name| !self.text(name).is_empty()) {
            Some(name) if has_none => Err(format!("{name} requires {ROLES}, which is not set")),
            None if roles.broker && !roles.controller => {
                Err(format!("{ROLES}=broker needs {SERVERS}"))
            }
            _ => Ok(roles),
        }
    }

    /// The listener through which nodes reach the controllers. As in Kafka, it is the first one
    /// named.
    pub(super) fn controller_listener_name(&self) -> String {
        self.list(CONTROLLER_NAMES).first().unwrap_or(&"CONTROLLER").to_ascii_uppercase()
    }

    /// The listeners for clients, and the controller's listener if this node is a controller.
    pub(super) fn listeners(
        &self,
        roles: Roles,
    ) -> Result<(Vec<ListenerSetting>, Option<ListenerSetting>), String> {
        let (own, protocols) =
            (self.controller_listener_name(), self.protocols(roles.is_clustered())?);
        let is_served = |entry: &&str| {
            let is_named = |name: &str| name.eq_ignore_ascii_case(listener_name(entry));
            let is_reserved = self.set.contains_key(CONTROLLER_NAMES)
                && self.list(CONTROLLER_NAMES).into_iter().any(is_named);
            !is_reserved || (roles.controller && is_named(&own))
        };
        let served =
            |name| self.list(name).into_iter().filter(is_served).collect::<Vec<_>>().join(",");
        let mut all =
            listeners::read(&served("listeners"), &served("advertised.listeners"), &protocols)?;
        let controller = match all.iter().position(|listener| listener.name == own) {
            _ if !roles.controller => None,
            Some(place) => Some(all.remove(place)),
            None if self.named()?.servers.is_empty() && roles.broker => {
                listeners::read(&format!("{own}://{SOLE_CONTROLLER_ADDRESS}"), "", &protocols)?
                    .pop()
            }
            None => {
                return Err(format!(
                    "{ROLES}={}: there is no controller listener; add {own}://:9093 to listeners, \
                     or set {ROLES}=broker",
                    self.text(ROLES)
                ));
            }
        };
        Ok((all, controller))
    }

    /// This node's address among the configured controllers, where the settings identify it.
    fn own_quorum_address(&self) -> Option<Endpoint> {
        let Named { servers, ids } = self.named().ok()?;
        if let Some(ids) = ids {
            let place = ids.iter().position(|id| i64::from(*id) == self.number("node.id"))?;
            return listeners::endpoint(VOTERS, &servers[place]).ok();
        }
        let [server] = &servers[..] else { return None };
        let (server, name) =
            (listeners::endpoint(SERVERS, server).ok()?, self.controller_listener_name());
        let own =
            ["listeners", "advertised.listeners"].map(|one| listeners::named(one, self.text(one)));
        let own: Vec<(String, Endpoint)> = own.into_iter().flatten().flatten().collect();
        let host = |at: &Endpoint| at.host.replace("localhost", "127.0.0.1");
        let is_this_machine = is_loopback(&server.host)
            || runtime::process::host_name().as_ref() == Some(&server.host)
            || own.iter().any(|(_, at)| at.host == server.host);
        let mut on_port = own.iter().filter(|(one, at)| *one == name && at.port == server.port);
        let is_own = on_port
            .any(|(_, at)| host(at) == host(&server) || (at.is_wildcard() && is_this_machine));
        is_own.then_some(server)
    }

    /// Whether the settings name no controller other than this node.
    pub(super) fn is_sole_controller(&self) -> bool {
        let count = self.named().map(|named| named.servers.len());
        count == Ok(0) || (count == Ok(1) && self.own_quorum_address().is_some())
    }

    fn named(&self) -> Result<Named, String> {
        let voters = self.list(VOTERS);
        if voters.is_empty() {
            let servers: Vec<String> =
                self.list(SERVERS).into_iter().map(|one| without_scheme(one).to_owned()).collect();
            servers.iter().try_for_each(|server| check_addresses(SERVERS, server))?;
            return Ok(Named { servers, ids: None });
        }
        let (mut servers, mut ids) = (Vec::new(), Vec::new());
        for voter in voters {
            let (id, server) = voter.split_once('@').unwrap_or_default();
            let id = id.parse::<i32>().ok().filter(|id| *id >= 0 && !ids.contains(id));
            let id = id.ok_or_else(|| {
                format!(
                    "{VOTERS}: {voter:?} is not ID@HOST:PORT with a unique ID, such as \
                     1@a.example:9093"
                )
            })?;
            check_addresses(VOTERS, server)?;
            servers.push(without_scheme(server).to_owned());
            ids.push(id);
        }
        Ok(Named { servers, ids: Some(ids) })
    }

    /// Builds the settings of the controller that runs in this process.
    pub(super) fn controller(
        &self,
        mut listener: ListenerSetting,
        log_dir: &Path,
    ) -> Result<ControllerConfig, String> {
        let Named { mut servers, ids } = self.named()?;
        let (is_sole, own) = (self.is_sole_controller(), self.own_quorum_address());
        // A sole controller contacts no others, unless its DNS name may resolve to more of them.
        if is_sole && own.as_ref().is_some_and(|at| ids.is_some() || is_loopback(&at.host)) {
            servers.clear();
        }
        let is_unadvertised = listener.advertised.as_ref().is_none_or(Endpoint::is_wildcard);
        if is_unadvertised && listener.address.ip().is_unspecified() {
            let resolves = |at: &Endpoint| !is_sole || listeners::resolve(VOTERS, at).is_ok();
            listener.advertised = own.filter(resolves).or(listener.advertised);
        }
        let number = |name| self.number(name) as u64;
        let metadata_dir = self.text("metadata.log.dir");
        Ok(ControllerConfig {
            listener_users: self.controller_users(&listener)?,
            extra_listeners: self.extra_listeners(&listener)?,
            listener_security: self.listener_security(&listener)?,
            to_controllers: self.client_security(
                &listener.name,
                listener.protocol,
                TO_CONTROLLERS,
            )?,
            is_sole,
            listener,
            servers,
            ids,
            auto_joins: self.flag("controller.quorum.auto.join.enable"),
            dir: if metadata_dir.is_empty() { log_dir.to_owned() } else { metadata_dir.into() },
            election_timeout_ms: number("controller.quorum.election.timeout.ms"),
            fetch_timeout_ms: number("controller.quorum.fetch.timeout.ms"),
            snapshot_after_bytes: number("metadata.log.max.record.bytes.between.snapshots")
                as usize,
            session_ms: number("broker.session.timeout.ms"),
            replication_factor: number("default.replication.factor") as i16,
            balance_every_ms: self
                .flag("auto.leader.rebalance.enable")
                .then(|| number("leader.imbalance.check.interval.seconds") * 1000),
            connections_max: 0,
        })
    }

    /// The SCRAM users of a controller listener: this node's own, and those of `CONTROLLER_USERS`.
    fn controller_users(&self, listener: &ListenerSetting) -> Result<SecurityMetadata, String> {
        let mut users = SecurityMetadata::default();
        self.add_own_scram_user(listener, TO_CONTROLLERS, &mut users)?;
        let others = initial_users::parse(CONTROLLER_USERS, self.text(CONTROLLER_USERS))?;
        for (name, hash, credential) in others.credentials() {
            if users.credential(hash, name).is_none() {
                users.set_credential(hash, name, credential.clone());
            } else if !self.has_own_password(listener, hash, credential) {
                return Err(format!(
                    "{CONTROLLER_USERS} has another password for {name} than this node's JAAS \
                     entry, and a SCRAM user has only one; give the new password a new user name"
                ));
            }
        }
        Ok(users)
    }

    /// The controller listeners after the first.
    fn extra_listeners(&self, first: &ListenerSetting) -> Result<Vec<ExtraListener>, String> {
        let entry = |setting: &str, name: &str| {
            let mut entries = self.list(setting).into_iter();
            entries.find(|entry| listener_name(entry).eq_ignore_ascii_case(name))
        };
        let mut found: Vec<ExtraListener> = Vec::new();
        for name in self.list(CONTROLLER_NAMES) {
            let is_other = |one: &ListenerSetting| !one.name.eq_ignore_ascii_case(name);
            let is_new = is_other(first) && found.iter().all(|one| is_other(&one.setting));
            let Some(bound) = entry("listeners", name).filter(|_| is_new) else { continue };
            let build = || {
                if found.len() + 1 == CONTROLLER_LISTENERS_MAX {
                    return Err(format!("a controller has at most {CONTROLLER_LISTENERS_MAX}"));
                }
                let advertised = entry("advertised.listeners", name).unwrap_or_default();
                let mut setting =
                    listeners::read(bound, advertised, &self.protocols(true)?)?.remove(0);
                // The first listener may have taken its host from the list of controllers.
                if setting.advertised.is_none() && setting.address.ip().is_unspecified() {
                    setting.advertised = Some(Endpoint { host: first.advertised_host(), port: 0 });
                }
                let security = self.listener_security(&setting)?;
                Ok(ExtraListener { users: self.controller_users(&setting)?, security, setting })
            };
            let listener = build().map_err(|why| format!("cannot serve {bound}: {why}"))?;
            found.push(listener);
        }
        Ok(found)
    }

    pub(crate) fn member(
        &self,
        roles: Roles,
        listeners: &[ListenerSetting],
        others: &[(bool, &str)],
    ) -> Result<Option<ClusterConfig>, String> {
        let stays_fenced = match self.text("weir.replica.mode") {
            "member" => false,
            "shadow" if roles.broker => true,
            "shadow" => return Err(format!("weir.replica.mode=shadow requires {ROLES}=broker")),
            other => {
                return Err(format!("weir.replica.mode={other:?} is neither member nor shadow"));
            }
        };
        if !roles.broker {
            return Ok(None);
        }
        let Named { servers, .. } = self.named()?;
        if let Some((_, other)) = others.iter().find(|(is_set, _)| *is_set) {
            return Err(format!("{ROLES}=broker cannot be combined with {other}"));
        }
        let listener = self.inter_broker_listener(listeners)?;
        let rack = self.text("broker.rack");
        let controllers = self.controller_listener_name();
        let protocol = self.protocols(true)?.get(&controllers).copied().unwrap_or_default();
        let to_controllers = self.client_security(&controllers, protocol, TO_CONTROLLERS)?;
        // A cluster that bootstraps with few combined nodes may have no further brokers for some
        // time, so internal topics do not wait for more.
        let awaited = if roles.controller { servers.len().max(1) as i16 } else { i16::MAX };
        let time = |name| Duration::from_millis(self.number(name) as u64);
        let heartbeat_every = time("broker.heartbeat.interval.ms");
        Ok(Some(ClusterConfig {
            controllers: servers.join(","),
            listener: listener.name.clone(),
            to_brokers: self.client_security(&listener.name, listener.protocol, TO_BROKERS)?,
            to_controllers,
            rack: (!rack.is_empty()).then(|| rack.to_owned()),
            selects_replica_by_rack: self.selects_replica_by_rack()?,
            stays_fenced,
            heartbeat_every,
            lag_ms_max: self.number("replica.lag.time.max.ms") as u64,
            slow_after: Some(time("weir.replica.slow.ms")).filter(|after| !after.is_zero()),
            // Use at least two heartbeat intervals: if only the controllers have a longer session
            // timeout, the heartbeat interval may exceed this broker's timeout.
            session: time("broker.session.timeout.ms").max(2 * heartbeat_every),
            high_watermark_checkpoint_interval: time(
                "replica.high.watermark.checkpoint.interval.ms",
            ),
            internal_topics: self.internal_topics(awaited),
        }))
    }

    fn inter_broker_listener<'l>(
        &self,
        listeners: &'l [ListenerSetting],
    ) -> Result<&'l ListenerSetting, String> {
        let (by_name, by_protocol) =
            ("inter.broker.listener.name", "security.inter.broker.protocol");
        let named = |name: &str| listeners.iter().find(|one| one.name.eq_ignore_ascii_case(name));
        match (self.text(by_name), self.set.get(by_protocol)) {
            ("", Some(protocol)) => {
                let uses =
                    |one: &&ListenerSetting| one.protocol.name().eq_ignore_ascii_case(protocol);
                let found = named(protocol).filter(uses).or(listeners.iter().find(uses));
                found.ok_or_else(|| {
                    format!("{by_protocol}={protocol}: no listener uses that protocol")
                })
            }
            ("", None) => match listeners {
                [] => Err("listeners has no listener for clients; add one".to_owned()),
                [only] => Ok(only),
                _ => named(PLAINTEXT).ok_or_else(|| {
                    format!("no listener is named {PLAINTEXT}; choose the one for traffic between brokers with {by_name}")
                }),
            },
            (name, protocol) => {
                let found = named(name)
                    .ok_or_else(|| format!("{by_name}={name}: there is no such listener for clients or brokers"))?;
                match protocol.filter(|one| !one.eq_ignore_ascii_case(PLAINTEXT)) {
                    Some(protocol) if !found.protocol.name().eq_ignore_ascii_case(protocol) => {
                        Err(format!("{by_name} and {by_protocol} disagree; remove one of them"))
                    }
                    _ => Ok(found),
                }
            }
        }
    }

    fn internal_topics(&self, awaited: i16) -> BTreeMap<&'static str, InternalTopic> {
        let topic = |copies: &str, in_sync_min: Option<&str>| {
            let wanted = self.number(copies) as i16;
            let is_set = self.set.contains_key(copies);
            let copies_min = if is_set { wanted } else { wanted.min(awaited) };
            let in_sync_min = in_sync_min.map(|name| self.number(name));
            InternalTopic {
                replication_factor: wanted,
                replication_factor_min: copies_min,
                min_isr: in_sync_min,
            }
        };
        BTreeMap::from([
            (OFFSETS_TOPIC, topic("offsets.topic.replication.factor", None)),
            (
                TRANSACTIONS_TOPIC,
                topic(
                    "transaction.state.log.replication.factor",
                    Some("transaction.state.log.min.isr"),
                ),
            ),
            (
                SHARE_STATES_TOPIC,
                topic(
                    "share.coordinator.state.topic.replication.factor",
                    Some("share.coordinator.state.topic.min.isr"),
                ),
            ),
        ])
    }

    fn selects_replica_by_rack(&self) -> Result<bool, String> {
        let class = self.text("replica.selector.class");
        match class.strip_prefix("org.apache.kafka.common.replica.").unwrap_or(class) {
            "" | "LeaderSelector" => Ok(false),
            "RackAwareReplicaSelector" => Ok(true),
            _ => Err(format!(
                "replica.selector.class={class}: only RackAwareReplicaSelector is supported"
            )),
        }
    }
}
