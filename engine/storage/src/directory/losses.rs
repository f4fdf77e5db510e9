//! The file `losses`: the logs that may have lost their ends, until the coordinators have learned
//! that, and the topics that would lose theirs in a power failure.
//!
//! Each log directory has a copy. A crash can leave different ones, and their union applies.

use crate::directory::notes::{self, LOSSES};
use model::{Offset, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::path::Path;

/// What a log may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Records that were not fsynced, which excludes transaction markers.
    Unsynced,
    /// Records whose offsets are not reused, because a repair has left a gap.
    Inner,
    /// Any records.
    Any,
}

impl Loss {
    const NAMES: [(Self, &str); 3] =
        [(Self::Unsynced, "unsynced"), (Self::Inner, "inner"), (Self::Any, "any")];

    fn and(self, other: Self) -> Self {
        if self == other { self } else { Self::Any }
    }
}

/// A partition of `__share_group_state` if the flag is set, and otherwise of `__consumer_offsets`.
pub type CoordinatorPartition = (bool, i32);

/// A log that may have lost its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostEnd {
    /// What it may have lost.
    pub loss: Loss,
    /// Whether the replica has neither led nor caught up with a leader since the loss.
    pub is_new: bool,
    /// The log end offset at which the replica began to lead after a loss.
    pub end: Option<Offset>,
    /// The coordinators that have moved their groups back to `end`.
    pub rewound: BTreeSet<CoordinatorPartition>,
}

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// The kernel's boot ID during the run that wrote the file. It is empty if it is unknown.
    pub boot_id: String,
    /// The topics of which consumers may have read records that were not fsynced.
    pub unsynced: BTreeSet<TopicId>,
    /// The logs that may have lost their ends.
    pub ends: BTreeMap<TopicPartition, LostEnd>,
}

impl Losses {
    /// Reads the file from the log directories. Returns `None` if none has a valid one.
    pub async fn read(dirs: &[&Path]) -> Option<Self> {
        let mut all: Option<Self> = None;
        for dir in dirs {
            let text = notes::noted(&[dir], LOSSES).await.ok().flatten();
            let Some(one) = text.as_deref().and_then(Self::parse) else { continue };
            let all = all.get_or_insert_with(|| one.clone());
            all.unsynced.extend(one.unsynced);
            for (id, lost) in one.ends {
                let known = all.ends.entry(id).or_insert_with(|| lost.clone());
                (known.loss, known.is_new) =
                    (known.loss.and(lost.loss), known.is_new | lost.is_new);
                known.end = known.end.into_iter().chain(lost.end).min();
                known.rewound.retain(|one| lost.rewound.contains(one));
            }
        }
        all
    }

    /// Notes that a log may have lost its end.
    pub fn suspect(&mut self, id: TopicPartition, loss: Loss) {
        let new = LostEnd { loss, is_new: true, end: None, rewound: BTreeSet::new() };
        let lost = self.ends.entry(id).or_insert(new);
        (lost.loss, lost.is_new) = (lost.loss.and(loss), true);
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let boot_id = lines.next()?.strip_prefix("boot")?.trim().to_owned();
        let mut losses = Self { boot_id, ..Self::default() };
        for line in lines {
            match Vec::from_iter(line.split(' '))[..] {
                ["unsynced", topic] => _ = losses.unsynced.insert(TopicId::parse(topic)?),
                ["lost", id, loss, state, end, ref rewound @ ..] => {
                    let coordinator = |word: &&str| {
                        let index = word.strip_prefix('s');
                        Some((index.is_some(), index.unwrap_or(word).parse().ok()?))
                    };
                    let lost = LostEnd {
                        loss: Loss::NAMES.into_iter().find(|(_, name)| *name == loss)?.0,
                        is_new: state != "known",
                        end: Some(Offset(end.parse().ok()?)).filter(|end| end.0 >= 0),
                        rewound: rewound.iter().map(coordinator).collect::<Option<_>>()?,
                    };
                    losses.ends.insert(TopicPartition::parse(id)?, lost);
                }
                _ => return None,
            }
        }
        Some(losses)
    }
}

impl Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "boot {}", self.boot_id)?;
        self.unsynced.iter().try_for_each(|topic| write!(f, "\nunsynced {topic}"))?;
        for (id, lost) in &self.ends {
            let (_, loss) = Loss::NAMES[lost.loss as usize];
            let state = if lost.is_new { "new" } else { "known" };
            write!(f, "\nlost {id} {loss} {state} {}", lost.end.map_or(-1, |end| end.0))?;
            for (is_share, index) in &lost.rewound {
                write!(f, " {}{index}", if *is_share { "s" } else { "" })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::PartitionIndex;

    #[test]
    fn text_round_trips_and_a_corrupt_one_is_rejected() {
        let id =
            |index| TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(index) };
        let mut losses = Losses { unsynced: [TopicId([9; 16])].into(), ..Losses::default() };
        losses.suspect(id(0), Loss::Any);
        let rewound = [(false, 3), (true, 0)].into();
        losses.ends.insert(
            id(1),
            LostEnd { loss: Loss::Inner, is_new: false, end: Some(Offset(5)), rewound },
        );
        let text = losses.to_string();
        assert_eq!(Losses::parse(text.trim()), Some(losses));
        assert_eq!(Losses::parse(&text.replace("lost", "l\0st")), None);
    }
}
