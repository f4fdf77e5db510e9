//! The configuration and the state that all shards of a broker share.

use crate::fetch::throttle::Throttles;
use crate::network::connection_limits::ConnectionLimits;
use crate::network::fetch_memory::FetchMemory;
use crate::network::memory::{RequestBudgets, ResponseBudget};
use crate::network::open_files::OpenFiles;
use crate::network::shared_budget::SharedBudget;
use crate::network::slots::Slots;
use crate::observe::api_counts::ApiCounts;
use crate::observe::cluster_counts::ClusterCounts;
use crate::observe::dead_letter_counts::DeadLetterCounts;
use crate::observe::request_counts::RequestCounts;
use crate::observe::scaling_counts::ScalingCounts;
use crate::observe::scrub_status::ScrubStatus;
use crate::observe::security_counts::SecurityCounts;
use crate::observe::shadow_counts::ShadowCounts;
use crate::observe::stages::StageTimes;
use crate::partitions::hosted_partition::Role;
use crate::quotas::meters::Meters;
use crate::shard::cleaner_memory::KeyMaps;
use crate::shard::produce_results::Results;
use crate::shard::producer_ids::ProducerIdAuthority;
use crate::shard::remote_storage::RemoteNode;
use crate::shard::shared_defaults::SharedPeerDefaults;
use crate::shard::shared_losses::SharedLosses;
use config::Config;
use config::listeners::Endpoint;
use config::logging::warning;
use metadata::image::{MetadataImage, StandaloneAssignment};
use metadata::security::SecurityMetadata;
use metadata::standalone::StoredRecords;
use model::{BrokerId, LeaderEpoch, TopicPartition};
use runtime::clock::{self, Nanos};
use runtime::left_memory::Run;
use runtime::mailbox::Spares;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use storage::directory::catalog::Catalog;
use storage::directory::log_manager::SharedDir;
use storage::{CacheBudget, TailCache};
use transport::Protocol;

/// One shard's tail cache grows to at most this many times `weir.tail.cache.bytes`, which bounds
/// the index of its shared memory.
const CACHE_PARTS_MAX: usize = 4;

/// A bound listener with its advertised endpoints.
pub(crate) struct ServedListener {
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    /// The bound endpoint, with the host as it was configured.
    pub(crate) at: Endpoint,
    /// The advertised endpoints: one, or one per shard with `weir.shards.as.brokers`.
    pub(crate) advertised: Vec<Endpoint>,
}

/// The state that all shards share. It is fixed at startup, except for atomics and internally
/// synchronized fields.
pub(crate) struct Node {
    pub(crate) config: Config,
    /// The embedded controller of a combined node.
    pub(crate) controller: Option<Arc<quorum::Handle>>,
    /// The broker's listeners, in the configured order.
    pub(crate) listeners: Vec<ServedListener>,
    /// The cluster ID that this broker uses while it is standalone.
    pub(crate) own_cluster_id: String,
    /// The ID of the KRaft cluster. It is set once, from the log directories or at the first
    /// contact with a controller.
    pub(crate) member_of: OnceLock<String>,
    pub(crate) broker_epoch: AtomicI64,
    /// The send time of the last successful heartbeat. After a session timeout, it advances only
    /// once the metadata has caught up.
    pub(crate) session_renewed_at_ns: AtomicU64,
    /// The offset after the last metadata record that all shards have applied.
    pub(crate) metadata_end: AtomicI64,
    /// The leader epoch of this start, from the superblocks.
    pub(crate) epoch: LeaderEpoch,
    /// Replaces `epoch` as a standalone broker's leader epoch if it is higher. It is set at startup
    /// if a log has a later epoch.
    pub(crate) raised_epoch: AtomicI32,
    pub(crate) producer_id_authority: ProducerIdAuthority,
    pub(crate) dirs: Vec<SharedDir>,
    /// The latency histograms, one set per shard.
    pub(crate) stages: Vec<StageTimes>,
    /// The request counters, one set per shard.
    pub(crate) requests: Vec<RequestCounts>,
    pub(crate) apis: ApiCounts,
    pub(crate) dead_letters: DeadLetterCounts,
    pub(crate) shadow: ShadowCounts,
    pub(crate) cluster: ClusterCounts,
    pub(crate) security: Arc<SecurityCounts>,
    pub(crate) throttles: Throttles,
    pub(crate) remote: Arc<RemoteNode>,
    pub(crate) quota_meters: Meters,
    pub(crate) scaling: ScalingCounts,
    pub(crate) scrub: ScrubStatus,
    pub(crate) losses: SharedLosses,
    pub(crate) peer_defaults: SharedPeerDefaults,
    /// The number of connections that have produced or consumed.
    pub(crate) data_connections: AtomicUsize,
    pub(crate) spare_results: Spares<Results>,
    pub(crate) cache_budget: Arc<CacheBudget>,
    pub(crate) key_maps: KeyMaps,
    pub(crate) request_budgets: RequestBudgets<Arc<SharedBudget>>,
    pub(crate) response_budget: Arc<ResponseBudget>,
    pub(crate) fetch_memory: Arc<FetchMemory>,
    /// The memory by which this follower's fetches through the bucket may exceed direct ones.
    pub(crate) download_memory: Arc<FetchMemory>,
    pub(crate) fetch_session_slots: Arc<Slots>,
    pub(crate) share_session_slots: Arc<Slots>,
    pub(crate) open_files: OpenFiles,
    /// The directory of the shared-memory tail cache, and the identifier of this run of the broker
    /// process.
    pub(crate) memory_dir: Option<(PathBuf, Run)>,
    /// Whether a failed allocation of shared memory was already logged.
    pub(crate) has_logged_memory_failure: AtomicBool,
    pub(crate) peers: Arc<ConnectionLimits>,
    /// The partitions of internal topics whose migration failed during this start.
    pub(crate) unmigrated: OnceLock<BTreeSet<TopicPartition>>,
}

