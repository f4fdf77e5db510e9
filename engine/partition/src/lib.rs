//! The state machines of one replica: what may be appended, what is committed, and what may be
//! read.
//!
//! In: append and flush results, fetch positions, epochs, leader responses. Out: admission
//! decisions, high watermark advances, follower actions. Never: disk, sockets, clock.
#![forbid(unsafe_code)]

mod acks;
mod follower;
mod isr;
pub mod leader;
mod producers;

pub use acks::{Acks, Answer, Demand, Durability, Replication};
pub use follower::{Follower, GAP_MAX, Jump, Manner, Mend, Position, Take};
pub use isr::{Decision, InSyncReplicas, LOOKS_UNTIL_SLOW, NotCounted, Placement, Proposal};
pub use leader::{Advanced, FetchError, Leader, Level};
pub use producers::{Aborted, Admission, KnownBatch, Producers, ShownProducer, VerificationGuard};
