//! A snapshot of the metadata log, fetched from the controller that leads (KIP-630).

use crate::Connection;
use crate::error::ClientError;
use model::{ErrorCode, TopicId};
use wire::messages::{
    FetchSnapshotPartition, FetchSnapshotRequest, FetchSnapshotResponse, FetchSnapshotTopic,
    METADATA_TOPIC, SnapshotId,
};

const BYTES_MAX: i32 = 8 * 1024 * 1024;

/// Who fetches.
#[derive(Clone, Copy, Debug)]
pub struct Fetcher<'f> {
    /// Its node id.
    pub replica_id: i32,
    /// A controller's directory; of a broker none.
    pub directory_id: TopicId,
    /// Of which cluster.
    pub cluster_id: &'f str,
    /// The epoch of the leader that is asked.
    pub leader_epoch: i32,
}

/// The whole file of a snapshot.
///
/// # Errors
/// It is not there any more, or another controller leads.
pub async fn fetch_snapshot(
    connection: &mut Connection,
    who: Fetcher<'_>,
    id: &SnapshotId,
) -> Result<Vec<u8>, ClientError> {
    let mut bytes = Vec::new();
    loop {
        let partition = FetchSnapshotPartition {
            current_leader_epoch: who.leader_epoch,
            snapshot_id: id.clone(),
            position: bytes.len() as i64,
            replica_directory_id: who.directory_id,
            ..Default::default()
        };
        let name = METADATA_TOPIC.to_owned();
        let request = FetchSnapshotRequest {
            replica_id: who.replica_id,
            max_bytes: BYTES_MAX,
            topics: vec![FetchSnapshotTopic { name, partitions: vec![partition] }],
            cluster_id: Some(who.cluster_id.to_owned()),
        };
        let mut answer: FetchSnapshotResponse = connection.ask(&request).await?;
        let found = answer.topics.pop().and_then(|mut topic| topic.partitions.pop());
        let error = found.as_ref().map_or(answer.error_code, |found| found.error_code);
        // That it is gone is told as an unknown error: another one is offered then.
        let found =
            found.filter(|found| found.error_code == 0 && !found.unaligned_records.is_empty());
        let found = found.ok_or_else(|| {
            ClientError::from(ErrorCode::from_code(error))
                .context("fetching the metadata snapshot failed")
        })?;
        bytes.extend_from_slice(&found.unaligned_records);
        if bytes.len() as i64 >= found.size {
            return Ok(bytes);
        }
    }
}
