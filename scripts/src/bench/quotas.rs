//! Measures what client quotas cost while they are not exceeded, and how well they protect the
//! latency of one tenant from another. docs/internals/benchmarks.md describes the method.

use crate::bench::measure::{loadgen_result, number, series, start_weir};
use crate::bench::spread::Spread;
use crate::support::server_process;
use crate::support::steps::{self, Done, program, top};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;
use testkit::{Broker, Command, try_eventually};

/// Quotas that the load of the CPU measurements stays far below.
const GENEROUS: [(&str, f64); 3] =
    [("producer_byte_rate", 1e10), ("consumer_byte_rate", 1e10), ("request_percentage", 1e4)];
/// The default client id of loadgen.
const LOADGEN: &str = "loadgen";
const QUIET_TENANT: &str = "benches/scenarios/quiet-tenant.toml";
const NOISY_TENANT: &str = "benches/scenarios/noisy-tenant.toml";
/// The time that a change of quotas gets to take effect before a phase is measured.
const SETTLING: Duration = Duration::from_millis(50);
const PHASE: Duration = Duration::from_millis(400);

/// The rates, durations and round counts of the quota benchmarks.
struct Plan {
    records_per_s: u32,
    run_s: u32,
    /// The number of cycles in which quotas are switched on and off under one steady load. A cycle
    /// has two phases without quotas and two with them.
    cycles: u32,
    tenant_rounds: usize,
    /// The duration in seconds of each run with the quiet and the noisy tenant. It covers a whole
    /// period of the bursts that a quota on a sampled rate allows.
    tenant_s: u32,
    noisy_quota_bytes_per_s: u32,
    /// Flags that override the scenario of the quiet tenant.
    quiet_flags: &'static str,
}

const FULL: Plan = Plan {
    records_per_s: 50_000,
    run_s: 3,
    cycles: 30,
    tenant_rounds: 3,
    tenant_s: 14,
    noisy_quota_bytes_per_s: 5_000_000,
    quiet_flags: "",
};
const TRIAL: Plan = Plan {
    records_per_s: 1000,
    run_s: 1,
    cycles: 3,
    tenant_rounds: 1,
    tenant_s: 3,
    noisy_quota_bytes_per_s: 300_000,
    // loadgen reports a p99 only from 1,000 records on.
    quiet_flags: "--rate 400",
};

impl Plan {
    /// The loadgen flags of the CPU measurements. They use small records, which make small
    /// requests, because quotas are checked once for each request.
    fn load(&self) -> String {
        format!("--rate {} --record-size 100 --partitions 12", self.records_per_s)
    }
}

pub(crate) fn run(rounds: usize, is_trial: bool) -> Done {
    let plan = if is_trial { &TRIAL } else { &FULL };
    println!("| Figure | Value |\n|---|---|");
    separate_runs(plan, rounds.max(1))?;
    alternating_phases(plan)?;
    tenants(plan, rounds.clamp(1, plan.tenant_rounds))
}

/// Sets or removes quotas of a client id, with version 0 of AlterClientQuotas.
fn alter_quotas(address: &str, client_id: &str, quotas: &[(&str, f64)], are_set: bool) -> Done {
    let string = |text: &str| [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat();
    let count = |count: usize| (count as i32).to_be_bytes().to_vec();
    let header = [vec![0, 49, 0, 0, 0, 0, 0, 1], string("bench")].concat();
    let entity = [count(1), string("client-id"), string(client_id)].concat();
    let mut request = [header, count(1), entity, count(quotas.len())].concat();
    for (name, value) in quotas {
        request.extend(
            [string(name), value.to_be_bytes().to_vec(), vec![u8::from(!are_set)]].concat(),
        );
    }
    request.push(0); // validate_only
    // The size, the correlation id, the throttle time, the number of entries, and the error code.
    let mut response = [0; 18];
    let exchanged = TcpStream::connect(address).and_then(|mut stream| {
        stream.write_all(&[count(request.len()), request].concat())?;
        stream.read_exact(&mut response)
    });
    exchanged.map_err(|error| format!("AlterClientQuotas failed: {error}"))?;
    match i16::from_be_bytes([response[16], response[17]]) {
        0 => Ok(()),
        code => Err(format!("AlterClientQuotas failed with error code {code}")),
    }
}

fn require_unthrottled(result: &str) -> Done {
    let responses = |api| number(result, &format!("/throttle/{api}/responses"));
    if responses("produce")? + responses("fetch")? > 0.0 {
        return Err("the broker throttled a client that did not exceed a quota".to_owned());
    }
    Ok(())
}

/// Compares the CPU per record of a fresh broker with quotas that are never exceeded against that
/// of a fresh broker that has never had a quota.
fn separate_runs(plan: &Plan, rounds: usize) -> Done {
    let load = format!("{} --warmup 1s --duration {}s", plan.load(), plan.run_s);
    println!("broker CPU s per million records, without quotas and with three; {load}");
    let mut costs = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        for has_quotas in [round % 2 == 1, round % 2 == 0] {
            let broker = start_weir(&["--group.initial.rebalance.delay.ms=0"])?;
            if has_quotas {
                alter_quotas(&broker.address, LOADGEN, &GENEROUS, true)?;
            }
            let result = loadgen_result(&broker, &load)?;
            let cost = number(&result, "/resources/broker/cpu_s_per_million_records")?;
            costs[usize::from(has_quotas)].push(cost);
            require_unthrottled(&result)?;
        }
        println!("  round {}: {:.3}, {:.3}", round + 1, costs[0][round], costs[1][round]);
    }
    let [without, with] = costs.map(|costs| Spread::of(&costs));
    println!("| Broker CPU without quotas, s per million records | {without} |");
    println!("| The same with three quotas | {with} |");
    Ok(())
}

