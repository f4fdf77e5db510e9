//! Tests of the formats in the bucket, and of the rules for taking over a partition's manifest,
//! deleting unlisted objects and retention.

use crate::{Chunk, Entry, Fenced, Footer, Head, Layout, ObjectName, Owner, PartitionKey, Writer};
use model::{LeaderEpoch, Offset, PartitionIndex, Retention, TopicId, TopicPartition, crc32c};

fn writer(generation: u32, epoch: i32, token: u64) -> Writer {
    Writer { generation, epoch: LeaderEpoch(epoch), token }
}

fn name(generation: u32, epoch: i32, base: i64) -> ObjectName {
    ObjectName { generation, epoch: LeaderEpoch(epoch), base: Offset(base), random: 7 }
}

/// A partition's manifest that lists three objects with 10 offsets and 100 bytes each, from the
/// times 1,000, 2,000 and 3,000 ms.
fn head() -> Head {
    let mut head = Head { writer: writer(1, 5, 9), ..Head::absent() };
    for number in 0..3 {
        let (name, ms) =
            (name(1, 3 + number, i64::from(number) * 10), i64::from(number + 1) * 1000);
        let entry = Entry {
            name,
            end: name.base.plus(10),
            data_bytes: 100,
            snapshot_bytes: 0,
            footer_bytes: 0,
            max_timestamp: ms,
            written_ms: ms,
        };
        head.append(entry, &[(name.epoch, name.base)], 0);
    }
    head
}

#[test]
fn only_a_later_writer_or_the_same_process_may_take_over_a_partition_manifest() {
    let closed = Head { is_closed: true, ..head() };
    for (head, claimant, expected) in [
        (head(), writer(1, 5, 9), Ok(())),
        (head(), writer(1, 6, 1), Ok(())),
        (head(), writer(2, 0, 1), Ok(())),
        (Head::absent(), writer(0, 0, 1), Ok(())),
        (head(), writer(1, 5, 1), Err(Fenced::Cloned)),
        (head(), writer(1, 4, 9), Err(Fenced::Deposed)),
        (head(), writer(0, 99, 9), Err(Fenced::Restored)),
        (closed, writer(1, 6, 9), Err(Fenced::Deleted)),
    ] {
        assert_eq!(head.admits(claimant), expected, "{claimant:?}");
    }
}

#[test]
fn object_is_garbage_only_if_the_manifest_omits_it_and_no_later_writer_uploaded_it() {
    let mut head = head();
    head.start_at(Offset(15));
    let is_garbage = |(generation, epoch, base)| head.is_garbage(name(generation, epoch, base));
    assert!([(1, 3, 0), (1, 3, 10), (1, 5, 30), (0, 99, 30)].into_iter().all(is_garbage));
    assert!(![(1, 4, 10), (1, 5, 20), (1, 6, 30), (2, 0, 0)].into_iter().any(is_garbage));
}

#[test]
fn head_supersedes_only_deleted_offsets_and_those_of_present_objects_with_records() {
    let mut head = head();
    head.start_at(Offset(5));
    let supersedes = |head: &Head, base, end, missing| {
        head.supersedes(&(Offset(base)..Offset(end)), |entry| entry.base().0 != missing)
    };
    assert!(supersedes(&head, 0, 5, 0) && supersedes(&head, 10, 30, 0));
    assert!(!supersedes(&head, 0, 6, 0) && !supersedes(&head, 25, 31, 0));
    head.entries[1].name = head.entries[1].name.into_filler();
    assert!(!supersedes(&head, 19, 25, 0) && supersedes(&head, 20, 25, 0));
}

#[test]
fn size_from_an_offset_includes_a_part_of_its_object() {
    let sizes = [0, 15, 20, 30].map(|offset| head().bytes_from(Offset(offset)));
    assert_eq!(sizes, [300, 150, 100, 0]);
}

