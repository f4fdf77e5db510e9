//! Runs one cell of the damage matrix, and checks its properties:
//!
//! 1. If any replica has a record intact, the record is served again without an operator.
//! 2. Otherwise the documented remedy keeps every intact record and committed offset.
//! 3. Health is red exactly while something is unavailable or unrepaired.

use super::case::{Case, Damage, Fault, Moment, Target, topic_id};
use super::nodes::{Nodes, SESSION_MS};
use super::tiered_cells::Cell;
use super::workload::{self, Served, TOPICS, Written};
use crate::shared::Outcome;
use model::RecordBatch;
use runtime::simulated::{self, Disk, SavedFile, Verb};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// Within this time a node starts, and the scrubber reads everything.
const SETTLE_MS: u64 = 2000;
const EIO: i32 = 5;

struct Run {
    case: Case,
    nodes: Nodes,
    /// The index of the node with the fault, and its disk.
    victim: usize,
    disk: Disk,
    written: Vec<Written>,
    damage: Damage,
}

/// Simulates the cell of the damage matrix that a seed selects.
///
/// # Panics
/// If a property is violated.
#[must_use]
pub fn run_damage(seed: u64) -> Outcome {
    if let Some(cell) = Cell::of(seed) {
        return cell.run(seed);
    }
    let case = Case::of(seed);
    println!("seed {seed}: {case:?}");
    let mut run = Run::new(seed, case);
    let older = run.fill();
    run.inflict(&older);
    run.nodes.pass(SETTLE_MS);
    match case.fault {
        Fault::FullDisk => run.outlast_full_disk(),
        _ if case.nodes > 1 => run.outlast_in_cluster(),
        _ => run.follow_remedy(),
    }
    run.check_repaired();
    let (acknowledged, trace) = (run.written.len() as u64, run.nodes.world.trace());
    Outcome { acknowledged, trace, ..Outcome::default() }
}

impl Run {
    fn new(seed: u64, case: Case) -> Self {
        let log_dirs = if case.fault == Fault::Unmounted { "/a,/b" } else { "/a" };
        let mut nodes = Nodes::new(seed, case.nodes, log_dirs);
        let victim = nodes.random.below(case.nodes as u64) as usize;
        let disk = nodes.all[victim].disk.clone();
        Self { case, nodes, victim, disk, written: Vec::new(), damage: Damage::default() }
    }

    /// Writes records in two leader epochs. Returns the victim's files from between the two.
    fn fill(&mut self) -> BTreeMap<PathBuf, SavedFile> {
        (0..self.nodes.all.len()).for_each(|node| self.nodes.start(node));
        let shared = Rc::clone(&self.nodes.shared);
        self.nodes.client(async move |leaders| workload::create_topics(&shared, leaders).await);
        self.write(6);
        self.nodes.stop(self.victim);
        let older = self.files();
        self.nodes.start(self.victim);
        self.until("the set-up", |run| run.nodes.health());
        // The other nodes restart too, so that the victim leads some partitions.
        for other in self.others() {
            if self.nodes.random.one_in(2) {
                self.restart(other);
                self.until("the set-up", |run| run.nodes.health());
            }
        }
        self.write(3);
        self.nodes.pass(SETTLE_MS / 2);
        older
    }

    fn files(&self) -> BTreeMap<PathBuf, SavedFile> {
        let paths = self.disk.files().into_iter().map(|(path, _)| path);
        let paths = paths.filter(|path| !path.ends_with("reserve"));
        paths.map(|path| (path.clone(), self.disk.copy_of(&path))).collect()
    }

    fn others(&self) -> Vec<usize> {
        (0..self.nodes.all.len()).filter(|node| *node != self.victim).collect()
    }

    fn restart(&mut self, node: usize) {
        self.nodes.stop(node);
        self.nodes.start(node);
    }

