//! The typed configuration of a node. Settings that depend on each other are validated here.

use crate::audit_log::AUDIT_LOG;
use crate::initial_users::{self, CONTROLLER_USERS, INITIAL_USERS};
use crate::limits::{FetchSettings, ListenerLimits, QuotaWindows};
use crate::listeners::{self, ListenerSetting};
use crate::logging::{Format, Level};
use crate::oauth::KeySetConfig;
use crate::remote_storage::RemoteConfig;
use crate::roles::{ClusterConfig, ControllerConfig, TO_BROKERS, check_addresses};
use crate::settings::Setting;
use crate::sources::Sources;
use crate::standalone::STANDALONE;
use crate::values::{Values, visible_value};
use auth::authorizer::StandardAuthorizer;
use client::CommandConfig;
use coordinator::{
    Assignor, ConsumerGroupConfig, CoordinatorConfig, MigrationPolicy, ShareGroupConfig,
    StreamsGroupConfig, TransactionConfig,
};
use metadata::features::{CONSUMER_GROUPS, STREAMS_GROUPS};
use metadata::remote_storage_settings::SYSTEM_ENABLE;
use metadata::security::SecurityMetadata;
use model::BrokerId;
use runtime::io_backend::IoChoice;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use transport::listener_security::ListenerSecurity;

/// The minimum journal size, which is three files of at least four frames each.
const JOURNAL_BYTES_MIN: u64 = 24 * 1024 * 1024;
/// The size of a large receive buffer. It holds a batch of Kafka's default maximum size, plus the
/// request around it.
const RECEIVE_CHUNK_BYTES: usize = 1024 * 1024 + 64 * 1024;
const SPARE_BUFFERS: usize = 16;

/// The value of `weir.pin.threads`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinThreads {
    /// Pin only when the broker has its CPUs to itself.
    Auto,
    /// Pin each shard to one CPU.
    Always,
    /// Let the kernel place the threads.
    Never,
}

/// The value of `weir.tail.shared`: where the tail cache is mapped so that it survives a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TailShared {
    /// Use shared memory if the machine has it.
    Auto,
    /// Use private memory, which does not survive a crash.
    Nowhere,
    /// Use this directory on a memory file system.
    In(PathBuf),
}

/// The source cluster that a shadow broker replicates (`weir.shadow.of`).
#[derive(Clone, Debug)]
pub struct ShadowOf {
    /// The bootstrap servers of the source cluster, as comma-separated HOST:PORT.
    pub servers: String,
    /// The TLS and SASL settings for the source cluster.
    pub security: Arc<client::Security>,
    /// The controllers from which SCRAM users are copied.
    pub controllers: Vec<String>,
    /// The TLS and SASL settings for connections to the source cluster's controllers.
    pub controller_security: Arc<client::Security>,
}

/// The rules for naming and creating dead letter topics.
#[derive(Clone, Debug)]
pub struct DeadLetterTopics {
    /// The prefix that the name of a dead letter topic must have.
    pub prefix: String,
    /// Whether a missing dead letter topic is created automatically.
    pub creates_topics: bool,
}

