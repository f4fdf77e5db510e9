//! A shard is one thread with the partitions and connections that it owns.
//!
//! Shards hand work to each other through mailboxes. Higher modules interpret client requests.

pub(crate) mod advertised_brokers;
pub(crate) mod budgets;
mod buffers;
pub(crate) mod calls;
pub(crate) mod catalogue;
pub(crate) mod cleaner_memory;
pub(crate) mod cleaning;
mod cluster_defaults;
pub(crate) mod disk_space;
mod dynamic_settings;
pub(crate) mod fetch_state;
pub(crate) mod handover;
pub(crate) mod hosted_changes;
pub(crate) mod lists;
mod losses;
pub(crate) mod membership;
mod metadata_changes;
pub(crate) mod moves;
pub(crate) mod node;
mod partition_host;
pub(crate) mod partition_watch;
mod phase;
pub(crate) mod placement;
pub(crate) mod produce_results;
pub(crate) mod producer_ids;
pub(crate) mod remote_storage;
mod remote_storage_bootstrap;
mod replicas;
mod resources;
pub(crate) mod response;
pub(crate) mod routes;
pub(crate) mod security_watch;
pub(crate) mod share_sessions;
pub(crate) mod shared_defaults;
pub(crate) mod shared_losses;
pub(crate) mod shared_partition;
pub(crate) mod store_identity;
pub(crate) mod tiering_pause;
pub(crate) mod transit;
pub(crate) mod verification;
// The module has the name of the type that it defines.
#[allow(clippy::module_inception)]
pub(crate) mod shard;
pub(crate) mod turns;
