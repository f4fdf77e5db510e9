//! `weir repair`: examines the log directories of a stopped broker, reports what is corrupt, and
//! repairs what the operator has chosen.

use crate::StorageError;
use crate::directory::catalog::Catalog;
use crate::directory::data_dir::DataDir;
use crate::directory::notes::{self, MEMBER_OF};
use crate::directory::small_files::{CATALOGS, SUPERBLOCKS, generation_of, is_corrupt};
use crate::directory::superblock::Superblock;
use crate::journal::replay::{PartitionNotes, Replay, replay_known};
use crate::log::left_tails::LeftTails;
use crate::log::side_files::REMOTE_FILE;
use crate::tools::gap::Transactions;
pub use crate::tools::gap::{KnownTransactions, ReadSnapshot};
use crate::tools::plan::{Defect, Plan, SKIPPED_OFFSETS};
use crate::tools::rewrite::{self, Chosen};
use model::decision::{DecisionSearch, ReadStateRecord};
use model::{Offset, TopicPartition};
use runtime::fs;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The name of an empty marker file in the directory of a truncated log. The next broker start
/// removes it, after a tiered partition has restored the records that the bucket has.
pub const TRUNCATED_FILE: &str = "truncated";
/// A similar marker for a log in which a repair has left gaps. It holds the offset after the last one.
pub const GAPS_FILE: &str = "gaps";

/// What a repair changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It changes no file.
    Check,
    /// It replaces corrupt batches with a gap, and keeps all others at their offsets.
    Execute,
    /// It discards everything from the first corruption on.
    Truncate,
    /// It removes the records of the batches that cannot be decoded. The batches stay, empty.
    EmptyUnreadable,
}

/// One run of `weir repair`.
pub struct Repair<'a> {
    /// What it changes.
    pub mode: Mode,
    /// The names of the partitions to change. An empty list means all.
    pub only: &'a [String],
    /// Whether the operator accepts the outcomes that the report gives to undecided transactions.
    pub aborts_undecided: bool,
    /// Takes the lines of the report.
    pub print: &'a dyn Fn(&str),
    /// Whether a log directory's tail cache belongs to another user, and so was not read.
    pub is_hidden: &'a dyn Fn(&Path, &LeftTails) -> bool,
    /// Supplies the outcome of transactions whose markers are lost.
    pub read_snapshot: ReadSnapshot,
    /// Supplies the outcomes that no producer snapshot has.
    pub read_state_record: ReadStateRecord,
}

macro_rules! say {
    ($repair:expr, $($arg:tt)*) => { ($repair.print)(&format!($($arg)*)) };
}

fn offsets_text(offsets: &Range<Offset>) -> String {
    format!("offsets {} to {}", offsets.start, offsets.end.0 - 1)
}

fn name_of(catalog: &Catalog, id: TopicPartition) -> String {
    let topic = catalog.topics.iter().find(|topic| topic.id == id.topic_id);
    topic.map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.partition))
}

/// A locked log directory.
struct Held<'a> {
    path: &'a Path,
    superblock: Superblock,
    /// The partitions that are in it, or were until their directory was lost.
    partitions: BTreeSet<TopicPartition>,
    _lock: runtime::file::File,
}

/// What a repair has read of a log directory, before it changes any.
struct Examined {
    replay: Replay,
    left: LeftTails,
    plans: Vec<(TopicPartition, Plan)>,
}

impl Examined {
    fn notes_of(&self, id: TopicPartition) -> PartitionNotes {
        PartitionNotes { kept: self.left.of(id), ..self.replay.notes_of(id) }
    }
}

