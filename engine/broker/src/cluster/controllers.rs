//! Finds and connects to the active controller, whose address any controller can report (KIP-919).

use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, Security, Settings, within};
use model::{ErrorCode, LeaderEpoch};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, LogFetchPartition,
    LogFetchRequest, LogFetchTopic, METADATA_TOPIC_ID, ReplicaState,
};

/// The request timeout, after which another node is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of the first discovery round, which suffices for most live controllers.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(1);
/// The DescribeCluster endpoint type for controllers.
const CONTROLLERS: i8 = 2;

/// The client settings for connections to controllers.
fn settings(shard: &Shard) -> Settings {
    let member =
        shard.node.config.member.as_ref().expect("only a broker in a cluster contacts controllers");
    settings_by(shard, &member.to_controllers)
}

/// The client settings for connections to other nodes, with the given security settings.
pub(crate) fn settings_by(shard: &Shard, security: &Arc<Security>) -> Settings {
    Settings {
        request_timeout: Some(REQUEST_TIMEOUT),
        security: Arc::clone(security),
        ..Settings::plaintext(&format!("weir-broker-{}", shard.node.id()))
    }
}

/// Connects to the active controller of this broker's cluster.
///
/// # Errors
/// No controller responds, none is active, or the controllers belong to another cluster.
pub(crate) async fn open(shard: &Shard) -> Result<Connection, ClientError> {
    match open_any(shard).await? {
        (connection, cluster_id) if is_own(shard, &cluster_id) => Ok(connection),
        (_, cluster_id) => Err(ErrorKind::WrongNode
            .with(format!("the controllers belong to another cluster, {cluster_id}"))),
    }
}

/// Connects to the active controller, even of another cluster, and returns its cluster ID. Metadata
/// fetches use this: they carry the cluster ID, so a mismatch is detected and stops the broker.
///
/// # Errors
/// No controller responds, or none is active.
pub(crate) async fn open_any(shard: &Shard) -> Result<(Connection, String), ClientError> {
    let known = shard.membership.controller.borrow().clone();
    if let Some(address) = known {
        match describe(shard, &address).await {
            Ok((connection, response)) if is_own(shard, &response.cluster_id) => {
                return Ok((connection, response.cluster_id));
            }
            _ => forget(shard),
        }
    }
    let (address, cluster_id) = find(shard).await?;
    let (connection, response) = describe(shard, &address).await?;
    // The reported address may now belong to another cluster's controller. Most requests carry no
    // cluster ID, so that controller would execute them.
    if response.cluster_id != cluster_id {
        return Err(ErrorKind::WrongNode
            .with(format!("{address} is no longer a controller of cluster {cluster_id}")));
    }
    *shard.membership.controller_versions.borrow_mut() = Arc::new(connection.versions().clone());
    *shard.membership.controller.borrow_mut() = Some(address);
    Ok((connection, cluster_id))
}

/// Builds a fetch of the metadata log from an offset and the last fetched epoch, and chooses its
/// version.
///
/// # Errors
/// The controller supports no compatible version.
pub(crate) fn fetch(
    shard: &Shard,
    connection: &Connection,
    leader_epoch: i32,
    (fetch_offset, last_fetched_epoch): (i64, i32),
    max_wait_ms: i32,
) -> Result<(LogFetchRequest, i16), ClientError> {
    const VERSION: i16 = 17;
    const BYTES_MAX: i32 = 8 * 1024 * 1024;
    let partition = LogFetchPartition {
        partition: 0,
        current_leader_epoch: Some(LeaderEpoch(leader_epoch)),
        fetch_offset,
        last_fetched_epoch,
        log_start_offset: 0,
        partition_max_bytes: BYTES_MAX,
        ..Default::default()
    };
    let request = LogFetchRequest {
        max_wait_ms,
        max_bytes: BYTES_MAX,
        topics: vec![LogFetchTopic { topic_id: METADATA_TOPIC_ID, partitions: vec![partition] }],
        cluster_id: Some(shard.node.cluster_id().to_owned()),
        replica_state: ReplicaState { replica_id: shard.node.id().0, replica_epoch: -1 },
        ..Default::default()
    };
    Ok((request, connection.version(ApiKey::Fetch, VERSION)?))
}

