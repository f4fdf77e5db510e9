//! The catalog of a running broker, on shard 0, and what is cached between its changes.

use controller::{Controller, MutationBuckets};
use metadata::standalone::StoredRecords;
use runtime::clock::Nanos;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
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
    /// The decoded records of a standalone broker's catalog, once a change has needed them.
    pub(crate) records: RefCell<Option<StoredRecords>>,
}

impl Catalogue {
    pub(crate) fn new(mut store: CatalogStore) -> Self {
        store.condense = |records| {
            StoredRecords::decode(records)
                .map_or_else(|_| records.to_vec(), |stored| stored.encode())
        };
        Self {
            store,
            turns: Rc::default(),
            quiet_until: Cell::default(),
            controller: Cell::default(),
            mutation_buckets: Cell::default(),
            records: RefCell::default(),
        }
    }

    pub(crate) fn decoded(&self) -> StoredRecords {
        let decode = || {
            StoredRecords::decode(&self.store.snapshot().secured)
                .expect("startup has decoded them, or this process encoded them")
        };
        self.records.borrow_mut().get_or_insert_with(decode).clone()
    }
}
