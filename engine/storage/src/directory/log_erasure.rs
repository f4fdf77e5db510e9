//! Erases the records of removed partitions from a shard's journals and tail cache.

use crate::directory::log_manager::LogManager;
use model::TopicPartition;

impl LogManager {
    /// Drops an offline partition from the journals.
    pub(super) async fn forget_removed(&self, id: TopicPartition) {
        self.homes()
            .iter()
            .filter_map(|home| home.journal())
            .for_each(|journal| journal.forget(id));
        self.count_removal().await;
    }

    /// Makes an erasure due in every directory, because the partition may have moved between them.
    pub(super) async fn count_removal(&self) {
        for (home, removals) in self.homes().iter().zip(&self.removals) {
            if !home.health().is_offline() {
                removals.add().await;
            }
        }
    }

    /// Takes one step towards erasing the records of removed partitions from this shard's journals
    /// and tail cache. The shard calls it periodically.
    pub fn erase_removed(&self) {
        for home in self.homes().iter().filter(|home| !home.health().is_offline()) {
            home.journal().inspect(|journal| journal.erase_if_due(&home.pacer()));
        }
        let count = self.removals.iter().map(|removals| removals.count()).sum();
        self.homes().first().inspect(|home| home.cache.erase_if_due(count));
    }
}
