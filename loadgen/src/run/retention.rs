//! Decides whether a topic's settings explain that records of a run are gone.
//!
//! Each answer is an `Option<bool>`, and `None` means that loadgen cannot know. Such an answer
//! neither excuses a missing record nor proves its loss.

use std::collections::BTreeMap;

/// The settings by which a topic removes records. One that the cluster did not return is `None`.
pub(super) struct Retention {
    compacts: Option<bool>,
    ms: Option<i64>,
    bytes: Option<i64>,
}

impl Retention {
    pub(super) fn of(settings: &BTreeMap<String, String>) -> Self {
        let number = |name| settings.get(name)?.parse().ok();
        let policy = settings.get("cleanup.policy").filter(|policy| !policy.is_empty());
        Self {
            compacts: policy.map(|policy| policy.contains("compact")),
            ms: number("retention.ms"),
            bytes: number("retention.bytes"),
        }
    }

    pub(super) fn may_compact(&self) -> Option<bool> {
        self.compacts
    }

    /// Whether retention may have deleted a record of this age from a partition to which the run
    /// wrote this number of bytes. Both are doubled, because the broker has another clock and may
    /// store the batches with another codec.
    pub(super) fn may_delete(&self, age_ns: u64, written_bytes: u64) -> Option<bool> {
        let reaches = |limit: i64, value: u64| u64::try_from(limit).is_ok_and(|it| it <= 2 * value);
        let by_time = self.ms.map(|ms| reaches(ms, age_ns / 1_000_000));
        // Only other producers can have filled a partition that the run did not fill.
        let by_size = (self.bytes)
            .and_then(|bytes| (bytes < 0 || reaches(bytes, written_bytes)).then_some(bytes >= 0));
        match [by_time, by_size] {
            [Some(true), _] | [_, Some(true)] => Some(true),
            [Some(false), Some(false)] => Some(false),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_setting_explains_or_rules_out_a_removal() {
        let after_a_minute_and_a_megabyte = |policy: &str, bytes: &str, ms: &str| {
            let all =
                [("cleanup.policy", policy), ("retention.bytes", bytes), ("retention.ms", ms)];
            let returned = all.into_iter().filter(|(_, value)| !value.is_empty());
            let topic =
                Retention::of(&returned.map(|(name, value)| (name.into(), value.into())).collect());
            (topic.may_compact(), topic.may_delete(60_000_000_000, 1_000_000))
        };
        for (settings, expected) in [
            (["delete", "-1", "604800000"], (Some(false), Some(false))),
            (["delete", "-1", "-1"], (Some(false), Some(false))),
            (["delete", "", "30000"], (Some(false), Some(true))),
            (["compact,delete", "1000", "-1"], (Some(true), Some(true))),
            (["delete", "1000000000", "-1"], (Some(false), None)),
            (["delete", "", "-1"], (Some(false), None)),
            (["", "", ""], (None, None)),
        ] {
            let [policy, bytes, ms] = settings;
            assert_eq!(after_a_minute_and_a_megabyte(policy, bytes, ms), expected, "{settings:?}");
        }
    }
}
