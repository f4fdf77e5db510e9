//! Compares a partition's head with its data objects, while its leader may be changing both.

use crate::source::Source;
use model::{Offset, TopicPartition};
use object_store::Version;
use remote_storage::Head;
use remote_storage::failure::Failure;
use remote_storage::objects::Listing;
use remote_storage::rebuild::{Inventory, Rebuilt};
use runtime::timer;
use std::ops::Range;
use std::time::Duration;

/// How often a partition is read while its head keeps changing.
const ATTEMPTS: usize = 4;

/// One partition's state in the bucket.
pub(super) struct Examination {
    /// The stored head, or `Head::absent` if it is missing or corrupt.
    pub(super) stored: Head,
    pub(super) version: Option<Version>,
    /// "missing" or "corrupt", if the partition needs a head and has no usable one.
    pub(super) loss: Option<&'static str>,
    pub(super) listing: Listing,
    /// The head that the objects imply, if it differs from the stored one.
    pub(super) rebuilt: Option<Rebuilt>,
}

impl Examination {
    /// The head that has all records of the objects.
    pub(super) fn head(&self) -> &Head {
        self.rebuilt.as_ref().map_or(&self.stored, |rebuilt| &rebuilt.head)
    }
}

/// Offsets as the reports print them.
pub(super) fn text_of(offsets: &Range<Offset>) -> String {
    format!("{} to {}", offsets.start, offsets.end.0 - 1)
}

impl Source {
    /// Reads a partition. An upload that may be in progress gets `patience` to replace the head.
    pub(super) async fn examine(
        &self,
        id: TopicPartition,
        patience: Duration,
    ) -> Result<Examination, Failure> {
        let (Self { archive, holdings, .. }, key) = (self, self.archive.layout.head(id));
        let (mut read, mut attempt) = (archive.bucket.get(&key).await?, 1);
        loop {
            let (bytes, version) = read.unzip();
            let (head, listing) = (bytes.as_deref().map(Head::decode), archive.listing(id).await?);
            let had_records = !listing.0.is_empty() || holdings.expected(id).is_some();
            let loss = match &head {
                Some(decoded) => decoded.is_none().then_some("corrupt"),
                None => had_records.then_some("missing"),
            };
            let stored = head.flatten().unwrap_or_else(Head::absent);
            let is_uploading = attempt > 1 && loss.is_none();
            let inventory = Inventory {
                id,
                head: &stored,
                listing: &listing,
                holdings,
                is_uploading,
                allows_late: self.allows_late,
            };
            let rebuilt = Box::pin(archive.rebuild(&inventory)).await?;
            let found = Examination { stored, version, loss, listing, rebuilt };
            match &found.rebuilt {
                None if loss.is_none() => return Ok(found),
                Some(rebuilt) if !rebuilt.is_certain => timer::sleep(patience).await,
                _ => {}
            }
            read = archive.bucket.get(&key).await?;
            if read.as_ref().map(|(bytes, _)| bytes) == bytes.as_ref() || attempt == ATTEMPTS {
                return Ok(found);
            }
            attempt += 1;
        }
    }
}
