//! One change to a partition and its consequences: reassignment completion, leader election, and
//! the eligible leader replicas (ELR).
//!
//! Every ISR member has all committed records. So does a replica that left while the ISR was below
//! `min.insync.replicas`, because nothing was committed afterwards. Such an eligible replica may
//! lead when the ISR is empty (KIP-966).

use crate::controller::Controller;
use crate::longest_log::Comparison;
use crate::state::{NO_BROKER, NO_LEADER_CHANGE, RECOVERING, listed};
use metadata::features::ELIGIBLE_LEADERS;
use model::{DirectoryId, TopicId};
use std::ops::RangeBounds;
use wire::metadata_records::{
    LOST, MIGRATING, MetadataRecord, PartitionChangeRecord, PartitionRecord, UNASSIGNED,
};

/// The kind of leader election that a partition change performs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Election {
    /// Keep the current leader if possible.
    #[default]
    IfNeeded,
    /// Elect the preferred leader if it is in the ISR.
    Preferred,
    /// Elect any live replica if no ISR member or eligible replica can lead. Records may be lost.
    Unclean,
}

/// The replica assignment that a partition change sets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reassignment {
    pub(crate) replicas: Vec<i32>,
    /// The members of `replicas` that are being added.
    pub(crate) adding: Vec<i32>,
    /// The members of `replicas` that are removed when the reassignment completes.
    pub(crate) removing: Vec<i32>,
}

/// A requested change to a partition, from which the new leader and ELR are derived.
#[derive(Clone, Debug, Default)]
pub(crate) struct Change {
    pub(crate) in_sync: Option<Vec<i32>>,
    pub(crate) reassignment: Option<Reassignment>,
    /// A broker whose replica may have lost records. It leaves both the ISR and the ELR.
    pub(crate) lost_on: Option<i32>,
    /// Whether `lost_on` can have lost only its last write, and so joins the last known ELR.
    pub(crate) is_unsure: bool,
    pub(crate) election: Election,
    /// Whether the leader reports that it has recovered, as it must after an unclean election.
    pub(crate) is_recovered: bool,
    pub(crate) directories: Option<Vec<DirectoryId>>,
}

impl Change {
    /// A change that removes a broker from the ISR.
    pub(crate) fn without(partition: &PartitionRecord, broker: i32) -> Self {
        let in_sync = partition.isr.iter().copied().filter(|id| *id != broker).collect();
        Self { in_sync: Some(in_sync), ..Self::default() }
    }
}

impl Controller {
    /// Applies the change that `change` returns for each partition, if any.
    pub(crate) fn change_partitions(
        &mut self,
        change: impl Fn(&Self, &PartitionRecord) -> Option<Change>,
    ) {
        self.change_partitions_of(.., change);
    }

    /// Like `change_partitions`, for a range of topic ids.
    pub(crate) fn change_partitions_of(
        &mut self,
        topics: impl RangeBounds<TopicId>,
        change: impl Fn(&Self, &PartitionRecord) -> Option<Change>,
    ) {
        let all = self.state.topics.range(topics).flat_map(|(_, topic)| topic.partitions.values());
        let changed = all.filter_map(|one| self.change_record(one, change(self, one)?));
        let records: Vec<_> = changed.collect();
        self.write(records);
    }

    /// Computes the record for a change, including the resulting ELR and leader. Returns `None` if
    /// nothing changes.
    pub(crate) fn change_record(
        &self,
        before: &PartitionRecord,
        change: Change,
    ) -> Option<MetadataRecord> {
        let mut after = before.clone();
        if let Some(Reassignment { replicas, adding, removing }) = change.reassignment {
            (after.replicas, after.adding_replicas, after.removing_replicas) =
                (replicas, adding, removing);
        }
        if let Some(in_sync) = change.in_sync {
            after.isr = in_sync;
        }
        after.isr.retain(|id| change.lost_on != Some(*id) && after.replicas.contains(id));
        if change.is_recovered {
            after.leader_recovery_state = 0;
        }
        let topic = &self.state.topics[&before.topic_id].name;
        let in_sync_min = self.in_sync_min(topic);
        complete_reassignment(&mut after, in_sync_min);
        if self.state.features.get(ELIGIBLE_LEADERS).copied().unwrap_or(0) > 0 {
            update_elr(before, &mut after, change.lost_on, change.is_unsure);
        } else if after.isr.is_empty() {
            // Without ELR the ISR never becomes empty, because its last members have all committed
            // records.
            after.isr.clone_from(&before.isr);
        }
        after.directories = match change.directories {
            Some(directories) => directories,
            None if after.replicas == before.replicas => before.directories.clone(),
            None => self.directories_of(before, &after.replicas),
        };
        let is_unclean = change.election == Election::Unclean || self.is_unclean_allowed(topic);
        self.elect(&mut after, change.election, is_unclean);
        // The ISR is large enough to commit new records, which the eligible replicas will lack.
        if after.isr.len() >= in_sync_min.min(after.replicas.len()) {
            (after.eligible_leader_replicas, after.last_known_elr) = (None, None);
        }
        difference(before, &after)
    }