/// The validated static configuration of a node. It does not change after startup.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Config {
    /// The path of the configuration file, if there is one.
    pub file: Option<String>,
    pub data_dirs: Vec<PathBuf>,
    /// The entries of `data_dirs` that the static `cordoned.log.dirs` names.
    pub cordoned: Vec<PathBuf>,
    /// The id that the cluster must have.
    pub cluster_id: Option<String>,
    /// The limit of the default number of shards where no CPU quota applies.
    pub default_shards_max: usize,
    /// The journal size per shard and log directory. 0 disables the journal.
    pub journal_bytes: u64,
    /// The fixed size up to which flushes go through the journal. With `None`, it adapts.
    pub journal_flush_bytes_max: Option<u32>,
    pub retention_check_ms: u64,
    /// `None` disables scrubbing.
    pub scrub_interval: Option<Duration>,
    pub scrub_bytes_per_s: u64,
    /// The rate limit for moves between log directories, unless a dynamic config overrides it.
    pub move_bytes_per_s: u64,
    pub listeners: Vec<ListenerSetting>,
    /// The TLS and SASL settings of each of `listeners`.
    pub listener_security: Vec<ListenerSecurity>,
    /// For each listener of this node that enables OAUTHBEARER, where and how often it fetches the
    /// identity provider's signing keys (JWKS).
    pub key_sets: Vec<KeySetConfig>,
    /// The ACL authorizer. `None` allows every operation.
    pub authorizer: Option<Arc<StandardAuthorizer>>,
    /// The address of the Prometheus metrics endpoint.
    pub metrics_listen: Option<SocketAddr>,
    /// `metrics_listen` is the default of the container image, so another port will do.
    pub has_default_metrics_port: bool,
    /// Whether the metrics also appear under the names of Strimzi's dashboards and kafka_exporter.
    pub kafka_metric_names: bool,
    /// The log level at startup. A dynamic config can replace it.
    pub log_level: Level,
    pub log_format: Format,
    /// The destination of the audit log, if the node has one.
    pub audit_log: Option<String>,
    pub node_id: BrokerId,
    pub num_partitions: i32,
    pub auto_create_topics: bool,
    pub dead_letters: DeadLetterTopics,
    pub message_max_bytes: u32,
    pub request_bytes_max: u32,
    pub connections_max: usize,
    pub connections_per_ip_max: usize,
    pub connections_per_s_max: usize,
    pub per_ip_overrides: BTreeMap<IpAddr, usize>,
    /// The limits of each of `listeners`.
    pub listener_limits: Vec<ListenerLimits>,
    pub quota_windows: QuotaWindows,
    pub closes_deleted_users: bool,
    pub fetch: FetchSettings,
    pub deletes_topics: bool,
    /// A client may use the `controller_mutation_rate` of this many seconds at once.
    pub mutation_burst_s: u64,
    pub compacts: bool,
    pub controlled_shutdown: bool,
    pub described_partitions_max: i32,
    /// The feature flags that are turned off because `group.coordinator.rebalance.protocols` omits
    /// their group protocol (consumer or streams).
    pub disabled_features: Vec<&'static str>,
    /// The SCRAM users with which a new cluster or standalone broker starts.
    pub initial_users: SecurityMetadata,
    /// The lines that the broker logs about its configuration once it starts.
    pub warnings: Vec<String>,
    pub queued_request_bytes_max: usize,
    pub queued_response_bytes_max: usize,
    pub groups: CoordinatorConfig,
    pub offsets_partitions: i32,
    pub offsets_check_ms: u64,
    pub share_sessions_max: usize,
    pub share_states_partitions: i32,
    pub share_states_prune_ms: u64,
    pub cleaner_backoff_ms: u64,
    /// The size of each shard's offset map during compaction.
    pub cleaner_map_bytes: usize,
    /// Whether a requested replication factor above the broker count is reduced to the broker
    /// count.
    pub clamps_replication: bool,
    pub transactions: TransactionConfig,
    pub transactions_partitions: i32,
    pub producer_id_expiration_ms: i64,
    pub producer_ids_max: usize,
    pub fetch_sessions_max: usize,
    /// `weir.fetch.linger.ms`, if it is set.
    pub fetch_linger: Option<Duration>,
    pub remote: RemoteConfig,
    pub shadow: Option<ShadowOf>,
    pub member: Option<ClusterConfig>,
    pub controller: Option<ControllerConfig>,
    pub shards: usize,
    pub active_shards_min: usize,
    pub shards_as_brokers: bool,
    pub tail_cache_bytes: usize,
    pub tail_shared: TailShared,
    pub direct_io: bool,
    pub io: IoChoice,
    pub pin_threads: PinThreads,
    /// A request that is larger than this takes memory from the request budget while it arrives.
    pub receive_chunk_bytes: usize,
    /// Buffers of about 1 MiB that a shard keeps for reuse, for receiving and per log directory.
    pub spare_buffers: usize,
    /// The size to which the journals of a log directory may grow with the active partitions.
    pub journal_bytes_max: u64,
    /// The size to which the tail caches of all shards may grow with the active partitions.
    pub tail_cache_bytes_max: usize,
    /// Bytes of journaled appends that recovery may hold in memory at once.
    pub journal_read_bytes_max: usize,
    /// The values in force of the settings that were reduced to fit the host.
    pub derived: BTreeMap<&'static str, String>,
    /// The settings from the config file and flags, by name, for DescribeConfigs.
    pub set: BTreeMap<String, String>,
    /// The settings from the config file and flags, by name, without secrets and without the values
    /// that config providers supplied.
    pub redacted: BTreeMap<String, String>,
}

impl Config {
    fn check_metrics_address(&self) -> Result<(), String> {
        let at_metrics = |listener: &ListenerSetting| {
            self.metrics_listen.is_some_and(|at| at == listener.address && at.port() != 0)
        };
        if let Some(listener) = self.listeners.iter().find(|listener| at_metrics(listener)) {
            return Err(format!(
                "weir.metrics.listen uses the same address as the listener {}; choose another \
                 port",
                listener.name
            ));
        }
        Ok(())
    }

    /// Only the active controller has the ACLs, so the other voters accept super users alone.
    fn warn_of_unprivileged_voter(&self, values: &Values) {
        if self.controller.as_ref().is_some_and(|here| !here.is_sole)
            && let Some(principal) = values.unprivileged_principal()
        {
            values.warn(format!(
                "This controller connects to the others as {principal}, and no ACL can authorize a \
                 vote; add it to super.users on every node."
            ));
        }
    }

