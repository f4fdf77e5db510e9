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

const ONE_SHARD: &[&str] = &["--weir.shards", "1"];
const UNREAD: &str = "--consumers 0";
const READ: &str = "--consumers 1 --group-protocol consumer";
const BARE: &str = "bare server";

/// Name, settings, load. Each is held against the bare server above it, which serves a reader only on one thread.
const ROWS: [(&str, &[&str], &str); 7] = [
    (BARE, &[], UNREAD),
    ("weir", &[], UNREAD),
    ("weir, cores as brokers", AS_BROKERS, UNREAD),
    (BARE, &["--one-thread"], READ),
    ("weir, one shard", ONE_SHARD, READ),
    ("weir", &[], READ),
    ("weir, cores as brokers", AS_BROKERS, READ),
];

pub(crate) fn run(rounds: usize) -> Done {
    println!("{LOAD}; medians of {} rounds", rounds.max(1));
    println!("  CPU s per million records | beside the bare server | wake-ups per 1,000 records");
    ["1", "all"].into_iter().try_for_each(|acks| run_with(acks, rounds))
}

fn run_with(acks: &str, rounds: usize) -> Done {
    let mut costs: [Vec<f64>; ROWS.len()] = Default::default();
    let mut wake_ups: [Vec<f64>; ROWS.len()] = Default::default();
    for round in 0..rounds.max(1) {
        let mut order: Vec<usize> = (0..ROWS.len()).collect();
        if round % 2 == 1 {
            order.reverse();
        }
        for row in order {
            let (name, settings, load) = ROWS[row];
            let mut measured = |address: &str, pid: u32, home: &std::path::Path| {
                let load = format!("{LOAD} --acks {acks} {load}");
                let result = loadgen_result(&load, address, pid, &home.join("result"))?;
                if load.ends_with(READ) && number(&result, "/verification/lost")? > 0.0 {
                    return Err(format!("{name}: its reader did not get all"));
                }
                costs[row].push(number(&result, "/resources/broker/cpu_s_per_million_records")?);
                wake_ups[row].push(sleeps_of(pid)? / THOUSANDS);
                Ok(())
            };
            if name == BARE {
                let data = top().join("target/bench/data");
                let data = data.to_str().ok_or("the checkout's name is no text")?;
                let floor = top().join("target/release/floor");
                with_server(
                    &floor,
                    "bench",
                    &[&["--data-dir", data], settings].concat(),
                    measured,
                )?;
            } else {
                with_weir(settings, &mut measured)?;
            }
        }
    }
    let (costs, mut bare) = (costs.map(median), 0.0);
    for (((name, _, load), cost), wake_ups) in ROWS.into_iter().zip(costs).zip(wake_ups.map(median))
    {
        if name == BARE {
            bare = cost;
        }
        println!("  {cost:6.3} {:6.2} {wake_ups:7.1}  {name}: --acks {acks} {load}", cost / bare);
    }
    let (unread, read) = (costs[1] / costs[0], costs[4] / costs[3]);
    println!(
        "median: acks={acks} costs {unread:.2} times the bare server; with a reader, each on one thread, {read:.2}"
    );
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
