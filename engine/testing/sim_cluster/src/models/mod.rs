//! Reference models for the simulations: Apache Kafka's controller, a linearizability check of
//! topic operations, and the invariants of the tiered storage bucket.
//!
//! In: requests and recorded client calls. Out: responses and verdicts. Never: Weir's own
//! controller.

pub(crate) mod bucket_checker;
pub(crate) mod controller;
pub(crate) mod controller_node;
pub(crate) mod linearizable;
