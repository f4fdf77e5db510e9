//! The disk faults and the corruption that the node simulation injects.

use super::{DIRS, Machine};
use model::TopicPartition;
use runtime::random::Random;
use runtime::simulated::{Fault, SavedFile, Simulation, Verb};
use runtime::{Io, Runtime};
use std::path::PathBuf;
use std::rc::Rc;

const EIO: i32 = 5;
const EACCES: i32 = 13;
const EMFILE: i32 = 24;
const ENOSPC: i32 = 28;

impl Machine {
    /// Injects disk faults or a full disk. Returns true if the kernel may lose written data as a
    /// result.
    pub(super) fn inject_faults(&self, random: &mut Random) -> bool {
        if random.one_in(3) {
            let used: u64 =
                self.disk.files().iter().map(|(_, len)| len.next_multiple_of(4096)).sum();
            let more = [0, 100_000, 1_500_000][random.below(3) as usize];
            self.disk.set_capacity(Some(used + 200_000 + more));
            self.outcome.borrow_mut().full += 1;
            return false;
        }
        let mut is_unsure = false;
        for _ in 0..=random.below(2) {
            let verb = Verb::ALL[random.below(Verb::ALL.len() as u64) as usize];
            let paths = [
                "/a",
                "/b",
                "journal",
                "catalog",
                "superblock",
                ".log",
                "epochs",
                "partitions/",
                "start",
                "/",
            ];
            let path = paths[random.below(paths.len() as u64) as usize].to_owned();
            let errno = [EIO, EIO, EACCES, EMFILE, ENOSPC][random.below(5) as usize];
            let times = if random.one_in(2) { 1 } else { 1_000_000 };
            is_unsure |= matches!(verb, Verb::Write | Verb::Sync | Verb::SyncDir | Verb::Allocate);
            println!("fault: {verb:?} {path} {errno} {times}");
            self.disk.add_fault(Fault { verb, path, after: random.below(30), times, errno });
        }
        is_unsure
    }

    /// Corrupts one file, starts the simulated broker, changes topics, and checks that no data is
    /// lost silently. Then restores the file, starts again, and checks that the start with the
    /// corrupt file made nothing worse.
    pub(super) fn corrupt_and_restore(self: &Rc<Self>, random: &mut Random) {
        let before = self.disk.files();
        let files: Vec<_> = before
            .into_iter()
            .filter(|(path, len)| {
                let name = path.to_string_lossy();
                *len > 0 && ![".tmp", "/lock", "/reserve"].iter().any(|end| name.ends_with(end))
            })
            // A broker start with another journal size changes a corrupt journal file, and the
            // test's model then loses track of the corruption.
            .filter(|(path, _)| !(self.is_resized && path.to_string_lossy().contains("/journal/")))
            .collect();
        // Without a journal, recovery cannot tell what a segment held.
        let is_known = |path: &PathBuf| {
            self.journal_bytes > 0 || !path.to_string_lossy().contains("partitions")
        };
        let files: Vec<_> = files.into_iter().filter(|(path, _)| is_known(path)).collect();
        if files.is_empty() {
            return;
        }
        let (path, len) = files[random.below(files.len() as u64) as usize].clone();
        let whole = self.disk.copy_of(&path);
        let used = if random.one_in(3) { len } else { len.min(16_384) };
        let at = random.below(used);
        let kind = random.below(5);
        match kind {
            0 | 1 => self.disk.flip_bit(&path, at, random.below(8) as u8),
            2 => {
                let mut block = [0; 4096];
                if random.one_in(2) {
                    random.fill(&mut block);
                }
                self.disk.scribble(&path, at / 4096 * 4096, &block);
            }
            3 => self.disk.truncate(&path, at),
            _ => self.disk.restore(&path, &SavedFile::default()),
        }
        self.outcome.borrow_mut().corrupted += 1;
        println!("corruption {kind} at byte {at} of {}", path.display());
        let corrupted = self.disk.copy_of(&path);
        for is_corrupt in [true, false] {
            if !is_corrupt {
                // Restore the file as from a backup, unless the broker has written to it meanwhile.
                if !self.disk.copy_of(&path).has_same_contents(&corrupted) {
                    let names = path.iter().filter_map(|name| name.to_str());
                    let id = names.filter_map(TopicPartition::parse).next();
                    if let Some(id) = id {
                        let mut oracle = self.oracle.borrow_mut();
                        let expected = oracle.partitions.entry(id).or_default();
                        (expected.is_corrupt, expected.written) = (true, expected.durable);
                    }
                    return;
                }
                self.disk.restore(&path, &whole);
            }
            let dirs = DIRS.iter().map(PathBuf::from).collect();
            let mut life = self.life(random, dirs, 2);
            life.is_corrupt = is_corrupt;
            life.corrupted_file = Some(path.clone());
            // A partition that went offline at the start with the corrupt file may stay offline
            // until a repair, because a journal may now record the loss.
            life.has_faults = true;
            let simulation = Simulation::new(self.disk.clone(), random.next_u64());
            let runtime = Runtime::new(Io::Simulated(simulation))
                .expect("the simulated runtime always starts");
            runtime.block_on(life.start_and_check()).expect("not stopped");
            drop(runtime);
            self.disk.kill();
        }
    }
}
