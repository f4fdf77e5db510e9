//! Classifies and validates each setting. Every form of configuration passes through here.

use crate::settings::{INT_MAX, Kind, SETTINGS, Setting};
use metadata::group_settings;
use metadata::kafka_settings::{Class, KAFKA_SETTINGS};
use model::size_text::plain_setting;
use model::text::{REDACTED, redacted};
use properties::{is_setting_name, resolve_placeholders, trim};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The prefix of a setting that applies to one listener.
pub(super) const OF_LISTENER: &str = "listener.name.";
/// Kafka's other names for a setting, in their order of precedence, each with its unit.
pub(super) const SYNONYMS: [(&str, &str, i64); 6] = [
    ("broker.id", "node.id", 1),
    ("log.dir", "log.dirs", 1),
    ("log.flush.scheduler.interval.ms", "log.flush.interval.ms", 1),
    ("log.retention.minutes", "log.retention.ms", 60_000),
    ("log.retention.hours", "log.retention.ms", 3_600_000),
    ("log.roll.hours", "log.roll.ms", 3_600_000),
];
/// In Kafka, -1 means that these settings are not set.
const UNSET_BY_MINUS_ONE: [&str; 3] = ["queued.max.request.bytes", "broker.id", "node.id"];
/// Kafka accepts a wider range for these settings. Weir uses its nearest value and logs a warning.
const CLAMPED: [&str; 15] = [
    "connection.failed.authentication.delay.ms",
    "controller.quorum.election.timeout.ms",
    "controller.quorum.fetch.timeout.ms",
    "group.min.session.timeout.ms",
    "group.share.max.share.sessions",
    "leader.imbalance.check.interval.seconds",
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "max.incremental.fetch.session.cache.slots",
    "metadata.log.max.record.bytes.between.snapshots",
    "num.replica.fetchers",
    "queued.max.request.bytes",
    "replica.fetch.wait.max.ms",
    "replica.high.watermark.checkpoint.interval.ms",
    "socket.request.max.bytes",
];
/// Kafka's default SASL callback handler classes, which a configuration may name without an error.
const BUILT_IN_HANDLERS: [&str; 3] = [
    "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
    "org.apache.kafka.common.security.authenticator.SaslClientCallbackHandler",
];
/// Kafka's own OAuth classes, whose behavior is built in, with the setting that may name them.
const BUILT_IN_OAUTH_CLASSES: [(&str, &str); 9] = [
    ("sasl.server.callback.handler.class", "OAuthBearerValidatorCallbackHandler"),
    ("sasl.server.callback.handler.class", "secured.OAuthBearerValidatorCallbackHandler"),
    ("sasl.login.callback.handler.class", "OAuthBearerLoginCallbackHandler"),
    ("sasl.login.callback.handler.class", "secured.OAuthBearerLoginCallbackHandler"),
    ("sasl.client.callback.handler.class", "internals.OAuthBearerSaslClientCallbackHandler"),
    ("sasl.login.class", "internals.OAuthBearerRefreshingLogin"),
    ("sasl.oauthbearer.jwt.validator.class", "BrokerJwtValidator"),
    ("sasl.oauthbearer.jwt.retriever.class", "ClientCredentialsJwtRetriever"),
    ("sasl.oauthbearer.jwt.retriever.class", "FileJwtRetriever"),
];
const OAUTH_PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";
const OAUTH_CLASS_REMEDY: &str = "Weir validates only signed JWTs, and cannot load Java plug-ins; \
    remove the setting, and set sasl.oauthbearer.jwks.endpoint.url to validate tokens or \
    sasl.oauthbearer.token.endpoint.url to obtain them.";

/// The form in which any output may show the value of a setting, with or without a listener's
/// prefix. It is `None` for a secret setting, and a URL loses its credentials and its query.
#[must_use]
pub fn visible_value(name: &str, value: &str) -> Option<String> {
    let setting = Setting::find(name).or_else(|| of_listener(name));
    match setting.map(|setting| setting.kind) {
        Some(Kind::Secret(_)) => None,
        // A URL may omit its scheme.
        Some(Kind::Text(form)) if form.starts_with("URL") => Some(redacted(value)),
        None if value.contains("://") => Some(redacted(value)),
        _ => Some(value.to_owned()),
    }
}

/// One setting as it was given.
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) value: String,
    /// The start of a message about this entry, such as `server.properties:12: `.
    pub(super) origin: String,
}

/// The validated values that were set, by canonical name.
#[derive(Clone, Default)]
pub(crate) struct Values {
    pub(super) set: BTreeMap<String, String>,
    pub(super) warnings: RefCell<Vec<String>>,
    pub(super) names_zookeeper: bool,
    /// The values that config providers supplied for placeholders. They are redacted from messages.
    provided: Vec<String>,
}

