//! Compares the group protocols: the broker's cost of consuming, and the pause that a rebalance
//! causes.

use crate::bench::measure::{loadgen_result, median, number, with_weir};
use crate::support::steps::Done;

const STEADY: &str = "--rate 100k --acks 1 --partitions 12 --warmup 3s --duration 5s";
/// The record sizes in bytes. With the smaller size, the broker's CPU cost comes almost entirely
/// from handling requests and from the fsync of each consumer acknowledgement.
const RECORD_BYTES: [usize; 2] = [100, 1024];
const SCALED: &str = "--rate 10k --record-size 100 --acks 1 --partitions 12 --consumers 4 --scale-consumers \
                      --warmup 2s --duration 16s";
const BROKER: [&str; 3] = [
    "--group.initial.rebalance.delay.ms=0",
    "--group.consumer.heartbeat.interval.ms=1000",
    "--group.share.heartbeat.interval.ms=1000",
];
const PROTOCOLS: [&str; 3] = ["classic", "consumer", "share"];

/// Runs the load on a fresh broker and returns the result value at the JSON pointer.
fn measured(load: &str, pointer: &str) -> Result<f64, String> {
    let mut value = 0.0;
    with_weir(&BROKER, |address, pid, home| {
        value = number(&loadgen_result(load, address, pid, &home.join("result"))?, pointer)?;
        Ok(())
    })?;
    Ok(value)
}

pub(crate) fn run(rounds: usize) -> Done {
    println!("broker CPU s per million records, beyond that of writing them: {STEADY}");
    println!("longest time that a member went without a record: {SCALED}");
    let cpu = |bytes: usize, more: &str| {
        let load = format!("{STEADY} --record-size {bytes} {more}");
        measured(&load, "/resources/broker/cpu_s_per_million_records")
    };
    let mut found: [[Vec<f64>; 3]; 3] = Default::default();
    for _ in 0..rounds.max(1) {
        let unread =
            [cpu(RECORD_BYTES[0], "--consumers 0")?, cpu(RECORD_BYTES[1], "--consumers 0")?];
        for (protocol, [small, large, pauses]) in PROTOCOLS.iter().zip(&mut found) {
            let speaks = format!("--group-protocol {protocol}");
            small.push(cpu(RECORD_BYTES[0], &speaks)? - unread[0]);
            large.push(cpu(RECORD_BYTES[1], &speaks)? - unread[1]);
            // Only the classic protocol lets the client, not the broker, set this interval.
            let heartbeat =
                if *protocol == "classic" { "--heartbeat-interval-ms 1000" } else { "" };
            let load = format!("{SCALED} {speaks} {heartbeat}");
            pauses.push(measured(&load, "/verification/pauses/longest_ms")?);
        }
    }
    for (protocol, values) in PROTOCOLS.iter().zip(found) {
        let ([small, large, pause_ms], [few, many]) = (values.map(median), RECORD_BYTES);
        println!(
            "median, {protocol}: {small:.2} s at {few} B, {large:.2} s at {many} B, {pause_ms:.0} ms"
        );
    }
    Ok(())
}