/// The broker's CPU time in ns, without that of its metrics thread.
fn cpu_ns(pid: u32) -> Result<f64, String> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).map_err(|e| e.to_string())?;
    let of_task = |task: std::fs::DirEntry| {
        let read = |file| steps::read(&task.path().join(file)).ok();
        read("comm").filter(|name| name.trim() != "weir-metrics")?;
        read("schedstat")?.split(' ').next()?.parse::<f64>().ok()
    };
    Ok(tasks.flatten().filter_map(of_task).sum())
}

/// The number of records that the broker has accepted.
fn records_in(broker: &Broker) -> Result<f64, String> {
    Ok(series(broker, "/metrics", "weir_topic_records_in_total{")?.iter().sum())
}

/// Measures the broker's CPU time per record in ns over one interval of length `PHASE`. The metrics
/// are scraped before and after the interval in which CPU time is counted.
fn phase_cost(broker: &Broker) -> Result<f64, String> {
    sleep(SETTLING);
    let (records_before, cpu_before) = (records_in(broker)?, cpu_ns(broker.pid())?);
    sleep(PHASE);
    let cpu = cpu_ns(broker.pid())? - cpu_before;
    // A phase in which the machine stalled becomes an outlier, which the median ignores.
    Ok(cpu / (records_in(broker)? - records_before).max(1.0))
}

/// Measures the CPU cost of quotas by switching them on and off under one steady load, so that a
/// drift in the machine's speed affects both cases alike.
fn alternating_phases(plan: &Plan) -> Done {
    let broker =
        start_weir(&["--weir.metrics.listen=127.0.0.1:0", "--group.initial.rebalance.delay.ms=0"])?;
    let (home, mut ratios) = (broker.home().join("loadgen"), Vec::new());
    let mut command = Command::new(program("loadgen"));
    command.args(plan.load().split(' ')).args(["--duration", "1h", "--quiet"]);
    command.args(["--bootstrap-server", &broker.address, "--output"]).arg(home.join("result"));
    let mut load = server_process::spawn(&mut command, &home)?;
    let mut require_load = || match load.try_wait() {
        Ok(None) => Ok(()),
        _ => Err(format!("loadgen ended early: {}", steps::read(&home.join("log"))?)),
    };
    try_eventually("the broker has accepted two seconds' worth of records", || {
        let is_warm = |records| records >= f64::from(2 * plan.records_per_s);
        require_load().is_err() || records_in(&broker).is_ok_and(is_warm)
    })?;
    require_load()?;
    for cycle in 0..plan.cycles {
        let (outer, mut costs) = (cycle % 2 == 0, [0.0; 2]);
        for has_quotas in [outer, !outer, !outer, outer] {
            alter_quotas(&broker.address, LOADGEN, &GENEROUS, has_quotas)?;
            costs[usize::from(has_quotas)] += phase_cost(&broker)?;
        }
        ratios.push(costs[1] / costs[0]);
    }
    require_load()?;
    let [low, high] = median_interval(&ratios);
    println!(
        "| CPU with quotas over CPU without, in {} cycles on one broker | {:.2} (95% interval \
         {low:.2} to {high:.2}) |",
        ratios.len(),
        Spread::of(&ratios).median
    );
    Ok(())
}

/// The 95% confidence interval of the median, from ranks. With few values it is their range.
fn median_interval(values: &[f64]) -> [f64; 2] {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let count = sorted.len() as f64;
    let outside = ((count - 1.96 * count.sqrt() - 1.0) / 2.0).max(0.0) as usize;
    [sorted[outside], sorted[sorted.len() - 1 - outside]]
}

