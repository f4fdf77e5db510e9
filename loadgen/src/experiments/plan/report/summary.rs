//! The winning design, the designs that stand beside it, and the sentences that describe them.

use crate::experiments::plan::args::PlanArgs;
use crate::experiments::plan::design::{CPU, Design, Fixed, Question};
use crate::experiments::plan::evidence::{Evidence, RUNS};
use crate::experiments::plan::format::{duration, figure, quantity};
use crate::experiments::plan::search::STORE_LATENCY_MAX_S;
use crate::experiments::plan::settings::min_insync_replicas;
use crate::experiments::plan::usage::Software;
use crate::numbers::thousands;
use model::Compression;

/// Everything that the reports show.
pub(super) struct Plan<'p> {
    pub(super) args: &'p PlanArgs,
    pub(super) evidence: &'p Evidence,
    pub(super) design: Design<'p>,
    /// The cheapest design of the other software under the same rules.
    pub(super) peer: Option<Design<'p>>,
    /// The cheapest design if no variable were fixed.
    pub(super) unconstrained: Design<'p>,
    pub(super) alternatives: Vec<(String, Option<Design<'p>>)>,
}

impl Design<'_> {
    pub(super) fn hardware_text(&self) -> String {
        let (instance, volume) = (&self.hardware.instance.name, &self.hardware.volume.name);
        format!(
            "{} × {instance} with {} GB {volume}",
            figure(self.layout.brokers),
            figure(self.disk.gb)
        )
    }

    pub(super) fn features_text(&self) -> String {
        let features = [
            (self.layout.follower_fetching, ", follower fetching"),
            (self.layout.tiering, ", tiered storage"),
            (self.layout.bucket_replication, ", replication through the bucket"),
        ];
        features.into_iter().filter(|one| one.0).map(|one| one.1).collect()
    }

    pub(super) fn text(&self) -> String {
        self.hardware_text() + &self.features_text()
    }

    pub(super) fn price_text(&self) -> String {
        format!("{} {}", thousands(self.per_month()), self.question.offers.currency)
    }

    fn rate_text(&self) -> String {
        let rate = self.mean.records_per_s;
        let mb = rate * self.question.workload.payload_bytes / 1e6;
        format!("{} MB/s ({} records/s)", figure(mb), figure(rate))
    }
}

fn alternatives<'p>(design: &Design<'p>) -> Vec<(String, Option<Design<'p>>)> {
    let (workload, fewer) = (design.question.workload, design.layout.replicas.ceil() - 1.0);
    let mut all = Vec::new();
    let mut add = |applies: bool, name: &str, change: &dyn Fn(&mut Question<'p>)| {
        all.extend(applies.then(|| (name.to_owned(), design.question.with(change).cheapest())));
    };
    add(true, "without an object store", &|q| {
        (q.fixed.tiering, q.fixed.bucket_replication) = (Some(false), Some(false))
    });
    add(fewer >= 1.0, &format!("less durable: {}", quantity(fewer, "replica")), &|q| {
        (q.workload.mean.replicas, q.fixed.replicas) = (fewer, true);
    });
    let has_zones = workload.zones > 1.0;
    add(has_zones, "less durable: one zone", &|q| {
        (q.workload.zones, q.fixed.bucket_replication) = (1.0, None)
    });
    add(!has_zones && design.question.offers.cross_zone_gb > 0.0, "in three zones", &|q| {
        q.workload.zones = 3.0
    });
    let can_stay_local = has_zones && workload.mean.is_sticky && !workload.has_local_producers;
    add(can_stay_local, "rack-aware producers, without keys", &|q| {
        q.workload.has_local_producers = true
    });
    let relaxed = design.question.with(|q| q.workload.objective_ms = f64::MAX).cheapest();
    if let Some(slower) = relaxed.filter(|one| one.per_month() < design.per_month()) {
        all.push((format!("with --objective {}ms", slower.p99_ms.ceil()), Some(slower)));
    }
    all
}

