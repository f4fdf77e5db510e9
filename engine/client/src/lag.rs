//! The only evaluation of consumer lag, for the commands, the console and the broker's metrics.
//!
//! A group's partitions are all those of each topic in which it has an offset or a member. The
//! records of a partition without a committed offset are no lag, because a consumer may start at the
//! latest offset or assign itself other partitions. They leave the group's progress unknown.

/// The offsets of a group and of the log in one partition. A value that was not reported is `None`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offsets {
    /// The committed offset, or the start offset of a share group. A negative one counts as none.
    pub committed: Option<i64>,
    /// The log start offset.
    pub start: Option<i64>,
    /// The high watermark.
    pub end: Option<i64>,
    /// The lag that a broker reports for a share group, which omits acknowledged records.
    pub reported_lag: Option<i64>,
}

/// The lag of a group in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Whether the group has a committed offset.
    pub is_committed: bool,
    /// Kafka's lag: the offsets from the committed offset to the end. It needs both.
    pub records: Option<i64>,
    /// The part of the lag below the log start offset, which the group can never read.
    pub deleted: Option<i64>,
    /// The offsets in the log if the group has no committed offset, and otherwise 0.
    pub uncommitted: Option<i64>,
    /// Whether the committed offset is beyond the end, so that a consumer will reset it.
    pub is_ahead: bool,
}

impl Lag {
    /// Evaluates one partition.
    #[must_use]
    pub fn of(Offsets { committed, start, end, reported_lag }: Offsets) -> Self {
        let between = |from: Option<i64>, to: Option<i64>| Some(to?.saturating_sub(from?).max(0));
        match committed.filter(|offset| *offset >= 0) {
            None => Self { uncommitted: between(start, end), ..Self::default() },
            Some(_) => Self {
                is_committed: true,
                records: reported_lag.or(between(committed, end)),
                deleted: between(committed, start),
                uncommitted: Some(0),
                is_ahead: end.is_some() && committed > end,
            },
        }
    }

    /// Whether the partition's leader has not reported the offsets that the evaluation needs.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        if self.is_committed { self.records.is_none() } else { self.uncommitted.is_none() }
    }
}

/// The lag of a group in several partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// The sum of the lags that are known.
    pub at_least: Option<i64>,
    /// The sum of the lags. It is unknown if one of them is, because a partial sum would look like
    /// progress.
    pub records: Option<i64>,
    /// The known part of the lag that was deleted.
    pub deleted: Option<i64>,
    /// The records in the partitions without a committed offset, unless one of those is unavailable.
    pub uncommitted: Option<i64>,
    /// The number of unavailable partitions.
    pub unavailable: usize,
    /// Whether a committed offset is beyond the end of its partition.
    pub is_ahead: bool,
}

impl Total {
    /// Sums up the partitions.
    pub fn of(lags: impl Iterator<Item = Lag> + Clone) -> Self {
        let sum = |field: fn(Lag) -> Option<i64>| {
            lags.clone().filter_map(field).reduce(i64::saturating_add)
        };
        let unavailable = lags.clone().filter(Lag::is_unavailable);
        let at_least = sum(|lag| lag.records);
        Self {
            at_least,
            records: at_least.filter(|_| unavailable.clone().all(|lag| !lag.is_committed)),
            deleted: sum(|lag| lag.deleted),
            uncommitted: sum(|lag| lag.uncommitted)
                .filter(|_| unavailable.clone().all(|lag| lag.is_committed)),
            unavailable: unavailable.count(),
            is_ahead: lags.clone().any(|lag| lag.is_ahead),
        }
    }

    /// Whether `records` covers every record that the group may have left to read.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.records.is_some() && self.uncommitted == Some(0) && !self.is_ahead
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_is_complete_unless_a_partition_is_unavailable_ahead_or_has_records_without_a_commit() {
        let lag =
            |committed, start, end| Lag::of(Offsets { committed, start, end, reported_lag: None });
        for (other, expected) in [
            (lag(Some(1), Some(3), Some(3)), (Some(7), Some(0), true)),
            (lag(Some(9), None, Some(3)), (Some(5), Some(0), false)),
            (lag(None, Some(3), Some(3)), (Some(5), Some(0), true)),
            (lag(None, Some(3), Some(10)), (Some(5), Some(7), false)),
            (lag(Some(-1), Some(3), Some(10)), (Some(5), Some(7), false)),
            (lag(None, None, None), (Some(5), None, false)),
            (lag(Some(1), Some(0), None), (None, Some(0), false)),
        ] {
            let total = Total::of([lag(Some(0), Some(0), Some(5)), other].into_iter());
            assert_eq!(
                (total.records, total.uncommitted, total.is_complete()),
                expected,
                "{other:?}"
            );
        }
    }
}
