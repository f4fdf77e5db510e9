//! Finds out whether the bootstrap servers belong to one cluster. Clients write to whichever
//! responds first, and a command sees only that one.

use super::check::Check;
use crate::link::Link;
use client::{Cluster, within};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{MetadataRequest, MetadataResponse};

const REMEDY: &str = "clients with these bootstrap servers write to either cluster; stop the node \
    that does not belong, or correct the list";

/// The bootstrap servers that have responded, by their cluster id.
pub(crate) type Clusters = BTreeMap<String, Vec<String>>;

/// Asks each bootstrap server, if there are several. `links` keeps the connections.
pub(super) async fn find(cluster: &Cluster, links: &mut Vec<Link>, limit: Duration) -> Clusters {
    if !cluster.bootstrap_servers().eq(links.iter().map(|link| link.address.as_str())) {
        *links = cluster.bootstrap_servers().map(|at| Link::new(at, cluster.settings())).collect();
    }
    let found = RefCell::new(Clusters::new());
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let ask = async |link: &mut Link| {
        if let Some(Ok(MetadataResponse { cluster_id: Some(id), .. })) =
            within(limit, link.request(&request)).await
        {
            found.borrow_mut().entry(id).or_default().push(link.address.clone());
        }
    };
    if links.len() > 1 {
        runtime::all(links.iter_mut().map(&ask).collect()).await;
    }
    found.take()
}

/// Returns `None` unless there are several clusters.
pub(super) fn check(clusters: &Clusters) -> Option<Check> {
    let names = clusters.iter().map(|(id, at)| format!("cluster {id} at {}", at.join(" and ")));
    Check::if_any("cluster-ids", &Vec::from_iter(names), REMEDY).filter(|check| check.affected > 1)
}