impl<'p> Plan<'p> {
    pub(super) fn of(args: &'p PlanArgs, evidence: &'p Evidence, design: Design<'p>) -> Self {
        let peer =
            evidence.question(args, design.question.offers, design.software().other()).cheapest();
        let free = design.question.with(|q| q.fixed = Fixed::default()).cheapest();
        let free = free.filter(|one| one.per_month() < design.per_month());
        let mut alternatives = alternatives(&design);
        alternatives
            .extend(free.clone().map(|one| ("with no variable fixed".to_owned(), Some(one))));
        Self {
            args,
            evidence,
            peer,
            unconstrained: free.unwrap_or_else(|| design.clone()),
            design,
            alternatives,
        }
    }

    /// The recommended design, and then its peer.
    pub(super) fn both(&self) -> impl Iterator<Item = &Design<'p>> {
        [&self.design].into_iter().chain(&self.peer)
    }

    pub(super) fn title(&self) -> String {
        format!("Capacity plan for {}", self.design.software().name())
    }

    pub(super) fn workload(&self) -> String {
        let (design, workload) = (&self.design, &self.design.question.workload);
        let mut origin = String::new();
        if self.args.target_rate.records_per_s(1.0).is_range() || self.args.peak_factor.is_range() {
            origin += " at P90";
        }
        if self.args.growth_factor() > 1.0 {
            origin += &format!(" after {}", quantity(self.args.months, "month"));
        }
        format!(
            "{} on average{origin}, {} times that for {}, {} B records from {}, read fan-out {}, \
             retention {}, replication factor {}, {}, end-to-end p99 objective {}",
            design.rate_text(),
            figure(workload.peak_factor),
            duration(workload.peak_s),
            figure(workload.payload_bytes),
            quantity(design.mean.producers, "producer"),
            figure(design.mean.fanout),
            duration(workload.retention_s),
            figure(design.layout.replicas),
            quantity(workload.zones, "zone"),
            self.args.objective
        )
    }

    pub(super) fn recommendation(&self) -> String {
        let (design, instance) = (&self.design, &self.design.hardware.instance);
        format!(
            "Run {} ({}, {} GB of memory, {} MB/s and {} IOPS of disk each), {}{}. That costs {} a \
             month, at an estimated p99 of {} ms.",
            design.hardware_text(),
            quantity(instance.cores, "core"),
            figure(instance.memory_gb),
            figure(design.disk.mb_per_s),
            figure(design.disk.iops),
            quantity(design.mean.partitions, "partition"),
            design.features_text(),
            design.price_text(),
            thousands(design.p99_ms)
        )
    }

    fn limit(&self) -> String {
        let (design, need) = (&self.design, self.design.limit());
        let workload = &design.question.workload;
        format!(
            "The limiting resource is {}, at {:.0}% of what such a broker may use, at the peak with {} \
             down{}. CPU use could be {:.1} times higher.",
            need.resource,
            100.0 * need.used / need.ceiling,
            quantity(design.layout.brokers - workload.survivors(design.layout.brokers), "broker"),
            if workload.loses_a_zone() { ", which covers a lost zone" } else { "" },
            design.need(CPU).margin()
        )
    }

    pub(super) fn comparison(&self) -> String {
        let name = self.design.software().other().name();
        let Some(peer) = &self.peer else {
            return format!("No {name} design meets the same rules.");
        };
        let (weir, kafka) = if peer.software() == Software::Kafka {
            (&self.design, peer)
        } else {
            (peer, &self.design)
        };
        let excess = weir
            .bill()
            .into_iter()
            .zip(kafka.bill())
            .map(|(a, b)| (a.name, a.per_month().round() - b.per_month().round()));
        let excess: Vec<_> = excess.collect();
        let [less, more] = [(-1.0, '-'), (1.0, '+')].map(|(direction, sign)| {
            let parts = excess.iter().filter(|one| direction * one.1 >= 0.5);
            let parts: Vec<_> =
                parts.map(|(part, by)| format!("{part} ({sign}{})", thousands(by.abs()))).collect();
            if parts.is_empty() { "no part of the bill".to_owned() } else { parts.join(", ") }
        });
        format!(
            "{name} costs {}: {}. Weir costs less for {less}. Weir costs more for {more}. Weir fsyncs \
             before it acknowledges, and Kafka does not.",
            peer.price_text(),
            peer.text(),
        )
    }

    pub(super) fn confidence(&self, design: &Design<'_>) -> String {
        let name = design.software().name();
        match self.evidence.verdict(self.args, design) {
            Ok(found) => format!(
                "The {name} design is validated by {RUNS} runs at {}% of a broker's peak{}.{}",
                figure((found.fraction * 1e4).round() / 100.0),
                if found.load.is_tiered == design.layout.tiering {
                    ""
                } else {
                    ", without its tiering plug-in"
                },
                match found.missed.len() as f64 {
                    0.0 => String::new(),
                    count => format!(
                        " On the measured cluster, {} missed the rate or the objective.",
                        quantity(count, "other run")
                    ),
                }
            ),
            Err((why, _)) => format!("The {name} design is NOT VALIDATED: {why}."),
        }
    }

    fn capacity(&self) -> Option<String> {
        let brokers = f64::from(self.args.cluster_brokers?);
        let cluster = format!("A cluster of {}", quantity(brokers, "such broker"));
        Some(match self.design.at_capacity(brokers) {
            Some(full) => format!(
                "{cluster} carries {} on average, limited by {}.",
                full.rate_text(),
                full.limit().resource
            ),
            None => {
                format!("{cluster} is too small for the replicas, zones, failures or partitions.")
            }
        })
    }

    fn missed_objective(&self) -> Option<String> {
        let slow = self.both().find(|one| one.p99_ms > self.args.objective_ms() + 1e-9)?;
        Some(format!(
            "By the estimate, NO {} DESIGN MEETS THE OBJECTIVE: the limit is the latency of the \
             linger ({} ms), the brokers, their disks and the zones. This design is for the nearest \
             feasible input, --objective {}ms. Use --validate on your own hardware to measure it.",
            slow.software().name().to_uppercase(),
            figure(slow.mean.linger_s * 1e3),
            slow.p99_ms.ceil()
        ))
    }

    /// Spare brokers replace capacity, but not the replicas that were on the failed ones.
    fn availability(&self) -> Option<String> {
        let (workload, replicas) =
            (&self.design.question.workload, self.design.layout.replicas.floor());
        let in_zone =
            if workload.loses_a_zone() { (replicas / workload.zones).ceil() } else { 0.0 };
        let (lost, min_isr) =
            (in_zone.max(workload.failures), min_insync_replicas(&self.args.run, replicas));
        let cause = if lost > workload.failures {
            "a lost zone".to_owned()
        } else {
            quantity(lost, "failed broker")
        };
        let effect = match replicas - lost {
            left if left >= min_isr => return None,
            left if left > 0.0 => format!("stop acks=all writes at min.insync.replicas={min_isr}"),
            _ => "take partitions offline, and lose their records".to_owned(),
        };
        Some(format!(
            "With replication factor {replicas}, {cause} can {effect}. Use --replicas {}.",
            lost + min_isr
        ))
    }

    fn input_warnings(&self) -> Vec<String> {
        let (args, brokers) = (self.args, self.design.layout.brokers);
        let all = [
            (
                args.run.compression_type == Compression::None && args.run.compressibility > 0.0,
                "--compressibility has no effect without --compression-type.",
            ),
            (
                args.zones == 2,
                "The controller quorum needs a third zone to survive the loss of one.",
            ),
            (
                args.instances.is_some() && args.price_core_hour.is_some(),
                "The types of --instances keep their prices. --price-core-hour prices only the type custom.",
            ),
            (
                args.store.store_latency > STORE_LATENCY_MAX_S,
                "Brokers do not replicate through a store that takes more than 800 ms.",
            ),
            (
                args.store.segment_size < 1_048_576.0,
                "Kafka requires a segment.bytes of at least 1 MiB. Check --segment-size.",
            ),
            (
                brokers <= 2.0 * f64::from(args.failures),
                "These brokers alone cannot keep a controller quorum after the failures. Add dedicated controllers.",
            ),
        ];
        let own = all.into_iter().filter(|one| one.0).map(|one| one.1.to_owned());
        own.chain(args.notes.iter().cloned()).collect()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let Self { args, evidence, design, .. } = self;
        let Question { workload, costs, offers, .. } = &design.question;
        let (hardware, measured) = (design.hardware, &evidence.measured);
        let mut all: Vec<String> = self
            .missed_objective()
            .into_iter()
            .chain(self.availability())
            .chain(offers.warnings.clone())
            .chain(self.input_warnings())
            .collect();
        let mut warn = |applies: bool, text: &str| all.extend(applies.then(|| text.to_owned()));
        let needed =
            workload.partitions_min(costs.partition_bytes_per_s).max(design.layout.brokers);
        warn(
            design.mean.partitions < needed,
            &format!(
                "The given partition count is too low: the peak, the consumers and the brokers need {}.",
                figure(needed)
            ),
        );
        warn(
            design.layout.replicas > workload.mean.replicas,
            "More replicas than --replicas cost less here, because they save traffic. Use --exact-replicas to prevent this.",
        );
        warn(
            workload.zones == 1.0 && design.layout.replicas > 1.0,
            "All brokers are in one zone, so the cluster does not survive its loss. See --zones.",
        );
        warn(
            [&hardware.instance.source, &hardware.volume.source]
                .iter()
                .any(|source| source.starts_with("assumed;")),
            "No type in the catalog has the given size, so the design has an assumed price in USD. Set --price-core-hour and --price-disk-gb-month.",
        );
        warn(
            hardware.instance.name == "custom"
                && args.node_disk_rate.or(args.node_network).is_some(),
            "Make sure that --node-network or --node-disk-rate is not a burst rate.",
        );
        warn(
            args.run.compression_type != Compression::None && workload.mean.compressed > 0.99,
            "The plan assumes that records do not shrink. Set --compressibility, or --payload with --validate.",
        );
        warn(
            design.layout.bucket_replication,
            "Replication through the bucket needs the plan's producer settings. Idempotent librdkafka producers with many partitions can wait much longer than estimated.",
        );
        warn(
            !measured.steps.is_empty()
                && measured.steps.iter().all(|step| step.rate <= measured.knee),
            "The cluster met the objective at the highest measured rate, so its limit is unknown. --max-rate also caps scaling and usl in plan.json.",
        );
        warn(
            measured.cluster.is_cold,
            "The brokers' CPU time per record was not level after the warm-up. Raise --warmup-runs.",
        );
        warn(
            !measured.runs.is_empty() && !evidence.has_surveyed_clients(args),
            "The stored measurements had other producer settings, so they do not refine this plan.",
        );
        all.extend(
            measured
                .production_warnings
                .iter()
                .map(|text| format!("Prometheus may have returned partial data: {text}")),
        );
        all
    }

    /// The labeled sentences of the first screen.
    pub(super) fn lines(&self) -> Vec<(&'static str, String)> {
        let confidence: Vec<String> = self.both().map(|one| self.confidence(one)).collect();
        let mut lines = vec![
            ("Workload", self.workload() + "."),
            ("Design", self.recommendation()),
            ("Limit", self.limit()),
            ("Comparison", self.comparison()),
            ("Validation", confidence.join(" ")),
        ];
        lines.extend(self.capacity().map(|text| ("Capacity", text)));
        lines.extend(self.warnings().into_iter().map(|text| ("Warning", text)));
        lines
    }
}