    fn write(&mut self, rounds: usize) {
        let shared = Rc::clone(&self.nodes.shared);
        let new = self.nodes.client(async move |to| workload::write(&shared, to, rounds).await);
        self.written.extend(new);
    }

    fn try_to_write(&mut self, bytes: usize) {
        let shared = Rc::clone(&self.nodes.shared);
        let new = self
            .nodes
            .client(async move |to| workload::try_to_write(&shared, to, "plain", bytes).await);
        self.written.extend(new);
    }

    fn read(&mut self, broker: Option<i32>) -> Result<Served, String> {
        let shared = Rc::clone(&self.nodes.shared);
        self.nodes.client(async move |leaders| workload::read(&shared, leaders, broker).await)
    }

    fn until(&mut self, what: &str, holds: impl Fn(&mut Self) -> Result<(), String>) {
        let deadline = self.nodes.world.now() + Duration::from_secs(45);
        while let Err(why) = holds(self) {
            assert!(self.nodes.world.now() < deadline, "{what}: {why}");
            self.nodes.pass(500);
        }
    }

    fn inflict(&mut self, older: &BTreeMap<PathBuf, SavedFile>) {
        let Case { fault, moment, .. } = self.case;
        match moment {
            Moment::Running => {}
            Moment::Stopped => self.nodes.stop(self.victim),
            Moment::Crash => {
                self.write(1);
                self.try_to_write(500);
                (0..self.nodes.all.len()).for_each(|node| self.nodes.crash(node));
            }
        }
        match fault {
            Fault::FullDisk => self.disk.set_capacity(Some(0)),
            Fault::Unmounted => self.nodes.all[self.victim].log_dirs = "/a,/mount-point",
            _ => self.hit_a_file(older),
        }
        if moment != Moment::Running {
            if fault == Fault::Unreadable && self.nodes.random.one_in(2) {
                self.nodes.all[self.victim].log_dirs = "/a,/new";
                if self.case.target == Target::Journal {
                    let (verb, path, times) = (Verb::List, "/a/journal".to_owned(), u64::MAX);
                    self.disk.add_fault(simulated::Fault {
                        verb,
                        path,
                        after: 0,
                        times,
                        errno: EIO,
                    });
                }
            }
            self.nodes.start(self.victim);
        }
        for other in self.others().into_iter().filter(|_| moment == Moment::Crash) {
            // A replica that cannot see its loss is protected only within the session timeout.
            let most = if fault == Fault::FlippedBit { 3 * SESSION_MS } else { SESSION_MS / 2 };
            let delay = self.nodes.random.below(most);
            self.nodes.pass(delay);
            self.nodes.start(other);
        }
    }

    fn dir_of(&self, name: &str) -> PathBuf {
        PathBuf::from(format!("/a/partitions/{}-0", topic_id(&self.disk, name)))
    }

    fn hit_a_file(&mut self, older: &BTreeMap<PathBuf, SavedFile>) {
        let Case { target, fault, moment, nodes } = self.case;
        let is_segment = |path: &Path| path.extension().is_some_and(|end| end == "log");
        let mut files = self.files();
        files.retain(|path, file| match target {
            _ if file.bytes().iter().all(|byte| *byte == 0) => false,
            Target::FirstSegment(topic)
            | Target::AnySegment(topic)
            | Target::LastSegment(topic) => {
                is_segment(path) && path.starts_with(self.dir_of(topic))
            }
            Target::PartitionFile => path.starts_with("/a/partitions") && !is_segment(path),
            Target::Journal => path.starts_with("/a/journal"),
            Target::DirectoryFile => path.parent() == Some(Path::new("/a")),
            Target::Metadata if nodes == 1 => path.starts_with(self.dir_of("plain")),
            Target::Metadata => path.starts_with("/metadata"),
        });
        let (mut paths, random) = (Vec::from_iter(files.keys()), &mut self.nodes.random);
        let none = SavedFile::default();
        if target == Target::Metadata && nodes == 1 {
            for path in paths {
                let lost =
                    Damage::inflict((&self.disk, path), Fault::Deletion, (&none, None), random);
                self.damage.batches.extend(lost.batches);
            }
            return self.disk.lose(&self.dir_of("plain"));
        }
        let last = self.written.last().expect("records were written").value;
        let near = (moment == Moment::Crash && !random.one_in(3)).then_some(last);
        let has_last =
            |path: &&PathBuf| files[*path].bytes().windows(8).any(|b| b == last.to_be_bytes());
        if target == Target::Journal && paths.iter().any(has_last) {
            paths.retain(has_last);
        }
        let path = match target {
            Target::FirstSegment(_) => paths[0],
            Target::LastSegment(_) => paths[paths.len() - 1],
            _ => paths[random.below(paths.len() as u64) as usize],
        };
        let older = older.get(path).unwrap_or(&none);
        self.damage = Damage::inflict((&self.disk, path), fault, (older, near), random);
    }