    fn warn_of_unused_security(&self, values: &Values) -> Result<(), String> {
        let proxies = values.proxies()?;
        if self.uses_oauth() || self.remote.store.is_some() {
            proxies.warnings.into_iter().for_each(|text| values.warn(text));
        }
        let has_tls = self.served_listeners().any(|(listener, _)| listener.protocol.has_tls());
        if !has_tls && values.set.keys().any(|name| name.ends_with("ssl.crl.location")) {
            values
                .warn("ssl.crl.location restricts no client, because no listener uses TLS.".into());
        }
        Ok(())
    }

    /// Builds the configuration from name and value pairs. A later value overrides an earlier one.
    ///
    /// # Errors
    /// The same as `read`.
    pub fn from_pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Self, String> {
        let mut sources = Sources::default();
        pairs.into_iter().for_each(|(name, value)| sources.set(&name, &value));
        Self::read(&sources)
    }

    /// Builds and validates the node's configuration from the settings that were collected from the
    /// file, the environment and the flags.
    ///
    /// # Errors
    /// One line that names the file, the setting and the remedy, and contains no secret.
    pub fn read(sources: &Sources) -> Result<Self, String> {
        let mut values = Values::read(&sources.entries)?;
        values.drop_stray_listener_settings();
        sources.warnings.iter().for_each(|warning| values.warn(warning.clone()));
        if values.flag(STANDALONE) {
            values = values.without_roles();
        }
        values = values.without_unused_quorum();
        values.drop_tiering_without_store();
        values.check_jvm_options()?;
        let file = sources.file.as_ref().map(|file| format!("{file}: ")).unwrap_or_default();
        let config = values.check_cluster_of_one().and_then(|()| Self::of(&values));
        let config = config.map_err(|why| file + &values.redact(&why))?;
        Ok(Self {
            default_shards_max: sources.default_shards_max.unwrap_or(usize::MAX),
            has_default_metrics_port: sources.has_default_metrics_port,
            file: sources.file.clone(),
            ..config
        })
    }

