//! Explains the parts of a `weir config set` or `unset` that a cluster accepts without any effect.

use crate::nearest_name::nearest;
use model::text::redacted;
use wire::messages::DescribeConfigsEntry;

/// Weir starts the documentation of a setting that it ignores with these words.
const NO_EFFECT: &str = "Has no effect";
/// Apache Kafka applies these broker configs, but describes them only while they are set.
const UNLISTED: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// Why a change has no effect.
pub(super) enum Effect {
    /// The change probably misses the setting that the operator means.
    Missed(String),
    /// The resource behaves as it would in Apache Kafka.
    Harmless(String),
}

/// The names of a resource's settings before a change.
pub(super) struct SettingNames {
    /// The overrides of the resource itself, which `unset` can remove.
    own: Vec<String>,
    /// The settings that exist for this type of resource. It is empty if they are unknown.
    known: Vec<String>,
    /// The settings that the broker accepts only for compatibility with Kafka.
    ignored: Vec<String>,
    /// The cluster-wide defaults that the described broker overrides.
    pub(super) overridden: Vec<String>,
    /// The names of the broker's listeners in lower case. It is empty if they are unknown.
    listeners: Vec<String>,
}

impl SettingNames {
    /// `own_source` is the config source of the overrides in `entries`, and `defined` describes all
    /// settings with their documentation.
    pub(super) fn new(
        entries: &[DescribeConfigsEntry],
        own_source: i8,
        defined: &[DescribeConfigsEntry],
    ) -> Self {
        let own = entries.iter().filter(|entry| entry.config_source == own_source);
        let name = |entry: &DescribeConfigsEntry| entry.name.clone();
        let known = defined.iter().map(name).collect();
        let is_ignored = |entry: &&DescribeConfigsEntry| {
            entry.documentation.as_ref().is_some_and(|text| text.starts_with(NO_EFFECT))
        };
        let ignored = defined.iter().filter(is_ignored).map(name).collect();
        let listeners = defined.iter().find(|entry| entry.name == "listeners");
        let listeners = listeners.and_then(|entry| entry.value.as_deref()).unwrap_or_default();
        let listeners = listeners.split_terminator(',').map(|listener| {
            listener.split_once("://").map_or("plaintext", |(name, _)| name.trim()).to_lowercase()
        });
        let (own, listeners) = (own.map(name).collect(), listeners.collect());
        Self { own, known, ignored, overridden: Vec::new(), listeners }
    }

    fn is_unknown(&self, name: &str) -> bool {
        // A prefix such as `listener.name.internal.` limits a setting to one listener.
        let matches = |known: &String| {
            name == known || name.starts_with("listener.name.") && name.ends_with(known.as_str())
        };
        !(self.known.is_empty() || self.known.iter().any(matches) || UNLISTED.contains(&name))
    }

    fn suggestion(&self, name: &str) -> String {
        let found = nearest(
            name,
            self.own.iter().chain(&self.known).map(String::as_str).filter(|one| *one != name),
        );
        match found {
            Some(found) => format!("did you mean {found}?"),
            None => "see `weir config describe --all`".to_owned(),
        }
    }

    /// Why removing this setting changes nothing, if that is so.
    pub(super) fn on_unset(&self, name: &str) -> Option<Effect> {
        if self.own.iter().any(|own| own == name) {
            return None;
        }
        Some(match self.is_unknown(name) {
            true => Effect::Missed(format!(
                "the setting {} is unknown; {}",
                redacted(name),
                self.suggestion(name)
            )),
            false => Effect::Harmless(format!(
                "{name} has no override to remove; `weir config describe --all` shows the source \
                 of its value"
            )),
        })
    }

    /// Why storing this setting may have no effect, if that is so. A request that `sets_listeners`
    /// may add the listener that a name selects.
    pub(super) fn on_set(&self, name: &str, sets_listeners: bool) -> Option<Effect> {
        if self.ignored.iter().any(|ignored| ignored == name) {
            return Some(Effect::Harmless(format!(
                "{name} has no effect; `weir config describe --all --documentation` says why"
            )));
        }
        if self.overridden.iter().any(|overridden| overridden == name) {
            return Some(Effect::Harmless(format!(
                "at least one broker overrides {name} and keeps its own value; see `weir config \
                 describe broker ID`"
            )));
        }
        if let Some(rest) = name.to_lowercase().strip_prefix("listener.name.")
            && !sets_listeners
            && !self.listeners.is_empty()
            && !self.listeners.iter().any(|listener| rest.starts_with(&format!("{listener}.")))
        {
            let listener = rest.split('.').next().unwrap_or_default();
            let listeners = self.listeners.join(", ");
            return Some(Effect::Missed(format!(
                "the broker has no listener {listener}, so {name} has no effect on it; its \
                 listeners are {listeners}"
            )));
        }
        // Weir refuses an unknown name, but Apache Kafka stores it for a broker.
        self.is_unknown(name).then(|| {
            let suggestion = self.suggestion(name);
            Effect::Missed(format!(
                "the broker lists no setting {name}, so it may have no effect; {suggestion}"
            ))
        })
    }
}
