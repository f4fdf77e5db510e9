//! Takes one sample: the cluster's health, then the groups and offsets from all brokers in parallel.
//!
//! The brokers, partitions and disks of a sample come from the responses that the health checks
//! have gathered, so nothing is requested twice.

use super::broker::Probe;
use crate::cluster::disk_checks::is_low_on_space;
use crate::cluster::health::Health;
use crate::cluster::probe::{self, Probes};
use crate::link::Link;
use crate::ui::snapshot::{Broker, Controller, Directory, Partition, Snapshot, Topic};
use client::{Cluster, Settings};
use model::{ErrorCode, TopicId};
use runtime::clock;
use std::collections::BTreeSet;
use std::time::Duration;
use wire::messages::{DescribeLogDirsResult, MetadataPartition, MetadataResponse, MetadataTopic};

/// The connections are renewed after about this time, because an open connection hides that a
/// broker rejects new ones.
const RENEW_AFTER: Duration = Duration::from_secs(30);
/// Each test of the connections between nodes costs every broker a handshake with every other.
const PEER_TEST_AGE: Duration = Duration::from_secs(10);
/// The topics of the coordinators. The metadata cannot mark a hidden one as internal.
const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

pub(super) struct Sampler {
    bootstrap: String,
    settings: Settings,
    /// The client that last provided metadata.
    cluster: Option<Cluster>,
    probes: Probes,
    /// The addresses in the last metadata.
    advertised: Vec<String>,
}

impl Sampler {
    pub(super) fn new(bootstrap: &str, settings: &Settings) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            settings: Settings { renew_after: Some(RENEW_AFTER), ..settings.clone() },
            cluster: None,
            probes: Probes::within(settings.timeout()).testing_peers(PEER_TEST_AGE),
            advertised: Vec::new(),
        }
    }

    /// Fails only if no broker provides metadata. Other failures are part of the snapshot.
    pub(super) async fn sample(&mut self) -> Result<Snapshot, String> {
        let (mut cluster, metadata) = self.load_metadata().await?;
        let (mut snapshot, nodes) = (snapshot_of(metadata.clone()), cluster.nodes().to_vec());
        self.advertised = nodes.iter().map(|node| node.address.clone()).collect();
        match Health::gather(&mut cluster, metadata, &mut self.probes).await {
            Ok(health) => add_health(&mut snapshot, health),
            Err(why) => (snapshot.health_error, snapshot.is_stale) = (Some(why), true),
        }
        self.cluster = Some(cluster);
        let mut probes = Vec::new();
        for node in nodes.iter().filter(|node| snapshot.brokers[&node.id].error.is_none()) {
            let link = self.probes.brokers.remove(&node.address);
            let link = link.unwrap_or_else(|| Link::new(&node.address, &self.settings));
            probes.push(Probe::new(node.id, link));
        }
        // Groups come first, so that no committed offset is newer than its partition's end offset.
        runtime::all(probes.iter_mut().map(Probe::read_groups).collect()).await;
        (snapshot.time_ms, snapshot.taken_at) = (clock::unix_ms(), clock::now());
        runtime::all(probes.iter_mut().map(|probe| probe.read_logs(&snapshot)).collect()).await;
        let links = probes.into_iter().map(|probe| probe.merge_into(&mut snapshot));
        self.probes.brokers = links.map(|link| (link.address.clone(), link)).collect();
        Ok(snapshot)
    }

    async fn load_metadata(&mut self) -> Result<(Cluster, MetadataResponse), String> {
        if let Some(mut cluster) = self.cluster.take()
            && let Ok(metadata) = cluster.metadata(None).await
        {
            return Ok((cluster, metadata));
        }
        let bootstrap = self.bootstrap.split(',').map(str::trim);
        let mut servers = Vec::from_iter(bootstrap.chain(self.advertised.iter().map(|one| &**one)));
        let mut seen = BTreeSet::new();
        servers.retain(|address| seen.insert(*address));
        let mut cluster = Cluster::open_first(&servers.join(","), &self.settings).await?;
        let metadata = cluster.metadata(None).await?;
        Ok((cluster, metadata))
    }
}

