//! The lost and the unverified records that follow from the stub's ledger.

use super::ledger::{Bounds, JITTER, Record, max};
use super::oracle::Oracle;
use super::scenario::{BatchFault, Cleanup};

impl Oracle<'_> {
    fn count(&self, counts: impl Fn(&Record) -> bool) -> f64 {
        self.ledger.records.iter().filter(|one| one.is_promised() && counts(one)).count() as f64
    }

    pub(super) fn check_verification(&mut self) {
        self.check_anomalies();
        if self.scenario.consumers == 0 || !self.has_drained() {
            self.equal("verification/lost", 0);
            self.check_not_verified(self.count(|_| true));
            return self.equal("verification/complete", false);
        }
        self.equal("verification/complete", true);
        let (lost, removed) = (self.count(Record::is_lost), self.count(|one| one.is_removed));
        // No client can tell whether a removed offset held a foreign record or one of the run.
        let ambiguous = self.ledger.removed_offsets as f64 - removed;
        self.within("verification/lost", Bounds(lost - ambiguous, lost));
        self.check_not_verified(lost + removed);
        let cluster = &self.scenario.cluster;
        if cluster.batch_fault != Some(BatchFault::RejectRetriably) {
            self.equal("verification/reordered_by_retry", 0);
        }
        for name in [
            "repeated_by_retry",
            "duplicated",
            "out_of_order",
            "damaged",
            "unsure_stored",
            "aborted_read",
            "passed_over",
            "undelivered",
        ] {
            self.equal(&format!("verification/{name}"), 0);
        }
        let has_foreign = self.reported("verification/foreign") != 0;
        // Retention and compaction remove foreign records too.
        let is_right =
            has_foreign == cluster.has_foreign || !has_foreign && cluster.cleanup.is_some();
        self.require("verification/foreign", is_right, cluster);
        let deleted =
            self.ledger.removed_offsets * u64::from(cluster.cleanup == Some(Cleanup::Delete));
        let readers = self.ledger.assignments.len() as f64;
        self.within("verification/skipped", Bounds(0.0, deleted as f64 * readers));
        self.check_assignments();
    }

    /// A record that loadgen never fetched is either lost or not verified.
    fn check_not_verified(&mut self, most: f64) {
        let causes = self.reported("verification/not_verified").as_object();
        let counts = causes.into_iter().flatten().map(|(_, records)| records);
        let lost = self.reported("verification/lost");
        let total: f64 = counts.chain([lost]).map(|records| records.as_f64().unwrap()).sum();
        let expected = self.count(|record| !record.is_fetched)..=most;
        self.require("verification/not_verified", expected.contains(&total), (total, expected));
    }

    /// Each listed range of lost records consists of records that the stub lost.
    fn check_anomalies(&mut self) {
        let anomalies = self.reported("verification/anomalies").as_array().unwrap();
        for (index, anomaly) in anomalies.iter().enumerate().filter(|one| one.1["kind"] == "lost") {
            let Some(first) = anomaly["sequence"].as_u64() else { continue };
            let number = |name: &str| anomaly[name].as_u64().unwrap_or(0);
            let (partition, producer) = (self.partition_of(anomaly), number("producer") as u32);
            let is_lost = |sequence| {
                let index = self.ledger.known.get(&(partition, producer, sequence));
                index.is_some_and(|index| self.ledger.records[*index].is_lost())
            };
            let is_right = (first..first + number("records")).all(is_lost)
                && number("group") < self.scenario.groups as u64;
            for name in ["group", "partition", "producer", "sequence", "records"] {
                let path = format!("verification/anomalies/{index}/{name}");
                self.require(&path, is_right, "lost records");
            }
        }
    }

    fn check_assignments(&mut self) {
        let assignments = &self.ledger.assignments;
        let members = self.scenario.groups * self.scenario.consumers;
        let count = assignments.len() as f64;
        self.within("verification/assignments", Bounds(count, count + members as f64));
        let stored = self.count(|record| !record.is_lost() && !record.is_removed);
        let responses = assignments.iter().flat_map(|one| &one.responses);
        let fetched: usize = responses.map(|(_, records)| records.len()).sum();
        let again = fetched as f64 - stored * self.scenario.groups as f64;
        self.within("verification/redelivered", Bounds(0.0, again));
    }

    /// A consumer commits only what it has processed.
    pub(super) fn check_commits(&mut self) {
        let early = self.ledger.commits.iter().flat_map(|commit| {
            let covered = self.records().filter(move |(record, _)| {
                record.partition == commit.partition && record.offset == Some(commit.offset - 1)
            });
            covered.map(move |(_, steps)| steps.processed[commit.group].map(|at| at - commit.sent))
        });
        let early = max(early).0;
        if early > JITTER && self.has_drained() {
            let mismatch = format!("a commit precedes its record's processing by {early} s");
            self.report.mismatches.push(mismatch);
        }
    }
}
