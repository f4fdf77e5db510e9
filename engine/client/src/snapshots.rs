//! Fetches a snapshot of the metadata log from the active controller (KIP-630).

use crate::Connection;
use crate::error::ClientError;
use model::{DirectoryId, ErrorCode};
use wire::messages::{
    FetchSnapshotPartition, FetchSnapshotRequest, FetchSnapshotResponse, FetchSnapshotTopic,
    METADATA_TOPIC, SnapshotId,
};

const BYTES_MAX: i32 = 8 * 1024 * 1024;

/// The identity of the node that fetches a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Fetcher<'f> {
    /// The node ID.
    pub replica_id: i32,
    /// The controller's directory ID. A broker has none.
    pub directory_id: DirectoryId,
    /// The cluster ID.
    pub cluster_id: &'f str,
    /// The epoch of the leader that receives the request.
    pub leader_epoch: i32,
}

/// Downloads a whole snapshot file.
///
/// # Errors
/// The request fails, the snapshot no longer exists, or the leader has changed.
pub async fn fetch_snapshot(
    connection: &mut Connection,
    fetcher: Fetcher<'_>,
    id: &SnapshotId,
) -> Result<Vec<u8>, ClientError> {
    let mut bytes = Vec::new();
    loop {
        let partition = FetchSnapshotPartition {
            current_leader_epoch: fetcher.leader_epoch,
            snapshot_id: id.clone(),
            position: bytes.len() as i64,
            replica_directory_id: fetcher.directory_id,
            ..Default::default()
        };
        let name = METADATA_TOPIC.to_owned();
        let request = FetchSnapshotRequest {
            replica_id: fetcher.replica_id,
            max_bytes: BYTES_MAX,
            topics: vec![FetchSnapshotTopic { name, partitions: vec![partition] }],
            cluster_id: Some(fetcher.cluster_id.to_owned()),
        };
        let mut response: FetchSnapshotResponse = connection.request(&request).await?;
        let found = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
        let error = found.as_ref().map_or(response.error_code, |found| found.error_code);
        // A deleted snapshot is reported as an unknown error. The leader then offers another one.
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
