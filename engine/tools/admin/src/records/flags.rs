//! The flags of `weir produce` and `weir consume`.

use super::decoding::{RegistryFlag, deserializer};
use super::template::Template;
use crate::confirm::Confirmation;
use crate::flags::pair;
use crate::units;
use crate::view::Format;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, ValueEnum, value_parser};
use client::Acks;
use deserializer::Deserializer;
use model::Compression;
use runtime::clock;
use std::path::PathBuf;

#[derive(Args, Clone)]
pub(crate) struct ProduceFlags {
    /// Topic name
    pub(super) topic: String,
    /// Read this file instead of standard input
    #[arg(long, value_name = "FILE")]
    pub(super) file: Option<PathBuf>,
    /// Input format; json is one object for each line, as `weir consume` prints it
    #[arg(long, default_value = "text", value_parser = record_format())]
    pub(super) format: Format,
    /// Write the whole input as the value of one record
    #[arg(long, conflicts_with = "key_separator")]
    pub(super) whole: bool,
    /// Key of every record; in JSON, of every record without a key field
    #[arg(long, short, conflicts_with = "key_separator")]
    pub(super) key: Option<String>,
    /// Split each line into key and value at the first occurrence of this text; `\t` is a tab
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = separator)]
    pub(super) key_separator: Option<String>,
    /// Write an empty value as null, which deletes its key from a compacted topic
    #[arg(long, short = 'Z')]
    pub(super) tombstone: bool,
    /// Add this header to every record; may be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = pair)]
    pub(super) header: Vec<(String, String)>,
    /// Write all records to this partition (default: the murmur2 hash of the key, as in the Java
    /// client)
    #[arg(long, short, value_parser = value_parser!(i32).range(0..))]
    pub(super) partition: Option<i32>,
    /// Ignore the partition field of JSON input, and select partitions by key
    #[arg(long, conflicts_with = "partition")]
    pub(super) repartition: bool,
    /// Acknowledgements to wait for; only `all` rules out duplicates from retries (default: all)
    #[arg(long, allow_negative_numbers = true, value_parser = acks())]
    pub(super) acks: Option<Acks>,
    /// Compression codec (default: none)
    #[arg(long, short = 'z', value_name = "CODEC", value_parser = codec())]
    pub(super) compression: Option<Compression>,
    #[command(flatten)]
    pub(super) confirmation: Confirmation,
    /// The client properties forbid the creation of a missing topic.
    #[arg(skip)]
    pub(super) needs_topic: bool,
}

#[derive(Args, Clone)]
#[command(group(ArgGroup::new("start")))]
pub(crate) struct ConsumeFlags {
    /// Topic names
    #[arg(required = true, value_name = "TOPIC")]
    pub(super) topics: Vec<String>,
    /// Read only these partitions of each topic (default: all)
    #[arg(long, short, value_name = "N[,...]", value_delimiter = ',')]
    pub(super) partition: Vec<i32>,
    /// Start at the earliest offset, which is the default; a group's committed offsets come first
    #[arg(long, group = "start")]
    pub(super) from_beginning: bool,
    /// Start at the latest offset and follow; a group's committed offsets come first
    #[arg(long, group = "start")]
    pub(super) from_end: bool,
    /// Start each partition at this offset; -N starts N offsets before its end
    #[arg(long, short, group = "start", allow_negative_numbers = true)]
    pub(super) offset: Option<i64>,
    /// Start at the first record at or after this time: 2026-01-31T12:00:00Z, milliseconds since
    /// 1970, or a duration before now such as 15m
    #[arg(long, group = "start", value_name = "TIME", value_parser = units::time)]
    pub(super) from_time: Option<i64>,
    /// End each partition before this offset
    #[arg(long, value_name = "OFFSET", value_parser = value_parser!(i64).range(0..))]
    pub(super) until_offset: Option<i64>,
    /// End each partition before its first record at or after this time, written as for
    /// --from-time
    #[arg(long, value_name = "TIME", value_parser = units::time)]
    pub(super) until_time: Option<i64>,
    /// Wait for new records instead of exiting at the end
    #[arg(long, short)]
    pub(super) follow: bool,
    /// Exit after this number of records, of all topics together
    #[arg(
        long,
        short = 'n',
        visible_alias = "max-messages",
        value_name = "N",
        value_parser = value_parser!(u64).range(1..)
    )]
    pub(super) count: Option<u64>,
    /// Join this consumer group, share the partitions with its members, and commit what is printed
    #[arg(long, short, conflicts_with_all = ["partition", "offset", "from_time"])]
    pub(super) group: Option<String>,
    /// Skip aborted transactions and wait for open ones, which is the default
    #[arg(long)]
    pub(super) read_committed: bool,
    /// Also print the records of aborted and open transactions
    #[arg(long, conflicts_with = "read_committed")]
    pub(super) read_uncommitted: bool,
    /// Output format; json is one object for each line, and preserves binary data and nulls
    #[arg(long, default_value = "text", value_parser = record_format())]
    pub(super) format: Format,
    /// Print these fields before each value, separated by tabs
    #[arg(long, value_name = "FIELD[,...]", value_enum, value_delimiter = ',')]
    pub(super) print: Vec<Field>,
    /// Print the key and this text before each value; `\t` is a tab
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = separator)]
    pub(super) key_separator: Option<String>,
    /// Print no newline after each value
    #[arg(long)]
    pub(super) no_newline: bool,
    /// Print each record in this layout, such as '%k=%s\n': %t topic, %p partition, %o offset, %T
    /// timestamp, %k key, %s value, %K and %S their lengths, %h headers, %H their number
    #[arg(
        long,
        value_name = "FORMAT",
        value_parser = Template::parse,
        conflicts_with_all = ["print", "key_separator", "no_newline"]
    )]
    pub(super) format_string: Option<Template>,
    /// Print NULL for a null key, value or header value, instead of nothing
    #[arg(long, short = 'Z')]
    pub(super) show_null: bool,
    #[command(flatten)]
    pub(super) registry: RegistryFlag,
    /// How to read keys; auto uses the schema registry, if there is one
    #[arg(long, value_name = "TYPE", default_value = "auto", value_parser = deserializer())]
    pub(super) key_deserializer: Deserializer,
    /// How to read values
    #[arg(long, value_name = "TYPE", default_value = "auto", value_parser = deserializer())]
    pub(super) value_deserializer: Deserializer,
    #[command(flatten)]
    pub(super) confirmation: Confirmation,
}

