//! Measures the balancer's planner on 100,000 partitions and 100 brokers: its CPU time, the bytes
//! that it copies, and how far from the mean the brokers end.

use balancer::{Broker, Cluster, Partition, Role, Space};
use runtime::random::Random;

const BROKERS: i32 = 100;
const PARTITIONS: i32 = 100_000;

/// Random replicas on the first `used` brokers. Sizes and rates span four orders of magnitude, and
/// a tenth of the partitions is empty.
fn cluster(used: u64, rack_of: fn(i32) -> i32) -> Cluster {
    let mut random = Random::new(1);
    let space = Some(Space { free: 100_000_000_000_000, intake_max: i64::MAX });
    let broker = |id| Broker { id, rack: Some(rack_of(id).to_string()), role: Role::Open, space };
    let partition = |at: i32| {
        let mut replicas = Vec::new();
        while replicas.len() < 3 {
            let id = random.below(used) as i32;
            replicas.extend((!replicas.contains(&id)).then_some(id));
        }
        let mut skewed = || (random.below(10) * 10_u64.pow(random.below(4) as u32)) as i64;
        Partition {
            topic: format!("t{}", at / 50),
            index: at % 50,
            replicas,
            replication_factor: 3,
            bytes: skewed() * 1_000_000,
            rate: skewed() * 10,
            ..Partition::default()
        }
    };
    Cluster {
        brokers: (0..BROKERS).map(broker).collect(),
        partitions: (0..PARTITIONS).map(partition).collect(),
    }
}

fn cpu_seconds() -> f64 {
    let usage = runtime::process::usage(std::process::id()).expect("this process is running");
    usage.user_s + usage.system_s
}

fn measure(name: &str, cluster: &Cluster) -> Cluster {
    let started = cpu_seconds();
    let plan = balancer::plan(cluster, None);
    let cpu = cpu_seconds() - started;
    let after = plan.applied_to(cluster);
    let usage = balancer::usage(&after);
    let open = after.brokers.iter().filter(|one| one.role == Role::Open);
    let bytes: Vec<f64> = open.map(|one| usage[&one.id].bytes as f64).collect();
    let total: f64 = bytes.iter().sum();
    let furthest = bytes.iter().map(|one| (one * bytes.len() as f64 / total - 1.0).abs());
    let copied = plan.changes.iter().map(|change| {
        let one = &cluster.partitions[change.partition];
        let added = change.replicas.iter().filter(|id| !one.replicas.contains(id));
        (added.count() as i64 * one.bytes) as f64
    });
    println!(
        "| {name} | {cpu:.2} | {} | {:.1}% | {:.1}% |",
        plan.changes.len(),
        100.0 * copied.sum::<f64>().abs() / total,
        100.0 * furthest.fold(0.0, f64::max),
    );
    after
}

fn main() {
    println!("| Cluster | CPU, s | Partitions changed | Bytes copied | Furthest from the mean |");
    println!("|---|---:|---:|---:|---:|");
    let mut level = measure("Racks were introduced", &cluster(100, |id| id % 4));
    measure("Already balanced", &level);
    level.brokers.iter_mut().take(10).for_each(|one| one.role = Role::Draining);
    measure("10 brokers are drained", &level);
    measure("50 brokers are new", &cluster(50, |id| id % 4));
    measure("97 brokers are new", &cluster(3, |id| id % 4));
    let uneven = |id| i32::from(id >= 50) + i32::from(id >= 80);
    measure("Racks of 50, 30 and 20 brokers", &cluster(100, uneven));
}
