//! A simulated operator brings back an older head, snapshot, prefix, bucket or volume, and follows
//! the manual's remedy. Every record that is intact anywhere must then be readable.
//!
//! Each repair and restore is first killed at a random request. `operator` brings back older states
//! of the bucket under a cluster with transactions.

use crate::scenarios::replicated::tiered::standalone::{BROKER, Standalone, TABLE};
use crate::scenarios::replicated::tiered::tools::{Objects, tool_config};
use restore::{RepairOptions, RestoreOptions, repair};
use testkit::seeds::run_seeds;

type Action = fn(&mut Standalone);

const ACTIONS: [(&str, Action); 7] = [
    ("an older head", older_head),
    ("an older bucket", older_bucket),
    ("an older volume", older_volume),
    ("a lost object", lost_object),
    ("an older prefix", older_prefix),
    ("an older snapshot", older_snapshot),
    ("a skipped topic", skipped_topic),
];
/// This topic gets no records between the copy of a state and its return.
const IDLE: &str = "idle";

impl Standalone {
    fn any_key(&mut self, objects: &Objects, ending: &str) -> String {
        let keys = Vec::from_iter(objects.keys().filter(|key| key.ends_with(ending)));
        keys[self.below(keys.len() as u64) as usize].clone()
    }

    /// Produces, deletes records and creates a topic. Returns the bucket before and afterwards.
    fn advance(&mut self) -> (Objects, Objects) {
        let older = self.cluster.store.objects();
        for topic in self.topics.clone().into_keys().filter(|topic| topic != IDLE) {
            if self.below(6) == 0 {
                self.restart();
            }
            self.write(&topic);
            if topic != TABLE && self.below(3) == 0 {
                self.trim(&topic);
            }
        }
        self.create(&format!("topic-{}", self.topics.len()));
        self.settle();
        (older, self.cluster.store.objects())
    }

    fn restart_or_continue(&mut self) {
        if self.below(3) == 0 { self.settle() } else { self.restart() }
    }

    fn repair_all(&mut self) {
        let options = RepairOptions { execute: true, ..RepairOptions::default() };
        let killed = async move || _ = repair(&tool_config(), &options).await;
        self.interrupt(self.cluster.run.client, killed);
        assert_eq!(self.cluster.repair(false), [""; 0], "every object is intact");
        self.settle();
    }

    /// Recovers the objects of `newer`, sometimes after the operator has given them up. Compaction
    /// makes that decision final, so it is not tried with a compacted topic.
    fn recover(&mut self, newer: &Objects) {
        if self.below(2) == 0 && !self.topics.contains_key(TABLE) {
            assert_eq!(self.cluster.repair(true), [""; 0]);
            self.settle();
            self.topics.clone().keys().for_each(|topic| self.write(topic));
        }
        self.cluster.copy_missing(newer);
        self.restart_or_continue();
        self.repair_all();
    }

    /// Checks that new records stay local, and that the health check says so.
    fn check_paused(&mut self) {
        let before = self.cluster.data_keys();
        self.write(IDLE);
        self.settle();
        assert!(self.cluster.data_keys() == before, "tiering continues after a rollback");
        assert!(self.cluster.is_paused(BROKER), "the health check misses a rollback");
    }
}

fn older_head(site: &mut Standalone) {
    let (older, _) = site.advance();
    let head = site.any_key(&older, "/head");
    site.cluster.bring_back(&older, &head);
    if site.below(3) == 0 {
        return site.restore(RestoreOptions::default());
    }
    site.restart_or_continue();
    site.repair_all();
}

fn older_prefix(site: &mut Standalone) {
    let (older, newer) = site.advance();
    let head = site.any_key(&newer, "/head");
    site.cluster.bring_back(&older, head.strip_suffix("0/head").unwrap());
    site.restart_or_continue();
    site.recover(&newer);
}

fn older_bucket(site: &mut Standalone) {
    let (older, newer) = site.advance();
    site.cluster.bring_back(&older, "");
    site.restart_or_continue();
    site.check_paused();
    assert!(!site.cluster.faults().is_empty() && !site.cluster.repair(false).is_empty());
    if site.below(3) > 0 {
        return site.recover(&newer);
    }
    site.cluster.bring_back(&newer, "");
    site.restart_or_continue();
}

fn older_snapshot(site: &mut Standalone) {
    let (older, _) = site.advance();
    let snapshot = site.any_key(&older, "/state/metadata");
    site.stop();
    site.cluster.bring_back(&older, &snapshot);
    if site.below(3) == 0 {
        site.cluster.store.remove(&snapshot);
        site.repair_all();
    }
    site.restore(RestoreOptions::default());
}

fn older_volume(site: &mut Standalone) {
    let backup = site.back_up();
    site.advance();
    site.dir = backup;
    (0..2 + site.below(3)).for_each(|_| site.restart());
    let is_paused = site.cluster.is_paused(BROKER);
    site.restore(RestoreOptions::default());
    site.check_records("an older volume");
    assert!(is_paused, "the health check misses an older volume");
}

