//! Lists what is wrong in a sample of the cluster, in sentences.

use super::snapshot::Snapshot;
use std::cmp::Reverse;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// Clients still work, with less redundancy or space.
    Warning,
    /// Some requests of clients fail.
    Critical,
}

impl Severity {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

#[derive(Default)]
pub(super) struct PartitionCounts {
    pub(super) total: usize,
    pub(super) offline: usize,
    pub(super) under_replicated: usize,
    pub(super) under_min_isr: usize,
}

impl PartitionCounts {
    pub(super) fn of(snapshot: &Snapshot) -> Self {
        let mut counts = Self::default();
        for topic in snapshot.topics.values() {
            for partition in topic.partitions.values() {
                counts.total += 1;
                counts.offline += usize::from(partition.leader.is_none());
                counts.under_replicated += usize::from(partition.is_under_replicated());
                counts.under_min_isr += usize::from(topic.is_under_min_isr(partition));
            }
        }
        counts
    }
}

/// The problems, with the critical ones first.
pub(super) fn problems(snapshot: &Snapshot) -> Vec<(Severity, String)> {
    use Severity::{Critical, Warning};
    let mut problems = Vec::new();
    if let Some(why) = &snapshot.controller.error {
        let text = format!("No active controller responds, so the metadata may be stale: {why}.");
        problems.push((Critical, text));
    }
    for (id, broker) in &snapshot.brokers {
        if broker.is_fenced {
            problems.push((Warning, format!("Broker {id} is fenced or stopped.")));
        } else if let Some(why) = &broker.error {
            problems.push((Critical, format!("Broker {id} does not respond: {why}.")));
        }
        for directory in &broker.directories {
            let name = format!("The log directory {} of broker {id}", directory.path);
            if !directory.is_online {
                problems.push((Critical, format!("{name} is offline.")));
            } else if directory.is_low_on_space() {
                problems.push((Warning, format!("{name} has less than 15% free space.")));
            }
        }
    }
    let counts = PartitionCounts::of(snapshot);
    for (severity, count, state) in [
        (Critical, counts.offline, "offline, without a leader"),
        (Critical, counts.under_min_isr, "below min.insync.replicas, so acks=all fails"),
        (Warning, counts.under_replicated, "under-replicated"),
    ] {
        match count {
            0 => {}
            1 => problems.push((severity, format!("1 partition is {state}."))),
            _ => problems.push((severity, format!("{count} partitions are {state}."))),
        }
    }
    problems.extend(snapshot.imbalances.iter().map(|text| (Warning, text.clone())));
    problems.extend(snapshot.warnings.iter().map(|warning| (Warning, warning.clone())));
    problems.sort_by_key(|(severity, _)| Reverse(*severity));
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::snapshot::{Broker, Directory, Partition, Topic};

    #[test]
    fn each_fault_is_a_sentence_and_critical_ones_come_first() {
        let mut snapshot = Snapshot::default();
        assert_eq!(problems(&snapshot), []);
        let partition = |leader, isr: &[i32]| Partition {
            leader,
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            ..Partition::default()
        };
        let partitions =
            [partition(Some(1), &[1, 2, 3]), partition(Some(1), &[1]), partition(None, &[2])];
        let partitions = (0..).zip(partitions).collect();
        let topic = Topic { min_isr: Some(2), partitions, ..Topic::default() };
        snapshot.topics.insert("t".to_owned(), topic);
        let (path, total_bytes, free_bytes) = ("/d".to_owned(), Some(100), Some(14));
        let directories = vec![Directory {
            path,
            is_online: true,
            is_cordoned: false,
            bytes: 0,
            total_bytes,
            free_bytes,
        }];
        snapshot.brokers.insert(1, Broker { directories, ..Broker::default() });
        snapshot.brokers.insert(2, Broker { is_fenced: true, ..Broker::default() });
        let texts: Vec<String> = problems(&snapshot).into_iter().map(|(_, text)| text).collect();
        let expected = [
            "1 partition is offline, without a leader.",
            "1 partition is below min.insync.replicas, so acks=all fails.",
            "The log directory /d of broker 1 has less than 15% free space.",
            "Broker 2 is fenced or stopped.",
            "2 partitions are under-replicated.",
        ];
        assert_eq!(texts, expected);
    }
}
