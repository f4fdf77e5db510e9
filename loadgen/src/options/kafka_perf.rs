//! The arguments of Kafka's performance tools, as flags of ours.

use crate::options::omb::{file_flags, property_flags};
use std::path::PathBuf;

/// `loadgen kafka-perf`.
#[derive(clap::Args, Debug)]
pub(crate) struct KafkaPerfArgs {
    #[command(subcommand)]
    pub(crate) tool: Tool,
}

/// The emulated Kafka tools.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Tool {
    /// Emulate kafka-producer-perf-test
    Producer(ProducerPerf),
    /// Emulate kafka-consumer-perf-test
    Consumer(ConsumerPerf),
    /// Emulate kafka-e2e-latency
    E2e(EndToEndPerf),
}

/// Connection options that the tools share.
#[derive(clap::Args, Debug)]
pub(crate) struct Connected {
    /// Bootstrap servers
    #[arg(long, visible_alias = "broker-list", value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Client properties file, including security settings
    #[arg(long, visible_aliases = ["producer.config", "consumer.config"], value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Client properties, such as acks=1
    #[arg(long, visible_aliases = ["producer-props", "producer-property"], num_args = 1.., value_name = "KEY=VALUE")]
    command_property: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ProducerPerf {
    #[command(flatten)]
    connected: Connected,
    /// Topic to produce to
    #[arg(long)]
    topic: String,
    /// Number of records to produce
    #[arg(long)]
    num_records: u64,
    /// Record size in bytes
    #[arg(long, conflicts_with = "payload_file", required_unless_present = "payload_file")]
    record_size: Option<u32>,
    /// File from which lines are chosen at random as payloads
    #[arg(long)]
    payload_file: Option<PathBuf>,
    /// Records per second. -1 disables throttling
    #[arg(long, allow_negative_numbers = true)]
    throughput: String,
    /// Produce in transactions
    #[arg(long)]
    transactional_id: Option<String>,
    /// Duration of each transaction in milliseconds
    #[arg(long)]
    transaction_duration_ms: Option<u64>,
    /// Ignored; loadgen always writes a full report
    #[arg(long)]
    print_metrics: bool,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ConsumerPerf {
    #[command(flatten)]
    pub(crate) connected: Connected,
    /// Topic to consume from
    #[arg(long)]
    pub(crate) topic: String,
    /// Number of records to consume
    #[arg(long, visible_alias = "num-records")]
    pub(crate) messages: u64,
    /// Stop if no record arrives for this many milliseconds
    #[arg(long, default_value_t = 10_000)]
    pub(crate) timeout: u64,
    /// Start at the latest offset instead of the earliest
    #[arg(long)]
    pub(crate) from_latest: bool,
    /// Maximum bytes per partition in a fetch response
    #[arg(long, default_value_t = 1_048_576)]
    fetch_size: u32,
    /// Omit the header line of the result
    #[arg(long)]
    pub(crate) hide_header: bool,
    /// Ignored; loadgen creates a group for each run
    #[arg(long)]
    group: Option<String>,
    /// Ignored; accepted for compatibility
    #[arg(long)]
    print_metrics: bool,
}

#[derive(clap::Args, Debug)]
pub(crate) struct EndToEndPerf {
    /// Positional arguments of Kafka's tool: HOST:PORT TOPIC RECORDS ACKS BYTES [PROPERTIES]
    #[arg(required = true, num_args = 5..=6, value_name = "ARGUMENT")]
    arguments: Vec<String>,
}

impl Connected {
    /// What it says, as flags.
    fn flags(&self) -> Result<Vec<String>, String> {
        let mut flags = Vec::new();
        if let Some(path) = &self.command_config {
            let shown = path.display();
            let bytes = std::fs::read(path).map_err(|error| format!("{shown}: {error}"))?;
            flags.push(format!("--command-config={shown}"));
            flags.extend(file_flags(&bytes).map_err(|why| format!("{shown}: {why}"))?);
        }
        let pairs = self.command_property.iter().map(|text| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            (name.trim().to_owned(), value.trim().to_owned())
        });
        flags.extend(property_flags(pairs.collect())?);
        flags.extend(self.bootstrap_server.iter().map(|at| format!("--bootstrap-server={at}")));
        match flags.iter().any(|flag| flag.starts_with("--bootstrap-server=")) {
            true => Ok(flags),
            false => {
                Err("set --bootstrap-server HOST:PORT or the property bootstrap.servers".to_owned())
            }
        }
    }
}

impl ProducerPerf {
    pub(crate) fn flags(&self) -> Result<Vec<String>, String> {
        let mut flags = self.connected.flags()?;
        let mut flag = |name: &str, value: String| flags.push(format!("--{name}={value}"));
        flag("topic", self.topic.clone());
        flag("num-records", self.num_records.to_string());
        flag("rate", self.throughput.clone());
        if let Some(bytes) = self.record_size {
            flag("record-size", bytes.max(SIZE_MIN).to_string());
        }
        if let Some(path) = &self.payload_file {
            flag("payload", format!("file:{}", path.display()));
            flag("record-size", format!("file:{}", path.display()));
        }
        // As there: one producer, no warm-up, nobody reads. A transactional id alone means transactions of 3 s.
        let in_transactions = self.transactional_id.is_some().then_some(3000);
        if let Some(ms) = self.transaction_duration_ms.or(in_transactions) {
            flag("transaction-duration-ms", ms.to_string());
        }
        if let Some(id) = &self.transactional_id {
            flag("transactional-id", id.clone());
        }
        flags.extend(
            ["--producers=1", "--consumers=0", "--warmup=0s", "--keep-topic"].map(str::to_owned),
        );
        Ok(flags)
    }
}

impl ConsumerPerf {
    pub(crate) fn flags(&self) -> Result<Vec<String>, String> {
        let mut flags = self.connected.flags()?;
        flags.push(format!("--topic={}", self.topic));
        flags.push(format!("--max-partition-fetch-bytes={}", self.fetch_size));
        flags.push("--consumers=1".to_owned());
        Ok(flags)
    }
}

impl EndToEndPerf {
    pub(crate) fn flags(&self) -> Result<Vec<String>, String> {
        let [servers, topic, records, acks, bytes, properties @ ..] = &self.arguments[..] else {
            return Err("expected HOST:PORT TOPIC RECORDS ACKS BYTES [PROPERTIES]".to_owned());
        };
        let count: u64 =
            records.parse().map_err(|_| format!("{records}: expected a number of records"))?;
        let size: u32 =
            bytes.parse().map_err(|_| format!("{bytes}: expected a record size in bytes"))?;
        let connected = Connected {
            bootstrap_server: Some(servers.clone()),
            command_config: properties.first().map(PathBuf::from),
            command_property: Vec::new(),
        };
        let mut flags = connected.flags()?;
        flags.extend([
            format!("--topic={topic}"),
            format!("--num-records={count}"),
            format!("--acks={acks}"),
            format!("--record-size={}", size.max(SIZE_MIN)),
        ]);
        flags.extend(END_TO_END.map(str::to_owned));
        Ok(flags)
    }
}

/// A record's own number and checksum take so much.
const SIZE_MIN: u32 = 40;
/// There, one record follows the other; here they come on time, few enough that none meets another.
const END_TO_END: [&str; 6] = [
    "--rate=200",
    "--linger-ms=0",
    "--producers=1",
    "--consumers=1",
    "--warmup=0s",
    "--keep-topic",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::flags::parse_run;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        perf: KafkaPerfArgs,
    }

