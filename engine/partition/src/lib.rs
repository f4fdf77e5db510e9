//! The state machines of one replica: what may be appended, what is committed, and what may be
//! read.
//!
//! In: append and flush results, fetch positions, epochs, leader responses. Out: admission
//! decisions, high watermark advances, follower actions. Never: disk, sockets, clock.
#![forbid(unsafe_code)]

mod aborted;
mod acks;
mod currency;
mod follower;
mod isr;
pub mod leader;
mod producers;

pub use aborted::Aborted;
pub use acks::{AckPoint, AckRequirement, Acks, Durability, Replication};
pub use currency::{Currency, has_gap};
pub use follower::{BatchAction, Correction, FetchMode, Follower, GAP_MAX, Position, SkipAhead};
pub use isr::{CHECKS_UNTIL_SLOW, Decision, InSyncReplicas, NotCounted, Placement, Proposal};
pub use leader::{Advanced, FetchError, Leader, Level};
pub use producers::{Admission, KnownBatch, ProducerDescription, Producers, VerificationGuard};