impl Node {
    /// The value of `replica.lag.time.max.ms`. It is unlimited on a standalone broker.
    pub(crate) fn lag_ms_max(&self) -> u64 {
        self.config.member.as_ref().map_or(u64::MAX, |member| member.lag_ms_max)
    }

    /// Whether the broker's session may have expired. The controller may then have fenced it and
    /// elected other leaders.
    pub(crate) fn is_session_expired(&self) -> bool {
        let heard_at = Nanos(self.session_renewed_at_ns.load(Ordering::Relaxed));
        self.config.member.as_ref().is_some_and(|member| clock::now() >= heard_at + member.session)
    }

    /// The time up to which the shards have applied all metadata, in milliseconds since the Unix
    /// epoch.
    pub(crate) fn metadata_as_of_ms(&self) -> Option<i64> {
        if !self.is_in_cluster() {
            return Some(clock::unix_ms());
        }
        let as_of =
            Some(self.cluster.metadata_as_of_ns.load(Ordering::Relaxed)).filter(|ns| *ns > 0)?;
        Some(clock::unix_ms() - clock::now().since(Nanos(as_of)).div_ceil(1_000_000) as i64)
    }

    /// Whether the broker only hosts shadow replicas, and so never asks to be unfenced.
    pub(crate) fn stays_fenced(&self) -> bool {
        self.config.member.as_ref().is_some_and(|member| member.stays_fenced)
    }

    /// Whether a configured log directory is offline. One that failed at startup is not in `dirs`.
    pub(crate) fn is_offline(&self, path: &std::path::Path) -> bool {
        self.dirs.iter().find(|dir| dir.path == *path).is_none_or(|dir| dir.health.is_offline())
    }

    /// Whether this index into `listeners` is the inter-broker listener.
    pub(crate) fn is_inter_broker_listener(&self, listener: u16) -> bool {
        let name = &self.listeners[usize::from(listener)].name;
        self.config.member.as_ref().is_some_and(|member| member.listener == *name)
    }

    /// This broker's ID.
    pub(crate) fn id(&self) -> BrokerId {
        self.config.node_id
    }

    /// The number of shards that stay active at any load. It is all of them if shards are
    /// advertised as brokers, because clients then choose the shard, and on a shadow, whose lag is
    /// counted by shard.
    pub(crate) fn active_shards_min(&self) -> usize {
        let shards = self.stages.len();
        match self.config.shards_as_brokers || self.is_shadow() {
            true => shards,
            false => self.config.active_shards_min.min(shards),
        }
    }