impl ProduceFlags {
    /// Checks the usage that involves several arguments.
    pub(super) fn check(&self) -> Result<(), String> {
        let why = if self.format != Format::Json {
            return Ok(());
        } else if self.whole || self.key_separator.is_some() {
            "--whole and --key-separator apply only to --format text"
        } else if self.tombstone {
            "--tombstone applies only to --format text; in JSON, use null"
        } else {
            return Ok(());
        };
        Err(why.to_owned())
    }
}

impl ConsumeFlags {
    /// Checks the usage that involves several arguments.
    pub(super) fn check(&self) -> Result<(), String> {
        let has_layout = !self.print.is_empty() || self.key_separator.is_some() || self.no_newline;
        let is_reversed = |start: Option<i64>, end: Option<i64>| start > end && end.is_some();
        let why = if self.format == Format::Json && has_layout {
            "--print, --key-separator and --no-newline apply only to --format text"
        } else if self.format == Format::Json && (self.format_string.is_some() || self.show_null) {
            "--format-string and --show-null apply only to --format text"
        } else if is_reversed(self.offset, self.until_offset) {
            "--until-offset must not be less than --offset"
        } else if is_reversed(self.from_time, self.until_time) {
            "--until-time must not be earlier than --from-time; a duration counts back from now"
        } else if self.follow && self.topics.iter().any(|topic| topic.contains('%')) {
            "a topic name cannot contain %; -f means --follow, and a layout needs --format-string"
        } else {
            return Ok(());
        };
        Err(why.to_owned())
    }

    /// Whether the command waits for new records at this moment.
    pub(super) fn is_following(&self) -> bool {
        (self.follow || self.from_end) && self.until_time.is_none_or(|end| clock::unix_ms() < end)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Field {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Headers,
}

/// It yields a [`Format`], because `weir topic` shares the value of `--format` with its
/// subcommands.
fn record_format() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(["text", "json"])
        .map(|name| if name == "json" { Format::Json } else { Format::Table })
}

fn acks() -> impl TypedValueParser<Value = Acks> {
    let values = [PossibleValue::new("all").alias("-1"), "1".into(), "0".into()];
    PossibleValuesParser::new(values)
        .map(|name| acks_of(&name).expect("the parser accepts only these names"))
}

pub(super) fn acks_of(name: &str) -> Option<Acks> {
    match name.to_lowercase().as_str() {
        "0" => Some(Acks::None),
        "1" => Some(Acks::Leader),
        "all" | "-1" => Some(Acks::All),
        _ => None,
    }
}

fn codec() -> impl TypedValueParser<Value = Compression> {
    PossibleValuesParser::new(Compression::ALL.map(Compression::name))
        .map(|name| Compression::from_name(&name).expect("the parser accepts only these names"))
}

fn separator(text: &str) -> Result<String, String> {
    match text.is_empty() || text.contains('\n') {
        true => Err("the separator must not be empty or contain a newline".to_owned()),
        false => Ok(text.replace("\\t", "\t")),
    }
}
