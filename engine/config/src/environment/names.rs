//! Maps the name of an environment variable to its meaning.

use super::listener_view::ListenerView;
use super::variables::{ALLOW_PLAINTEXT, LOG_LEVEL};
use super::{bitnami, secret_files, security_words};
use crate::values::{OF_LISTENER, is_known};

const CLUSTER_ID: [&str; 3] = ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
/// Variables for the JVM, the images' scripts, Confluent's extensions and ZooKeeper. `KAFKA_OPTS`
/// is read where a JAAS file is needed. An entry that ends in `_` is a prefix.
const NOT_SETTINGS: &str = "VERSION HOME OPTS HEAP_OPTS DEBUG PORT LOG JMX_ JVM_ GC_ TOOLS_ REST_ \
    LOG4J_ CONFLUENT_ ZOOKEEPER_ ENABLE_KRAFT KRAFT_MODE KRAFT_VERSION SKIP_KRAFT_STORAGE_INIT \
    INITIAL_CONTROLLERS CLIENT_LISTENER CLIENT_LISTENER_NAME CLIENT_SASL_MECHANISM";
/// Variable names of earlier Bitnami images, without their `KAFKA_` prefix, each with the broker
/// setting that it stands for.
const RENAMED: [(&str, &str); 3] = [
    ("LOGS_DIRS", "log.dirs"),
    ("SEGMENT_BYTES", "log.segment.bytes"),
    ("MAX_MESSAGE_BYTES", "message.max.bytes"),
];
/// Settings of clients that compose files often give to a broker, where Kafka ignores them, too.
const OF_CLIENTS: [&str; 2] = ["security.protocol", "sasl.mechanism"];

/// What a variable is for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Meaning<'v> {
    /// The environment variable does not configure the broker, and is ignored.
    Nothing,
    /// The environment variable holds the value of the broker setting with this name.
    Setting(String),
    /// The environment variable is specific to a Kafka container image, and is translated into one
    /// or more broker settings.
    Own,
    /// The environment variable ends in `_FILE`, and names a file that holds the value of the
    /// variable with this name.
    FileOf(&'v str),
    /// The environment variable has this unknown name, which mentions security. `leftovers`
    /// decides whether the broker starts.
    UnknownSecurity(String),
    /// The environment variable is unsupported, so the broker does not start. The text is the error
    /// message that follows the variable's name.
    Refused(&'static str),
}

pub(super) fn is_relevant(variable: &str) -> bool {
    variable.starts_with("KAFKA_")
        || ["CLUSTER_ID", ALLOW_PLAINTEXT, "BROKER_ID_COMMAND"].contains(&variable)
}

pub(super) fn meaning<'v>(variable: &'v str, value: &str) -> Meaning<'v> {
    let is_own = |variable: &str| {
        [LOG_LEVEL, ALLOW_PLAINTEXT].contains(&variable)
            || bitnami::is_own(variable)
            || secret_files::is_own(variable)
    };
    let name = setting_name(variable);
    // These are the settings for which an empty value differs from the default.
    let may_be_empty = name.starts_with("weir.") || name.ends_with("identification.algorithm");
    if value.is_empty() && (!may_be_empty || CLUSTER_ID.contains(&variable)) {
        return Meaning::Nothing;
    }
    if is_service_link(variable, value) {
        return Meaning::Nothing;
    }
    if is_own(variable) {
        return Meaning::Own;
    }
    let is_of_listener = name.starts_with(OF_LISTENER);
    if is_known(&name) || (is_of_listener && !variable.ends_with("_FILE")) {
        return Meaning::Setting(name);
    }
    match variable.strip_suffix("_FILE") {
        Some(target) if is_of_listener || is_own(target) || is_known(&setting_name(target)) => {
            return Meaning::FileOf(target);
        }
        _ => {}
    }

    match () {
        () if is_no_setting(variable) => Meaning::Nothing,
        () if variable.strip_suffix("_COMMAND").is_some_and(|of| is_known(&setting_name(of))) => {
            Meaning::Refused(
                "is not supported, because the broker runs no commands; export the value in the \
             container's command instead",
            )
        }
        () if security_words::is_of_security(&name) && !OF_CLIENTS.contains(&name.as_str()) => {
            Meaning::UnknownSecurity(name)
        }
        () => Meaning::Setting(name),
    }
}

/// Whether only Bitnami's image reads this variable. Apache's and Confluent's read the others.
pub(super) fn is_of_bitnami(variable: &str) -> bool {
    variable.starts_with("KAFKA_CFG_")
        || CLUSTER_ID[1..].contains(&variable)
        || RENAMED.iter().any(|(old, _)| *old == without_prefix(variable))
}

fn without_prefix(variable: &str) -> &str {
    variable.strip_prefix("KAFKA_CFG_").or(variable.strip_prefix("KAFKA_")).unwrap_or(variable)
}

fn setting_name(variable: &str) -> String {
    let rest = without_prefix(variable);
    if CLUSTER_ID.contains(&variable) {
        return "weir.cluster.id".to_owned();
    }
    if let Some((_, name)) = RENAMED.iter().find(|(old, _)| *old == rest) {
        return (*name).to_owned();
    }
    let lower = rest.to_ascii_lowercase().replace("___", "-");
    lower.split("__").map(|part| part.replace('_', ".")).collect::<Vec<_>>().join("_")
}

fn is_no_setting(variable: &str) -> bool {
    let rest = without_prefix(variable);
    let matches = |entry: &str| rest == entry || (entry.ends_with('_') && rest.starts_with(entry));
    NOT_SETTINGS.split(' ').any(matches)
}

/// Whether this is one of the variables that Kubernetes adds for each Service, such as
/// `KAFKA_SERVICE_HOST`. For a Service named `kafka` or `kafka-ui`, they look like broker settings.
fn is_service_link(variable: &str, value: &str) -> bool {
    let has_port_number = variable
        .split_once("_PORT_")
        .is_some_and(|(_, rest)| rest.starts_with(|first: char| first.is_ascii_digit()));
    has_port_number
        || variable.contains("_SERVICE_HOST")
        || variable.contains("_SERVICE_PORT")
        || (variable.ends_with("_PORT") && value.contains("://"))
}

/// Restores the underscores and hyphens in the listener and the mechanism of a `listener.name.*`
/// setting, which a variable's name loses unless it doubles or triples them.
///
/// # Errors
/// The setting is a security setting that would have no effect.
pub(super) fn of_listener(name: &str, listeners: &ListenerView) -> Result<String, String> {
    let dotted = |text: &str| text.to_ascii_lowercase().replace(['_', '-'], ".");
    let scoped = dotted(&name[OF_LISTENER.len()..]);
    let restored = listeners.known().filter_map(|listener| {
        let rest = scoped.strip_prefix(&format!("{}.", dotted(listener)))?;
        let mechanisms =
            ["", "plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer.", "gssapi."];
        let is_setting =
            |mechanism: &&str| rest.strip_prefix(&dotted(mechanism)).is_some_and(is_known);
        let mechanism = mechanisms.into_iter().find(is_setting)?;
        let base = &rest[mechanism.len()..];
        Some(format!("{OF_LISTENER}{}.{mechanism}{base}", listener.to_ascii_lowercase()))
    });
    match restored.min() {
        Some(name) => Ok(name),
        None if scoped.contains(".ssl.") || scoped.contains(".sasl.") => Err(format!(
            "the name does not consist of a listener and a security setting; correct or remove \
             it (listeners: {})",
            listeners.known().collect::<Vec<_>>().join(", ")
        )),
        None => Ok(name.to_owned()),
    }
}