impl Values {
    pub(super) fn read(entries: &[Entry]) -> Result<Self, String> {
        let (mut given, mut positions) = (BTreeMap::new(), BTreeMap::new());
        for (position, entry) in entries.iter().enumerate() {
            given.insert(canonical(&entry.name), entry.value.clone());
            positions.insert(canonical(&entry.name), position);
        }
        let origin = |name: &str| &entries[positions[name]].origin;
        let provided = resolve_placeholders(&mut given)
            .map_err(|error| format!("{}{}: {}", origin(&error.name), error.name, error.reason))?;
        let mut values = Self { provided, ..Self::default() };
        for (name, value) in &given {
            let added = values.add(name, trim(value), origin(name));
            added.map_err(|why| format!("{}{}", origin(name), values.redact(&why)))?;
        }
        for (synonym, name, _) in SYNONYMS {
            let Some(value) = values.set.get(synonym) else { continue };
            let value = convert(synonym, value);
            let value =
                value.map_err(|why| format!("{}{}", origin(synonym), values.redact(&why)))?;
            let is_outranked = *values.set.entry(name.to_owned()).or_insert(value.clone()) != value;
            if is_outranked && positions.get(name).is_some_and(|at| *at < positions[synonym]) {
                values.warn(format!("{synonym} has no effect, because {name} is set."));
            }
        }
        Ok(values)
    }

    fn add(&mut self, name: &str, value: &str, origin: &str) -> Result<(), String> {
        let base = split_listener(name).map_or(name, |(_, base)| base);
        let (setting, kafka) = (Setting::find(base), KAFKA_SETTINGS.get(base));
        self.names_zookeeper |= name == "zookeeper.connect" && !value.is_empty();
        if (setting.is_some() || kafka.is_some())
            && !setting.is_some_and(|setting| matches!(setting.kind, Kind::Secret(_)))
        {
            properties::check_has_no_secret(name, value)?;
        }
        let value = match (setting, kafka) {
            _ if value == "-1" && UNSET_BY_MINUS_ONE.contains(&name) => return Ok(()),
            (Some(setting), _) => {
                setting.read(&self.adjust(setting, &plain_setting(base, value)))?
            }
            (None, Some(kafka)) if kafka.class == Class::Obeyed => {
                if group_settings::is_bound(base) && value.parse::<i32>().is_err() {
                    return Err(format!("{name}={value:?} is not a whole number up to {INT_MAX}"));
                }
                value.to_owned()
            }
            (None, Some(kafka)) => {
                let is_oauth_class = base.starts_with("sasl.")
                    && base.ends_with(".class")
                    && [name, value].iter().any(|text| text.to_lowercase().contains("oauth"));
                let reason = if is_oauth_class { OAUTH_CLASS_REMEDY } else { kafka.reason };
                let class = value.strip_prefix(OAUTH_PACKAGE).unwrap_or_default();
                match kafka.class {
                    _ if BUILT_IN_OAUTH_CLASSES.contains(&(base, class)) => {}
                    _ if kafka.is_default(value) || BUILT_IN_HANDLERS.contains(&value) => {}
                    Class::Refused => return Err(format!("{name} is not supported. {reason}")),
                    Class::Noted => self.warn(format!("{origin}{name} has no effect. {reason}")),
                    Class::Obeyed | Class::Harmless => {}
                }
                return Ok(());
            }
            (None, None) => {
                if !name.starts_with("zookeeper.") {
                    self.warn(format!("{origin}{}", describe_unknown(name, value)));
                }
                return Ok(());
            }
        };
        self.set.insert(name.to_owned(), value);
        Ok(())
    }

    /// Maps a number that only Kafka accepts to the one that Weir uses in its place.
    fn adjust(&self, Setting { name, kind, .. }: &Setting, value: &str) -> String {
        match (value.parse::<i64>(), *kind) {
            (Ok(..0), _) if *name == "log.retention.ms" => "-1".to_owned(),
            (Ok(number @ 0..), Kind::Int(_, low, high) | Kind::Long(_, low, high))
                if CLAMPED.contains(name) && !(low..=high).contains(&number) =>
            {
                let nearest = number.clamp(low, high);
                self.warn(format!(
                    "{name}={number} is out of range, so the broker uses {nearest}."
                ));
                nearest.to_string()
            }
            _ => value.to_owned(),
        }
    }

    pub(super) fn warn(&self, text: String) {
        let (text, mut warnings) = (self.redact(&text), self.warnings.borrow_mut());
        if !warnings.contains(&text) {
            warnings.push(text);
        }
    }

    pub(super) fn redact(&self, message: &str) -> String {
        properties::hide(message, &self.provided)
    }

