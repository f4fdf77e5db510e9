//! The state of a share group (KIP-932): its members, epochs, target assignment, and the partitions
//! for which it has share-partition state.

use super::assignor::{Worker, assign};
use super::member::{ShareMember, StatePartitions};
use super::records::{self, Key, Value};
use crate::consumer::group::ConsumerGroup;
use crate::consumer::partitions::Partitions;
use crate::log_record::LogRecord;
use crate::step::{Now, Topics};
use model::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// A share group. Several members may be assigned the same partition, so there is no revocation.
#[derive(Debug, Default)]
pub(crate) struct ShareGroup {
    /// The group epoch. It increases when the members, their subscriptions or the subscribed topics
    /// change.
    pub(crate) epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub(crate) assignment_epoch: i32,
    pub(crate) topics_hash: i64,
    pub(crate) members: BTreeMap<String, ShareMember>,
    target: BTreeMap<String, Partitions>,
    pub(crate) state_partitions: StatePartitions,
}

impl ShareGroup {
    /// The name of the group's state, as Kafka reports it.
    pub(crate) fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    pub(crate) fn target_of(&self, member_id: &str) -> &Partitions {
        static NONE: Partitions = Partitions::new();
        self.target.get(member_id).unwrap_or(&NONE)
    }

    /// Removes a member and its target assignment.
    pub(crate) fn remove(&mut self, member_id: &str) {
        self.members.remove(member_id);
        self.target.remove(member_id);
    }

    pub(crate) fn subscribed_topics(&self) -> BTreeSet<String> {
        self.members.values().flat_map(|member| &member.metadata.topics).cloned().collect()
    }

    /// The hash of the current ids and partition counts of the subscribed topics.
    pub(crate) fn hash_now(&self, topics: &dyn Topics) -> i64 {
        ConsumerGroup::hash_of(&self.subscribed_topics(), topics)
    }

    /// Computes the target assignment for the current group epoch. Returns the ids of the members
    /// whose target changed.
    pub(crate) fn assign(&mut self, topics: &dyn Topics) -> Vec<String> {
        let names = self.subscribed_topics();
        let known: BTreeMap<&String, (TopicId, i32)> =
            names.iter().filter_map(|name| Some((name, topics.find(name)?))).collect();
        let counts = known.values().copied().collect();
        let worker = |(member_id, member): (&String, &ShareMember)| Worker {
            subscribed: member
                .metadata
                .topics
                .iter()
                .filter_map(|t| Some(known.get(t)?.0))
                .collect(),
            before: self.target_of(member_id),
        };
        let workers: Vec<_> = self.members.iter().map(worker).collect();
        let assigned = assign(&workers, &counts);
        let members = self.members.keys().zip(&workers).zip(assigned);
        let changed: Vec<(String, Partitions)> = members
            .filter(|((_, worker), now)| worker.before != now)
            .map(|((member_id, _), now)| (member_id.clone(), now))
            .collect();
        self.assignment_epoch = self.epoch;
        let ids = changed.iter().map(|(member_id, _)| member_id.clone()).collect();
        self.target.extend(changed);
        ids
    }

    /// Adds every partition of the target assignment to the partitions that have share-partition
    /// state. Returns true if any was new.
    pub(crate) fn note_states(&mut self, topics: &dyn Topics) -> bool {
        let known: BTreeSet<TopicId> = self.state_partitions.all.keys().copied().collect();
        let mut any = false;
        for (topic, partitions) in self.target.values().flatten() {
            let name = topics.name_of(*topic).unwrap_or_default();
            for partition in partitions {
                any |= self.state_partitions.note(*topic, name, *partition, known.contains(topic));
            }
        }
        any
    }

    /// Applies a record from the log.
    pub(crate) fn replay(&mut self, key: Key, value: Option<Value>) {
        match (key, value) {
            (Key::Member(id), Some(Value::Member(metadata))) => {
                self.members.entry(id).or_default().metadata = metadata;
            }
            (Key::Member(id), None) => self.remove(&id),
            (_, Some(Value::Epoch { epoch, topics_hash })) => {
                (self.epoch, self.topics_hash) = (epoch, topics_hash);
            }
            (_, Some(Value::AssignmentEpoch(epoch))) => self.assignment_epoch = epoch,
            (Key::Target(id), Some(Value::Target(target))) => drop(self.target.insert(id, target)),
            (Key::Target(id), None) => drop(self.target.remove(&id)),
            (Key::Current(id), Some(Value::Current { epoch, previous_epoch, assigned })) => {
                let member = self.members.entry(id).or_default();
                (member.epoch, member.previous_epoch) = (epoch, previous_epoch);
                member.assigned = assigned;
            }
            (_, Some(Value::StatePartitions(with_state))) => self.state_partitions = with_state,
            (Key::StatePartitions, None) => self.state_partitions = StatePartitions::default(),
            // These tombstones are written only when the group or the member is deleted, which
            // another tombstone signals.
            (Key::Epoch | Key::AssignmentEpoch | Key::Current(_), None) => {}
            (_, Some(_)) => unreachable!("the value type matches the key type"),
        }
    }

    /// Completes loading by starting the members' session timeouts.
    pub(crate) fn on_loaded(&mut self, now: Now, session_timeout_ms: u64) {
        for member in self.members.values_mut() {
            member.expires_at = now.ms + session_timeout_ms;
        }
    }

    /// The records that restore the group's current state.
    pub(crate) fn records(&self, id: &str) -> Vec<LogRecord> {
        let members = || self.members.iter();
        let metadata = members().map(|(member, m)| records::member(id, member, &m.metadata));
        let targets =
            members().map(|(member, _)| records::target(id, member, self.target_of(member)));
        let current = members().map(|(member, m)| records::current(id, member, m));
        metadata
            .chain([records::epoch(id, self.epoch, self.topics_hash)])
            .chain(targets)
            .chain([records::assignment_epoch(id, self.assignment_epoch)])
            .chain(current)
            .chain([records::state_partitions(id, &self.state_partitions)])
            .collect()
    }

    /// The tombstones that delete the group's records.
    pub(crate) fn tombstones(&self, id: &str) -> Vec<LogRecord> {
        let members = self.members.keys().flat_map(|member| records::member_tombstones(id, member));
        let own = [Key::StatePartitions, Key::AssignmentEpoch, Key::Epoch];
        members.chain(own.map(|key| records::tombstone(id, &key))).collect()
    }

    /// The earliest session deadline of any member.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.members.values().map(|member| member.expires_at).min()
    }
}
