//! Tests the setting that pins the journal's threshold, and the metrics that show its effect.

use crate::common::{BrokerExt, batch, small_broker, start_broker};
use crate::monitoring::sum;
use testkit::eventually;

#[test]
fn pinned_threshold_decides_the_way_of_the_flushes_and_shows_in_the_metrics() {
    for (bytes, ratio) in [(0, 0.0), (1_000_000, 1.0)] {
        let pin = format!("--weir.journal.flush.bytes.max={bytes}");
        let broker = start_broker(&[&pin, "--weir.metrics.listen=127.0.0.1:0"]);
        let mut client = broker.client();
        client.create("t", 1);
        // The first flush of a segment may be direct with any threshold.
        eventually("the ratio follows the threshold", || {
            for value_bytes in [10, 10_000] {
                client.produce("t", -1, &batch(10, value_bytes));
            }
            (sum(&broker.metrics(), "weir_directory_journaled_ratio{") - ratio).abs() < 0.01
        });
        let threshold = sum(&broker.metrics(), "weir_directory_journal_threshold_bytes{");
        assert_eq!(threshold, f64::from(bytes));
    }
}

#[test]
fn pinned_threshold_is_refused_without_a_journal() {
    let args = ["--weir.journal.bytes=0", "--weir.journal.flush.bytes.max=65536"];
    let error = small_broker(&args).try_start().unwrap_err();
    assert!(error.log.contains("needs a journal"), "{}", error.log);
}
