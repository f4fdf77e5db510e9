//! The loads of the comparisons with Apache Kafka. Both clients, loadgen and Kafka's Java client,
//! take their settings from here.

use crate::bench::comparison::tuning::Tuning;
use crate::bench::spread::thousands;
use std::fmt::Write as _;

/// The client that generates a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Driver {
    Loadgen,
    Java,
}

impl Driver {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Loadgen => "loadgen",
            Self::Java => "Java client",
        }
    }
}

/// Which brokers fsync a write before they acknowledge it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fsync {
    /// Weir does, and Kafka does not.
    Defaults,
    Both,
    Neither,
}

impl Fsync {
    /// The topic setting of Weir and that of Kafka.
    pub(crate) fn settings(self) -> [Option<&'static str>; 2] {
        match self {
            Self::Defaults => [None, None],
            Self::Both => [None, Some("flush.messages=1")],
            Self::Neither => [Some("weir.durability=os"), None],
        }
    }
}

/// What the clients of a load do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pattern {
    /// The producers follow a schedule, and each group has one consumer.
    Scheduled,
    /// The producers send keyed records as fast as they can, and one consumer reads them.
    FullSpeed,
    /// One producer waits for each acknowledgement.
    Synchronous,
    /// One producer commits after every `TRANSACTION_RECORDS`.
    Transactions,
    /// One consumer reads `READ_RECORDS` repeatedly.
    Reread,
    /// As `Reread`, but the segments are evicted from the page cache before each pass.
    CatchUp,
}

/// How the rate and the producers' settings of a load are chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// Both brokers get the load's settings, at a rate that both sustain.
    CommonRate,
    /// Both brokers get the load's settings, and no rate.
    Unthrottled,
    /// Each broker gets the settings with its lowest p99 at each of these rates, until one overloads it.
    LowestLatency(&'static [u64]),
    /// Each broker gets the settings with its highest sustained rate.
    HighestRate,
}

pub(crate) const TRANSACTION_RECORDS: u64 = 10;
pub(crate) const READ_RECORDS: u64 = 2_000_000;

/// A benchmark workload.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The name for `--only`.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) pattern: Pattern,
    pub(crate) method: Method,
    pub(crate) fsync: Fsync,
    /// Only the first driver runs the long rounds of a headline row.
    pub(crate) drivers: &'static [Driver],
    /// The first rate to try, in records per second, or the number of records to read.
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
    title: "Defaults",
    pattern: Pattern::Scheduled,
    method: Method::CommonRate,
    fsync: Fsync::Defaults,
    drivers: &[Driver::Loadgen, Driver::Java],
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
/// A rate that leaves two cores idle time, and that Kafka can sustain with fsync.
const LIGHT: Load =
    Load { name: "light", rate: 5_000, drivers: &[Driver::Java, Driver::Loadgen], ..DEFAULT };
const WITH_FSYNC: Load =
    Load { name: "fsync", title: "Both with fsync", fsync: Fsync::Both, ..LIGHT };
const WITHOUT_FSYNC: Load =
    Load { name: "no-fsync", title: "Both without fsync", fsync: Fsync::Neither, ..LIGHT };
pub(crate) const CATCH_UP: Load = Load {
    name: "catch-up",
    title: "Catch-up from disk",
    pattern: Pattern::CatchUp,
    drivers: LIGHT.drivers,
    rate: READ_RECORDS,
    ..LARGE_BATCHES
};
const SYNCHRONOUS: Load = Load {
    name: "synchronous",
    title: "Synchronous producer",
    pattern: Pattern::Synchronous,
    drivers: &[Driver::Java],
    linger_ms: 0,
    ..DEFAULT
};
/// The Java driver has only one producer and one consumer.
const WIDE: Load = Load { drivers: &[Driver::Loadgen], ..DEFAULT };
const LARGE_BATCHES: Load = Load {
    name: "large-batches",
    title: "Large batches",
    rate: 60_000,
    batch_bytes: 131_072,
    linger_ms: 20,
    ..DEFAULT
};
pub(crate) const FASTEST_WITH_FSYNC: Load =
    Load { method: Method::HighestRate, drivers: WIDE.drivers, rate: 100_000, ..WITH_FSYNC };
pub(crate) const FASTEST_WITHOUT_FSYNC: Load = Load {
    name: WITHOUT_FSYNC.name,
    title: WITHOUT_FSYNC.title,
    fsync: Fsync::Neither,
    ..FASTEST_WITH_FSYNC
};
const RISING: Method =
    Method::LowestLatency(&[5_000, 20_000, 50_000, 100_000, 200_000, 400_000, 800_000]);
pub(crate) const RISING_WITH_FSYNC: Load = Load { method: RISING, ..FASTEST_WITH_FSYNC };
pub(crate) const RISING_WITHOUT_FSYNC: Load = Load { method: RISING, ..FASTEST_WITHOUT_FSYNC };
pub(crate) const ON_SLOW_DISK: Load = Load { method: Method::LowestLatency(&[10_000]), ..WIDE };
/// Keys spread each request over many partitions. The batch size and the linger are the defaults of
/// Kafka's Java producer.
pub(crate) const KEYED: Load = Load {
    name: "keyed",
    title: "Defaults, 288 keyed partitions",
    pattern: Pattern::FullSpeed,
    method: Method::Unthrottled,
    linger_ms: 5,
    producers: 4,
    partitions: 288,
    ..WIDE
};

