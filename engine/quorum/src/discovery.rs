//! Finds the controllers behind `controller.quorum.bootstrap.servers`. One entry may resolve to
//! several controllers.

use crate::node::{self, Node};
use crate::voters::VoterAt;
use client::{ClientError, ErrorKind};
use client::{Connection, Settings, within};
use model::DirectoryId;
use runtime::names;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use wire::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest, DescribeQuorumResponse,
};

/// The endpoint type of DescribeCluster that asks for controllers instead of brokers.
pub(crate) const CONTROLLERS: i8 = 2;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The client settings for connections to other controllers.
pub(crate) fn settings(node: &Node) -> Settings {
    settings_of(&node.settings)
}

fn settings_of(own: &node::Settings) -> Settings {
    Settings {
        request_timeout: Some(REQUEST_TIMEOUT),
        security: Arc::clone(&own.to_controllers),
        ..Settings::plaintext(&format!("weir-controller-{}", own.node_id))
    }
}

/// Another controller's description of itself and its quorum.
pub(crate) struct Found {
    pub(crate) cluster_id: String,
    /// The responder's id, if it is the active controller and knows the high watermark.
    pub(crate) active_as: Option<i32>,
    pub(crate) voters: Vec<VoterAt>,
    /// The ids with which the responder would bootstrap a cluster, once it has discovered them all.
    pub(crate) initial_voters: Vec<i32>,
    /// The responding controller's own node id, directory id and current address. It is `None` if
    /// that controller is the active one.
    pub(crate) itself: Option<VoterAt>,
}

impl Found {
    /// Whether both responses come from one controller.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.itself.is_some() && self.itself == other.itself
    }

    /// The cluster id and voters for a node that joins with a new disk. A voter with the node's id
    /// and an unknown directory id is left out, so that the node cannot mistake itself for that
    /// earlier voter.
    pub(crate) fn joined_by(&self, node_id: i32) -> (String, Vec<VoterAt>) {
        let mut voters = self.voters.clone();
        voters.retain(|voter| voter.id != node_id || voter.directory_id != DirectoryId::ZERO);
        (self.cluster_id.clone(), voters)
    }
}

/// Describes the controller at `server`. Returns `None` on an error or a timeout.
pub(crate) async fn probe(own: &node::Settings, server: &str) -> Option<Found> {
    let request = async { describe(Connection::open(server, &settings_of(own)).await?).await };
    within(REQUEST_TIMEOUT, request).await?.ok()
}

async fn describe(mut connection: Connection) -> Result<Found, ClientError> {
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let cluster: DescribeClusterResponse = connection.request(&request).await?;
    if cluster.error_code != 0 {
        let why = cluster.error_message.unwrap_or_default();
        return Err(
            ErrorKind::WrongNode.with(format!("DescribeCluster for controllers failed: {why}"))
        );
    }
    // Among Apache Kafka's controllers, only the leader serves this request.
    let request = DescribeQuorumRequest::of_metadata();
    let quorum: DescribeQuorumResponse = connection.request(&request).await.unwrap_or_default();
    let reported = quorum.metadata().map_or(&[][..], |reported| &reported.current_voters);
    let directory = |id: i32| {
        let one = reported.iter().find(|one| one.replica_id == id);
        one.map_or(DirectoryId::ZERO, |one| one.replica_directory_id)
    };
    let voters = cluster.brokers.into_iter().map(|one| VoterAt {
        id: one.broker_id,
        directory_id: directory(one.broker_id),
        host: one.host,
        port: one.port as u16,
        ..VoterAt::default()
    });
    let active = quorum
        .metadata()
        .filter(|reported| reported.error_code == 0 && reported.high_watermark >= 0);
    let active_as = active.map(|reported| reported.leader_id);
    let found = quorum.metadata().map_or(&[][..], |reported| &reported.observers);
    let founders = found.iter().map(|one| one.replica_id).collect();
    let (cluster_id, itself) = (cluster.cluster_id, responder(&quorum));
    Ok(Found { cluster_id, active_as, voters: voters.collect(), initial_voters: founders, itself })
}

