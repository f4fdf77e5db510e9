//! The recent lag and rates of the cluster, each topic and each group, in bounded memory.

use super::lag::Summary;
use super::snapshot::{Snapshot, rate_of, total};
use std::collections::{BTreeMap, VecDeque};

/// One hour at the default interval.
const POINTS_PER_SERIES_MAX: usize = 720;
/// With very many topics and groups, every series gets shorter.
const POINTS_MAX: usize = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Series {
    Cluster,
    Topic(String),
    Group(String),
}

/// The values of one series at one sample. The default is a gap.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Point {
    pub(super) lag: Option<i64>,
    pub(super) rate_in: Option<f64>,
    pub(super) rate_out: Option<f64>,
}

/// Every series ends at the last of `times_ms`, and may start later than the first.
#[derive(Default)]
pub(super) struct History {
    times_ms: VecDeque<i64>,
    series: BTreeMap<Series, VecDeque<Point>>,
}

impl History {
    /// Appends one sample. A series without a point gets a gap, and is dropped once it has only
    /// gaps.
    pub(super) fn push(&mut self, time_ms: i64, mut points: BTreeMap<Series, Point>) {
        self.times_ms.push_back(time_ms);
        for (name, series) in &mut self.series {
            series.push_back(points.remove(name).unwrap_or_default());
        }
        self.series.extend(points.into_iter().map(|(name, point)| (name, [point].into())));
        let length = (POINTS_MAX / self.series.len().max(1)).clamp(2, POINTS_PER_SERIES_MAX);
        self.times_ms.drain(..self.times_ms.len().saturating_sub(length));
        self.series.retain(|_, series| {
            series.drain(..series.len().saturating_sub(length));
            series.shrink_to(length + 1);
            series.iter().any(|point| *point != Point::default())
        });
    }

    /// The last `count` points of a series with their times, oldest first.
    pub(super) fn last(&self, name: &Series, count: usize) -> Vec<(i64, Point)> {
        let points = self.series.get(name).into_iter().flatten().rev().copied();
        let mut last: Vec<_> =
            self.times_ms.iter().rev().copied().zip(points).take(count).collect();
        last.reverse();
        last
    }
}

/// The point of each series in a sample. The cluster's rate leaves out internal topics.
pub(super) fn points(snapshot: &Snapshot) -> BTreeMap<Series, Point> {
    let (mut points, mut is_complete) = (BTreeMap::new(), snapshot.has_all_groups());
    for (name, group) in &snapshot.groups {
        let Summary { lag, rate_in, rate_out, .. } = Summary::of(snapshot, group);
        is_complete &= lag.unavailable == 0 && group.error.is_none();
        points.insert(Series::Group(name.clone()), Point { lag: lag.records, rate_in, rate_out });
    }
    let external = snapshot.topics.values().filter(|topic| !topic.is_internal);
    let cluster = Point {
        lag: total(points.values().map(|point| point.lag)).filter(|_| is_complete),
        rate_in: rate_of(external.flat_map(|topic| topic.partitions.values())),
        rate_out: total(points.values().map(|point| point.rate_out))
            .filter(|_| snapshot.has_all_groups()),
    };
    points.insert(Series::Cluster, cluster);
    for (name, topic) in &snapshot.topics {
        let point = Point { rate_in: topic.rate(), ..Point::default() };
        points.insert(Series::Topic(name.clone()), point);
    }
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(lag: i64) -> Point {
        Point { lag: Some(lag), ..Point::default() }
    }

    #[test]
    fn a_series_keeps_its_times_through_gaps_and_is_dropped_after_its_last_value() {
        let (mut history, group) = (History::default(), Series::Group("g".to_owned()));
        history.push(1, [(Series::Cluster, lag(0))].into());
        history.push(2, [(group.clone(), lag(5))].into());
        history.push(3, BTreeMap::new());
        assert_eq!(history.last(&group, 9), [(2, lag(5)), (3, Point::default())]);
        (4..2000).for_each(|time| history.push(time, [(Series::Cluster, lag(time))].into()));
        assert!(history.last(&group, 9).is_empty());
        assert_eq!(history.last(&Series::Cluster, usize::MAX).len(), POINTS_PER_SERIES_MAX);
        assert_eq!(history.last(&Series::Cluster, 1), [(1999, lag(1999))]);
    }

    #[test]
    fn many_series_shorten_the_history() {
        let mut history = History::default();
        (0..200).for_each(|time| history.push(time, [(Series::Cluster, lag(1))].into()));
        history.push(200, (1..10_000).map(|n| (Series::Topic(n.to_string()), lag(1))).collect());
        assert_eq!(history.last(&Series::Cluster, usize::MAX).len(), POINTS_MAX / 10_000);
    }
}
