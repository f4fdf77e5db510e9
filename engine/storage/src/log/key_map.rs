//! Maps each key to its newest offset for compaction, in a fixed amount of memory: 24 bytes per
//! bucket.
//!
//! A key is represented by a 128-bit hash with a random secret. A collision would lose a record,
//! but a client cannot construct one, and the chance of one is negligible.

use crate::log::timestamps::CLOCK_CHECK_RECORDS;
use model::{Offset, RecordBatch};
use siphasher::sip128::{Hasher128, SipHasher13};
use std::hash::Hasher;

const BUCKET_BYTES: usize = size_of::<Bucket>();

/// One hash table bucket: the two halves of a record key's 128-bit hash, and the key's offset plus
/// one, where 0 marks a free bucket. These are plain integers, so that a new map is zeroed memory,
/// which costs nothing until it is used.
type Bucket = [u64; 3];
const OFFSET: usize = 2;

/// The newest offset of each key.
pub struct KeyMap {
    buckets: Vec<Bucket>,
    used: usize,
    secret: (u64, u64),
}

impl KeyMap {
    /// Creates a map of about `bytes`. `secret` must be random.
    #[must_use]
    pub fn new(bytes: usize, secret: (u64, u64)) -> Self {
        let buckets = (bytes / BUCKET_BYTES).max(64);
        Self { buckets: vec![[0; 3]; buckets], used: 0, secret }
    }

    /// The number of further keys that fit. At most three quarters of the buckets are used.
    pub(crate) fn room(&self) -> usize {
        assert!(self.used < self.buckets.len(), "a search ends at a free bucket");
        (self.buckets.len() / 4 * 3).saturating_sub(self.used)
    }

    /// Doubles the number of buckets.
    pub(crate) fn grow(&mut self) {
        let fresh = Self::new(self.buckets.len() * 2 * BUCKET_BYTES, self.secret);
        let before = std::mem::replace(self, fresh);
        for &bucket in before.buckets.iter().filter(|bucket| bucket[OFFSET] != 0) {
            let at = self.free_for([bucket[0], bucket[1]]);
            assert_eq!(self.buckets[at][OFFSET], 0, "each key has one bucket");
            self.buckets[at] = bucket;
            self.used += 1;
        }
        assert_eq!(self.used, before.used, "no key is lost");
    }

    fn place(&self, key: &[u8]) -> (usize, [u64; 2]) {
        let mut hasher = SipHasher13::new_with_keys(self.secret.0, self.secret.1);
        hasher.write(key);
        let hash = hasher.finish128();
        let hash = [hash.h1, hash.h2];
        (self.free_for(hash), hash)
    }

    fn free_for(&self, hash: [u64; 2]) -> usize {
        // The upper bits of the hash choose the first bucket. Probe linearly for a free or matching
        // one.
        let length = self.buckets.len() as u128;
        let mut at = ((u128::from(hash[0]) * length) >> 64) as usize;
        while self.buckets[at][OFFSET] != 0 && self.buckets[at][..OFFSET] != hash {
            at = if at + 1 == self.buckets.len() { 0 } else { at + 1 };
        }
        at
    }

    /// Records a key at an offset, keeping the largest offset.
    pub(crate) fn insert(&mut self, key: &[u8], offset: Offset) {
        let (at, hash) = self.place(key);
        self.used += usize::from(self.buckets[at][OFFSET] == 0);
        assert!(self.used < self.buckets.len(), "the caller checks for room first");
        assert!(offset >= Offset::ZERO, "offsets begin at 0");
        let newest = self.buckets[at][OFFSET].max(offset.0 as u64 + 1);
        self.buckets[at] = [hash[0], hash[1], newest];
    }

    /// Inserts the keys of the batch's records from offset `from` on. An undecodable batch
    /// contributes none. Returns false if the map is full and may not grow. The keys inserted until
    /// then are harmless, because compaction keeps their records.
    pub async fn insert_batch(
        &mut self,
        batch: RecordBatch<'_>,
        from: Offset,
        may_grow: bool,
        scratch: &mut Vec<u8>,
        pause: &mut impl AsyncFnMut(),
    ) -> bool {
        assert!(!batch.is_control(), "the keys of markers replace no record");
        let Some(records) = batch.readable_yielding(scratch, pause).await else { return true };
        for (number, record) in records.map_while(Result::ok).enumerate() {
            if number % CLOCK_CHECK_RECORDS == CLOCK_CHECK_RECORDS - 1 {
                pause().await;
            }
            let offset = batch.base_offset().plus(i64::from(record.offset_delta));
            let Some(key) = record.key.filter(|_| offset >= from) else { continue };
            if self.room() == 0 {
                if !may_grow {
                    return false;
                }
                self.grow();
            }
            self.insert(key, offset);
        }
        true
    }

    /// The largest offset recorded for a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        let bucket = self.buckets[self.place(key).0];
        bucket[OFFSET].checked_sub(1).map(|offset| Offset(offset as i64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_map_keeps_the_largest_offset_of_each_key_and_grows() {
        let mut map = KeyMap::new(24 * 1000, (3, 4));
        assert_eq!(map.room(), 750);
        for n in 0..750u32 {
            map.insert(&n.to_be_bytes(), Offset(i64::from(n)));
            map.insert(&n.to_be_bytes(), Offset(i64::from(n * 2)));
            map.insert(&n.to_be_bytes(), Offset(1));
        }
        assert_eq!(map.room(), 0);
        map.grow();
        assert_eq!(map.room(), 750);
        for n in 0..750u32 {
            assert_eq!(map.get(&n.to_be_bytes()), Some(Offset(i64::from((n * 2).max(1)))));
        }
        assert_eq!(map.get(b"other"), None);
        assert_eq!(map.get(b""), None);
    }
}
