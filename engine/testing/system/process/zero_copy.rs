//! Consumers and followers get older records from the page cache, without a copy.

use crate::monitoring::{page, sum};
use crate::produce_consume::text;
use crate::three_nodes::three_nodes;
use crate::tiered_broker::TieredBroker;
use model::Compression;
use model::record_batch::BatchBuilder;
use testkit::eventually;
use testkit::seccomp::Filter;

const SPLICED: &str = "weir_io_spliced_bytes_total";
const COPIED: &str = "weir_io_read_bytes_total";
const SMALL_CACHE: &str = "weir.tail.cache.bytes=1048576 weir.scrub.interval.ms=0";

fn lines() -> String {
    (0..12_000).map(|number| format!("{number:01000}\n")).collect()
}

/// Produces 12 MB and consumes it repeatedly. Returns the bytes that the broker splices (zero-copy) and
/// the bytes that it copies during a read after the first.
fn second_read(settings: &str) -> [f64; 2] {
    let mut broker = TieredBroker::start(|_| format!("{SMALL_CACHE} {settings}"));
    broker.create("t", "segment.bytes=3000000").unwrap();
    let lines = lines();
    // Builds the batches here, because the batch size of `weir produce` depends on timing.
    for values in Vec::from_iter(lines.lines()).chunks(100) {
        let mut builder = BatchBuilder::default();
        let now = runtime::clock::unix_ms();
        builder.begin(now);
        values.iter().for_each(|value| builder.push(now, None, Some(value.as_bytes()), &[]));
        assert_eq!(broker.client.produce("t", -1, builder.finish(Compression::None)).unwrap().0, 0);
    }
    let at = &broker.process.address;
    assert!(text(at, "consume t", "") == lines);
    let before = [SPLICED, COPIED].map(|name| broker.metric(name));
    assert!(text(at, "consume t", "") == lines);
    [broker.metric(SPLICED) - before[0], broker.metric(COPIED) - before[1]]
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn second_consumer_of_older_records_is_served_from_the_page_cache_with_zero_copy() {
    let [spliced, copied] = second_read("");
    assert!(spliced > 8e6 && copied < 1.5e6, "{spliced} bytes were spliced, and {copied} copied");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn fetches_splice_under_the_default_seccomp_filter_of_systemd() {
    let [spliced, copied] = Filter::Systemd.apply_to(|| second_read(""));
    assert!(spliced > 8e6 && copied < 1.5e6, "{spliced} bytes were spliced, and {copied} copied");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_follower_catches_up_from_the_page_cache() {
    let mut cluster = three_nodes(&[]);
    let lines = lines();
    cluster.kill(2);
    let at = format!("{},{}", cluster.nodes[0].address, cluster.nodes[1].address);
    text(&at, "produce t", &lines);
    cluster.nodes[2].restart();
    let spliced = |node: usize| sum(&page(&cluster.nodes[node], "/metrics"), SPLICED);
    eventually("the follower has caught up", || spliced(0) + spliced(1) > 2e6);
    assert!(text(&at, "consume t", "") == lines);
}
