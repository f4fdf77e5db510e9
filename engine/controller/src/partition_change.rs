//! One change to a partition and its consequences: reassignment completion, leader election, and
//! the eligible leader replicas (ELR).
//!
//! Every ISR member has all committed records. So does a replica that left while the ISR was below
//! `min.insync.replicas`, because nothing was committed afterwards. Such an eligible replica may
//! lead when the ISR is empty (KIP-966).

use crate::controller::Controller;
use crate::state::{AS_BEFORE, NOBODY, RECOVERING};
use metadata::features::ELIGIBLE_LEADERS;
use model::TopicId;
use std::ops::RangeBounds;
use wire::metadata_records::{
    LOST, MIGRATING, MetadataRecord, PartitionChangeRecord, PartitionRecord, UNASSIGNED,
};

/// The kind of leader election that a partition change performs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Election {
    /// Who does, as long as that is possible.
    #[default]
    IfNeeded,
    /// The first replica, if it is in sync.
    Preferred,
    /// Anybody who lives, if nobody is in sync: records may be lost.
    Unclean,
}

/// The replica assignment that a partition change sets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Move {
    pub(crate) replicas: Vec<i32>,
    /// Of these: those that do not have it yet.
    pub(crate) adding: Vec<i32>,
    /// Of these: those that go when the others have it.
    pub(crate) removing: Vec<i32>,
}

/// A requested change to a partition, from which the new leader and ELR are derived.
#[derive(Clone, Debug, Default)]
pub(crate) struct Change {
    pub(crate) in_sync: Option<Vec<i32>>,
    pub(crate) moves: Option<Move>,
    /// What this broker had may be gone.
    pub(crate) lost_on: Option<i32>,
    pub(crate) election: Election,
    /// The leader has begun anew.
    pub(crate) is_recovered: bool,
    pub(crate) directories: Option<Vec<TopicId>>,
}

impl Change {
    /// A broker is not in sync any more.
    pub(crate) fn without(partition: &PartitionRecord, broker: i32) -> Self {
        let in_sync = partition.isr.iter().copied().filter(|id| *id != broker).collect();
        Self { in_sync: Some(in_sync), ..Self::default() }
    }
}

/// The list that a tagged field may lack.
fn listed(list: &Option<Vec<i32>>) -> &[i32] {
    list.as_deref().unwrap_or_default()
}

impl Controller {
    /// Changes every partition for which `change` has something.
    pub(crate) fn change_partitions(
        &mut self,
        change: impl Fn(&Self, &PartitionRecord) -> Option<Change>,
    ) {
        self.change_partitions_of(.., change);
    }

    /// The same, of some topics.
    pub(crate) fn change_partitions_of(
        &mut self,
        topics: impl RangeBounds<TopicId>,
        change: impl Fn(&Self, &PartitionRecord) -> Option<Change>,
    ) {
        let all = self.state.topics.range(topics).flat_map(|(_, topic)| topic.partitions.values());
        let changed = all.filter_map(|one| self.changed(one, change(self, one)?));
        let records: Vec<_> = changed.collect();
        self.write(records);
    }

