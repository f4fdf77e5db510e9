//! Runs a few seeds of the disk simulation, and fixed loads on a cloud volume and a consumer SSD.

use runtime::simulated::Speed;
use sim::disk_simulation::{Broker, Load, Measured, measure, run};
use storage::write_policy::{Limit, Mode};
use testkit::seeds::{run_distribution, run_seeds};

const GP3: Speed = Speed {
    latency_ns: 1_000_000,
    iops: 3_000,
    bytes_per_s: 125 << 20,
    flush_ns: 0,
    burst_ns: 20_000_000,
    jitter_percent: 0,
};
const SSD: Speed = Speed {
    latency_ns: 100_000,
    iops: 50_000,
    bytes_per_s: 500_000_000,
    flush_ns: 5_000_000,
    burst_ns: 0,
    jitter_percent: 0,
};
const README: Load =
    Load { partitions: 12, batch_bytes: 16_000, batches: 4, in_flight: 30, bytes_per_s: 102e6 };
const KEYED: Load =
    Load { partitions: 64, batch_bytes: 1_000, batches: 50, in_flight: 100, bytes_per_s: 20e6 };

fn on(speed: Speed, load: Load, broker: Broker, mib: usize) -> Measured {
    measure(broker, &[(speed, load)], mib << 20)[0]
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn disks_guarantees_hold() {
    let add = |sum: &mut [u64; 2], one: &[u64; 2]| *sum = [sum[0] + one[0], sum[1] + one[1]];
    let one = |seed| {
        let outcome = run(seed);
        assert_eq!(outcome.miss, None);
        outcome.wins
    };
    let (wins, enough) = run_seeds("disks", 3, one, add);
    assert!(!enough || wins.iter().all(|count| *count > 0), "one mode always wins: {wins:?}");
}

#[test]
#[ignore = "a distribution: cargo xtask check --long --parts models"]
fn policy_is_near_the_better_mode_for_most_disks_and_loads() {
    run_distribution(100, 0.08, |seed| run(seed).miss);
}

#[test]
fn policy_names_the_limit_of_a_saturated_disk_and_none_of_a_lightly_loaded_one() {
    let overload = Load { bytes_per_s: f64::INFINITY, ..README };
    for (speed, load, mib, limit) in [
        (GP3, overload, 400, Some(Limit::Bandwidth)),
        (
            Speed { bytes_per_s: 5_000_000, ..GP3 },
            Load { partitions: 1, batches: 1, in_flight: 5, ..README },
            30,
            Some(Limit::Bandwidth),
        ),
        (SSD, overload, 300, Some(Limit::Flushes)),
        (
            Speed { iops: 200, ..GP3 },
            Load { bytes_per_s: 2e6, batches: 5, ..KEYED },
            8,
            Some(Limit::Iops),
        ),
        (GP3, Load { bytes_per_s: 20e6, ..README }, 80, None),
        (SSD, Load { bytes_per_s: 1e6, batches: 2, ..KEYED }, 4, None),
        (Speed { iops: 100, bytes_per_s: 1 << 30, ..GP3 }, overload, 150, Some(Limit::Iops)),
    ] {
        assert_eq!(on(speed, load, Broker::default(), mib).limit, limit, "{speed:?} {load:?}");
    }
}

#[test]
fn policy_names_no_limit_if_more_requests_in_flight_would_raise_the_throughput() {
    for (latency_ns, in_flight) in
        [(3_000_000, 4), (10_000_000, 5), (10_000_000, 10), (40_000_000, 5)]
    {
        let load = Load { partitions: 1, batches: 1, in_flight, ..README };
        let slow = Speed { latency_ns, ..GP3 };
        for first in [GP3, slow] {
            let phases = [(first, load), (slow, load), (slow, Load { in_flight: 40, ..load })];
            let found = measure(Broker::default(), &phases, 30 << 20);
            assert!(found[2].bytes_per_s > 1.5 * found[1].bytes_per_s, "{found:?}");
            assert_eq!(found[1].limit, None, "{first:?} {slow:?} {load:?}");
        }
    }
}

#[test]
fn light_load_has_no_limit_and_the_usual_latency_after_flushes_become_slow() {
    let fast = Speed { flush_ns: 0, ..SSD };
    let trickle = Load { batch_bytes: 1_000, batches: 1, bytes_per_s: 3e5, ..README };
    for (load, mib) in [(trickle, 2), (Load { bytes_per_s: 10e6, batches: 1, ..README }, 40)] {
        let [slowed, slow] = [fast, SSD]
            .map(|first| measure(Broker::default(), &[(first, load), (SSD, load)], mib << 20)[1]);
        assert_eq!(slowed.limit, None, "{load:?}");
        assert!(slowed.latency_ms[1] < 1.5 * slow.latency_ms[1], "{slowed:?} {slow:?}");
    }
}

#[test]
fn policy_changes_nothing_on_a_disk_that_keeps_up() {
    let fast = Speed { flush_ns: 0, bytes_per_s: 2 << 30, ..SSD };
    let [policy, fixed] = [None, Some(Mode::Balanced)]
        .map(|mode| on(fast, README, Broker { mode, ..Broker::default() }, 200));
    assert_eq!((policy.iops, policy.latency_ms), (fixed.iops, fixed.latency_ms));
}

#[test]
fn policy_changes_nothing_on_a_disk_that_keeps_up_despite_slow_spells() {
    let fast = Speed { flush_ns: 0, bytes_per_s: 2 << 30, ..SSD };
    let slow = Speed { latency_ns: 2_000_000, ..fast };
    let phases = [fast, fast, fast, slow].map(|speed| (speed, README)).repeat(4);
    let [policy, fixed] = [None, Some(Mode::Balanced)].map(|mode| {
        let measured = measure(Broker { mode, ..Broker::default() }, &phases, 12 << 20);
        Vec::from_iter(measured.iter().map(|phase| (phase.iops, phase.latency_ms)))
    });
    assert_eq!(policy, fixed);
}

#[test]
fn new_broker_meets_its_schedule_on_a_cloud_volume_with_few_and_with_many_partitions() {
    let many =
        Load { partitions: 1_000, batch_bytes: 4_000, batches: 31, bytes_per_s: 50e6, ..KEYED };
    let [few, many] = [README, many].map(|load| on(GP3, load, Broker::default(), 400));
    assert!(few.latency_ms[1] < 30.0, "{few:?}");
    assert!(many.latency_ms[1] < 30.0 && many.iops < 1_500.0, "{many:?}");
}

#[test]
fn first_trial_is_repeated_at_once_if_a_burst_allowance_ends_during_it() {
    for burst_ms in [120, 160, 200, 240] {
        let (iops, bytes_per_s) = (GP3.iops / 5, GP3.bytes_per_s / 5);
        let speed = Speed {
            latency_ns: 5_000_000,
            iops,
            bytes_per_s,
            burst_ns: burst_ms * 1_000_000,
            ..GP3
        };
        let found = on(speed, Load { bytes_per_s: 20.4e6, ..README }, Broker::default(), 300);
        assert!(found.latency_ms[0] < 100.0, "{burst_ms} ms: {found:?}");
    }
}

#[test]
fn trials_do_not_delay_a_load_that_only_just_exceeds_the_bandwidth_of_the_journal() {
    let found = on(GP3, Load { bytes_per_s: 70e6, ..README }, Broker::default(), 1_500);
    assert!(found.latency_ms[1] < 40.0, "{found:?}");
}

#[test]
fn disk_with_slow_flushes_sustains_the_default_load() {
    let found = on(SSD, Load { bytes_per_s: f64::INFINITY, ..README }, Broker::default(), 600);
    assert!(found.bytes_per_s > README.bytes_per_s, "{found:?}");
}

#[test]
fn sixteen_shards_need_at_most_half_as_many_operations_again_as_one() {
    let broker = |shards| Broker { shards, journal_bytes: (24 << 20, 0), mode: None };
    let [one, many] = [1, 16].map(|shards| on(GP3, KEYED, broker(shards), 200));
    assert!(many.iops <= 1.5 * one.iops && many.bytes_per_s > 19.5e6, "{one:?} {many:?}");
}

#[test]
fn full_journal_slows_producers_down_without_costing_more_operations() {
    let broker = Broker { journal_bytes: (2 << 20, 0), ..Broker::default() };
    let [light, heavy] = [5e6, f64::INFINITY]
        .map(|bytes_per_s| on(GP3, Load { partitions: 500, bytes_per_s, ..KEYED }, broker, 40));
    let cost = |one: Measured| one.iops / one.bytes_per_s;
    assert!(cost(heavy) <= cost(light), "{light:?} {heavy:?}");
}