    fn flags(line: &str) -> Result<Vec<String>, String> {
        let line = Line::try_parse_from(std::iter::once("x").chain(line.split_whitespace()));
        let flags = match line.map_err(|error| error.to_string())?.perf.tool {
            Tool::Producer(args) => args.flags()?,
            Tool::Consumer(args) => args.flags()?,
            Tool::E2e(args) => args.flags()?,
        };
        parse_run(flags.iter().map(Into::into)).map_err(|failure| failure.why)?;
        Ok(flags)
    }

    #[test]
    fn lines_for_kafkas_tools_are_understood() {
        let found = flags(
            "producer --topic t --num-records 1000 --record-size 100 --throughput -1 --producer-props \
             bootstrap.servers=a:1 acks=1 batch.size=8196",
        );
        let found = found.unwrap();
        for flag in [
            "--bootstrap-server=a:1",
            "--acks=1",
            "--batch-size=8196",
            "--rate=-1",
            "--consumers=0",
        ] {
            assert!(found.contains(&flag.to_owned()), "{flag}: {found:?}");
        }
        let found = flags("consumer --bootstrap-server a:1 --topic t --messages 5 --timeout 1000");
        assert!(found.unwrap().contains(&"--consumers=1".to_owned()));
        assert!(flags("e2e a:1 t 1000 all 100").unwrap().contains(&"--linger-ms=0".to_owned()));
        for (line, named) in [
            (
                "producer --topic t --num-records 1 --record-size 100 --throughput 5",
                "--bootstrap-server",
            ),
            ("producer --topic t --num-records 1 --throughput 5", "--record-size"),
            ("e2e a:1 t many all 100", "many"),
            (
                "producer --topic t --num-records 1 --record-size 9 --throughput 5 --producer-props x.y=1",
                "x.y",
            ),
        ] {
            let why = flags(line).unwrap_err();
            assert!(why.contains(named), "{line}: {why}");
        }
    }
}
