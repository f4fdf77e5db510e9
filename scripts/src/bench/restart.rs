//! Measures the time from a restart after kill -9 to the first response, with 5 GB written without
//! fsync.

use crate::bench::measure::{WEIR_ARGS, loadgen_result, median, with_server};
use crate::support::server_process::empty_home;
use crate::support::steps::{Done, top, works};
use std::time::Instant;

const LOAD: &str = "--rate max --num-records 5000000 --acks 1 --partitions 12 --consumers 0 --batch-size 131072 \
                    --linger-ms 20 --warmup 0s --topic bench --keep-topic";

pub(crate) fn run(rounds: usize) -> Done {
    println!("{LOAD}");
    let (weir, mut times_s) = (top().join("target/release/weir"), Vec::new());
    for _ in 0..rounds.max(1) {
        let data = format!("--data-dir={}", empty_home()?.display());
        let args = [&WEIR_ARGS[..], &[&data]].concat();
        with_server(&weir, "restart", &args, |address, pid, home| {
            loadgen_result(LOAD, address, pid, &home.join("result")).map(drop)
        })?;
        let began = Instant::now();
        with_server(&weir, "restart", &args, |address, _, _| {
            let answers =
                works(&weir.to_string_lossy(), &["topic", "describe", "bench", "-b", address]);
            times_s.push(began.elapsed().as_secs_f64());
            answers.then_some(()).ok_or_else(|| "the topic is not served".to_owned())
        })?;
    }
    println!(
        "median: the ends of all partitions are told {:.2} s after the start",
        median(times_s)
    );
    empty_home().map(drop)
}