    /// Creates a shard's tail cache, in shared memory if possible.
    pub(crate) fn tail_cache(&self) -> Rc<TailCache> {
        let bytes = self.config.tail_cache_bytes * self.stages.len().min(CACHE_PARTS_MAX);
        let bytes = bytes.max(self.config.tail_cache_bytes_max);
        let Some((dir, run)) = &self.memory_dir else { return TailCache::new(bytes) };
        TailCache::lasting(bytes, dir, &self.dirs[0].path, Some(*run)).unwrap_or_else(|why| {
            if !self.has_logged_memory_failure.swap(true, Ordering::Relaxed) {
                warning!(
                    "Writes with acks=1 wait for the disk: the shared-memory tail cannot \
                     be allocated; check weir.tail.shared.",
                    error = why
                );
            }
            TailCache::new(bytes)
        })
    }

    /// Whether this is a broker in a KRaft cluster, and not a standalone broker.
    pub(crate) fn is_in_cluster(&self) -> bool {
        self.config.member.is_some()
    }

    /// Whether the configuration names no other node: the broker is standalone, or a combined node
    /// without bootstrap controllers.
    pub(crate) fn is_alone(&self) -> bool {
        let decides = self.config.controller.as_ref();
        !self.is_in_cluster() || decides.is_some_and(|here| here.servers.is_empty())
    }

    /// A replica's role until the metadata assigns another.
    pub(crate) fn first_role(&self) -> Role {
        match (self.is_shadow(), self.is_in_cluster()) {
            (true, _) => Role::Shadow,
            (_, true) => Role::Follower,
            _ => Role::Leader,
        }
    }

    /// The cluster ID that clients see.
    pub(crate) fn cluster_id(&self) -> &str {
        self.member_of.get().unwrap_or(&self.own_cluster_id)
    }

    /// The broker epoch of the current registration, or -1 before it.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Relaxed)
    }

    /// Whether this broker mirrors another cluster and accepts no writes.
    pub(crate) fn is_shadow(&self) -> bool {
        self.config.shadow.is_some()
    }

    /// Whether this broker has an object store to write to for tiered storage. A shadow keeps all
    /// records locally.
    pub(crate) fn tiers(&self) -> bool {
        self.remote.store.is_some() && !self.is_shadow()
    }

    /// The leader and leader epoch of all partitions of a standalone broker.
    pub(crate) fn alone(&self) -> StandaloneAssignment {
        // A shadow's records have the source's epochs, so it advertises no leader epoch.
        const NONE: LeaderEpoch = LeaderEpoch(-1);
        StandaloneAssignment {
            id: self.id(),
            epoch: if self.is_shadow() { NONE } else { self.leader_epoch() },
        }
    }

    /// The leader epoch of a standalone broker's partitions.
    pub(crate) fn leader_epoch(&self) -> LeaderEpoch {
        self.epoch.max(LeaderEpoch(self.raised_epoch.load(Ordering::Relaxed)))
    }

    /// Raises the leader epoch of a standalone broker's partitions. It must be called before
    /// clients connect.
    pub(crate) fn raise_leader_epoch(&self, to: LeaderEpoch) {
        self.raised_epoch.store(to.0, Ordering::Relaxed);
    }

    /// Builds the initial metadata image from the catalog.
    ///
    /// # Errors
    /// The security records cannot be decoded. The broker must not serve clients without them.
    pub(crate) fn first_image(&self, catalog: &Catalog) -> Result<Arc<MetadataImage>, String> {
        if self.is_in_cluster() {
            let Catalog { topics, local_partitions: here, .. } = catalog;
            let image =
                MetadataImage::before_controllers(topics, here, &self.config.set, self.id());
            return Ok(image);
        }
        let (none, set) = (MetadataImage::default(), &self.config.set);
        let stored = StoredRecords::decode(&catalog.secured)?;
        let Catalog { topics, groups, .. } = catalog;
        Ok(MetadataImage::new(topics, groups, &stored, set, self.alone(), &none))
    }
}

/// Checks that a node with this configuration can enforce the existing ACLs.
///
/// # Errors
/// There are ACLs, but no authorizer is configured.
pub(crate) fn check_enforces(config: &Config, secured: &SecurityMetadata) -> Result<(), String> {
    let why = "there are ACLs, but without authorizer.class.name this broker would allow every \
         operation; set it to StandardAuthorizer, and delete the ACLs first if you want to \
         disable authorization";
    (config.authorizer.is_some() || secured.acls.is_empty())
        .then_some(())
        .ok_or_else(|| why.to_owned())
}