    /// Converts the validated setting values into the typed configuration, and checks the settings
    /// that depend on each other.
    ///
    /// Long: one line for each field.
    fn of(values: &Values) -> Result<Self, String> {
        let (get, number) = (|name| values.text(name), |name| values.number(name));
        let roles = values.roles()?;
        let data_dirs = values.data_dirs()?;
        if !roles.is_clustered() {
            values.check_standalone()?;
        }
        let (listeners, controller_listener) = values.listeners(roles)?;
        let controller = controller_listener.map(|one| values.controller(one, &data_dirs[0]));
        let controller = controller.transpose()?;
        let mut config = Self {
            file: None,
            data_dirs,
            cordoned: Vec::new(),
            cluster_id: values.cluster_id()?,
            default_shards_max: usize::MAX,
            journal_bytes: values.journal_bytes()?,
            journal_flush_bytes_max: values.number("weir.journal.flush.bytes.max").try_into().ok(),
            retention_check_ms: number("log.retention.check.interval.ms") as u64,
            scrub_interval: Some(Duration::from_millis(number("weir.scrub.interval.ms") as u64))
                .filter(|interval| !interval.is_zero()),
            scrub_bytes_per_s: number("weir.scrub.max.bytes.per.second") as u64,
            move_bytes_per_s: number(metadata::broker_settings::MOVE_RATE) as u64,
            listener_security: listeners
                .iter()
                .map(|one| values.listener_security(one))
                .collect::<Result<_, _>>()?,
            key_sets: Vec::new(),
            listener_limits: listeners
                .iter()
                .map(|one| values.listener_limits(&one.name))
                .collect(),
            authorizer: values.guard()?.map(Arc::new),
            listeners,
            metrics_listen: values.metrics_listen()?,
            has_default_metrics_port: false,
            kafka_metric_names: values.kafka_metric_names()?,
            log_level: values.log_level()?,
            log_format: values.log_format()?,
            audit_log: Some(get(AUDIT_LOG).to_owned()).filter(|file| !file.is_empty()),
            node_id: BrokerId(number("node.id") as i32),
            num_partitions: number("num.partitions") as i32,
            auto_create_topics: values.flag("auto.create.topics.enable")
                && get("weir.shadow.of").is_empty(),
            dead_letters: values.dead_letters(),
            message_max_bytes: number("message.max.bytes") as u32,
            request_bytes_max: number("socket.request.max.bytes") as u32,
            connections_max: number("max.connections") as usize,
            connections_per_ip_max: number("max.connections.per.ip") as usize,
            connections_per_s_max: number("max.connection.creation.rate") as usize,
            per_ip_overrides: values.per_ip_overrides()?,
            quota_windows: values.quota_windows(),
            closes_deleted_users: values.flag("weir.close.connections.of.deleted.users"),
            fetch: values.fetch_settings(),
            deletes_topics: values.flag("delete.topic.enable"),
            mutation_burst_s: number("controller.quota.window.num") as u64
                * number("controller.quota.window.size.seconds") as u64,
            compacts: values.flag("log.cleaner.enable"),
            controlled_shutdown: values.flag("controlled.shutdown.enable"),
            described_partitions_max: number("max.request.partition.size.limit") as i32,
            disabled_features: values.disabled_features()?,
            initial_users: initial_users::parse(INITIAL_USERS, get(INITIAL_USERS))?,
            warnings: Vec::new(),
            queued_request_bytes_max: number("queued.max.request.bytes") as usize,
            queued_response_bytes_max: number("weir.queued.max.answer.bytes") as usize,
            groups: values.groups()?,
            offsets_partitions: number("offsets.topic.num.partitions") as i32,
            offsets_check_ms: number("offsets.retention.check.interval.ms") as u64,
            share_sessions_max: number("group.share.max.share.sessions") as usize,
            share_states_partitions: number("share.coordinator.state.topic.num.partitions") as i32,
            share_states_prune_ms: number("share.coordinator.state.topic.prune.interval.ms") as u64,
            cleaner_backoff_ms: number("log.cleaner.backoff.ms") as u64,
            cleaner_map_bytes: number("log.cleaner.dedupe.buffer.size") as usize,
            clamps_replication: values.flag("weir.clamp.replication.factor"),
            transactions: values.transactions(),
            transactions_partitions: number("transaction.state.log.num.partitions") as i32,
            producer_id_expiration_ms: number("producer.id.expiration.ms"),
            producer_ids_max: number("weir.producer.ids.per.partition.max") as usize,
            fetch_sessions_max: number("max.incremental.fetch.session.cache.slots") as usize,
            fetch_linger: values.fetch_linger(),
            remote: values.remote()?,
            shadow: values.shadow()?,
            member: None,
            controller,
            shards: number("weir.shards") as usize,
            active_shards_min: number("weir.shards.active.min") as usize,
            shards_as_brokers: values.flag("weir.shards.as.brokers"),
            tail_cache_bytes: number("weir.tail.cache.bytes") as usize,
            tail_shared: values.tail_shared(),
            direct_io: values.flag("weir.direct.io"),
            io: values.io()?,
            pin_threads: values.pin_threads()?,
            receive_chunk_bytes: RECEIVE_CHUNK_BYTES,
            spare_buffers: SPARE_BUFFERS,
            journal_bytes_max: 0,
            tail_cache_bytes_max: 0,
            journal_read_bytes_max: usize::MAX,
            derived: BTreeMap::new(),
            set: BTreeMap::new(),
            redacted: values.redacted(),
        };
        config.check_metrics_address()?;
        let others = [
            (config.shadow.is_some(), "weir.shadow.of"),
            (config.shards_as_brokers, "weir.shards.as.brokers"),
        ];
        let member = values.member(roles, &config.listeners, &others)?;
        match (&member, &config.controller) {
            // Create the SCRAM user of inter-broker connections, which replication needs to start.
            (Some(member), Some(here)) if !here.is_sole => {
                for listener in config.listeners.iter().filter(|one| one.name == member.listener) {
                    values.add_own_scram_user(listener, TO_BROKERS, &mut config.initial_users)?;
                }
            }
            (Some(_), None) if !get(INITIAL_USERS).is_empty() => {
                values.warn(format!("{INITIAL_USERS} takes effect only on controllers."));
            }
            _ => {}
        }
        if config.controller.is_none() && !get(CONTROLLER_USERS).is_empty() {
            values.warn(format!("{CONTROLLER_USERS} takes effect only on controllers."));
        }
        config.member = member;
        if config.is_broker() {
            config.cordoned = config.cordoned_dirs(get("cordoned.log.dirs"))?;
        }
        config.key_sets = values.key_sets(config.served_listeners())?;
        config.warn_of_unused_security(values)?;
        config.warn_of_unprivileged_voter(values);
        let warnings = values.warnings.borrow().clone();
        Ok(Self { set: values.set.clone(), warnings, ..config })
    }

    /// Whether the node serves clients, which a node with only the controller role does not.
    #[must_use]
    pub fn is_broker(&self) -> bool {
        self.controller.is_none() || self.member.is_some()
    }

