//! Log directories: their contents and locks, and the creation and deletion of topics in them.
//!
//! In: paths, topic changes. Out: logs, the catalog, directory health. Never: records.

pub mod catalog;
mod catalog_append;
pub mod catalog_change;
mod catalog_fields;
pub mod data_dir;
pub mod data_dirs;
pub mod doubts;
pub(crate) mod durable;
pub mod erasure;
pub mod high_watermarks;
pub mod log_dir;
mod log_erasure;
pub mod log_manager;
pub mod losses;
pub(crate) mod moves;
pub mod notes;
pub(crate) mod open_file;
pub mod preallocation;
pub mod producer_checkpoint;
pub mod quarantine;
pub mod replacement;
pub mod reserve;
pub mod scrub_state;
pub mod small_files;
pub mod superblock;
pub(crate) mod sync_behind;
pub(crate) mod tenant;
pub mod topic_changes;
pub mod upgrade;
