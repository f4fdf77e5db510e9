//! The positions at which a response for records can be continued, as `TOPIC_ID/0:12,1:7`.

use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The offsets mean nothing in a later topic of the same name. Old brokers report no ID.
    pub(super) topic_id: Option<String>,
    /// For each partition, the first offset after the position.
    pub(super) offsets: BTreeMap<i32, i64>,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (id, pairs) = text.split_once('/').map_or((None, text), |(id, rest)| (Some(id), rest));
        let position = |pair: &str| {
            let (partition, offset) = pair.split_once(':')?;
            Some((partition.parse().ok()?, offset.parse().ok().filter(|offset| *offset >= 0)?))
        };
        let offsets = pairs.split(',').filter(|pair| !pair.is_empty()).map(position);
        Some(Self { topic_id: id.map(str::to_owned), offsets: offsets.collect::<Option<_>>()? })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(id) = &self.topic_id {
            write!(out, "{id}/")?;
        }
        let pairs = self.offsets.iter().map(|(partition, offset)| format!("{partition}:{offset}"));
        out.write_str(&pairs.collect::<Vec<_>>().join(","))
    }
}
