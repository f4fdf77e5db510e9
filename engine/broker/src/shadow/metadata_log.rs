//! Reads the source cluster's metadata log from its controllers, without joining the cluster.

use client::{ClientError, ErrorKind};
use client::{Connection, Fetcher, Settings, fetch_snapshot};
use config::ShadowOf;
use metadata::log::MetadataLog;
use metadata::security::SecurityMetadata;
use model::{DirectoryId, ErrorCode, LeaderEpoch};
use std::sync::Arc;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    LogFetchPartition, LogFetchRequest, LogFetchResponse, LogFetchTopic, LogFetchedPartition,
    METADATA_TOPIC_ID, ReplicaState,
};

/// The controllers do not track a fetcher without a replica id.
const NO_REPLICA: i32 = -1;
const FETCH_BYTES_MAX: i32 = 8 * 1024 * 1024;
/// One attempt to catch up with the source's metadata log sends at most this many fetches to a
/// controller. The next attempt continues from the offset that was reached.
const FETCHES_MAX: usize = 200;
const TIMEOUT: Duration = Duration::from_secs(3);

/// The part of the source cluster's metadata log that the shadow has read so far.
#[derive(Default)]
pub(super) struct SourceLog {
    log: MetadataLog,
    leader_epoch: i32,
}

impl SourceLog {
    /// Catches up with the active controller, and returns the committed users and ACLs.
    pub(super) async fn read(
        &mut self,
        of: &ShadowOf,
        cluster_id: &str,
    ) -> Result<Arc<SecurityMetadata>, ClientError> {
        let settings = Settings {
            security: Arc::clone(&of.controller_security),
            request_timeout: Some(TIMEOUT),
            ..Settings::plaintext("weir-shadow")
        };
        let mut errors = Vec::new();
        for address in &of.controllers {
            match self.catch_up(address, &settings, cluster_id).await {
                Ok(()) => return Ok(Arc::clone(&self.log.cluster().secured)),
                Err(why) => errors.push(format!("{address}: {why}")),
            }
        }
        Err(ErrorKind::Unavailable.with(format!(
            "{}. The shadow's principal needs ClusterAction there.",
            errors.join("; ")
        )))
    }

    async fn catch_up(
        &mut self,
        address: &str,
        settings: &Settings,
        cluster_id: &str,
    ) -> Result<(), ClientError> {
        let malformed = |why: String| ErrorKind::Malformed.with(why);
        let mut connection = Connection::open(address, settings).await?;
        for _ in 0..FETCHES_MAX {
            let found = self.fetch(&mut connection, cluster_id).await?;
            let (leader_epoch, snapshot) = (self.leader_epoch, &found.snapshot_id);
            if found.error_code != 0 {
                if found.current_leader.leader_epoch <= leader_epoch {
                    return Err(ErrorCode::from_code(found.error_code).into());
                }
                self.leader_epoch = found.current_leader.leader_epoch;
            } else if snapshot.end_offset >= 0 {
                let (replica_id, directory_id) = (NO_REPLICA, DirectoryId::ZERO);
                let fetcher = Fetcher { replica_id, directory_id, cluster_id, leader_epoch };
                let bytes = fetch_snapshot(&mut connection, fetcher, snapshot).await?;
                self.log.load(&bytes, snapshot.end_offset, snapshot.epoch).map_err(malformed)?;
            } else if found.diverging_epoch.epoch >= 0 {
                self.log = MetadataLog::default();
            } else {
                self.log.append(&found.records.unwrap_or_default()).map_err(malformed)?;
                self.log.commit(found.high_watermark).map_err(malformed)?;
                if (1..=self.log.applied()).contains(&found.high_watermark) {
                    return Ok(());
                }
            }
        }
        Err(ErrorKind::Unavailable.with("the end of the metadata log has not been reached yet"))
    }

    async fn fetch(
        &self,
        connection: &mut Connection,
        cluster_id: &str,
    ) -> Result<LogFetchedPartition, ClientError> {
        let (fetch_offset, last_fetched_epoch) = self.log.end();
        let partitions = vec![LogFetchPartition {
            current_leader_epoch: Some(LeaderEpoch(self.leader_epoch)),
            fetch_offset,
            last_fetched_epoch,
            partition_max_bytes: FETCH_BYTES_MAX,
            ..Default::default()
        }];
        let request = LogFetchRequest {
            max_bytes: FETCH_BYTES_MAX,
            topics: vec![LogFetchTopic { topic_id: METADATA_TOPIC_ID, partitions }],
            cluster_id: Some(cluster_id.to_owned()),
            replica_state: ReplicaState { replica_id: NO_REPLICA, replica_epoch: -1 },
            ..Default::default()
        };
        let version = connection.version(ApiKey::Fetch, 17)?;
        let mut response: LogFetchResponse =
            connection.request_in_version(&request, version, TIMEOUT).await?;
        let found = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
        found.ok_or_else(|| ErrorCode::from_code(response.error_code).into())
    }
}
