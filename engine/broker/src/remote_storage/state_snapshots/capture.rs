//! Copies the cluster metadata of a running broker into snapshot content.

use crate::shard::producer_ids::first_of;
use crate::shard::shard::Shard;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use metadata::alterations::{RESOURCE_BROKER, setting_of};
use metadata::effective_config::SettingValues;
use metadata::image::MetadataImage;
use metadata::topic_settings::TOPIC_SETTINGS;
use model::LeaderEpoch;
use remote_storage::snapshot_format::{ClusterEntry, MetadataEntry, Stamp, TopicEntry, put_entry};
use runtime::Slice;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use wire::metadata_records::MetadataRecord;

/// The content of a snapshot, and a stamp that says how recent it is. The uploader adds the
/// bucket's ownership generation, which each restore raises, to the stamp.
pub(super) struct Captured {
    pub(super) stamp: Stamp,
    pub(super) content: Vec<u8>,
}

/// How recent a metadata image is.
pub(super) fn stamp_of(shard: &Shard, image: &MetadataImage) -> Stamp {
    let node = &shard.node;
    let (epoch, offset) = match node.is_in_cluster() {
        true => (node.cluster.metadata_epoch.load(Ordering::Relaxed), image.features.1),
        false => (node.epoch.0, 0),
    };
    Stamp { generation: 0, is_cluster: node.is_in_cluster(), epoch, offset }
}

/// The cluster's defaults of the topic settings.
pub(super) fn defaults(shard: &Shard, image: &MetadataImage) -> ClusterEntry {
    ClusterEntry {
        dynamic_defaults: dynamic_defaults(image, shard.node.is_in_cluster()),
        static_defaults: static_defaults(
            &shard.node.with_peer_defaults(&shard.node.config.set, image),
        ),
        ..ClusterEntry::default()
    }
}

/// Copies the metadata that shard 0 sees.
pub(super) async fn metadata(shard: &Shard) -> Captured {
    let (node, image) = (&shard.node, shard.image());
    let stamp = stamp_of(shard, &image);
    let (mut content, mut slice, mut leader_epoch) = (Vec::new(), Slice::begin(), 0);
    for topic in image.by_name.values() {
        // The epochs of `__transaction_state` can be coordinator epochs, which are far higher.
        if !topic.is_internal() {
            let epochs = topic.partitions.iter().map(|placed| placed.leader_epoch.0);
            leader_epoch = epochs.fold(leader_epoch, i32::max);
        }
        put_entry(&mut content, &MetadataEntry::Topic(TopicEntry::of(topic)));
        slice.yield_if_over().await;
    }
    for (id, settings) in image.groups.iter().filter(|(_, settings)| !settings.is_empty()) {
        let (id, settings) = (id.clone(), settings.clone());
        put_entry(&mut content, &MetadataEntry::Group { id, settings });
        slice.yield_if_over().await;
    }
    let mut omitted_users = BTreeSet::new();
    for record in image.secured.records() {
        match record {
            MetadataRecord::UserScramCredentialRecord(user)
                if !node.config.remote.snapshots_credentials =>
            {
                omitted_users.insert(user.name);
            }
            _ => put_entry(&mut content, &MetadataEntry::Record(STANDARD.encode(record.encode()))),
        }
        slice.yield_if_over().await;
    }
    let cluster = ClusterEntry {
        leader_epoch,
        producer_id_mark: producer_id_mark(shard),
        omitted_users: omitted_users.into_iter().collect(),
        ..defaults(shard, &image)
    };
    put_entry(&mut content, &MetadataEntry::Cluster(cluster));
    Captured { stamp, content }
}

/// Returns an upper bound of the issued producer ids. It is rounded up to a multiple of the number
/// of ids that one start of a standalone broker can issue, so it rarely changes.
fn producer_id_mark(shard: &Shard) -> i64 {
    let ids_per_start = first_of(LeaderEpoch(1));
    let issued = match shard.node.is_in_cluster() {
        true => shard.producer_ids.end_of_blocks(),
        false => first_of(shard.node.epoch),
    };
    (issued / ids_per_start + 1).saturating_mul(ids_per_start)
}

/// Returns the cluster-wide dynamic broker settings for the snapshot. Omits the settings that Weir
/// does not apply, because Kafka's controllers also store passwords.
fn dynamic_defaults(image: &MetadataImage, is_member: bool) -> SettingValues {
    let mut defaults = image.on_all_brokers.clone();
    if !is_member {
        // The settings of the only broker are those of its cluster.
        defaults.extend(image.dynamic.iter().map(|(name, set)| (name.clone(), set.value.clone())));
    }
    defaults.retain(|name, _| setting_of(RESOURCE_BROKER, name).is_ok());
    defaults
}

fn static_defaults(configured: &SettingValues) -> SettingValues {
    let names = TOPIC_SETTINGS.iter().filter_map(|setting| setting.from_broker);
    names.filter_map(|name| Some((name.to_owned(), configured.get(name)?.clone()))).collect()
}
