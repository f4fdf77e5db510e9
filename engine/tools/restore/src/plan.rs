//! Decides the catalog and the first leader epoch of a restored broker. It does no I/O.

use crate::pinning::{defaults_of, pin};
use crate::report::{Loss, RestoreReport};
use crate::share_groups::share_groups;
use crate::survey::Survey;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::offline::first_producer_id;
use metadata::alterations::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC, setting_of};
use metadata::effective_config::SettingValues;
use metadata::standalone::StoredRecords;
use metadata::topic_settings::TIERED;
use model::{LeaderEpoch, Topic, TopicId};
use remote_storage::snapshot_format::{ClusterEntry, MetadataEntry};
use remote_storage::topics::Snapshot;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage::directory::catalog::Catalog;
use wire::metadata_records::MetadataRecord;

/// The source cluster may have had elections or restarts that the bucket does not show, and its
/// clients ignore a leader with a lower epoch than they have seen. A restore skips this many
/// epochs.
const SKIPPED_EPOCHS: i64 = 1000;
/// The highest leader epoch that a restore may use. A standalone broker's producer ids start at its
/// leader epoch times 2^40, and must fit 63 bits.
const EPOCH_MAX: i64 = 1 << 22;
/// A restore ignores producer ids that imply this leader epoch (the id divided by 2^40) or a higher
/// one. No broker has issued them, but a client can put any producer id into a batch.
const ISSUED_EPOCH_MAX: i64 = 1 << 18;

/// The metadata of the restored broker.
pub(super) struct Plan {
    pub(super) catalog: Catalog,
    pub(super) tiered: BTreeSet<TopicId>,
    /// The leader epoch in which the restore writes. The restored broker starts in the next epoch.
    pub(super) epoch: LeaderEpoch,
}

impl Plan {
    /// Plans the metadata of a restored broker that has the `configured` settings, and adds the
    /// decisions to the report.
    pub(super) fn of(
        survey: &Survey,
        configured: &SettingValues,
        report: &mut RestoreReport,
    ) -> Result<Self, String> {
        let mut plan =
            Self { catalog: Catalog::default(), tiered: BTreeSet::new(), epoch: epoch_of(survey)? };
        let mut dropped = Vec::new();
        plan.add_topics(survey, configured, report);
        plan.catalog.topics.extend(survey.offsets_topic.clone());
        plan.catalog.topics.extend(survey.share_states_topic.clone());
        for Topic { name, settings, .. } in &mut plan.catalog.topics {
            // The throttles of a reassignment name brokers that no longer exist.
            settings.retain(|setting, _| !setting.ends_with(".replication.throttled.replicas"));
            keep_valid(RESOURCE_TOPIC, &format!("topic {name}"), settings, &mut dropped);
        }
        let mut stored = StoredRecords::default();
        for entry in &survey.entries {
            match entry {
                MetadataEntry::Group { id, settings } => {
                    let settings =
                        plan.catalog.groups.entry(id.clone()).or_insert(settings.clone());
                    keep_valid(RESOURCE_GROUP, &format!("group {id}"), settings, &mut dropped);
                }
                MetadataEntry::Record(text) => {
                    let record = STANDARD.decode(text).ok();
                    let record = record.and_then(|bytes| MetadataRecord::decode(&bytes).ok());
                    let unknown = "the metadata snapshot has a record that this release cannot \
                                   read; use the release that wrote it";
                    Arc::make_mut(&mut stored.security).apply(&record.ok_or(unknown)?)?;
                }
                MetadataEntry::Cluster(_) | MetadataEntry::Topic(_) => {}
            }
        }
        plan.restart_share_groups(survey, report);
        let mut defaults = survey.cluster.dynamic_defaults.clone();
        keep_valid(RESOURCE_BROKER, "all brokers", &mut defaults, &mut dropped);
        stored.on_brokers.insert(String::new(), defaults);
        plan.catalog.secured = Arc::new(stored.encode());
        report.acls = stored.security.acls.iter().count();
        report.quotas = stored.security.quotas.entries().count();
        report.scram_credentials = stored.security.credentials().count();
        report.topics = survey.topics.len();
        report.leader_epoch = plan.epoch.0 + 1;
        report.first_producer_id = first_producer_id(LeaderEpoch(report.leader_epoch));
        let message = "This release does not accept these settings.";
        report.not_restored.extend(Loss::of("settings", message, dropped));
        let message = "The source broker's configuration had other topic defaults. Add these \
                       settings to keep them for new topics.";
        let differing = differing_defaults(&survey.cluster, configured);
        report.changed.extend(Loss::of("static_defaults", message, differing));
        Ok(plan)
    }

    /// Has the share groups without saved start offsets begin at the first record, because their
    /// default would skip their backlog.
    fn restart_share_groups(&mut self, survey: &Survey, report: &mut RestoreReport) {
        let mut names = Vec::new();
        for (_, snapshot) in &survey.offsets {
            let Snapshot::Intact(_, entries) = snapshot else { continue };
            for (name, offsets) in share_groups(entries) {
                if offsets.is_empty() || survey.share_states_topic.is_none() {
                    let settings = self.catalog.groups.entry(name.to_owned()).or_default();
                    settings.insert("share.auto.offset.reset".to_owned(), "earliest".to_owned());
                    names.push(name.to_owned());
                }
            }
        }
        let message = "The bucket has no start offsets of these share groups, so they now have \
                       share.auto.offset.reset=earliest, and get every record again.";
        report.not_restored.extend(Loss::of("share_groups", message, names));
    }

