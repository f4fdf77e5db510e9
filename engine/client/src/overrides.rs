//! Client properties from the command line, which take precedence over those of a client file.
//!
//! Several names can configure one thing, such as the truststore. An override therefore also
//! removes the entries that would win over it under another name.

use crate::client_file::{
    BOOTSTRAP_SETTINGS, Properties, SINGLE_WORDS, SYNONYMS, lists, normalize, unused,
};
use crate::sasl_config::JAAS_CONFIG;
use properties::{Entry, is_setting_name, trim};

const PROTOCOL: &str = "security.protocol";
/// The protocols, at the index whose bit 0 means TLS and whose bit 1 means SASL.
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const TLS: usize = 1;
const SASL: usize = 2;
const CREDENTIALS: [&str; 2] = ["sasl.username", "sasl.password"];
/// rpk's names, their equivalents, and the part of the protocol that they turn on, as in rpk.
const RPK: [(&str, &str, usize); 6] = [
    ("brokers", "bootstrap.servers", 0),
    ("user", "sasl.username", SASL),
    ("pass", "sasl.password", SASL),
    ("tls.ca", "ssl.ca.location", TLS),
    ("tls.cert", "ssl.certificate.location", TLS),
    ("tls.key", "ssl.key.location", TLS),
];
const RPK_MECHANISM: &str = "SCRAM-SHA-256";
/// The names in each group configure the same thing.
const ALTERNATIVES: [&[&str]; 4] = [
    &BOOTSTRAP_SETTINGS,
    &["ssl.truststore.certificates", "ssl.truststore.location", "ssl.ca.pem", "ssl.ca.location"],
    &["ssl.keystore.key", "ssl.keystore.location", "ssl.key.pem", "ssl.key.location"],
    &["ssl.keystore.certificate.chain", "ssl.certificate.pem", "ssl.certificate.location"],
];

/// Names and values in the order of the command line. The last value of a property applies.
#[derive(Clone, Default)]
pub struct Overrides(Vec<(String, String)>);

impl std::fmt::Debug for Overrides {
    /// Omits secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} overrides", self.0.len())
    }
}

impl Overrides {
    /// Parses arguments of the form `NAME=VALUE`.
    ///
    /// # Errors
    /// An argument has no name. The message does not quote it, because it may be a secret.
    pub fn parse(arguments: &[String]) -> Result<Self, String> {
        let pair = |(argument, number): (&String, usize)| {
            let pair = argument.split_once('=').filter(|(name, _)| !trim(name).is_empty());
            let (name, value) = pair.ok_or(format!("property {number} is not NAME=VALUE"))?;
            Ok((trim(name).to_owned(), value.to_owned()))
        };
        arguments.iter().zip(1..).map(pair).collect::<Result<_, String>>().map(Self)
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them names the bootstrap brokers.
    #[must_use]
    pub fn name_brokers(&self) -> bool {
        self.0.iter().any(|(name, _)| BOOTSTRAP_SETTINGS.contains(&standard(name).0))
    }

    /// As `normalize`, for the entries of a file with these overrides.
    pub(crate) fn apply(&self, mut all: Vec<Entry>) -> Result<(Properties, Vec<String>), String> {
        for (name, value) in &self.0 {
            let (standard, implied) = standard(name);
            match standard {
                "tls.enabled" => switch(&mut all, name, TLS, boolean(name, value)?)?,
                "tls.insecure_skip_verify" => {
                    let verifies = !boolean(name, value)?;
                    put(&mut all, "enable.ssl.certificate.verification", &verifies.to_string());
                }
                _ => put(&mut all, standard, value),
            }
            if implied != 0 {
                switch(&mut all, name, implied, true)?;
            }
        }
        let has_mechanism = all.iter().any(|entry| are_alternatives(&entry.name, SYNONYMS[0].1));
        if !has_mechanism && self.0.iter().any(|(name, _)| standard(name).1 == SASL) {
            put(&mut all, SYNONYMS[0].1, RPK_MECHANISM);
        }
        let names: Vec<&str> = self.0.iter().map(|(name, _)| standard(name).0).collect();
        normalize(all, &names)
    }

    /// Whether one of them has this name.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|(own, _)| own == name)
    }

    /// The name of each override that does not affect the connections with these resulting
    /// settings, and a message that says why. An empty value only removes a property.
    pub(crate) fn ineffective(&self, settings: &Properties) -> Vec<(String, String)> {
        let protocol = settings.get(PROTOCOL).and_then(|name| bits_of(name)).unwrap_or(0);
        // An identity provider is reached with the TLS settings, whatever the protocol is.
        let has_tls = protocol & TLS != 0 || settings.contains_key(crate::tokens::TOKEN_URL);
        let explain = |((name, value), number): (&(String, String), usize)| {
            let standard = standard(name).0;
            let entry = Entry { name: standard.to_owned(), value: value.clone(), line: 0 };
            let is_tls = ["ssl.", "enable.ssl.", "tls.i"].iter().any(|p| standard.starts_with(p));
            let is_known = BOOTSTRAP_SETTINGS.contains(&standard)
                || ["tls.enabled", "tls.insecure_skip_verify"].contains(&standard)
                || unused(&[entry]).is_empty();
            let is_named = is_setting_name(name) || lists(SINGLE_WORDS, standard);
            let why = if is_named && value.is_empty() {
                return None;
            } else if !is_known {
                "this command does not use it; remove it, and see --help for flags"
            } else if is_tls && !has_tls {
                "it needs security.protocol=SSL or SASL_SSL"
            } else if standard.starts_with("sasl.") && protocol & SASL == 0 {
                "it needs security.protocol=SASL_SSL or SASL_PLAINTEXT"
            } else {
                return None;
            };
            // Another name may be a misplaced secret.
            let label = if is_named { name.clone() } else { format!("property {number}") };
            Some((name.clone(), format!("{label} would have no effect: {why}")))
        };
        self.0.iter().zip(1..).filter_map(explain).collect()
    }
}

