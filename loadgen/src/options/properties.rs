//! Translates Kafka's client properties into loadgen's flags.

use crate::redaction::property_name;
use client::{is_security_setting, parse_client_file};
use properties::{Entry, resolve_placeholders};

/// Names and values of properties. The last value of a name wins.
pub(crate) type Pairs = Vec<(String, String)>;

/// The flags for another tool's settings, with notes on where the run differs from that tool's.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Translation {
    pub(crate) flags: Vec<String>,
    pub(crate) notes: Vec<String>,
}

impl Translation {
    pub(crate) fn set(&mut self, name: &str, value: impl std::fmt::Display) {
        self.flags.push(format!("--{name}={value}"));
    }

    /// Sets `--record-size`, raised if necessary to fit the envelope that holds each record's
    /// sequence number and checksum.
    pub(crate) fn set_record_size(&mut self, bytes: u64) {
        let least = crate::load::envelope::ENVELOPE_BYTES as u64;
        self.set("record-size", bytes.max(least));
        if bytes < least {
            self.notes.push(format!(
                "the record size {bytes} was raised to {least} to fit the sequence number and checksum"
            ));
        }
    }
}

/// Properties with a flag that takes the same value.
const FLAGS: [(&str, &str); 18] = [
    ("client.rack", "client-rack"),
    ("max.poll.records", "max-poll-records"),
    ("bootstrap.servers", "bootstrap-server"),
    ("client.id", "client-id"),
    ("request.timeout.ms", "request-timeout-ms"),
    ("linger.ms", "linger-ms"),
    ("batch.size", "batch-size"),
    ("partitioner.availability.timeout.ms", "partitioner-availability-timeout-ms"),
    ("max.in.flight.requests.per.connection", "max-in-flight"),
    ("buffer.memory", "buffer-memory"),
    ("delivery.timeout.ms", "delivery-timeout-ms"),
    ("max.partition.fetch.bytes", "max-partition-fetch-bytes"),
    ("fetch.min.bytes", "fetch-min-bytes"),
    ("fetch.max.wait.ms", "fetch-max-wait-ms"),
    ("session.timeout.ms", "session-timeout-ms"),
    ("heartbeat.interval.ms", "heartbeat-interval-ms"),
    ("max.poll.interval.ms", "max-poll-interval-ms"),
    ("auto.commit.interval.ms", "auto-commit-interval-ms"),
];
/// Client properties whose value is a case-insensitive keyword, each with the flag that takes the
/// same keyword in lower case.
const KEYWORD_FLAGS: [(&str, &str); 4] = [
    ("acks", "acks"),
    ("compression.type", "compression-type"),
    ("isolation.level", "isolation-level"),
    ("group.protocol", "group-protocol"),
];
/// Properties that do not change the load on a healthy cluster. A final dot matches any suffix.
const WITHOUT_EFFECT: [&str; 22] = [
    "allow.auto.create.topics",
    "auto.include.jmx.reporter",
    "auto.offset.reset",
    "check.crcs",
    "client.dns.lookup",
    "connections.max.idle.ms",
    "default.api.timeout.ms",
    "enable.auto.commit",
    "enable.metrics.push",
    "exclude.internal.topics",
    "key.deserializer",
    "key.serializer",
    "max.block.ms",
    "metadata.",
    "metric.reporters",
    "metrics.",
    "reconnect.backoff.",
    "retries",
    "retry.backoff.",
    "socket.connection.setup.",
    "value.deserializer",
    "value.serializer",
];
/// The partitioners of Kafka's client that behave like its default.
const DEFAULT_PARTITIONERS: [&str; 2] = [".DefaultPartitioner", ".UniformStickyPartitioner"];

/// Resolves the placeholders of the entries, and keeps their order.
pub(crate) fn pairs_of(entries: Vec<Entry>) -> Result<Pairs, String> {
    let mut values =
        entries.iter().map(|entry| (entry.name.clone(), entry.value.clone())).collect();
    resolve_placeholders(&mut values)
        .map_err(|error| format!("{}: {}", property_name(&error.name), error.reason))?;
    let pairs = entries.iter().filter_map(|entry| values.remove_entry(&entry.name));
    Ok(pairs.map(|(name, value)| (name, value.trim().to_owned())).collect())
}

/// The properties of a `--command-config` file. The client reads its security settings itself.
pub(crate) fn pairs_of_file(bytes: &[u8]) -> Result<Pairs, String> {
    let mut pairs = pairs_of(parse_client_file(bytes)?)?;
    pairs.retain(|(name, _)| !is_security_setting(name));
    Ok(pairs)
}

/// Translates client properties into flags. A property that loadgen's client does not have causes a
/// note to the user.
pub(crate) fn translate(pairs: &[(String, String)]) -> Result<Translation, String> {
    let mut translation = Translation::default();
    for (at, (name, value)) in pairs.iter().enumerate() {
        if pairs[at + 1..].iter().all(|(later, _)| later != name) {
            translate_one(name, value, &mut translation)?;
        }
    }
    // This flag comes last, because retries=0 overrides delivery.timeout.ms.
    if pairs.iter().rfind(|(name, _)| name == "retries").is_some_and(|(_, value)| value == "0") {
        translation.set("delivery-timeout-ms", 0);
    }
    Ok(translation)
}

