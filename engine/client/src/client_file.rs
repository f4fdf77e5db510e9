//! The reader of client configurations, with the names of the Java client or of librdkafka.

use auth::jaas::Login;
use http::proxy::{NO_PROXY, PROXY};
use properties::{Entry, JAAS_FILE, is_setting_name, resolve_placeholders, text_file, trim};
use std::collections::BTreeMap;

pub(crate) type Properties = BTreeMap<String, String>;

/// The names of the bootstrap brokers in the Java client and in librdkafka.
pub(crate) const BOOTSTRAP_SETTINGS: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];
/// librdkafka's names, and the Java names that mean the same.
pub(crate) const SYNONYMS: [(&str, &str); 3] = [
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"),
    ("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
];
/// The supported names that only librdkafka has.
const LIBRDKAFKA: &str = "sasl.mechanisms sasl.username sasl.password sasl.oauthbearer.method \
    sasl.oauthbearer.client.id sasl.oauthbearer.client.secret sasl.oauthbearer.extensions \
    ssl.ca.location ssl.ca.pem ssl.certificate.location ssl.certificate.pem ssl.key.location \
    ssl.key.pem ssl.crl.location enable.ssl.certificate.verification";
/// The supported names of the Java client.
const JAVA: &str = "config.providers security.protocol sasl.mechanism sasl.jaas.config \
    sasl.oauthbearer.token.endpoint.url sasl.oauthbearer.scope sasl.oauthbearer.header.urlencode \
    sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.client.credentials.client.secret \
    ssl.keystore.location ssl.keystore.password ssl.keystore.type ssl.keystore.key \
    ssl.keystore.certificate.chain ssl.key.password ssl.truststore.location ssl.truststore.password \
    ssl.truststore.type ssl.truststore.certificates ssl.enabled.protocols ssl.protocol \
    ssl.cipher.suites ssl.endpoint.identification.algorithm";
/// These settings restrict TLS in a way that the client cannot reproduce.
const REFUSED: &str = "ssl.engine.factory.class security.providers ssl.providers \
    ssl.engine.location ssl.curves.list ssl.sigalgs.list";

/// The client properties whose names have no dot.
pub(crate) const SINGLE_WORDS: &str = "acks retries debug partitioner";

/// The names of the properties that select and secure connections.
pub fn connection_properties() -> impl Iterator<Item = &'static str> {
    JAVA.split(' ').chain(LIBRDKAFKA.split(' ')).chain(BOOTSTRAP_SETTINGS)
}

