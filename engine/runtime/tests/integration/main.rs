//! The integration tests, which share one executable to save build time.

mod backends;
mod isolation;
mod runtime;
mod world;
