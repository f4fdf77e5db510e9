//! Facts that all shards share, fixed at the start.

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
use crate::shard::produce_results::Results;
use crate::shard::producer_ids::ProducerIdAuthority;
use crate::shard::remote_storage::RemoteNode;
use config::Config;
use config::listeners::Endpoint;
use config::logging::warning;
use metadata::image::{MetadataImage, OneNode};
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

/// One shard's cache grows to at most this many times `weir.tail.cache.bytes`, which bounds the
/// index of its shared memory.
const CACHE_PARTS_MAX: usize = 4;

/// A listener that is served.
pub(crate) struct ServedListener {
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    /// Where it listens: the host as it was given.
    pub(crate) at: Endpoint,
    /// What its clients are told to connect to: one place, or one for each shard that is told as a broker.
    pub(crate) advertised: Vec<Endpoint>,
}

/// Facts all shards share, fixed at the start.
pub(crate) struct Node {
    pub(crate) config: Config,
    /// The controller that runs here, too.
    pub(crate) controller: Option<Arc<quorum::Handle>>,
    /// Where it listens.
    pub(crate) listeners: Vec<ServedListener>,
    /// The cluster that it is alone.
    pub(crate) own_cluster_id: String,
    /// The cluster that it is a member of, once that is known.
    pub(crate) member_of: OnceLock<String>,
    pub(crate) broker_epoch: AtomicI64,
    /// When it sent the last heartbeat that the controller answered.
    pub(crate) heard_at_ns: AtomicU64,
    /// Offset behind the last record of its metadata that every shard obeys.
    pub(crate) metadata_end: AtomicI64,
    /// That of this start.
    pub(crate) epoch: LeaderEpoch,
    /// Partitions are led in this one if it is later.
    pub(crate) raised_epoch: AtomicI32,
    pub(crate) producer_id_authority: ProducerIdAuthority,
    pub(crate) dirs: Vec<SharedDir>,
    /// Of each shard.
    pub(crate) stages: Vec<StageTimes>,
    /// Of each shard.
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
    /// The number of connections that have produced or consumed.
    pub(crate) data_connections: AtomicUsize,
    pub(crate) spare_results: Spares<Results>,
    pub(crate) cache_budget: Arc<CacheBudget>,
    pub(crate) request_budgets: RequestBudgets<Arc<SharedBudget>>,
    pub(crate) response_budget: Arc<ResponseBudget>,
    pub(crate) fetch_memory: Arc<FetchMemory>,
    pub(crate) fetch_session_slots: Arc<Slots>,
    pub(crate) share_session_slots: Arc<Slots>,
    pub(crate) open_files: OpenFiles,
    /// Where memory is that outlives the process.
    pub(crate) memory_dir: Option<(PathBuf, Run)>,
    /// It was told that a shard has none.
    pub(crate) told_of_memory: AtomicBool,
    pub(crate) peers: Arc<ConnectionLimits>,
    /// The partitions of internal topics whose migration failed during this start.
    pub(crate) unmigrated: OnceLock<BTreeSet<TopicPartition>>,
}

impl Node {
    /// A follower that is so long behind is not in sync.
    pub(crate) fn lag_ms_max(&self) -> u64 {
        self.config.member.as_ref().map_or(u64::MAX, |member| member.lag_ms_max)
    }

    /// Whether the controllers may have taken this broker for gone.
    pub(crate) fn is_cut_off(&self) -> bool {
        let heard_at = Nanos(self.heard_at_ns.load(Ordering::Relaxed));
        self.config.member.as_ref().is_some_and(|member| clock::now() >= heard_at + member.session)
    }

    /// The time up to which the shards have applied all metadata, in milliseconds since the Unix epoch.
    pub(crate) fn metadata_as_of_ms(&self) -> Option<i64> {
        if !self.is_member() {
            return Some(clock::unix_ms());
        }
        let as_of =
            Some(self.cluster.metadata_as_of_ns.load(Ordering::Relaxed)).filter(|ns| *ns > 0)?;
        Some(clock::unix_ms() - clock::now().since(Nanos(as_of)).div_ceil(1_000_000) as i64)
    }

    /// Whether it is a member that only copies.
    pub(crate) fn stays_fenced(&self) -> bool {
        self.config.member.as_ref().is_some_and(|member| member.stays_fenced)
    }

    /// Whether other brokers come through this one of `listeners`.
    pub(crate) fn is_for_brokers(&self, listener: u16) -> bool {
        let name = &self.listeners[usize::from(listener)].name;
        self.config.member.as_ref().is_some_and(|member| member.listener == *name)
    }

