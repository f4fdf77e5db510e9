//! Maps each key to its newest offset for compaction, in a fixed amount of memory: 16 bytes per
//! bucket.
//!
//! A key is represented by a 96-bit hash with a random secret. A collision would lose a record, but
//! a client cannot construct one, and the chance of one is negligible: below 10⁻¹² for a billion
//! records and a full map of the default size.
//!
//! A large map misses the CPU's caches at every access. Keys are therefore hashed in groups, whose
//! buckets are loaded at the same time.

use crate::log::timestamps::CLOCK_CHECK_RECORDS;
use model::record::Records;
use model::{Offset, RecordBatch};
use siphasher::sip128::SipHasher13;
use std::hint::black_box;

const BUCKET_BYTES: usize = size_of::<Bucket>();
const BUCKETS_MIN: usize = 64;
/// The number of keys whose buckets are loaded at the same time.
const GROUP_KEYS: usize = 32;

/// One hash table bucket. Its lowest 32 bits are the distance of the key's offset from the map's
/// base offset plus one, and the others are the key's hash. A free bucket is 0, so that a new map is
/// zeroed memory, which costs nothing until it is used.
type Bucket = u128;
const DISTANCE_MASK: Bucket = u32::MAX as Bucket;

/// The hash of a record's key, in the format of a bucket.
#[derive(Clone, Copy)]
struct KeyHash(Bucket);

/// The newest offset of each key.
pub struct KeyMap {
    buckets: Vec<Bucket>,
    used: usize,
    hasher: SipHasher13,
    /// The first offset that was inserted.
    base: Option<Offset>,
}

impl KeyMap {
    /// The size of a map that stays fast with a distinct key at each of this many offsets.
    #[must_use]
    pub fn bytes_for(offsets: u64) -> usize {
        usize::try_from(offsets).unwrap_or(usize::MAX).saturating_mul(2 * BUCKET_BYTES)
    }

    /// Creates a map of about `bytes`. `secret` must be random.
    #[must_use]
    pub fn new(bytes: usize, secret: (u64, u64)) -> Self {
        let hasher = SipHasher13::new_with_keys(secret.0, secret.1);
        Self { buckets: free_buckets(bytes / BUCKET_BYTES), used: 0, hasher, base: None }
    }

    /// The number of further keys that fit. At most four fifths of the buckets are used.
    fn room(&self) -> usize {
        assert!(self.used < self.buckets.len(), "a search ends at a free bucket");
        (self.buckets.len() / 5 * 4).saturating_sub(self.used)
    }

    /// Doubles the number of buckets.
    fn grow(&mut self) {
        let fresh = free_buckets(2 * self.buckets.len());
        for bucket in std::mem::replace(&mut self.buckets, fresh).into_iter().filter(|it| *it != 0)
        {
            let at = self.place(KeyHash(bucket & !DISTANCE_MASK));
            assert_eq!(self.buckets[at], 0, "each key has one bucket");
            self.buckets[at] = bucket;
        }
    }

    fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash(self.hasher.hash(key).as_u128() & !DISTANCE_MASK)
    }

    /// The bucket at which the search for a key starts. The upper bits of the hash choose it.
    fn home(&self, hash: KeyHash) -> usize {
        (((hash.0 >> 64) * self.buckets.len() as u128) >> 64) as usize
    }

    /// Loads the first buckets of these keys into the CPU's cache. The loads do not depend on each
    /// other, so their latencies overlap.
    fn prefetch(&self, hashes: impl Iterator<Item = KeyHash>) {
        black_box(hashes.fold(0, |all, hash| all ^ self.buckets[self.home(hash)] as u32));
    }

    /// Probes linearly for a free or matching bucket.
    fn place(&self, hash: KeyHash) -> usize {
        let mut at = self.home(hash);
        while self.buckets[at] != 0 && self.buckets[at] & !DISTANCE_MASK != hash.0 {
            at = if at + 1 == self.buckets.len() { 0 } else { at + 1 };
        }
        at
    }

    /// Records a key at an offset, keeping the largest offset. Returns false if it does not fit.
    fn insert(&mut self, hash: KeyHash, offset: Offset, base: Offset, may_grow: bool) -> bool {
        let Ok(distance) = u32::try_from(offset.since(base) + 1) else { return false };
        let mut at = self.place(hash);
        if self.buckets[at] == 0 {
            if self.room() == 0 {
                if !may_grow {
                    return false;
                }
                self.grow();
                at = self.place(hash);
            }
            self.used += 1;
        }
        self.buckets[at] = self.buckets[at].max(hash.0 | Bucket::from(distance));
        true
    }

    /// Inserts the keys of the batch's records from offset `from` on. Batches must come in the
    /// order of their offsets. An undecodable batch contributes no keys. Returns false if the map is
    /// full and may not grow. The keys inserted until then are harmless, because compaction keeps
    /// their records.
    pub async fn insert_batch(
        &mut self,
        batch: RecordBatch<'_>,
        from: Offset,
        may_grow: bool,
        scratch: &mut Vec<u8>,
        pause: &mut impl AsyncFnMut(),
    ) -> bool {
        assert!(!batch.is_control(), "the keys of markers replace no record");
        let base = *self.base.get_or_insert(batch.base_offset());
        assert!(base <= batch.base_offset(), "batches come in the order of their offsets");
        let Some(mut records) = batch.readable_yielding(scratch, pause).await else { return true };
        let mut group = [(KeyHash(0), Offset::ZERO); GROUP_KEYS];
        for number in 1..=(batch.record_count() as usize).div_ceil(GROUP_KEYS) {
            let mut count = 0;
            for record in records.by_ref().take(GROUP_KEYS).flatten() {
                let offset = batch.base_offset().plus(i64::from(record.offset_delta));
                if let Some(key) = record.key.filter(|_| offset >= from) {
                    group[count] = (self.hash(key), offset);
                    count += 1;
                }
            }
            self.prefetch(group[..count].iter().map(|(hash, _)| *hash));
            if !group[..count].iter().all(|&(hash, at)| self.insert(hash, at, base, may_grow)) {
                return false;
            }
            if number.is_multiple_of(CLOCK_CHECK_RECORDS.div_ceil(GROUP_KEYS)) {
                pause().await;
            }
        }
        true
    }

    /// The largest offset recorded for a key.
    fn get(&self, hash: KeyHash) -> Option<Offset> {
        let distance = (self.buckets[self.place(hash)] as u32).checked_sub(1)?;
        Some(self.base?.plus(i64::from(distance)))
    }

    /// Appends to `newest` whether each record has a key without a later offset in the map. The
    /// offset deltas are relative to `base`.
    pub(crate) async fn find_newest(
        &self,
        base: Offset,
        mut records: Records<'_>,
        newest: &mut Vec<bool>,
        pause: &mut impl AsyncFnMut(),
    ) {
        let mut group = [None; GROUP_KEYS];
        for number in 1usize.. {
            let mut count = 0;
            for record in records.by_ref().take(GROUP_KEYS).flatten() {
                let offset = base.plus(i64::from(record.offset_delta));
                group[count] = record.key.map(|key| (self.hash(key), offset));
                count += 1;
            }
            self.prefetch(group[..count].iter().flatten().map(|(hash, _)| *hash));
            let is_newest = |(hash, offset)| self.get(hash).is_none_or(|newest| newest <= offset);
            newest.extend(group[..count].iter().map(|keyed| keyed.is_some_and(is_newest)));
            if count < GROUP_KEYS {
                return;
            }
            if number.is_multiple_of(CLOCK_CHECK_RECORDS.div_ceil(GROUP_KEYS)) {
                pause().await;
            }
        }
    }
}

fn free_buckets(count: usize) -> Vec<Bucket> {
    let buckets = vec![0; count.max(BUCKETS_MIN)];
    runtime::prefer_huge_pages(&buckets);
    buckets
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{BatchBuilder, Compression, at_once};

    /// Inserts a batch with these keys, from the offset `base` on.
    fn insert(map: &mut KeyMap, base: i64, keys: std::ops::Range<u32>, may_grow: bool) -> bool {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        keys.for_each(|key| builder.push(0, Some(&key.to_be_bytes()), Some(b"v"), &[]));
        let mut bytes = builder.finish(Compression::None).to_vec();
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        let (batch, _) = RecordBatch::split_first(&bytes).unwrap();
        at_once(map.insert_batch(batch, Offset::ZERO, may_grow, &mut Vec::new(), &mut async || ()))
    }

    fn get(map: &KeyMap, key: u32) -> Option<i64> {
        map.get(map.hash(&key.to_be_bytes())).map(|offset| offset.0)
    }

    #[test]
    fn key_map_keeps_the_largest_offset_of_each_key_and_grows() {
        let mut map = KeyMap::new(16 * 1000, (3, 4));
        assert!(insert(&mut map, 5_000, 0..800, false));
        assert!(insert(&mut map, 6_000, 0..400, false), "known keys need no room");
        assert!(!insert(&mut map, 7_000, 800..801, false));
        assert!(insert(&mut map, 7_000, 800..1_700, true));
        for key in 0..1_700 {
            let base = if key < 400 {
                6_000
            } else if key < 800 {
                5_000
            } else {
                6_200
            };
            assert_eq!(get(&map, key), Some(base + i64::from(key)));
        }
        assert_eq!(get(&map, 1_700), None);
    }

    #[test]
    fn key_map_is_full_at_an_offset_that_is_too_far_from_its_first() {
        let (mut map, first) = (KeyMap::new(0, (3, 4)), 1 << 40);
        let last = first + i64::from(u32::MAX) - 1;
        assert!(insert(&mut map, first, 0..1, false));
        assert!(!insert(&mut map, last, 0..2, false));
        assert_eq!((get(&map, 0), get(&map, 1)), (Some(last), None));
    }
}
