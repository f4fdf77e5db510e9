//! Takes one sample: the metadata from any broker, then the rest from all brokers in parallel.

use super::broker::Probe;
use crate::link::Link;
use crate::ui::snapshot::{Broker, Controller, Partition, Snapshot, Topic};
use client::Settings;
use model::ErrorCode;
use runtime::clock;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, MetadataPartition, MetadataRequest, MetadataResponse, MetadataTopic,
};

const RESOURCE_TOPIC: i8 = 2;

pub(super) struct Sampler {
    bootstrap: Vec<String>,
    settings: Settings,
    /// The connection that last provided metadata.
    metadata: Option<Link>,
    /// The connections to the brokers that responded in the last sample, by address.
    brokers: BTreeMap<String, Link>,
    /// The addresses in the last metadata.
    advertised: Vec<String>,
}

impl Sampler {
    pub(super) fn new(bootstrap: &str, settings: &Settings) -> Self {
        Self {
            bootstrap: bootstrap.split(',').map(|address| address.trim().to_owned()).collect(),
            settings: settings.clone(),
            metadata: None,
            brokers: BTreeMap::new(),
            advertised: Vec::new(),
        }
    }

    /// Fails only if no broker provides metadata. Other failures are part of the snapshot.
    pub(super) async fn sample(&mut self) -> Result<Snapshot, String> {
        let (mut link, metadata) = self.load_metadata().await?;
        let controller_id = Some(metadata.controller_id).filter(|id| *id >= 0);
        let mut snapshot = snapshot_of(metadata);
        let mut probes = Vec::new();
        for (id, broker) in &snapshot.brokers {
            let Some(address) = &broker.address else { continue };
            let link = self.brokers.remove(address);
            probes
                .push(Probe::new(*id, link.unwrap_or_else(|| Link::new(address, &self.settings))));
        }
        self.advertised = probes.iter().map(|probe| probe.link.address.clone()).collect();
        if let Err(why) = add_details(&mut link, &mut snapshot).await {
            snapshot.warnings.push(format!("Fenced brokers or ISR minimums are unknown: {why}."));
        }
        // Groups come first, so that no committed offset is newer than its partition's end offset.
        let groups = runtime::all(probes.iter_mut().map(Probe::read_groups).collect());
        (snapshot.controller, ()) =
            runtime::both(controller(&mut link, controller_id), groups).await;
        (snapshot.time_ms, snapshot.taken_at) = (clock::unix_ms(), clock::now());
        runtime::all(probes.iter_mut().map(|probe| probe.read_logs(&snapshot)).collect()).await;
        let responsive = probes.into_iter().filter_map(|probe| probe.merge_into(&mut snapshot));
        self.brokers = responsive.map(|link| (link.address.clone(), link)).collect();
        self.metadata = Some(link);
        Ok(snapshot)
    }

    async fn load_metadata(&mut self) -> Result<(Link, MetadataResponse), String> {
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let addresses = self.brokers.keys().chain(&self.bootstrap).chain(&self.advertised);
        let others = addresses.map(|address| Link::new(address, &self.settings));
        let links: Vec<Link> = self.metadata.take().into_iter().chain(others).collect();
        let (mut tried, mut failures) = (BTreeSet::new(), Vec::new());
        for mut link in links.into_iter().filter(|link| tried.insert(link.address.clone())) {
            match link.request(&request).await {
                Ok(metadata) => return Ok((link, metadata)),
                Err(why) => failures.push(why),
            }
        }
        Err(failures.join("; "))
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
        is_internal: topic.is_internal,
        error: (error != ErrorCode::None).then(|| format!("{}: {}", error.name(), error.meaning())),
        min_isr: None,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    (topic.name.unwrap_or_default(), described)
}

/// Adds the fenced brokers, and `min.insync.replicas` of the under-replicated topics.
async fn add_details(link: &mut Link, snapshot: &mut Snapshot) -> Result<(), String> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let cluster: Option<DescribeClusterResponse> = link.request_if_supported(&request).await?;
    for broker in cluster.into_iter().flat_map(|all| all.brokers).filter(|one| one.is_fenced) {
        let (address, rack) = (Some(address(&broker.host, broker.port)), broker.rack);
        let fenced = Broker { address, rack, is_fenced: true, ..Broker::default() };
        snapshot.brokers.insert(broker.broker_id, fenced);
    }
    let resources: Vec<_> = (snapshot.topics.iter())
        .filter(|(_, topic)| topic.partitions.values().any(Partition::is_under_replicated))
        .map(|(name, _)| DescribeConfigsResource {
            resource_type: RESOURCE_TOPIC,
            resource_name: name.clone(),
            configuration_keys: Some(vec!["min.insync.replicas".to_owned()]),
        })
        .collect();
    for resources in resources.chunks(500) {
        let request =
            DescribeConfigsRequest { resources: resources.to_vec(), ..Default::default() };
        let response: DescribeConfigsResponse = link.request(&request).await?;
        for result in response.results {
            let Some(topic) = snapshot.topics.get_mut(&result.resource_name) else { continue };
            topic.min_isr = result.configs.first().and_then(|one| one.value.as_ref()?.parse().ok());
        }
    }
    Ok(())
}

/// In a KRaft cluster the controller id of the metadata is an arbitrary broker, so it counts only
/// where there is no quorum to describe.
async fn controller(link: &mut Link, id_in_metadata: Option<i32>) -> Controller {
    let failed = |why: String| Controller { error: Some(why), ..Controller::default() };
    let response: DescribeQuorumResponse =
        match link.request_if_supported(&DescribeQuorumRequest::of_metadata()).await {
            Ok(Some(response)) => response,
            Ok(None) => return Controller { id: id_in_metadata, ..Controller::default() },
            Err(why) => return failed(why),
        };
    let quorum = response.metadata();
    let error = ErrorCode::from_code(quorum.map_or(response.error_code, |one| one.error_code));
    match (quorum, error) {
        (Some(quorum), ErrorCode::None) => Controller {
            id: Some(quorum.leader_id),
            voters: quorum.current_voters.iter().map(|voter| voter.replica_id).collect(),
            error: None,
        },
        (_, ErrorCode::None | ErrorCode::ClusterAuthorizationFailed) => Controller::default(),
        (_, error) => failed(error.name().to_owned()),
    }
}