#[test]
fn retention_deletes_whole_objects_from_the_start() {
    let retained = |head: &Head, age_ms, bytes, unuploaded| {
        let retention = Retention { age_ms, bytes };
        let is_expired =
            |newest_ms, written_ms| retention.is_expired(newest_ms, || written_ms, 3500);
        head.retained(Offset(5), bytes, unuploaded, is_expired).0
    };
    let mut head = head();
    assert_eq!(retained(&head, None, Some(201), 0), 5);
    assert_eq!(retained(&head, None, Some(201), 1), 10);
    assert_eq!(retained(&head, None, Some(0), 0), 30);
    assert_eq!(retained(&head, Some(1000), None, 0), 20);
    head.entries[1].written_ms = 3000;
    assert_eq!(retained(&head, Some(1000), None, 0), 20, "a late upload does not extend retention");
    head.entries[1].max_timestamp = -1;
    assert_eq!(retained(&head, Some(1000), None, 0), 10, "without timestamps, the upload counts");
    head.entries[0].max_timestamp = i64::MAX;
    assert_eq!(retained(&head, Some(0), None, 0), 5);
}

#[test]
fn partition_manifest_stays_consistent_for_any_new_log_start_offset() {
    for start in 0..40 {
        let mut head = head();
        head.start_at(Offset(start));
        assert_eq!(Head::decode(&head.encode()).as_ref(), Some(&head));
        assert_eq!((head.start.0, head.end.0), (start, start.max(30)));
        head.start_at(Offset(0));
        assert_eq!(
            head.start.0,
            if start < 30 { start } else { 0 },
            "deleted objects do not return"
        );
    }
}

#[test]
fn object_keys_round_trip_through_parsing_and_similar_foreign_keys_are_rejected() {
    let id = TopicPartition { topic_id: TopicId([0xfb; 16]), partition: PartitionIndex(3) };
    let (layout, name) = (Layout::of("../a b"), name(1, 2, 3));
    assert_eq!(layout.owner(), ".2e.2e.2fa.20b/owner");
    assert_eq!(layout.parse(&layout.head(id)), Some((id, PartitionKey::Head)));
    let key = layout.object(id, name);
    assert_eq!(layout.parse(&key), Some((id, PartitionKey::Object(name))));
    for foreign in [format!("{key}.bak"), key.replace("/3/", "/03/"), key.replace("/1-", "/+1-")] {
        assert_eq!(layout.parse(&foreign), None, "{foreign}");
    }
    assert_eq!(layout.parse_deleted(&layout.deleted(id.topic_id, 9)), Some((id.topic_id, 9)));
}

#[test]
fn fuzz_corrupt_structures_are_rejected_without_a_panic() {
    let (head, (mut random, runs)) = (head(), runtime::random::for_fuzzing());
    let entry = head.entries[1];
    let (base, end) = (entry.base(), entry.end);
    let chunk = Chunk { base, end, position: 0, bytes: 100, crc: 1, max_timestamp: 2 };
    let footer = Footer { chunks: vec![chunk], aborted: Vec::new() };
    let owner = Owner { home: "a".to_owned(), cluster_id: "b".to_owned(), generation: 1 };
    let samples = [head.encode(), footer.encode(entry.name), owner.encode()];
    let is_valid = |bytes: &[u8]| {
        Head::decode(bytes).is_some()
            || Footer::decode(bytes, &entry).is_some()
            || Owner::decode(bytes).is_some()
    };
    assert!(samples.iter().all(|sample| is_valid(sample)));
    assert_eq!(Footer::decode(&samples[1], &head.entries[0]), None);
    for mut bytes in samples.into_iter().cycle().take(runs as usize) {
        let (at, body) = (random.below(bytes.len() as u64) as usize, bytes.len() - 4);
        bytes[at] ^= 1 << random.below(8);
        assert!(!is_valid(&bytes));
        let crc = crc32c::checksum(&bytes[..body]);
        bytes[body..].copy_from_slice(&crc.to_be_bytes());
        is_valid(&bytes);
    }
}