/// Whether a second, high-rate client runs beside the low-rate client whose latency is measured,
/// and whether it has a quota.
#[derive(Clone, Copy, PartialEq)]
enum Neighbour {
    None,
    WithQuota,
    WithoutQuota,
}

const NEIGHBOURS: [(Neighbour, &str); 3] = [
    (Neighbour::None, "alone"),
    (Neighbour::WithQuota, "beside a tenant with a quota"),
    (Neighbour::WithoutQuota, "beside a tenant without a quota"),
];

fn tenants(plan: &Plan, rounds: usize) -> Done {
    println!(
        "produce p99 ms, end-to-end p99 ms of a quiet tenant; MB/s of a tenant that offers ten \
         times {} bytes/s",
        plan.noisy_quota_bytes_per_s
    );
    let mut found: [Vec<[f64; 3]>; 3] = Default::default();
    for round in 0..rounds {
        for at in (0..NEIGHBOURS.len()).map(|step| (step + round) % NEIGHBOURS.len()) {
            let (neighbour, name) = NEIGHBOURS[at];
            let broker = start_weir(&["--group.initial.rebalance.delay.ms=0"])?;
            found[at].push(mix(plan, neighbour, &broker.address, &broker.home().join("result"))?);
            let [produce, end_to_end, mb_per_s] = found[at][round];
            println!("  round {}, {name}: {produce:.3}, {end_to_end:.3}; {mb_per_s:.1}", round + 1);
        }
    }
    for ((_, name), rounds) in NEIGHBOURS.into_iter().zip(found) {
        let p99 = Spread::of(&rounds.iter().map(|round| round[1]).collect::<Vec<_>>());
        println!("| End-to-end p99 of a quiet tenant {name}, ms | {p99} |");
    }
    Ok(())
}

/// Runs `loadgen mix`. Returns the quiet tenant's two p99 latencies, and its neighbour's MB/s.
fn mix(
    plan: &Plan,
    neighbour: Neighbour,
    address: &str,
    output: &Path,
) -> Result<[f64; 3], String> {
    let quota = plan.noisy_quota_bytes_per_s;
    if neighbour == Neighbour::WithQuota {
        alter_quotas(address, "noisy", &[("producer_byte_rate", f64::from(quota))], true)?;
    }
    let mut command = Command::new(program("loadgen"));
    command.current_dir(top()).args(["mix", "--quiet", "--bootstrap-server", address]);
    command.args(["--warmup", "2s", "--duration", &format!("{}s", plan.tenant_s)]);
    command.args(["--load", &format!("--scenario {QUIET_TENANT} {}", plan.quiet_flags)]);
    if neighbour != Neighbour::None {
        command
            .args(["--load", &format!("--scenario {NOISY_TENANT} --rate {}MB", quota / 100_000)]);
    }
    // The exit code is not checked, because it is 4 if the quota limits the noisy tenant.
    let status = command.arg("--output").arg(output).stdout(Stdio::null()).status();
    let status = status.map_err(|error| format!("loadgen: {error}"))?;
    let result = |load: u32| {
        let text = steps::read(&output.join(format!("load-{load}/result.json")));
        text.map_err(|_| format!("loadgen left no result: {status}"))
    };
    let quiet = result(1)?;
    require_unthrottled(&quiet)?;
    let mut mb_per_s = 0.0;
    if neighbour != Neighbour::None {
        let noisy = result(2)?;
        if neighbour == Neighbour::WithoutQuota {
            require_unthrottled(&noisy)?;
        } else if number(&noisy, "/throttle/produce/total_ms")? == 0.0 {
            return Err("the broker did not throttle the tenant that exceeds its quota".to_owned());
        }
        let throughput = |field| number(&noisy, &format!("/throughput/{field}"));
        mb_per_s = throughput("acknowledged_per_s")? * throughput("record_bytes")? / 1e6;
    }
    let p99 = |latency| number(&quiet, &format!("/latency/{latency}/p99_ms"));
    Ok([p99("produce")?, p99("end_to_end")?, mb_per_s])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confidence_interval_of_a_median_drops_extreme_values_only_in_large_samples() {
        let ranks = |count: u32| (1..=count).rev().map(f64::from).collect::<Vec<_>>();
        assert_eq!(median_interval(&ranks(30)), [10.0, 21.0]);
        assert_eq!(median_interval(&ranks(3)), [1.0, 3.0]);
        assert_eq!(median_interval(&ranks(1)), [1.0, 1.0]);
    }
}
