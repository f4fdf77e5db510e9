//! `bench generator`: loadgen's CPU time as a multiple of the broker's, at the default load.

use crate::bench::measure::{loadgen_result, number, start_weir};
use crate::bench::spread::Spread;
use crate::support::steps::Done;

const LOAD: &str = "--rate 100000 --partitions 12 --warmup 2s --duration 10s";

/// Both CPU times of a round come from one run. Each round also shows the service time, because a
/// slow disk makes requests larger, which saves the broker more CPU than loadgen.
pub(crate) fn run(rounds: usize) -> Done {
    println!("CPU s per million records; {LOAD}");
    let mut ratios = Vec::new();
    for round in 1..=rounds.max(1) {
        let result = loadgen_result(&start_weir(&[])?, LOAD)?;
        let cpu = |of| number(&result, &format!("/resources/{of}/cpu_s_per_million_records"));
        let (loadgen, broker) = (cpu("loadgen")?, cpu("broker")?);
        let service_ms = number(&result, "/latency/service/p50_ms")?;
        println!(
            "  round {round}: loadgen {loadgen:.2}, broker {broker:.2}, service time p50 {service_ms:.2} ms"
        );
        ratios.push(loadgen / broker);
    }
    println!("loadgen needs {} times the CPU of the broker", Spread::of(&ratios));
    Ok(())
}
