//! Finding the controller that is active: any of them knows it (KIP-919).

use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, Security, Settings, within};
use model::{ErrorCode, LeaderEpoch};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, LogFetchPartition,
    LogFetchRequest, LogFetchTopic, METADATA_TOPIC_ID, ReplicaState,
};

/// A node that has not answered by then is asked no more: another one may be there for it.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Most that are there have answered by then.
const ANSWER_SOON: Duration = Duration::from_secs(1);
/// Asks for controllers, not for brokers.
const CONTROLLERS: i8 = 2;

/// How the controllers of the cluster are reached.
fn settings(shard: &Shard) -> Settings {
    let member = shard.node.config.member.as_ref().expect("only members ask controllers");
    settings_by(shard, &member.to_controllers)
}

/// How nodes of the cluster are reached that let this one in so.
pub(crate) fn settings_by(shard: &Shard, security: &Arc<Security>) -> Settings {
    Settings {
        answer_within: Some(ANSWER_WITHIN),
        security: Arc::clone(security),
        ..Settings::plaintext(&format!("weir-broker-{}", shard.node.id()))
    }
}

/// A connection to the controller that is active now, as far as any of them knows.
///
/// # Errors
/// None of them answers, none is active at the moment, or they are of another cluster.
pub(crate) async fn open(shard: &Shard) -> Result<Connection, ClientError> {
    match open_any(shard).await? {
        (connection, cluster_id) if is_own(shard, &cluster_id) => Ok(connection),
        (_, cluster_id) => Err(ErrorKind::WrongNode
            .with(format!("the controllers belong to another cluster, {cluster_id}"))),
    }
}

/// The same with its cluster's id, for fetches: they name their cluster, and end this broker if all are of another one.
///
/// # Errors
/// None of them answers, or none is active at the moment.
pub(crate) async fn open_any(shard: &Shard) -> Result<(Connection, String), ClientError> {
    let known = shard.membership.controller.borrow().clone();
    if let Some(address) = known {
        match describe(shard, &address).await {
            Ok((connection, told)) if is_own(shard, &told.cluster_id) => {
                return Ok((connection, told.cluster_id));
            }
            _ => forget(shard),
        }
    }
    let (address, cluster_id) = find(shard).await?;
    let (connection, told) = describe(shard, &address).await?;
    // Who is named may be gone, and another program there. Most requests name no cluster: it would decide them.
    if told.cluster_id != cluster_id {
        return Err(ErrorKind::WrongNode
            .with(format!("{address} is no longer a controller of cluster {cluster_id}")));
    }
    *shard.membership.controller_speaks.borrow_mut() = Arc::new(connection.versions().clone());
    *shard.membership.controller.borrow_mut() = Some(address);
    Ok((connection, cluster_id))
}

/// A fetch of their log behind an offset and the epoch of the record before, and the version in which it is spoken.
///
/// # Errors
/// The controller speaks none that this program knows.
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

/// Has all shards know what this one knows: not each of them would notice that another controller is active now.
pub(crate) async fn tell_all(shard: &Rc<Shard>) {
    let known = &shard.membership;
    for to in (0..shard.mailbox.shards()).filter(|to| *to != shard.id()) {
        let (address, speaks) =
            (known.controller.borrow().clone(), Arc::clone(&known.controller_speaks.borrow()));
        let all = Arc::clone(&known.controllers.borrow());
        let hear = move |shard: Rc<Shard>| async move {
            *shard.membership.controller.borrow_mut() = address;
            *shard.membership.controller_speaks.borrow_mut() = speaks;
            *shard.membership.controllers.borrow_mut() = all;
        };
        shard.call(to, hear).await;
    }
}

/// It is not active any more: the next one who asks finds out who is.
pub(crate) fn forget(shard: &Shard) {
    *shard.membership.controller.borrow_mut() = None;
}

/// The address of the active controller, and the cluster's id. Of another cluster than its own this broker hears only if
/// every controller that it knows is of that one: a node whose disk was replaced may have begun a new one.
///
/// # Errors
/// As `open_any`.
pub(crate) async fn find(shard: &Shard) -> Result<(String, String), ClientError> {
    let member = shard.node.config.member.as_ref().expect("only members ask controllers");
    let known = Arc::clone(&shard.membership.controllers.borrow());
    let mut servers: Vec<&str> = known.iter().map(String::as_str).collect();
    let set = member.controllers.split(',').map(str::trim);
    servers.extend(set.filter(|server| !known.iter().any(|known| known == server)));
    let mut last = ErrorKind::Unavailable.with("");
    // One that is away must not keep the others from being asked; one that is far away needs longer.
    for patience in [ANSWER_SOON, ANSWER_WITHIN] {
        let mut strangers = 0;
        for server in &servers {
            match within(patience, ask(shard, server)).await {
                Some(Ok(found)) => {
                    strangers += 1;
                    if is_own(shard, &found.1) || strangers == servers.len() {
                        return Ok(found);
                    }
                    last = ErrorKind::WrongNode
                        .with(format!("{server} belongs to another cluster, {}", found.1));
                }
                Some(Err(why)) => last = why,
                None => {
                    last = ErrorKind::TimedOut
                        .with(format!("{server} did not respond within {patience:?}"))
                }
            }
        }
    }
    Err(last)
}

/// Whether this broker is of that cluster, or of none yet.
fn is_own(shard: &Shard, cluster_id: &str) -> bool {
    shard.node.member_of.get().is_none_or(|own| own == cluster_id)
}

/// A connection to a controller, and what it says of its cluster.
async fn describe(
    shard: &Shard,
    server: &str,
) -> Result<(Connection, DescribeClusterResponse), ClientError> {
    let mut connection = Connection::open(server, &settings(shard)).await?;
    let asked = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let told: DescribeClusterResponse = connection.ask(&asked).await?;
    if told.error_code != 0 {
        let why = told.error_message.unwrap_or_default();
        if told.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return Err(ErrorKind::Broker(ErrorCode::ClusterAuthorizationFailed)
                .with(format!("{server} rejects this broker: {why}")));
        }
        return Err(ErrorKind::WrongNode.with(format!(
            "{server} is not a controller: {why}; set controller.quorum.bootstrap.servers to \
             listeners in controller.listener.names"
        )));
    }
    Ok((connection, told))
}

async fn ask(shard: &Shard, server: &str) -> Result<(String, String), ClientError> {
    let (_, told) = describe(shard, server).await?;
    if told.brokers.is_empty() {
        return Err(ErrorKind::Unavailable.with(format!(
            "{server} reports no registered controller; if this persists, the cluster's \
             metadata.version is below 3.7-IV0 and must be upgraded (kafka-features.sh upgrade \
             --release-version ...)"
        )));
    }
    let active = told.brokers.iter().find(|node| node.broker_id == told.controller_id);
    let active = active.ok_or_else(|| {
        ErrorKind::Unavailable.with(format!("{server} reports no active controller"))
    })?;
    let address = |node: &DescribeClusterBroker| format!("{}:{}", node.host, node.port);
    if is_own(shard, &told.cluster_id) {
        let all = told.brokers.iter().map(address).collect();
        *shard.membership.controllers.borrow_mut() = Arc::new(all);
    }
    Ok((address(active), told.cluster_id))
}
