//! The shape of a replicated run: how fast its clients are, how large their records and the files of logs, and what
//! else an operator may have set. Troubles find other faults where files roll, are compacted and are deleted.

use crate::protocol::Protocol;
use runtime::random::Random;

/// Seeds below this have the usual shape: busy clients, tiny records, and one file for each log.
pub const USUAL_SEEDS: u64 = 100;

/// Settings of a topic.
pub(crate) type TopicSettings = Vec<(&'static str, String)>;

/// How a short log forgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It is compacted.
    Table,
    /// Its oldest files are deleted.
    Window,
    /// Its producer deletes records, also of a transaction that is open.
    Trimmed,
}

/// The workload parameters of a replicated run, such as client speed and record and segment sizes.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    /// Clients rest so many times as long between records.
    pub(crate) pace: u64,
    /// Behind the number that a value is.
    pub(crate) padding_bytes_max: u64,
    /// One more producer does not wait for followers.
    pub(crate) has_hasty_writer: bool,
    /// Of all brokers, in the place of the usual ones.
    pub(crate) settings: Vec<(&'static str, String)>,
    pub(crate) short_logs: Vec<(Kind, TopicSettings)>,
    /// Of the coordinators' topics, where an operator makes them.
    pub(crate) internal: Option<TopicSettings>,
    /// One more transactional producer, which nobody may refuse for good.
    pub(crate) patient: Option<Protocol>,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            pace: 1,
            padding_bytes_max: 0,
            has_hasty_writer: false,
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
        // Busy clients with large records would take long, and show no more.
        let padding_bytes_max = any(&[0, (segment_bytes / 3).min(1_500 * pace)]);
        let settings = vec![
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
        let small = ("segment.bytes", "1024".to_owned());
        let kept = ("delete.retention.ms", any(&[100, 86_400_000]).to_string());
        let compacted = vec![small.clone(), ("cleanup.policy", "compact".to_owned()), kept];
        let short = vec![small, ("retention.bytes", "1024".to_owned())];
        let trimmed = short[..1].to_vec();
        let all =
            [(Kind::Table, compacted.clone()), (Kind::Window, short), (Kind::Trimmed, trimmed)];
        let short_logs = all.into_iter().filter(|_| any(&[0, 0, 1]) == 1).collect();
        let mut in_half = || any(&[0, 1]) == 1;
        Self {
            pace,
            padding_bytes_max,
            has_hasty_writer: in_half(),
            settings,
            short_logs,
            internal: in_half().then_some(compacted),
            patient: in_half().then(|| if in_half() { Protocol::V1 } else { Protocol::V2 }),
        }
    }
}
