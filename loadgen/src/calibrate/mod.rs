//! Calibration: loadgen measures its own speed and accuracy against a stub broker.

mod accuracy;
mod cases;
#[cfg(test)]
mod figures;
mod link;
pub(crate) mod selftest;
#[cfg(test)]
mod simulation;
pub(crate) mod sink;
