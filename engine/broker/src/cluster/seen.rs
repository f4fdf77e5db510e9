//! How far the metadata was when this broker last obeyed it. Controllers that have less, by an old copy of their log, would
//! have it remove the topics that came since.

use crate::cluster::registration::dirs;
use crate::shard::shard::Shard;
use runtime::notify::Notify;
use runtime::timer;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::notes::{self, METADATA_SEEN};

/// It is written no more often than that. A note that is old only sees less.
const NOTE_EVERY: Duration = Duration::from_secs(1);

/// A place in the log of the controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Seen {
    /// Behind the last record.
    pub(super) offset: i64,
    /// Of that record.
    pub(super) epoch: i32,
    /// Of the controller that had it committed: every one from then on has it.
    pub(super) told_in: i32,
}

impl Seen {
    /// The latest that a data directory knows of.
    pub(super) async fn noted(shard: &Shard) -> Option<Self> {
        let mut latest = None;
        for dir in dirs(shard) {
            let noted = notes::noted(&[dir], METADATA_SEEN).await.ok().flatten();
            latest = latest.max(noted.and_then(|text| Self::parse(&text)));
        }
        latest
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let offset = words.next()?.parse().ok()?;
        Some(Self {
            offset,
            epoch: words.next()?.parse().ok()?,
            told_in: words.next()?.parse().ok()?,
        })
    }

    /// For whoever reads that the controllers lack it.
    pub(super) fn explain(self) -> String {
        format!(
            "this broker has seen their metadata up to offset {}, in epoch {}. If their log is an older copy, bring back the \
             latest; or remove the file {METADATA_SEEN} from each of log.dirs, and the broker removes the topics and replicas that \
             they do not know",
            self.offset, self.told_in
        )
    }
}

/// What is to be noted next.
#[derive(Default)]
pub(super) struct Due {
    seen: Cell<Option<Seen>>,
    changed: Notify,
}

impl Due {
    pub(super) fn set(&self, seen: Seen) {
        self.seen.set(Some(seen));
        self.changed.notify();
    }
}

/// Notes what is due until the broker stops.
pub(super) async fn note_for_ever(shard: Rc<Shard>, due: Rc<Due>) {
    loop {
        let seen = due.changed.until(|| due.seen.take()).await;
        if shard.stopping.get() {
            return;
        }
        let text = format!("{} {} {}", seen.offset, seen.epoch, seen.told_in);
        for dir in dirs(&shard) {
            // A disk that refuses is told of by whoever has records for it.
            let _ = notes::put(&[dir], METADATA_SEEN, &text).await;
        }
        timer::sleep(NOTE_EVERY).await;
    }
}
