//! Forced recovery after the permanent loss of a majority: one controller becomes the only voter.
//!
//! The lost voters may have committed records that the survivor does not have. Recovery is
//! therefore never automatic; an operator must run `weir recover-quorum`.

use crate::batches;
use crate::election_state::{self, NodeIdentity, Read};
use crate::error::QuorumError;
use crate::files::{Files, LOG_DIR};
use crate::log::Log;
use crate::voters::{self, VoterAt};
use controller::state::{NO_BROKER, State};
use controller::{Controller, Defaults};
use raft::{ElectionState, LogEnd};
use runtime::{clock, fs};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use wire::control_records::{ControlRecord, LeaderChange};
use wire::metadata_records::{MetadataRecord, PartitionRecord, ProducerIdsRecord};

/// The lost voters may have used leader epochs and producer ids that this log does not know.
/// Replicas would take two different logs with the same epoch for one, and a second producer with a
/// used id would have its batches dropped as duplicates. A recovery therefore skips at least this
/// many epochs, and as many blocks of producer ids.
const SKIPPED_MIN: i32 = 50_000;
const PRODUCER_IDS_PER_SKIP: i64 = 1 << 20;
/// A batch of the recovery holds at most this many records.
const RECORDS_PER_BATCH: usize = 2000;

/// The number of leader epochs, and of blocks of producer ids, that a forced quorum recovery skips.
/// It depends on the time, so that two recoveries from copies of one log skip to different numbers.
fn skipped(unix_ms: i64) -> i32 {
    SKIPPED_MIN + (unix_ms / 1000).rem_euclid(i64::from(SKIPPED_MIN)) as i32
}

/// The records that skip leader epochs, partition epochs and producer ids, and fence the brokers of
/// `stopped` in order.
fn recovery_records(state: State, end: i64, stopped: &[i32], skip: i32) -> Vec<MetadataRecord> {
    let mut controller = Controller::new(state, end, Defaults::offline(), 0, 1);
    for id in stopped {
        if let Some(epoch) = controller.state().brokers.get(id).map(|known| known.broker_epoch) {
            controller.on_broker_exited(*id, epoch);
        }
    }
    let mut records = controller.take_written();
    let state = controller.state();
    let raise = |partition: &PartitionRecord| {
        MetadataRecord::PartitionRecord(PartitionRecord {
            leader_epoch: partition.leader_epoch.saturating_add(skip),
            partition_epoch: partition.partition_epoch.saturating_add(skip),
            ..partition.clone()
        })
    };
    records.extend(state.topics.values().flat_map(|topic| topic.partitions.values()).map(raise));
    let next_producer_id = state.next_producer_id + i64::from(skip) * PRODUCER_IDS_PER_SKIP;
    let ids = ProducerIdsRecord { broker_id: NO_BROKER, broker_epoch: -1, next_producer_id };
    records.push(MetadataRecord::ProducerIdsRecord(ids));
    records
}

/// The on-disk state of a stopped controller, opened for recovery.
pub struct Survivor {
    dir: PathBuf,
    identity: NodeIdentity,
    files: Files,
    log: Log,
    corruption: Option<String>,
}

impl Survivor {
    /// Opens a controller's metadata directory. The controller cannot start while it is open.
    ///
    /// # Errors
    /// The controller is running, the directory has no controller state, or nothing valid remains.
    pub async fn open(dir: &Path) -> Result<Self, QuorumError> {
        let (known, of_identity) = match election_state::read_any(dir).await? {
            Read::Known(known) => (Some(known), None),
            Read::Missing => (None, None),
            // Recovery rewrites the vote and the voters, and brokers would detect a wrong cluster
            // id.
            Read::Corrupt(why, Some(mut unverified)) => {
                unverified.synced_to = 0;
                (Some(unverified), Some(why))
            }
            Read::Corrupt(why, None) => return Err(QuorumError::Corrupt(why)),
        };
        let identity = known.filter(|known| !known.cluster_id.is_empty()).ok_or_else(|| {
            QuorumError::Configuration(format!(
                "{}: the directory has no controller state; specify metadata.log.dir, or the \
                 directory of log.dirs that contains __cluster_metadata-0",
                dir.display()
            ))
        })?;
        match Files::open(dir, identity.synced_to).await? {
            (_, log, Some(why)) if log.end().offset == 0 => Err(QuorumError::Corrupt(why)),
            (files, log, damage) => {
                let damage = damage.or(of_identity);
                Ok(Self { dir: dir.to_owned(), identity, files, log, corruption: damage })
            }
        }
    }

