//! The checks that fail when a change makes the broker slower, and their proof.

pub(crate) mod instructions;
pub(crate) mod proof;
mod source_tree;
pub(crate) mod step_times;
pub(crate) mod work_counts;
