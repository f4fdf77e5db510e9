//! What a plan says about the topics of a scenario.

use super::choices::Plan;
use super::section::Section;
use crate::experiments::plan::classes::Topic;
use crate::experiments::plan::classes::{ByteRates, Class};
use crate::experiments::plan::format::figure;
use serde::Serialize;

/// A warning names at most this number of topics.
const NAMED_MAX: usize = 5;

/// One topic in the recommended design.
#[derive(Serialize)]
pub(super) struct PlannedTopic<'p> {
    name: &'p str,
    records_per_s: f64,
    mb_per_s: f64,
    groups: f64,
    retention: String,
    recorded_partitions: f64,
    partitions: f64,
    /// The size of one replica on the disks, and the size in the object store.
    disk_gb: f64,
    store_gb: f64,
}

impl Plan<'_> {
    fn topics(&self) -> impl Iterator<Item = (&Topic, &Class)> {
        self.args.topics.iter().zip(self.design.question.classes)
    }

    pub(super) fn planned_topics(&self) -> Vec<PlannedTopic<'_>> {
        let (design, question) = (&self.design, &self.design.question);
        let rates = ByteRates { mean: design.mean_traffic.bytes, peak: design.usage.traffic.bytes };
        let planned = self.topics().map(|(topic, class)| PlannedTopic {
            name: &topic.name,
            records_per_s: class.records_per_s,
            mb_per_s: rates.mean * class.byte_share / 1e6,
            groups: topic.load.fanout,
            retention: class.retention.text(question.workload.retention_s),
            recorded_partitions: topic.load.partitions,
            partitions: (design.mean.partitions * class.partition_share).round().max(1.0),
            disk_gb: question.class_disk_bytes(class, &design.mean, rates) / 1e9,
            store_gb: question.class_store_bytes(class, &design.mean, rates.mean) / 1e9,
        });
        planned.collect()
    }

    /// The table of the topics, the busiest first.
    pub(super) fn topic_table(&self) -> Option<Section> {
        let mut topics = self.planned_topics();
        topics.sort_by(|a, b| b.mb_per_s.total_cmp(&a.mb_per_s));
        let row = |one: &PlannedTopic<'_>| {
            let [rate, mb, groups, disk, store] =
                [one.records_per_s, one.mb_per_s, one.groups, one.disk_gb, one.store_gb]
                    .map(figure);
            let partitions = match one.partitions == one.recorded_partitions {
                true => figure(one.partitions),
                false => {
                    format!("{} (now {})", figure(one.partitions), figure(one.recorded_partitions))
                }
            };
            vec![
                one.name.to_owned(),
                rate,
                mb,
                groups,
                partitions,
                disk,
                store,
                one.retention.clone(),
            ]
        };
        let head = [
            "topic",
            "records/s",
            "MB/s",
            "groups",
            "partitions",
            "disk GB",
            "store GB",
            "retention",
        ];
        let lead = "Bytes count after compression, and the disk is that of one replica. Each topic keeps its own retention, and compacted topics are not tiered.";
        (!topics.is_empty())
            .then(|| Section::new("Topics", lead, &head, topics.iter().map(row).collect()))
    }

    /// Names the topics whose skew would overload one partition or its consumer, if it stayed.
    pub(super) fn hot_partitions(&self) -> Option<String> {
        let (design, question) = (&self.design, &self.design.question);
        let is_hot = |(topic, class): &(&Topic, &Class)| {
            let times = question.workload.peak_factor.max(topic.peak_factor) * topic.busiest_share;
            let records = class.records_per_s * times;
            let bytes = design.mean_traffic.bytes * class.byte_share * times;
            topic.busiest_share * topic.load.partitions > 1.5
                && (records * topic.delay_s > 1.0 || bytes > question.costs.partition_bytes_per_s)
        };
        let names =
            Vec::from_iter(self.topics().filter(is_hot).map(|(topic, _)| topic.name.as_str()));
        let more = if names.len() > NAMED_MAX { " and others" } else { "" };
        (!names.is_empty()).then(|| {
            format!(
                "The plan assumes an even spread, but with its recorded share the busiest partition of {}{more} would \
                 exceed 10 MB/s or its consumer's speed. Spread those keys.",
                names[..names.len().min(NAMED_MAX)].join(", ")
            )
        })
    }
}