fn translate_one(name: &str, value: &str, to: &mut Translation) -> Result<(), String> {
    let flag_in = |flags: &[(&str, &'static str)]| {
        flags.iter().find(|(property, _)| *property == name).map(|(_, flag)| *flag)
    };
    let matches =
        |known: &&str| name == *known || (known.ends_with('.') && name.starts_with(known));
    let (keyword, shown) = (value.to_ascii_lowercase(), property_name(name));
    let is_true = || keyword.parse::<bool>().map_err(|_| format!("{shown} must be true or false"));
    match (name, flag_in(&FLAGS), flag_in(&KEYWORD_FLAGS)) {
        // `batch.size=0` becomes 1, because both sizes give every record a batch of its own.
        ("batch.size", Some(flag), _) if value == "0" => to.set(flag, 1),
        (_, Some(flag), _) => to.set(flag, value),
        (_, _, Some(flag)) => to.set(flag, keyword),
        ("enable.idempotence", ..) => {
            to.flags.extend(is_true()?.then(|| "--enable-idempotence".to_owned()));
        }
        ("partitioner.adaptive.partitioning.enable", ..) => {
            to.flags.extend((!is_true()?).then(|| "--without-adaptive-partitioning".to_owned()));
        }
        // This flag comes first, because partitioner.class overrides it.
        ("partitioner.ignore.keys", ..) => {
            to.flags.splice(..0, is_true()?.then(|| "--partitioner=uniform-sticky".to_owned()));
        }
        ("partitioner.class", ..) if value.ends_with(".RoundRobinPartitioner") => {
            to.set("partitioner", "round-robin");
        }
        ("partitioner.class", ..)
            if DEFAULT_PARTITIONERS.iter().any(|one| value.ends_with(one)) =>
        {
            to.flags.extend(
                value.ends_with("StickyPartitioner").then(|| "--partitioner=sticky".into()),
            );
        }
        ("partitioner.class" | "transactional.id", ..) => {
            return Err(format!(
                "{shown} changes the load in a way that loadgen cannot; remove it"
            ));
        }
        ("partitioner.rack.aware", ..) => {
            to.flags.extend((keyword == "true").then(|| "--rack-aware-partitioner".to_owned()));
        }
        ("max.request.size", ..) if value == "1048576" => {}
        _ if WITHOUT_EFFECT.iter().any(matches) => {}
        _ if is_security_setting(name) => {
            return Err(format!("{shown}: move this property to a --command-config file"));
        }
        _ => {
            to.notes.push(format!("ignoring {shown}, because loadgen's client has no such setting"))
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(text: &str) -> Result<Translation, String> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        translate(&pairs.map(|(name, value)| (name.into(), value.into())).collect::<Pairs>())
    }

    #[test]
    fn request_size_other_than_the_default_causes_a_note() {
        let notes = |size| translated(&format!("max.request.size={size}")).unwrap().notes.len();
        assert_eq!([100, 1 << 20].map(notes), [1, 0]);
    }

    #[test]
    fn partitioner_properties_configure_the_run() {
        use crate::options::args::Partitioner::{Murmur2, RoundRobin, UniformSticky};
        let run = |text: &str| {
            let flags = translated(text).unwrap().flags.into_iter().chain(["--key=fixed".into()]);
            let run = crate::options::flags::parse_run(flags.map(Into::into)).unwrap();
            let timeout_ms = run.partitioner_availability_timeout_ms;
            (run.partitioner(), run.without_adaptive_partitioning, timeout_ms)
        };
        assert_eq!(run("partitioner.adaptive.partitioning.enable=FALSE"), (Murmur2, true, 0));
        let text = "partitioner.ignore.keys=true partitioner.availability.timeout.ms=5";
        assert_eq!(run(text), (UniformSticky, false, 5));
        assert_eq!(run(&format!("partitioner.class=a.RoundRobinPartitioner {text}")).0, RoundRobin);
    }

    #[test]
    fn a_client_property_becomes_a_flag_or_is_ignored_or_refused() {
        let found = translated("metadata.max.age.ms=1 acks=ALL send.buffer.bytes=1").unwrap();
        assert_eq!(found.flags, ["--acks=all"]);
        assert!(found.notes.len() == 1 && found.notes[0].contains("send.buffer.bytes"));
        let found = translated("enable.idempotence=true enable.idempotence=false retries=0");
        assert_eq!(found.unwrap().flags, ["--delivery-timeout-ms=0"]);
        let found = translated("group.id=a schema.registry.url=b interceptor.classes=c").unwrap();
        assert!(found.flags.is_empty() && found.notes.len() == 3, "{found:?}");
        for bad in ["enable.idempotence=yes", "partitioner.class=Mine", "partitioner.ignore.keys=1"]
        {
            let why = translated(bad).unwrap_err();
            assert!(why.contains(bad.split('=').next().unwrap()), "{why}");
        }
    }
}