    /// Describes the corruption that was found, if any. In that case the log may have lost records.
    #[must_use]
    pub fn corruption(&self) -> Option<&str> {
        self.corruption.as_deref()
    }

    /// The controller's `node.id`.
    #[must_use]
    pub fn node_id(&self) -> i32 {
        self.identity.node_id
    }

    /// The cluster id.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.identity.cluster_id
    }

    /// The last epoch and the end offset of the log.
    #[must_use]
    pub fn end(&self) -> (i32, i64) {
        let LogEnd { epoch, offset } = self.log.end();
        (epoch, offset)
    }

    fn voters(&self) -> Vec<VoterAt> {
        let reported = self.log.voters_at(i64::MAX).map(|(_, voters)| voters.to_vec());
        reported.unwrap_or_else(|| self.identity.voters.clone())
    }

    /// The id and HOST:PORT of every other voter.
    #[must_use]
    pub fn other_voters(&self) -> Vec<(i32, String)> {
        // The valid prefix of a corrupt log may predate some voters, so add those of the state
        // file.
        let kept = self.identity.voters.iter().filter(|_| self.corruption.is_some()).cloned();
        let others =
            self.voters().into_iter().chain(kept).filter(|voter| voter.id != self.node_id());
        let others: BTreeSet<_> = others.map(|voter| (voter.id, voter.address())).collect();
        others.into_iter().collect()
    }

    /// Moves the log and the vote to the directory's quarantine, so that the controller starts as a
    /// new replica. Returns the new path.
    ///
    /// # Errors
    /// The rename or a sync failed.
    pub async fn retire(self) -> Result<PathBuf, QuorumError> {
        let quarantine = self.dir.join("quarantine");
        let to = quarantine.join(format!("{LOG_DIR}.{}", clock::unix_ms()));
        let moved = async {
            fs::create_dir_all(&quarantine)?;
            fs::rename(&self.dir.join(LOG_DIR), &to)?;
            fs::sync_dir(&quarantine).await?;
            fs::sync_dir(&self.dir).await
        };
        moved.await.map_err(|error| QuorumError::Disk {
            message: format!("{}: {error}", to.display()),
            is_transient: false,
        })?;
        Ok(to)
    }

    /// Makes this controller the only voter, effective at its next start.
    ///
    /// # Errors
    /// The log cannot be replayed, or a disk operation failed. The recovery can be retried.
    pub async fn recover_quorum(mut self) -> Result<(), QuorumError> {
        let me = voters::key(self.node_id(), self.identity.directory_id);
        let known = self.voters().into_iter().find(|voter| voter.id == self.node_id());
        // The address is a placeholder. The controller advertises its real one when it starts.
        let known = known.unwrap_or_else(|| VoterAt {
            id: self.node_id(),
            directory_id: self.identity.directory_id,
            host: "localhost".to_owned(),
            ..VoterAt::default()
        });
        let alone = vec![VoterAt { directory_id: self.identity.directory_id, ..known }];
        let skip = skipped(clock::unix_ms());
        let epoch =
            self.identity.election_state().epoch.max(self.log.end().epoch).saturating_add(skip);
        let from = self.log.bytes().len();
        // The survivor's own broker is fenced first, so it does not count as the last replica that
        // had every record.
        let others = self.other_voters().into_iter().map(|(id, _)| id);
        let stopped: Vec<i32> = std::iter::once(self.node_id()).chain(others).collect();
        let state = self.log.state_at(i64::MAX)?;
        // An epoch starts with a control batch.
        let change = LeaderChange { leader_id: self.node_id(), ..LeaderChange::default() };
        let start = LogEnd { epoch, offset: self.log.end().offset };
        self.log.append(&batches::of_control(&[ControlRecord::LeaderChange(change)], start))?;
        if !state.features.is_empty() {
            let records = recovery_records(state, self.log.end().offset, &stopped, skip);
            for records in records.chunks(RECORDS_PER_BATCH) {
                self.log.append(&batches::of_records(records, self.log.end()))?;
            }
        }
        // The new voter set comes last, so that a log torn by a crash cannot form a quorum of one
        // with the old epochs.
        let mut control_records = vec![voters::record(&alone, "CONTROLLER")];
        if self.log.voters_at(i64::MAX).is_none() {
            control_records.insert(0, voters::version());
        }
        self.log.append(&batches::of_control(&control_records, self.log.end()))?;
        let snapshot = self.log.snapshot.clone();
        self.files.write(snapshot.as_deref(), from, &self.log.bytes()[from..]).await?;
        self.identity.voters = alone;
        self.identity.set_election_state(ElectionState { epoch, voted_for: Some(me) });
        self.identity.synced_to = self.log.end().offset;
        election_state::write(&self.dir, &self.identity).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};

    #[test]
    fn corrupt_controller_keeps_voter_set_and_recovers_quorum() {
        let (disk, dir) = (Disk::default(), Path::new("/m"));
        let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
        let body = async {
            let mut identity = NodeIdentity::new(1);
            let at = |id| VoterAt {
                id,
                directory_id: identity.directory_id,
                host: "h".to_owned(),
                port: 1,
                ..VoterAt::default()
            };
            let voters_batch = |voters: &[VoterAt], offset| {
                batches::of_control(&[voters::record(voters, "C")], LogEnd { epoch: 1, offset })
            };
            let (alone, both) = (voters_batch(&[at(1)], 0), voters_batch(&[at(1), at(2)], 1));
            (identity.voters, identity.cluster_id) = (vec![at(1), at(2)], "c".to_owned());
            let (mut files, ..) = Files::open(dir, 0).await.unwrap();
            assert!(files.write(None, 0, &[&alone[..], &both].concat()).await.is_ok());
            assert!(election_state::write(dir, &identity).await.is_ok());
            drop(files);
            let file = |name| dir.join(LOG_DIR).join(name);
            disk.flip_bit(&file("00000000000000000000.log"), alone.len() as u64 + 70, 0);
            let text = fs::read(&file("controller.json")).await.unwrap();
            disk.flip_bit(&file("controller.json"), text.len() as u64 - 3, 0);
            let survivor = Survivor::open(dir).await.unwrap();
            assert_eq!(
                (survivor.end(), survivor.other_voters()),
                ((1, 1), vec![(2, "h:1".to_owned())])
            );
            survivor.recover_quorum().await.unwrap();
            let survivor = Survivor::open(dir).await.unwrap();
            assert_eq!((survivor.corruption(), survivor.other_voters()), (None, Vec::new()));
            assert!(survivor.end().0 > SKIPPED_MIN, "{:?}", survivor.end());
        };
        machine.block_on(body).unwrap();
    }

    #[test]
    fn a_recovery_skips_epochs_and_producer_ids_and_takes_partitions_offline() {
        use wire::metadata_records::{RegisterBrokerRecord, TopicRecord};
        let topic_id = model::TopicId([1; 16]);
        let broker = |broker_id| {
            let record = RegisterBrokerRecord { broker_id, fenced: false, ..Default::default() };
            MetadataRecord::RegisterBrokerRecord(record)
        };
        let (replicas, isr) = (vec![1, 2, 3], vec![1, 2, 3]);
        let partition = PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas,
            isr,
            leader: 1,
            ..PartitionRecord::default()
        };
        let mut controller = Controller::new(State::default(), 0, Defaults::offline(), 0, 1);
        controller.begin_with([1, 2, 3].map(broker).into());
        controller.begin_with(vec![
            MetadataRecord::TopicRecord(TopicRecord { name: "t".to_owned(), topic_id }),
            MetadataRecord::PartitionRecord(partition),
        ]);
        let mut state = controller.state().clone();
        for record in recovery_records(state.clone(), 20, &[3, 1, 2], skipped(0)) {
            state.apply(record).unwrap();
        }
        let after = &state.topics[&topic_id].partitions[&0];
        assert!(after.leader_epoch.min(after.partition_epoch) >= SKIPPED_MIN, "{after:?}");
        assert!(state.next_producer_id >= 1 << 32);
        assert_eq!(after.leader, NO_BROKER);
        assert!(!after.eligible_leader_replicas.iter().flatten().any(|id| *id == 3), "{after:?}");
        assert_ne!(skipped(0), skipped(60_000));
    }
}
