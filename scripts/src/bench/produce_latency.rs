//! Compares the produce latency of the default load with the floor that the machine's disk sets.

use crate::bench::measure::{loadgen_result, number, start_weir};
use crate::bench::saturation;
use crate::bench::spread::Spread;
use crate::support::steps::{self, Done, program};

const LOAD: &str = "--rate 100000 --partitions 12 --warmup 5s --duration 15s";
const PERCENTILES: [&str; 3] = ["p50", "p90", "p99"];

fn floor() -> Result<Vec<f64>, String> {
    let text = steps::output(&program("benches").to_string_lossy(), &["sync-floor", "target"])?;
    let parse = |word: &str| word.parse().map_err(|_| format!("sync-floor printed {text}"));
    text.split_whitespace().map(parse).collect()
}

fn weir() -> Result<Vec<f64>, String> {
    let result = loadgen_result(&start_weir(&[])?, LOAD)?;
    PERCENTILES.iter().map(|name| number(&result, &format!("/latency/produce/{name}_ms"))).collect()
}

pub(crate) fn run(rounds: usize) -> Done {
    println!("produce latency in ms (p50, p90, p99) of Weir and of the floor; {LOAD}");
    let (mut all, mut busy) = (Vec::new(), Vec::new());
    for round in 0..rounds.max(1) {
        let mut sides = [Vec::new(), Vec::new()];
        for side in [round % 2, 1 - round % 2] {
            let (latencies, share) = saturation::watch([weir, floor][side])?;
            sides[side] = latencies;
            busy.push(share);
        }
        println!("  round {}: {:.2?}, {:.2?}", round + 1, sides[0], sides[1]);
        all.push(sides);
    }
    println!("| Produce latency, ms | Weir | Floor | Ratio of the medians |\n|---|---|---|---|");
    for (at, name) in PERCENTILES.iter().enumerate() {
        let times = [0, 1].map(|side| all.iter().map(|round| round[side][at]).collect::<Vec<_>>());
        let [weir, floor] = times.each_ref().map(|rounds| Spread::of(rounds));
        let ratio = match saturation::objection(&times, &busy) {
            Some(reason) => format!("none: {reason}"),
            None => format!("{:.1}", weir.median / floor.median),
        };
        println!("| {name} | {weir} | {floor} | {ratio} |");
    }
    Ok(())
}