pub(crate) fn lists(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Whether a client setting belongs to TLS, SASL or the config providers.
#[must_use]
pub fn is_security_setting(name: &str) -> bool {
    let prefixes =
        ["security.", "sasl.", "ssl.", "enable.ssl.", "config.providers", "weir.http.", JAAS_FILE];
    prefixes.iter().any(|prefix| without_registry_prefix(name).starts_with(prefix))
}

/// The `ssl.*` name of a schema registry's TLS setting. Other names stay as they are.
fn without_registry_prefix(name: &str) -> &str {
    let rest = name.strip_prefix(transport::REGISTRY_PREFIX);
    rest.filter(|rest| rest.starts_with("ssl.")).unwrap_or(name)
}

/// Parses a client file. A file with librdkafka's names is UTF-8 and has no escapes, as in kcat.
///
/// # Errors
/// The file is malformed.
pub fn parse_client_file(bytes: &[u8]) -> Result<Vec<Entry>, String> {
    let text = text_file::decode_lossy(bytes);
    let lines = text.lines().map(trim).zip(1..);
    let literal: Option<Vec<Entry>> = lines
        .filter(|(text, _)| !text.is_empty() && !text.starts_with('#'))
        .map(|(text, line)| {
            let (name, value) = text.split_once('=')?;
            Some(Entry { name: trim(name).to_owned(), value: value.to_owned(), line })
        })
        .collect();
    let is_librdkafka = |entries: &Vec<Entry>| {
        entries.iter().any(|entry| lists(LIBRDKAFKA, &entry.name))
            && entries.iter().all(|entry| entry.name != "sasl.jaas.config")
    };
    literal
        .filter(is_librdkafka)
        .map_or_else(|| properties::parse(&text_file::decode_properties(bytes)?), Ok)
}

/// Reads and parses a client file. The error does not name it.
pub(crate) fn read_client_file(path: &str) -> Result<Vec<Entry>, String> {
    parse_client_file(&properties::read_file_or_pipe(path).map_err(|error| error.to_string())?)
}

/// Names the entries that do not affect TLS or SASL. An entry that may be a stray secret is named
/// by its line.
pub(crate) fn unused(entries: &[Entry]) -> Vec<String> {
    let is_used = |Entry { name, value, .. }: &Entry| {
        let name = without_registry_prefix(name);
        let is_kafka_handler = name.ends_with(".class") && value.starts_with("org.apache.kafka.");
        [JAVA, LIBRDKAFKA, JAAS_FILE, PROXY, NO_PROXY].iter().any(|list| lists(list, name))
            || name.starts_with("config.providers.")
            || (name.starts_with("sasl.") && is_kafka_handler)
    };
    let label = |Entry { name, value, line }: &Entry| match !value.is_empty()
        && (is_setting_name(name) || lists(SINGLE_WORDS, name))
    {
        true => name.clone(),
        false => format!("line {line}"),
    };
    let mut labels: Vec<_> = entries.iter().filter(|entry| !is_used(entry)).map(label).collect();
    labels.sort();
    labels.dedup();
    labels
}

/// Resolves placeholders and translates librdkafka's SASL settings into Java's.
/// Also returns the texts that came from config providers.
///
/// A JAAS entry wins over librdkafka's SASL settings, except over those in `overridden`, which
/// replace its options.
pub(crate) fn normalize(
    entries: Vec<Entry>,
    overridden: &[&str],
) -> Result<(Properties, Vec<String>), String> {
    let mut settings = entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
    let provided = resolve_placeholders(&mut settings)
        .map_err(|error| format!("{}: {}", error.name, error.reason))?;
    settings.values_mut().for_each(|value| *value = trim(value).to_owned());
    if let Some((name, _)) = settings.iter().find(|(k, v)| lists(REFUSED, k) && !v.is_empty()) {
        return Err(format!("{name} is not supported; remove it to use the built-in TLS"));
    }
    for (synonym, name) in SYNONYMS {
        if let Some(value) = settings.remove(synonym)
            && *settings.entry(name.to_owned()).or_insert_with(|| value.clone()) != value
        {
            return Err(format!("{synonym} and {name} differ; remove one of them"));
        }
    }
    let mut options = BTreeMap::new();
    for option in ["username", "password"] {
        options.extend(settings.remove(&format!("sasl.{option}")).map(|v| (option.to_owned(), v)));
    }
    if options.len() == 1 && !settings.contains_key("sasl.jaas.config") {
        return Err("set both sasl.username and sasl.password".to_owned());
    }
    let extensions = settings.remove("sasl.oauthbearer.extensions").unwrap_or_default();
    for extension in extensions.split(',').map(trim).filter(|extension| !extension.is_empty()) {
        let (name, value) = extension
            .split_once('=')
            .ok_or("sasl.oauthbearer.extensions: expected NAME=VALUE,...")?;
        options.insert(format!("extension_{name}"), value.to_owned());
    }
    let mut replacing = options.clone();
    replacing.retain(|option, _| match option.starts_with("extension_") {
        true => overridden.contains(&"sasl.oauthbearer.extensions"),
        false => overridden.contains(&format!("sasl.{option}").as_str()),
    });
    if let Some(entry) = settings.get_mut("sasl.jaas.config").filter(|_| !replacing.is_empty()) {
        let mut login = Login::read(entry)?;
        login.options.extend(replacing);
        *entry = login.to_setting();
    }
    if !options.is_empty() || settings.contains_key(SYNONYMS[1].1) {
        let login = Login { module: "librdkafka".to_owned(), options };
        settings.entry("sasl.jaas.config".to_owned()).or_insert_with(|| login.to_setting());
    }
    for (name, value) in &settings {
        if name.ends_with(".location") || name.ends_with(".url") || name == JAAS_FILE {
            properties::check_has_no_secret(name, value)?;
        }
    }
    Ok((settings, provided))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Properties, String> {
        normalize(parse_client_file(text.as_bytes())?, &[]).map(|read| read.0)
    }

    #[test]
    fn a_librdkafka_password_is_taken_literally() {
        let settings =
            read("sasl.mechanisms = PLAIN\r\nsasl.username=a\r\nsasl.password=ä\\user\"\r\n")
                .unwrap();
        assert_eq!(settings["sasl.mechanism"], "PLAIN");
        let login = Login::read(&settings["sasl.jaas.config"]).unwrap();
        assert_eq!(login.options["password"], "ä\\user\"");
    }

    #[test]
    fn no_security_setting_is_dropped_silently() {
        for text in [
            "sasl.username=a",
            "sasl.mechanisms=PLAIN\nsasl.mechanism=SCRAM-SHA-256",
            "ssl.engine.factory.class=x.Y",
            "ssl.key.password=${env:PATH}",
        ] {
            assert!(read(text).unwrap_err().contains(text.split('=').next().unwrap()), "{text}");
        }
        let entries = parse_client_file(b"ssl.protocol=TLS\nssl.trustore.location=a\nMIIEvg==\n");
        assert_eq!(unused(&entries.unwrap()), ["line 3", "ssl.trustore.location"]);
    }
}
