//! The catalog of a running broker, on shard 0, and what is cached between its changes.

use controller::{Controller, MutationBuckets};
use metadata::image::{MetadataImage, TopicImage};
use metadata::standalone::StoredRecords;
use runtime::clock::Nanos;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::topic_changes::CatalogStore;

/// The catalog and its caches. Only the holder of a turn may change them.
pub(crate) struct Catalogue {
    pub(crate) store: CatalogStore,
    pub(crate) turns: Rc<Turns<()>>,
    /// The time from which the next storage failure is logged.
    pub(crate) quiet_until: Cell<Nanos>,
    /// The controller of a standalone broker, while its state equals the catalog.
    pub(crate) controller: Cell<Option<Controller>>,
    /// The state of `controller_mutation_rate`, which must survive when `controller` is discarded.
    pub(crate) mutation_buckets: Cell<MutationBuckets>,
    /// The image before the last append, and the topics that it lacks. The shards have released it,
    /// so the next append can update it instead of copying the current image.
    pub(crate) previous_image: Cell<Option<(Arc<MetadataImage>, Vec<Arc<TopicImage>>)>>,
    /// The catalog's records with their decoded form. Most changes leave them as they are.
    decoded: RefCell<(Arc<Vec<Vec<u8>>>, StoredRecords)>,
}

impl Catalogue {
    pub(crate) fn new(store: CatalogStore) -> Self {
        Self {
            store,
            turns: Rc::default(),
            quiet_until: Cell::default(),
            controller: Cell::default(),
            mutation_buckets: Cell::default(),
            previous_image: Cell::default(),
            decoded: RefCell::default(),
        }
    }

    pub(crate) fn decoded(&self, records: &Arc<Vec<Vec<u8>>>) -> StoredRecords {
        let mut cached = self.decoded.borrow_mut();
        if !Arc::ptr_eq(&cached.0, records) {
            let decoded = StoredRecords::decode(records)
                .expect("startup has decoded them, or this process encoded them");
            *cached = (Arc::clone(records), decoded);
        }
        cached.1.clone()
    }
}
