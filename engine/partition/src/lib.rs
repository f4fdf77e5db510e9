//! One replica's role: what may be appended, what is committed, what may be read.
//!
//! In: append and flush results, fetch positions, epochs, what a leader answers. Out: accept or refuse, HighWatermark
//! moves, what a copy does next. Never: disk, sockets, clock.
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
