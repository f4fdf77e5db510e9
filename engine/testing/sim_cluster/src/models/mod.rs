//! Reference models: Apache Kafka's controller, linearizable topic operations, and the bucket.
//!
//! In: requests and histories. Out: responses and verdicts. Never: Weir's own controller.

pub(crate) mod bucket_checker;
pub(crate) mod controller;
pub(crate) mod controller_node;
pub(crate) mod linearizable;
