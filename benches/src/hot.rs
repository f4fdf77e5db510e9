//! The steps of a record's hot path. `cargo xtask bench --compare` also builds them against the last
//! release, so they use only interfaces that it has.

mod brokers;
mod log;
mod memory;

use crate::Step;
use log::Write;
use model::Compression::{Gzip, Lz4, Snappy, Zstd};
use std::cell::LazyCell;
use std::rc::Rc;

pub use brokers::BROKER_FLAG;

/// Prepares a step. A step that a filter excludes starts no broker and writes no file.
pub type Setup = Box<dyn FnMut() -> Step>;

/// All steps with their names. The program must run a broker if its first argument is
/// `BROKER_FLAG`.
#[must_use]
pub fn steps() -> Vec<(&'static str, Setup)> {
    fn step(name: &'static str, setup: impl FnMut() -> Step + 'static) -> (&'static str, Setup) {
        (name, Box::new(setup))
    }
    let cluster = Rc::new(LazyCell::new(brokers::three_replicas));
    let replicated = |name, acks| {
        let cluster = Rc::clone(&cluster);
        step(name, move || brokers::produce_and_fetch(&cluster, acks))
    };
    vec![
        step("batch/checksum 64 KiB", memory::checksum),
        step("batch/build 100 x 100 B", memory::build),
        step("batch/validate 63 x 1 KiB", || memory::validate(63, 1024)),
        step("batch/validate 100 x 100 B", || memory::validate(100, 100)),
        step("batch/walk 100 x 100 B", memory::walk),
        step("batch/read 100 x 100 B", memory::read_records),
        step("batch/check an idempotent producer", memory::producer_state),
        step("codec/gzip compress 16 KiB", || memory::compress(Gzip)),
        step("codec/gzip decompress 16 KiB", || memory::decompress(Gzip)),
        step("codec/snappy compress 16 KiB", || memory::compress(Snappy)),
        step("codec/snappy decompress 16 KiB", || memory::decompress(Snappy)),
        step("codec/lz4 compress 16 KiB", || memory::compress(Lz4)),
        step("codec/lz4 decompress 16 KiB", || memory::decompress(Lz4)),
        step("codec/zstd compress 16 KiB", || memory::compress(Zstd)),
        step("codec/zstd decompress 16 KiB", || memory::decompress(Zstd)),
        step("protocol/produce to 12 partitions", || memory::produce_request(12)),
        step("protocol/fetch from 12 partitions", || memory::fetch_request(12)),
        step("protocol/fetch from 1,000 partitions", || memory::fetch_request(1000)),
        step("log/write 64 KiB to a segment", || log::append(Write::Segment, 63)),
        step("log/write and fsync 64 KiB in a segment", || log::append(Write::SyncedSegment, 63)),
        step("log/write and fsync 4 KiB in the journal", || log::append(Write::Journal, 3)),
        step("log/read 64 KiB from the tail cache", log::read_cached),
        step("fetch/zero-copy 1 MiB", brokers::zero_copy_fetch),
        replicated("replication/16 KiB to 3 replicas, acks=0", 0),
        replicated("replication/16 KiB to 3 replicas, acks=1", 1),
        replicated("replication/16 KiB to 3 replicas, acks=all", -1),
    ]
}
