//! loadgen measured by itself.

mod accuracy;
mod cases;
#[cfg(test)]
mod figures;
mod link;
pub(crate) mod selftest;
pub(crate) mod sink;
