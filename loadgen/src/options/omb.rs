//! Translates workload and Kafka driver files of the OpenMessaging Benchmark into flags. A field
//! that would change the load and has no counterpart is refused, and a small difference causes a
//! note.

use crate::options::properties::{Pairs, Translation, pairs_of, translate};
use client::is_security_setting;
use model::text::redacted;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The prefix that marks a value of `--command-config` as the path of an OpenMessaging Benchmark
/// driver file.
pub(super) const DRIVER: &str = "driver:";
const SECTIONS: [&str; 3] = ["commonConfig", "consumerConfig", "producerConfig"];
/// A driver property from a fork of the OpenMessaging Benchmark: the minimum time between two
/// offset commits.
const COMMIT_LINGER: &str = "offsetCommitLingerMs";
const AUTO_COMMIT_INTERVAL: &str = "auto.commit.interval.ms";
/// The limit of `--producers` and `--consumers`.
const CLIENTS_MAX: u64 = 100_000;
/// Fields of the benchmark and its forks that do not change the load.
const WITHOUT_EFFECT: [&str; 6] =
    ["description", "logIntervalMillis", "name", "randomTopicNames", "reset", "sampleRateMillis"];

/// The fields of a file that are not translated yet.
struct Fields(BTreeMap<String, Value>);

impl Fields {
    fn parse(text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        // The parser's message quotes the source lines, which may contain secrets.
        let mut fields: BTreeMap<String, Value> =
            serde_saphyr::from_str(text).map_err(|error| {
                let position = error
                    .location()
                    .map(|at| format!(" at line {}, column {}", at.line(), at.column()));
                format!("the file is not a valid YAML mapping{}", position.unwrap_or_default())
            })?;
        if fields.is_empty() {
            return Err("the file has no fields".to_owned());
        }
        fields.retain(|name, _| !WITHOUT_EFFECT.contains(&name.as_str()));
        for (name, value) in &mut fields {
            if let Value::String(text) = value {
                let named = |why| format!("{}: {why}", redacted(name));
                *text = substitute(text, variable).map_err(named)?;
            }
        }
        Ok(Self(fields))
    }

    /// Removes the scalar field `name` and returns it as text. Quotes make no difference, as in the
    /// OpenMessaging Benchmark itself.
    fn text(&mut self, name: &str) -> Result<Option<String>, String> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.trim().to_owned())),
            Some(Value::Array(_) | Value::Object(_)) => {
                Err(format!("{name} must be a single value, or a block of text after |"))
            }
            Some(other) => Ok(Some(other.to_string())),
        }
    }

    fn number(&mut self, name: &str) -> Result<Option<f64>, String> {
        if self.0.get(name).is_some_and(Value::is_null) {
            return Err(format!("{name} has no value; set a number or remove the field"));
        }
        let parse = |text: String| {
            let number = text.parse().ok().filter(|number: &f64| number.is_finite());
            number.ok_or_else(|| format!("{name}: {:?} is not a number", redacted(&text)))
        };
        self.text(name)?.map(parse).transpose()
    }

    fn count(&mut self, name: &str) -> Result<Option<u64>, String> {
        let whole = |number: f64| match number >= 0.0 && number.fract() == 0.0 {
            true => Ok(number as u64),
            false => Err(format!("{name}: {number} is not a whole number of at least 0")),
        };
        self.number(name)?.map(whole).transpose()
    }

    fn is_true(&mut self, name: &str) -> Result<bool, String> {
        let parse = |text: String| text.to_ascii_lowercase().parse::<bool>();
        let parsed = self.text(name)?.map_or(Ok(false), parse);
        parsed.map_err(|_| format!("{name} must be true or false"))
    }

    fn properties(&mut self, name: &str) -> Result<Pairs, String> {
        let text = self.text(name)?.unwrap_or_default();
        properties::parse(&text).and_then(pairs_of).map_err(|why| format!("{name}: {why}"))
    }

    /// Fails if an untranslated field remains, unless its value is false or empty. Such a value
    /// only leaves a feature of a fork of the benchmark turned off.
    fn finish(self, remedy: &str) -> Result<(), String> {
        let is_off = |value: &Value| match value {
            Value::Bool(is_on) => !is_on,
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            _ => value.is_null() || value == "",
        };
        match self.0.iter().find(|(_, value)| !is_off(value)) {
            None => Ok(()),
            Some((name, _)) => Err(format!(
                "the field {} is not supported; check its spelling and case, or {remedy}",
                redacted(name)
            )),
        }
    }
}

fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Replaces `${NAME}` and `${NAME:-DEFAULT}`. Placeholders of config providers and comment lines
/// of properties stay as they are.
fn substitute(text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut out = String::new();
    for mut rest in text.split_inclusive('\n') {
        let is_comment = rest.trim_start().starts_with(['#', '!']);
        while let Some((before, after)) = rest.split_once("${").filter(|_| !is_comment)
            && let Some((inner, after)) = after.split_once('}')
        {
            out.push_str(before);
            rest = after;
            let (name, default) =
                inner.split_once(":-").map_or((inner, None), |(n, d)| (n, Some(d)));
            if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
                out.extend(["${", inner, "}"]);
                continue;
            }
            let value = variable(name).filter(|value| !value.is_empty() || default.is_none());
            let value = value.or_else(|| default.map(str::to_owned));
            out += &value.ok_or_else(|| format!("the environment variable {name} is not set"))?;
        }
        out.push_str(rest);
    }
    Ok(out)
}

/// The parts of a workload that the command line decides instead of the file.
#[derive(Clone, Copy, Default)]
pub(crate) struct Overridden {
    /// The command is `loadgen search`, which finds the rate itself.
    pub(crate) rate: bool,
    /// `--duration` is the length of the whole measurement, even with a backlog.
    pub(crate) duration: bool,
}

/// Translates a workload file.
pub(crate) fn workload(
    text: &str,
    path: &Path,
    overridden: Overridden,
) -> Result<Translation, String> {
    let mut fields = Fields::parse(text, &environment)?;
    let mut to = Translation::default();
    let groups = topics_and_clients(&mut fields, &mut to)?;
    records(&mut fields, path, &mut to)?;
    match fields.number("producerRate")? {
        Some(rate) if rate > 0.0 => to.set("rate", rate),
        Some(_) if !overridden.rate => {
            to.set("rate", "max");
            let note = "producerRate 0 is treated as --rate max; loadgen search --workload FILE \
                        finds the highest sustainable rate";
            to.notes.push(note.to_owned());
        }
        _ => {}
    }
    if let Some(minutes) = fields.number("testDurationMinutes")? {
        to.set("duration", format!("{minutes}m"));
    }
    to.set("warmup", format!("{}m", fields.number("warmupDurationMinutes")?.unwrap_or(1.0)));
    let drain_ratio = fields.number("backlogDrainRatio")?.unwrap_or(1.0).clamp(0.0, 1.0);
    if let Some(gib) = fields.number("consumerBacklogSizeGB")?.filter(|gib| *gib > 0.0) {
        // The benchmark adds up the backlogs of all subscriptions.
        to.set("backlog", (gib * 1024f64.powi(3) / groups as f64).ceil());
        if !overridden.rate && !overridden.duration {
            to.set("backlog-drain-ratio", drain_ratio);
        }
    }
    if let Some(ms) = fields.number("messageProcessingDelayMs")?.filter(|ms| *ms > 0.0) {
        to.set("consumer-delay", format!("{ms}ms"));
    }
    fields.finish("remove it and describe that part of the load with flags")?;
    Ok(to)
}

/// Translates a workload's numbers of topics, partitions, groups and clients. The OpenMessaging
/// Benchmark counts clients per topic, whereas loadgen's flags are totals. Returns the number of
/// subscriptions, which is at least 1.
fn topics_and_clients(fields: &mut Fields, to: &mut Translation) -> Result<u64, String> {
    let topics = fields.count("topics")?;
    if let Some(topics) = topics {
        to.set("topics", topics);
        to.flags.extend((topics > 1).then(|| "--split-topics".to_owned()));
    }
    if let Some(partitions) = fields.count("partitionsPerTopic")? {
        to.set("partitions", partitions);
    }
    let mut consumers = fields.count("consumerPerSubscription")?;
    let groups = fields.count("subscriptionsPerTopic")?;
    match groups {
        Some(0) => consumers = Some(0),
        Some(groups) => to.set("groups", groups),
        None => {}
    }
    let producers = fields.count("producersPerTopic")?;
    for (clients, each) in [("producers", producers), ("consumers", consumers)] {
        let Some(each) = each else { continue };
        let total = each.saturating_mul(topics.unwrap_or(1));
        to.set(clients, if total > CLIENTS_MAX { each } else { total });
        if total > CLIENTS_MAX {
            to.notes.push(format!(
                "{total} {clients} exceed the limit of {CLIENTS_MAX}, so {each} {clients} share all \
                 topics; --{clients} sets another number"
            ));
        }
    }
    Ok(groups.unwrap_or(1).max(1))
}

