//! Produces the published results.
//!
//! In: the names of scenarios, and a checkout without changes to its sources. Out: one folder per
//! scenario in `results/`, and the figures in the README. Never: a result without its
//! command, version, commit, source hash and machine.

pub(crate) mod benches;
pub(crate) mod comparisons;
pub(crate) mod measurements;
pub(crate) mod origin;
pub(crate) mod pages;
pub(crate) mod plan_model;
pub(crate) mod plans;
pub(crate) mod publish;
pub(crate) mod store;
pub(crate) mod sweep_conclusions;
pub(crate) mod sweep_points;
pub(crate) mod sweeps;
