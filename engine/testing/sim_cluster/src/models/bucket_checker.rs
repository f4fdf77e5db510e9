//! Checks the invariants of tiered storage on the contents of the object store.
//!
//! Every head object (a partition's manifest in the bucket) is intact and names only data objects
//! that exist. Their offset ranges neither overlap nor leave gaps. The head object's end offset
//! never decreases, an earlier leader never replaces a later one as its writer, and no offset ever
//! has two different records.

use fake_store::FakeStore;
use model::{Offset, TopicPartition};
use remote_storage::{Chunk, Entry, Footer, Head, Layout, PartitionKey};
use std::collections::{BTreeMap, BTreeSet};

/// The key and the value of a record or a transaction marker.
type Content = (Option<Vec<u8>>, Option<Vec<u8>>);

/// What the checker has seen of one partition.
pub(crate) struct Stored {
    pub(crate) head: Head,
    encoded: Vec<u8>,
    /// The keys of the data objects that the head object (the partition's manifest in the bucket)
    /// names.
    named: BTreeSet<String>,
    /// Every record that the partition's manifest in the bucket has ever covered, by offset, and
    /// whether it is a transaction marker.
    records: BTreeMap<i64, (Content, bool)>,
}

/// Checks the invariants of tiered storage, and remembers as much of the object store's earlier
/// states as they need.
#[derive(Default)]
pub(crate) struct BucketChecker {
    pub(crate) partitions: BTreeMap<TopicPartition, Stored>,
    /// The keys of all data objects that a head object (a partition's manifest in the bucket) has
    /// ever named.
    pub(crate) committed: BTreeSet<String>,
}

/// Parses an object's key into the bucket layout, the partition and the kind of object. The cluster
/// id is taken from the key, because brokers that are their own controllers choose a random one.
fn parse(key: &str) -> Option<(Layout, TopicPartition, PartitionKey)> {
    let layout = Layout::of(key.split_once('/')?.0);
    let (id, kind) = layout.parse(key)?;
    Some((layout, id, kind))
}

impl BucketChecker {
    /// Panics unless the store satisfies the invariants, also in relation to its earlier states.
    pub(crate) fn check(&mut self, store: &FakeStore) {
        for key in store.keys().iter().filter(|key| key.ends_with("/head")) {
            let Some((layout, id, _)) = parse(key) else { continue };
            let encoded = store.get(key).expect("the key was listed");
            if self.partitions.get(&id).is_none_or(|known| known.encoded != encoded) {
                self.accept(store, &layout, id, encoded);
            }
        }
        for (id, stored) in &self.partitions {
            let missing = stored.named.iter().find(|key| !store.contains(key));
            assert!(missing.is_none(), "the head of {id} names the missing object {missing:?}");
        }
    }

    fn accept(&mut self, store: &FakeStore, layout: &Layout, id: TopicPartition, encoded: Vec<u8>) {
        let head = Head::decode(&encoded).unwrap_or_else(|| panic!("the head of {id} is invalid"));
        let follow = |before: &Entry, entry: &Entry| before.end == entry.base();
        assert!(head.entries.is_sorted_by(follow), "{id} has a gap or an overlap: {head:?}");
        let mut records = BTreeMap::new();
        if let Some(known) = self.partitions.remove(&id) {
            check_succession(&known.head, &head);
            records = known.records;
        }
        let mut named = BTreeSet::new();
        for entry in head.entries.iter().filter(|_| !head.is_closed) {
            let key = layout.object(id, entry.name);
            if self.committed.insert(key.clone()) {
                let object = store.get(&key).unwrap_or_else(|| panic!("{key} is missing"));
                collect(&key, &object, entry, &mut records);
            }
            named.insert(key);
        }
        self.partitions.insert(id, Stored { head, encoded, named, records });
    }

    /// The data objects that no head object (a partition's manifest in the bucket) names.
    pub(crate) fn orphans(&self, store: &FakeStore) -> Vec<String> {
        let is_orphan = |key: &String| match parse(key) {
            Some((_, id, PartitionKey::Object(_))) => {
                self.partitions.get(&id).is_none_or(|stored| !stored.named.contains(key))
            }
            _ => false,
        };
        store.keys().into_iter().filter(is_orphan).collect()
    }

    /// The end offset in a partition's head object (its manifest in the bucket), or zero if it has
    /// no head object.
    pub(crate) fn end_of(&self, id: TopicPartition) -> Offset {
        self.partitions.get(&id).map_or(Offset::ZERO, |stored| stored.head.end)
    }
}

impl Stored {
    /// The offset of each record that the object store has ever held, with the number in the first
    /// 8 bytes of its value. Transaction markers are omitted.
    pub(crate) fn values(&self) -> Vec<(i64, u64)> {
        let records = self.records.iter().filter(|(_, (_, is_marker))| !is_marker);
        let number = |value: &Vec<u8>| value.first_chunk().copied().map(u64::from_be_bytes);
        records.filter_map(|(at, ((_, value), _))| Some((*at, number(value.as_ref()?)?))).collect()
    }
}

fn check_succession(before: &Head, head: &Head) {
    let rank = |head: &Head| (head.writer.generation, head.writer.epoch);
    let has_same_writer = head.writer == before.writer;
    let is_legal = head.sequence > before.sequence
        && (head.is_closed || !before.is_closed && (rank(head) > rank(before) || has_same_writer))
        && (head.is_closed
            || before.entries.is_empty()
            || head.start >= before.start && head.end >= before.end);
    assert!(is_legal, "the head {before:?} was replaced by {head:?}");
}

/// Verifies an object, and adds its records to those of its partition.
fn collect(key: &str, object: &[u8], entry: &Entry, all: &mut BTreeMap<i64, (Content, bool)>) {
    assert_eq!(object.len() as u64, entry.object_bytes(), "the size of {key}");
    let footer = Footer::decode(&object[object.len() - entry.footer_bytes as usize..], entry);
    let mut scratch = Vec::new();
    for chunk in footer.unwrap_or_else(|| panic!("the footer of {key} is invalid")).chunks {
        let bytes = &object[chunk.position as usize..][..chunk.bytes as usize];
        assert!(chunk.matches(bytes), "{key} has a corrupt chunk");
        for batch in Chunk::batches(bytes) {
            assert!(batch.crc_matches(), "{key} has a corrupt batch");
            for record in batch.records(&mut scratch).expect("the batch is intact") {
                let record = record.expect("the batch is intact");
                let offset = batch.base_offset().0 + i64::from(record.offset_delta);
                let content = (record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec));
                let record = (content, batch.is_control());
                let first = all.entry(offset).or_insert_with(|| record.clone());
                assert!(*first == record, "{key} has another record at offset {offset}");
            }
        }
    }
}