/// Extracts the identity and address of the controller that sent a DescribeQuorum response, unless
/// it is the active one. A controller that is not active reports a log end offset only for itself.
fn responder(quorum: &DescribeQuorumResponse) -> Option<VoterAt> {
    let reported = quorum.metadata().filter(|reported| reported.error_code != 0)?;
    let itself = reported
        .current_voters
        .iter()
        .chain(&reported.observers)
        .find(|one| one.log_end_offset >= 0)?;
    let at = quorum.nodes.iter().find(|node| node.node_id == itself.replica_id)?;
    VoterAt::of(itself.replica_id, itself.replica_directory_id, &at.listeners)
}

/// The result of querying every address of every server in `controller.quorum.bootstrap.servers`
/// once.
#[derive(Default)]
pub(crate) struct Survey {
    /// One response for each controller.
    pub(crate) found: Vec<Found>,
    /// Each bootstrap server that did not respond, with the cause.
    pub(crate) missing: Vec<String>,
    /// Whether the bootstrap servers are a single DNS name, which may gain addresses while other
    /// controllers start.
    pub(crate) may_grow: bool,
}

pub(crate) async fn survey(node: &Node) -> Survey {
    let (servers, mut survey) = (&node.settings.servers, Survey::default());
    for server in servers {
        let addresses = match names::resolve(server).await {
            Ok(addresses) => addresses,
            Err(why) => {
                survey.missing.push(format!("{server} (the name does not resolve: {why})"));
                continue;
            }
        };
        let mut failures = Vec::new();
        for address in &addresses {
            match probe_at(node, server, *address).await {
                Ok(found) if survey.found.iter().any(|known| known.is_same_as(&found)) => {}
                Ok(found) => survey.found.push(found),
                Err(why) => failures.push((*address, why)),
            }
        }
        let is_service = servers.len() == 1
            && node.settings.ids.is_none()
            && server.parse::<SocketAddr>().is_err()
            && !server.starts_with("localhost:")
            && *server != node.me().address();
        survey.may_grow |= is_service;
        let failed: Vec<_> = failures.iter().map(|(address, _)| *address).collect();
        if !has_responded(&addresses, &failed, is_service) {
            let causes: Vec<_> = failures.into_iter().map(|(_, why)| why.to_string()).collect();
            survey.missing.push(format!("{server} ({})", causes.join("; ")));
        }
    }
    survey
}

/// Whether a bootstrap server counts as having responded. For a host name, one of its addresses is
/// enough. A DNS service name stands for all controllers, so all of its IPv4 addresses or all of
/// its IPv6 addresses must respond.
fn has_responded(addresses: &[SocketAddr], failed: &[SocketAddr], is_service: bool) -> bool {
    let is_family_complete =
        |one: &SocketAddr| failed.iter().all(|at| at.is_ipv4() != one.is_ipv4());
    addresses
        .iter()
        .any(|one| if is_service { is_family_complete(one) } else { !failed.contains(one) })
}

async fn probe_at(node: &Node, server: &str, address: SocketAddr) -> Result<Found, ClientError> {
    let request =
        async { describe(Connection::open_at(server, address, &settings(node)).await?).await };
    let timed_out = || Err(ErrorKind::TimedOut.with(format!("{address} does not respond")));
    within(REQUEST_TIMEOUT, request).await.unwrap_or_else(timed_out)
}

/// Learns the current addresses of the voters, which the metadata log cannot record while the
/// quorum has no leader.
pub(crate) async fn locate_voters(node: &Node) {
    let found = survey(node).await.found;
    let of_cluster = found.into_iter().filter(|found| found.cluster_id == node.cluster_id());
    for current in of_cluster.filter_map(|found| found.itself) {
        node.relocate(current);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controller_dns_service_name_has_responded_only_if_all_its_ipv4_or_ipv6_addresses_have() {
        let all = ["10.0.0.1:1", "10.0.0.2:1", "[fd00::1]:1"].map(|at| at.parse().unwrap());
        assert!(has_responded(&all, &all[1..], false));
        assert!(!has_responded(&all, &all[1..], true));
        assert!(has_responded(&all, &all[2..], true));
        assert!(!has_responded(&all, &all, false) && !has_responded(&[], &[], true));
    }
}
