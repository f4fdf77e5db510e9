//! What befalls controllers too seldom in seeds, played step by step on whole nodes.

use super::scenes::{WIDE, calmed};
use super::*;
use crate::clients::peer::{Peer, one_record};
use crate::models::linearizable::Told;
use client::{Connection, Settings};
use model::ErrorCode;
use wire::messages::*;

impl Run {
    pub(super) fn controller_of(&self, node: i32) -> Peer {
        Peer::at(&self.shared, (address_of(node), PORT).into())
    }

    /// Who is active, as this controller sees it.
    pub(super) fn active_for(&mut self, node: i32) -> i32 {
        let mut peer = self.controller_of(node);
        let asked = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        let told: DescribeClusterResponse =
            self.visit(async move |_| peer.ask(&asked, 1).await.unwrap());
        told.controller_id
    }

    /// Whether a controller gives its vote to this one, whose log is as long as can be, in a far epoch.
    fn votes_for(&mut self, node: i32, candidate: i32) -> bool {
        let partition = VotePartition {
            replica_epoch: 1_000,
            replica_id: candidate,
            last_offset_epoch: 999,
            ..Default::default()
        };
        let topic =
            VoteTopic { topic_name: METADATA_TOPIC.to_owned(), partitions: vec![partition] };
        let asked = VoteRequest { cluster_id: None, voter_id: node, topics: vec![topic] };
        let mut peer = self.controller_of(node);
        let told: Option<VoteResponse> = self.visit(async move |_| peer.ask(&asked, 2).await);
        told.is_some_and(|told| told.topics.iter().any(|topic| topic.partitions[0].vote_granted))
    }

    /// What a controller tells who makes the topic "late", or only asks whether it could.
    fn create_at(&mut self, node: i32, only_asks: bool) -> Option<Told> {
        let mut peer = self.controller_of(node);
        self.visit(async move |_| operators::create(&mut peer, "late", only_asks).await)
    }
}

#[test]
fn no_cluster_begins_over_the_records_of_one_whose_metadata_is_away() {
    let mut run = calmed(Run::new(0, true));
    run.visit(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap());
    let before = run.read_all();
    let start_all = |run: &mut Run| {
        (0..3).for_each(|number| run.world.kill(run.members[number].machine));
        (1..=3).for_each(|broker| run.start(broker));
        run.world.run_for(Duration::from_secs(3));
    };
    run.settings = vec![("metadata.log.dir", "/not-mounted".to_owned())];
    start_all(&mut run);
    let why = run.members[0].ended.take().expect("it ends").unwrap_err();
    assert!(why.contains("has its metadata"), "{why}");
    run.settings.clear();
    start_all(&mut run);
    assert_eq!(run.read_all(), before);
}

#[test]
fn brokers_pass_over_a_node_that_has_begun_another_cluster() {
    // In some of these it was the active controller, and the others still name it.
    (0..5).for_each(|run| pass_over_the_first(calmed(Run::new(8 * run, true))));
}

