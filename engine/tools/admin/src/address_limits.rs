//! Finds the changes of the connection limits per address that lock brokers or operators out.

use client::Node;
use model::address_limits::{PER_IP, PER_IP_OVERRIDES, address_limits};
use std::net::SocketAddr;
use wire::messages::{DescribeConfigsEntry, IncrementalConfig};

pub(crate) fn is_changed_by(change: &IncrementalConfig) -> bool {
    [PER_IP, PER_IP_OVERRIDES].contains(&&*change.name)
}

/// The risk of applying `changes` to a broker with the settings `before`.
pub(crate) fn risk(
    nodes: &[Node],
    before: &[DescribeConfigsEntry],
    changes: &[IncrementalConfig],
) -> Option<String> {
    let after = |name: &str| match changes.iter().rfind(|change| change.name == name) {
        Some(change) => change.value.as_deref(),
        None => before.iter().find(|entry| entry.name == name)?.value.as_deref(),
    };
    // The broker rejects an invalid list.
    let overrides = address_limits(after(PER_IP_OVERRIDES).unwrap_or("")).ok()?;
    let rejects_others = after(PER_IP).is_some_and(|limit| limit.trim().parse() == Ok(0_u32));
    let rejected = nodes.iter().filter_map(|node| {
        let address = node.address.parse::<SocketAddr>().ok()?.ip();
        let own = overrides.iter().rfind(|(host, _)| host.parse() == Ok(address));
        own.map_or(rejects_others, |(_, limit)| *limit == 0).then(|| node.id.to_string())
    });
    let whom = match Vec::from_iter(rejected).join(",") {
        ids if !ids.is_empty() => format!("the addresses of brokers {ids}"),
        _ if rejects_others => format!("every address that {PER_IP_OVERRIDES} does not list"),
        _ => return None,
    };
    Some(format!(
        "new connections from {whom} would be closed; the limit outlasts a restart and can be \
         undone only from an allowed address, so allow your own address and those of all nodes"
    ))
}