    /// Reads everything from the leaders, and checks that health is red while that fails.
    fn observe(&mut self) -> Result<(), String> {
        let Err(why) = self.read(None) else { return self.compare(None) };
        if self.nodes.health().is_ok() {
            self.nodes.pass(300);
            let is_hidden = self.read(None).is_err() && self.nodes.health().is_ok();
            assert!(!is_hidden || self.read(None).is_ok(), "health is green, but {why}");
        }
        Err(why)
    }

    /// Whether the fault has destroyed the only copy of a record. A transaction also ends with a
    /// fault that destroys its marker, or bytes that could have been its marker.
    fn may_lose(&self, record: &Written) -> bool {
        let hides_outcome = |batch: &Vec<u8>| {
            let (batch, _) = RecordBatch::split_first(batch).expect("the batch was intact");
            let (at, is_flip) = (batch.base_offset().0, self.case.fault == Fault::FlippedBit);
            batch.is_transactional()
                && (!is_flip || self.case.target == Target::Journal)
                && record.marker.is_some_and(|(marker, _)| record.offset < at && at <= marker)
        };
        self.case.nodes == 1
            && (self.damage.has_hit(record.value) || self.damage.batches.iter().any(hides_outcome))
    }

    fn compare(&mut self, broker: Option<i32>) -> Result<(), String> {
        let served = self.read(broker)?;
        for (number, record) in self.written.iter().enumerate() {
            let replaces = |later: &Written| {
                (later.place, later.key) == (record.place, record.key)
                    && (TOPICS.contains(&later.place) || served.contains_key(&later.value))
            };
            let is_replaced =
                record.key.is_some() && self.written[number + 1..].iter().any(replaces);
            let is_aborted = record.marker.is_some_and(|(_, commits)| !commits);
            match served.get(&record.value) {
                Some(offset) => {
                    assert!(!is_aborted, "an aborted record is served: {record:?}");
                    assert!(*offset == record.offset, "offset {offset} has {record:?}");
                }
                None if is_aborted || is_replaced || self.may_lose(record) => {}
                None => return Err(format!("an intact record is missing: {record:?}")),
            }
        }
        Ok(())
    }

    fn outlast_full_disk(&mut self) {
        (0..4).for_each(|_| self.try_to_write(12_000));
        self.nodes.pass(SETTLE_MS);
        for other in self.others() {
            self.restart(other);
            self.nodes.pass(SETTLE_MS);
        }
        if self.nodes.random.one_in(2) {
            self.restart(self.victim);
            self.nodes.pass(SETTLE_MS);
        }
        // A real disk never has more in use than its capacity.
        let mut capacity = 0;
        while self.disk.is_full_for(1) {
            capacity += 4096;
            self.disk.set_capacity(Some(capacity));
        }
        self.disk.set_capacity(Some(capacity - 4096));
        assert!(self.nodes.health().is_err(), "health is green with a full disk");
        self.disk.set_capacity(None);
        if !self.nodes.is_running(self.victim) {
            self.restart(self.victim);
        }
    }

