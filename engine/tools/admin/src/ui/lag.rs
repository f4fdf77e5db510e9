//! Sums up the lag of a group and explains it in one sentence.

use super::snapshot::{Group, Snapshot, rate_of, total};
use client::lag::Total;

/// Consumers commit every 5 s by default, so a healthy group lags by up to about this time.
const KEEPING_UP_SECONDS: f64 = 15.0;
/// A partition with this share of the lag is named, if the group has at least three.
const HOT_SHARE: f64 = 0.8;
/// Rates that differ by less than this factor give no forecast.
const CATCH_UP_FACTOR: f64 = 1.1;

/// The facts about a group from which its progress and the explanation follow.
#[derive(Clone, Debug, Default)]
pub(super) struct Summary {
    pub(super) lag: Total,
    pub(super) lag_seconds: Option<f64>,
    pub(super) rate_in: Option<f64>,
    pub(super) rate_out: Option<f64>,
    pub(super) members: Option<usize>,
    pub(super) partitions: usize,
    pub(super) unassigned: usize,
    /// Unassigned partitions that receive records, but have no committed offset and so no lag.
    unread: usize,
    /// The name and the lag of the partition with the most lag.
    most_lag: Option<(String, i64)>,
    is_rebalancing: bool,
    /// Whether the coordinator returned an error, or the sample is outdated.
    is_doubtful: bool,
    /// A broker omits a group's offsets in a hidden topic without an error.
    hides_topics: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Current,
    KeepingUp,
    Behind,
    Stalled,
    Unknown,
}

impl Progress {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::KeepingUp => "keeping_up",
            Self::Behind => "behind",
            Self::Stalled => "stalled",
            Self::Unknown => "unknown",
        }
    }
}

impl Summary {
    pub(super) fn of(snapshot: &Snapshot, group: &Group) -> Self {
        let positions = || group.partitions.values();
        let logs = || group.partitions.keys().filter_map(|id| snapshot.partition(id));
        let most_lag = group.partitions.iter().max_by_key(|(_, position)| position.lag.records);
        let lag = Total::of(positions().map(|position| position.lag));
        let age = positions().filter_map(|position| position.lag_seconds).reduce(f64::max);
        Self {
            lag,
            lag_seconds: age.filter(|seconds| *seconds > 0.0 || lag.unavailable == 0),
            rate_in: rate_of(logs()),
            rate_out: total(positions().map(|position| position.rate)),
            members: group.members.as_ref().map(Vec::len),
            partitions: group.partitions.len(),
            unassigned: positions().filter(|one| one.consumers.as_deref() == Some(&[])).count(),
            unread: (group.partitions.iter())
                .filter(|(_, one)| !one.lag.is_committed && one.consumers.as_deref() == Some(&[]))
                .filter_map(|(id, _)| snapshot.partition(id)?.rate)
                .filter(|rate| *rate > 0.0)
                .count(),
            most_lag: most_lag.and_then(|((topic, index), one)| {
                Some((format!("{topic}-{index}"), one.lag.records?))
            }),
            is_rebalancing: [
                "PreparingRebalance",
                "CompletingRebalance",
                "Assigning",
                "Reconciling",
            ]
            .contains(&group.state.as_str()),
            is_doubtful: group.error.is_some(),
            hides_topics: snapshot.hides_topics,
        }
    }

    /// The summary of any group in an outdated sample.
    pub(super) fn outdated() -> Self {
        Self { is_doubtful: true, ..Self::default() }
    }

    pub(super) fn progress(&self) -> Progress {
        let is_recent = self.lag_seconds.is_some_and(|seconds| seconds < KEEPING_UP_SECONDS);
        let has_lost_records = self.lag.deleted > Some(0);
        let is_certain = self.lag.is_complete() && !self.is_doubtful && !self.hides_topics;
        let if_certain = |progress| if is_certain { progress } else { Progress::Unknown };
        match self.lag.at_least {
            None => Progress::Unknown,
            Some(_) if self.skips_partitions() => Progress::Behind,
            Some(0) => if_certain(Progress::Current),
            Some(_) if is_recent && !self.is_abandoned() && !has_lost_records => {
                if_certain(Progress::KeepingUp)
            }
            Some(_) if self.rate_out == Some(0.0) => Progress::Stalled,
            Some(_) => Progress::Behind,
        }
    }

    fn skips_partitions(&self) -> bool {
        self.unread > 0 && !self.is_rebalancing && self.members.is_some_and(|count| count > 0)
    }

    /// A consumer that assigns partitions itself commits without being a member.
    fn is_abandoned(&self) -> bool {
        self.members == Some(0) && self.rate_out.is_none_or(|rate| rate == 0.0)
    }

