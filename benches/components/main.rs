//! The criterion benchmarks of single components, in one executable to shorten the test build.
#![allow(clippy::disallowed_methods)]

mod compaction;
mod log_append;
mod mailbox;
mod producer_state;
mod record_batch;
mod wire_decode;

use criterion::{criterion_group, criterion_main};

criterion_group!(
    components,
    compaction::compaction,
    log_append::log_append,
    log_append::small_syncs,
    mailbox::hop,
    producer_state::producer_state,
    record_batch::record_batch,
    record_batch::walk,
    wire_decode::wire_decode
);
criterion_main!(components);