    /// The records return without an operator, who only has to replace a disk with which a node
    /// cannot start, or to mount it.
    fn outlast_in_cluster(&mut self) {
        let is_down = !self.nodes.is_running(self.victim);
        if is_down || self.case.fault == Fault::Unmounted {
            // After a crash of all nodes, the absent disk may be the last that is known to be in sync.
            if self.case.moment != Moment::Crash {
                self.until("without an operator", Self::observe);
            }
            if self.case.moment == Moment::Crash || is_down {
                self.restore_disk();
                self.nodes.start(self.victim);
                self.nodes.pass(SETTLE_MS);
            }
        }
        self.until("without an operator", Self::observe);
    }

    /// Stops the victim, and follows the manual for a fault that `weir repair` cannot handle.
    fn restore_disk(&mut self) {
        let Damage { path, block, .. } = &self.damage;
        self.nodes.stop(self.victim);
        self.disk.clear_faults();
        match self.case.fault {
            Fault::Unmounted => self.nodes.all[self.victim].log_dirs = "/a,/b",
            // A rescue copy of the disk has zeroes in place of the unreadable block.
            Fault::Unreadable => self.disk.scribble(path, *block, &[0; 4096]),
            _ if path.ends_with("member-of") => {
                self.disk.restore(path, &self.nodes.all[self.others()[0]].disk.copy_of(path));
            }
            _ => panic!("the node does not start"),
        }
    }

    fn follow_remedy(&mut self) {
        let served = self.observe();
        if self.nodes.health().is_ok() {
            return served.expect("health is green");
        }
        if !self.nodes.is_running(0) || self.case.fault == Fault::Unmounted {
            self.restore_disk();
        }
        self.nodes.stop(0);
        if self.check_offline() {
            self.interrupt_repair();
            if self.nodes.repair(0, true).is_err_and(|_| self.case.fault == Fault::Unreadable) {
                self.restore_disk();
            }
            assert!(!self.nodes.repair(0, true).expect("the repair fails"), "corruption remains");
        }
        self.nodes.start(0);
    }

    /// Runs `weir repair` without flags, and returns whether it finds corruption.
    fn check_offline(&mut self) -> bool {
        let before = self.files();
        let is_corrupt = self.nodes.repair(self.victim, false).expect("the check fails");
        let is_same = |(path, file): (&PathBuf, &SavedFile)| file.has_same_contents(&before[path]);
        let after = self.files();
        assert!(after.keys().eq(before.keys()) && after.iter().all(is_same), "a file has changed");
        is_corrupt
    }

    /// Runs a repair that meets a full disk or a crash. The broker may start afterwards.
    fn interrupt_repair(&mut self) {
        if self.nodes.random.one_in(3) {
            let used = self.disk.files().into_iter().map(|(_, len)| len.next_multiple_of(4096));
            self.disk.set_capacity(Some(used.sum::<u64>() + self.nodes.random.below(100_000)));
            println!("on a full disk: {:?}", self.nodes.repair(0, true));
            self.disk.set_capacity(None);
        } else {
            let (repair, machine) = (self.nodes.repair_command(0, true), self.nodes.all[0].machine);
            self.nodes.world.start(machine, async move || drop(repair.await));
            let (mut changes, mut trace) = (self.nodes.random.below(250), self.disk.trace());
            let until = self.nodes.world.now() + Duration::from_secs(10);
            self.nodes.world.run_until(until, |world| {
                let has_changed = std::mem::replace(&mut trace, self.disk.trace()) != trace;
                changes = changes.saturating_sub(has_changed.into());
                changes == 0 || !world.is_running(machine)
            });
            println!("the repair is interrupted: {}", self.nodes.is_running(0));
            self.nodes.crash(0);
        }
        if self.nodes.random.one_in(3) {
            self.nodes.start(0);
            self.nodes.pass(SETTLE_MS / 4);
            self.nodes.stop(0);
        }
    }

