//! Measures the time from a restart after kill -9 to the first response, with 5 GB written without
//! fsync.

use crate::bench::measure::{WEIR_ARGS, loadgen_result, with_server};
use crate::bench::spread::Spread;
use crate::support::server_process::empty_home;
use crate::support::steps::{Done, program, works};
use std::time::Instant;

/// The number of 1 KiB records that the broker holds when it is killed.
pub(crate) const RECORDS: u64 = 5_000_000;
const LOAD: &str = "--rate max --acks 1 --partitions 12 --consumers 0 --batch-size 131072 \
                    --linger-ms 20 --warmup 0s --topic bench --keep-topic";

pub(crate) fn run(rounds: usize) -> Done {
    println!("{LOAD} --num-records {RECORDS}");
    let times_s = Spread::of(&times_s(rounds, RECORDS)?);
    println!("The broker reports the log end offsets {times_s} s after its start.");
    Ok(())
}

/// Returns the time of each round in seconds.
pub(crate) fn times_s(rounds: usize, records: u64) -> Result<Vec<f64>, String> {
    let load = format!("{LOAD} --num-records {records}");
    let (weir, mut times_s) = (program("weir"), Vec::new());
    for _ in 0..rounds.max(1) {
        let data = format!("--data-dir={}", empty_home()?.display());
        let args = [&WEIR_ARGS[..], &[&data]].concat();
        with_server(&weir, "restart", &args, |address, pid, home| {
            loadgen_result(&load, address, pid, &home.join("result")).map(drop)
        })?;
        let began = Instant::now();
        with_server(&weir, "restart", &args, |address, _, _| {
            let responses =
                works(&weir.to_string_lossy(), &["topic", "describe", "bench", "-b", address]);
            times_s.push(began.elapsed().as_secs_f64());
            responses.then_some(()).ok_or_else(|| "the topic is not served".to_owned())
        })?;
    }
    empty_home().map(|_| times_s)
}
