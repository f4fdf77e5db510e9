//! Scripted scenarios on complete nodes, for controller faults that random seeds rarely reach.

use super::scenes::{WIDE, calmed};
use super::*;
use crate::clients::peer::{Peer, one_record};
use crate::models::linearizable::CallResult;
use client::{Connection, Settings};
use model::{DirectoryId, ErrorCode};
use wire::messages::*;

impl Run {
    pub(super) fn controller_of(&self, node: i32) -> Peer {
        Peer::at(&self.shared, (address_of(node), PORT).into())
    }

    /// The active controller, according to this node.
    pub(super) fn active_for(&mut self, node: i32) -> i32 {
        let mut peer = self.controller_of(node);
        let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        let response: DescribeClusterResponse =
            self.run_client(async move |_| peer.request(&request, 1).await.unwrap());
        response.controller_id
    }

    /// Whether a controller grants its vote to a candidate with an up-to-date log and a much higher
    /// epoch.
    fn votes_for(&mut self, node: i32, candidate: i32) -> bool {
        let partition = VotePartition {
            replica_epoch: 1_000,
            replica_id: candidate,
            last_offset_epoch: 999,
            ..Default::default()
        };
        let topic =
            VoteTopic { topic_name: METADATA_TOPIC.to_owned(), partitions: vec![partition] };
        let request = VoteRequest {
            candidate_endpoints: Vec::new(),
            cluster_id: None,
            voter_id: node,
            topics: vec![topic],
        };
        let mut peer = self.controller_of(node);
        let response: Option<VoteResponse> =
            self.run_client(async move |_| peer.request(&request, 2).await);
        response.is_some_and(|reported| {
            reported.topics.iter().any(|topic| topic.partitions[0].vote_granted)
        })
    }

    /// Creates the topic "late" at a controller, or only validates the request.
    fn create_at(&mut self, node: i32, validate_only: bool) -> Option<CallResult> {
        let mut peer = self.controller_of(node);
        self.run_client(async move |_| operators::create(&mut peer, "late", validate_only).await)
    }
}

#[test]
fn nodes_with_data_but_no_metadata_do_not_bootstrap_a_new_cluster() {
    let mut run = calmed(Run::new(0, true));
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap());
    let before = run.read_all();
    let start_all = |run: &mut Run| {
        (0..3).for_each(|number| run.world.kill(run.members[number].machine));
        (1..=3).for_each(|broker| run.start(broker));
        run.world.run_for(Duration::from_secs(3));
    };
    run.settings = vec![("metadata.log.dir", "/not-mounted".to_owned())];
    start_all(&mut run);
    let why = run.members[0].ended.take().expect("the node exits").unwrap_err();
    assert!(why.contains("has its metadata"), "{why}");
    run.settings.clear();
    start_all(&mut run);
    assert_eq!(run.read_all(), before);
}

#[test]
fn brokers_ignore_a_node_that_bootstrapped_another_cluster() {
    // With some of these seeds node 1 was the active controller, and the others still list it.
    (0..5).for_each(|run| check_first_node_is_ignored(calmed(Run::new(8 * run, true))));
}