    /// The state of the group, then its rates, then each likely cause.
    pub(super) fn explain(&self, name: &str) -> String {
        let (progress, Total { at_least, deleted, uncommitted, unavailable, .. }) =
            (self.progress(), self.lag);
        let may_have_offsets = unavailable > 0 || self.is_doubtful || self.hides_topics;
        let state = match (progress, self.lag_seconds) {
            (Progress::Unknown, _) if at_least.is_some() || may_have_offsets => {
                "has an unknown lag".to_owned()
            }
            (Progress::Unknown, _) => "has no committed offsets".to_owned(),
            (Progress::Current, _) => "is up to date".to_owned(),
            (Progress::KeepingUp, _) => "is keeping up".to_owned(),
            _ if self.skips_partitions() => "does not read all its partitions".to_owned(),
            (_, Some(seconds)) if seconds >= 1.0 => format!("is {} behind", duration(seconds)),
            _ if at_least == Some(1) => "is 1 record behind".to_owned(),
            _ => format!("is {} records behind", grouped(at_least.unwrap_or(0))),
        };
        let mut details = Vec::new();
        match deleted.unwrap_or(0) {
            0 => {}
            1 => details.push("1 record was deleted before it was read".to_owned()),
            many => details
                .push(format!("{} records were deleted before they were read", grouped(many))),
        }
        match uncommitted.unwrap_or(0) {
            0 => {}
            1 => details.push("1 record is in a partition without a committed offset".to_owned()),
            many => details.push(format!(
                "{} records are in partitions without a committed offset",
                grouped(many)
            )),
        }
        if self.lag.is_ahead {
            details.push("a committed offset is beyond the log end".to_owned());
        }
        if self.hides_topics {
            details.push("the ACLs hide topics that it may consume".to_owned());
        }
        details.extend(self.rate_in.map(|value| format!("{} in", rate(value))));
        details.extend(self.rate_out.map(|value| format!("{} out", rate(value))));
        details.extend(self.membership());
        if unavailable > 0 {
            details.push(self.of_partitions(unavailable, "is unavailable", "are unavailable"));
        }
        if matches!(progress, Progress::Behind | Progress::Stalled) {
            details.extend(self.hot_partition().or_else(|| self.forecast()));
        }
        match details.is_empty() {
            true => format!("{name} {state}"),
            false => format!("{name} {state}: {}", details.join(", ")),
        }
    }

    fn membership(&self) -> Option<String> {
        if self.is_rebalancing {
            return Some("the group is rebalancing".to_owned());
        }
        if self.members == Some(0) {
            return self.is_abandoned().then(|| "the group has no members".to_owned());
        }
        (self.unassigned > 0)
            .then(|| self.of_partitions(self.unassigned, "has no consumer", "have no consumer"))
    }

    fn of_partitions(&self, count: usize, singular: &str, plural: &str) -> String {
        let predicate = if count == 1 { singular } else { plural };
        match self.partitions {
            1 => format!("its partition {predicate}"),
            all => format!("{count} of {all} partitions {predicate}"),
        }
    }

    fn hot_partition(&self) -> Option<String> {
        let (name, lag) = self.most_lag.as_ref()?;
        let share = *lag as f64 / self.lag.at_least? as f64;
        (self.partitions >= 3 && self.lag.unavailable == 0 && share >= HOT_SHARE)
            .then(|| format!("{name} has {:.0}% of the lag", (share * 100.0).floor()))
    }

    /// A partition without a consumer never catches up, whatever the rates of the others are.
    fn forecast(&self) -> Option<String> {
        let (rate_in, rate_out, lag) = (self.rate_in?, self.rate_out?, self.lag.records? as f64);
        let is_covered =
            self.lag.unavailable == 0 && (self.unassigned == 0 || self.members == Some(0));
        (is_covered && rate_out > rate_in * CATCH_UP_FACTOR).then(|| {
            format!("it catches up in about {}", duration((lag / (rate_out - rate_in)).max(1.0)))
        })
    }
}

fn duration(seconds: f64) -> String {
    match seconds {
        ..90.0 => format!("{:.0} s", seconds.round()),
        ..5400.0 => format!("{:.0} min", (seconds / 60.0).round()),
        ..172_800.0 => format!("{:.0} h", (seconds / 3600.0).round()),
        _ => format!("{} days", grouped((seconds / 86_400.0).round() as i64)),
    }
}

fn rate(per_second: f64) -> String {
    match per_second > 0.0 && per_second < 10.0 {
        true => format!("{per_second:.1}/s"),
        false => format!("{}/s", grouped(per_second.round() as i64)),
    }
}

