//! Bytes, records and requests by topic.
//!
//! Each shard counts the requests of its own connections. A scrape drains those counts into totals,
//! so a total never decreases when a topic is deleted or gets its own series.

use crate::observe::metrics::put_header;
use metadata::image::MetadataImage;
use model::{TopicId, TopicName, TopicRef};
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The number of topics that have their own series.
const TOPICS_MAX: usize = 1000;
/// The label of the sum of all other topics. It is not a valid topic name.
const OTHER_TOPICS: &str = "(other)";

/// The direction of traffic. A share fetch counts as a fetch.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Produce,
    Fetch,
}

/// What a request transferred for one partition.
pub(crate) struct Transfer<'a> {
    pub(crate) topic: TopicRef<'a>,
    pub(crate) bytes: usize,
    pub(crate) records: u64,
    pub(crate) has_failed: bool,
}

/// The counts of one topic. The arrays are indexed by `Direction`.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Counts {
    bytes: [u64; 2],
    requests: [u64; 2],
    failed: [u64; 2],
    records_in: u64,
}

impl Counts {
    fn add(&mut self, other: &Self) {
        for at in 0..2 {
            self.bytes[at] += other.bytes[at];
            self.requests[at] += other.requests[at];
            self.failed[at] += other.failed[at];
        }
        self.records_in += other.records_in;
    }
}

/// The counts of one shard since the last scrape. Only a topic's first request allocates.
#[derive(Default)]
pub(crate) struct TopicTraffic(RefCell<FxHashMap<TopicId, Counts>>);

impl TopicTraffic {
    /// Counts one request. The partitions of a topic are adjacent, and unknown topics are skipped.
    pub(crate) fn on_request<'a>(
        &self,
        image: &MetadataImage,
        direction: Direction,
        transfers: impl Iterator<Item = Transfer<'a>>,
    ) {
        let (mut topics, mut transfers) = (self.0.borrow_mut(), transfers.peekable());
        if topics.len() > 2 * image.by_id.len() {
            topics.retain(|id, _| image.by_id.contains_key(id));
        }
        while let Some(mut total) = transfers.next() {
            while let Some(next) = transfers.next_if(|next| next.topic == total.topic) {
                total.bytes += next.bytes;
                total.records += next.records;
                total.has_failed |= next.has_failed;
            }
            let Some(topic) = image.named(total.topic) else { continue };
            let (counts, at) = (topics.entry(topic.id).or_default(), direction as usize);
            counts.bytes[at] += total.bytes as u64;
            counts.requests[at] += 1;
            counts.failed[at] += u64::from(total.has_failed);
            counts.records_in += total.records;
        }
    }

    /// Returns the counts that are not zero, and resets them.
    pub(crate) fn drain(&self) -> Vec<(TopicId, Counts)> {
        let mut topics = self.0.borrow_mut();
        let drained = topics.iter_mut().map(|(id, counts)| (*id, std::mem::take(counts)));
        drained.filter(|(_, counts)| *counts != Counts::default()).collect()
    }
}

/// The counts of all shards since the start. The first topics with traffic get their own series.
#[derive(Default)]
pub(crate) struct TrafficTotals {
    by_name: BTreeMap<TopicName, Counts>,
    others: Option<Counts>,
}

impl TrafficTotals {
    pub(crate) fn add(&mut self, image: &MetadataImage, drained: &[(TopicId, Counts)]) {
        self.by_name.retain(|name, _| image.by_name.contains_key(name));
        for (id, counts) in drained {
            let Some(topic) = image.by_id.get(id) else { continue };
            if self.by_name.len() < TOPICS_MAX || self.by_name.contains_key(&topic.name) {
                self.by_name.entry(topic.name.clone()).or_default().add(counts);
            } else {
                self.others.get_or_insert_default().add(counts);
            }
        }
    }

    pub(crate) fn put(&self, out: &mut String) {
        type Series = (&'static str, fn(&Counts) -> u64);
        const PRODUCE: &str = ",api=\"Produce\"";
        const FETCH: &str = ",api=\"Fetch\"";
        let families: [(&str, &[Series]); 5] = [
            ("weir_topic_bytes_in_total", &[("", |one| one.bytes[0])]),
            ("weir_topic_bytes_out_total", &[("", |one| one.bytes[1])]),
            ("weir_topic_records_in_total", &[("", |one| one.records_in)]),
            (
                "weir_topic_requests_total",
                &[(PRODUCE, |one| one.requests[0]), (FETCH, |one| one.requests[1])],
            ),
            (
                "weir_topic_failed_requests_total",
                &[(PRODUCE, |one| one.failed[0]), (FETCH, |one| one.failed[1])],
            ),
        ];
        for (name, series) in families {
            put_header(out, name);
            let named = self.by_name.iter().map(|(topic, counts)| (&**topic, counts));
            for (topic, counts) in named.chain(self.others.iter().map(|sum| (OTHER_TOPICS, sum))) {
                for (api, value) in series {
                    let _ = writeln!(out, "{name}{{topic=\"{topic}\"{api}}} {}", value(counts));
                }
            }
        }
    }
}