    /// Whether this broker has what replication through the bucket needs: a store and a rack.
    #[must_use]
    pub fn may_replicate_through_bucket(&self) -> bool {
        self.remote.store.is_some() && self.member.as_ref().is_some_and(|it| it.rack.is_some())
    }

    /// The time at which the first certificate in a TLS listener's chain expires, in milliseconds
    /// since the Unix epoch. This reads the keystore again.
    #[must_use]
    pub fn certificate_expiry_ms(&self, listener: &str) -> Option<i64> {
        transport::tls::keystore_expiry_ms(&self.of_listener(listener))
    }

    /// Checks that a TLS listener's certificate names `host`. This reads the keystore again.
    ///
    /// # Errors
    /// A client that verifies host names would reject the certificate.
    pub fn check_certificate_name(&self, listener: &str, host: &str) -> Result<(), String> {
        transport::rehearsal::check_host_name(&self.of_listener(listener), host)
    }

    fn of_listener(&self, listener: &str) -> BTreeMap<String, String> {
        let mut values = Values::default();
        values.set.clone_from(&self.set);
        values.of_listener(listener)
    }

    /// Each listener that this node binds, including the controller's, with its security.
    pub fn served_listeners(&self) -> impl Iterator<Item = (&ListenerSetting, &ListenerSecurity)> {
        let of_broker = self.listeners.iter().zip(&self.listener_security);
        let of_controller =
            self.controller.iter().map(|one| (&one.listener, &one.listener_security));
        let extra = self.controller.iter().flat_map(|one| &one.extra_listeners);
        let extra = extra.map(|one| (&one.setting, &one.security));
        of_broker.filter(|_| self.is_broker()).chain(of_controller).chain(extra)
    }

    /// The TLS and SASL settings of each kind of outgoing connection, such as broker-to-controller,
    /// with the name that log lines use for that kind.
    pub fn clients(&self) -> Vec<(&'static str, Arc<client::Security>)> {
        let (member, controller, shadow) =
            (self.member.as_ref(), self.controller.as_ref(), self.shadow.as_ref());
        let clients = [
            ("broker-to-broker", member.map(|one| &one.to_brokers)),
            ("broker-to-controller", member.map(|one| &one.to_controllers)),
            ("controller-to-controller", controller.map(|one| &one.to_controllers)),
            ("shadow-to-broker", shadow.map(|one| &one.security)),
            ("shadow-to-controller", shadow.map(|one| &one.controller_security)),
        ];
        clients.into_iter().filter_map(|(name, one)| Some((name, Arc::clone(one?)))).collect()
    }

    /// The TLS files of each listener and of each kind of outgoing connection, with its name.
    #[must_use]
    pub fn tls_files(&self) -> Vec<(String, transport::TlsFiles)> {
        let listeners = self.served_listeners().map(|(at, one)| (at.name.clone(), one.tls_files()));
        let clients = self.clients().into_iter().map(|(name, one)| (name.into(), one.tls_files()));
        listeners.chain(clients).filter_map(|(name, files)| Some((name, files?))).collect()
    }

    /// The kinds of outgoing connections that authenticate with OAUTHBEARER.
    #[must_use]
    pub fn token_clients(&self) -> Vec<(&'static str, Arc<client::Security>)> {
        self.clients().into_iter().filter(|(_, security)| security.uses_tokens()).collect()
    }

    /// Whether the node validates or presents OAUTHBEARER tokens.
    pub fn uses_oauth(&self) -> bool {
        !self.key_sets.is_empty() || !self.token_clients().is_empty()
    }

    /// A setting's value without secrets, and whether it was set rather than default.
    #[must_use]
    pub fn value_of(&self, setting: &Setting) -> (String, bool) {
        let set = self.set.get(setting.name);
        let value = self.derived.get(setting.name).or(set);
        let value = value.map_or(setting.default, String::as_str);
        if setting.name == SYSTEM_ENABLE && self.remote.store.is_some() {
            return ("true".to_owned(), set.is_some());
        }
        (visible_value(setting.name, value).unwrap_or_default(), set.is_some())
    }
}