    /// Elects the leader. The order is: the ISR, starting with the preferred leader if requested
    /// and then the current leader; the longest log after a crash; the ELR; the last known leader;
    /// and any live replica if unclean elections are allowed.
    fn elect(&self, after: &mut PartitionRecord, election: Election, is_unclean: bool) {
        let lives = |id: &i32| self.may_lead(after, *id);
        let is_in_sync = |id: &i32| after.isr.contains(id) && lives(id);
        let preferred = after.replicas.first().copied();
        let preferred = preferred.filter(|_| election == Election::Preferred);
        let stays = Some(after.leader);
        let mut in_order = preferred.into_iter().chain(stays).chain(after.replicas.iter().copied());
        if let Some(leader) = in_order.find(is_in_sync) {
            after.leader = leader;
            return;
        }
        let eligible = listed(&after.eligible_leader_replicas);
        let last = listed(&after.last_known_elr);
        // Use the ELR only if the ISR is empty, or all its members are active but none has its
        // replica in a registered directory.
        let next = match after.isr.iter().all(|id| self.is_active(*id)) {
            true => after.replicas.iter().copied().find(|id| eligible.contains(id) && lives(id)),
            false => None,
        };
        // No replica is known to have all committed records. The last leader is likely to have the
        // most.
        let is_lost = after.isr.is_empty() && eligible.is_empty();
        let any = || {
            last.iter()
                .copied()
                .find(|id| is_lost && lives(id))
                .or_else(|| after.replicas.iter().copied().find(|id| is_unclean && lives(id)))
        };
        let (leader, is_recovering) = match (self.compare_logs(after, is_unclean), next) {
            (Comparison::Wait, _) => (None, false),
            (Comparison::Elect(leader, may_lack), _) => (Some(leader), may_lack),
            (_, Some(leader)) => (Some(leader), false),
            _ if election == Election::Unclean => (any().or_else(|| self.on_new_disk(after)), true),
            // No other log can have what a sole replica has lost of its last write.
            _ => (any(), !matches!(after.replicas[..], [sole] if self.is_unsure(after, sole))),
        };
        let Some(leader) = leader else {
            after.leader = NO_BROKER;
            return;
        };
        if !self.holds(after, leader) {
            let place = after.replicas.iter().position(|id| *id == leader);
            after.directories[place.expect("a replica leads")] = MIGRATING;
        }
        after.leader = leader;
        after.isr = vec![leader];
        if is_recovering {
            after.leader_recovery_state = RECOVERING;
            after.eligible_leader_replicas = None;
        } else if let Some(eligible) = &mut after.eligible_leader_replicas {
            eligible.retain(|id| *id != leader);
        }
        after.last_known_elr = None;
    }

    /// Finds a replica whose broker is active but no longer has the replica's directory, so it
    /// would lead with an empty log. Only an operator can know that the old disk will not return. A
    /// broker that reports a failed directory does not qualify, because it does not recreate the
    /// replica.
    fn on_new_disk(&self, partition: &PartitionRecord) -> Option<i32> {
        let is_well = |id: &i32| {
            self.is_active(*id) && self.sessions.get(id).is_some_and(|one| one.has_all_disks)
        };
        let mut all = partition.replicas.iter().zip(&partition.directories);
        all.find(|(id, directory)| is_well(id) && **directory != LOST).map(|(id, _)| *id)
    }

    /// Whether a broker is active and holds its replica of the partition.
    pub(crate) fn may_lead(&self, partition: &PartitionRecord, id: i32) -> bool {
        self.is_active(id) && self.holds(partition, id)
    }

    /// Whether a broker has a replica of the partition that is not in a lost directory.
    pub(crate) fn holds(&self, partition: &PartitionRecord, id: i32) -> bool {
        let Some(broker) = self.state.brokers.get(&id) else { return false };
        let place = partition.replicas.iter().position(|replica| *replica == id);
        let directory = place.and_then(|place| partition.directories.get(place));
        let is_there = directory.is_none_or(|one| *one < LOST || broker.log_dirs.contains(one));
        place.is_some() && is_there
    }

