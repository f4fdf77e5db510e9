//! The catalog of a running broker, on shard 0, and what is cached between its changes.

use controller::{Controller, MutationBuckets};
use metadata::image::MetadataImage;
use metadata::standalone::StoredRecords;
use runtime::Slice;
use runtime::clock::Nanos;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::topic_changes::CatalogStore;
use wire::metadata_records::MetadataRecord;

/// The catalog and its caches. Only the task that holds the lock `turns` may change them.
pub(crate) struct Catalogue {
    pub(crate) store: CatalogStore,
    pub(crate) turns: Rc<Turns<()>>,
    /// The time from which the next storage failure is logged.
    pub(crate) quiet_until: Cell<Nanos>,
    /// The controller of a standalone broker, while its state equals the catalog.
    pub(crate) controller: Cell<Option<Controller>>,
    /// The state of `controller_mutation_rate`, which must survive when `controller` is discarded.
    pub(crate) mutation_buckets: Cell<MutationBuckets>,
    /// The decoded records of a standalone broker's catalog, once a change has needed them.
    pub(crate) records: RefCell<Option<StoredRecords>>,
}

impl Catalogue {
    pub(crate) fn new(mut store: CatalogStore) -> Self {
        store.condense = |records| Box::pin(condense(records));
        Self {
            store,
            turns: Rc::default(),
            quiet_until: Cell::default(),
            controller: Cell::default(),
            mutation_buckets: Cell::default(),
            records: RefCell::default(),
        }
    }

    /// Returns the catalog's metadata records in decoded form, and caches them. The result shares
    /// the ACLs and SCRAM credentials of `image` if they are equal, because open connections
    /// compare against those credential instances to detect a deletion.
    pub(crate) async fn decoded(&self, image: &MetadataImage) -> StoredRecords {
        if let Some(records) = &*self.records.borrow() {
            return records.clone();
        }
        let decoded = decode(&self.store.snapshot().secured).await;
        let mut decoded = decoded.expect("startup has decoded them, or this process encoded them");
        if decoded.security == image.secured {
            decoded.security = Arc::clone(&image.secured);
        }
        self.records.borrow_mut().insert(decoded).clone()
    }
}

/// As `StoredRecords::decode`, and yields to the shard's other tasks.
async fn decode(records: &[Vec<u8>]) -> Option<StoredRecords> {
    let (mut stored, mut slice) = (StoredRecords::default(), Slice::begin());
    for record in records {
        stored.apply(&MetadataRecord::decode(record).ok()?).ok()?;
        slice.yield_if_over().await;
    }
    Some(stored)
}

async fn condense(records: Arc<Vec<Vec<u8>>>) -> Arc<Vec<Vec<u8>>> {
    let Some(stored) = decode(&records).await else { return records };
    let (mut condensed, mut slice) = (Vec::new(), Slice::begin());
    for record in stored.encoded() {
        condensed.push(record);
        slice.yield_if_over().await;
    }
    Arc::new(condensed)
}
