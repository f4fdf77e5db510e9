//! The workload shape of a replicated run: client speed, record and segment sizes, and other
//! settings. Faults expose different bugs when segments roll, are compacted and are deleted.

use crate::protocol::Protocol;
use runtime::random::Random;

/// Seeds below this use the default workload: busy clients, tiny records, and one segment per log.
pub const USUAL_SEEDS: u64 = 100;

/// Settings of a topic.
pub(crate) type TopicSettings = Vec<(&'static str, String)>;

/// The way in which records are removed from a test topic (a `ShortLog`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The log is compacted.
    Compacted,
    /// Retention deletes the oldest segments.
    Retention,
    /// The producer sends DeleteRecords, even for records of an open transaction.
    Trimmed,
}

/// The workload parameters of a replicated run, such as client speed and record and segment sizes.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    /// The factor by which the clients' pauses between records are multiplied.
    pub(crate) pace: u64,
    /// The maximum number of padding bytes after the 8-byte number that identifies a record's
    /// value.
    pub(crate) padding_bytes_max: u64,
    /// Whether an additional producer uses acks=1.
    pub(crate) has_acks_1_producer: bool,
    /// Overrides of the default settings of all brokers.
    pub(crate) settings: Vec<(&'static str, String)>,
    pub(crate) short_logs: Vec<(Kind, TopicSettings)>,
    /// The settings of the internal topics, if an operator creates them.
    pub(crate) internal: Option<TopicSettings>,
    /// The protocol of an additional transactional producer, which must never get a fatal error.
    pub(crate) patient: Option<Protocol>,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            pace: 1,
            padding_bytes_max: 0,
            has_acks_1_producer: false,
            settings: Vec::new(),
            short_logs: Vec::new(),
            internal: None,
            patient: None,
        }
    }
}

impl Shape {
    pub(crate) fn of(seed: u64) -> Self {
        if seed < USUAL_SEEDS {
            return Self::default();
        }
        let mut random = Random::new(seed ^ 0x7368_6170_6573);
        let mut any = |all: &[u64]| all[random.below(all.len() as u64) as usize];
        let pace = any(&[2, 4, 8, 8, 16, 16, 32, 32]);
        let segment_bytes = any(&[1 << 10, 1 << 12, 1 << 16, 1 << 20]);
        // Busy clients with large records would slow the run without finding more.
        let padding_bytes_max = any(&[0, (segment_bytes / 3).min(1_500 * pace)]);
        let mut settings = vec![
            ("log.segment.bytes", segment_bytes.to_string()),
            ("log.retention.ms", "-1".to_owned()),
            ("log.retention.check.interval.ms", any(&[40, 300]).to_string()),
            ("log.cleaner.backoff.ms", any(&[40, 300]).to_string()),
            ("log.cleaner.dedupe.buffer.size", "4096".to_owned()),
            ("log.cleaner.min.cleanable.ratio", "0.1".to_owned()),
            ("max.incremental.fetch.session.cache.slots", any(&[0, 2, 1000, 1000]).to_string()),
            ("replica.high.watermark.checkpoint.interval.ms", any(&[200, 5000]).to_string()),
            ("metadata.log.max.record.bytes.between.snapshots", any(&[4096, 16384]).to_string()),
            ("weir.direct.io", (any(&[0, 1, 1]) == 1).to_string()),
        ];
        if seed % 3 == 1 {
            // With small fetches, every restarted replica uses the catch-up fetcher.
            settings.push(("replica.fetch.max.bytes", "4096".to_owned()));
            settings.push(("num.replica.fetchers", (1 + seed % 2).to_string()));
        }
        let small = ("segment.bytes", "1024".to_owned());
        let kept = ("delete.retention.ms", any(&[100, 86_400_000]).to_string());
        let compacted = vec![small.clone(), ("cleanup.policy", "compact".to_owned()), kept];
        let short = vec![small, ("retention.bytes", "1024".to_owned())];
        let trimmed = short[..1].to_vec();
        let all = [
            (Kind::Compacted, compacted.clone()),
            (Kind::Retention, short),
            (Kind::Trimmed, trimmed),
        ];
        let short_logs = all.into_iter().filter(|_| any(&[0, 0, 1]) == 1).collect();
        let mut in_half = || any(&[0, 1]) == 1;
        Self {
            pace,
            padding_bytes_max,
            has_acks_1_producer: in_half(),
            settings,
            short_logs,
            internal: in_half().then_some(compacted),
            patient: in_half().then(|| if in_half() { Protocol::V1 } else { Protocol::V2 }),
        }
    }
}
