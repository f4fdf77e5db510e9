//! The controller's part in a test of new connections between the nodes.

use crate::discovery::settings;
use crate::node::Node;
use client::{probe_limit, probe_node};
use wire::messages::NodeConnection;

/// Tests new connections to the other voters, if the request has a timeout for that. The broker of a
/// combined node has the same settings, and tests them itself.
pub(crate) async fn test_connections(node: &Node, probe_ms: i32) -> Vec<NodeConnection> {
    let Some(limit) = probe_limit(probe_ms).filter(|_| !node.settings.is_broker) else {
        return Vec::new();
    };
    let links = node.peers().into_iter().map(|peer| NodeConnection {
        from_id: node.settings.node_id,
        from_controller: true,
        to_id: peer.id,
        to_controller: true,
        address: peer.address(),
        ..Default::default()
    });
    let (mut links, settings) = (Vec::from_iter(links), settings(node));
    let test = async |link| drop(probe_node(link, &settings, limit, false).await);
    runtime::all(links.iter_mut().map(&test).collect()).await;
    links
}

/// Why a node that is only a controller keeps the earlier content of a TLS file, or an empty text.
pub(crate) fn tls_failure(node: &Node) -> String {
    let listeners = node.settings.listeners.iter().filter(|_| !node.settings.is_broker);
    let mut files = listeners.filter_map(|listener| listener.security.tls_files());
    files.find_map(|files| files.failure()).unwrap_or_default()
}