pub(crate) const ON_GP3: &[Load] = &[
    ON_SLOW_DISK,
    Load { method: ON_SLOW_DISK.method, ..FASTEST_WITH_FSYNC },
    KEYED,
    Load {
        name: "keyed-fsync",
        title: "Both with fsync, 288 keyed partitions",
        fsync: Fsync::Both,
        ..KEYED
    },
];
pub(crate) const ON_ONE_NODE: &[Load] = &[DEFAULT, LIGHT, WITH_FSYNC, WITHOUT_FSYNC, CATCH_UP];
pub(crate) const WAITING_PRODUCERS: &[Load] = &[
    SYNCHRONOUS,
    Load {
        name: "synchronous-fsync",
        title: "Synchronous producer, both with fsync",
        fsync: Fsync::Both,
        ..SYNCHRONOUS
    },
    Load {
        name: "synchronous-no-fsync",
        title: "Synchronous producer, both without fsync",
        fsync: Fsync::Neither,
        ..SYNCHRONOUS
    },
    Load {
        name: "transactions",
        title: "Transactions",
        pattern: Pattern::Transactions,
        ..SYNCHRONOUS
    },
];
pub(crate) const OTHERS: &[Load] = &[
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
    Load { name: "acks-1", title: "Leader acknowledgement", rate: 50_000, acks: "1", ..DEFAULT },
    Load { name: "groups", title: "Eight groups", rate: 20_000, groups: 8, ..WIDE },
    Load {
        name: "connections",
        title: "Many connections",
        rate: 5_000,
        linger_ms: 0,
        producers: 200,
        ..WIDE
    },
    Load { name: "reread", title: "Reread of recent data", pattern: Pattern::Reread, ..CATCH_UP },
    // It is the last load, because its partitions stay.
    Load { name: "partitions", title: "Many partitions", rate: 30_000, partitions: 1_000, ..WIDE },
];
pub(crate) const REPLICATED: Load = Load { rate: 20_000, ..DEFAULT };
pub(crate) const ON_THREE_NODES: &[Load] = &[REPLICATED, Load { rate: 20_000, ..LARGE_BATCHES }];

impl Load {
    pub(crate) fn tuned(&self, tuning: Tuning, rate: u64) -> Self {
        let Tuning { batch_bytes, linger_ms, producers } = tuning;
        Self { rate, batch_bytes, linger_ms, producers, ..*self }
    }

    pub(crate) fn is_tuned(&self) -> bool {
        matches!(self.method, Method::LowestLatency(_) | Method::HighestRate)
    }

    pub(crate) fn only_reads(&self) -> bool {
        matches!(self.pattern, Pattern::Reread | Pattern::CatchUp)
    }

    /// Whether the load runs much code that the JVMs have not compiled for the default load.
    pub(crate) fn has_own_code_path(&self) -> bool {
        self.is_tls || self.compression.is_some() || self.pattern == Pattern::Transactions
    }

    /// A `rate` of 0 stands for a figure that has no single rate.
    pub(crate) fn label(&self, rate: u64) -> String {
        match self.pattern {
            Pattern::Scheduled if rate > 0 => {
                format!("{}, {} records/s", self.title, thousands(rate))
            }
            _ => self.title.to_owned(),
        }
    }

    pub(crate) fn description(&self) -> String {
        let values = match self.compression {
            Some(codec) => format!("JSON text with `compression.type={codec}`"),
            None => "random data".to_owned(),
        };
        let [weir, kafka] = self.fsync.settings();
        let differences = [
            (
                !self.is_tuned(),
                format!(", `batch.size={}` and `linger.ms={}`", self.batch_bytes, self.linger_ms),
            ),
            (self.is_tls, ", over TLS".to_owned()),
            (self.acks != DEFAULT.acks, format!(", with `acks={}`", self.acks)),
            (self.producers > 1, format!(", from {} producers", self.producers)),
            (self.groups > 1, format!(", for {} groups", self.groups)),
            (
                self.partitions != DEFAULT.partitions,
                format!(", in {} partitions", thousands(self.partitions)),
            ),
            (weir.is_some(), format!(". Weir's topic has `{}`", weir.unwrap_or_default())),
            (kafka.is_some(), format!(". Kafka's topic has `{}`", kafka.unwrap_or_default())),
            (
                self.pattern == Pattern::FullSpeed,
                ". The records have random keys, and the producers send as fast as they can"
                    .to_owned(),
            ),
            (
                self.pattern == Pattern::Synchronous,
                ". The producer waits for each acknowledgement, and there is no consumer"
                    .to_owned(),
            ),
            (
                self.pattern == Pattern::Transactions,
                format!(
                    ". The producer commits every {TRANSACTION_RECORDS} records, and there is no consumer"
                ),
            ),
            (
                self.only_reads(),
                format!(
                    ". A consumer reads {} of them repeatedly, and Weir serves the last 128 MiB from its tail cache",
                    thousands(READ_RECORDS)
                ),
            ),
            (
                self.pattern == Pattern::CatchUp,
                ". The segments are evicted from the page cache before each pass".to_owned(),
            ),
        ];
        let differences =
            differences.into_iter().filter_map(|(applies, text)| applies.then_some(text));
        format!(
            "{}: records have {} bytes of {values}{}.",
            self.title,
            thousands(self.record_bytes),
            differences.collect::<String>()
        )
    }
}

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