impl Repair<'_> {
    /// Returns whether corruption remains.
    ///
    /// # Errors
    /// An I/O error, or a directory is in use. The repair can be run again.
    pub async fn run(&self, dirs: &[PathBuf]) -> Result<bool, StorageError> {
        let paths = Vec::from_iter(BTreeSet::from_iter(dirs.iter().map(PathBuf::as_path)));
        let catalog = Catalog::load(&paths).await?;
        let (mut held, mut absent) = (Vec::new(), BTreeSet::from_iter(catalog.ids()));
        for path in paths {
            let ((lock, superblock), root) = (DataDir::hold(path).await?, path.join("partitions"));
            let names = fs::list(&root).map_err(|error| StorageError::of(&root, "list", &error))?;
            // A name with an extension belongs to a move that recovery completes.
            let found =
                names.iter().filter_map(|name| TopicPartition::parse(name.split('.').next()?));
            found.for_each(|id| _ = absent.remove(&id));
            let partitions = names.iter().filter_map(|name| TopicPartition::parse(name)).collect();
            held.push(Held { path, superblock, partitions, _lock: lock });
        }
        let is_held = |id| held.iter().any(|dir| dir.superblock.directory_id == id);
        if !absent.is_empty() && !catalog.directories.iter().copied().all(is_held) {
            let count = std::mem::take(&mut absent).len();
            say!(self, "{count} partitions are in other log directories, and were not checked");
        }
        let (mut remains, mut reported, last) = (false, Vec::new(), held.len().saturating_sub(1));
        let mut examined = Vec::new();
        for (number, dir) in held.iter_mut().enumerate() {
            let mut replay = replay_known(dir.path, &dir.superblock.journals).await?;
            replay.set_clean(dir.superblock.clean);
            let was_here =
                |id: &TopicPartition| number == last || replay.notes_of(*id).durable().0 > 0;
            dir.partitions.extend(absent.iter().copied().filter(was_here));
            absent.retain(|id| !dir.partitions.contains(id));
            examined.push(self.examine(dir, replay).await?);
        }
        self.find_decisions(&mut examined, &catalog).await?;
        for (dir, found) in held.iter().zip(examined) {
            remains |= self.repair_directory(dir, found, &catalog, &mut reported).await?;
        }
        for name in self.only.iter().filter(|name| !reported.contains(*name)) {
            say!(self, "{name}: no corruption found");
        }
        if remains && self.mode == Mode::Check {
            say!(
                self,
                "nothing was changed; restore the files from a backup, or run with --execute"
            );
        }
        Ok(remains)
    }

    async fn examine(&self, dir: &Held<'_>, replay: Replay) -> Result<Examined, StorageError> {
        let left = LeftTails::examine(&[(dir.path.to_owned(), dir.superblock.directory_id)]).await;
        let mut found = Examined { replay, left, plans: Vec::new() };
        for id in &dir.partitions {
            let (path, notes) =
                (dir.path.join("partitions").join(id.to_string()), found.notes_of(*id));
            let plan = Plan::of(&path, &notes, self.read_snapshot, Transactions::default()).await?;
            found.plans.push((*id, plan));
        }
        Ok(found)
    }

    /// Looks up the transactions that a gap interrupts in the local replicas of `__transaction_state`,
    /// and plans the repair of their partitions again.
    async fn find_decisions(
        &self,
        dirs: &mut [Examined],
        catalog: &Catalog,
    ) -> Result<(), StorageError> {
        let topic_of = |id: &TopicPartition| {
            catalog.topics.iter().find(|topic| topic.id == id.topic_id).map_or("", |it| &*it.name)
        };
        let plans = || dirs.iter().flat_map(|dir| dir.plans.iter().map(move |one| (dir, one)));
        let mut searches = Vec::from_iter(plans().flat_map(|(_, (id, plan))| {
            let fragments = plan.transactions.fragments.iter();
            fragments
                .map(|one| DecisionSearch::new(one.open, (topic_of(id).into(), id.partition.0)))
        }));
        for (dir, (id, plan)) in plans() {
            if !searches.is_empty() && topic_of(id) == "__transaction_state" {
                let (notes, read) = (dir.notes_of(*id), self.read_state_record);
                plan.visit(&notes, |batch| DecisionSearch::on_batch(&mut searches, batch, read))
                    .await?;
            }
        }
        for dir in dirs {
            for (id, mut plan) in std::mem::take(&mut dir.plans) {
                let own = Vec::from_iter(searches.drain(..plan.transactions.fragments.len()));
                if !own.is_empty() {
                    let decided = plan.transactions.decided(&own);
                    plan =
                        Plan::of(&plan.dir, &dir.notes_of(id), self.read_snapshot, decided).await?;
                }
                dir.plans.push((id, plan));
            }
        }
        Ok(())
    }

    async fn repair_directory(
        &self,
        dir: &Held<'_>,
        Examined { mut replay, left, mut plans }: Examined,
        catalog: &Catalog,
        reported: &mut Vec<String>,
    ) -> Result<bool, StorageError> {
        let segments = plans.iter().flat_map(|(_, plan)| &plan.segments).filter(|it| it.end > 0);
        let (segments, bytes) =
            (segments.count(), plans.iter().map(|(_, plan)| plan.intact_bytes).sum::<u64>());
        let stopped = if dir.superblock.clean { "stopped cleanly" } else { "not stopped cleanly" };
        let (path, partitions) = (dir.path.display(), plans.len());
        say!(
            self,
            "{path}: {partitions} partitions, {segments} segments, {bytes} bytes of batches read; {stopped}"
        );
        let is_hidden = self.report_unsynced(dir.path, &replay, &left);
        let mut remains = self.repair_small_files(dir, &plans).await?;
        let is_replica = notes::noted(&[dir.path], MEMBER_OF).await?.is_some();
        let mut chosen = Chosen::new();
        plans.retain(|(_, plan)| plan.has_findings());
        for (id, mut plan) in plans {
            let name = name_of(catalog, id);
            let is_corrupt = self.report(&name, &plan);
            match self.choose(&name, &plan, is_replica, is_hidden) {
                Ok(true) => {
                    if self.mode != Mode::EmptyUnreadable {
                        plan.keep_undecodable();
                    }
                    let removed =
                        if self.mode == Mode::Truncate { plan.truncate() } else { Vec::new() };
                    chosen.insert(id, (plan, removed));
                }
                Ok(false) => remains |= is_corrupt,
                Err(why) => {
                    say!(self, "  {why}");
                    remains = true;
                }
            }
            reported.push(name);
        }
        if chosen.is_empty() {
            return Ok(remains);
        }
        let mut others = dir.partitions.clone();
        others.extend(catalog.ids().filter(|id| replay.partitions.contains_key(id)));
        let others = others.into_iter().filter(|id| !chosen.contains_key(id));
        rewrite::replace_journals(dir.path, &mut replay, &chosen, others).await?;
        for (id, one) in &chosen {
            if self.mode == Mode::Truncate {
                notes::put(&[&one.0.dir], TRUNCATED_FILE, "").await?;
            }
            if let Some(end) = one.0.end_of_gaps() {
                let earlier = notes::noted(&[&one.0.dir], GAPS_FILE).await.ok().flatten();
                let end = end.0.max(earlier.and_then(|text| text.parse().ok()).unwrap_or(0));
                notes::put(&[&one.0.dir], GAPS_FILE, &end.to_string()).await?;
            }
            let kept = rewrite::rewrite_partition(dir.path, *id, one).await?;
            self.report_change(&name_of(catalog, *id), &one.0, &kept);
        }
        Ok(remains)
    }

    /// Whether to change a partition. The error says why a requested change is not made.
    fn choose(
        &self,
        name: &str,
        plan: &Plan,
        is_replica: bool,
        is_hidden: bool,
    ) -> Result<bool, &str> {
        let is_undecodable = plan.edits().any(|(_, edit)| edit.defect == Defect::Undecodable);
        match self.mode {
            _ if !self.only.is_empty() && !self.only.iter().any(|one| one == name) => Ok(false),
            Mode::Check => Ok(false),
            Mode::Execute | Mode::Truncate if !plan.is_corrupt() => Ok(false),
            Mode::EmptyUnreadable if !is_undecodable => Ok(false),
            Mode::Truncate => Ok(true),
            Mode::Execute if is_replica && self.only.is_empty() => Err(
                "skipped: the running broker repairs this from another replica, but would not fill \
                 a gap; if no other replica has the records, name the partition with --partition",
            ),
            Mode::Execute if !plan.transactions.undecided.is_empty() && !self.aborts_undecided => {
                Err(
                    "skipped: no file shows whether the transaction committed; restore the partition \
                     from a backup, or add --abort-undecided",
                )
            }
            Mode::EmptyUnreadable if plan.is_corrupt() => {
                Err("skipped: the partition is also corrupt; run --execute first")
            }
            // Edits move the end of the segment away from the cached records.
            _ if is_hidden || self.mode == Mode::EmptyUnreadable && !plan.notes.kept.is_empty() => {
                Err(
                    "the tail cache may hold records of the partition, so nothing was removed; start and \
                 stop the broker, then repair as the broker's user",
                )
            }
            Mode::Execute | Mode::EmptyUnreadable => Ok(true),
        }
    }

    /// Reports the corrupt files that have a second copy or that the broker rebuilds, and repairs
    /// them. Returns whether any remains.
    async fn repair_small_files(
        &self,
        dir: &Held<'_>,
        plans: &[(TopicPartition, Plan)],
    ) -> Result<bool, StorageError> {
        let mut corrupt =
            Vec::from_iter(plans.iter().flat_map(|(_, plan)| plan.corrupt_files.clone()));
        for path in SUPERBLOCKS.iter().chain(&CATALOGS).map(|name| dir.path.join(name)) {
            let exists =
                !fs::read(&path).await.is_err_and(|it| it.kind() == std::io::ErrorKind::NotFound);
            if exists && is_corrupt(&path, |bytes| generation_of(&bytes).is_some()).await {
                corrupt.push(path);
            }
        }
        let removes = matches!(self.mode, Mode::Execute | Mode::Truncate);
        let mut remains = false;
        for path in corrupt {
            say!(
                self,
                "{}: the file is corrupt; the broker rebuilds it, and no record is lost",
                path.display()
            );
            // The broker needs what is left of these: a catalog before its torn change, and the
            // evidence that a bucket has earlier records.
            if CATALOGS.iter().chain(&[REMOTE_FILE]).any(|name| path.ends_with(name)) {
                remains |= !removes;
            } else if removes {
                rewrite::remove(&path).await?;
            } else {
                remains = true;
            }
        }
        Ok(remains)
    }

    /// Reports what a crash has left in the journals and the tail cache. Returns `is_hidden`.
    fn report_unsynced(&self, dir: &Path, replay: &Replay, left: &LeftTails) -> bool {
        for (path, positions) in &replay.doubtful {
            self.report_doubtful(&path.display().to_string(), positions.len());
        }
        if left.bytes() > 0 {
            say!(
                self,
                "  {} bytes are in the shared-memory tail cache; the next startup recovers the \
                 records that continue a partition's log",
                left.bytes()
            );
        }
        if left.corrupt_slabs > 0 {
            say!(
                self,
                "  {} slabs of the tail cache are corrupt, and their records are lost",
                left.corrupt_slabs
            );
        }
        let is_hidden = (self.is_hidden)(dir, left);
        if is_hidden {
            say!(
                self,
                "  the tail cache belongs to the broker's user and was not checked; repair as that \
                 user to include it"
            );
        }
        is_hidden
    }

    fn report_doubtful(&self, name: &str, bytes: usize) {
        say!(
            self,
            "{name}: the last {bytes} bytes are a torn write, or a corrupt one whose records may have \
             been acknowledged; the next startup moves them to the quarantine"
        );
    }

    /// Reports the findings in one partition, and returns whether it is corrupt.
    fn report(&self, name: &str, plan: &Plan) -> bool {
        if plan.is_missing {
            say!(self, "{name}: {}: the partition's directory is missing", plan.dir.display());
        }
        let mut corruptions = plan.corruptions().peekable();
        while let Some((segment, edit)) = corruptions.next() {
            let (path, at) = (segment.segment.log_path(&plan.dir), edit.positions.start);
            let mut offsets = edit.offsets.clone();
            while let Some((_, next)) = corruptions.next_if(|(_, next)| {
                (next.defect, next.offsets.start) == (edit.defect, offsets.end)
            }) {
                offsets.end = next.offsets.end;
            }
            let (path, text) = (path.display(), offsets_text(&offsets));
            match (edit.defect, &plan.notes.corruption) {
                (Defect::UnknownEnd, Some(error)) => say!(
                    self,
                    "{name}: {error}; that concerns the offsets from {} on, so --execute skips \
                     {SKIPPED_OFFSETS} offsets",
                    offsets.start
                ),
                (Defect::Header, _) => say!(
                    self,
                    "{name}: {path}: corrupt at byte {at}: the batch header of {text} is invalid; \
                     --execute restores it"
                ),
                _ if edit.positions.is_empty() => {
                    say!(
                        self,
                        "{name}: {path}: the file is missing or ends too early: {text} are lost"
                    );
                }
                _ => say!(self, "{name}: {path}: corrupt at byte {at}: {text} are lost"),
            }
        }
        if plan.end_of_gaps().is_some()
            && fs::list(&plan.dir).is_ok_and(|names| names.iter().any(|name| name == REMOTE_FILE))
        {
            say!(
                self,
                "  the partition is tiered; after the repair, the bucket supplies the records that it has"
            );
        }
        for (offsets, is_aborted) in &plan.transactions.undecided {
            let what = match is_aborted {
                true => "is lost; --abort-undecided aborts it",
                false => "is lost; with --abort-undecided, its producer's next marker ends it",
            };
            say!(self, "  the outcome of a transaction within {} {what}", offsets_text(offsets));
        }
        if let Some((.., intact)) = plan.truncation_point() {
            let known = plan.notes.durable();
            say!(self, "  intact below offset {intact}; acknowledged as durable below {known}");
        }
        if plan.doubtful_bytes > 0 {
            self.report_doubtful(name, plan.doubtful_bytes);
        }
        let mut undecodable = plan.edits().filter(|(_, edit)| edit.defect == Defect::Undecodable);
        if let Some((_, first)) = undecodable.next() {
            say!(
                self,
                "{name}: no corruption, but {} batches hold records that cannot be read because their \
                 producers sent them malformed; the first is at offset {}. Skip them with `weir group \
                 reset-offsets`, or remove their records with --empty-unreadable",
                1 + undecodable.count(),
                first.offsets.start
            );
        }
        plan.is_corrupt()
    }

    fn report_change(&self, name: &str, plan: &Plan, kept: &Path) {
        assert_ne!(self.mode, Mode::Check, "a check changes nothing");
        let (end, kept) = (plan.offsets.end, kept.display());
        if self.mode == Mode::EmptyUnreadable {
            let emptied = plan.edits().filter(|(_, edit)| edit.defect == Defect::Undecodable);
            say!(self, "{name}: {} batches are empty now", emptied.count());
        } else if plan.edits().any(|(_, edit)| edit.with.is_empty()) {
            say!(self, "{name}: truncated at offset {end}");
            say!(self, "  new records reuse the later offsets; the broker moves the groups back");
            if !plan.notes.kept.is_empty() {
                say!(
                    self,
                    "  the newest records are in the tail cache; the next startup restores them if \
                     they continue the log, and discards them otherwise; a copy is in {kept}"
                );
            }
        } else {
            say!(
                self,
                "{name}: repaired; intact records keep their offsets, and the next offset is {end}"
            );
        }
        say!(self, "  the original data is in {kept}");
    }
}
