//! Files of the OpenMessaging Benchmark, workloads and drivers of its Kafka, as flags of ours. What cannot mean the same is
//! refused with the flag to use, and what differs a little is told.

use crate::redaction::property_name;
use client::{is_security_setting, parse_client_file};
use model::text::redacted;
use properties::{Entry, resolve_placeholders};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// What a file says, as flags, and where a run with them is not quite its own.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Read {
    pub(crate) flags: Vec<String>,
    pub(crate) notes: Vec<String>,
}

/// A record's own number and checksum take so much of its value.
const VALUE_BYTES_MIN: f64 = 40.0;

type Fields = BTreeMap<String, Value>;

fn fields_of(text: &str) -> Result<Fields, String> {
    // The parser's message quotes the source lines, which may contain secrets.
    serde_saphyr::from_str(text).map_err(|error| {
        let position =
            error.location().map(|at| format!(" at line {}, column {}", at.line(), at.column()));
        format!("the file is not a valid YAML mapping{}", position.unwrap_or_default())
    })
}

fn unknown_field(name: &str, remedy: &str) -> String {
    format!("the field {} is not supported: {remedy}", redacted(name))
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A workload. `searches`: it is for `loadgen search`.
pub(crate) fn workload(text: &str, path: &Path, searches: bool) -> Result<Read, String> {
    let fields = fields_of(text)?;
    let mut read = Read::default();
    let number = |name: &str| fields.get(name).and_then(Value::as_f64);
    let topics = number("topics").unwrap_or(1.0);
    let randomized = fields.get("useRandomizedPayloads") == Some(&Value::Bool(true));
    let mut flag = |name: &str, value: String| read.flags.push(format!("--{name}={value}"));
    let mut notes = Vec::new();
    for (name, value) in &fields {
        let value = text_of(value);
        let count = || value.parse::<f64>().map_err(|_| format!("{name}: {value} is not a number"));
        match name.as_str() {
            "topics" => flag("topics", value),
            "partitionsPerTopic" => flag("partitions", value),
            "messageSize" => {
                let size = count()?;
                flag("record-size", size.max(VALUE_BYTES_MIN).to_string());
                if size < VALUE_BYTES_MIN {
                    notes.push(format!(
                        "messageSize {size} was raised to {VALUE_BYTES_MIN} to fit the sequence \
                        number and checksum"
                    ));
                }
            }
            // Consumers stand for each topic there, for the whole group here.
            "subscriptionsPerTopic" if count()? == 0.0 => flag("consumers", "0".to_owned()),
            "subscriptionsPerTopic" => flag("groups", value),
            "consumerPerSubscription" if number("subscriptionsPerTopic") != Some(0.0) => {
                flag("consumers", (count()? * topics).to_string());
            }
            "producersPerTopic" => flag("producers", (count()? * topics).to_string()),
            "producerRate" if count()? > 0.0 => flag("rate", value),
            "producerRate" if searches => {}
            "producerRate" => {
                flag("rate", "max".to_owned());
                notes.push("producerRate 0 is treated as --rate max; loadgen search --workload FILE finds \
                    the highest sustainable rate".to_owned());
            }
            "testDurationMinutes" => flag("duration", format!("{value}m")),
            "warmupDurationMinutes" => flag("warmup", format!("{value}m")),
            "randomBytesRatio" if randomized => {
                flag("compressibility", (1.0 - count()?).clamp(0.0, 1.0).to_string());
            }
            "payloadFile" if !randomized && !value.is_empty() => {
                flag("payload", format!("file:{}", payload(path, &value)?.display()));
            }
            "keyDistributor" => {
                for (name, value) in keys(&value, &mut notes)? {
                    flag(name, value.to_owned());
                }
            }
            "consumerBacklogSizeGB" if count()? > 0.0 => {
                // Its gigabytes are of 1024 three times.
                flag("backlog", format!("{}", count()? * 1024f64.powi(3)));
            }
            "consumerPerSubscription"
            | "consumerBacklogSizeGB"
            | "name"
            | "useRandomizedPayloads"
            | "randomizedPayloadPoolSize"
            | "backlogDrainRatio"
            | "sampleRateMillis"
            | "payloadFile"
            | "randomBytesRatio" => {}
            other => return Err(unknown_field(other, "use flags")),
        }
    }
    if !fields.contains_key("warmupDurationMinutes") {
        flag("warmup", "1m".to_owned());
    }
    read.notes = notes;
    Ok(read)
}

/// Its 10,000 keys of 10 letters.
fn keys(
    distributor: &str,
    notes: &mut Vec<String>,
) -> Result<Vec<(&'static str, &'static str)>, String> {
    match distributor {
        "NO_KEY" => return Ok(Vec::new()),
        "KEY_ROUND_ROBIN" => notes.push(
            "keyDistributor KEY_ROUND_ROBIN: loadgen picks the 10,000 keys at random instead of in turn"
                .to_owned(),
        ),
        "RANDOM_NANO" => {}
        other => return Err(format!("unknown keyDistributor {other}")),
    }
    Ok(vec![("key", "uniform:10000"), ("key-size", "10")])
}

/// The payload's file: named from the benchmark's own folder, or from the workload's.
fn payload(workload: &Path, name: &str) -> Result<PathBuf, String> {
    let beside = workload.parent().unwrap_or(Path::new("."));
    let above = beside.parent().unwrap_or(Path::new(".."));
    let tried = [beside.join(name), above.join(name), PathBuf::from(name)];
    let found = tried.iter().find(|path| path.exists()).cloned();
    found.ok_or_else(|| {
        format!("payloadFile {name} does not exist; remove the field and use --payload")
    })
}

/// Properties that say nothing about the load, or what is done anyway.
const MEANINGLESS: [&str; 7] = [
    "default.api.timeout.ms",
    "auto.offset.reset",
    "enable.auto.commit",
    "retries",
    "max.request.size",
    "key.serializer",
    "value.serializer",
];
/// Properties, and our flags for them.
const PROPERTIES: [(&str, &str); 17] = [
    ("bootstrap.servers", "bootstrap-server"),
    ("client.id", "client-id"),
    ("request.timeout.ms", "request-timeout-ms"),
    ("acks", "acks"),
    ("linger.ms", "linger-ms"),
    ("batch.size", "batch-size"),
    ("compression.type", "compression-type"),
    ("max.in.flight.requests.per.connection", "max-in-flight"),
    ("buffer.memory", "buffer-memory"),
    ("delivery.timeout.ms", "delivery-timeout-ms"),
    ("max.partition.fetch.bytes", "max-partition-fetch-bytes"),
    ("fetch.min.bytes", "fetch-min-bytes"),
    ("fetch.max.wait.ms", "fetch-max-wait-ms"),
    ("isolation.level", "isolation-level"),
    ("group.protocol", "group-protocol"),
    ("session.timeout.ms", "session-timeout-ms"),
    ("heartbeat.interval.ms", "heartbeat-interval-ms"),
];

/// A driver file of its Kafka driver.
pub(crate) fn driver(text: &str) -> Result<Read, String> {
    let mut read = Read::default();
    for (name, value) in fields_of(text)? {
        let value = text_of(&value);
        match name.as_str() {
            "name" | "reset" => {}
            "driverClass" if value.contains("kafka") => {}
            "driverClass" => {
                return Err(format!("driverClass {value}: only the Kafka driver is supported"));
            }
            "replicationFactor" => read.flags.push(format!("--replication-factor={value}")),
            "topicConfig" => {
                let settings = pairs_of(properties::parse(&value)?)?
                    .into_iter()
                    .map(|(name, value)| format!("--topic-config={name}={value}"));
                read.flags.extend(settings);
            }
            "commonConfig" | "producerConfig" | "consumerConfig" => {
                let flags = properties::parse(&value).and_then(pairs_of).and_then(property_flags);
                read.flags.extend(flags.map_err(|why| format!("{name}: {why}"))?);
            }
            other => return Err(unknown_field(other, "remove it")),
        }
    }
    Ok(read)
}

/// Resolves the placeholders of the entries, and keeps their order.
fn pairs_of(entries: Vec<Entry>) -> Result<Vec<(String, String)>, String> {
    let mut values =
        entries.iter().map(|entry| (entry.name.clone(), entry.value.clone())).collect();
    resolve_placeholders(&mut values)
        .map_err(|error| format!("{}: {}", property_name(&error.name), error.reason))?;
    let pairs = entries.iter().filter_map(|entry| values.remove_entry(&entry.name));
    Ok(pairs.map(|(name, value)| (name, value.trim().to_owned())).collect())
}

/// The flags for a `--command-config` file. The client reads the file's security settings itself.
pub(crate) fn file_flags(bytes: &[u8]) -> Result<Vec<String>, String> {
    let mut pairs = pairs_of(parse_client_file(bytes)?)?;
    pairs.retain(|(name, _)| !is_security_setting(name));
    property_flags(pairs)
}

/// The flags for Kafka's client properties.
pub(crate) fn property_flags(pairs: Vec<(String, String)>) -> Result<Vec<String>, String> {
    pairs.iter().filter_map(|(name, value)| property_flag(name, value).transpose()).collect()
}

fn property_flag(name: &str, value: &str) -> Result<Option<String>, String> {
    if let Some((_, flag)) = PROPERTIES.iter().find(|(property, _)| *property == name) {
        return Ok(Some(format!("--{flag}={value}")));
    }
    match name {
        "enable.idempotence" => {
            Ok(value.eq_ignore_ascii_case("true").then(|| "--enable-idempotence".to_owned()))
        }
        name if MEANINGLESS.contains(&name) => Ok(None),
        name if is_security_setting(name) => {
            Err(format!("{}: move this property to a --command-config file", property_name(name)))
        }
        name => Err(format!("{} is not supported; remove it", property_name(name))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Read, String> {
        workload(text, Path::new("w.yaml"), false)
    }

    #[test]
    fn what_a_workload_means_there_it_means_here() {
        let text = "name: x\ntopics: 10\npartitionsPerTopic: 3\nmessageSize: 20\nsubscriptionsPerTopic: 2\n\
                    consumerPerSubscription: 2\nproducersPerTopic: 2\nproducerRate: 1000\ntestDurationMinutes: 5\n\
                    keyDistributor: KEY_ROUND_ROBIN\nconsumerBacklogSizeGB: 2\n";
        let found = read(text).unwrap();
        for flag in [
            "--consumers=20",
            "--producers=20",
            "--groups=2",
            "--record-size=40",
            "--key=uniform:10000",
            "--key-size=10",
            "--warmup=1m",
            "--backlog=2147483648",
        ] {
            assert!(found.flags.iter().any(|known| known == flag), "{flag}: {:?}", found.flags);
        }
        assert_eq!(found.notes.len(), 2, "{:?}", found.notes);
        assert!(
            read("subscriptionsPerTopic: 0").unwrap().flags.contains(&"--consumers=0".to_owned())
        );
    }

    #[test]
    fn what_cannot_mean_the_same_is_refused_with_what_to_do() {
        for (text, said) in [
            ("payloadFile: no/such.data", "--payload"),
            ("keyDistributor: X", "X"),
            ("wondrous: 1", "wondrous"),
        ] {
            let why = read(text).unwrap_err();
            assert!(
                why.contains(said) && why.contains(text.split(':').next().unwrap()),
                "{text}: {why}"
            );
        }
        for searches in [false, true] {
            let read = workload("producerRate: 0", Path::new("w"), searches).unwrap();
            assert_eq!(read.flags.contains(&"--rate=max".to_owned()), !searches);
        }
    }

    #[test]
    fn a_driver_of_kafka_becomes_flags() {
        let text = "name: Kafka\ndriverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver\n\
                    replicationFactor: 3\ntopicConfig: |\n  min.insync.replicas=2\ncommonConfig: |\n  bootstrap.servers=a:1\n\
                    producerConfig: |\n  acks=all\n  linger.ms=1\nconsumerConfig: |\n  auto.offset.reset=earliest\n";
        let expected = [
            "--bootstrap-server=a:1",
            "--acks=all",
            "--linger-ms=1",
            "--replication-factor=3",
            "--topic-config=min.insync.replicas=2",
        ];
        assert_eq!(driver(text).unwrap().flags, expected);
        assert!(
            driver("commonConfig: sasl.mechanism=PLAIN").unwrap_err().contains("--command-config")
        );
        assert!(driver("driverClass: pulsar").unwrap_err().contains("pulsar"));
    }
}
