//! What a run creates in a cluster, what it deletes afterwards, and what it says about the rest.

use super::plain_cluster;
use super::scenario::{Cluster, Period, Scenario, Stalled};
use super::world::{Ended, server, simulate_line};
use wire::ApiKey;

/// A cluster whose controller is not the bootstrap server.
fn with_zookeeper() -> Cluster {
    Cluster { brokers: 2, has_zookeeper: true, ..plain_cluster() }
}

fn run(flags: &str, cluster: Cluster) -> Ended {
    let line = format!(
        "-b {} --quiet --rate 20 --duration 2s --warmup 0s --producers 1 {flags}",
        server(0)
    );
    simulate_line(1, &line, &Scenario::plain(), &[cluster])
}

/// The numbers of topics and groups that remain. The notes of the run must name each of them.
fn remains(ended: &Ended, cause: &str) -> [usize; 2] {
    let (notes, catalog) = (ended.runs[0].0["notes"].to_string(), &ended.catalog);
    let is_named = catalog.topics.iter().chain(&catalog.groups).all(|name| notes.contains(name));
    assert!(is_named && notes.contains(cause), "{catalog:?}: {notes}");
    [catalog.topics.len(), catalog.groups.len()]
}

#[test]
fn run_changes_topics_at_the_controller_and_waits_for_the_quota_of_partition_changes() {
    for partition_change_interval in [0.0, 15.0] {
        let ended =
            run("--topics 3 --groups 2", Cluster { partition_change_interval, ..with_zookeeper() });
        assert_eq!((ended.exit_code, remains(&ended, "")), (0, [0, 0]));
        assert!(!ended.runs[0].0["notes"].to_string().contains("remain"));
    }
}

#[test]
fn topic_that_the_user_named_stays() {
    let ended = run("--topic orders-eu", with_zookeeper());
    assert_eq!(ended.exit_code, 0);
    assert!(ended.catalog.topics.contains("orders-eu") && ended.catalog.groups.is_empty());
}

#[test]
fn run_lists_what_it_could_not_delete_with_the_cause() {
    let denied = &[ApiKey::DeleteTopics, ApiKey::DeleteGroups];
    let ended = run("--topics 2", Cluster { denied, ..with_zookeeper() });
    assert_eq!((ended.exit_code, remains(&ended, "TOPIC_AUTHORIZATION_FAILED")), (0, [2, 1]));
    remains(&ended, "GROUP_AUTHORIZATION_FAILED");
    let ended = run("", Cluster { partition_change_interval: 300.0, ..with_zookeeper() });
    assert_eq!((ended.exit_code, remains(&ended, "THROTTLING_QUOTA_EXCEEDED")), (0, [1, 0]));
    let stall = Some((Stalled::All, Period::once(1.0, 1000.0)));
    let ended = run("--drain-timeout 1s", Cluster { brokers: 1, stall, ..with_zookeeper() });
    assert_eq!(remains(&ended, "the cluster"), [1, 1]);
}

#[test]
fn run_that_cannot_start_deletes_the_topics_that_it_has_created() {
    let ended = run("--topics 2 --cold-backlog 100", with_zookeeper());
    assert_eq!((ended.exit_code, ended.catalog.topics.len()), (1, 0));
}
