//! What small batches cost, where waking up is most of the work: a bare server, Weir, and Weir with each core told as
//! a broker; alone and with readers.

use crate::measure::{loadgen_result, median, number, with_server, with_weir};
use crate::steps::{Done, top};

/// Batches of about 15 records.
const LOAD: &str =
    "--rate 100k --partitions 12 --warmup 1s --duration 6s --topic bench --keep-topic";
/// Thousands that are sent, those of the warm-up too.
const THOUSANDS: f64 = 700.0;

const AS_BROKERS: &[&str] = &["--weir.shards.as.brokers", "true"];

/// Name, settings of the broker, load. The bare server serves no readers.
const ROWS: [(&str, &[&str], &str); 10] = [
    ("bare server, acks=1", &[], "--acks 1 --consumers 0"),
    ("bare server, acks=all", &[], "--acks all --consumers 0"),
    ("acks=1", &[], "--acks 1 --consumers 0"),
    ("acks=1, cores as brokers", AS_BROKERS, "--acks 1 --consumers 0"),
    ("acks=all", &[], "--acks all --consumers 0"),
    ("acks=all, cores as brokers", AS_BROKERS, "--acks all --consumers 0"),
    ("acks=1, read", &[], "--acks 1"),
    ("acks=1, read, cores as brokers", AS_BROKERS, "--acks 1"),
    ("acks=all, read", &[], "--acks all"),
    ("acks=all, read, cores as brokers", AS_BROKERS, "--acks all"),
];

pub(crate) fn run(rounds: usize) -> Done {
    println!("{LOAD}; medians of {} rounds", rounds.max(1));
    let mut costs: [Vec<f64>; ROWS.len()] = Default::default();
    let mut wake_ups: [Vec<f64>; ROWS.len()] = Default::default();
    for round in 0..rounds.max(1) {
        let mut order: Vec<usize> = (0..ROWS.len()).collect();
        if round % 2 == 1 {
            order.reverse();
        }
        for row in order {
            let (_, settings, load) = ROWS[row];
            let mut measured = |address: &str, pid: u32, home: &std::path::Path| {
                let load = format!("{LOAD} {load}");
                let result = loadgen_result(&load, address, pid, &home.join("result"))?;
                costs[row].push(number(&result, "/resources/broker/cpu_s_per_million_records")?);
                wake_ups[row].push(sleeps_of(pid)? / THOUSANDS);
                Ok(())
            };
            if row < 2 {
                let data = top().join("target/bench/data");
                let data = data.to_str().ok_or("the checkout's name is no text")?;
                let floor = top().join("target/release/floor");
                with_server(&floor, "bench", &["--data-dir", data], measured)?;
            } else {
                with_weir(settings, &mut measured)?;
            }
        }
    }
    let bare = |row: usize| median(costs[usize::from(ROWS[row].2.contains("all"))].clone());
    println!(
        "  CPU s per million records | beside the bare server with the same acks | wake-ups per 1,000 records"
    );
    for (row, (name, ..)) in ROWS.iter().enumerate() {
        let (cost, wake_ups) = (median(costs[row].clone()), median(wake_ups[row].clone()));
        println!("  {cost:6.3} {:6.2} {wake_ups:7.1}  {name}", cost / bare(row));
    }
    let [one, all] = [2, 4].map(|row| median(costs[row].clone()) / bare(row));
    println!("median: acks=1 costs {one:.2} times the bare server, acks=all {all:.2}");
    Ok(())
}

/// How often the threads of a process have slept.
fn sleeps_of(pid: u32) -> Result<f64, String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).map_err(|e| e.to_string())?;
    let mut sleeps = 0.0;
    for thread in threads.flatten() {
        let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        let told = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        sleeps += told.and_then(|count| count.trim().parse().ok()).unwrap_or(0.0);
    }
    Ok(sleeps)
}
