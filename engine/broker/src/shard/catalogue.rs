//! The stored catalogue of topics, on the one shard that changes it. One change at a time.

use metadata::security::SecurityMetadata;
use runtime::clock::Nanos;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::topic_changes::CatalogStore;

/// The catalogue, and whose turn it is to change it.
pub(crate) struct Catalogue {
    pub(crate) store: CatalogStore,
    pub(crate) turns: Rc<Turns<()>>,
    /// Failures are told again from then on.
    pub(crate) quiet_until: Cell<Nanos>,
    /// Who may do what, beside the records that say it: most changes leave them as they are.
    secured: RefCell<(Arc<Vec<Vec<u8>>>, Arc<SecurityMetadata>)>,
}

impl Catalogue {
    pub(crate) fn new(store: CatalogStore) -> Self {
        Self {
            store,
            turns: Rc::default(),
            quiet_until: Cell::default(),
            secured: RefCell::default(),
        }
    }

    /// What the catalogue's records say of who may do what.
    pub(crate) fn secured(&self, records: &Arc<Vec<Vec<u8>>>) -> Arc<SecurityMetadata> {
        let mut known = self.secured.borrow_mut();
        if !Arc::ptr_eq(&known.0, records) {
            let read = SecurityMetadata::read(records)
                .expect("the start has read them, or this program made them");
            *known = (Arc::clone(records), Arc::new(read));
        }
        Arc::clone(&known.1)
    }
}
