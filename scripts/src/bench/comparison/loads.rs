//! The loads of the comparisons with Apache Kafka. Both clients, loadgen and Kafka's Java client,
//! take their settings from here.

use crate::bench::spread::thousands;
use std::fmt::Write as _;

/// A benchmark workload at a fixed rate, with producers and with consumer groups of one consumer
/// each.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The name for `--only`.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The first rate to try, in records per second.
    pub(crate) rate: u64,
    pub(crate) record_bytes: u64,
    pub(crate) batch_bytes: u64,
    pub(crate) linger_ms: u64,
    /// With a codec the values are JSON text, and otherwise random bytes.
    pub(crate) compression: Option<&'static str>,
    pub(crate) is_tls: bool,
    pub(crate) acks: &'static str,
    pub(crate) producers: u64,
    pub(crate) groups: u64,
    pub(crate) partitions: u64,
}

pub(crate) const DEFAULT: Load = Load {
    name: "default",
    title: "Default",
    rate: 100_000,
    record_bytes: 1024,
    batch_bytes: 16_384,
    linger_ms: 1,
    compression: None,
    is_tls: false,
    acks: "all",
    producers: 1,
    groups: 1,
    partitions: 12,
};
pub(crate) const LARGE_BATCHES: Load = Load {
    name: "large-batches",
    title: "Large batches",
    rate: 60_000,
    batch_bytes: 131_072,
    linger_ms: 20,
    ..DEFAULT
};

pub(crate) const ON_ONE_NODE: &[Load] = &[
    DEFAULT,
    LARGE_BATCHES,
    Load {
        name: "small-records",
        title: "Small records",
        record_bytes: 100,
        linger_ms: 5,
        ..DEFAULT
    },
    Load {
        name: "compressed",
        title: "Compressed",
        rate: 30_000,
        batch_bytes: 65_536,
        linger_ms: 5,
        compression: Some("lz4"),
        ..DEFAULT
    },
    Load { name: "tls", title: "TLS", rate: 30_000, is_tls: true, ..LARGE_BATCHES },
    Load { name: "acks-1", title: "Leader acknowledgement", acks: "1", ..DEFAULT },
    Load { name: "groups", title: "Eight groups", rate: 20_000, groups: 8, ..DEFAULT },
    Load {
        name: "connections",
        title: "Many connections",
        rate: 5_000,
        linger_ms: 0,
        producers: 200,
        ..DEFAULT
    },
    Load {
        name: "partitions",
        title: "Many partitions",
        rate: 30_000,
        partitions: 1_000,
        ..DEFAULT
    },
];
pub(crate) const ON_THREE_NODES: &[Load] =
    &[Load { rate: 20_000, ..DEFAULT }, Load { rate: 20_000, ..LARGE_BATCHES }];

impl Load {
    /// Whether Kafka's Java client can run this load. The Java driver supports only one producer,
    /// one consumer and the default partition count.
    pub(crate) fn runs_in_java(&self) -> bool {
        self.producers == 1 && self.groups == 1 && self.partitions == DEFAULT.partitions
    }

    pub(crate) fn description(&self) -> String {
        let values = match self.compression {
            Some(codec) => format!("JSON text with `compression.type={codec}`"),
            None => "random data".to_owned(),
        };
        let differences = [
            (self.is_tls, ", over TLS".to_owned()),
            (self.acks != DEFAULT.acks, format!(", with `acks={}`", self.acks)),
            (self.producers > 1, format!(", from {} producers", self.producers)),
            (self.groups > 1, format!(", for {} groups", self.groups)),
            (
                self.partitions != DEFAULT.partitions,
                format!(", in {} partitions", thousands(self.partitions)),
            ),
        ];
        let differences =
            differences.into_iter().filter_map(|(applies, text)| applies.then_some(text));
        format!(
            "{}: records have {} bytes of {values}, `batch.size={}` and `linger.ms={}`{}.",
            self.title,
            thousands(self.record_bytes),
            self.batch_bytes,
            self.linger_ms,
            differences.collect::<String>()
        )
    }
}

/// One consumer that reads a topic from its start as fast as possible.
#[derive(Clone, Copy)]
pub(crate) struct Read {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// Whether the broker's files are evicted from the page cache before each read.
    pub(crate) is_cold: bool,
}

pub(crate) const READS: &[Read] = &[
    Read { name: "reread", title: "Reread of recent data", is_cold: false },
    Read { name: "catch-up", title: "Catch-up from disk", is_cold: true },
];
/// The number of records in the topic that is read. `LARGE_BATCHES` writes them.
pub(crate) const READ_RECORDS: u64 = 1_000_000;

/// Returns about 4 MB of JSON text, from which loadgen and the Java client take compressible record
/// values.
pub(crate) fn json_text() -> String {
    let (mut text, mut state) = (String::new(), 1_u64);
    for sequence in 0..40_000 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let action = ["view", "search", "add_to_cart", "purchase"][(state >> 62) as usize];
        let _ = write!(
            text,
            r#"{{"sequence":{sequence},"session":"{:012x}","action":"{action}","item":{},"price_cents":{}}}"#,
            state >> 16,
            (state >> 20) % 50_000,
            (state >> 40) % 10_000
        );
    }
    text
}
