//! The footers that the broker has downloaded most recently.

use crate::{Footer, ObjectName};
use model::TopicPartition;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

type Key = (TopicPartition, ObjectName);

/// A cache that drops its oldest footers first. It keeps the newest one whatever its size.
pub(crate) struct FooterCache {
    footers: BTreeMap<Key, Arc<Footer>>,
    /// The key and the memory of each footer, oldest first.
    order: VecDeque<(Key, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl FooterCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { footers: BTreeMap::new(), order: VecDeque::new(), bytes: 0, bytes_max }
    }

    pub(crate) fn get(&self, key: Key) -> Option<Arc<Footer>> {
        self.footers.get(&key).cloned()
    }

    pub(crate) fn insert(&mut self, key: Key, footer: Arc<Footer>, encoded_bytes: usize) {
        // A decoded footer is up to twice as large.
        let bytes = 2 * (encoded_bytes + size_of::<Key>());
        while self.bytes + bytes > self.bytes_max
            && let Some((oldest, bytes)) = self.order.pop_front()
        {
            self.footers.remove(&oldest);
            self.bytes -= bytes;
        }
        if self.footers.insert(key, footer).is_none() {
            self.order.push_back((key, bytes));
            self.bytes += bytes;
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.bytes_max);
    }
}
