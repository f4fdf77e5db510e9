//! Measures the cost of replication for a leader and its followers, a follower's catch-up, and
//! failover.

use crate::bench::measure::{median, number};
use crate::bench::weir_cluster::ThreeNodeCluster;
use crate::support::server_process::empty_home;
use crate::support::steps::{Done, program};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Instant;
use testkit::Command;

const BULK: &str = "--rate 60k --partitions 1 --producers 1 --consumers 0 --acks all --batch-size 1000000 --linger-ms 10 \
                    --warmup 0s --duration 20s --keep-topic";
const TAIL: &str =
    "--rate 2k --partitions 1 --acks all --warmup 1s --duration 3s --keep-topic --topic tail";
/// The number of times that the failover benchmark kills the partition's leader in each round. The
/// kills are `BETWEEN_KILLS_S` seconds apart.
const KILLS: usize = 40;
const BETWEEN_KILLS_S: usize = 4;

/// Reassigns the topic's single partition to these brokers, waits for completion, and makes the
/// first broker the leader.
fn place(three: &ThreeNodeCluster, topic: &str, replicas: &[i32]) -> Done {
    let plan = json!({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]});
    std::fs::write(three.home.join("plan.json"), plan.to_string())
        .map_err(|error| error.to_string())?;
    three.weir("cluster reassign execute plan.json")?;
    three.weir("cluster reassign verify plan.json --wait")?;
    three.weir("cluster elect-leaders").map(drop)
}

/// Runs one round and returns five values. The first three are CPU costs relative to an
/// unreplicated partition: the leader, the lower bound of that broker plus two bare sends of each
/// byte, and a follower. The last two are the catch-up rate of an empty follower in MB/s, and the
/// ratio of p99 latency during the catch-up to that before it.
fn round() -> Result<[f64; 5], String> {
    let send_s_per_gb = crate::bench::fetch_cost::bare_sends_to_followers()?;
    let three = ThreeNodeCluster::start()?;
    for (topic, replicas) in [("one", &[0][..]), ("three", &[0, 1, 2]), ("tail", &[0])] {
        three.weir(&format!("topic create {topic} --partitions 1"))?;
        place(&three, topic, replicas)?;
    }
    let written = |topic: &str| {
        let before = three.cpu_s()?;
        let result = three.load(topic, &format!("{BULK} --topic {topic}"))?;
        let (after, records) =
            (three.cpu_s()?, number(&result, "/throughput/acknowledged_records")?);
        let bytes = records * number(&result, "/throughput/record_bytes")?;
        let s_per_gb = [0, 1, 2].map(|node| (after[node] - before[node]) / (bytes / 1e9));
        Ok::<_, String>((s_per_gb, bytes))
    };
    let (([alone, ..], bytes), ([leader, second, third], _)) = (written("one")?, written("three")?);
    println!(
        "  CPU s per GB: one copy {alone:.2}, the leader of three {leader:.2}, its followers {second:.2} and {third:.2}, a bare \
         send {send_s_per_gb:.2}"
    );
    let floor = (alone + 2.0 * send_s_per_gb) / alone;
    let p99_ms = |name: &str| number(&three.load(name, TAIL)?, "/latency/end_to_end/p99_ms");
    let began = Instant::now();
    let quiet = p99_ms("quiet")?;
    // Start the reassignment when loadgen's measured period starts.
    let until_measured = began.elapsed().saturating_sub(std::time::Duration::from_secs(3));
    std::thread::scope(|scope| {
        let beside = scope.spawn(|| p99_ms("beside"));
        std::thread::sleep(until_measured);
        let began = Instant::now();
        place(&three, "one", &[0, 1])?;
        let mb_per_s = bytes / 1e6 / began.elapsed().as_secs_f64();
        let beside = beside.join().expect("the load thread does not panic")?;
        Ok([leader / alone, floor, (second + third) / 2.0 / alone, mb_per_s, beside / quiet])
    })
}

pub(crate) fn run(rounds: usize) -> Done {
    println!("{BULK}\nbeside a follower that has nothing: {TAIL}");
    let found = (0..rounds.max(1)).map(|_| round()).collect::<Result<Vec<_>, _>>()?;
    let [leader, floor, follower, mb_per_s, p99] =
        [0, 1, 2, 3, 4].map(|at| median(found.iter().map(|one| one[at]).collect()));
    println!(
        "median: with three copies the leader takes {leader:.2} times the CPU of one copy (two bare sends would make it {floor:.2}), a \
         follower {follower:.2}"
    );
    println!(
        "median: a new follower copies {mb_per_s:.0} MB/s; end-to-end p99 beside it is {p99:.1} times that before"
    );
    empty_home().map(drop)
}

pub(crate) fn failover(rounds: usize) -> Done {
    println!("{}", measure_failover(rounds, KILLS)?);
    Ok(())
}

/// Measures the time from kill -9 of a partition's leader, which may be the active controller, to
/// the next acknowledgement. Each round has `kills` kills. Returns the result as text.
pub(crate) fn measure_failover(rounds: usize, kills: usize) -> Result<String, String> {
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
