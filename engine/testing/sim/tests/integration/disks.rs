//! Runs a few seeds of the disk simulation, and fixed loads on a cloud volume and a consumer SSD.

use model::write_rule::Threshold;
use runtime::random::Random;
use runtime::simulated::Speed;
use sim::disk_simulation::{Broker, FIXED, Load, Measured, Outcome, any_case, measure, run};
use storage::write_policy::Limit;
use testkit::seeds::{run_distribution, run_seeds};

/// The least median and fifth percentile of the throughput, over that of the better fixed choice.
const MEDIAN_PERCENT: u32 = 97;
const FIFTH_PERCENT: u32 = 85;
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
/// Requests with a batch for each of many partitions, which fill a deep queue.
const WIDE: Load = Load {
    partitions: 288,
    batch_bytes: 3_000,
    batches: 288,
    in_flight: 10,
    bytes_per_s: f64::INFINITY,
};

fn on(speed: Speed, load: Load, broker: Broker, mib: usize) -> Measured {
    measure(broker, &[(speed, load)], mib << 20)[0]
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn disks_guarantees_hold() {
    let add = |sum: &mut Outcome, one: &Outcome| {
        sum.wins = [0, 1].map(|at| sum.wins[at] + one.wins[at]);
        sum.percents.extend(&one.percents);
        sum.offered_percents.extend(&one.offered_percents);
    };
    let (Outcome { wins, percents, offered_percents }, enough) = run_seeds("disks", 20, run, add);
    if !enough {
        return;
    }
    assert!(wins.iter().all(|count| *count > 0), "one choice always wins: {wins:?}");
    for mut percents in [percents, offered_percents] {
        percents.sort_unstable();
        let [median, fifth] = [50, 5].map(|rank| percents[percents.len() * rank / 100]);
        assert!(
            median >= MEDIAN_PERCENT && fifth >= FIFTH_PERCENT,
            "median {median}%, fifth percentile {fifth}%"
        );
    }
}

#[test]
#[ignore = "a distribution: cargo xtask check --long --parts models"]
fn policy_is_near_the_better_fixed_choice_for_most_disks_and_loads() {
    // A seed misses if any of its phases is below the fifth percentile, at either load.
    run_distribution(100, 0.1, |seed| {
        let Outcome { percents, offered_percents, .. } = run(seed);
        let percents = [percents, offered_percents].concat();
        percents.iter().any(|percent| *percent < FIFTH_PERCENT).then(|| format!("{percents:?}%"))
    });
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
        let found = on(speed, load, Broker::default(), mib);
        assert_eq!(found.report.limit, limit, "{found:?} {speed:?} {load:?}");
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
            assert_eq!(found[1].report.limit, None, "{first:?} {slow:?} {load:?}");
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
        assert_eq!(slowed.report.limit, None, "{load:?}");
        assert!(slowed.latency_ms[1] < 1.5 * slow.latency_ms[1], "{slowed:?} {slow:?}");
    }
}

#[test]
fn policy_changes_nothing_on_a_disk_that_keeps_up() {
    let fast = Speed { flush_ns: 0, bytes_per_s: 2 << 30, ..SSD };
    let [policy, fixed] = [None, Some(Threshold::DEFAULT)]
        .map(|pinned| on(fast, README, Broker { pinned, ..Broker::default() }, 200));
    assert_eq!((policy.iops, policy.latency_ms), (fixed.iops, fixed.latency_ms));
}