fn records(fields: &mut Fields, path: &Path, to: &mut Translation) -> Result<(), String> {
    let size = fields.count("messageSize")?.inspect(|bytes| to.set_record_size(*bytes));
    let (random_share, file) = (fields.number("randomBytesRatio")?, fields.text("payloadFile")?);
    let distinct = fields.count("randomizedPayloadPoolSize")?.filter(|count| *count > 0);
    if fields.is_true("useRandomizedPayloads")? {
        to.set("compressibility", (1.0 - random_share.unwrap_or(0.0)).clamp(0.0, 1.0));
        to.flags.extend(distinct.map(|count| format!("--payload=pool:{count}")));
    } else if let Some(name) = file.filter(|name| !name.is_empty()) {
        let file = payload(path, &name)?;
        let bytes = file.metadata().map_err(|error| format!("payloadFile {name}: {error}"))?.len();
        to.set("payload", format!("file:{}", file.display()));
        to.notes.extend(size.filter(|size| *size != bytes).map(|size| {
            format!("payloadFile has {bytes} bytes, but the records have the messageSize of {size}")
        }));
    }
    // The benchmark has 10,000 keys of 10 characters.
    let distributor = fields.text("keyDistributor")?.unwrap_or_default();
    match distributor.to_ascii_uppercase().as_str() {
        "" | "NO_KEY" => return Ok(()),
        "KEY_ROUND_ROBIN" => to.set("key", "round-robin:10000"),
        "RANDOM_NANO" => to.set("key", "uniform:10000"),
        _ => {
            return Err(format!(
                "keyDistributor {distributor} is not supported; use NO_KEY, KEY_ROUND_ROBIN or \
                 RANDOM_NANO, or remove the field and set --key"
            ));
        }
    }
    to.set("key-size", 10);
    Ok(())
}

/// Finds the payload file relative to the workload's directory, its parent (the benchmark's root)
/// or the working directory.
fn payload(workload: &Path, name: &str) -> Result<PathBuf, String> {
    let beside = workload.parent().unwrap_or(Path::new("."));
    let above = beside.parent().unwrap_or(Path::new(".."));
    let tried = [beside.join(name), above.join(name), PathBuf::from(name)];
    let found = tried.iter().find(|path| path.exists()).cloned();
    found.ok_or_else(|| {
        format!("payloadFile {name} does not exist; remove the field and use --payload")
    })
}

/// The flags that reproduce the defaults of the OpenMessaging Benchmark and of its Java client 3.6,
/// for the settings that a driver file leaves unset.
fn upstream_defaults(pairs: &mut Pairs) -> Translation {
    let value =
        |name: &str| Some(pairs.iter().rfind(|pair| pair.0 == name)?.1.to_ascii_lowercase());
    let mut to = Translation::default();
    to.set("linger-ms", 0);
    to.flags.extend(value("enable.idempotence").is_none().then(|| "--prefer-idempotence".into()));
    match (value("enable.auto.commit").as_deref(), value(COMMIT_LINGER).filter(|ms| ms != "0")) {
        (Some("true"), _) => {}
        (_, Some(ms)) => to.set("auto-commit-interval-ms", ms),
        (_, None) => to.flags.push("--commit-every-poll".to_owned()),
    }
    let is_manual = value("enable.auto.commit").as_deref() == Some("false");
    if is_manual && value(AUTO_COMMIT_INTERVAL).is_some() {
        to.notes
            .push(format!("{AUTO_COMMIT_INTERVAL} has no effect with enable.auto.commit=false"));
    }
    pairs.retain(|(name, _)| name != COMMIT_LINGER && !(is_manual && name == AUTO_COMMIT_INTERVAL));
    to
}

/// The `name` of a workload or driver file, which labels the benchmark's charts.
pub(super) fn name(text: &str) -> Option<String> {
    let mut fields = Fields(serde_saphyr::from_str(text).ok()?);
    fields.text("name").ok()?.filter(|name| !name.is_empty())
}

/// The TLS and SASL settings in an OpenMessaging Benchmark driver file.
pub(super) fn security(text: &str) -> Result<Pairs, String> {
    let (mut fields, mut pairs) = (Fields::parse(text, &environment)?, Pairs::new());
    for name in SECTIONS {
        pairs.extend(
            fields.properties(name)?.into_iter().filter(|pair| is_security_setting(&pair.0)),
        );
    }
    Ok(pairs)
}

