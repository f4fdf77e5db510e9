//! A voter that names no other controller, before and after its disk is replaced.

use super::recovery_site::Site;
use crate::clients::leaders::address_of;
use crate::clients::peer::Peer;
use model::DirectoryId;
use std::path::Path;
use wire::messages::{ControllerListener, VotePartition, VoteRequest, VoteResponse, VoteTopic};

fn start_first_node_alone(site: &mut Site) {
    site.start(0, &[("controller.quorum.bootstrap.servers", &format!("{}:9093", address_of(1)))]);
}

/// Sends the first node a vote request for another disk, from a cluster that does not exist.
fn claim_first_node(site: &mut Site, sender: i32) {
    let partition = VotePartition {
        replica_id: 2,
        voter_directory_id: DirectoryId([7; 16]),
        ..Default::default()
    };
    let (name, host) = ("CONTROLLER".to_owned(), address_of(sender).to_string());
    let request = VoteRequest {
        cluster_id: Some("a-stranger".to_owned()),
        voter_id: 1,
        topics: vec![VoteTopic {
            topic_name: "__cluster_metadata".to_owned(),
            partitions: vec![partition],
        }],
        candidate_endpoints: vec![ControllerListener { name, host, port: 9093 }],
    };
    let mut peer = Peer::at(&site.nodes.shared, (address_of(1), 9093).into());
    let _: Option<VoteResponse> = site.nodes.client(async move |_| peer.request(&request, 2).await);
    site.nodes.pass(3000);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn second_cluster_stops_when_its_former_voters_reach_it_and_not_for_a_stranger() {
    for seed in 0..3 {
        let mut site = Site::new(seed, 3, true);
        (0..3).for_each(|node| site.start(node, &[]));
        site.until_healthy();
        site.nodes.stop(0);
        start_first_node_alone(&mut site);
        let is_named = |why: String| why.contains("voter-configuration");
        site.until("the check", 300, |site| site.nodes.health().is_err_and(is_named));
        assert!(site.nodes.is_running(0), "a voter with its own disk stops");

        (0..3).for_each(|node| site.nodes.crash(node));
        ["/a", "/metadata"].iter().for_each(|dir| site.nodes.all[0].disk.lose(Path::new(dir)));
        start_first_node_alone(&mut site);
        site.nodes.pass(2000);
        (1..=2).for_each(|sender| claim_first_node(&mut site, sender));
        assert!(site.nodes.is_running(0), "a stranger has stopped the node");

        (1..3).for_each(|node| site.start(node, &[]));
        site.until("the stop", 100, |site| !site.nodes.is_running(0));
        (0..3).for_each(|node| site.nodes.crash(node));
        start_first_node_alone(&mut site);
        site.nodes.pass(2000);
        assert!(!site.nodes.is_running(0), "the second cluster serves after a restart");

        site.nodes.crash(0);
        ["/a", "/metadata"].iter().for_each(|dir| site.nodes.all[0].disk.lose(Path::new(dir)));
        (0..3).for_each(|node| site.start(node, &[]));
        site.until_healthy();
    }
}
