//! The sentences of a plan's first screen.

use super::choices::{Assumption, Plan};
use crate::experiments::plan::conditions::Software;
use crate::experiments::plan::design::Design;
use crate::experiments::plan::format::{duration, figure, quantity};
use crate::experiments::plan::resource::Resource;
use crate::numbers::thousands;

impl Design<'_> {
    pub(super) fn hardware_text(&self) -> String {
        let (instance, volume) = (&self.hardware.instance.name, &self.hardware.volume.name);
        if self.question.offers.is_express() {
            return format!("{} × {instance}", figure(self.layout.brokers));
        }
        format!(
            "{} × {instance} with {} GB {volume}",
            figure(self.layout.brokers),
            figure(self.disk.gb)
        )
    }

    pub(super) fn features_text(&self) -> String {
        let features = [
            (self.layout.follower_fetching, ", follower fetching"),
            (self.layout.rack_aware_producers, ", rack-aware producers"),
            (self.layout.tiering && !self.question.offers.is_express(), ", tiered storage"),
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

impl Assumption<'_> {
    fn text(&self) -> String {
        let other = |(name, design): &(String, Option<Design<'_>>)| {
            format!(
                "{name}: {}",
                design.as_ref().map_or("no design".to_owned(), Design::price_text)
            )
        };
        format!(
            "{} ({}).",
            self.assumed,
            self.otherwise.iter().map(other).collect::<Vec<_>>().join("; ")
        )
    }
}

impl Plan<'_> {
    pub(super) fn title(&self) -> String {
        format!("Capacity plan for {}", self.design.software().name())
    }

    pub(super) fn workload(&self) -> String {
        let (design, workload) = (&self.design, &self.design.question.workload);
        let mut origin = String::new();
        if self.args.target_rate.records_per_s(1.0).is_range() || self.args.peak_factor.is_range() {
            origin += " at P90";
        }
        if self.args.scale != 1.0 {
            origin += &format!(" at scale {}", figure(self.args.scale));
        }
        if self.args.growth_factor() > 1.0 {
            origin += &format!(" after {}", quantity(self.args.months, "month"));
        }
        let peak = match [workload.peaks().bytes, workload.peaks().records].map(figure) {
            [bytes, records] if bytes == records => format!("{bytes} times that"),
            [bytes, records] => format!("{bytes} times the bytes and {records} times the records"),
        };
        format!(
            "{} on average{origin}, {peak} for {}, {} B records from {}, read fan-out {}, \
             {}, replication factor {}, {}, end-to-end p99 objective {}",
            design.rate_text(),
            duration(workload.peak_s),
            figure(workload.payload_bytes),
            quantity(design.mean.producers, "producer"),
            figure(design.mean.fanout),
            match self.args.topics.len() {
                0 => format!("retention {}", duration(workload.retention_s)),
                1 => "1 topic with its own retention".to_owned(),
                count => format!("{} with their own retention", quantity(count as f64, "topic")),
            },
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

    /// Names the limiting resource with the margin that the table of margins has for it.
    fn limit(&self) -> String {
        let (design, need) = (&self.design, self.design.limit());
        let workload = &design.question.workload;
        let mut text = format!(
            "The limiting resource is {}, with a margin of {:.1}× at the peak with {} down{}.",
            need.resource.name(),
            need.margin(),
            quantity(design.layout.brokers - workload.survivors(design.layout.brokers), "broker"),
            if workload.loses_a_zone() { ", which covers a lost zone" } else { "" },
        );
        let best = need.ceiling / need.used;
        if best >= need.margin() + 0.1 {
            text += &format!(" The best disk for such a broker would raise that to {best:.1}×.");
        }
        if design.needs.iter().any(|other| other.margin() < need.margin() - 0.01) {
            text += " Resources with a lower margin are sized to fit, and can grow.";
        }
        text + &format!(
            " CPU use could be {:.1} times higher.",
            design.need(Resource::Cpu).margin()
        )
    }

    pub(super) fn comparison(&self) -> String {
        let name = self.design.software().other().name();
        let Some(peer) = &self.peer else {
            return format!("No {name} design meets the same rules.{}", self.msk_text());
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
        let [less, more] =
            [(-1.0, '-', "less"), (1.0, '+', "more")].map(|(direction, sign, word)| {
                let parts = excess.iter().filter(|one| direction * one.1 >= 0.5);
                let parts: Vec<_> = parts
                    .map(|(part, by)| format!("{part} ({sign}{})", thousands(by.abs())))
                    .collect();
                let sentence = format!(" Weir costs {word} for {}.", parts.join(", "));
                if parts.is_empty() { String::new() } else { sentence }
            });
        let durability = match self.design.mean.acks {
            -1 => " Weir fsyncs before it acknowledges, and Kafka does not.",
            _ => "",
        };
        format!(
            "{name} costs {}: {}.{less}{more}{durability}{}",
            peer.price_text(),
            peer.text(),
            self.msk_text()
        )
    }

    fn msk_text(&self) -> String {
        let Some(msk) = &self.msk else {
            return match self.questions.iter().any(|one| one.offers.is_msk()) {
                true => " No design on Amazon MSK meets the same rules.".to_owned(),
                false => " Amazon MSK does not charge for replication, but its prices are in USD."
                    .to_owned(),
            };
        };
        let express = self.msk_express.as_ref().map(|one| {
            format!(" Its Express brokers cost {}: {}.", one.price_text(), one.hardware_text())
        });
        let zones = msk.question.workload.zones;
        let mut place = match zones == self.design.question.workload.zones {
            true => String::new(),
            false => format!(" in {zones} zones, as it requires"),
        };
        if msk.layout.replicas != self.design.layout.replicas {
            place += &format!(" with {}", quantity(msk.layout.replicas, "replica"));
        }
        format!(
            " Amazon MSK, which does not charge for replication, costs {}{place}: {}.{}",
            msk.price_text(),
            msk.text(),
            express.unwrap_or_default()
        )
    }

    /// States what the runs prove about a design, and names each run that missed.
    pub(super) fn confidence(&self, design: &Design<'_>) -> String {
        let sentence = self.evidence.standing(self.args, design).sentence;
        let found = self.evidence.validation.get(&design.software());
        let missed: Vec<_> =
            found.iter().flat_map(|one| &one.missed).map(ToString::to_string).collect();
        if missed.is_empty() {
            return sentence;
        }
        format!(
            "{sentence} {} missed: {}.",
            quantity(missed.len() as f64, "run"),
            missed.join(", ")
        )
    }

    fn capacity(&self) -> Option<String> {
        let brokers = f64::from(self.args.cluster_brokers?);
        let cluster = format!("A cluster of {}", quantity(brokers, "such broker"));
        Some(match self.design.at_capacity(brokers) {
            Some(full) => format!(
                "{cluster} carries {} on average, limited by {}.",
                full.rate_text(),
                full.limit().resource.name()
            ),
            None => {
                format!("{cluster} is too small for the replicas, zones, failures or partitions.")
            }
        })
    }

    /// The labeled sentences of the first screen.
    pub(super) fn lines(&self) -> Vec<(&'static str, String)> {
        let confidence: Vec<String> = self.both().map(|one| self.confidence(one)).collect();
        let mut lines = vec![
            ("Cost", self.cost()),
            ("Workload", self.workload() + "."),
            ("Design", self.recommendation()),
            (
                "Assumptions",
                self.assumptions.iter().map(Assumption::text).collect::<Vec<_>>().join(" "),
            ),
            ("Limit", self.limit()),
            ("Comparison", self.comparison()),
            ("Validation", confidence.join(" ")),
        ];
        lines.extend(self.capacity().map(|text| ("Capacity", text)));
        lines.extend(self.warnings().into_iter().map(|text| ("Warning", text)));
        lines
    }
}