/// Translates a file of the benchmark's Kafka driver, or of Redpanda's, which has the same fields.
pub(crate) fn driver(text: &str, path: &str) -> Result<Translation, String> {
    let mut fields = Fields::parse(text, &environment)?;
    if let Some(class) = fields.text("driverClass")?
        && !["kafka", "redpanda"].iter().any(|name| class.to_ascii_lowercase().contains(name))
    {
        return Err(format!("driverClass {class}: only the Kafka driver is supported"));
    }
    let mut pairs = Pairs::new();
    let (mut is_secured, mut has_security_settings) = (false, false);
    for name in SECTIONS {
        let mut section = fields.properties(name)?;
        is_secured |= section.iter().any(|(name, value)| {
            name == "security.protocol" && !value.eq_ignore_ascii_case("PLAINTEXT")
        });
        has_security_settings |= section
            .iter()
            .any(|(name, _)| name != "security.protocol" && is_security_setting(name));
        section.retain(|(name, _)| !is_security_setting(name));
        translate(&section).map_err(|why| format!("{name}: {why}"))?;
        pairs.extend(section);
    }
    let mut to = upstream_defaults(&mut pairs);
    let given = translate(&pairs)?;
    to.flags.extend(given.flags);
    to.notes.extend(given.notes);
    if is_secured {
        to.set("command-config", format!("{DRIVER}{path}"));
    } else if has_security_settings {
        to.notes.push(
            "ignoring the TLS and SASL properties, because security.protocol is PLAINTEXT".into(),
        );
    }
    if let Some(factor) = fields.number("replicationFactor")? {
        to.set("replication-factor", factor);
    }
    for (name, value) in fields.properties("topicConfig")? {
        to.set("topic-config", format!("{name}={value}"));
    }
    fields.finish("remove it")?;
    Ok(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn driver(text: &str) -> Result<Translation, String> {
        super::driver(text, "d.yaml")
    }

    #[test]
    fn driver_file_gets_the_offset_commit_and_producer_defaults_of_the_omb_benchmark() {
        let flags = |text: &str| driver(text).unwrap().flags.join(" ");
        assert_eq!(
            flags("consumerConfig: enable.auto.commit=false"),
            "--linger-ms=0 --prefer-idempotence --commit-every-poll"
        );
        assert_eq!(
            flags(
                "consumerConfig: offsetCommitLingerMs=5000\nproducerConfig: enable.idempotence=false"
            ),
            "--linger-ms=0 --auto-commit-interval-ms=5000"
        );
        let secured = "commonConfig: |\n  security.protocol=SASL_SSL\n  group.id=a\n";
        assert!(flags(secured).ends_with("--command-config=driver:d.yaml"));
        assert_eq!(security(secured).unwrap(), [("security.protocol".into(), "SASL_SSL".into())]);
    }

    #[test]
    fn auto_commit_interval_of_zero_commits_after_every_poll() {
        for (others, every_poll) in [
            ("", true),
            ("enable.auto.commit=true", true),
            ("enable.auto.commit=false", true),
            ("enable.auto.commit=false\n  offsetCommitLingerMs=5000", false),
        ] {
            let text = format!("consumerConfig: |\n  auto.commit.interval.ms=0\n  {others}\n");
            let flags = driver(&text).unwrap().flags.into_iter().map(Into::into);
            let args = crate::options::flags::parse_run(flags).unwrap();
            assert_eq!(args.commits_every_poll(), every_poll, "{text}");
        }
    }

    fn read(text: &str) -> Result<Translation, String> {
        workload(text, Path::new("w.yaml"), Overridden::default())
    }

    #[test]
    fn workload_fields_translate_to_equivalent_flags() {
        let text = "name: x\ntopics: 10\npartitionsPerTopic: 3\nmessageSize: 20\nsubscriptionsPerTopic: 2\n\
                    consumerPerSubscription: 2\nproducersPerTopic: 2\nproducerRate: 1000\ntestDurationMinutes: 5\n\
                    keyDistributor: KEY_ROUND_ROBIN\nconsumerBacklogSizeGB: 2\n";
        let found = read(text).unwrap();
        for flag in [
            "--split-topics",
            "--consumers=20",
            "--producers=20",
            "--groups=2",
            "--record-size=40",
            "--key=round-robin:10000",
            "--key-size=10",
            "--warmup=1m",
            "--backlog=1073741824",
            "--backlog-drain-ratio=1",
        ] {
            assert!(found.flags.iter().any(|known| known == flag), "{flag}: {:?}", found.flags);
        }
        assert_eq!(found.notes.len(), 1, "{:?}", found.notes);
        assert!(
            read("subscriptionsPerTopic: 0").unwrap().flags.contains(&"--consumers=0".to_owned())
        );
    }

    #[test]
    fn untranslatable_workload_fields_are_rejected_with_a_remedy() {
        for (text, message) in [
            ("payloadFile: no/such.data", "--payload"),
            ("keyDistributor: X", "X"),
            ("wondrous: 1", "wondrous"),
            ("testDurationMinutes:", "has no value"),
        ] {
            let why = read(text).unwrap_err();
            assert!(
                why.contains(message) && why.contains(text.split(':').next().unwrap()),
                "{text}: {why}"
            );
        }
        for searches in [false, true] {
            let read = workload(
                "producerRate: 0",
                Path::new("w"),
                Overridden { rate: searches, duration: false },
            )
            .unwrap();
            assert_eq!(read.flags.contains(&"--rate=max".to_owned()), !searches);
        }
    }

    #[test]
    fn quotes_and_fields_without_effect_do_not_change_the_flags_of_a_workload_file() {
        let plain = "topics: 4\nproducersPerTopic: 2\nconsumerPerSubscription: 3\n\
                     useRandomizedPayloads: true\nrandomBytesRatio: 0.5\n";
        let expected = read(plain).unwrap();
        assert!(expected.flags.contains(&"--producers=8".to_owned()), "{expected:?}");
        let quoted = plain.replace(": ", ": \"").replace('\n', "\"\n").replace("true", "True");
        let fork =
            "randomTopicNames: true\nconsumerOnly: false\nexistingTopicList: []\npayloadFile:";
        for text in [quoted, format!("{plain}{fork}")] {
            assert_eq!(read(&text).as_ref(), Ok(&expected), "{text}");
        }
        assert!(read("consumerOnly: true").unwrap_err().contains("consumerOnly"));
    }

    #[test]
    fn workload_over_the_client_limit_uses_its_per_topic_consumer_count_as_the_total() {
        let found = read("topics: 50000\nconsumerPerSubscription: 4").unwrap();
        assert!(found.flags.contains(&"--consumers=4".to_owned()), "{found:?}");
        assert!(found.notes[0].contains("200000 consumers"), "{found:?}");
        crate::options::flags::parse_run(found.flags.into_iter().map(Into::into)).unwrap();
    }

    #[test]
    fn environment_variables_are_substituted() {
        let variable = |name: &str| (name == "TOPICS").then(|| "4".to_owned());
        let text = "topics: ${TOPICS}\nrate: ${RATE:-50}\nconfig: |\n  #a=${UNSET}\n  b=${env:B}";
        let mut fields = Fields::parse(text, &variable).unwrap();
        assert_eq!((fields.count("topics"), fields.count("rate")), (Ok(Some(4)), Ok(Some(50))));
        assert_eq!(fields.text("config").unwrap().unwrap(), "#a=${UNSET}\nb=${env:B}");
        let why = Fields::parse("topics: ${UNSET}", &variable).err().unwrap();
        assert_eq!(why, "topics: the environment variable UNSET is not set");
    }

    #[test]
    fn kafka_driver_file_translates_to_flags_and_a_pulsar_driver_is_rejected() {
        let text = "name: Kafka\ndriverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver\n\
                    replicationFactor: 3\ntopicConfig: |\n  min.insync.replicas=2\ncommonConfig: |\n  bootstrap.servers=a:1\n\
                    producerConfig: |\n  acks=all\n  linger.ms=1\nconsumerConfig: |\n  auto.offset.reset=earliest\n";
        let expected = [
            "--linger-ms=0",
            "--prefer-idempotence",
            "--commit-every-poll",
            "--bootstrap-server=a:1",
            "--acks=all",
            "--linger-ms=1",
            "--replication-factor=3",
            "--topic-config=min.insync.replicas=2",
        ];
        assert_eq!(driver(text).unwrap().flags, expected);
        let notes = driver("commonConfig: sasl.mechanism=PLAIN").unwrap().notes;
        assert!(notes.concat().contains("security.protocol is PLAINTEXT"), "{notes:?}");
        assert!(driver("driverClass: pulsar").unwrap_err().contains("pulsar"));
    }
}
