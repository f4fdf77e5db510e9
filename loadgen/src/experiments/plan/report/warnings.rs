//! The warnings of a plan.

use super::choices::Plan;
use crate::experiments::plan::conditions::Software;
use crate::experiments::plan::design::{Design, Question, usual_replicas_max};
use crate::experiments::plan::format::{figure, quantity};
use crate::experiments::plan::msk::BROKERS_QUOTA;
use crate::experiments::plan::resource::Resource;
use crate::experiments::plan::search::STORE_LATENCY_MAX_S;
use crate::experiments::plan::settings::min_insync_replicas;
use crate::experiments::plan::tested::untested_inputs;
use crate::numbers::thousands;
use crate::options::args::Partitioner;
use model::Compression;

impl Plan<'_> {
    fn missed_objective(&self) -> Option<String> {
        let slow = self.both().find(|one| one.p99_ms > self.args.objective_ms() + 1e-9)?;
        Some(format!(
            "By the estimate, NO {} DESIGN MEETS THE OBJECTIVE: the limit is the latency of the \
             linger ({} ms), the brokers, their disks and the zones. This design is for the nearest \
             feasible input, --objective {}ms. Use --validate on your own hardware to measure it.",
            slow.software().name().to_uppercase(),
            figure(slow.mean.linger_s * 1e3),
            slow.lowest_objective_ms()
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
                args.run.rack_aware_partitioner && !args.run.partitioner().is_sticky(),
                "--rack-aware-partitioner saves no traffic here, because it applies only to records without keys.",
            ),
            (
                args.run.partitioner() == Partitioner::Murmur2
                    && !args.run.key.spreads_over(self.design.mean.partitions),
                "The keys of --key can load some partitions much more than others, but the plan assumes an even spread.",
            ),
            (
                args.node_cores.or(args.node_memory).is_some()
                    && args.instances.is_none()
                    && args.instance_type.is_none()
                    && self.design.hardware.instance.name != "custom",
                "The --node options select a cloud type of that size, with its limits. For your own servers, add --instance-type custom.",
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
                !(1_048_576.0..=f64::from(i32::MAX)).contains(&args.store.segment_size),
                "Kafka requires a segment.bytes of at least 1 MiB, and both brokers one below 2 GiB. Check --segment-size.",
            ),
            (
                !(1024.0..=1_073_741_824.0).contains(&args.store.object_size),
                "Weir requires a weir.remote.object.bytes from 1 KiB to 1 GiB. Check --object-size.",
            ),
            (
                self.design.layout.rack_aware_producers
                    && args.zones > 1
                    && !self.design.question.workload.suits_rack_aware_producers(),
                "The producers or partitions do not divide evenly among the zones, so rack-aware producers load some brokers more than planned.",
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
        let Self { args, design, .. } = self;
        let Question { workload, offers, .. } = &design.question;
        let hardware = design.hardware;
        let mut all: Vec<String> = self
            .missed_objective()
            .into_iter()
            .chain(self.availability())
            .chain(offers.warnings.clone())
            .chain(self.input_warnings())
            .chain(
                [
                    self.too_few_partitions(),
                    self.hot_partitions(),
                    self.msk_quota(),
                    self.unstated_limits(),
                    self.crowded_brokers(),
                    self.untested(),
                    self.unverified_platform(),
                ]
                .into_iter()
                .flatten(),
            )
            .collect();
        let mut warn = |applies: bool, text: &str| all.extend(applies.then(|| text.to_owned()));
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
        all.extend(self.measurement_warnings());
        all
    }

    fn measurement_warnings(&self) -> Vec<String> {
        let (Self { args, evidence, .. }, mut all) = (self, Vec::new());
        let measured = &evidence.measured;
        let mut warn = |applies: bool, text: &str| all.extend(applies.then(|| text.to_owned()));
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

    fn too_few_partitions(&self) -> Option<String> {
        let Question { workload, costs, .. } = &self.design.question;
        let (partitions, brokers) = (self.design.mean.partitions, self.design.layout.brokers);
        let needed = workload.partitions_min(costs.partition_bytes_per_s).max(brokers);
        let idle = (brokers > partitions).then(|| {
            format!(" {} would lead no partition.", quantity(brokers - partitions, "broker"))
        });
        (partitions < needed).then(|| {
            format!(
                "The given partition count is too low: the peak, the consumers and the brokers need {}.{}",
                figure(needed),
                idle.unwrap_or_default()
            )
        })
    }

    fn msk_quota(&self) -> Option<String> {
        let is_large =
            |one: &&Design<'_>| one.question.offers.is_msk() && one.layout.brokers > BROKERS_QUOTA;
        let design = self.all().find(is_large)?;
        Some(format!(
            "{} needs {} brokers, so AWS must raise its quota of {BROKERS_QUOTA} per cluster.",
            design.name(),
            figure(design.layout.brokers)
        ))
    }

    fn untested(&self) -> Option<String> {
        let inputs = untested_inputs(&self.design.peak, self.design.peak_payload_bytes());
        (!inputs.is_empty()).then(|| {
            format!(
                "The model was not tested with these inputs, which only --validate checks: {}.",
                inputs.join("; ")
            )
        })
    }

    fn unverified_platform(&self) -> Option<String> {
        let weir = self.design_of(Software::Weir)?;
        let instance = &weir.hardware.instance;
        let arm64 = instance.is_arm64().then(|| {
            let x86 = weir.question.best_on(|one| !one.instance.is_arm64());
            let price = x86.map(|one| format!("; x86-64 types cost {}", one.price_text()));
            format!("on arm64 hardware ({}{})", instance.name, price.unwrap_or_default())
        });
        let store = (weir.layout.tiering || weir.layout.bucket_replication)
            .then(|| "with a cloud object store such as Amazon S3".to_owned());
        let all: Vec<String> = arm64.into_iter().chain(store).collect();
        (!all.is_empty())
            .then(|| format!("Weir is unverified {}. Test it first.", all.join(", and ")))
    }

    /// Names the limits that neither the user nor the catalog has stated.
    fn unstated_limits(&self) -> Option<String> {
        let (design, instance) = (&self.design, &self.design.hardware.instance);
        let network =
            design.need(Resource::NetworkIn).used.max(design.need(Resource::NetworkOut).used);
        let (limits, busy) = (design.hardware.limits, design.question.workload.headroom);
        let all = [
            (
                instance.disk_mb_per_s,
                design.need(Resource::DiskReadsAndWrites).used,
                limits.disk_mb,
                "MB/s of disk (--node-disk-rate)",
            ),
            (
                instance.disk_iops,
                design.need(Resource::DiskIops).used,
                limits.iops,
                "IOPS (--node-disk-iops)",
            ),
            (
                instance.network_mb_per_s,
                network,
                limits.network_mb,
                "MB/s of network (--node-network)",
            ),
        ];
        let unstated =
            all.into_iter().filter(|one| one.0.is_none()).map(|(_, used, limit, unit)| {
                format!(
                    "{} {unit}",
                    thousands(if limit.is_finite() { limit } else { (used / busy).ceil() })
                )
            });
        let unstated = unstated.collect::<Vec<_>>().join(", ");
        (!unstated.is_empty()).then(|| {
            format!(
                "The plan assumes that each {} server sustains {unstated}. Set your own rates.",
                instance.name
            )
        })
    }

    fn crowded_brokers(&self) -> Option<String> {
        let (design, instance) = (&self.design, &self.design.hardware.instance);
        let (held, usual) =
            (design.need(Resource::Replicas).used, usual_replicas_max(instance.cores));
        (held > usual + 1e-9 && self.args.node_partitions.is_none()).then(|| {
            format!(
                "A broker holds up to {} replicas, and should hold at most {} with {}. Use more or larger brokers.",
                figure(held),
                figure(usual),
                quantity(instance.cores, "core")
            )
        })
    }
}
