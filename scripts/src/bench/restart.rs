//! Measures the time from a restart after kill -9 to the first response, with 5 GB written without
//! fsync.

use crate::bench::measure::{admin, loadgen_result, start_weir};
use crate::bench::spread::Spread;
use crate::support::steps::{Done, program};
use std::process::Stdio;
use std::time::Instant;
use testkit::{Command, Process};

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
    let round = |_| {
        let mut broker = start_weir(&[])?;
        loadgen_result(&broker, &load)?;
        broker.kill();
        // `Broker::restart` polls, which would add its interval to the time.
        let (mut serve, began) = (Command::new(program("weir")), Instant::now());
        serve.args(["serve", "--listen=127.0.0.1:0", "--data-dir"]).arg(broker.data());
        let (_restarted, address) = Process::listening(serve.stderr(Stdio::null()))?;
        admin(&address, "topic describe bench")?;
        Ok(began.elapsed().as_secs_f64())
    };
    (0..rounds.max(1)).map(round).collect()
}
