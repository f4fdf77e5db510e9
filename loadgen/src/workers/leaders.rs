//! The partition leaders that a client knows, and their refresh from the cluster's metadata.

use crate::workers::layout::Layout;
use client::{Leaders, Settings, current_leaders, within};
use std::cell::{Ref, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A refresh that takes longer is abandoned, so that a hung broker cannot block the next one.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The last known leader of each partition of the run. A partition without a leader keeps its
/// former one.
pub(crate) struct KnownLeaders {
    bootstrap: String,
    settings: Settings,
    layout: Arc<Layout>,
    by_slot: RefCell<Vec<String>>,
}

impl KnownLeaders {
    pub(crate) fn new(bootstrap: &str, settings: Settings, layout: &Arc<Layout>) -> Self {
        let by_slot = RefCell::new(layout.leaders.clone());
        Self { bootstrap: bootstrap.to_owned(), settings, layout: Arc::clone(layout), by_slot }
    }

    /// The HOST:PORT of each partition's leader, by the partition's index in the run. Do not hold
    /// this borrow across an await.
    pub(crate) fn by_slot(&self) -> Ref<'_, Vec<String>> {
        self.by_slot.borrow()
    }

    /// Fetches metadata from the bootstrap servers and the known leaders. Returns the partitions
    /// whose leader changed, as indexes among all partitions of the run.
    pub(crate) async fn refresh(&self) -> Vec<usize> {
        let servers = {
            let current = self.by_slot.borrow();
            let known: BTreeSet<&String> = current.iter().chain(&self.layout.leaders).collect();
            known.into_iter().fold(self.bootstrap.clone(), |all, one| format!("{all},{one}"))
        };
        let query = current_leaders(&servers, &self.settings, &self.layout.topics);
        let found = within(REFRESH_TIMEOUT, query).await.and_then(Result::ok);
        self.update(found.unwrap_or_default())
    }

    /// Makes the consumer fetch a partition from the follower at `address` (KIP-392), until the
    /// next metadata refresh.
    pub(super) fn redirect(&self, slot: usize, address: &str) {
        address.clone_into(&mut self.by_slot.borrow_mut()[slot]);
    }

    fn update(&self, found: Leaders) -> Vec<usize> {
        let (mut by_slot, mut changed) = (self.by_slot.borrow_mut(), Vec::new());
        for ((topic, partition), leader) in found {
            let (first, partitions) = self.layout.span_of(topic);
            // Partitions that were added during the run are not part of it.
            let index = usize::try_from(partition).ok().filter(|index| *index < partitions);
            if let (Some(index), Some(leader)) = (index, leader)
                && by_slot[first + index] != leader
            {
                by_slot[first + index] = leader;
                changed.push(first + index);
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::TopicView;

    #[test]
    fn leader_update_skips_leaderless_and_new_partitions_and_applies_the_other_changes() {
        let view = |name: &str| TopicView { name: name.into(), leaders: vec!["a".to_owned(); 2] };
        let layout = Arc::new(Layout::new(vec![view("x"), view("y")]));
        let known = KnownLeaders::new("a", Settings::default(), &layout);
        let b = || Some("b".to_owned());
        let found = [((0, 0), None), ((0, 1), b()), ((0, 2), b()), ((1, 1), b())];
        assert_eq!(known.update(found.into()), [1, 3]);
        assert_eq!(*known.by_slot(), ["a", "b", "a", "b"]);
    }
}
