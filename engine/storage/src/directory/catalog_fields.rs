//! Encodes and decodes the fields that the catalog and its appended changes have in common.

use model::{DirectoryId, Topic, TopicId, TopicName};
use std::collections::BTreeMap;

pub(super) fn put(out: &mut Vec<u8>, text: &str) -> Option<()> {
    out.extend_from_slice(&u16::try_from(text.len()).ok()?.to_be_bytes());
    out.extend_from_slice(text.as_bytes());
    Some(())
}

pub(super) fn put_settings(out: &mut Vec<u8>, settings: &BTreeMap<String, String>) -> Option<()> {
    out.extend_from_slice(&(settings.len() as u32).to_be_bytes());
    settings.iter().try_for_each(|(name, value)| put(out, name).and_then(|()| put(out, value)))
}

/// Encodes one topic. Returns `None` if a text is too long.
pub(super) fn put_topic(out: &mut Vec<u8>, topic: &Topic) -> Option<()> {
    out.extend_from_slice(&topic.id.0);
    put(out, &topic.name)?;
    out.extend_from_slice(&topic.partitions.to_be_bytes());
    put_settings(out, &topic.settings)
}

/// Splits `len` bytes off the front of `rest`.
pub(super) fn take<'a>(rest: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    let (taken, tail) = rest.split_at_checked(len)?;
    *rest = tail;
    Some(taken)
}

pub(super) fn number(rest: &mut &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(take(rest, 4)?.try_into().ok()?))
}

pub(super) fn text(rest: &mut &[u8]) -> Option<String> {
    let len = u16::from_be_bytes(take(rest, 2)?.try_into().ok()?);
    String::from_utf8(take(rest, usize::from(len))?.to_vec()).ok()
}

pub(super) fn settings(rest: &mut &[u8]) -> Option<BTreeMap<String, String>> {
    let mut settings = BTreeMap::new();
    for _ in 0..number(rest)? {
        settings.insert(text(rest)?, text(rest)?);
    }
    Some(settings)
}

pub(super) fn directory_id(rest: &mut &[u8]) -> Option<DirectoryId> {
    Some(DirectoryId(take(rest, 16)?.try_into().ok()?))
}

pub(super) fn topic_id(rest: &mut &[u8]) -> Option<TopicId> {
    Some(TopicId(take(rest, 16)?.try_into().ok()?))
}

pub(super) fn topic(rest: &mut &[u8]) -> Option<Topic> {
    let (id, name) = (topic_id(rest)?, TopicName::new(&text(rest)?)?);
    let partitions = i32::try_from(number(rest)?).ok()?;
    Some(Topic { id, name, partitions, settings: settings(rest)? })
}

/// Reads a count, and that many items.
pub(super) fn list<T, C: FromIterator<T>>(
    rest: &mut &[u8],
    item: impl Fn(&mut &[u8]) -> Option<T>,
) -> Option<C> {
    (0..number(rest)?).map(|_| item(rest)).collect()
}

pub(super) fn indexes<C: FromIterator<i32>>(rest: &mut &[u8]) -> Option<C> {
    list(rest, |rest| i32::try_from(number(rest)?).ok())
}

pub(super) fn record(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let length = number(rest)? as usize;
    Some(take(rest, length)?.to_vec())
}
