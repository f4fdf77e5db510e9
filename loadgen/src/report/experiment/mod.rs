//! The parts of the reports that summarize several runs.
//!
//! In: the results of runs. Out: figures, caveats, charts and pages. Never: a figure without its
//! bound, or a run without its caveats.

pub(crate) mod caveats;
pub(crate) mod charts;
pub(crate) mod document;
pub(crate) mod image;
pub(crate) mod measures;
pub(crate) mod point;
mod svg;
