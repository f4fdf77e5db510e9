//! Checks valid settings for entries without effect and for choices that risk data or access.

use super::check::{Check, Findings, Status, count};
use config::{Config, SETTINGS};
use model::text::printable;

const UNSAFE: &str = "settings.unsafe";

pub(super) fn run(config: &Config, findings: &Findings) {
    check(config).into_iter().for_each(|check| findings.add(check));
    findings.attach("node/settings.properties".to_owned(), listing(config));
}

fn check(config: &Config) -> Vec<Check> {
    let mut checks = vec![Check::ok("settings", summary(config))];
    let warning = |text: &String| {
        Check::of_message(Status::Warn, "settings.warning", text, "correct or remove the setting")
    };
    checks.extend(config.warnings.iter().map(warning));
    if let Some(Err(why)) = config.audit_log.as_deref().map(config::audit_log::check) {
        checks.push(Check::of_message(Status::Fail, "audit-log", &why, "name another file"));
    }
    checks.extend(durability(config));
    checks.extend(access(config));
    checks
}

/// The settings that were given, as a properties file without secrets.
fn listing(config: &Config) -> String {
    let line = |(name, value): (&String, &String)| format!("{name}={}\n", printable(value));
    config.redacted.iter().map(line).collect()
}

fn summary(config: &Config) -> String {
    let role = match (config.member.is_some(), config.controller.is_some()) {
        (true, true) => "a broker and controller",
        (true, false) => "a broker in a cluster",
        (false, true) => "a controller",
        (false, false) => "a standalone broker",
    };
    format!(
        "node {} is {role} with {}",
        config.node_id,
        count(config.set.len(), "explicit setting")
    )
}

fn value(config: &Config, name: &str) -> String {
    let setting = SETTINGS.iter().find(|setting| setting.name == name);
    config.value_of(setting.expect("the setting is declared")).0
}

fn durability(config: &Config) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut warn = |value: String, remedy| checks.push(Check::warn(UNSAFE, value, remedy));
    let level = value(config, "weir.durability");
    if ["memory", "os"].contains(&level.as_str()) {
        let risk = format!("weir.durability={level} acknowledges acks=all writes before a sync");
        warn(risk, "remove the setting, or set it only on topics that may lose records");
    }
    if value(config, "unclean.leader.election.enable") == "true" {
        let risk = "unclean.leader.election.enable=true can lose acknowledged records";
        warn(risk.to_owned(), "set it only on topics that may lose records");
    }
    let number = |name| value(config, name).parse::<i64>().unwrap_or(1);
    let (factor, min_isr) = (number("default.replication.factor"), number("min.insync.replicas"));
    let has_peers = config.controller.as_ref().is_some_and(|controller| !controller.is_sole);
    if has_peers && factor == 1 {
        let risk = "default.replication.factor=1 gives new topics a single replica";
        warn(risk.to_owned(), "set it to 3, and min.insync.replicas to 2");
    } else if has_peers && factor >= 3 && min_isr == 1 {
        let risk = "min.insync.replicas=1 lets a single replica acknowledge acks=all writes";
        warn(risk.to_owned(), "set it to 2");
    } else if has_peers && min_isr >= factor {
        let risk = format!(
            "min.insync.replicas={min_isr} with default.replication.factor={factor} rejects \
             acks=all writes while one broker is down"
        );
        warn(risk, "raise the replication factor");
    }
    for dir in config.data_dirs.iter().filter(|dir| dir.starts_with("/tmp")) {
        warn(
            format!("{} is under /tmp, which the system may clear", dir.display()),
            "move log.dirs",
        );
    }
    checks
}

fn access(config: &Config) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut warn = |value: String, remedy| checks.push(Check::warn(UNSAFE, value, remedy));
    let listeners = config.served_listeners().map(|(listener, _)| listener);
    for listener in
        listeners.filter(|one| !one.address.ip().is_loopback() && !one.protocol.has_tls())
    {
        let lacks = if listener.protocol.has_sasl() { "TLS" } else { "TLS or authentication" };
        let risk =
            format!("listener {} serves {} without {lacks}", listener.name, listener.address);
        warn(risk, "use SASL_SSL, or keep untrusted hosts off this network");
    }
    if config.authorizer.as_ref().is_some_and(|authorizer| authorizer.allows_if_no_acl) {
        let risk = "allow.everyone.if.no.acl.found=true opens each resource that has no ACL";
        warn(risk.to_owned(), "add ACLs, and remove the setting");
    }
    let name = "ssl.endpoint.identification.algorithm";
    let is_off = |(set, value): &(&String, &String)| {
        set.ends_with(name) && !value.eq_ignore_ascii_case("https")
    };
    for (name, _) in config.set.iter().filter(is_off) {
        let risk = format!("{name} disables host name verification between nodes");
        warn(risk, "put each node's host name into its certificate, and remove the setting");
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn risks(settings: &str) -> Vec<String> {
        let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        let config = Config::from_pairs(pairs.map(|(name, value)| (name.into(), value.into())));
        let checks = check(&config.unwrap()).into_iter();
        checks.filter(|check| check.name == UNSAFE).map(|check| check.value).collect()
    }

    #[test]
    fn each_unsafe_setting_gets_one_warning_and_safe_settings_get_none() {
        let cluster = "process.roles=broker,controller controller.quorum.voters=1@a:1,2@b:1,3@c:1 \
                       listeners=127.0.0.1:2,CONTROLLER://127.0.0.1:1 default.replication.factor=3 \
                       min.insync.replicas=2";
        assert_eq!((risks(""), risks(cluster)), (Vec::new(), Vec::new()));
        for (choice, expected) in [
            ("weir.durability=os", "before a sync"),
            ("unclean.leader.election.enable=true", "lose acknowledged"),
            ("default.replication.factor=1", "a single replica"),
            ("min.insync.replicas=1", "acknowledge acks=all"),
            ("min.insync.replicas=3", "one broker is down"),
            ("log.dirs=/tmp/kafka-logs", "may clear"),
            (
                "listeners=127.0.0.1:2,CONTROLLER://0.0.0.0:1",
                "CONTROLLER serves 0.0.0.0:1 without TLS or",
            ),
            ("ssl.endpoint.identification.algorithm=", "host name verification"),
        ] {
            let found = risks(&format!("{cluster} {choice}"));
            assert!(found.len() == 1 && found[0].contains(expected), "{choice}: {found:?}");
        }
    }
}