    /// The record that changes a partition so; `None` if nothing changes.
    pub(crate) fn changed(
        &self,
        before: &PartitionRecord,
        change: Change,
    ) -> Option<MetadataRecord> {
        let mut after = before.clone();
        if let Some(Move { replicas, adding, removing }) = change.moves {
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
        finish_move(&mut after, in_sync_min);
        if self.state.features.get(ELIGIBLE_LEADERS).copied().unwrap_or(0) > 0 {
            note_eligible(before, &mut after, change.lost_on);
        } else if after.isr.is_empty() {
            // The last one that had everything stays.
            after.isr.clone_from(&before.isr);
        }
        after.directories = match change.directories {
            Some(directories) => directories,
            None if after.replicas == before.replicas => before.directories.clone(),
            None => self.directories_of(before, &after.replicas),
        };
        let is_unclean = change.election == Election::Unclean || self.is_unclean_allowed(topic);
        self.elect(&mut after, change.election, is_unclean);
        // Enough are in sync to commit more, which others lack.
        if after.isr.len() >= in_sync_min.min(after.replicas.len()) {
            (after.eligible_leader_replicas, after.last_known_elr) = (None, None);
        }
        difference(before, &after)
    }

    /// Finds who leads. Who does stays, if that may be.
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
        // Nobody is in sync, or only who lives and has it in no directory that is known yet.
        let next = match after.isr.iter().all(|id| self.is_active(*id)) {
            true => after.replicas.iter().copied().find(|id| eligible.contains(id) && lives(id)),
            false => None,
        };
        // Nobody is left who surely has everything: who led last has the most.
        let is_lost = after.isr.is_empty() && eligible.is_empty();
        let any = || {
            last.iter()
                .copied()
                .find(|id| is_lost && lives(id))
                .or_else(|| after.replicas.iter().copied().find(|id| is_unclean && lives(id)))
        };
        let (leader, is_recovering) = match next {
            Some(leader) => (Some(leader), false),
            None if election == Election::Unclean => {
                (any().or_else(|| self.on_new_disk(after)), true)
            }
            None => (any(), true),
        };
        let Some(leader) = leader else {
            after.leader = NOBODY;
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

    /// A replica whose broker lives without the directory that had it: it begins empty. Nobody but an operator knows that the
    /// old disk will not come back. A broker that runs on with a failed one makes no such replica.
    fn on_new_disk(&self, partition: &PartitionRecord) -> Option<i32> {
        let is_well = |id: &i32| {
            self.is_active(*id) && self.heard.get(id).is_some_and(|one| one.has_all_disks)
        };
        let mut all = partition.replicas.iter().zip(&partition.directories);
        all.find(|(id, directory)| is_well(id) && **directory != LOST).map(|(id, _)| *id)
    }

    /// Whether a broker can lead a partition now.
    pub(crate) fn may_lead(&self, partition: &PartitionRecord, id: i32) -> bool {
        self.is_active(id) && self.holds(partition, id)
    }

    /// Whether a broker has a replica of a partition, in no directory that it has lost.
    pub(crate) fn holds(&self, partition: &PartitionRecord, id: i32) -> bool {
        let Some(broker) = self.state.brokers.get(&id) else { return false };
        let place = partition.replicas.iter().position(|replica| *replica == id);
        let directory = place.and_then(|place| partition.directories.get(place));
        let is_there = directory.is_none_or(|one| *one < LOST || broker.log_dirs.contains(one));
        place.is_some() && is_there
    }

    /// In which directory each replica is, as far as that is known or can be no other.
    pub(crate) fn directories_of(&self, known: &PartitionRecord, replicas: &[i32]) -> Vec<TopicId> {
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

/// Ends a move once all that are added are in sync, unless too few would be then.
fn finish_move(after: &mut PartitionRecord, in_sync_min: usize) {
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

/// Notes who has everything though it is not in sync, and who led when nobody was any more.
fn note_eligible(before: &PartitionRecord, after: &mut PartitionRecord, lost_on: Option<i32>) {
    let had = |id: &i32| {
        (before.isr.contains(id) || listed(&before.eligible_leader_replicas).contains(id))
            && !after.isr.contains(id)
            && lost_on != Some(*id)
    };
    let eligible: Vec<i32> = after.replicas.iter().copied().filter(had).collect();
    after.eligible_leader_replicas = (!eligible.is_empty()).then_some(eligible);
    if after.isr.is_empty()
        && let Some(last) =
            before.isr.iter().find(|id| **id == before.leader).or(before.isr.first())
    {
        after.last_known_elr = Some(vec![*last]);
    }
}

/// The record that makes `after` of `before`.
fn difference(before: &PartitionRecord, after: &PartitionRecord) -> Option<MetadataRecord> {
    let list = |before: &Vec<i32>, after: &Vec<i32>| (before != after).then(|| after.clone());
    let tagged = |before: &Option<Vec<i32>>, after: &Option<Vec<i32>>| {
        (listed(before) != listed(after)).then(|| listed(after).to_vec())
    };
    // Who has it no more must not be taken for a follower: that takes another epoch (KIP-320).
    let is_gone = before.replicas.iter().any(|id| !after.replicas.contains(id));
    let leads_anew = before.leader != after.leader || is_gone;
    let state = after.leader_recovery_state;
    let record = PartitionChangeRecord {
        partition_id: before.partition_id,
        topic_id: before.topic_id,
        isr: list(&before.isr, &after.isr),
        leader: if leads_anew { after.leader } else { AS_BEFORE },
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
