//! The integration tests, which share one executable to save build time.

mod data_dir;
mod directories;
mod erasure;
mod handover;
mod journal;
mod loaders;
mod log;
mod many_logs;
mod preallocation;
mod repair;
mod retention;
mod scrub;
mod space;
mod truncate;
mod zero_copy;
