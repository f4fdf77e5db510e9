//! Settings from a `server.properties` of Apache Kafka: what Weir has, in Weir's words; what it cannot do is refused, and
//! what means nothing here is named.

use broker::config::{PLAINTEXT, SETTINGS, of_listener};
use std::collections::BTreeMap;

/// What a file sets.
#[derive(Debug, Default)]
pub(crate) struct Properties {
    /// Settings of Weir, by name.
    pub(crate) pairs: Vec<(String, String)>,
    /// Names that mean nothing here.
    pub(crate) ignored: Vec<String>,
}

/// Other names that Kafka has for a setting, with what a value counts in. The first that is set wins, behind the
/// setting's own name.
const SYNONYMS: [(&str, &str, i64); 5] = [
    ("broker.id", "node.id", 1),
    ("log.dir", "log.dirs", 1),
    ("log.retention.minutes", "log.retention.ms", 60_000),
    ("log.retention.hours", "log.retention.ms", 3_600_000),
    ("log.roll.hours", "log.roll.ms", 3_600_000),
];

/// What has programs of one's own decide who is let in: whoever set it must not find the port open.
const OF_SECURITY: [&str; 3] = ["sasl.", "ssl.", "principal.builder"];
/// Kafka's way to say that a setting is not used.
const UNUSED: [(&str, &str); 2] = [("queued.max.request.bytes", "-1"), ("broker.id", "-1")];
/// What Kafka listens on unless told otherwise.
const LISTENERS: &str = "PLAINTEXT://:9092";

const SERVERS: &str = "controller.quorum.bootstrap.servers";

/// What only a member of a cluster has.
const OF_MEMBERS: [&str; 9] = [
    "process.roles",
    "controller.quorum.voters",
    SERVERS,
    "inter.broker.listener.name",
    "broker.rack",
    "replica.selector.class",
    "broker.heartbeat.interval.ms",
    "replica.lag.time.max.ms",
    "replica.high.watermark.checkpoint.interval.ms",
];

/// Reads the text of such a file.
///
/// # Errors
/// It is malformed, or asks for what Weir cannot do; one line.
pub(crate) fn read(bytes: &[u8]) -> Result<Properties, String> {
    let found = java_properties::read(bytes).map_err(|error| error.to_string())?;
    let mut found: BTreeMap<String, String> =
        found.into_iter().map(|(name, value)| (name, value.trim().to_owned())).collect();
    for (name, value) in &found {
        // Of one listener as of all: listener.name.NAME.ssl.engine.factory.class.
        let own = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
        let base = own.map_or(name.as_str(), |(_, base)| base);
        let is_secure = OF_SECURITY.iter().any(|prefix| base.contains(prefix));
        if is_secure && base.ends_with(".class") && !value.is_empty() {
            return Err(format!(
                "{name}={value:?}: classes of one's own do not run here; remove it if Weir's own ways to log in are enough"
            ));
        }
    }
    found.retain(|name, value| !UNUSED.contains(&(name, value)));
    let alone = alone_of_combined(&mut found);
    without_controllers(&mut found);
    found.entry("listeners".to_owned()).or_insert_with(|| LISTENERS.to_owned());
    let mut read = Properties { ignored: alone, ..Properties::default() };
    for (synonym, name, unit) in SYNONYMS {
        let Some(value) = found.remove(synonym) else { continue };
        if found.contains_key(name) {
            continue;
        }
        let value = match unit {
            1 => value,
            _ => in_ms(synonym, &value, unit)?,
        };
        found.insert(name.to_owned(), value);
    }
    for (name, value) in found {
        match SETTINGS.iter().any(|setting| setting.name == name) || of_listener(&name).is_some() {
            true => read.pairs.push((name, value)),
            false => read.ignored.push(name),
        }
    }
    read.ignored.sort();
    Ok(read)
}

/// Minutes or hours in milliseconds; below zero means never.
fn in_ms(name: &str, value: &str, unit_ms: i64) -> Result<String, String> {
    let number: i64 = value.parse().map_err(|_| format!("{name}={value:?} is no whole number"))?;
    let ms = if number < 0 { Some(-1) } else { number.checked_mul(unit_ms) };
    let ms = ms.ok_or_else(|| format!("{name}={value:?} is too large"))?;
    Ok(ms.to_string())
}

/// How many controllers a file names.
fn controllers_in(found: &BTreeMap<String, String>) -> usize {
    let names = ["controller.quorum.voters", SERVERS];
    let count = |name| found.get(name).map_or(0, |list: &String| list.split(',').count());
    names.map(count).into_iter().max().unwrap_or(0)
}

/// A node that is the only controller, and broker, is a node of its own here: what it says of others means nothing. Returns
/// what is left out.
fn alone_of_combined(found: &mut BTreeMap<String, String>) -> Vec<String> {
    let roles = found.get("process.roles").map_or("", String::as_str);
    let has = |role: &str| roles.split(',').any(|one| one.trim() == role);
    if roles.is_empty() || (has("controller") && has("broker") && controllers_in(found) < 2) {
        let said = OF_MEMBERS.into_iter();
        return said.filter(|name| found.remove(*name).is_some()).map(str::to_owned).collect();
    }
    Vec::new()
}