    /// The log directory of each replica: the known one, the broker's only one, or `UNASSIGNED`.
    pub(crate) fn directories_of(
        &self,
        known: &PartitionRecord,
        replicas: &[i32],
    ) -> Vec<DirectoryId> {
        let of = |id: &i32| {
            let place = known.replicas.iter().position(|replica| replica == id);
            let known = place.and_then(|place| known.directories.get(place)).copied();
            known.unwrap_or_else(|| match self.state.brokers.get(id).map(|one| &one.log_dirs[..]) {
                Some([only]) => *only,
                _ => UNASSIGNED,
            })
        };
        replicas.iter().map(of).collect()
    }
}

/// Completes a reassignment once all adding replicas are in the ISR, unless the remaining ISR would
/// be below its minimum size.
fn complete_reassignment(after: &mut PartitionRecord, in_sync_min: usize) {
    if after.adding_replicas.is_empty() && after.removing_replicas.is_empty() {
        return;
    }
    let stays = |id: &i32| !after.removing_replicas.contains(id);
    let replicas: Vec<i32> = after.replicas.iter().copied().filter(stays).collect();
    let in_sync: Vec<i32> = after.isr.iter().copied().filter(stays).collect();
    let has_come = after.adding_replicas.iter().all(|id| in_sync.contains(id));
    if has_come && in_sync.len() >= in_sync_min.min(replicas.len()).max(1) {
        (after.replicas, after.isr) = (replicas, in_sync);
        (after.adding_replicas, after.removing_replicas) = (Vec::new(), Vec::new());
    }
}

/// Updates the ELR: previous ISR and ELR members that are outside the new ISR and have not lost
/// data. The last known ELR has the last leader once the ISR is empty, and then the unsure replicas.
fn update_elr(
    before: &PartitionRecord,
    after: &mut PartitionRecord,
    lost_on: Option<i32>,
    is_unsure: bool,
) {
    let had =
        |id: &i32| before.isr.contains(id) || listed(&before.eligible_leader_replicas).contains(id);
    let is_eligible = |id: &i32| had(id) && !after.isr.contains(id) && lost_on != Some(*id);
    let eligible: Vec<i32> = after.replicas.iter().copied().filter(is_eligible).collect();
    after.eligible_leader_replicas = (!eligible.is_empty()).then_some(eligible);
    let known = listed(&before.last_known_elr);
    let leader = before.isr.iter().find(|id| **id == before.leader).or(before.isr.first());
    let leader = leader.or(known.first()).copied().filter(|_| after.isr.is_empty());
    let is_listed = |id: &i32| match lost_on == Some(*id) {
        true => is_unsure && (had(id) || known.contains(id)),
        false => known.contains(id) && !after.isr.contains(id),
    };
    let unsure = after.replicas.iter().copied().filter(|id| Some(*id) != leader && is_listed(id));
    after.last_known_elr = Some(leader.into_iter().chain(unsure).collect());
}

/// The record that changes `before` into `after`, or `None` if they are equal.
fn difference(before: &PartitionRecord, after: &PartitionRecord) -> Option<MetadataRecord> {
    let list = |before: &Vec<i32>, after: &Vec<i32>| (before != after).then(|| after.clone());
    let tagged = |before: &Option<Vec<i32>>, after: &Option<Vec<i32>>| {
        (listed(before) != listed(after)).then(|| listed(after).to_vec())
    };
    // Removing a replica bumps the leader epoch, which fences its fetches (KIP-320).
    let is_gone = before.replicas.iter().any(|id| !after.replicas.contains(id));
    let bumps_leader_epoch = before.leader != after.leader || is_gone;
    let state = after.leader_recovery_state;
    let record = PartitionChangeRecord {
        partition_id: before.partition_id,
        topic_id: before.topic_id,
        isr: list(&before.isr, &after.isr),
        leader: if bumps_leader_epoch { after.leader } else { NO_LEADER_CHANGE },
        replicas: list(&before.replicas, &after.replicas),
        removing_replicas: list(&before.removing_replicas, &after.removing_replicas),
        adding_replicas: list(&before.adding_replicas, &after.adding_replicas),
        leader_recovery_state: if state == before.leader_recovery_state { -1 } else { state },
        eligible_leader_replicas: tagged(
            &before.eligible_leader_replicas,
            &after.eligible_leader_replicas,
        ),
        last_known_elr: tagged(&before.last_known_elr, &after.last_known_elr),
        directories: (before.directories != after.directories).then(|| after.directories.clone()),
    };
    let nothing = PartitionChangeRecord {
        partition_id: before.partition_id,
        topic_id: before.topic_id,
        ..Default::default()
    };
    (record != nothing).then_some(MetadataRecord::PartitionChangeRecord(record))
}
