//! Decides which flushes of a log directory go through the journal.
//!
//! The journal writes records twice, which costs bytes. A durable write to a segment costs
//! operations. `model::write_rule` divides the flushes by their size, and `threshold` moves that size according
//! to what both cost on this disk. Both ways are equally durable, and nothing here performs I/O.

mod disk;
mod shared;
#[cfg(test)]
mod tests;
mod threshold;
mod window;

pub use disk::Limit;
pub(crate) use disk::Pacing;
pub(crate) use shared::PolicyLink;
pub use shared::{Report, SharedPolicy};
pub use threshold::Costs;
pub(crate) use window::WriteKind;