/// The name that Java or librdkafka has for a property, and the protocol bit that it implies.
fn standard(name: &str) -> (&str, usize) {
    let found = RPK.iter().find(|(of_rpk, ..)| *of_rpk == name);
    found.map_or((name, 0), |(_, standard, implied)| (standard, *implied))
}

fn are_alternatives(one: &str, other: &str) -> bool {
    one == other
        || SYNONYMS.iter().any(|pair| *pair == (one, other) || *pair == (other, one))
        || ALTERNATIVES.iter().any(|group| group.contains(&one) && group.contains(&other))
}

fn put(entries: &mut Vec<Entry>, name: &str, value: &str) {
    let is_replaced = |earlier: &str| {
        are_alternatives(earlier, name)
            || name == JAAS_CONFIG && CREDENTIALS.contains(&earlier)
            // A keystore file has its own certificates.
            || name == "ssl.keystore.location" && ALTERNATIVES[3].contains(&earlier)
    };
    entries.retain(|entry| !is_replaced(&entry.name));
    entries.push(Entry { name: name.to_owned(), value: value.to_owned(), line: 0 });
}

fn bits_of(protocol: &str) -> Option<usize> {
    PROTOCOLS.iter().position(|name| name.eq_ignore_ascii_case(trim(protocol)))
}

/// Turns TLS or SASL on or off in the protocol, on behalf of the override `name`.
fn switch(entries: &mut Vec<Entry>, name: &str, bit: usize, is_on: bool) -> Result<(), String> {
    let current = entries.iter().rfind(|entry| entry.name == PROTOCOL);
    let bits = current.map_or(Some(0), |entry| bits_of(&entry.value)).ok_or_else(|| {
        format!("{name} needs {PROTOCOL} to be unset or one of {}", PROTOCOLS.join(", "))
    })?;
    put(entries, PROTOCOL, PROTOCOLS[if is_on { bits | bit } else { bits & !bit }]);
    Ok(())
}

fn boolean(name: &str, value: &str) -> Result<bool, String> {
    trim(value).to_ascii_lowercase().parse().map_err(|_| format!("{name} must be true or false"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_file::parse_client_file;
    use auth::jaas::Login;

    fn applied(file: &str, arguments: &str) -> (Properties, Vec<String>) {
        let arguments: Vec<String> = arguments.split(' ').map(str::to_owned).collect();
        let overrides = Overrides::parse(&arguments).unwrap();
        let (settings, _) = overrides.apply(parse_client_file(file.as_bytes()).unwrap()).unwrap();
        let messages = overrides.ineffective(&settings).into_iter().map(|(_, why)| why).collect();
        (settings, messages)
    }

    #[test]
    fn an_override_wins_over_every_other_name_of_its_property() {
        let file = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.truststore.location=a\n\
                    sasl.jaas.config=M required username=u password=old;";
        let (settings, messages) =
            applied(file, "sasl.mechanisms=SCRAM-SHA-512 ssl.ca.location=b sasl.password=new");
        let login = Login::read(&settings[JAAS_CONFIG]).unwrap();
        assert_eq!([&login.options["username"], &login.options["password"]], ["u", "new"]);
        assert_eq!(settings["sasl.mechanism"], "SCRAM-SHA-512");
        assert!(!settings.contains_key("ssl.truststore.location") && messages.is_empty());
    }

    #[test]
    fn rpk_names_imply_the_protocol_and_never_turn_tls_off_unasked() {
        for (file, arguments, protocol) in [
            ("", "user=u pass=p", "SASL_PLAINTEXT"),
            ("security.protocol=ssl", "user=u pass=p", "SASL_SSL"),
            ("", "tls.ca=a tls.insecure_skip_verify=true brokers=b", "SSL"),
            ("security.protocol=SASL_SSL", "tls.enabled=false", "SASL_PLAINTEXT"),
        ] {
            let (settings, messages) = applied(file, arguments);
            assert_eq!((&*settings[PROTOCOL], messages), (protocol, vec![]), "{arguments}");
        }
    }

    #[test]
    fn an_override_without_effect_has_a_message_without_its_value() {
        let arguments = "sasl.username=u sasl.password=hunter2 ssl.ca.location=a a.b=c Hunter2==";
        let (_, messages) = applied("", arguments);
        assert_eq!(messages.len(), 5, "{messages:?}");
        assert!(!messages.concat().contains("unter2"), "{messages:?}");
    }
}
