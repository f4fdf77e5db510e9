//! Counts the records of every partition over one time window, without reading them.
//!
//! The offsets at a few timestamps give the rate over time. Where the timestamps or the remaining
//! log do not show what a topic receives, its log end offsets are watched for a while instead.

use super::offsets::{ByTopic, OffsetLookup, between, total_between};
use client::offsets::{EARLIEST, LATEST};
use runtime::{clock, timer};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of equal steps in which the window is counted.
const STEPS: i64 = 12;
/// The log end offsets are watched for the first time, and for the second if a topic needs that.
const CHECK_TIME: Duration = Duration::from_secs(2);
pub(super) const WATCH_TIME: Duration = Duration::from_secs(10);
/// A producer's clock may differ by this time, or by a twentieth of the window.
const CLOCK_SLACK_MS: i64 = 5000;

/// What one topic received.
#[derive(Clone, Debug, Default)]
pub(super) struct Activity {
    /// The offsets of each partition at the start and at the end.
    pub(super) from: Vec<i64>,
    pub(super) to: Vec<i64>,
    /// The offsets per second in each step.
    pub(super) rates: Vec<f64>,
    /// A sentence about a rate that does not describe the whole window.
    pub(super) doubt: Option<String>,
}

/// The window in milliseconds since 1970, and the topics whose offsets are known.
pub(super) struct Window {
    pub(super) from_ms: i64,
    pub(super) to_ms: i64,
    pub(super) topics: BTreeMap<String, Activity>,
}

/// The part of a window from its first record to its last, to within 1%. It is the whole window if
/// that is hardly longer. `first` and `ends` are the offsets at its edges.
async fn active_part(
    lookup: &mut OffsetLookup<'_>,
    (from_ms, to_ms): (i64, i64),
    (first, ends): (&ByTopic, &ByTopic),
) -> Result<(i64, i64), String> {
    // The first record lies in the first range of times, and the last record in the second.
    let (mut ranges, length) = ([(from_ms, to_ms); 2], to_ms - from_ms);
    let mut near_edges = vec![from_ms + length / 20, to_ms - length / 20];
    loop {
        let (low, high) =
            ranges.into_iter().max_by_key(|(low, high)| high - low).unwrap_or_default();
        let [(start, start_max), (end_min, end)] = ranges;
        if end_min - start_max >= length * 9 / 10 - 2 || total_between(first, ends) == 0 {
            return Ok((from_ms, to_ms));
        } else if high - low <= ((end - start) / 200).max(1) {
            return Ok((start.min(end - 1000), end));
        }
        let at = near_edges.pop().unwrap_or(low.midpoint(high));
        let offsets = lookup.before(at, ends).await?;
        let is_later = [total_between(first, &offsets) == 0, total_between(&offsets, ends) > 0];
        for ((low, high), is_later) in ranges.iter_mut().zip(is_later) {
            *if is_later { low } else { high } = at.clamp(*low, *high);
        }
    }
}

/// Counts the steps of a window between the offsets `first` and `ends`.
async fn count_steps(
    lookup: &mut OffsetLookup<'_>,
    (from_ms, to_ms): (i64, i64),
    (first, ends): (&ByTopic, &ByTopic),
) -> Result<BTreeMap<String, Activity>, String> {
    let new =
        |from: &Vec<i64>| Activity { from: from.clone(), to: from.clone(), ..Activity::default() };
    let mut topics =
        BTreeMap::from_iter(first.iter().map(|(name, from)| (name.clone(), new(from))));
    let step_s = (to_ms - from_ms) as f64 / 1e3 / STEPS as f64;
    for step in 1..=STEPS {
        let offsets = match step {
            STEPS => ends.clone(),
            _ => lookup.before(from_ms + (to_ms - from_ms) * step / STEPS, ends).await?,
        };
        for (name, topic) in &mut topics {
            let Some(offsets) = offsets.get(name) else { continue };
            topic.rates.push(between(&topic.to, offsets) as f64 / step_s);
            topic.to.iter_mut().zip(offsets).for_each(|(to, offset)| *to = (*to).max(*offset));
        }
    }
    Ok(topics)
}

