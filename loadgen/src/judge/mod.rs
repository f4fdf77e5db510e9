//! What was found, and whether it counts.

pub(crate) mod assertions;
pub(crate) mod judging;
mod outages;
pub(crate) mod result;
