//! Commands that combine several runs: search, sweep, compare, mix, durability and plan.

mod batch;
pub(crate) mod compare;
mod differences;
pub(crate) mod durability;
pub(crate) mod mix;
pub(crate) mod plan;
pub(crate) mod search;
pub(crate) mod sweep;
mod tally;
