//! Measures how long acknowledgements pause after kill -9 of a partition's leader.

use crate::support::server_process::empty_home;
use crate::support::steps::{Done, program};
use serde_json::Value;
use std::process::Stdio;
use testkit::Command;

/// The number of times that the failover benchmark kills the partition's leader in each round. The
/// kills are `BETWEEN_KILLS_S` seconds apart.
const KILLS: usize = 40;
const BETWEEN_KILLS_S: usize = 4;

pub(crate) fn run(rounds: usize) -> Done {
    println!("{}", measure(rounds, KILLS)?);
    Ok(())
}

/// Measures the time from kill -9 of a partition's leader, which may be the active controller, to
/// the next acknowledgement. Each round has `kills` kills. Returns the result as text.
pub(crate) fn measure(rounds: usize, kills: usize) -> Result<String, String> {
    let load = format!(
        "--brokers 3 --rate 200 --partitions 1 --acks all --enable-idempotence --warmup 1s --duration {}s",
        (kills + 1) * BETWEEN_KILLS_S
    );
    println!("{load}, the leader killed every {BETWEEN_KILLS_S} s");
    let mut outages_s = Vec::new();
    for _ in 0..rounds.max(1) {
        let output = empty_home()?.join("result");
        let mut loadgen = Command::new(program("loadgen"));
        loadgen.args(load.split(' ')).args(["--quiet", "--output"]).arg(&output);
        loadgen.args(
            (1..=kills).map(|kill| format!("--fault=kill@{}s+500ms", kill * BETWEEN_KILLS_S)),
        );
        let status = loadgen.stdout(Stdio::null()).status();
        let result = std::fs::read_to_string(output.join("result.json"));
        let result = result.map_err(|_| format!("loadgen left no result: {status:?}"))?;
        let result: Value = serde_json::from_str(&result).map_err(|error| error.to_string())?;
        let verified = &result["verification"];
        if verified["lost"] != 0 || verified["duplicated"] != 0 || verified["complete"] != true {
            return Err(format!("{verified}; see {}", output.display()));
        }
        for fault in
            result["faults"].as_array().into_iter().flatten().filter(|one| one["error"].is_null())
        {
            // loadgen reports no outage if it is too short to distinguish from the gap between two
            // responses.
            let [from, to] = [0, 1].map(|at| fault["outage_s"][at].as_f64().unwrap_or(0.0));
            outages_s.push(to - from);
        }
    }
    outages_s.sort_by(f64::total_cmp);
    let kills = outages_s.len();
    let last = kills.checked_sub(1).ok_or("no broker was killed")?;
    Ok(format!(
        "After kill -9 of a partition's leader in a cluster of three nodes, acknowledgements resumed \
         within a median of {:.2} s and at most {:.2} s over {kills} kills. No record was lost or \
         duplicated.",
        outages_s[last.div_ceil(2)],
        outages_s[last]
    ))
}
