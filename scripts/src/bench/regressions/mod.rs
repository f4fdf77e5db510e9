//! The checks that fail when a change makes the broker slower.

pub(crate) mod step_times;
pub(crate) mod work_counts;