#[test]
fn policy_changes_nothing_on_a_disk_that_keeps_up_despite_slow_spells() {
    let fast = Speed { flush_ns: 0, bytes_per_s: 2 << 30, ..SSD };
    let slow = Speed { latency_ns: 2_000_000, ..fast };
    let phases = [fast, fast, fast, slow].map(|speed| (speed, README)).repeat(4);
    let [policy, fixed] = [None, Some(Threshold::DEFAULT)].map(|pinned| {
        let measured = measure(Broker { pinned, ..Broker::default() }, &phases, 12 << 20);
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
fn policy_recovers_if_the_burst_credit_ends_during_its_first_probe() {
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
fn probes_do_not_delay_a_load_that_only_just_exceeds_the_bandwidth_of_the_journal() {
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
    let broker = |shards| Broker { shards, journal_bytes: (24 << 20, 0), pinned: None };
    let [one, many] = [1, 16].map(|shards| on(GP3, KEYED, broker(shards), 200));
    assert!(many.iops <= 1.5 * one.iops && many.bytes_per_s > 19.5e6, "{one:?} {many:?}");
}

#[test]
fn paced_journals_write_no_further_frames_between_rare_requests() {
    let slow = Speed { latency_ns: 5_000_000, iops: 600, ..GP3 };
    let load = Load { batches: 64, bytes_per_s: 2.5e6, ..KEYED };
    let broker = Broker { shards: 16, journal_bytes: (48 << 20, 0), pinned: None };
    let found = on(slow, load, broker, 40);
    assert!(found.iops < slow.iops as f64 / 4.0, "{found:?}");
}

#[test]
fn full_journal_slows_producers_down_without_costing_more_operations() {
    let broker = Broker { journal_bytes: (2 << 20, 0), ..Broker::default() };
    let [light, heavy] = [5e6, f64::INFINITY]
        .map(|bytes_per_s| on(GP3, Load { partitions: 500, bytes_per_s, ..KEYED }, broker, 40));
    let cost = |one: Measured| one.iops / one.bytes_per_s;
    assert!(cost(heavy) <= cost(light), "{light:?} {heavy:?}");
}

#[test]
fn many_keyed_partitions_use_the_bandwidth_and_the_operations_at_once() {
    let [journal, segment, policy] = [Some(FIXED[0]), Some(FIXED[1]), None]
        .map(|pinned| on(GP3, WIDE, Broker { pinned, ..Broker::default() }, 600));
    let better = journal.bytes_per_s.max(segment.bytes_per_s);
    assert!(policy.bytes_per_s > 1.05 * better, "{policy:?} {journal:?} {segment:?}");
    assert!((0.2..0.9).contains(&policy.report.journaled_share), "{policy:?}");
}

/// The policy's throughput with a deep queue, in percent of that with the best of these thresholds.
fn deep_percent(speed: Speed, load: Load, fixed: &[Threshold]) -> u32 {
    let with = |pinned| on(speed, load, Broker { pinned, ..Broker::default() }, 1_500).bytes_per_s;
    (100.0 * with(None) / fixed.iter().map(|it| with(Some(*it))).fold(0.0, f64::max)) as u32
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn deep_queue_returns_to_the_journal_on_a_disk_with_few_operations() {
    for (iops, bytes_per_s, batch_bytes) in [(700, 150_000_000, 10_000), (600, 350_000_000, 3_000)]
    {
        let speed = Speed { latency_ns: 150_000, iops, bytes_per_s, jitter_percent: 20, ..GP3 };
        let percent = deep_percent(speed, Load { batch_bytes, ..WIDE }, &FIXED[..1]);
        assert!(percent >= FIFTH_PERCENT, "{percent}% with {speed:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn deep_queue_stays_direct_although_its_flush_sizes_vary_in_rounds() {
    let speed = Speed {
        latency_ns: 2_113_380,
        iops: 24_376,
        bytes_per_s: 57_622_243,
        burst_ns: 168_215_423,
        jitter_percent: 33,
        ..GP3
    };
    let load = Load { batch_bytes: 30_000, in_flight: 5, ..WIDE };
    let percent = deep_percent(speed, load, &FIXED[1..]);
    assert!(percent >= FIFTH_PERCENT, "{percent}%");
}

#[test]
#[ignore = "a distribution: cargo xtask check --long --parts models"]
fn policy_is_near_the_better_fixed_choice_for_most_disks_with_a_deep_queue() {
    run_distribution(40, 0.2, |seed| {
        let (_, [(speed, _), _]) = any_case(&mut Random::new(seed));
        let (batch_bytes, in_flight) = [(3_000, 10), (10_000, 10), (30_000, 5)][seed as usize % 3];
        let percent = deep_percent(speed, Load { batch_bytes, in_flight, ..WIDE }, &FIXED);
        (percent < FIFTH_PERCENT).then(|| format!("{percent}% with {speed:?}"))
    });
}

#[test]
fn light_load_on_a_spinning_disk_with_four_shards_waits_no_longer_than_its_queue() {
    let spinning = Speed { latency_ns: 8_000_000, iops: 150, ..GP3 };
    let load = Load { partitions: 48, batches: 1, bytes_per_s: 5e5, ..KEYED };
    let found = on(spinning, load, Broker { shards: 4, ..Broker::default() }, 8);
    // A record waits for half a round of four frames, and then for a round and the disk's latency.
    assert!(found.latency_ms[0] < 1.5 * 4.0 * 1e3 / 150.0 + 8.0, "{found:?}");
}

#[test]
fn light_load_stays_in_the_journal_after_the_latency_of_its_disk_has_grown() {
    let slow = Speed { latency_ns: 4_000_000, iops: 5_000, jitter_percent: 50, ..GP3 };
    for partitions in [12, 200] {
        let load = Load { partitions, batches: 1, bytes_per_s: 5e6, ..README };
        let found = measure(Broker::default(), &[(GP3, load), (slow, load)], 60 << 20)[1];
        assert!(found.report.journaled_share > 0.9, "{found:?}");
    }
}

#[test]
fn pinned_threshold_holds_on_a_saturated_disk_and_shows_in_the_report() {
    let load = Load { bytes_per_s: f64::INFINITY, ..README };
    for (threshold, share) in [(Threshold::exactly(0), 0.0), (FIXED[0], 1.0)] {
        let found = on(GP3, load, Broker { pinned: Some(threshold), ..Broker::default() }, 100);
        assert_eq!((found.report.threshold, found.report.journaled_share), (threshold, share));
    }
}

#[test]
fn reported_threshold_includes_the_small_flushes_and_is_the_default_on_an_idle_disk() {
    let overload = Load { bytes_per_s: f64::INFINITY, ..README };
    // The report of the second load follows a request every three seconds.
    let rare = Load { batch_bytes: 1_000_000, batches: 1, bytes_per_s: 3e5, ..README };
    let found = measure(Broker::default(), &[(GP3, overload), (GP3, rare)], 150 << 20);
    assert_eq!(found[0].report.threshold, FIXED[1]);
    let idle = found[1].report;
    assert_eq!((idle.threshold, idle.costs.byte_ns), (Threshold::DEFAULT, 0.0));
}

#[test]
fn estimates_show_the_bandwidth_or_the_operations_of_a_saturated_disk() {
    let load = Load { bytes_per_s: f64::INFINITY, ..README };
    let costs = |speed| on(speed, load, Broker::default(), 200).report.costs;
    let [bytes, operations] = [GP3, Speed { iops: 500, bytes_per_s: 1 << 30, ..GP3 }].map(costs);
    let bandwidth = 1e9 / bytes.byte_ns / GP3.bytes_per_s as f64;
    assert!((0.85..1.15).contains(&bandwidth), "{bytes:?}");
    assert!(operations.direct_flush_ns > 5.0 * bytes.direct_flush_ns, "{bytes:?} {operations:?}");
}
