//! Measures what scrubbing at its default rate adds to the p99 latency of the default load.

use crate::bench::measure::{loadgen_result, median, number, with_weir};
use crate::bench::scrape_cost::scrape;
use crate::support::steps::Done;
use testkit::free_address;

/// The loadgen flags that write records before the measurement, so that the scrubber (the
/// background check of stored data) has work throughout it.
const PREFILL: &str = "--topic old --keep-topic --rate 100000 --consumers 0 --num-records 300000";
const LOAD: &str = "--rate 100000 --partitions 12 --warmup 2s --duration 8s";
const LOAD_SECONDS: f64 = 10.0;

/// The end-to-end p99 in ms, the broker's CPU seconds per million records, and scrubbed MB/s.
type Figures = [f64; 3];

pub(crate) fn run(rounds: usize) -> Done {
    println!("end-to-end p99 in ms, without and with continuous scrubbing; {LOAD}");
    let mut runs = [Vec::new(), Vec::new()];
    for round in 0..rounds.max(1) {
        for scrubs in [round % 2 == 1, round % 2 == 0] {
            runs[usize::from(scrubs)].push(measure(scrubs)?);
        }
        println!("  round {}: {:.2}, {:.2}", round + 1, runs[0][round][0], runs[1][round][0]);
    }
    let medians = |at: usize| {
        runs.each_ref().map(|runs| median(runs.iter().map(|figures| figures[at]).collect()))
    };
    for (at, name) in ["p99 in ms", "broker CPU s per million records"].into_iter().enumerate() {
        let [without, with] = medians(at);
        println!("median {name}: {without:.3}, {with:.3}, ratio {:.3}", with / without);
    }
    let [_, rate] = medians(2);
    println!("median scrub rate: {rate:.1} MB/s");
    if rate > 0.0 { Ok(()) } else { Err("the broker did not scrub during the load".to_owned()) }
}

fn scrubbed_mb(metrics: &str) -> Result<f64, String> {
    let page = scrape(metrics)?;
    let bytes = page.lines().find_map(|line| line.strip_prefix("weir_scrub_bytes_total "));
    // A broker that does not scrub has no such series.
    let bytes = bytes.map_or(Ok(0.0), str::parse::<f64>);
    bytes.map(|bytes| bytes / 1e6).map_err(|error| format!("weir_scrub_bytes_total: {error}"))
}

fn measure(scrubs: bool) -> Result<Figures, String> {
    let (metrics, mut figures) = (free_address(), Figures::default());
    let interval_ms = if scrubs { "1" } else { "0" };
    let settings = ["--weir.metrics.listen", &metrics, "--weir.scrub.interval.ms", interval_ms];
    with_weir(&settings, |address, pid, home| {
        loadgen_result(PREFILL, address, pid, &home.join("prefill"))?;
        let before = scrubbed_mb(&metrics)?;
        let result = loadgen_result(LOAD, address, pid, &home.join("result"))?;
        figures = [
            number(&result, "/latency/end_to_end/p99_ms")?,
            number(&result, "/resources/broker/cpu_s_per_million_records")?,
            (scrubbed_mb(&metrics)? - before) / LOAD_SECONDS,
        ];
        Ok(())
    })?;
    Ok(figures)
}
