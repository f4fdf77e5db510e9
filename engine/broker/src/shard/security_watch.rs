//! Notifies a shard's connections when users, ACLs or quotas change.

use metadata::security::SecurityMetadata;
use runtime::notify::Notify;
use std::cell::Cell;

/// A change counter for the security metadata, and whether any quota is set. Connections check
/// these for each request, without a look at the metadata image.
#[derive(Default)]
pub(crate) struct SecurityWatch {
    version: Cell<u64>,
    has_quotas: Cell<bool>,
    changed: Notify,
}

impl SecurityWatch {
    /// Called when the shard's image is about to get this security metadata.
    pub(super) fn on_change(&self, new: &SecurityMetadata) {
        self.version.set(self.version.get() + 1);
        self.has_quotas.set(!new.quotas.is_empty());
        self.changed.notify();
    }

    /// A number that increases with each change of the users, ACLs or quotas.
    pub(crate) fn version(&self) -> u64 {
        self.version.get()
    }

    /// Whether any quota is set.
    pub(crate) fn has_quotas(&self) -> bool {
        self.has_quotas.get()
    }

    /// Waits until the version differs from `seen`.
    pub(crate) async fn until_changed(&self, seen: u64) {
        self.changed.until(|| (self.version() != seen).then_some(())).await;
    }
}
