//! The rules for enabling, configuring and disabling tiered storage on a topic (KIP-405, KIP-950).

use crate::effective_config::{EffectiveConfig, SettingValues};
use crate::topic_settings::{COPY_DISABLE, DELETE_ON_DISABLE, THROUGH_BUCKET, TIERED};

/// The broker setting that names the object store.
pub const STORE_URL: &str = "weir.remote.storage.url";
/// Kafka's switch for tiered storage. A node that is only a controller needs no more than this.
pub const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";

/// The total retention, the local retention and the upload lag, by time and by size.
const LIMITS: [[&str; 3]; 2] = [
    ["retention.ms", "local.retention.ms", "remote.copy.lag.ms"],
    ["retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes"],
];

fn has_tiered_storage(on_broker: &SettingValues) -> bool {
    on_broker.get(STORE_URL).is_some_and(|url| !url.is_empty())
        || on_broker.get(SYSTEM_ENABLE).is_some_and(|value| value == "true")
}

fn needs_store(setting: &str) -> String {
    format!(
        "{setting}=true needs an object store; set {STORE_URL} on the brokers, and \
         {SYSTEM_ENABLE}=true on nodes that are only controllers"
    )
}

/// Checks a change of a topic's settings. For a new topic, `before` is empty.
///
/// # Errors
/// The topic cannot be tiered, its limits contradict each other, or remote data would be abandoned.
pub fn check_change(
    before: &SettingValues,
    after: &SettingValues,
    on_broker: &SettingValues,
    is_internal: bool,
) -> Result<(), String> {
    let [before, after] = [before, after].map(|on_topic| EffectiveConfig { on_topic, on_broker });
    if after.flag(THROUGH_BUCKET) && !before.flag(THROUGH_BUCKET) {
        if is_internal {
            return Err(format!(
                "{THROUGH_BUCKET}=true: an internal topic always replicates directly"
            ));
        } else if !has_tiered_storage(on_broker) {
            return Err(needs_store(THROUGH_BUCKET));
        }
    }
    match (before.flag(TIERED), after.flag(TIERED)) {
        (false, false) => Ok(()),
        (true, false) if after.flag(DELETE_ON_DISABLE) => Ok(()),
        (true, false) => Err(format!(
            "the topic is tiered; to delete its remote data, set {TIERED}=false together with \
             {DELETE_ON_DISABLE}=true, or to keep that data and stop uploads, leave {TIERED}=true \
             and set {COPY_DISABLE}=true"
        )),
        (false, true) if is_internal => {
            Err(format!("{TIERED}=true: an internal topic cannot be tiered"))
        }
        (false, true) if !has_tiered_storage(on_broker) => Err(needs_store(TIERED)),
        (false, true) => check_limits(after),
        // A contradiction that a broker default caused must not block other changes, such as
        // throttles.
        (true, true) if check_limits(before) == check_limits(after) => Ok(()),
        (true, true) => check_limits(after),
    }
}

/// Checks the limits that tiered topics inherit from a broker.
///
/// # Errors
/// Tiered storage is enabled, and the limits contradict each other.
pub fn check_defaults(on_broker: &SettingValues) -> Result<(), String> {
    if !has_tiered_storage(on_broker) {
        return Ok(());
    }
    check_limits(EffectiveConfig { on_topic: &SettingValues::new(), on_broker })
}