    fn add_topics(
        &mut self,
        survey: &Survey,
        configured: &SettingValues,
        report: &mut RestoreReport,
    ) {
        let [before, after] = [&survey.cluster.static_defaults, configured]
            .map(|defaults| defaults_of(defaults, &survey.cluster));
        let (mut adjusted, mut pinned) = (Vec::new(), Vec::new());
        for surveyed in &survey.topics {
            let (mut topic, mut is_tiered) = (surveyed.topic.clone(), surveyed.is_tiered);
            let first = topic.ids().next().expect("the survey has checked the partition count");
            let extents = survey.extents.range(first..);
            for (id, extent) in extents.take_while(|(id, _)| id.topic_id == first.topic_id) {
                is_tiered |= extent.has_objects;
                topic.partitions = topic.partitions.max(id.partition.0 + 1);
            }
            if (is_tiered, topic.partitions) != (surveyed.is_tiered, surveyed.topic.partitions) {
                adjusted.push(topic.name.to_string());
            }
            if is_tiered {
                self.tiered.insert(topic.id);
                topic.settings.insert(TIERED.to_owned(), "true".to_owned());
            }
            let values = pin(&mut topic.settings, &before, &after);
            pinned.extend(values.iter().map(|value| format!("{}: {value}", topic.name)));
            self.catalog.topics.push(topic);
        }
        let message = "These topics were tiered or got more partitions after the snapshot, and \
                       are restored as the bucket shows them.";
        report.changed.extend(Loss::of("topics_newer_than_snapshot", message, adjusted));
        let message = "These values were defaults of the source broker. They are now set on the \
                       topics, so that this broker's defaults do not replace them.";
        report.changed.extend(Loss::of("pinned_settings", message, pinned));
    }
}

/// Chooses the leader epoch of the restore. It is above every leader epoch in the bucket, and the
/// producer ids that a standalone broker derives from it are above every issued producer id.
fn epoch_of(survey: &Survey) -> Result<LeaderEpoch, String> {
    let of_producer_id = |id: i64| id / first_producer_id(LeaderEpoch(1));
    let extents = survey.extents.values();
    let producers = extents.clone().flat_map(|extent| &extent.producer_ids);
    let producers = producers.map(|id| of_producer_id(*id)).filter(|at| *at < ISSUED_EPOCH_MAX);
    let leaders = extents.map(|extent| extent.leader_epoch).chain([survey.cluster.leader_epoch]);
    let mark = of_producer_id(survey.cluster.producer_id_mark).max(0);
    let highest = leaders.map(i64::from).chain(producers).fold(mark, i64::max);
    if highest + SKIPPED_EPOCHS > EPOCH_MAX {
        return Err(format!(
            "the bucket has leader epoch {highest}, and a standalone broker cannot lead in an \
             epoch above {EPOCH_MAX}; restore without that topic by --skip-topic"
        ));
    }
    Ok(LeaderEpoch((highest + SKIPPED_EPOCHS) as i32))
}

/// Removes the settings that a broker would refuse, and adds their names to `dropped`.
fn keep_valid(resource: i8, owner: &str, settings: &mut SettingValues, dropped: &mut Vec<String>) {
    settings.retain(|name, value| {
        match setting_of(resource, name).and_then(|setting| setting.kind.read(value)) {
            Ok(read) => *value = read,
            Err(_) => {
                dropped.push(format!("{owner}: {name}"));
                return false;
            }
        }
        true
    });
}

fn differing_defaults(cluster: &ClusterEntry, configured: &SettingValues) -> Vec<String> {
    let is_in_force = |name: &String| !cluster.dynamic_defaults.contains_key(name);
    let differing = cluster.static_defaults.iter();
    let differing = differing.filter(|(name, value)| configured.get(*name) != Some(*value));
    let differing = differing.filter(|(name, _)| is_in_force(name));
    differing.map(|(name, value)| format!("{name}={value}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::{Extent, SurveyedTopic};
    use model::{PartitionIndex, TopicName, TopicPartition};

    #[test]
    fn restore_plan_prefers_bucket_objects_to_stale_snapshot_and_ignores_forged_producer_id() {
        let (topic_id, name) = (TopicId([1; 16]), TopicName::new("t").unwrap());
        let settings = SettingValues::from([("no.such.setting".to_owned(), "1".to_owned())]);
        let topic = Topic { id: topic_id, name, partitions: 1, settings };
        let mut survey = Survey::default();
        survey.topics.push(SurveyedTopic { topic, is_tiered: false });
        let producer_ids = vec![first_producer_id(LeaderEpoch(40)) + 7, i64::MAX];
        let extent =
            Extent { has_objects: true, leader_epoch: 9, producer_ids, ..Extent::default() };
        survey.extents.insert(TopicPartition { topic_id, partition: PartitionIndex(2) }, extent);
        let mut report = RestoreReport::default();
        let plan = Plan::of(&survey, &SettingValues::new(), &mut report).unwrap();
        let topic = &plan.catalog.topics[0];
        assert_eq!((topic.partitions, &*topic.settings[TIERED]), (3, "true"));
        assert_eq!(topic.settings["retention.ms"], "604800000");
        assert_eq!(plan.epoch, LeaderEpoch(1040));
        assert_eq!(report.not_restored[0].names, ["topic t: no.such.setting"]);
        survey.cluster.leader_epoch = i32::MAX;
        assert!(Plan::of(&survey, &SettingValues::new(), &mut report).is_err());
    }
}
