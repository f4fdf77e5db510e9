//! One change of the catalog, as it is appended to the catalog's files.

use crate::directory::catalog_fields::{
    indexes, list, number, put, put_settings, put_topic, record, settings, take, text, topic,
    topic_id,
};
use model::{Topic, TopicId, crc32c};
use std::collections::BTreeMap;

const MAGIC: &[u8; 8] = b"WEIRCHNG";

/// The difference between one version of the catalog and the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogChange {
    /// Whether this change first empties the catalog's list of deleted topics, because no log
    /// directory holds anything of them any more. `CatalogStore` sets it.
    pub forgets_deleted: bool,
    /// The deleted topics.
    pub deleted: Vec<TopicId>,
    /// The new and the changed topics.
    pub topics: Vec<Topic>,
    /// In a cluster, the partition replicas that this broker gains and loses, by topic. Every new
    /// topic is listed.
    pub placed: Vec<Placed>,
    /// The new settings of groups.
    pub groups: Vec<(String, BTreeMap<String, String>)>,
    /// The metadata records (ACLs, SCRAM users, dynamic broker configuration) to append to
    /// `Catalog::secured`.
    pub records: Vec<Vec<u8>>,
}

/// The partitions of one topic that this broker gains and loses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The topic of these partitions.
    pub topic_id: TopicId,
    /// The indexes of the partitions of which this broker gains a replica.
    pub added: Vec<i32>,
    /// The indexes of the partitions whose replica this broker loses.
    pub removed: Vec<i32>,
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: &[T],
    put: impl Fn(&mut Vec<u8>, &T) -> Option<()>,
) -> Option<()> {
    out.extend_from_slice(&u32::try_from(items.len()).ok()?.to_be_bytes());
    items.iter().try_for_each(|item| put(out, item))
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) -> Option<()> {
    out.extend_from_slice(bytes);
    Some(())
}

impl CatalogChange {
    /// Encodes this change, with the `generation` counter that the catalog has after it. Returns
    /// `None` if a string is too long.
    pub(super) fn encode(&self, generation: u64) -> Option<Vec<u8>> {
        assert!(generation > 0, "a change follows a stored catalog");
        let mut body = generation.to_be_bytes().to_vec();
        body.push(self.forgets_deleted.into());
        put_list(&mut body, &self.deleted, |out, id| put_bytes(out, &id.0))?;
        put_list(&mut body, &self.topics, put_topic)?;
        put_list(&mut body, &self.placed, |out, Placed { topic_id, added, removed }| {
            put_bytes(out, &topic_id.0)?;
            let index = |out: &mut Vec<u8>, index: &i32| put_bytes(out, &index.to_be_bytes());
            put_list(out, added, index).and_then(|()| put_list(out, removed, index))
        })?;
        put_list(&mut body, &self.groups, |out, (id, set)| {
            put(out, id).and_then(|()| put_settings(out, set))
        })?;
        put_list(&mut body, &self.records, |out, record| {
            put_bytes(out, &u32::try_from(record.len()).ok()?.to_be_bytes())?;
            put_bytes(out, record)
        })?;
        let mut out = [MAGIC, &u32::try_from(body.len()).ok()?.to_be_bytes()[..], &body].concat();
        out.extend_from_slice(&crc32c::checksum(&out).to_be_bytes());
        Some(out)
    }

    /// Decodes the catalog change at the start of `bytes`, which may be arbitrary. Also returns the
    /// catalog's `generation` counter after the change, and the remaining bytes.
    pub(super) fn decode(bytes: &[u8]) -> Option<(Self, u64, &[u8])> {
        let mut behind = bytes.strip_prefix(MAGIC)?;
        let length = number(&mut behind)? as usize;
        let rest = &mut take(&mut behind, length)?;
        if crc32c::checksum(&bytes[..bytes.len() - behind.len()]) != number(&mut behind)? {
            return None;
        }
        let generation = u64::from_be_bytes(take(rest, 8)?.try_into().ok()?);
        let change = Self {
            forgets_deleted: take(rest, 1)? != [0],
            deleted: list(rest, topic_id)?,
            topics: list(rest, topic)?,
            placed: list(rest, |rest| {
                Some(Placed {
                    topic_id: topic_id(rest)?,
                    added: indexes(rest)?,
                    removed: indexes(rest)?,
                })
            })?,
            groups: list(rest, |rest| Some((text(rest)?, settings(rest)?)))?,
            records: list(rest, record)?,
        };
        rest.is_empty().then_some((change, generation, behind))
    }
}
