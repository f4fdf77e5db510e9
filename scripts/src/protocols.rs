//! The group protocols beside each other: what reading costs the broker, and what members that come and go cost the others.

use crate::measure::{loadgen_result, median, number, with_weir};
use crate::steps::Done;

const STEADY: &str =
    "--rate 100k --record-size 100 --acks 1 --partitions 12 --warmup 3s --duration 5s";
const SCALED: &str = "--rate 10k --record-size 100 --acks 1 --partitions 12 --consumers 4 --scale-consumers \
                      --heartbeat-interval-ms 1000 --warmup 2s --duration 16s";
const BROKER: [&str; 3] = [
    "--group.initial.rebalance.delay.ms=0",
    "--group.consumer.heartbeat.interval.ms=1000",
    "--group.share.heartbeat.interval.ms=1000",
];
const PROTOCOLS: [&str; 3] = ["classic", "consumer", "share"];

/// One value of a run on a fresh broker.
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
    let cpu = |more: &str| {
        measured(&format!("{STEADY} {more}"), "/resources/broker/cpu_s_per_million_records")
    };
    let mut found: [[Vec<f64>; 2]; 3] = Default::default();
    for _ in 0..rounds.max(1) {
        let unread = cpu("--consumers 0")?;
        for (protocol, [costs, pauses]) in PROTOCOLS.iter().zip(&mut found) {
            let speaks = format!("--group-protocol {protocol}");
            costs.push(cpu(&speaks)? - unread);
            pauses
                .push(measured(&format!("{SCALED} {speaks}"), "/verification/pauses/longest_ms")?);
        }
    }
    for (protocol, values) in PROTOCOLS.iter().zip(found) {
        let [cost, pause_ms] = values.map(median);
        println!("median, {protocol}: {cost:.2} s, {pause_ms:.0} ms");
    }
    Ok(())
}
