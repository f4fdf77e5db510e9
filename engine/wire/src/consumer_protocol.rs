//! The embedded consumer protocol of classic groups: subscriptions and assignments. Both are
//! written in version 0, which every client reads. Later versions only append fields.

use crate::primitives::{Reader, put_count, put_string};
use std::collections::BTreeMap;

/// Encodes a subscription to `topics`.
#[must_use]
pub fn subscription(topics: &[&str]) -> Vec<u8> {
    let mut out = 0i16.to_be_bytes().to_vec();
    put_count(&mut out, Some(topics.len()), false);
    topics.iter().for_each(|topic| put_string(&mut out, Some(topic), false));
    put_count(&mut out, None, false);
    out
}

/// The topics of an encoded subscription, or `None` if it is malformed.
#[must_use]
pub fn topics_of(subscription: &[u8]) -> Option<Vec<String>> {
    let mut reader = Reader::new(subscription);
    reader.i16().ok()?;
    let count = reader.count(false).ok()??;
    (0..count).map(|_| reader.name(false).ok().flatten().map(str::to_owned)).collect()
}

/// A decoded subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The subscribed topics.
    pub topics: Vec<String>,
    /// The partitions that the member keeps while it rejoins, by topic. Present from version 1
    /// (KIP-429).
    pub owned: BTreeMap<String, Vec<i32>>,
    /// The member's rack. Present from version 3 (KIP-881).
    pub rack_id: Option<String>,
}

/// Decodes a subscription with the fields that its version has. Returns `None` if it is malformed.
#[must_use]
pub fn read_subscription(bytes: &[u8]) -> Option<Subscription> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().ok()?;
    let mut read = Subscription::default();
    for _ in 0..reader.count(false).ok()?? {
        read.topics.push(reader.name(false).ok()??.to_owned());
    }
    // Skip the assignor's user data.
    reader.byte_string(false).ok()?;
    if version >= 1 {
        read.owned = read_partitions(&mut reader)?;
    }
    if version >= 2 {
        // Skip the generation of the owned partitions.
        reader.i32().ok()?;
    }
    if version >= 3 {
        read.rack_id = reader.name(false).ok()?.map(str::to_owned);
    }
    Some(read)
}

fn read_partitions(reader: &mut Reader<'_>) -> Option<BTreeMap<String, Vec<i32>>> {
    let mut found = BTreeMap::new();
    for _ in 0..reader.count(false).ok()?? {
        let topic = reader.name(false).ok()??.to_owned();
        let count = reader.count(false).ok()??;
        let indexes = (0..count).map(|_| reader.i32().ok()).collect::<Option<_>>()?;
        found.insert(topic, indexes);
    }
    Some(found)
}

/// Encodes an assignment from partitions by topic.
#[must_use]
pub fn assignment(partitions: &BTreeMap<String, Vec<i32>>) -> Vec<u8> {
    let mut out = 0i16.to_be_bytes().to_vec();
    put_count(&mut out, Some(partitions.len()), false);
    for (topic, indexes) in partitions {
        put_string(&mut out, Some(topic), false);
        put_count(&mut out, Some(indexes.len()), false);
        indexes.iter().for_each(|index| out.extend_from_slice(&index.to_be_bytes()));
    }
    put_count(&mut out, None, false);
    out
}

/// The partitions of an encoded assignment, or `None` if it is malformed. Empty bytes are an empty
/// assignment.
#[must_use]
pub fn partitions_of(assignment: &[u8]) -> Option<BTreeMap<String, Vec<i32>>> {
    if assignment.is_empty() {
        return Some(BTreeMap::new());
    }
    let mut reader = Reader::new(assignment);
    reader.i16().ok()?;
    read_partitions(&mut reader)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_and_assignments_round_trip() {
        assert_eq!(topics_of(&subscription(&["a", "b"])).unwrap(), ["a", "b"]);
        let partitions = BTreeMap::from([("t".to_owned(), vec![0, 3]), ("u".to_owned(), vec![])]);
        assert_eq!(topics_of(b"\0\0\0\0\0\x01\0\x01t\xff").unwrap(), ["t"]);
        assert_eq!(read_subscription(&subscription(&["a"])).unwrap().topics, ["a"]);
        // Version 3 as the Java client writes it: topic t, no user data, owned partition t-1,
        // generation 7, rack r.
        let java = b"\0\x03\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x01\0\0\0\x07\0\x01r";
        let read = read_subscription(java).unwrap();
        assert_eq!(read.owned, BTreeMap::from([("t".to_owned(), vec![1])]));
        assert_eq!((read.topics, read.rack_id), (vec!["t".to_owned()], Some("r".to_owned())));
        for cut in 0..java.len() {
            assert_eq!(read_subscription(&java[..cut]), None, "truncated at {cut}");
        }
        for garbage in [&b""[..], b"\0", b"\0\0\x7f\xff\xff\xff", b"\0\0\0\0\0\x01\0\x09t"] {
            assert_eq!(topics_of(garbage), None);
        }
        let bytes = assignment(&partitions);
        assert_eq!(partitions_of(&bytes), Some(partitions));
        assert_eq!(partitions_of(&[]), Some(BTreeMap::new()));
        for cut in 1..bytes.len() - 4 {
            assert_eq!(partitions_of(&bytes[..cut]), None);
        }
    }
}
