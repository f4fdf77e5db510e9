//! What is left when the majority of the controllers is gone for good: the log of one of them, and its way to decide alone.
//!
//! Nobody can know whether the others had committed more. So nothing here happens by itself: somebody who knows that they are
//! gone has to say so.

use crate::batches;
use crate::files::Files;
use crate::kept::{self, Identity, Read};
use crate::log::Log;
use crate::voters::{self, VoterAt};
use consensus::{Kept, LogEnd};
use controller::state::NOBODY;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use wire::metadata_records::{MetadataRecord, ProducerIdsRecord};

/// The others may have given out producer ids of which this log knows nothing. The batches of a second producer with such an id
/// could pass for repeats, and be acknowledged without being kept.
const PRODUCER_IDS_SKIPPED: i64 = 1 << 32;

/// A controller that does not run.
pub struct Survivor {
    dir: PathBuf,
    identity: Identity,
    files: Files,
    log: Log,
    damage: Option<String>,
}

impl Survivor {
    /// Opens what a controller has in its directory for metadata; as long as this is open it cannot start.
    ///
    /// # Errors
    /// It runs, is none, or nothing of it is whole.
    pub async fn open(dir: &Path) -> Result<Self, String> {
        let (known, of_identity) = match kept::read_any(dir).await? {
            Read::Known(known) => (Some(known), None),
            Read::Nothing => (None, None),
            // Vote and voters are written anew; brokers would notice a wrong cluster.
            Read::Damaged(why, Some(mut seems)) => {
                seems.synced_to = 0;
                (Some(seems), Some(why))
            }
            Read::Damaged(why, None) => return Err(why),
        };
        let identity = known.filter(|known| !known.cluster_id.is_empty()).ok_or_else(|| {
            format!(
                "{}: no controller of a cluster was here; name its metadata.log.dir, or else the one of its log.dirs that has __cluster_metadata-0",
                dir.display()
            )
        })?;
        match Files::open(dir, identity.synced_to).await? {
            (_, log, Some(why)) if log.end().offset == 0 => Err(why),
            (files, log, damage) => {
                let damage = damage.or(of_identity);
                Ok(Self { dir: dir.to_owned(), identity, files, log, damage })
            }
        }
    }

    /// What has rotted, if anything: its log may have had more.
    #[must_use]
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Its `node.id`.
    #[must_use]
    pub fn node_id(&self) -> i32 {
        self.identity.node_id
    }

    /// The cluster's.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.identity.cluster_id
    }

    /// Epoch and offset behind the last record that it has.
    #[must_use]
    pub fn end(&self) -> (i32, i64) {
        let LogEnd { epoch, offset } = self.log.end();
        (epoch, offset)
    }

    fn voters(&self) -> Vec<VoterAt> {
        let said = self.log.voters_at(i64::MAX).map(|(_, voters)| voters.to_vec());
        said.unwrap_or_else(|| self.identity.voters.clone())
    }

    /// The others that vote, by their ids, and HOST:PORT of each.
    #[must_use]
    pub fn others(&self) -> Vec<(i32, String)> {
        // What is left of a damaged log may be from before they came.
        let kept = self.identity.voters.iter().filter(|_| self.damage.is_some()).cloned();
        let others =
            self.voters().into_iter().chain(kept).filter(|voter| voter.id != self.node_id());
        let others: BTreeSet<_> = others.map(|voter| (voter.id, voter.address())).collect();
        others.into_iter().collect()
    }

    /// Has it be the only one that votes, from its next start on.
    ///
    /// # Errors
    /// The disk's: it can be tried again.
    pub async fn decide_alone(mut self) -> Result<(), String> {
        let me = voters::key(self.node_id(), self.identity.directory_id);
        let known = self.voters().into_iter().find(|voter| voter.id == self.node_id());
        // Where it is it says itself when it starts.
        let known = known.unwrap_or_else(|| VoterAt {
            id: self.node_id(),
            directory_id: self.identity.directory_id,
            host: "localhost".to_owned(),
            port: 0,
        });
        let alone = vec![VoterAt { directory_id: self.identity.directory_id, ..known }];
        // Later than all that the others may have agreed on.
        let epoch = self.identity.kept().epoch.max(self.log.end().epoch) + 1;
        let end = LogEnd { epoch, offset: self.log.end().offset };
        let mut said = vec![voters::record(&alone, "CONTROLLER")];
        if self.log.voters_at(i64::MAX).is_none() {
            said.insert(0, voters::version());
        }
        let from = self.log.bytes().len();
        self.log.append(&batches::of_control(&said, end))?;
        let next_producer_id = self.log.state_at(i64::MAX)?.next_producer_id + PRODUCER_IDS_SKIPPED;
        let ids = ProducerIdsRecord { broker_id: NOBODY, broker_epoch: -1, next_producer_id };
        let ids = [MetadataRecord::ProducerIdsRecord(ids)];
        self.log.append(&batches::of_records(&ids, self.log.end()))?;
        let snapshot = self.log.snapshot.clone();
        self.files.write(snapshot.as_deref(), from, &self.log.bytes()[from..]).await?;
        self.identity.voters = alone;
        self.identity.keep(Kept { epoch, voted_for: Some(me) });
        self.identity.synced_to = self.log.end().offset;
        Ok(kept::write(&self.dir, &self.identity).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};

    #[test]
    fn who_has_rotted_knows_all_who_may_vote_and_can_go_on_alone() {
        let (disk, dir) = (Disk::default(), Path::new("/m"));
        let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
        let body = async {
            let mut identity = Identity::new(1);
            let at = |id| VoterAt {
                id,
                directory_id: identity.directory_id,
                host: "h".to_owned(),
                port: 1,
            };
            let said = |voters: &[VoterAt], offset| {
                batches::of_control(&[voters::record(voters, "C")], LogEnd { epoch: 1, offset })
            };
            let (alone, both) = (said(&[at(1)], 0), said(&[at(1), at(2)], 1));
            (identity.voters, identity.cluster_id) = (vec![at(1), at(2)], "c".to_owned());
            let (mut files, ..) = Files::open(dir, 0).await.unwrap();
            assert!(files.write(None, 0, &[&alone[..], &both].concat()).await.is_ok());
            assert!(kept::write(dir, &identity).await.is_ok());
            drop(files);
            let file = |name| dir.join(crate::files::LOG_DIR).join(name);
            disk.flip_bit(&file("00000000000000000000.log"), alone.len() as u64 + 70, 0);
            let text = runtime::fs::read(&file("controller.json")).await.unwrap();
            disk.flip_bit(&file("controller.json"), text.len() as u64 - 3, 0);
            let survivor = Survivor::open(dir).await.unwrap();
            assert_eq!((survivor.end(), survivor.others()), ((1, 1), vec![(2, "h:1".to_owned())]));
            survivor.decide_alone().await.unwrap();
            let survivor = Survivor::open(dir).await.unwrap();
            assert_eq!(
                (survivor.end(), survivor.damage(), survivor.others()),
                ((2, 3), None, Vec::new())
            );
            assert_eq!(survivor.log.state_at(i64::MAX).unwrap().next_producer_id, 1 << 32);
        };
        machine.block_on(body).unwrap();
    }
}
