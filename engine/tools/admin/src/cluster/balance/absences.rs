//! Decides when a fenced broker counts as gone, so that the watcher replaces its replicas.

use super::shortfalls::some_of;
use crate::units::display_seconds;
use runtime::clock::Nanos;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::messages::DescribeClusterBroker;

/// For how long the watcher has seen each broker with replicas fenced. A restart of the watcher
/// forgets this, which can only delay a replacement.
pub(super) struct Absences {
    /// A longer gap between two observations counts only as this, because the broker may have been
    /// back meanwhile.
    gap_max: Duration,
    replace_after: Duration,
    observed_at: Option<Nanos>,
    durations: BTreeMap<i32, Duration>,
}

impl Absences {
    pub(super) fn new(interval: Duration, replace_after: Duration) -> Self {
        let gap_max = 2 * interval + Duration::from_secs(10);
        Self { gap_max, replace_after, observed_at: None, durations: BTreeMap::new() }
    }

    pub(super) fn record(&mut self, now: Nanos, missing: &BTreeSet<i32>) {
        let gap = self.observed_at.replace(now).map_or(0, |then| now.since(then));
        let gap = Duration::from_nanos(gap).min(self.gap_max);
        let longer =
            |id: &i32| (*id, self.durations.get(id).map_or(Duration::ZERO, |so_far| *so_far + gap));
        self.durations = missing.iter().map(longer).collect();
    }

    /// The brokers that are gone, and a sentence for each other fenced one.
    pub(super) fn judge(&self, brokers: &[DescribeClusterBroker]) -> (BTreeSet<i32>, Vec<String>) {
        let (mut gone, mut notes) = (BTreeSet::new(), BTreeSet::new());
        for (id, duration) in &self.durations {
            let rack =
                brokers.iter().find(|one| one.broker_id == *id).and_then(|one| one.rack.as_ref());
            let mates: Vec<_> =
                brokers.iter().filter(|one| rack.is_some() && one.rack.as_ref() == rack).collect();
            let missing: Vec<i32> = mates
                .iter()
                .map(|one| one.broker_id)
                .filter(|id| self.durations.contains_key(id))
                .collect();
            // The outage of a zone ends, and copying a whole rack could fill the others.
            if let Some(rack) =
                rack.filter(|_| missing.len() > 1 && mates.iter().all(|one| one.is_fenced))
            {
                notes.insert(format!(
                    "all brokers of rack {rack} ({}) are fenced, and the watcher never replaces a whole rack; if it is lost, run `weir cluster balance --without ID,ID --execute`",
                    some_of(missing.iter())
                ));
            } else if *duration >= self.replace_after {
                gone.insert(*id);
            } else {
                let after = display_seconds(self.replace_after.as_secs());
                notes.insert(format!("broker {id} is fenced; the watcher replaces its replicas if that lasts for {after}"));
            }
        }
        (gone, notes.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The brokers that are gone after these observations, which are given in seconds. Brokers 1
    /// and 2 are in one rack, and 3 is alone in another.
    fn gone_after(observations: &[(u64, &[i32])]) -> Vec<i32> {
        let mut absences = Absences::new(Duration::from_secs(10), Duration::from_secs(60));
        for (at, missing) in observations {
            absences.record(Nanos(at * 1_000_000_000), &missing.iter().copied().collect());
        }
        let broker = |broker_id: i32| DescribeClusterBroker {
            broker_id,
            rack: Some((broker_id / 3).to_string()),
            is_fenced: absences.durations.contains_key(&broker_id),
            ..Default::default()
        };
        absences.judge(&[1, 2, 3].map(broker)).0.into_iter().collect()
    }

    #[test]
    fn broker_is_gone_only_after_an_observed_unbroken_absence_outside_a_rack_outage() {
        let throughout = |missing| gone_after(&[(0, missing), (30, missing), (60, missing)]);
        assert_eq!(throughout(&[1, 3]), [1, 3]);
        assert!(throughout(&[1, 2]).is_empty(), "a whole rack");
        assert!(
            gone_after(&[(0, &[1]), (30, &[]), (40, &[1]), (70, &[1])]).is_empty(),
            "it was back"
        );
        assert!(gone_after(&[(0, &[1]), (5000, &[1])]).is_empty(), "the watcher saw nothing");
    }
}