    /// This broker.
    pub(crate) fn id(&self) -> BrokerId {
        self.config.node_id
    }

    /// The number of shards that are active at any load. Clients choose among shards that are
    /// advertised as brokers, and a shadow's lag is counted by shard, so these use all.
    pub(crate) fn active_shards_min(&self) -> usize {
        let shards = self.stages.len();
        match self.config.shards_as_brokers || self.is_shadow() {
            true => shards,
            false => self.config.active_shards_min.min(shards),
        }
    }

    /// The memory of a shard's newest records.
    pub(crate) fn tail_cache(&self) -> Rc<TailCache> {
        let bytes = self.config.tail_cache_bytes * self.stages.len().min(CACHE_PARTS_MAX);
        let Some((dir, run)) = &self.memory_dir else { return TailCache::new(bytes) };
        TailCache::lasting(bytes, dir, &self.dirs[0].path, Some(*run)).unwrap_or_else(|why| {
            if !self.told_of_memory.swap(true, Ordering::Relaxed) {
                warning!(
                    "Writes with acks=1 wait for the disk: the shared-memory tail cannot \
                     be allocated; check weir.tail.shared.",
                    error = why
                );
            }
            TailCache::new(bytes)
        })
    }

    /// Whether controllers elsewhere say what it does.
    pub(crate) fn is_member(&self) -> bool {
        self.config.member.is_some()
    }

    /// Whether no other node is named that could have copies of what it has.
    pub(crate) fn is_alone(&self) -> bool {
        let decides = self.config.controller.as_ref();
        !self.is_member() || decides.is_some_and(|here| here.servers.is_empty())
    }

    /// What it is to a partition as long as nobody says otherwise.
    pub(crate) fn first_role(&self) -> Role {
        match (self.is_shadow(), self.is_member()) {
            (true, _) => Role::Copies,
            (_, true) => Role::Follows,
            _ => Role::Leads,
        }
    }

    /// The cluster that clients are told of.
    pub(crate) fn cluster_id(&self) -> &str {
        self.member_of.get().unwrap_or(&self.own_cluster_id)
    }

    /// The epoch in which the cluster's controllers know it; -1: they do not.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Relaxed)
    }

    /// Whether it copies another cluster, and takes no writes.
    pub(crate) fn is_shadow(&self) -> bool {
        self.config.shadow.is_some()
    }

    /// Whether it has an object store to write to. A shadow keeps all records locally.
    pub(crate) fn tiers(&self) -> bool {
        self.remote.store.is_some() && !self.is_shadow()
    }

    /// Where partitions are, as long as there is one node.
    pub(crate) fn alone(&self) -> OneNode {
        // A copy's epochs are those of leaders elsewhere: clients are told of none.
        const NONE: LeaderEpoch = LeaderEpoch(-1);
        OneNode { id: self.id(), epoch: if self.is_shadow() { NONE } else { self.leader_epoch() } }
    }

    /// The epoch in which it leads its partitions.
    pub(crate) fn leader_epoch(&self) -> LeaderEpoch {
        self.epoch.max(LeaderEpoch(self.raised_epoch.load(Ordering::Relaxed)))
    }

    /// Leads them in a later one. Before clients come.
    pub(crate) fn raise_leader_epoch(&self, to: LeaderEpoch) {
        self.raised_epoch.store(to.0, Ordering::Relaxed);
    }

    /// Whether the rules that there are count here.
    ///
    /// # Errors
    /// They would not.
    pub(crate) fn check_enforces(&self, secured: &SecurityMetadata) -> Result<(), String> {
        let why = "there are ACLs, but without authorizer.class.name this broker would allow every \
             operation; set it to StandardAuthorizer, and delete the ACLs first if you want to \
             disable authorization";
        (self.config.guard.is_some() || secured.acls.is_empty())
            .then_some(())
            .ok_or_else(|| why.to_owned())
    }

    /// What all shards see of the catalog that a start found.
    ///
    /// # Errors
    /// What it says of rights is not known: nobody must be let in by that.
    pub(crate) fn first_image(&self, catalog: &Catalog) -> Result<Arc<MetadataImage>, String> {
        if self.is_member() {
            let Catalog { topics, here, .. } = catalog;
            let image =
                MetadataImage::before_controllers(topics, here, &self.config.set, self.id());
            return Ok(image);
        }
        let (none, set) = (MetadataImage::default(), &self.config.set);
        let stored = StoredRecords::decode(&catalog.secured)?;
        self.check_enforces(&stored.security)?;
        let Catalog { topics, groups, .. } = catalog;
        Ok(MetadataImage::new(topics, groups, &stored, set, self.alone(), &none))
    }
}