/// Copies this shard's controller addresses and API versions to all other shards, which might not
/// notice a controller change themselves.
pub(crate) async fn broadcast_addresses(shard: &Rc<Shard>) {
    let known = &shard.membership;
    for to in (0..shard.mailbox.shards()).filter(|to| *to != shard.id()) {
        let (address, speaks) =
            (known.controller.borrow().clone(), Arc::clone(&known.controller_versions.borrow()));
        let all = Arc::clone(&known.controllers.borrow());
        let hear = move |shard: Rc<Shard>| async move {
            *shard.membership.controller.borrow_mut() = address;
            *shard.membership.controller_versions.borrow_mut() = speaks;
            *shard.membership.controllers.borrow_mut() = all;
        };
        shard.call(to, hear).await;
    }
}

/// Clears the cached address of the active controller, so that the next request discovers it again.
pub(crate) fn forget(shard: &Shard) {
    *shard.membership.controller.borrow_mut() = None;
}

/// Returns the address of the active controller, and its cluster ID. It returns another cluster's
/// controller only if all known controllers belong to another cluster, because a single node with a
/// replaced disk may have bootstrapped a new one.
///
/// # Errors
/// No controller responds, or none is active.
pub(crate) async fn find(shard: &Shard) -> Result<(String, String), ClientError> {
    let member =
        shard.node.config.member.as_ref().expect("only a broker in a cluster contacts controllers");
    let known = Arc::clone(&shard.membership.controllers.borrow());
    let mut servers: Vec<&str> = known.iter().map(String::as_str).collect();
    let set = member.controllers.split(',').map(str::trim);
    servers.extend(set.filter(|server| !known.iter().any(|known| known == server)));
    let mut last = ErrorKind::Unavailable.with("");
    // A short first round keeps a dead controller from delaying the others. The second allows for
    // slow links.
    for timeout in [FIRST_ROUND_TIMEOUT, REQUEST_TIMEOUT] {
        let mut foreign = 0;
        for server in &servers {
            match within(timeout, query_active(shard, server)).await {
                Some(Ok(found)) => {
                    foreign += 1;
                    if is_own(shard, &found.1) || foreign == servers.len() {
                        return Ok(found);
                    }
                    last = ErrorKind::WrongNode
                        .with(format!("{server} belongs to another cluster, {}", found.1));
                }
                Some(Err(why)) => last = why,
                None => {
                    last = ErrorKind::TimedOut
                        .with(format!("{server} did not respond within {timeout:?}"))
                }
            }
        }
    }
    Err(last)
}

/// Each controller's id by its address, if the last known active controller lists them.
pub(crate) async fn list(shard: &Shard) -> Option<BTreeMap<String, i32>> {
    let active = shard.membership.controller.borrow().clone()?;
    let (_, response) = describe(shard, &active).await.ok()?;
    let all = response.brokers.iter();
    Some(all.map(|one| (format!("{}:{}", one.host, one.port), one.broker_id)).collect())
}

/// Whether this broker belongs to the cluster with this ID, or to no cluster yet.
fn is_own(shard: &Shard, cluster_id: &str) -> bool {
    shard.node.member_of.get().is_none_or(|own| own == cluster_id)
}

/// Connects to a controller and sends DescribeCluster.
async fn describe(
    shard: &Shard,
    server: &str,
) -> Result<(Connection, DescribeClusterResponse), ClientError> {
    let mut connection = Connection::open(server, &settings(shard)).await?;
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let response: DescribeClusterResponse = connection.request(&request).await?;
    if response.error_code != 0 {
        let why = response.error_message.unwrap_or_default();
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return Err(ErrorKind::Broker(ErrorCode::ClusterAuthorizationFailed)
                .with(format!("{server} rejects this broker: {why}")));
        }
        return Err(ErrorKind::WrongNode.with(format!(
            "{server} is not a controller: {why}; set controller.quorum.bootstrap.servers to \
             listeners in controller.listener.names"
        )));
    }
    Ok((connection, response))
}

async fn query_active(shard: &Shard, server: &str) -> Result<(String, String), ClientError> {
    let (_, response) = describe(shard, server).await?;
    if response.brokers.is_empty() {
        return Err(ErrorKind::Unavailable.with(format!(
            "{server} reports no registered controller; if this persists, the cluster's \
             metadata.version is below 3.7-IV0 and must be upgraded (kafka-features.sh upgrade \
             --release-version ...)"
        )));
    }
    let active = response.brokers.iter().find(|node| node.broker_id == response.controller_id);
    let active = active.ok_or_else(|| {
        ErrorKind::Unavailable.with(format!("{server} reports no active controller"))
    })?;
    let address = |node: &DescribeClusterBroker| format!("{}:{}", node.host, node.port);
    if is_own(shard, &response.cluster_id) {
        let all = response.brokers.iter().map(address).collect();
        *shard.membership.controllers.borrow_mut() = Arc::new(all);
    }
    Ok((address(active), response.cluster_id))
}
