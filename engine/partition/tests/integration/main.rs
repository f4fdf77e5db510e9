//! The integration tests, which share one executable to save build time.

mod replicas;
mod slow_leader;
mod transcripts;
