//! Reference models: Apache Kafka's controller, and linearizable topic operations.
//!
//! In: requests and histories. Out: responses and verdicts. Never: Weir's own controller.

pub(crate) mod controller;
pub(crate) mod controller_node;
pub(crate) mod linearizable;