/// Why the history of a topic does not show what it receives.
#[derive(Clone, Copy, PartialEq)]
enum Gap {
    Timestamps,
    Deleted,
    Started,
}

impl Gap {
    fn cause(self) -> &'static str {
        match self {
            Self::Timestamps => "its timestamps are not the time of writing",
            Self::Deleted => "its log does not reach back to the start of the window",
            Self::Started => "it had no record in the window",
        }
    }
}

impl Window {
    /// Counts the records of the last `length`.
    pub(super) async fn count(
        lookup: &mut OffsetLookup<'_>,
        length: Duration,
    ) -> Result<Self, String> {
        let ends = lookup.at(LATEST).await?;
        let (began, now_ms, length_ms) =
            (clock::now(), clock::unix_ms(), length.as_millis() as i64);
        let slack_ms = CLOCK_SLACK_MS.max(length_ms / 20);
        let starts = lookup.before(EARLIEST, &ends).await?;
        // A record from the future would count all later ones into the window.
        let future = lookup.before(now_ms + slack_ms, &ends).await?;
        let mut timed = ends.clone();
        timed.retain(|name, ends| future.get(name) == Some(ends));
        let mut first = lookup.before(now_ms - length_ms, &timed).await?;

        timer::sleep_until(began + CHECK_TIME).await;
        let later = lookup.at(LATEST).await?;
        let recent = lookup.before(now_ms - slack_ms, &later).await?;
        let gap = |name: &String| {
            let (ends, growth) = (&ends[name], between(&ends[name], &later[name]));
            let is_cut = |from: &Vec<i64>| {
                from.iter().zip(&starts[name]).any(|(from, start)| from == start && *start > 0)
            };
            match first.get(name) {
                None => Some(Gap::Timestamps),
                Some(_) if growth == 0 => None,
                // The window misses the records with old timestamps, and here they exceed 5%.
                Some(_) if 20 * between(ends, &recent[name]) > growth => Some(Gap::Timestamps),
                Some(from) if is_cut(from) => Some(Gap::Deleted),
                Some(from) => (from == ends).then_some(Gap::Started),
            }
        };
        let gaps = Vec::from_iter(recent.keys().filter_map(|name| Some((name, gap(name)?))));

        // Timestamps that are not the time of writing must not decide where the window lies.
        for (name, _) in gaps.iter().filter(|(_, gap)| *gap == Gap::Timestamps) {
            first.remove(*name);
            timed.remove(*name);
        }
        let (from_ms, to_ms) =
            active_part(lookup, (now_ms - length_ms, now_ms), (&first, &timed)).await?;
        let topics = count_steps(lookup, (from_ms, to_ms), (&first, &timed)).await?;
        let mut window = Self { from_ms, to_ms, topics };
        if !gaps.is_empty() {
            timer::sleep_until(began + WATCH_TIME).await;
            let last = lookup.at(LATEST).await?;
            let seconds = clock::now().since(began) as f64 / 1e9;
            for (name, gap) in gaps.into_iter().filter(|(name, _)| last.contains_key(*name)) {
                window.use_growth(name, gap, (&ends[name], &last[name]), seconds);
            }
        }
        window.topics.retain(|name, _| !lookup.failures.contains_key(name));
        Ok(window)
    }

    /// Describes a topic by the growth of its log. A log without its start gives a lower bound, which
    /// stays if it is higher.
    fn use_growth(&mut self, name: &str, gap: Gap, (from, to): (&[i64], &[i64]), seconds: f64) {
        let (rate, topic) =
            (between(from, to) as f64 / seconds, self.topics.entry(name.to_owned()).or_default());
        if gap != Gap::Deleted || rate > 1.1 * topic.rates.iter().sum::<f64>() / STEPS as f64 {
            let doubt = format!("{}, so its rate is that of the last {seconds:.0} s", gap.cause());
            *topic = Activity {
                from: from.to_vec(),
                to: to.to_vec(),
                rates: vec![rate],
                doubt: Some(doubt),
            };
        }
    }
}