fn snapshot_of(metadata: MetadataResponse) -> Snapshot {
    let mut snapshot = Snapshot { cluster_id: metadata.cluster_id, ..Snapshot::default() };
    for broker in metadata.brokers {
        let (address, rack) = (Some(address(&broker.host, broker.port)), broker.rack);
        snapshot.brokers.insert(broker.node_id, Broker { address, rack, ..Broker::default() });
    }
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    for replica in partitions.flat_map(|partition| &partition.replica_nodes) {
        let fenced = || Broker { is_fenced: true, ..Broker::default() };
        snapshot.brokers.entry(*replica).or_insert_with(fenced);
    }
    snapshot.topics = metadata.topics.into_iter().map(topic_of).collect();
    snapshot
}

fn address(host: &str, port: i32) -> String {
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    if is_bare_ipv6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn topic_of(topic: MetadataTopic) -> (String, Topic) {
    let partition = |partition: MetadataPartition| {
        let leader = Some(partition.leader_id).filter(|id| *id >= 0);
        let (replicas, isr) = (partition.replica_nodes, partition.isr_nodes);
        (partition.partition_index, Partition { leader, replicas, isr, ..Partition::default() })
    };
    let error = ErrorCode::from_code(topic.error_code);
    let described = Topic {
        id: (topic.topic_id != TopicId::ZERO).then(|| topic.topic_id.to_string()),
        is_internal: topic.is_internal,
        error: (error != ErrorCode::None).then(|| format!("{}: {}", error.name(), error.meaning())),
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    (topic.name.unwrap_or_default(), described)
}

fn add_health(snapshot: &mut Snapshot, health: Health) {
    snapshot.checks = health.checks();
    let Health { evidence, under_replicated, under_min_isr, .. } = health;
    snapshot.under_min_isr = under_min_isr.ok().map(|partitions| partitions.len());
    snapshot.is_stale = matches!(evidence.controller, probe::Controller::Missing(_));
    snapshot.hides_topics = evidence.hidden.iter().any(|topic| !INTERNAL.contains(&&*topic.name));
    if let probe::Controller::Active { id, voters, .. } = evidence.controller {
        snapshot.controller = Controller { id: Some(id), voters };
    }
    for (id, served) in evidence.partitions {
        let Some(partition) = snapshot.partition_mut(&id.0, id.1) else { continue };
        partition.leader = partition.leader.filter(|_| served.leader_id >= 0);
        partition.isr = served.isr_nodes;
        partition.is_under_replicated = under_replicated.contains(&id);
    }
    for broker in evidence.brokers.into_iter().filter(|one| one.is_fenced) {
        let (address, rack) = (Some(address(&broker.host, broker.port)), broker.rack);
        let fenced = Broker { address, rack, is_fenced: true, ..Broker::default() };
        snapshot.brokers.insert(broker.broker_id, fenced);
    }
    for (id, response) in evidence.disks {
        let described = response.into_iter().flat_map(|response| response.results);
        let directories = described.map(|one| merge_directory(snapshot, one)).collect();
        let broker = snapshot.brokers.entry(id).or_default();
        (broker.directories, broker.error) = (directories, evidence.unreachable.get(&id).cloned());
    }
}

fn merge_directory(snapshot: &mut Snapshot, directory: DescribeLogDirsResult) -> Directory {
    let mut bytes = 0;
    for topic in &directory.topics {
        for replica in &topic.partitions {
            bytes += replica.partition_size;
            if let Some(partition) = snapshot.partition_mut(&topic.name, replica.partition_index) {
                partition.bytes = partition.bytes.max(Some(replica.partition_size));
            }
        }
    }
    Directory {
        is_online: directory.error_code == 0,
        is_low_on_space: is_low_on_space(&directory),
        bytes,
        total_bytes: Some(directory.total_bytes).filter(|bytes| *bytes >= 0),
        free_bytes: Some(directory.usable_bytes).filter(|bytes| *bytes >= 0),
        path: directory.log_dir,
    }
}