fn lost_object(site: &mut Standalone) {
    let (_, newer) = site.advance();
    let object = site.any_key(&newer, ".data");
    site.stop();
    site.cluster.store.remove(&object);
    site.cluster.store.remove(&format!("{}/head", object.rsplit_once('/').unwrap().0));
    assert!(!site.cluster.repair(false).is_empty(), "the repair skips {object} without consent");
    site.restart();
    site.recover(&newer);
}

fn skipped_topic(site: &mut Standalone) {
    site.restore(RestoreOptions { skipped_topics: vec![IDLE.to_owned()], ..Default::default() });
    site.advance();
    site.restore(RestoreOptions::default());
}

fn run(seed: u64) {
    let mut site = Standalone::new(seed);
    let count = 2 + site.below(2) as usize;
    [IDLE, "log", TABLE][..count].iter().for_each(|topic| site.create(topic));
    site.settle();
    let count = ACTIONS.len() as u64;
    for number in [seed % count, site.below(count), site.below(count)] {
        let (name, action) = ACTIONS[number as usize];
        println!("The operator handles {name}.");
        action(&mut site);
        site.check_records(name);
        site.topics.clone().keys().for_each(|topic| site.write(topic));
        site.settle();
        assert!(!site.cluster.is_paused(BROKER), "tiering stays paused after {name}");
        assert_eq!(site.cluster.faults(), [], "after {name}");
    }
    site.restore(RestoreOptions::default());
    site.check_records("the last restore");
}

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn documented_remedy_for_an_older_state_makes_every_intact_record_readable() {
    run_seeds("older_states", 14, run, |(), ()| ());
}

fn with_two_topics() -> Standalone {
    let mut site = Standalone::new(0);
    [IDLE, "log"].iter().for_each(|topic| site.create(topic));
    site.settle();
    site
}

#[test]
fn objects_that_arrive_after_a_restore_stay_and_a_restore_without_a_cut_attaches_them() {
    let mut site = with_two_topics();
    let older = site.cluster.store.objects();
    site.write("log");
    site.settle();
    site.stop();
    let newer = site.cluster.store.objects();
    site.cluster.bring_back(&older, "");
    site.restore(RestoreOptions::default());
    site.cluster.copy_missing(&newer);
    site.restart();
    for latest in [true, false] {
        site.restore(RestoreOptions { latest, ..Default::default() });
        site.check_records("a restore");
        assert_eq!(site.cluster.faults(), []);
    }
}

#[test]
fn bucket_from_before_a_restore_pauses_the_restored_broker_until_it_is_repaired() {
    let mut site = with_two_topics();
    let older = site.cluster.store.objects();
    site.restore(RestoreOptions::default());
    let (_, newer) = site.advance();
    site.cluster.bring_back(&older, "");
    site.cluster.copy_missing(&newer);
    site.restart();
    site.check_paused();
    site.repair_all();
    assert!(!site.cluster.is_paused(BROKER) && site.cluster.faults().is_empty());
    site.restore(RestoreOptions::default());
    site.check_records("the repair");
}

/// A stopped broker whose bucket has a compacted topic from two times. Returns both states.
fn with_mixed_table() -> (Standalone, Objects, Objects) {
    let mut site = Standalone::new(0);
    site.create(TABLE);
    site.settle();
    let older = site.cluster.store.objects();
    (0..3).for_each(|_| site.write(TABLE));
    site.settle();
    site.stop();
    let newer = site.cluster.store.objects();
    site.cluster.copy_missing(&older);
    (site, older, newer)
}

#[test]
fn restore_attaches_a_merged_object_that_starts_inside_an_older_head() {
    let (mut site, older, newer) = with_mixed_table();
    let first = newer.iter().filter(|(key, _)| key.contains("-00000000000000000000-"));
    site.cluster.bring_back(&older, "");
    site.cluster.copy_missing(&first.map(|(key, bytes)| (key.clone(), bytes.clone())).collect());
    site.restore(RestoreOptions::default());
    let key = site.any_key(&older, "/head");
    let head = |bytes: &[u8]| remote_storage::Head::decode(bytes).unwrap();
    let merged_end = head(&newer[&key]).entries[0].end;
    assert!(merged_end > head(&older[&key]).end);
    assert_eq!(head(&site.cluster.store.get(&key).unwrap()).end, merged_end);
}

#[test]
fn repair_needs_consent_to_use_an_object_from_before_its_compaction() {
    let (mut site, _, newer) = with_mixed_table();
    site.cluster.store.remove(newer.keys().find(|key| key.ends_with(".data")).unwrap());
    assert!(site.cluster.repair(false).iter().any(|action| action.contains("keys may return")));
}