fn grouped(number: i64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(lag: i64) -> Total {
        Total { at_least: Some(lag), records: Some(lag), uncommitted: Some(0), ..Total::default() }
    }

    fn explained(change: impl FnOnce(&mut Summary)) -> (Progress, String) {
        let mut summary = Summary {
            lag: known(360_000),
            lag_seconds: Some(125.0),
            rate_in: Some(12_000.2),
            rate_out: Some(9000.0),
            members: Some(3),
            partitions: 12,
            ..Summary::default()
        };
        change(&mut summary);
        (summary.progress(), summary.explain("billing"))
    }

    #[test]
    fn lag_is_explained_by_rates_and_its_likely_cause() {
        let cause = |change: fn(&mut Summary)| {
            let (progress, sentence) = explained(change);
            assert_eq!(progress, Progress::Behind);
            let start = "billing is 2 min behind: 12,000/s in, 9,000/s out";
            sentence.strip_prefix(start).expect(&sentence).to_owned()
        };
        assert_eq!(cause(|_| ()), "");
        assert_eq!(cause(|s| s.unassigned = 3), ", 3 of 12 partitions have no consumer");
        assert_eq!(cause(|s| s.lag.unavailable = 1), ", 1 of 12 partitions is unavailable");
        let rebalancing = cause(|s| (s.is_rebalancing, s.unassigned) = (true, 12));
        assert_eq!(rebalancing, ", the group is rebalancing");
        let hot = cause(|s| s.most_lag = Some(("orders-3".to_owned(), 359_999)));
        assert_eq!(hot, ", orders-3 has 99% of the lag");
        let partly_known = cause(|s| {
            (s.most_lag, s.lag.unavailable) = (Some(("orders-3".to_owned(), 359_999)), 1);
        });
        assert_eq!(partly_known, ", 1 of 12 partitions is unavailable");
        // The offsets advance, so the consumers assign their partitions themselves.
        assert_eq!(cause(|s| (s.members, s.unassigned) = (Some(0), 12)), "");
    }

    #[test]
    fn only_a_group_that_reads_every_partition_gets_a_forecast() {
        let (_, sentence) = explained(|s| s.rate_out = Some(14_000.0));
        assert!(sentence.ends_with("14,000/s out, it catches up in about 3 min"), "{sentence}");
        let (_, sentence) = explained(|s| (s.rate_out, s.unassigned) = (Some(14_000.0), 1));
        assert!(sentence.ends_with("1 of 12 partitions has no consumer"), "{sentence}");
    }

    #[test]
    fn each_kind_of_progress_has_its_sentence() {
        let check = |change: fn(&mut Summary), progress, sentence: &str| {
            assert_eq!(explained(change), (progress, format!("billing {sentence}")));
        };
        let rates = "12,000/s in, 9,000/s out";
        check(|s| s.lag = known(0), Progress::Current, &format!("is up to date: {rates}"));
        check(
            |s| s.lag_seconds = Some(4.0),
            Progress::KeepingUp,
            &format!("is keeping up: {rates}"),
        );
        check(
            |s| (s.rate_in, s.rate_out, s.members) = (Some(0.25), Some(0.0), Some(0)),
            Progress::Stalled,
            "is 2 min behind: 0.2/s in, 0/s out, the group has no members",
        );
        check(
            |s| (s.lag_seconds, s.rate_in, s.rate_out) = (None, None, None),
            Progress::Behind,
            "is 360,000 records behind",
        );
        check(
            |s| (s.lag, s.unassigned, s.unread) = (known(0), 3, 3),
            Progress::Behind,
            &format!(
                "does not read all its partitions: {rates}, 3 of 12 partitions have no consumer"
            ),
        );
        check(
            |s| (s.lag, s.lag_seconds) = (Total { deleted: Some(990), ..known(990) }, Some(0.0)),
            Progress::Behind,
            &format!(
                "is 990 records behind: 990 records were deleted before they were read, {rates}"
            ),
        );
        check(|s| *s = Summary::default(), Progress::Unknown, "has no committed offsets");
        check(
            |s| s.lag = Total { records: None, unavailable: 2, ..known(0) },
            Progress::Unknown,
            &format!("has an unknown lag: {rates}, 2 of 12 partitions are unavailable"),
        );
    }

    #[test]
    fn group_with_an_unknown_part_is_never_current_or_keeping_up() {
        let gaps: [fn(&mut Summary); 4] = [
            |s| s.lag.uncommitted = Some(500),
            |s| (s.lag.records, s.lag.unavailable) = (None, 1),
            |s| s.is_doubtful = true,
            |s| s.hides_topics = true,
        ];
        for (gap, lag) in gaps.into_iter().flat_map(|gap| [(gap, 0), (gap, 7)]) {
            let (progress, sentence) = explained(|s| {
                (s.lag, s.lag_seconds) = (known(lag), Some(1.0));
                gap(s);
            });
            assert_eq!(progress, Progress::Unknown);
            assert!(sentence.starts_with("billing has an unknown lag"), "{sentence}");
        }
    }

    #[test]
    fn durations_use_one_unit() {
        let shown = [59.6, 90.0, 5400.0, 172_800.0, 1e8].map(duration);
        assert_eq!(shown, ["60 s", "2 min", "2 h", "2 days", "1,157 days"]);
    }
}
