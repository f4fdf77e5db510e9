//! The file in which a controller persists its identity, the voters and its Raft election state.

use crate::error::{QuorumError, file_error};
use crate::reserve;
use crate::voters::{VoterAt, as_text, key};
use model::{DirectoryId, TopicId, crc32c};
use raft::ElectionState;
use runtime::fs;
use runtime::random;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const NAME: &str = "controller.json";
/// The start of the file's last field, which is the checksum of all preceding bytes.
const SEAL: &str = ",\n  \"crc32c\": ";

/// Whether this directory contains a controller's state file.
#[must_use]
pub fn has_log_in(dir: &Path) -> bool {
    fs::list(&dir.join(crate::files::LOG_DIR))
        .is_ok_and(|names| names.iter().any(|name| name == NAME))
}

/// The persistent identity of a controller. It ties a metadata directory to one node of one
/// cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeIdentity {
    pub(crate) node_id: i32,
    /// Distinguishes this disk from earlier disks of the same node.
    #[serde(with = "as_text")]
    pub(crate) directory_id: DirectoryId,
    /// The cluster id, or empty until the node has found a cluster.
    pub(crate) cluster_id: String,
    /// The voter set from when the node discovered the cluster, or last saw its id among the
    /// voters, with any directory id.
    pub(crate) voters: Vec<VoterAt>,
    epoch: i32,
    voted_for: Option<i32>,
    /// The directory id of the candidate in `voted_for`.
    #[serde(default, with = "as_text")]
    voted_for_directory_id: DirectoryId,
    /// All records below this offset were fsynced and committed. A log that ends earlier at startup
    /// is corrupt.
    pub(crate) synced_to: i64,
    /// Startup has discarded an invalid last write, and the log has not caught up since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unsure: bool,
}

/// Generates a random id.
pub(crate) fn fresh_id() -> TopicId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
    bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
    TopicId::from_random(bytes)
}

impl NodeIdentity {
    /// Creates the identity of a node with a new disk.
    pub(crate) fn new(node_id: i32) -> Self {
        Self {
            node_id,
            directory_id: DirectoryId(fresh_id().0),
            cluster_id: String::new(),
            voters: Vec::new(),
            epoch: 0,
            voted_for: None,
            voted_for_directory_id: DirectoryId::ZERO,
            synced_to: 0,
            is_unsure: false,
        }
    }

    pub(crate) fn election_state(&self) -> ElectionState {
        let voted_for = self.voted_for.map(|id| key(id, self.voted_for_directory_id));
        ElectionState { epoch: self.epoch, voted_for }
    }

    pub(crate) fn set_election_state(&mut self, state: ElectionState) {
        self.epoch = state.epoch;
        self.voted_for = state.voted_for.map(|who| who.id.0);
        let directory_id = state.voted_for.map_or(0, |who| who.directory_id);
        self.voted_for_directory_id = DirectoryId(directory_id.to_be_bytes());
    }
}

fn path_in(dir: &Path) -> PathBuf {
    dir.join(crate::files::LOG_DIR).join(NAME)
}

/// The result of reading the state file at startup.
pub(crate) enum Read {
    /// The file does not exist, so the controller is new.
    Missing,
    Known(NodeIdentity),
    /// The file is corrupt. Holds the reason, and the unverified content if it can be parsed.
    Corrupt(String, Option<NodeIdentity>),
}

/// Reads the state file of the given node.
///
/// # Errors
/// The file cannot be read, or belongs to another node.
pub(crate) async fn read(dir: &Path, node_id: i32) -> Result<Read, QuorumError> {
    match read_any(dir).await? {
        // A controller that has never joined a cluster has cast no vote, so its id may change.
        Read::Known(read) if read.node_id != node_id && read.cluster_id.is_empty() => {
            Ok(Read::Known(NodeIdentity { node_id, ..read }))
        }
        Read::Known(read) if read.node_id != node_id => Err(QuorumError::Configuration(format!(
            "{}: the file belongs to the controller with node.id={owner}, not {node_id}; \
             start with --node.id {owner}, or choose another directory",
            path_in(dir).display(),
            owner = read.node_id
        ))),
        read => Ok(read),
    }
}

/// Reads the state file without checking the node id.
///
/// # Errors
/// The file cannot be read.
pub(crate) async fn read_any(dir: &Path) -> Result<Read, QuorumError> {
    let path = path_in(dir);
    let bytes = match fs::read(&path).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Read::Missing),
        Err(error) if fs::is_unreadable(&error) => Vec::new(),
        Err(error) => return Err(file_error(&path, "read", &error)),
    };
    let corrupt = |why| {
        let why = format!("{}: the file is corrupt: {why}", path.display());
        Read::Corrupt(why, serde_json::from_slice(&bytes).ok())
    };
    Ok(decode(&bytes).map_or_else(corrupt, Read::Known))
}

fn encode(identity: &NodeIdentity) -> String {
    let text = serde_json::to_string_pretty(identity).expect("plain values");
    with_checksum(text.strip_suffix("\n}").expect("an object"))
}

fn with_checksum(fields: &str) -> String {
    format!("{fields}{SEAL}{}\n}}", crc32c::checksum(fields.as_bytes()))
}

fn decode(bytes: &[u8]) -> Result<NodeIdentity, String> {
    let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
    // Files from earlier versions have no checksum.
    if text.rsplit_once(SEAL).is_some_and(|(fields, _)| with_checksum(fields) != text.trim_end()) {
        return Err("the checksum does not match".to_owned());
    }
    serde_json::from_str(text).map_err(|error| error.to_string())
}

/// The path of the state file, if the file is not that of `identity`.
pub(crate) async fn find_corrupt(dir: &Path, identity: &NodeIdentity) -> Option<PathBuf> {
    let path = path_in(dir);
    let is_intact = match fs::read_uncached(&path).await {
        Ok(bytes) => decode(&bytes).is_ok_and(|read| read == *identity),
        Err(error) => fs::is_transient(&error),
    };
    (!is_intact).then_some(path)
}

/// Replaces the state file atomically and durably.
///
/// # Errors
/// A disk operation failed.
pub(crate) async fn write(dir: &Path, identity: &NodeIdentity) -> Result<(), QuorumError> {
    let path = path_in(dir);
    let (log_dir, text) = (dir.join(crate::files::LOG_DIR), encode(identity));
    let put = reserve::write(&log_dir, async || fs::replace(&path, text.as_bytes()).await).await;
    put.map_err(|error| file_error(&path, "write", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bit_flip_never_changes_the_decoded_election_state() {
        let kept =
            NodeIdentity { epoch: 12, voted_for: Some(3), synced_to: 77, ..NodeIdentity::new(1) };
        let whole = encode(&kept).into_bytes();
        assert_eq!(decode(&whole).as_ref(), Ok(&kept));
        assert_eq!(decode(&serde_json::to_vec_pretty(&kept).unwrap()).as_ref(), Ok(&kept));
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bytes).ok().is_none_or(|read| read == kept), "bit {bit}");
        }
    }
}
