//! Elects a leader by comparing logs, when the ISR is empty and the candidates have crashed.
//!
//! A crash can leave a replica *unsure*: its last write is invalid, and may have been acknowledged.
//! Such a replica moves from the ELR to the last known ELR. A fault can also remove that write without
//! a trace, so even an eligible replica that has crashed waits one session timeout for another log.

use crate::controller::{Controller, LogReports};
use crate::doubts::Loss;
use crate::state::listed;
use wire::messages::ReplicaLog;
use wire::metadata_records::PartitionRecord;

/// An unsure replica that was the only one in the ISR waits this many session timeouts for another.
const LONE_WAIT_SESSIONS: u64 = 30;

/// The result of comparing the logs of a partition.
pub(crate) enum Comparison {
    /// The usual order of candidates applies.
    NotNeeded,
    Wait,
    /// The leader, and whether it may lack committed records.
    Elect(i32, bool),
}

/// Whether `log` has every record of `other`. Logs are equal up to a record with the same offset
/// and leader epoch.
fn contains(log: &ReplicaLog, other: &ReplicaLog) -> bool {
    let epoch_in = |log: &ReplicaLog| {
        log.epochs.iter().rfind(|start| start.offset < other.end_offset).map(|start| start.epoch)
    };
    log.end_offset >= other.end_offset
        && epoch_in(log).zip(epoch_in(other)).is_none_or(|(a, b)| a == b)
}

fn length(log: &ReplicaLog) -> (Option<i32>, i64) {
    (log.epochs.last().map(|start| start.epoch), log.end_offset)
}

impl Controller {
    /// An active broker's report of its replica in the partition's current leader epoch.
    fn log_on(&self, partition: &PartitionRecord, id: i32) -> Option<&(ReplicaLog, u64)> {
        let reported =
            self.log_reports.get(&id)?.logs.get(&(partition.topic_id, partition.partition_id));
        reported.filter(|(log, _)| self.is_active(id) && log.leader_epoch == partition.leader_epoch)
    }

    /// Whether all replicas have reported, or those that have not were given enough time since the
    /// report of `candidate`. An absent broker gets that number of `sessions` from its start.
    fn has_waited(&self, partition: &PartitionRecord, candidate: i32, sessions: u64) -> bool {
        let Some((_, reported_ms)) = self.log_on(partition, candidate) else { return false };
        let has_passed = |since_ms| self.now_ms >= since_ms + sessions * self.defaults.session_ms;
        partition.replicas.iter().all(|id| {
            let is_present = self.sessions.get(id).is_some_and(|one| self.now_ms < one.until_ms);
            self.log_on(partition, *id).is_some()
                || has_passed(if is_present {
                    *reported_ms
                } else {
                    self.log_reports[&candidate].since_ms
                })
        })
    }

    /// Whether a replica's broker has registered with a doubt about only its last write.
    pub(crate) fn is_unsure(&self, partition: &PartitionRecord, id: i32) -> bool {
        let current =
            self.doubts.get(&id).filter(|(epoch, _)| self.check_epoch(id, *epoch).is_ok());
        self.may_lead(partition, id)
            && current.is_some_and(|(_, all)| all.loss_of(partition) == Loss::LastWrite)
    }

    /// Chooses the leader of a partition whose ISR is empty. An unclean election does not wait.
    pub(crate) fn compare_logs(&self, partition: &PartitionRecord, is_unclean: bool) -> Comparison {
        let (eligible, last) =
            (listed(&partition.eligible_leader_replicas), listed(&partition.last_known_elr));
        let is = |id: &i32, so: fn(&LogReports) -> bool| {
            self.may_lead(partition, *id) && self.log_reports.get(id).is_some_and(so)
        };
        if !partition.isr.is_empty()
            || partition.replicas.len() == 1
            || eligible.iter().any(|id| is(id, |broker| !broker.has_crashed))
            || eligible.is_empty() && last.len() == 1 && is(&last[0], |broker| !broker.reports_logs)
        {
            return Comparison::NotNeeded;
        }
        let known = |id: &i32| {
            let (log, _) = self.log_on(partition, *id)?;
            (self.holds(partition, *id) && log.end_offset >= 0).then_some((*id, log))
        };
        let online = Vec::from_iter(
            partition.replicas.iter().filter_map(known).filter(|(_, log)| log.is_online),
        );
        // The first of the last known ELR is the last leader, which may have lost any records.
        let is_unsure = |id: &i32| {
            last.contains(id)
                && (*id != last[0]
                    || is(id, |broker| broker.is_unsure)
                    || self.is_unsure(partition, *id))
        };
        let longest = |is_of: &dyn Fn(&i32) -> bool| {
            online
                .iter()
                .rev()
                .filter(|(id, _)| is_of(id))
                .max_by_key(|(_, log)| length(log))
                .copied()
        };
        let was_eligible = |id: &i32| eligible.contains(id) || is_unsure(id);
        let waited = |id, sessions| is_unclean || self.has_waited(partition, id, sessions);
        let is_confirmed = online.iter().filter(|(id, _)| was_eligible(id)).count() > 1;
        // The leader must have all records of this replica, which is the most reliable one.
        let reference = if let Some(sure) = longest(&|id| eligible.contains(id)) {
            (is_confirmed || waited(sure.0, 1)).then_some(sure)
        } else if let Some(unsure) = longest(&is_unsure) {
            let may_lead_alone = eligible.is_empty() && waited(unsure.0, LONE_WAIT_SESSIONS);
            (online.len() > 1 && waited(unsure.0, 1) || may_lead_alone).then_some(unsure)
        } else {
            let leader = last.first().filter(|_| eligible.is_empty() && last.len() == 1);
            leader.and_then(known).filter(|(id, _)| waited(*id, 1))
        };
        let leader = reference.and_then(|(first, reference)| {
            let complete = online.iter().rev().filter(|(_, log)| contains(log, reference));
            let (leader, _) = complete
                .clone()
                .max_by_key(|(id, log)| (length(log), !log.is_corrupt, *id == first))?;
            // An unsure replica's last write was only torn if the other logs have no trace of it.
            let is_torn = is_unsure(&first)
                && self.is_unsure(partition, first)
                && (is_confirmed
                    || complete.count() > 1
                    || online.len() == partition.replicas.len())
                && online.iter().all(|(_, log)| !log.is_corrupt);
            Some(Comparison::Elect(*leader, !eligible.contains(&first) && !is_torn))
        });
        let has_eligible = eligible.iter().any(|id| self.may_lead(partition, *id));
        leader.unwrap_or(match longest(&|_| !has_eligible) {
            _ if !is_unclean => Comparison::Wait,
            Some((leader, _)) => Comparison::Elect(leader, true),
            None => Comparison::NotNeeded,
        })
    }
}
