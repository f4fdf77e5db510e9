//! Decides how a log directory writes, from the writes that its shards observe.
//!
//! In: the size and latency of completed writes. Out: which flushes use the journal, how often the
//! journals write, and what limits the disk. Never: I/O, or a decision that durability depends on.

mod defeat;
mod disk_profile;
mod policy;
mod shared;
mod window;

pub use disk_profile::Limit;
pub use policy::Mode;
pub(crate) use shared::PolicyLink;
pub use shared::SharedPolicy;
pub(crate) use window::{FlushSize, WriteKind};
