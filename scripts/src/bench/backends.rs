//! `bench backends`: the broker's CPU per record on epoll and on io_uring, at the default load.

use crate::bench::measure::{loadgen_result, median, number, start_weir};
use crate::support::steps::Done;

const LOAD: &str = "--rate 100000 --partitions 12 --warmup 3s --duration 10s";
const FIGURES: [&str; 3] = [
    "/resources/broker/cpu_s_per_million_records",
    "/latency/end_to_end/p50_ms",
    "/latency/end_to_end/p99_ms",
];

/// Benchmarks the broker on io_uring and on epoll in alternating order, and prints the medians.
/// Only the broker changes its I/O back end, so both variants get the same requests.
pub(crate) fn run(rounds: usize) -> Done {
    let mut found: [[Vec<f64>; 3]; 2] = Default::default();
    for round in 0..rounds.max(1) {
        for side in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let broker = start_weir(&["--weir.io", ["uring", "epoll"][side]])?;
            let result = loadgen_result(&broker, LOAD)?;
            for (values, figure) in found[side].iter_mut().zip(FIGURES) {
                values.push(number(&result, figure)?);
            }
        }
    }
    let [uring, epoll] = found.map(|side| side.map(median));
    println!("loadgen {LOAD}; medians of {rounds} interleaved rounds");
    for (name, [cpu, p50, p99]) in [("io_uring", uring), ("epoll", epoll)] {
        println!(
            "  {name}: {cpu:.3} broker CPU s per million records, end-to-end p50 {p50:.2} ms, p99 {p99:.2} ms"
        );
    }
    println!("  epoll costs {:.2} times the CPU of io_uring", epoll[0] / uring[0]);
    Ok(())
}