fn check_limits(config: EffectiveConfig<'_>) -> Result<(), String> {
    for [total_name, local_name, lag_name] in LIMITS {
        let [total, local, lag] = [total_name, local_name, lag_name].map(|one| config.number(one));
        let [total_text, local_text, lag_text] =
            [total_name, local_name, lag_name].map(|one| config.assignment(one));
        if total >= 0 && (local == -1 || local > total) {
            return Err(format!(
                "{local_text} keeps more than {total_text}; lower it, or set it to -2"
            ));
        }
        if config.flag(COPY_DISABLE) && local != -2 && local != total {
            return Err(format!(
                "with {COPY_DISABLE}=true all new records stay local, so {local_text} must be -2 \
                 or equal to {total_text}"
            ));
        }
        let (kept, kept_text) = if local == -2 { (total, total_text) } else { (local, local_text) };
        if kept >= 0 && lag > kept {
            return Err(format!("{lag_text} exceeds {kept_text}; lower it, or set it to -1"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: &str = "weir.remote.storage.url=file:///bucket";
    const ON: &str = "remote.storage.enable=true";

    fn values(text: &str) -> SettingValues {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn change(before: &str, after: &str, on_broker: &str) -> Result<(), String> {
        check_change(&values(before), &values(after), &values(on_broker), false)
    }

    #[test]
    fn enabling_needs_a_store_and_a_topic_that_is_not_internal() {
        assert!(change("", ON, "").unwrap_err().contains(STORE_URL));
        assert!(change("", ON, "weir.remote.storage.url=").is_err());
        assert_eq!(change("", ON, STORE), Ok(()));
        assert_eq!(change("", ON, "remote.log.storage.system.enable=true"), Ok(()));
        assert_eq!(change("", &format!("{ON} cleanup.policy=compact"), STORE), Ok(()));
        assert!(check_change(&values(""), &values(ON), &values(STORE), true).is_err());
        // A promoted shadow has tiered topics and may have no store.
        assert_eq!(change(ON, &format!("{ON} retention.ms=5"), ""), Ok(()));
    }

    #[test]
    fn disabling_needs_consent_to_delete_the_remote_data() {
        for after in ["", "remote.storage.enable=false", "remote.log.copy.disable=true"] {
            assert!(change(ON, after, STORE).unwrap_err().contains(DELETE_ON_DISABLE), "{after}");
            let consent = format!("{after} {DELETE_ON_DISABLE}=true");
            assert_eq!(change(ON, &consent, STORE), Ok(()));
        }
        assert!(change(&format!("{ON} {DELETE_ON_DISABLE}=true"), "", STORE).is_err());
    }

    #[test]
    fn limits_must_agree_only_on_tiered_topics() {
        for (limits, is_valid) in [
            ("retention.ms=10 local.retention.ms=10", true),
            ("retention.ms=10 local.retention.ms=11", false),
            ("local.retention.ms=-1", false),
            ("retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=9", true),
            ("local.retention.bytes=5", true),
            ("retention.bytes=4 local.retention.bytes=5", false),
            ("local.retention.bytes=5 remote.copy.lag.bytes=6", false),
            ("retention.ms=5 remote.copy.lag.ms=6", false),
            ("remote.log.copy.disable=true local.retention.bytes=5", false),
            ("remote.log.copy.disable=true retention.bytes=5 local.retention.bytes=5", true),
        ] {
            assert_eq!(change(ON, &format!("{ON} {limits}"), STORE).is_ok(), is_valid, "{limits}");
            assert_eq!(change("", &format!("{ON} {limits}"), STORE).is_ok(), is_valid, "{limits}");
            assert_eq!(change("", limits, STORE), Ok(()), "{limits}");
        }
    }

    #[test]
    fn a_broker_default_is_named_and_blocks_no_unrelated_change() {
        let defaults = format!("{STORE} log.local.retention.ms=100");
        let short = format!("{ON} retention.ms=50");
        let error = change("", &short, &defaults).unwrap_err();
        assert!(error.starts_with("log.local.retention.ms=100 keeps more than retention.ms=50"));
        assert_eq!(change(&short, &format!("{short} flush.ms=1"), &defaults), Ok(()));
        let contradiction = "log.local.retention.ms=100 log.retention.ms=50";
        assert_eq!(check_defaults(&values(contradiction)), Ok(()));
        assert!(check_defaults(&values(&format!("{STORE} {contradiction}"))).is_err());
    }

    #[test]
    fn local_retention_and_lag_fall_back_as_in_kafka() {
        let rules = |text: &str| {
            let (on_topic, on_broker) = (values(text), values("log.local.retention.bytes=70"));
            let rules = EffectiveConfig { on_topic: &on_topic, on_broker: &on_broker }.tiering();
            let limits = |retention: model::Retention| (retention.age_ms, retention.bytes);
            (limits(rules.local_retention), rules.copy_lag.map(limits))
        };
        let local = (Some(9), Some(70));
        assert_eq!(rules("retention.ms=9"), (local, None));
        assert_eq!(rules("retention.ms=9 cleanup.policy=compact"), (local, None));
        assert_eq!(rules("local.retention.ms=9 remote.copy.lag.ms=-1"), (local, Some(local)));
        // Earlier releases stored -2.
        assert_eq!(rules("local.retention.ms=9 remote.copy.lag.ms=-2"), (local, Some(local)));
        assert_eq!(rules("remote.copy.lag.ms=4").1, Some((Some(4), Some(70))));
        assert_eq!(rules("remote.copy.lag.ms=4 remote.copy.lag.bytes=0").1, None);
        assert_eq!(rules("retention.ms=9 remote.log.copy.disable=true").0, (Some(9), None));
        let unlimited = "retention.ms=-1 local.retention.bytes=-1 remote.copy.lag.ms=-1";
        assert_eq!(rules(unlimited), ((None, None), Some((None, None))));
    }
}
