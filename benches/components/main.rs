//! The criterion benchmarks that are compared with no release, because the disk or the scheduler
//! decides their times.
#![allow(clippy::disallowed_methods)]

mod compaction;
mod mailbox;
mod many_syncs;

use criterion::{Criterion, criterion_group, criterion_main};
use std::time::Duration;

criterion_group!(
    name = components;
    config = Criterion::default()
        .warm_up_time(Duration::from_secs(1))
        .measurement_time(Duration::from_secs(2))
        .sample_size(10);
    targets = compaction::compaction, many_syncs::many_syncs, mailbox::hop
);
criterion_main!(components);
