//! Properties of the search over random workloads and catalogs.

use super::args::tests::parsed;
use super::conditions::Software;
use super::design::{Design, Question};
use super::evidence::Evidence;
use super::offers::Offers;
use super::resource::Resource;
use super::search::SIMILAR_PRICE;
use super::workload::{Layout, Workload};
use crate::load::unit;
use config::Config;
use runtime::random::Random;

const SEEDS: u64 = 200;

fn between(random: &mut Random, low: f64, high: f64) -> f64 {
    low * (high / low).powf(unit(random))
}

fn pick<T: Copy>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize]
}

/// Checks a property for each seed's question. Most of the questions must have a design.
fn for_all(check: impl Fn(u64, Question<'_>, &mut Random)) {
    let args = parsed("");
    let shipped = Offers::of(&args).unwrap();
    let (base, mut feasible) = (Evidence::default().question(&args, &shipped, Software::Weir), 0);
    for seed in 0..SEEDS {
        let (random, mut offers) = (&mut Random::new(seed), shipped.clone());
        while offers.hardware.len() > 3 {
            offers.hardware.remove(random.below(offers.hardware.len() as u64) as usize);
        }
        for one in &mut offers.hardware {
            one.instance.price_per_hour *= between(random, 0.3, 3.0);
            one.volume.price_per_gb_month *= between(random, 0.3, 3.0);
        }
        offers.cross_zone_gb = pick(random, &[0.0, 0.02, 0.1]);
        let mut question = Question { offers: &offers, ..base };
        question.costs.software = pick(random, &[Software::Weir, Software::Kafka]);
        let workload = &mut question.workload;
        workload.payload_bytes = between(random, 100.0, 200e3);
        workload.mean.record_bytes = workload.payload_bytes + 9.0;
        workload.mean.records_per_s = between(random, 1e5, 2e8) / workload.payload_bytes;
        workload.mean.fanout = pick(random, &[0.0, 1.0, 3.0, 10.0]);
        workload.mean.replicas = pick(random, &[1.0, 2.0, 3.0, 3.0, 4.0]);
        workload.mean.linger_s = pick(random, &[0.0, 0.001, 0.01, 0.02]);
        workload.mean.batch_bytes = pick(random, &[16_384.0, 131_072.0, 1e6]);
        workload.mean.is_sticky = pick(random, &[true, false]);
        workload.mean.acks = pick(random, &[-1, -1, 1]);
        workload.producers = pick(random, &[None, Some(4.0), Some(100.0)]);
        workload.peak_factor = between(random, 1.0, 4.0);
        workload.peak_s = between(random, 600.0, 40_000.0);
        workload.retention_s = between(random, 600.0, 1e6);
        workload.zones = pick(random, &[1.0, 2.0, 3.0, 3.0]);
        workload.failures = pick(random, &[0.0, 1.0, 1.0, 2.0]);
        workload.objective_ms = pick(random, &[25.0, 200.0, 2000.0]);
        feasible += u64::from(question.cheapest().is_some());
        check(seed, question, random);
    }
    assert!(feasible > SEEDS * 3 / 4, "{feasible}");
}

fn bill(question: Question<'_>) -> f64 {
    question.cheapest().as_ref().map_or(f64::INFINITY, Design::per_month)
}

#[test]
fn more_load_or_retention_and_fixed_variables_never_lower_the_bill() {
    for_all(|seed, question, random| {
        let (by, on) = (1.0 + between(random, 0.01, 2.0), Some(pick(random, &[true, false])));
        let changed = [
            question.with(|q| q.workload.mean.records_per_s *= by),
            question.with(|q| q.workload.peak_factor *= by),
            question.with(|q| q.workload.peak_s *= by),
            question.with(|q| q.workload.mean.fanout += by),
            question.with(|q| q.workload.retention_s *= by),
            question.with(|q| q.fixed.replicas = true),
            question.with(|q| q.fixed.brokers = Some(pick(random, &[3.0, 6.0, 12.0]))),
            question.with(|q| q.fixed.disk_gb = Some(between(random, 200.0, 2e4).round())),
            question.with(|q| q.fixed.disk_mb_per_s = Some(between(random, 50.0, 1e3).round())),
            question.with(|q| q.fixed.disk_iops = Some(between(random, 400.0, 2e4).round())),
            question.with(|q| q.fixed.follower_fetching = on),
            question.with(|q| q.fixed.tiering = on),
            question.with(|q| q.fixed.bucket_replication = on),
            question.with(|q| q.fixed.rack_aware_producers = Some(false)),
            question.with(|q| q.workload.objective_ms /= by),
        ];
        let before = bill(question);
        for (at, after) in changed.map(bill).into_iter().enumerate() {
            assert!(after >= before - 1e-6, "seed {seed}, change {at}: {before} fell to {after}");
        }
        // Followers delay acknowledgements and the high watermark, so producers and consumers send
        // fewer, larger requests. That can save more than a replica costs, above all the first time.
        let after = bill(question.with(|q| q.workload.mean.replicas += 1.0));
        let saved = if question.workload.mean.replicas == 1.0 { 0.1 } else { 0.04 };
        assert!(after >= before * (1.0 - saved), "seed {seed}: {before} fell to {after}");
    });
}

/// Each step of the objective allows a longer interval between the uploads for followers.
#[test]
fn looser_objective_never_raises_the_bill_of_replication_through_the_bucket() {
    for_all(|seed, question, _| {
        let question = question.with(|q| {
            (q.costs.software, q.workload.zones) = (Software::Weir, 3.0);
            (q.workload.mean.replicas, q.fixed.bucket_replication) = (3.0, Some(true));
        });
        let fastest_ms =
            question.with(|q| q.workload.objective_ms = 0.0).unreachable_objective_ms();
        let bills = [0.0, 100.0, 300.0, 600.0, 1200.0].map(|more_ms| {
            bill(question.with(|q| q.workload.objective_ms = fastest_ms.unwrap() + more_ms))
        });
        assert!(bills.is_sorted_by(|a, b| *b <= a + 1e-6), "seed {seed}: {bills:?}");
    });
}

#[test]
fn no_design_in_an_exhaustive_search_is_cheaper() {
    for_all(|seed, question, random| {
        let (lowest, workload) = (bill(question), question.workload);
        let replicas = workload.mean.replicas;
        let counts = (1..=30).map(|count| f64::from(count) * workload.zones);
        let has_transit =
            question.costs.software == Software::Weir && workload.zones.min(replicas) > 1.0;
        for brokers in counts.filter(|count| *count >= replicas && *count > workload.failures) {
            for bits in (0..16).filter(|bits| {
                (has_transit || bits & 4 == 0)
                    && (workload.suits_rack_aware_producers() || bits & 8 == 0)
            }) {
                let [follower_fetching, tiering, bucket_replication] =
                    [1, 2, 4].map(|bit| bits & bit > 0);
                let layout = Layout {
                    brokers,
                    replicas,
                    follower_fetching,
                    tiering,
                    bucket_replication,
                    rack_aware_producers: bits & 8 > 0,
                };
                for hardware in &question.offers.hardware {
                    let own = question.size(hardware, layout);
                    let mut near =
                        |value: f64| Some(value.ceil() + pick(random, &[-1.0, 0.0, 50.0]));
                    let other = question.with(|q| {
                        q.fixed.disk_gb =
                            near(own.disk.gb).filter(|gb| Some(*gb) >= hardware.volume.min_gb);
                        (q.fixed.disk_mb_per_s, q.fixed.disk_iops) =
                            (near(own.disk.mb_per_s), near(own.disk.iops));
                    });
                    for design in [other.size(hardware, layout), own] {
                        assert!(
                            !design.is_feasible() || design.per_month() >= lowest - 1e-6,
                            "seed {seed}: {lowest} {} {layout:?} {:?}",
                            design.per_month(),
                            design.disk
                        );
                    }
                }
            }
        }
    });
}

/// The oracle counts only the bytes of the records, and takes the limits from the catalog.
#[test]
fn every_resource_holds_at_the_peak_with_a_zone_lost() {
    for_all(|seed, question, _| {
        let Some(design) = question.best() else { return };
        let (workload, layout, instance) =
            (question.workload, design.layout, &design.hardware.instance);
        let zone = if workload.zones > 1.0 && workload.failures > 0.0 {
            layout.brokers / workload.zones
        } else {
            0.0
        };
        let left = layout.brokers - zone.max(workload.failures);
        let mean = workload.mean.records_per_s * workload.payload_bytes / 1e6;
        // The failed brokers are all in one zone, whose other brokers take their replicas.
        let in_zone = (layout.brokers / workload.zones - workload.failures).max(1.0);
        let peak = mean * workload.peak_factor;
        let held = (layout.replicas / workload.zones / in_zone).min(1.0);
        let kept_s = workload.retention_s.min(if layout.tiering { 3.0 * 3600.0 } else { f64::MAX });
        let gb = (mean * kept_s + (peak - mean) * kept_s.min(workload.peak_s)) * held / 1e3;
        let readers =
            workload.mean.fanout + layout.replicas - 1.0 + f64::from(u8::from(layout.tiering));
        let disk = peak * held + peak / left * workload.mean.fanout.min(1.0);
        let io_mb = design.hardware.volume.io_kib.unwrap_or(256.0) * 1024.0 / 1e6;
        for (name, used, limit) in [
            ("space", gb / 0.8, design.disk.gb.min(design.hardware.volume.max_gb)),
            ("in", peak * held / 0.6, instance.network_mb_per_s.unwrap()),
            ("out", peak * readers / left / 0.6, instance.network_mb_per_s.unwrap()),
            ("disk", disk / 0.6, design.disk.mb_per_s.min(instance.disk_mb_per_s.unwrap())),
            ("IOPS", disk / io_mb / 0.6, design.disk.iops.min(instance.disk_iops.unwrap())),
            ("CPU", design.need(Resource::Cpu).used / 0.6, instance.cores),
            ("memory", design.need(Resource::Memory).used, instance.memory_gb),
            ("latency", design.p99_ms, workload.objective_ms),
        ] {
            assert!(used <= limit + 1e-6, "seed {seed}: {name} needs {used} of {limit}");
        }
    });
}

#[test]
fn weir_reads_uploads_from_the_disk_only_if_its_waiting_records_exceed_a_share_of_the_memory() {
    for_all(|seed, question, _| {
        let Some(design) = question.with(|q| q.fixed.tiering = Some(true)).best() else { return };
        let (store, memory) = (question.workload.store, design.hardware.instance.memory_gb * 1e9);
        let waiting = design.mean.partitions * store.object_size + design.usage.traffic.bytes * 5.0;
        if design.software() == Software::Kafka {
            assert_eq!(design.upload_reads, 1.0, "seed {seed}");
        } else if waiting * design.shares.leader <= (memory / 3.0).min(17e9) {
            assert_eq!(design.upload_reads, 0.0, "seed {seed}");
        }
        assert!((0.0..=1.0).contains(&design.upload_reads), "seed {seed}");
    });
}

#[test]
fn the_winner_has_the_fewest_brokers_at_a_similar_price_and_each_leads_a_partition() {
    for_all(|seed, question, random| {
        let partitions = pick(random, &[None, Some(12.0), Some(50.0), Some(6000.0)]);
        let question = question.with(|q| q.workload.partitions = partitions);
        let Some(design) = question.best() else { return };
        let (most, brokers) = (bill(question) * SIMILAR_PRICE, design.layout.brokers);
        assert!(design.per_month() <= most && brokers <= design.mean.partitions, "seed {seed}");
        let held = design.mean.partitions * design.layout.replicas / brokers;
        assert!(held <= (250.0 * design.hardware.instance.cores).max(1000.0), "seed {seed}");
        for fewer in (1..brokers.min(30.0) as u32).map(f64::from) {
            let other = bill(question.with(|q| q.fixed.brokers = Some(fewer)));
            assert!(other > most, "seed {seed}: {fewer} brokers cost {other}, within {most}");
        }
    });
}

#[test]
fn settings_are_complete_and_each_reader_gets_only_names_that_it_knows() {
    let run = parsed("").run;
    for_all(|seed, question, _| {
        let Some(design) = question.best() else { return };
        let settings = design.settings(&run);
        let pairs = |wanted: &str| -> Vec<(String, String)> {
            let lines =
                settings.iter().filter(|(place, _)| *place == wanted).flat_map(|one| &one.1);
            lines
                .map(|line| line.split_once('=').unwrap())
                .map(|(a, b)| (a.into(), b.into()))
                .collect()
        };
        let has = |place, name: &str| pairs(place).iter().any(|pair| pair.0 == name);
        for java_only in ["max.request.size", "buffer.memory", "partitioner.rack.aware"] {
            assert!(!has("librdkafka producers", java_only), "seed {seed}: {java_only}");
        }
        assert_eq!(has("brokers", "offsets.topic.replication.factor"), design.layout.brokers < 3.0);
        if design.software() == Software::Kafka {
            let has_listener = has("brokers", "remote.log.metadata.manager.listener.name");
            return assert_eq!(has_listener, design.layout.tiering, "seed {seed}");
        }
        let node =
            "process.roles=broker node.id=1 controller.quorum.bootstrap.servers=127.0.0.1:9093";
        let node = node
            .split(' ')
            .filter_map(|one| one.split_once('='))
            .map(|(a, b)| (a.into(), b.into()));
        let own = pairs("brokers")
            .into_iter()
            .map(|(name, value)| (name, value.replace("BUCKET", "bucket")));
        let config = Config::from_pairs(node.chain(own));
        assert_eq!(config.map(|config| config.warnings), Ok(Vec::new()), "seed {seed}");
    });
}

#[test]
fn batch_size_counts_compressed_bytes_with_the_margin_of_the_java_producer() {
    let records = |flags: &str| {
        let args = parsed(flags);
        Workload::of(&args, Some(0.25)).mean.records_per_full_batch()
    };
    assert_eq!(records("--record-size 991"), 16.0);
    assert_eq!(records("--record-size 991 --compression-type zstd"), 59.0);
    assert_eq!(records("--record-size 20000 --compression-type zstd"), 1.0);
}