    /// The settings that were set, with their secrets redacted so that they can be shared.
    pub(super) fn redacted(&self) -> BTreeMap<String, String> {
        let entry = |(name, value): (&String, &String)| {
            let visible = visible_value(name, &self.redact(value)).map(|text| redacted(&text));
            (name.clone(), visible.unwrap_or_else(|| REDACTED.to_owned()))
        };
        self.set.iter().map(entry).collect()
    }

    pub(super) fn text(&self, name: &str) -> &str {
        let default = Setting::find(name).expect("the setting is declared").default;
        self.set.get(name).map_or(default, String::as_str)
    }

    /// The elements of a comma-separated value.
    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        self.text(name).split(',').map(str::trim).filter(|element| !element.is_empty()).collect()
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        self.text(name).parse().expect("the value was validated")
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    /// The value that was set for one listener alone.
    pub(super) fn on_listener(&self, listener: &str, name: &str) -> Option<&String> {
        self.set.get(&format!("{OF_LISTENER}{}.{name}", listener.to_ascii_lowercase()))
    }
}

pub(super) fn canonical(name: &str) -> String {
    let lower = name.to_ascii_lowercase();
    match SETTINGS.iter().find(|setting| setting.alias == Some(name)) {
        Some(setting) => setting.name.to_owned(),
        None if lower.starts_with(OF_LISTENER) => lower,
        None => name.to_owned(),
    }
}

/// Converts the value of an alternative setting name, such as `log.retention.hours`, into the unit
/// of the canonical setting, such as `log.retention.ms`.
fn convert(synonym: &str, value: &str) -> Result<String, String> {
    let (_, name, unit) = SYNONYMS.iter().find(|row| row.0 == synonym).expect("it is a synonym");
    let value = match (unit, value.parse::<i32>()) {
        (1, _) => value.to_owned(),
        (_, Ok(number)) => (i64::from(number) * unit).max(-1).to_string(),
        _ => return Err(format!("{synonym}={value:?} is not a whole number up to {INT_MAX}")),
    };
    let setting = Setting::find(name).expect("the setting is declared");
    setting.read(&value).map_err(|why| format!("{synonym}: {why}"))
}

fn known_names() -> impl Iterator<Item = &'static str> {
    SETTINGS.iter().map(|setting| setting.name).chain(KAFKA_SETTINGS.keys().copied())
}

/// Splits `listener.name.SCOPE.SETTING`. The scope is a listener, or a listener and a mechanism.
pub(super) fn split_listener(name: &str) -> Option<(&str, &str)> {
    let rest = name.strip_prefix(OF_LISTENER)?;
    let mut splits = rest.match_indices('.').map(|(at, _)| (&rest[..at], &rest[at + 1..]));
    splits.find(|(_, base)| known_names().any(|known| known == *base))
}

/// The setting that a name such as `listener.name.external.plain.sasl.jaas.config` refers to.
#[must_use]
pub fn of_listener(name: &str) -> Option<&'static Setting> {
    Setting::find(split_listener(&name.to_ascii_lowercase())?.1)
}

/// Whether Weir or Kafka has a broker setting of this name.
#[must_use]
pub fn is_known(name: &str) -> bool {
    let name = canonical(name);
    known_names().any(|known| known == name)
        || split_listener(&name).is_some()
        || name.starts_with("config.providers.")
}

fn describe_unknown(name: &str, value: &str) -> String {
    if name.starts_with("config.providers.") {
        return format!("{name} is ignored, because no provider in config.providers uses it.");
    }
    match nearest_known(name) {
        Some(known) => format!("The unknown setting {name} is ignored. Did you mean {known}?"),
        None if is_setting_name(name) && !value.is_empty() => {
            format!("The unknown setting {name} is ignored.")
        }
        None => "This entry is not a setting and is ignored. If it continues a value, end the \
                 previous line with a backslash."
            .to_owned(),
    }
}

/// The known setting of which `name` is probably a misspelling.
pub(super) fn nearest_known(name: &str) -> Option<&'static str> {
    let lower = name.to_ascii_lowercase().replace('_', ".");
    let lower = lower.strip_prefix("kafka.").unwrap_or(&lower);
    // A listener's setting is compared without its prefix, whose length is not known.
    let dots = lower.match_indices('.').filter(|_| lower.starts_with("listener"));
    let tails = dots.map(|(at, _)| &lower[at + 1..]).chain([lower]).filter(|tail| tail.len() < 80);
    let nearest = tails
        .flat_map(|tail| known_names().map(move |known| (strsim::levenshtein(tail, known), known)))
        .filter(|(distance, known)| *distance <= 1 + known.len() / 4)
        .min();
    nearest.map(|(_, known)| known)
}
