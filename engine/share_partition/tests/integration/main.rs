//! The integration tests, which share one executable to save build time.

mod by_offset;
mod poison;
mod transcripts;
