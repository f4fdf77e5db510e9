//! Shadows, lost log ends and long absences, with these properties:
//!
//! 1. No default of another broker deletes a record that the first one's would keep.
//! 2. No group of any kind skips a record that is written after a loss.
//! 3. A deleted key stays deleted, and an old copy stays until a new one is complete.
//! 4. None of the rules behind these acts in ordinary restarts and elections.

use super::recovery_site::{Site, TABLE};
use crate::clients::leaders::address_of;
use crate::shared::PLAIN;
use std::path::Path;
use storage::directory::notes;

const MOVED_BACK: &str = "Moved a group back";
const REBUILDS: &str = "the partition is copied again";
const CONFLICT: &str = "would delete more than another broker's";
/// The defaults that would delete the records of `PLAIN`, which are a month old.
const DELETING: [(&str, &str); 3] = [
    ("log.retention.ms", "604800000"),
    ("log.retention.bytes", "1"),
    ("log.cleanup.policy", "compact"),
];

/// Runs a simulation for each seed, and requires that one of them reports the case of interest.
fn for_seeds(count: u64, simulation: fn(u64) -> bool) {
    let run = |seed| {
        println!("seed {seed}");
        simulation(seed)
    };
    assert!((0..count).filter(|seed| run(*seed)).count() > 0, "no seed has met the case");
}

/// A source with both topics, and its shadow, which has caught up.
fn with_shadow(seed: u64) -> (Site, Vec<(&'static str, &'static str)>) {
    let mut site = Site::new(seed, 2, false);
    let retention = site.one_of(&["-1", "31536000000"]);
    site.start(0, &[("log.retention.ms", retention)]);
    site.create(PLAIN, &[1], &[("segment.bytes", "200000")]);
    site.create(TABLE, &[1], &[]);
    site.consume();
    site.write(5, -1, 100_000);
    site.update(0..20, false);
    site.consume();
    let own = vec![site.one_of(&DELETING)];
    start_shadow(&mut site, &own);
    site.until("the first copy", 100, |site| site.read(1, PLAIN).is_some_and(|it| it.len() == 5));
    site.nodes.pass(1000);
    (site, own)
}