impl Values {
    fn cluster_id(&self) -> Result<Option<String>, String> {
        match self.text("weir.cluster.id") {
            "" => Ok(None),
            id if id.len() <= 128 && id.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Ok(Some(id.to_owned()))
            }
            _ => Err("weir.cluster.id (CLUSTER_ID) must be at most 128 ASCII characters without \
                      spaces, such as 4L6g3nShT-eMCtK--X86sw"
                .to_owned()),
        }
    }

    fn dead_letters(&self) -> DeadLetterTopics {
        DeadLetterTopics {
            prefix: self.text("errors.deadletterqueue.topic.name.prefix").to_owned(),
            creates_topics: self.flag("errors.deadletterqueue.auto.create.topics.enable"),
        }
    }

    fn shadow(&self) -> Result<Option<ShadowOf>, String> {
        let servers = self.text("weir.shadow.of");
        let (file, controllers) = ("weir.shadow.command.config", "weir.shadow.controllers");
        let controller_file = "weir.shadow.controller.command.config";
        if servers.is_empty() {
            let mut names = [file, controllers, controller_file].into_iter();
            return match names.find(|name| !self.text(name).is_empty()) {
                None => Ok(None),
                Some(name) => Err(format!("{name} requires weir.shadow.of, which is not set")),
            };
        }
        check_addresses("weir.shadow.of", servers)?;
        self.list(controllers).iter().try_for_each(|one| check_addresses(controllers, one))?;
        let read = |name, default| match self.text(name) {
            "" => Ok::<_, String>(default),
            path => {
                let read = CommandConfig::from_str(path).map_err(|why| format!("{name}: {why}"))?;
                if !read.unused.is_empty() {
                    self.warn(format!("{path}: The shadow ignores {}.", read.unused.join(", ")));
                }
                Ok(read.security)
            }
        };
        let security = read(file, Arc::default())?;
        Ok(Some(ShadowOf {
            servers: servers.to_owned(),
            controllers: self.list(controllers).into_iter().map(str::to_owned).collect(),
            controller_security: read(controller_file, Arc::clone(&security))?,
            security,
        }))
    }

    fn disabled_features(&self) -> Result<Vec<&'static str>, String> {
        let name = "group.coordinator.rebalance.protocols";
        let enabled: Vec<String> = self.list(name).iter().map(|one| one.to_lowercase()).collect();
        let known = ["classic", "consumer", "share", "streams"];
        if !enabled.iter().all(|one| known.contains(&one.as_str())) {
            return Err(format!("{name}: expected a list of {}", known.join(", ")));
        }
        let optional = [("consumer", CONSUMER_GROUPS), ("streams", STREAMS_GROUPS)].into_iter();
        let omitted = optional.filter(|(protocol, _)| !enabled.iter().any(|one| one == protocol));
        Ok(omitted.map(|(_, feature)| feature).collect())
    }

    fn io(&self) -> Result<IoChoice, String> {
        let text = self.text("weir.io");
        text.parse().map_err(|why| format!("weir.io={text:?}: {why}"))
    }

    fn pin_threads(&self) -> Result<PinThreads, String> {
        let text = self.text("weir.pin.threads");
        match text.trim().to_ascii_lowercase().as_str() {
            "auto" => Ok(PinThreads::Auto),
            "true" => Ok(PinThreads::Always),
            "false" => Ok(PinThreads::Never),
            _ => Err(format!("weir.pin.threads={text:?}: expected auto, true or false")),
        }
    }

    fn tail_shared(&self) -> TailShared {
        match self.text("weir.tail.shared") {
            "auto" => TailShared::Auto,
            "none" | "" => TailShared::Nowhere,
            // Use an absolute path, because the next start or a repair may have another working
            // directory.
            dir => TailShared::In(std::path::absolute(dir).unwrap_or_else(|_| dir.into())),
        }
    }

    fn data_dirs(&self) -> Result<Vec<PathBuf>, String> {
        let dirs = self.text("log.dirs");
        let found: Vec<PathBuf> =
            dirs.trim_end_matches(',').split(',').map(|dir| PathBuf::from(dir.trim())).collect();
        let repeats = |dir| found.iter().filter(|other| *other == dir).count() > 1;
        if found.iter().any(|dir| dir.as_os_str().is_empty() || repeats(dir)) {
            return Err(format!(
                "log.dirs={dirs:?}: expected a list of different directories, such as \
                 /disk1,/disk2"
            ));
        }
        Ok(found)
    }

    fn journal_bytes(&self) -> Result<u64, String> {
        let bytes = self.number("weir.journal.bytes") as u64;
        if bytes > 0 && bytes < JOURNAL_BYTES_MIN {
            return Err(format!(
                "weir.journal.bytes={bytes}: expected 0 or at least {JOURNAL_BYTES_MIN}"
            ));
        }
        let flush_bytes = self.number("weir.journal.flush.bytes.max");
        if bytes == 0 && flush_bytes > 0 {
            return Err(format!(
                "weir.journal.flush.bytes.max={flush_bytes} needs a journal, but weir.journal.bytes is 0"
            ));
        }
        Ok(bytes)
    }

    fn metrics_listen(&self) -> Result<Option<SocketAddr>, String> {
        let name = "weir.metrics.listen";
        match self.text(name) {
            "" => Ok(None),
            text => listeners::resolve(name, &listeners::endpoint(name, text)?).map(Some),
        }
    }

    fn groups(&self) -> Result<CoordinatorConfig, String> {
        let number = |name| self.number(name);
        let groups = CoordinatorConfig {
            session_timeout_ms_min: number("group.min.session.timeout.ms") as i32,
            session_timeout_ms_max: number("group.max.session.timeout.ms") as i32,
            initial_rebalance_delay_ms: number("group.initial.rebalance.delay.ms") as u64,
            group_size_max: number("group.max.size") as usize,
            groups_max: number("weir.groups.per.partition.max") as usize,
            offset_metadata_bytes_max: number("offset.metadata.max.bytes") as usize,
            offsets_retention_ms: number("offsets.retention.minutes") * 60_000,
            consumer: self.consumer_groups()?,
            share: self.share_groups()?,
            streams: self.streams_groups()?,
        };
        if groups.session_timeout_ms_min > groups.session_timeout_ms_max {
            return Err(format!(
                "group.min.session.timeout.ms={} is above group.max.session.timeout.ms={}: no member could join",
                groups.session_timeout_ms_min, groups.session_timeout_ms_max
            ));
        }
        Ok(groups)
    }

    fn consumer_groups(&self) -> Result<ConsumerGroupConfig, String> {
        let (session_ms, interval_ms) = self.session_of(
            "group.consumer.session.timeout.ms",
            "group.consumer.heartbeat.interval.ms",
        )?;
        let of_names = "group.consumer.assignors";
        let short = |name: &str| {
            let name =
                name.trim().trim_start_matches("org.apache.kafka.coordinator.group.assignor.");
            name.trim_end_matches("Assignor").to_ascii_lowercase()
        };
        let names: Vec<String> = self.text(of_names).split(',').map(short).collect();
        let known: Vec<&str> = Assignor::ALL.iter().map(|assignor| assignor.name()).collect();
        let assignors = names.iter().map(|name| Assignor::named(name)).collect::<Option<Vec<_>>>();
        let policy = self.text("group.consumer.migration.policy");
        let policies = MigrationPolicy::ALL;
        let migration = policies.iter().find(|(name, _)| name.eq_ignore_ascii_case(policy));
        Ok(ConsumerGroupConfig {
            session_timeout_ms: session_ms as u64,
            heartbeat_interval_ms: interval_ms as i32,
            size_max: self.number("group.consumer.max.size") as usize,
            assignors: assignors.ok_or_else(|| {
                format!(
                    "{of_names}={}: the supported assignors are {}",
                    self.text(of_names),
                    known.join(" and ")
                )
            })?,
            migration: migration.map(|(_, policy)| *policy).ok_or_else(|| {
                let known = policies.map(|(name, _)| name).join(", ");
                format!("group.consumer.migration.policy={policy}: expected one of {known}")
            })?,
        })
    }

    fn share_groups(&self) -> Result<ShareGroupConfig, String> {
        let (session_ms, interval_ms) =
            self.session_of("group.share.session.timeout.ms", "group.share.heartbeat.interval.ms")?;
        Ok(ShareGroupConfig {
            session_timeout_ms: session_ms as u64,
            heartbeat_interval_ms: interval_ms as i32,
            size_max: self.number("group.share.max.size") as usize,
        })
    }

    fn streams_groups(&self) -> Result<StreamsGroupConfig, String> {
        let (session_ms, interval_ms) = self.session_of(
            "group.streams.session.timeout.ms",
            "group.streams.heartbeat.interval.ms",
        )?;
        let number = |name| self.number(name);
        Ok(StreamsGroupConfig {
            session_timeout_ms: session_ms as u64,
            heartbeat_interval_ms: interval_ms as i32,
            size_max: number("group.streams.max.size") as usize,
            initial_rebalance_delay_ms: number("group.streams.initial.rebalance.delay.ms") as u64,
            standby_replicas: number("group.streams.num.standby.replicas") as usize,
            warmup_replicas: number("group.streams.num.warmup.replicas") as usize,
            acceptable_recovery_lag: number("group.streams.acceptable.recovery.lag"),
            task_offset_interval_ms: number("group.streams.task.offset.interval.ms") as i32,
        })
    }

    /// Returns a group type's session timeout and heartbeat interval, and checks that the interval
    /// is shorter.
    fn session_of(&self, session: &str, interval: &str) -> Result<(i64, i64), String> {
        let (session_ms, interval_ms) = (self.number(session), self.number(interval));
        if session_ms <= interval_ms {
            return Err(format!(
                "{interval}={interval_ms} must be less than {session}={session_ms}, or members \
                 would time out between heartbeats"
            ));
        }
        Ok((session_ms, interval_ms))
    }

    fn transactions(&self) -> TransactionConfig {
        TransactionConfig {
            timeout_ms_max: self.number("transaction.max.timeout.ms") as i32,
            id_expiration_ms: self.number("transactional.id.expiration.ms"),
            ids_max: self.number("weir.transactional.ids.per.partition.max") as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(pairs: &[(&str, &str)]) -> Result<Config, String> {
        Config::from_pairs(pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())))
    }

    #[test]
    fn empty_config_uses_defaults_and_the_last_value_of_a_repeated_setting_wins() {
        let port = |pairs: &[(&str, &str)]| config(pairs).unwrap().listeners[0].address.port();
        assert_eq!(port(&[]), 9092);
        let set = [("listen", "127.0.0.1:1"), ("listeners", "PLAINTEXT://127.0.0.1:2")];
        assert_eq!(port(&set), 2);
        let overridden = config(&[("node.id", "x"), ("node.id", "7")]).unwrap();
        assert_eq!(overridden.node_id, BrokerId(7));
    }

    #[test]
    fn invalid_value_error_names_setting_and_allowed_values() {
        for (name, value, message) in [
            ("node.id", "x", "whole number from 0"),
            ("log.segment.bytes", "5", "from 1024"),
            ("listeners", "nonsense", "HOST:PORT"),
            ("weir.metrics.listen", "nonsense", "HOST:PORT"),
            ("weir.direct.io", "maybe", "true nor false"),
            ("weir.io", "aio", "auto, uring or epoll"),
            ("weir.pin.threads", "yes", "auto, true or false"),
            ("log.dirs", "a,,b", "different directories"),
            ("weir.journal.bytes", "5", "at least"),
            ("weir.journal.flush.bytes.max", "-2", "2097152"),
            ("weir.durability", "ram", "memory"),
            ("group.min.session.timeout.ms", "1800001", "group.max.session.timeout.ms"),
            ("compression.type", "brotli", "zstd"),
            ("weir.metrics.listen", "127.0.0.1:9092", "same address as the listener PLAINTEXT"),
        ] {
            let error = config(&[(name, value)]).unwrap_err();
            assert!(error.contains(name) && error.contains(message), "{error}");
        }
    }

    #[test]
    fn clustered_broker_requires_controllers_and_supported_settings() {
        let with = |name: &str, value: &str| {
            let member = [
                ("process.roles", "broker"),
                ("controller.quorum.bootstrap.servers", "a:9093"),
                (name, value),
            ];
            config(&member).map(|config| config.member.unwrap())
        };
        let selector = "replica.selector.class";
        let kafkas = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        assert!(with(selector, kafkas).unwrap().selects_replica_by_rack);
        assert!(!with(selector, "").unwrap().selects_replica_by_rack);
        for (name, value, message) in [
            (selector, "com.example.Mine", "RackAwareReplicaSelector"),
            ("controller.quorum.bootstrap.servers", "", "needs"),
            ("process.roles", "leader", "neither broker nor controller"),
            ("process.roles", "", "is not set"),
            ("controller.quorum.voters", "a:9093", "ID@HOST:PORT"),
            ("inter.broker.listener.name", "INSIDE", "no such listener"),
            ("weir.shards.as.brokers", "true", "cannot be combined with"),
        ] {
            let error = with(name, value).unwrap_err();
            assert!(error.contains(name) && error.contains(message), "{error}");
        }
    }

    #[test]
    fn controller_has_dedicated_listener() {
        let roles = ("process.roles", "broker,controller");
        let alone = config(&[roles]).unwrap();
        let here = alone.controller.unwrap();
        assert_eq!((here.listener.address.port(), here.servers.len()), (9093, 0));
        let copies = |config: &Config| {
            let topics = &config.member.as_ref().unwrap().internal_topics;
            [1, 2, 5].map(|brokers| topics["__consumer_offsets"].replication_for(brokers).0)
        };
        assert_eq!(copies(&config(&[roles]).unwrap()), [1, 2, 3], "more brokers may join");
        let voters = ("controller.quorum.voters", "1@a:9093, 2@b:9093,3@[::1]:9093");
        let message = config(&[roles, voters]).unwrap_err();
        assert!(message.contains("no controller listener"), "{message}");
        let listeners = ("listeners", "127.0.0.1:9092,CONTROLLER://127.0.0.1:9093");
        let one = config(&[roles, voters, listeners]).unwrap();
        assert_eq!((one.listeners.len(), copies(&one)), (1, [3; 3]));
        let here = one.controller.unwrap();
        assert_eq!(here.ids, Some(vec![1, 2, 3]));
        assert_eq!(here.servers, ["a:9093", "b:9093", "[::1]:9093"]);
        let only = config(&[("process.roles", "controller"), voters, listeners]).unwrap();
        assert!(only.member.is_none() && only.controller.is_some());
    }
}