fn pass_over_the_first(mut run: Run) {
    run.world.kill(run.members[0].machine);
    ["/data", "/metadata"].iter().for_each(|dir| run.members[0].disk.lose(Path::new(dir)));
    run.settings = vec![("controller.quorum.bootstrap.servers", all_at(1, PORT))];
    run.start(1);
    run.world.run_for(Duration::from_secs(2));
    run.world.kill(run.members[1].machine);
    run.start(2);
    run.world.run_for(Duration::from_secs(5));
    assert!(run.members.iter().all(|member| member.ended.borrow().is_none()));
    let mut peer = run.peer_of(2);
    let asked = DescribeClusterRequest::default();
    let told: DescribeClusterResponse =
        run.visit(async move |_| peer.ask(&asked, 0).await.unwrap());
    assert_eq!(told.brokers.iter().map(|one| one.broker_id).collect::<Vec<_>>(), [2, 3]);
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
    assert!(run.members[1].kept().contains(r#""cluster_id": """#));
}

/// The file of a controller's log, and its bytes.
pub(super) fn log_of(run: &Run, node: i32) -> (std::path::PathBuf, u64) {
    let mut files = run.members[node as usize - 1].disk.files().into_iter();
    let is_log = |path: &Path| path.extension() == Some("log".as_ref());
    files.find(|(path, _)| path.starts_with("/metadata") && is_log(path)).unwrap()
}

#[test]
fn a_controller_that_has_just_started_still_knows_rot_from_a_torn_end() {
    let mut run = calmed(Run::new(0, true));
    // How far its log is whole is noted once a minute.
    run.world.run_for(Duration::from_secs(61));
    (0..3).for_each(|number| run.world.kill(run.members[number].machine));
    run.start(1);
    run.world.run_for(Duration::from_millis(500));
    run.world.kill(run.members[0].machine);
    let (before, (log, _)) = (run.members[0].kept(), log_of(&run, 1));
    run.members[0].disk.cut(&log, 70);
    run.start(1);
    run.world.run_for(Duration::from_secs(2));
    assert_eq!((log_of(&run, 1).1, run.members[0].kept()), (70, before.clone()), "it waits");
    (2..=3).for_each(|node| run.start(node));
    run.until_it_votes(1);
    assert_ne!(run.members[0].kept().lines().nth(2), before.lines().nth(2));
}

#[test]
fn a_controller_whose_last_records_have_rotted_elects_nobody_who_lacks_them() {
    let mut run = calmed(Run::new(0, true));
    let active = run.active_for(1);
    let (rots, lacks) = (active % 3 + 1, (active + 1) % 3 + 1);
    let kill = |run: &mut Run, node: i32| run.world.kill(run.members[node as usize - 1].machine);
    kill(&mut run, lacks);
    let (log, before) = log_of(&run, rots);
    assert_eq!(run.create_at(active, false), Some(Told::Changed(true)));
    [active, rots].into_iter().for_each(|node| kill(&mut run, node));
    run.members[rots as usize - 1].disk.flip_bit(&log, before + 70, 0);
    [rots, lacks].into_iter().for_each(|node| run.start(node));
    run.world.run_for(Duration::from_secs(2));
    assert!(log_of(&run, rots).1 > before, "what is whole may be needed");
    run.start(active);
    run.until_it_votes(rots);
    let active = run.active_for(rots);
    assert_eq!(run.create_at(active, true), Some(Told::Found(true)));
}

#[test]
fn a_controller_that_was_replaced_tells_nothing_of_how_it_was() {
    let mut run = Run::new(0, true);
    // It writes nothing meanwhile, for which an answer would wait in any case.
    let patient = ["controller.quorum.fetch.timeout.ms", "broker.session.timeout.ms"];
    run.settings = patient.map(|name| (name, "4000".to_owned())).to_vec();
    let mut run = calmed(run);
    // Only the active one stays that patient.
    let old = run.active_for(1);
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    run.settings.remove(0);
    for other in others {
        run.world.kill(run.members[other as usize - 1].machine);
        run.start(other);
        run.until_whole_for(Duration::from_millis(300));
    }
    assert_eq!(run.active_for(others[0]), old);
    for other in others {
        let [here, there] = [old, other].map(|node| run.members[node as usize - 1].machine);
        run.world.cut_link(here, there, true);
        run.world.cut_link(there, here, true);
    }
    run.world.run_for(Duration::from_millis(1_000));
    let new = run.active_for(others[0]);
    assert_eq!(run.create_at(new, false), Some(Told::Changed(true)));
    assert_eq!(run.active_for(old), old);
    assert_eq!(run.create_at(old, true), None);
    // Nor who has a vote, and who has none.
    let has = vote_scenes::giving(new, run.may_lose_vote(new).unwrap_or(TopicId([1; 16])), new);
    let has_none = RemoveRaftVoterRequest { cluster_id: None, voter_id: 9, ..Default::default() };
    let mut peer = run.controller_of(old);
    let told: (Option<AddRaftVoterResponse>, Option<RemoveRaftVoterResponse>) =
        run.visit(async move |_| (peer.ask(&has, 0).await, peer.ask(&has_none, 0).await));
    assert_eq!(told, (None, None));
}

#[test]
fn an_old_copy_of_the_controllers_log_removes_no_topic() {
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
    assert_eq!(run.create_at(active, false), Some(Told::Changed(true)));
    run.world.run_for(Duration::from_secs(2));
    run.visit(async |mut leaders| leaders.produce("late", 0, -1, &one_record(7)).await.unwrap());
    // Its record is in a file of its own then.
    run.restart_with(1, |_| ());
    let with = has(&run);
    assert!(with > without);
    for (member, old) in run.members.iter().zip(&old) {
        run.world.kill(member.machine);
        old.iter().for_each(|(saved, path)| member.disk.restore(path, saved));
    }
    // Again and again, as a service is started: their log grows meanwhile.
    for _ in 0..3 {
        run.members.iter().for_each(|member| run.world.kill(member.machine));
        (1..=3).for_each(|node| run.start(node));
        run.world.run_for(Duration::from_secs(3));
        let mut ends = run.members.iter().filter_map(|member| member.ended.take());
        let why = ends.next().expect("one ends").unwrap_err();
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
fn who_is_elected_while_the_one_before_is_silent_is_followed_at_once() {
    // It matters only if a follower is connecting to the silent one just then.
    for wait_ms in (0..200).step_by(10) {
        let mut run = calmed(Run::new(0, true));
        run.world.run_for(Duration::from_millis(wait_ms));
        let old = run.active_for(1);
        let other = old % 3 + 1;
        let epoch = |run: &Run| {
            let kept = run.members[other as usize - 1].kept();
            let told = kept.lines().find_map(|line| line.trim().strip_prefix(r#""epoch": "#));
            told.unwrap().trim_end_matches(',').parse::<i32>().unwrap()
        };
        run.world.cut_power(run.members[old as usize - 1].machine);
        let (before, began) = (epoch(&run), run.world.now());
        while [-1, old].contains(&run.active_for(other)) {
            assert!(run.world.now() < began + ENDING, "nobody is elected");
        }
        let elected_in = epoch(&run);
        run.world.run_for(Duration::from_secs(1));
        assert!(elected_in > before);
        assert_eq!(epoch(&run), elected_in, "it has resigned, after {wait_ms} ms");
    }
}

#[test]
fn a_controller_votes_once_in_an_epoch_also_if_its_disk_fails() {
    const EIO: i32 = 5;
    for failure in [None, Some(EIO)] {
        let mut run = Run::new(0, true);
        run.wear = Wear::Refusals;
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
fn nothing_is_decided_that_only_the_disk_of_the_active_controller_has() {
    let mut run = calmed(Run::new(0, true));
    let active = run.active_for(1);
    let (slow, away) = (active % 3 + 1, (active + 1) % 3 + 1);
    run.world.kill(run.members[away as usize - 1].machine);
    run.world.run_for(Duration::from_secs(1));
    assert_eq!(run.create_at(active, true), Some(Told::Found(false)));
    run.members[slow as usize - 1].disk.set_slowness(1_000_000);
    assert_eq!(run.create_at(active, false), Some(Told::Unknown(true)));
}

#[test]
fn a_controller_that_is_gone_takes_no_broker_of_its_id_along() {
    let mut run = calmed(Run::new(0, true));
    let listener = format!("PLAINTEXT://{}:9092", address_of(3));
    run.settings = vec![("process.roles", "broker".to_owned()), ("listeners", listener)];
    run.world.kill(run.members[2].machine);
    run.start(3);
    run.until_whole_for(Duration::from_secs(2));
}

#[test]
fn no_vote_is_taken_away_that_a_majority_needs() {
    let mut run = calmed(Run::new(0, true));
    let away = run.active_for(1);
    run.world.kill(run.members[away as usize - 1].machine);
    // The next one has yet to miss it.
    while [-1, away].contains(&run.active_for(away % 3 + 1)) {}
    let active = run.active_for(away % 3 + 1);
    let lives = 6 - active - away;
    for (voter_id, expected) in [(lives, ErrorCode::InvalidRequest), (away, ErrorCode::None)] {
        let asked = RemoveRaftVoterRequest { cluster_id: None, voter_id, ..Default::default() };
        let mut peer = run.controller_of(active);
        let told: RemoveRaftVoterResponse =
            run.visit(async move |_| peer.ask(&asked, 0).await.unwrap());
        assert_eq!(ErrorCode::from_code(told.error_code), expected);
    }
}

#[test]
fn a_client_does_not_hear_that_another_controller_is_active_now() {
    let mut run = Run::new(0, true);
    // Nobody is fenced meanwhile.
    run.settings = vec![("broker.session.timeout.ms", "9000".to_owned())];
    let mut run = calmed(run);
    let active = run.active_for(1);
    let here = run.members[active as usize - 1].machine;
    for there in run.members.iter().map(|member| member.machine).filter(|there| *there != here) {
        run.world.cut_link(here, there, true);
    }
    let create = async move |_| {
        let at = format!("{}:9092", address_of(active));
        let mut connection = Connection::open(&at, &Settings::plaintext("operator")).await.unwrap();
        let name = "late".to_owned();
        let topic = CreatableTopic { name, replication_factor: Some(1), ..Default::default() };
        let asked = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        connection.ask::<_, CreateTopicsResponse>(&asked).await.unwrap().topics[0].error_code
    };
    let told = run.visit_while(create, |run| {
        run.world.run_for(Duration::from_secs(1));
        run.heal(active as usize - 1);
    });
    assert_eq!(ErrorCode::from_code(told), ErrorCode::None);
}

#[test]
fn a_controller_with_the_directory_of_another_cluster_says_so() {
    let mut run = calmed(Run::new(0, true));
    run.world.kill(run.members[0].machine);
    ["/data", "/metadata"].iter().for_each(|dir| run.members[0].disk.lose(Path::new(dir)));
    for servers in [all_at(1, PORT), all_at(3, PORT)] {
        assert_eq!(run.members[0].ended.take(), None);
        run.world.kill(run.members[0].machine);
        run.settings = vec![("controller.quorum.bootstrap.servers", servers)];
        run.start(1);
        run.world.run_for(Duration::from_secs(15));
    }
    let why = run.members[0].ended.take().expect("it ends").unwrap_err();
    assert!(why.contains("/metadata belongs to cluster"), "{why}");
}

#[test]
fn controllers_that_name_different_others_begin_one_cluster_at_most() {
    let mut run = Run::new(0, true);
    for (node, named) in [(1, [1, 3]), (2, [2, 3]), (3, [2, 3])] {
        let servers = named.map(|id| format!("{}:{PORT}", address_of(id))).join(",");
        run.settings = vec![("controller.quorum.bootstrap.servers", servers)];
        run.start(node);
        run.world.run_for(Duration::from_millis(1_050));
    }
    run.world.run_for(Duration::from_secs(2));
    let cluster_of = |member: &Member| {
        member.kept().lines().find(|line| line.contains("cluster_id")).unwrap().to_owned()
    };
    let clusters: Vec<String> = run.members.iter().map(cluster_of).collect();
    assert!(
        clusters.iter().all(|one| *one == clusters[0] && !one.contains(r#""""#)),
        "{clusters:?}"
    );
}

#[test]
fn the_active_controller_tells_the_levels_of_features() {
    let mut run = calmed(Run::new(0, true));
    let active = run.active_for(1);
    let mut peer = run.controller_of(active);
    let told: ApiVersionsResponse =
        run.visit(async move |_| peer.ask(&ApiVersionsRequest::default(), 4).await.unwrap());
    let is_told = |name| told.features.iter().any(|one| one.name == name);
    assert!(is_told("metadata.version") && is_told("kraft.version"));
}

#[test]
fn a_controller_tells_of_no_cluster_that_it_could_forget() {
    let mut run = Run::new(0, true);
    run.members[0].disk.set_slowness(20);
    (1..=3).for_each(|node| run.start(node));
    let mut peer = run.controller_of(1);
    let told = run.visit(async move |_| {
        let asked = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        loop {
            timer::sleep(Duration::from_millis(1)).await;
            let told: Option<DescribeClusterResponse> = peer.ask(&asked, 1).await;
            if let Some(told) = told.filter(|told| !told.cluster_id.is_empty()) {
                break told.cluster_id;
            }
        }
    });
    run.world.cut_power(run.members[0].machine);
    assert!(run.members[0].kept().contains(&told));
}

#[test]
fn a_controller_that_begins_alone_has_room_for_the_brokers_that_join() {
    let mut run = Run::new(0, true);
    run.settings = vec![("controller.quorum.bootstrap.servers", String::new())];
    run.start(1);
    run.world.run_for(Duration::from_secs(2));
    let mut peers: Vec<Peer> = (0..100).map(|_| run.controller_of(1)).collect();
    run.visit(async move |_| {
        for at in (0..100).chain(0..100) {
            let told: Option<ApiVersionsResponse> =
                peers[at].ask(&ApiVersionsRequest::default(), 4).await;
            assert!(told.is_some(), "connection {at} was closed");
        }
    });
}