fn start_shadow(site: &mut Site, own: &[(&'static str, &str)]) {
    let source = format!("{}:9092", address_of(1));
    site.start(1, &[own, &[("weir.shadow.of", &source)]].concat());
}

/// Loses the source, and makes the shadow writable.
fn promote(site: &mut Site, own: &[(&'static str, &str)]) {
    (0..2).for_each(|node| site.nodes.crash(node));
    let promotion = async { notes::promote(&[Path::new("/a")], "source").await.unwrap() };
    site.nodes.run_on(site.nodes.all[1].machine, promotion);
    site.start(1, own);
    site.serving = Some(1);
    site.nodes.pass(2000);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn promoted_shadow_keeps_old_records_and_lets_no_group_skip() {
    for_seeds(6, |seed| {
        let (mut site, own) = with_shadow(seed);
        site.nodes.stop(1);
        site.write(120, -1, 100_000);
        site.consume();
        start_shadow(&mut site, &own);
        let copied = site.one_of(&[10, 30, 60]);
        site.until("a part of the records", 0, |site| site.end_at(1) > copied);
        promote(&mut site, &own);
        let offsets = site.read(1, PLAIN).expect("the first records are deleted");
        assert!(offsets.len() >= 5 && offsets.iter().zip(0..).all(|(it, at)| it.0 == at));
        assert!(!site.has_logged("did not store the defaults"));
        site.check_no_skip();
        site.has_logged(MOVED_BACK)
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn long_absent_shadow_drops_deleted_keys_and_keeps_its_old_copy_until_then() {
    for_seeds(10, |seed| {
        let (mut site, own) = with_shadow(seed);
        let (old, days) = (site.table.clone(), site.one_of(&[0, 2, 30]));
        site.nodes.crash(1);
        site.delete_keys_and_wait(days);
        start_shadow(&mut site, &own);
        if days > 0 && seed % 2 == 0 {
            site.until("the new copy", 1, |site| site.has_logged(REBUILDS));
            let ms = site.nodes.random.below(30);
            site.nodes.pass(ms);
            promote(&mut site, &own);
            let table = site.table_of(1).expect("the partition is offline");
            assert!(table == old || table == site.table, "{table:?} was never the source's");
            return table == old;
        }
        site.until("the deletions", 500, |site| site.table_of(1).as_ref() == Some(&site.table));
        site.update(0..3, false);
        site.nodes.crash(1);
        start_shadow(&mut site, &own);
        site.until("the updates", 500, |site| site.table_of(1).as_ref() == Some(&site.table));
        assert_eq!(site.has_logged(REBUILDS), days > 0);
        false
    });
}

fn cluster(seed: u64) -> Site {
    let mut site = Site::new(seed, 3, true);
    (0..3).for_each(|node| site.start(node, &[]));
    site
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn long_absent_replica_drops_deleted_keys() {
    for_seeds(5, |seed| {
        let mut site = cluster(seed);
        site.create(TABLE, &[1, 2, 3], &[]);
        site.update(0..20, false);
        let (absent, days) = (site.one_of(&[0, 1, 2]), [2, 9, 400][seed as usize % 3]);
        site.nodes.stop(absent);
        site.delete_keys_and_wait(days);
        site.start(absent, &[]);
        if seed >= 3 {
            let ms = site.nodes.random.below(1500);
            site.nodes.pass(ms);
            site.nodes.crash(absent);
            site.start(absent, &[]);
        }
        site.until_healthy();
        site.until("the replica", 300, |site| site.table_of(absent).is_some());
        site.nodes.pass(1000);
        assert_eq!(site.table_of(absent).as_ref(), Some(&site.table));
        // The other replicas keep their tombstones for a further week.
        assert_eq!(site.has_logged(REBUILDS), days > 8);
        days > 8
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn absent_replica_returns_although_an_older_broker_is_unreachable() {
    let mut site = Site::new(0, 3, true);
    let closed_port = format!("PLAINTEXT://{}:9", address_of(3));
    let unreachable = [("advertised.listeners", &*closed_port)];
    (0..2).for_each(|node| site.start(node, &[]));
    site.start(2, &unreachable);
    site.create(TABLE, &[1, 2], &[]);
    site.update(0..20, false);
    // The leader compacts only if the unreachable broker has registered after it.
    site.nodes.stop(2);
    site.start(2, &unreachable);
    site.nodes.pass(3000);
    site.nodes.stop(1);
    site.delete_keys_and_wait(9);
    site.start(1, &[]);
    site.until("the deletions", 300, |site| site.table_of(1).as_ref() == Some(&site.table));
    assert!(site.has_logged(REBUILDS));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn broker_with_other_defaults_deletes_only_what_every_broker_would() {
    for_seeds(3, |seed| {
        let mut site = cluster(seed);
        site.create(PLAIN, &[1], &[("segment.bytes", "1024")]);
        site.write(10, -1, 600);
        let own = [DELETING[seed as usize % 3]];
        site.nodes.stop(0);
        site.start(0, &own);
        site.until_healthy();
        // The broker remembers the defaults of one that is down.
        site.nodes.stop(1);
        site.nodes.crash(0);
        site.start(0, &own);
        site.until("the leader", 300, |site| {
            site.has_logged(CONFLICT) && site.read(0, PLAIN).is_some()
        });
        site.nodes.pass(2000);
        assert_eq!(site.read(0, PLAIN).map(|all| all.len()), Some(10));
        site.nodes.stop(2);
        (1..3).for_each(|node| site.start(node, &own));
        site.until("the deletion", 500, |site| {
            site.nodes.health().is_ok() && site.read(0, PLAIN).is_none_or(|all| all.len() < 10)
        });
        true
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn no_group_skips_records_after_a_power_failure_takes_the_tail() {
    for_seeds(10, |seed| {
        let is_cluster = seed % 3 == 2;
        let mut site = Site::new(seed, if is_cluster { 3 } else { 1 }, is_cluster);
        (0..site.nodes.all.len()).for_each(|node| site.start(node, &[]));
        let (durability, acks) = site.one_of(&[("acks", 1), ("acks", 1), ("os", -1)]);
        site.create(PLAIN, &[1], &[("weir.durability", durability)]);
        site.consume();
        site.write(5, acks, 8);
        site.nodes.pass(2000);
        site.write(30, acks, 8);
        site.consume();
        for _ in 0..site.one_of(&[1, 2]) {
            site.nodes.world.cut_power(site.nodes.all[0].machine);
            site.start(0, &[]);
            let ms = site.nodes.random.below(100);
            site.nodes.pass(ms);
        }
        site.check_no_skip();
        site.has_logged(MOVED_BACK)
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn no_group_skips_records_after_an_unclean_election() {
    for_seeds(3, |seed| {
        let mut site = cluster(seed);
        site.create(PLAIN, &[1, 2], &[("unclean.leader.election.enable", "true")]);
        site.consume();
        site.write(5, -1, 8);
        site.nodes.stop(1);
        site.write(30, -1, 8);
        site.consume();
        site.nodes.crash(0);
        site.start(1, &[]);
        site.until("the election", 300, |site| site.read(1, PLAIN).is_some());
        site.start(0, &[]);
        site.until_healthy();
        site.check_no_skip();
        site.has_logged(MOVED_BACK)
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn leader_keeps_its_isr_closed_until_every_coordinator_has_moved_its_groups() {
    let mut site = Site::new(0, 5, true);
    site.nodes.settings.push(("offsets.topic.replication.factor", "1".to_owned()));
    (0..5).for_each(|node| site.start(node, &[]));
    site.create("__consumer_offsets", &[3], &[("cleanup.policy", "compact")]);
    site.create(PLAIN, &[1, 2], &[("unclean.leader.election.enable", "true")]);
    site.consume();
    site.write(5, -1, 8);
    site.nodes.stop(1);
    site.write(30, -1, 8);
    site.consume();
    site.nodes.stop(2);
    site.start(1, &[]);
    site.nodes.crash(0);
    site.until("the election", 300, |site| site.read(1, PLAIN).is_some());
    site.start(0, &[]);
    site.nodes.pass(5000);
    site.nodes.stop(1);
    site.nodes.pass(100);
    assert!(site.has_logged("may be lost. partition=plain-0 leader=1"), "the ISR has grown");
    (1..3).for_each(|node| site.start(node, &[]));
    site.until_healthy();
    site.check_no_skip();
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn ordinary_restarts_move_no_group_and_rebuild_no_replica() {
    for_seeds(2, |seed| {
        let mut site = cluster(seed);
        site.create(PLAIN, &[1, 2, 3][..1 + 2 * seed as usize], &[]);
        site.create(TABLE, &[1, 2, 3], &[("delete.retention.ms", "1")]);
        site.update(0..20, false);
        site.consume();
        for node in 0..3 {
            site.write(5, 1, 8);
            site.nodes.pass(200);
            site.consume();
            site.nodes.stop(node);
            site.delete_keys_and_wait(0);
            site.start(node, &[]);
            site.until_healthy();
        }
        assert!(!site.check_no_skip(), "a group has read a record twice");
        let rules = [MOVED_BACK, REBUILDS, CONFLICT, "may have lost its last records"];
        assert_eq!(rules.map(|text| site.has_logged(text)), [false; 4]);
        true
    });
}