    /// Checks that health turns green, that the victim's own files then have everything, and that
    /// new records get new offsets.
    fn check_repaired(&mut self) {
        self.nodes.pass(SETTLE_MS / 2);
        self.until("health stays red", |run| run.nodes.health());
        self.until("after the remedy", Self::observe);
        self.nodes.stop(self.victim);
        assert!(!self.check_offline(), "health is green, but `weir repair` finds corruption");
        self.nodes.start(self.victim);
        self.until("after a restart", |run| run.nodes.health());
        let before = self.written.len();
        self.write(1);
        self.until("on the repaired node", |run| run.compare(Some(run.victim as i32 + 1)));
        let (old, new) = self.written.split_at(before);
        for (number, old) in old.iter().enumerate().filter(|(_, old)| TOPICS.contains(&old.place)) {
            if new.iter().any(|new| new.place == old.place && new.offset <= old.offset) {
                // The last write before a crash cannot be told from a torn or an unwritten one.
                let is_last = self.case.moment == Moment::Crash && number + 1 == before;
                assert!(is_last && self.may_lose(old), "the offset of {old:?} is reused");
                let is_kept = self.files().keys().any(|path| path.starts_with("/a/quarantine"));
                assert!(
                    is_kept || self.case.fault != Fault::FlippedBit,
                    "the loss is not reported"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stops all three nodes, and applies a fault to the segments of one partition on each.
    fn with_faults_on_all_replicas(seed: u64, fault: fn(usize, &Disk, &[PathBuf])) -> Run {
        let mut run = Run::new(seed, Case { nodes: 3, ..Case::of(0) });
        run.fill();
        run.write(4);
        run.nodes.pass(SETTLE_MS);
        (0..3).for_each(|node| run.nodes.stop(node));
        for node in 0..3 {
            let disk = run.nodes.all[node].disk.clone();
            let mut paths = Vec::from_iter(disk.files().into_iter().map(|(path, _)| path));
            paths.retain(|path| {
                path.starts_with(run.dir_of("plain")) && path.extension() == Some("log".as_ref())
            });
            fault((node + seed as usize) % 3, &disk, &paths);
            run.nodes.start(node);
        }
        run
    }

    #[test]
    fn replicas_that_each_lose_other_records_keep_all_of_them() {
        for seed in 0..3 {
            with_faults_on_all_replicas(seed, |n, disk, paths| disk.lose(&paths[n]))
                .check_repaired();
        }
        with_faults_on_all_replicas(3, |n, disk, paths| disk.truncate(&paths[n], 5000))
            .check_repaired();
    }

    #[test]
    fn offline_replica_is_kept_while_it_has_the_last_copy_of_a_record() {
        let mut run =
            with_faults_on_all_replicas(0, |n, disk, paths| disk.lose(&paths[2 * n.min(1)]));
        (run.victim, run.disk) = (0, run.nodes.all[0].disk.clone());
        let dir = run.dir_of("plain");
        let is_segment =
            |it: &PathBuf| it.starts_with(&dir) && it.extension() == Some("log".as_ref());
        let files = |run: &Run| Vec::from_iter(run.files().into_keys().filter(is_segment));
        let before = files(&run);
        run.nodes.pass(25_000);
        assert_eq!(files(&run), before);
        assert!(run.nodes.health().is_err());
    }

    #[test]
    fn batch_that_is_corrupt_on_all_replicas_leaves_them_in_the_isr() {
        let mut run =
            with_faults_on_all_replicas(0, |_, disk, paths| disk.flip_bit(&paths[0], 100, 0));
        run.nodes.pass(25_000);
        let failed = run.nodes.health().unwrap_err();
        assert!(failed.ends_with("failed checks: corrupt-records"), "{failed}");
    }
}
