//! Stores partition logs on disk, and manages the log directories that hold them.
//!
//! In: validated record batches. Out: offsets, the bytes of batches, and the written and durable
//! positions. Never: requests, ISR, other replicas. On-disk format:
//! docs/internals/storage-format.md. The interface is internal; `examples/append_and_read.rs` shows
//! its use.
#![forbid(unsafe_code)]

pub mod directory;
pub mod error;
pub mod journal;
pub mod log;
pub mod tools;
pub mod write_policy;

pub use directory::log_dir::{Health, LogDir};
pub use directory::log_manager::LogManager;
pub use directory::reserve::Reserve;
pub use error::{ErrorScope, StorageError};
pub use journal::journal::Journal;
pub use journal::known::{JournalStart, KnownJournal, KnownJournals};
pub use journal::replay::{PartitionNotes, Replay, replay, replay_known};
pub use log::aborted_spans::{AbortedSpan, AbortedSpans};
pub use log::cache_budget::CacheBudget;
pub use log::compact::{CleanedBatches, Cleaning, CompactionDone, CompactionPlan, DirtyStats};
pub use log::fetch_read::{FetchBounds, FetchRead};
pub use log::handover::LogHandover;
pub use log::key_map::KeyMap;
pub use log::left_tails::LeftTails;
pub use log::log::{Flushed, Log, Read, ReadEnd, TimestampOffset};
pub use log::moving::Copied;
pub use log::open::Recovered;
pub use log::refill::Refilled;
pub use log::scanner::Corruption;
pub use log::scrub::{Scrub, ScrubStep};
pub use log::tail_cache::TailCache;
pub use log::timestamps::find_in_batch;
pub use log::zero_copy::Delivery;