fn check_first_node_is_ignored(mut run: Run) {
    run.world.kill(run.members[0].machine);
    ["/data", "/metadata"].iter().for_each(|dir| run.members[0].disk.lose(Path::new(dir)));
    run.settings = vec![("controller.quorum.bootstrap.servers", all_at(1, PORT))];
    run.start(1);
    run.world.run_for(Duration::from_secs(2));
    run.world.kill(run.members[1].machine);
    run.start(2);
    run.world.run_for(Duration::from_secs(5));
    let why = run.members[0].ended.take().expect("the second cluster stops").unwrap_err();
    assert!(why.contains("founded a new cluster on an empty directory"), "{why}");
    assert!(run.members[1..].iter().all(|member| member.ended.borrow().is_none()));
    let mut peer = run.peer_of(2);
    let request = DescribeClusterRequest::default();
    let response: DescribeClusterResponse =
        run.run_client(async move |_| peer.request(&request, 0).await.unwrap());
    assert_eq!(response.brokers.iter().map(|one| one.broker_id).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn a_controller_without_its_log_does_not_join_another_cluster() {
    let mut run = calmed(Run::new(0, true));
    (0..2).for_each(|number| run.world.kill(run.members[number].machine));
    (0..2).for_each(|number| run.members[number].disk.lose(Path::new("/metadata")));
    run.members[0].disk.lose(Path::new("/data"));
    run.settings = vec![("controller.quorum.bootstrap.servers", all_at(1, PORT))];
    run.start(1);
    run.world.run_for(Duration::from_secs(1));
    run.start(2);
    run.world.run_for(Duration::from_secs(1));
    run.world.kill(run.members[1].machine);
    assert!(run.members[1].controller_state().contains(r#""cluster_id": """#));
}

/// The path and length of a controller's metadata log file.
pub(super) fn log_of(run: &Run, node: i32) -> (std::path::PathBuf, u64) {
    let mut files = run.members[node as usize - 1].disk.files().into_iter();
    let is_log = |path: &Path| path.extension() == Some("log".as_ref());
    files.find(|(path, _)| path.starts_with("/metadata") && is_log(path)).unwrap()
}

#[test]
fn restarted_controller_distinguishes_corruption_from_torn_tail() {
    let mut run = calmed(Run::new(0, true));
    // The length of the intact log is recorded once a minute.
    run.world.run_for(Duration::from_secs(61));
    (0..3).for_each(|number| run.world.kill(run.members[number].machine));
    run.start(1);
    run.world.run_for(Duration::from_millis(500));
    run.world.kill(run.members[0].machine);
    let (before, (log, _)) = (run.members[0].controller_state(), log_of(&run, 1));
    run.members[0].disk.truncate(&log, 70);
    run.start(1);
    run.world.run_for(Duration::from_secs(2));
    assert_eq!(
        (log_of(&run, 1).1, run.members[0].controller_state()),
        (70, before.clone()),
        "nothing changes"
    );
    (2..=3).for_each(|node| run.start(node));
    run.wait_until_voter(1);
    assert_ne!(run.members[0].controller_state().lines().nth(2), before.lines().nth(2));
}

#[test]
fn controller_with_corrupt_tail_does_not_elect_node_lacking_those_records() {
    let mut run = calmed(Run::new(0, true));
    let active = run.active_for(1);
    let (corrupt, lagging) = (active % 3 + 1, (active + 1) % 3 + 1);
    let kill = |run: &mut Run, node: i32| run.world.kill(run.members[node as usize - 1].machine);
    kill(&mut run, lagging);
    let (log, before) = log_of(&run, corrupt);
    assert_eq!(run.create_at(active, false), Some(CallResult::Changed(true)));
    [active, corrupt].into_iter().for_each(|node| kill(&mut run, node));
    run.members[corrupt as usize - 1].disk.flip_bit(&log, before + 70, 0);
    [corrupt, lagging].into_iter().for_each(|node| run.start(node));
    run.world.run_for(Duration::from_secs(2));
    assert!(log_of(&run, corrupt).1 > before, "the intact records are kept");
    run.start(active);
    run.wait_until_voter(corrupt);
    let active = run.active_for(corrupt);
    assert_eq!(run.create_at(active, true), Some(CallResult::Found(true)));
}

#[test]
fn deposed_controller_serves_no_stale_reads() {
    let mut run = Run::new(0, true);
    // With long timeouts the controller writes nothing meanwhile. A pending write would delay the
    // response anyway.
    let patient = ["controller.quorum.fetch.timeout.ms", "broker.session.timeout.ms"];
    run.settings = patient.map(|name| (name, "4000".to_owned())).to_vec();
    let mut run = calmed(run);
    // Only the active controller keeps the long fetch timeout.
    let old = run.active_for(1);
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    run.settings.remove(0);
    for other in others {
        run.world.kill(run.members[other as usize - 1].machine);
        run.start(other);
        run.wait_until_stable(Duration::from_millis(300));
    }
    assert_eq!(run.active_for(others[0]), old);
    for other in others {
        let [here, there] = [old, other].map(|node| run.members[node as usize - 1].machine);
        run.world.set_partitioned(here, there, true);
        run.world.set_partitioned(there, here, true);
    }
    run.world.run_for(Duration::from_millis(1_000));
    let new = run.active_for(others[0]);
    assert_eq!(run.create_at(new, false), Some(CallResult::Changed(true)));
    assert_eq!(run.active_for(old), old);
    assert_eq!(run.create_at(old, true), None);
    // The deposed controller must not reveal its stale voter set either.
    let has = vote_scenes::add_voter_request(
        new,
        run.expendable_voter(new).unwrap_or(DirectoryId([1; 16])),
        new,
    );
    let has_none = RemoveRaftVoterRequest { cluster_id: None, voter_id: 9, ..Default::default() };
    let mut peer = run.controller_of(old);
    let response: (Option<AddRaftVoterResponse>, Option<RemoveRaftVoterResponse>) = run
        .run_client(async move |_| (peer.request(&has, 0).await, peer.request(&has_none, 0).await));
    assert_eq!(response, (None, None));
}

#[test]
fn restoring_an_old_metadata_log_stops_the_node_instead_of_deleting_newer_topics() {
    let mut run = calmed(Run::new(0, true));
    let copies = |run: &Run| {
        let of = |member: &Member| {
            let files = member.disk.files().into_iter().map(|(path, _)| path);
            let files = files.filter(|path| path.starts_with("/metadata"));
            files.map(|path| (member.disk.copy_of(&path), path)).collect::<Vec<_>>()
        };
        run.members.iter().map(of).collect::<Vec<_>>()
    };
    let has = |run: &Run| {
        let files = run.members[0].disk.files().into_iter();
        files.filter(|(path, _)| path.starts_with("/data/partitions")).count()
    };
    let (old, without) = (copies(&run), has(&run));
    let active = run.active_for(1);
    assert_eq!(run.create_at(active, false), Some(CallResult::Changed(true)));
    run.world.run_for(Duration::from_secs(2));
    run.run_client(async |mut leaders| {
        leaders.produce("late", 0, -1, &one_record(7)).await.unwrap()
    });
    // After the restart, the record is in a segment file.
    run.restart_with(1, |_| ());
    let with = has(&run);
    assert!(with > without);
    for (member, old) in run.members.iter().zip(&old) {
        run.world.kill(member.machine);
        old.iter().for_each(|(saved, path)| member.disk.restore(path, saved));
    }
    // Restart repeatedly, as a service manager would. The metadata log grows meanwhile.
    for _ in 0..3 {
        run.members.iter().for_each(|member| run.world.kill(member.machine));
        (1..=3).for_each(|node| run.start(node));
        run.world.run_for(Duration::from_secs(3));
        let mut ends = run.members.iter().filter_map(|member| member.ended.take());
        let why = ends.next().expect("a node exits").unwrap_err();
        assert!(why.contains("metadata-seen") && has(&run) == with, "{why}");
    }
    for member in &run.members {
        run.world.kill(member.machine);
        member.disk.lose(Path::new("/data/metadata-seen"));
    }
    (1..=3).for_each(|node| run.start(node));
    run.wait("that it is given up", |run| has(run) == without);
}

#[test]
fn new_leader_is_followed_promptly_while_old_leader_is_unresponsive() {
    // The delay varies, to catch a follower while it is connecting to the unresponsive leader.
    for wait_ms in (0..200).step_by(10) {
        let mut run = calmed(Run::new(0, true));
        run.world.run_for(Duration::from_millis(wait_ms));
        let old = run.active_for(1);
        let other = old % 3 + 1;
        let epoch = |run: &Run| {
            let kept = run.members[other as usize - 1].controller_state();
            let value = kept.lines().find_map(|line| line.trim().strip_prefix(r#""epoch": "#));
            value.unwrap().trim_end_matches(',').parse::<i32>().unwrap()
        };
        run.world.cut_power(run.members[old as usize - 1].machine);
        let (before, began) = (epoch(&run), run.world.now());
        while [-1, old].contains(&run.active_for(other)) {
            assert!(run.world.now() < began + WAIT_TIMEOUT, "no leader was elected");
        }
        let elected_in = epoch(&run);
        run.world.run_for(Duration::from_secs(1));
        assert!(elected_in > before);
        assert_eq!(epoch(&run), elected_in, "the leader resigned; delay {wait_ms} ms");
    }
}

#[test]
fn controller_votes_once_per_epoch_even_if_its_disk_fails() {
    const EIO: i32 = 5;
    for failure in [None, Some(EIO)] {
        let mut run = Run::new(0, true);
        run.extra_faults = ExtraFaults::DiskErrors;
        let mut run = calmed(run);
        (1..3).for_each(|number| run.world.kill(run.members[number].machine));
        run.world.run_for(Duration::from_secs(1));
        run.members[0].disk.set_failing(failure);
        let first = run.votes_for(1, 2);
        run.world.cut_power(run.members[0].machine);
        run.members[0].disk.set_failing(None);
        run.start(1);
        run.world.run_for(Duration::from_secs(1));
        assert_eq!([first, run.votes_for(1, 3)], [failure.is_none(), failure.is_some()]);
    }
}

#[test]
fn record_durable_only_on_active_controller_is_not_committed() {
    let mut run = calmed(Run::new(0, true));
    let active = run.active_for(1);
    let (slow, away) = (active % 3 + 1, (active + 1) % 3 + 1);
    run.world.kill(run.members[away as usize - 1].machine);
    run.world.run_for(Duration::from_secs(1));
    assert_eq!(run.create_at(active, true), Some(CallResult::Found(false)));
    run.members[slow as usize - 1].disk.set_slowness(1_000_000);
    assert_eq!(run.create_at(active, false), Some(CallResult::Unknown(true)));
}

#[test]
fn combined_node_restarted_as_broker_only_stays_in_cluster() {
    let mut run = calmed(Run::new(0, true));
    let listener = format!("PLAINTEXT://{}:9092", address_of(3));
    run.settings = vec![("process.roles", "broker".to_owned()), ("listeners", listener)];
    run.world.kill(run.members[2].machine);
    run.start(3);
    run.wait_until_stable(Duration::from_secs(2));
}

#[test]
fn removing_voter_needed_for_majority_is_rejected() {
    let mut run = calmed(Run::new(0, true));
    let away = run.active_for(1);
    run.world.kill(run.members[away as usize - 1].machine);
    // The new leader has not yet noticed that the old one is down.
    while [-1, away].contains(&run.active_for(away % 3 + 1)) {}
    let active = run.active_for(away % 3 + 1);
    let lives = 6 - active - away;
    for (voter_id, expected) in [(lives, ErrorCode::InvalidRequest), (away, ErrorCode::None)] {
        let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, ..Default::default() };
        let mut peer = run.controller_of(active);
        let response: RemoveRaftVoterResponse =
            run.run_client(async move |_| peer.request(&request, 0).await.unwrap());
        assert_eq!(ErrorCode::from_code(response.error_code), expected);
    }
}

#[test]
fn forwarded_create_topics_request_succeeds_across_a_controller_failover() {
    let mut run = Run::new(0, true);
    // The long session timeout prevents fencing during the test.
    run.settings = vec![("broker.session.timeout.ms", "9000".to_owned())];
    let mut run = calmed(run);
    let active = run.active_for(1);
    let here = run.members[active as usize - 1].machine;
    for there in run.members.iter().map(|member| member.machine).filter(|there| *there != here) {
        run.world.set_partitioned(here, there, true);
    }
    let create = async move |_| {
        let at = format!("{}:9092", address_of(active));
        let mut connection = Connection::open(&at, &Settings::plaintext("operator")).await.unwrap();
        let name = "late".to_owned();
        let topic = CreatableTopic { name, replication_factor: Some(1), ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        connection.request::<_, CreateTopicsResponse>(&request).await.unwrap().topics[0].error_code
    };
    let reported = run.run_client_while(create, |run| {
        run.world.run_for(Duration::from_secs(1));
        run.heal(active as usize - 1);
    });
    assert_eq!(ErrorCode::from_code(reported), ErrorCode::None);
}

#[test]
fn controller_with_directory_of_another_cluster_exits_with_error() {
    let mut run = calmed(Run::new(0, true));
    (0..3).for_each(|number| run.world.kill(run.members[number].machine));
    ["/data", "/metadata"].iter().for_each(|dir| run.members[0].disk.lose(Path::new(dir)));
    for count in [1, 3] {
        assert_eq!(run.members[0].ended.take(), None);
        run.world.kill(run.members[0].machine);
        run.settings = vec![("controller.quorum.bootstrap.servers", all_at(count, PORT))];
        (1..=count).for_each(|node| run.start(node));
        run.world.run_for(Duration::from_secs(15));
    }
    let why = run.members[0].ended.take().expect("the node exits").unwrap_err();
    assert!(why.contains("/metadata belongs to cluster"), "{why}");
}

#[test]
fn controllers_with_different_bootstrap_lists_form_one_cluster() {
    let mut run = Run::new(0, true);
    for (node, named) in [(1, [1, 3]), (2, [2, 3]), (3, [2, 3])] {
        let servers = named.map(|id| format!("{}:{PORT}", address_of(id))).join(",");
        run.settings = vec![("controller.quorum.bootstrap.servers", servers)];
        run.start(node);
        run.world.run_for(Duration::from_millis(1_050));
    }
    run.world.run_for(Duration::from_secs(2));
    let cluster_of = |member: &Member| {
        member
            .controller_state()
            .lines()
            .find(|line| line.contains("cluster_id"))
            .unwrap()
            .to_owned()
    };
    let clusters: Vec<String> = run.members.iter().map(cluster_of).collect();
    assert!(
        clusters.iter().all(|one| *one == clusters[0] && !one.contains(r#""""#)),
        "{clusters:?}"
    );
}

#[test]
fn active_controller_advertises_feature_levels() {
    let mut run = calmed(Run::new(0, true));
    let active = run.active_for(1);
    let mut peer = run.controller_of(active);
    let response: ApiVersionsResponse = run
        .run_client(async move |_| peer.request(&ApiVersionsRequest::default(), 4).await.unwrap());
    let is_advertised = |name| response.features.iter().any(|one| one.name == name);
    assert!(is_advertised("metadata.version") && is_advertised("kraft.version"));
}

#[test]
fn controller_reports_cluster_id_only_after_it_is_durable() {
    let mut run = Run::new(0, true);
    run.members[0].disk.set_slowness(20);
    (1..=3).for_each(|node| run.start(node));
    let mut peer = run.controller_of(1);
    let response = run.run_client(async move |_| {
        let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        loop {
            timer::sleep(Duration::from_millis(1)).await;
            let response: Option<DescribeClusterResponse> = peer.request(&request, 1).await;
            if let Some(response) = response.filter(|told| !told.cluster_id.is_empty()) {
                break response.cluster_id;
            }
        }
    });
    run.world.cut_power(run.members[0].machine);
    assert!(run.members[0].controller_state().contains(&response));
}

#[test]
fn controller_bootstrapped_alone_accepts_many_connections() {
    let mut run = Run::new(0, true);
    run.settings = vec![("controller.quorum.bootstrap.servers", String::new())];
    run.start(1);
    run.world.run_for(Duration::from_secs(2));
    let mut peers: Vec<Peer> = (0..100).map(|_| run.controller_of(1)).collect();
    run.run_client(async move |_| {
        for at in (0..100).chain(0..100) {
            let response: Option<ApiVersionsResponse> =
                peers[at].request(&ApiVersionsRequest::default(), 4).await;
            assert!(response.is_some(), "connection {at} was closed");
        }
    });
}