/// Leaves out the listeners of the controllers where this is none: there is no quorum that would talk through them.
fn without_controllers(found: &mut BTreeMap<String, String>) {
    let roles = found.get("process.roles").map_or("", String::as_str);
    if roles.split(',').any(|role| role.trim() == "controller") {
        return;
    }
    let is_member = !roles.is_empty();
    let Some(controllers) = found.remove("controller.listener.names") else { return };
    let controllers: Vec<String> =
        controllers.split(',').map(|name| name.trim().to_uppercase()).collect();
    let is_controller = |entry: &str, end: &str| {
        let name = entry.split_once(end).map_or(PLAINTEXT, |(name, _)| name);
        controllers.contains(&name.trim().to_uppercase())
    };
    let mut lists = vec![("listeners", "://"), ("advertised.listeners", "://")];
    if is_member {
        // It reaches the controllers by the first, in the protocol of that one.
        found.insert("controller.listener.names".to_owned(), controllers[0].clone());
    } else {
        lists.push(("listener.security.protocol.map", ":"));
    }
    for (setting, end) in lists {
        let Some(list) = found.get_mut(setting) else { continue };
        let left: Vec<&str> = list.split(',').filter(|entry| !is_controller(entry, end)).collect();
        *list = left.join(",");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> BTreeMap<String, String> {
        read(text.as_bytes()).unwrap().pairs.into_iter().collect()
    }

    #[test]
    fn nodes_of_a_cluster_find_each_other() {
        let text = "process.roles=broker\nnode.id=4\ncontroller.quorum.voters=1@a:9093,2@b:9093\n\
                    listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n";
        let found = pairs(text);
        assert_eq!(found["controller.quorum.voters"], "1@a:9093,2@b:9093");
        assert_eq!(found["listeners"], "PLAINTEXT://:9092");
        let combined = text.replace("broker\n", "broker,controller\n");
        let found = pairs(&combined);
        assert_eq!(found["process.roles"], "broker,controller");
        assert_eq!(found["listeners"], "PLAINTEXT://:9092,CONTROLLER://:9093");
        let alone = combined.replace(",2@b:9093", "");
        assert!(!pairs(&alone).contains_key("process.roles"));
    }

    #[test]
    fn a_broker_knows_what_its_controllers_speak() {
        let found = pairs(
            "process.roles=broker\ncontroller.listener.names=QUORUM,OLD\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,QUORUM:SSL\n",
        );
        assert_eq!(found["controller.listener.names"], "QUORUM");
        assert_eq!(found["listener.security.protocol.map"], "PLAINTEXT:PLAINTEXT,QUORUM:SSL");
    }

    #[test]
    fn the_file_of_a_fresh_kafka_is_understood() {
        let text = "# KRaft\n\
            process.roles=broker,controller\n\
            node.id = 1\n\
            controller.quorum.bootstrap.servers=localhost:9093\n\
            listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
            inter.broker.listener.name=PLAINTEXT\n\
            advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
            controller.listener.names=CONTROLLER\n\
            listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\\\n    SSL:SSL\n\
            num.network.threads=3\n\
            log.dirs=/tmp/kraft\\u002dlogs\n\
            num.partitions=1\n\
            log.retention.hours=168\n\
            log.segment.bytes=1073741824\n";
        let read = read(text.as_bytes()).unwrap();
        assert_eq!(
            read.ignored,
            [
                "controller.quorum.bootstrap.servers",
                "inter.broker.listener.name",
                "num.network.threads",
                "process.roles",
            ]
        );
        let pairs: BTreeMap<String, String> = read.pairs.into_iter().collect();
        for (name, value) in [
            ("node.id", "1"),
            ("listeners", "PLAINTEXT://:9092"),
            ("advertised.listeners", "PLAINTEXT://localhost:9092"),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL"),
            ("log.dirs", "/tmp/kraft-logs"),
            ("log.retention.ms", "604800000"),
            ("log.segment.bytes", "1073741824"),
            ("num.partitions", "1"),
        ] {
            assert_eq!(pairs[name], value, "{name}");
        }
        assert_eq!(pairs.len(), 8);
    }

    #[test]
    fn of_several_names_the_one_that_kafka_prefers_wins() {
        let ms = "log.retention.ms";
        assert_eq!(pairs("log.retention.hours=1\nlog.retention.minutes=2")[ms], "120000");
        assert_eq!(pairs("log.retention.minutes=2\nlog.retention.ms=3")[ms], "3");
        assert_eq!(pairs("log.retention.hours=-1")[ms], "-1");
        assert_eq!(pairs("broker.id=7")["node.id"], "7");
        let unused = pairs("queued.max.request.bytes=-1\nbroker.id=-1\n");
        assert_eq!(unused.keys().collect::<Vec<_>>(), ["listeners"]);
        assert_eq!(pairs("advertised.listeners=PLAINTEXT://k:1")["listeners"], LISTENERS);
        assert_eq!(pairs("log.dir=/a\nlog.dirs=/b")["log.dirs"], "/b");
    }

    #[test]
    fn security_is_taken_over_but_for_classes_of_ones_own() {
        for text in [
            "sasl.server.callback.handler.class=x.Y",
            "listener.name.external.ssl.engine.factory.class=x.Y",
            "listener.name.e.plain.sasl.server.callback.handler.class=x.Y",
            "principal.builder.class=x.Y",
        ] {
            let error = read(text.as_bytes()).unwrap_err();
            assert!(error.contains("classes") && error.contains('='), "{error}");
        }
        let text = "listener.name.sasl.plain.sasl.jaas.config=M required user_a=b;\nssl.client.auth=required\n\
                    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                    ssl.keystore.type=PEM\nsuper.users=User:a\nlistener.name.plaintext.max.connections=5\n";
        let read = read(text.as_bytes()).unwrap();
        assert_eq!(read.ignored, ["listener.name.plaintext.max.connections", "ssl.keystore.type"]);
        assert_eq!(read.pairs.len(), 5);
        for wrong in ["a=\\uXYZW", "log.roll.hours=x", "log.roll.hours=9223372036854775807"] {
            assert!(super::read(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
