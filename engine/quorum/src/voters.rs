//! The voter set and its control records in the metadata log (KIP-853).

use crate::error::QuorumError;
use model::{DirectoryId, RecordBatch};
use raft::{NodeId, ReplicaKey};
use serde::{Deserialize, Serialize};
use wire::control_records::{
    ControlRecord, KRaftVersion, KRaftVersions, VoterEndpoint, VoterRecord, Voters,
};

/// A voter's identity and endpoint.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct VoterAt {
    /// The voter's `node.id`.
    pub(crate) id: i32,
    /// The id of the directory that holds the voter's log and election state, or zero if unknown.
    #[serde(default, with = "as_text")]
    pub(crate) directory_id: DirectoryId,
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Serializes an id in the text form that Kafka's tools print.
pub(crate) mod as_text {
    use model::DirectoryId;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(id: &DirectoryId, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&id.to_string())
    }

    pub(crate) fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<DirectoryId, D::Error> {
        let text = String::deserialize(from)?;
        DirectoryId::parse(&text)
            .ok_or_else(|| de::Error::custom(format!("{text:?} is not a valid id")))
    }
}

/// Builds the replica key by which `raft` identifies a controller.
pub(crate) fn key(id: i32, directory_id: DirectoryId) -> ReplicaKey {
    ReplicaKey { id: NodeId(id), directory_id: u128::from_be_bytes(directory_id.0) }
}

pub(crate) fn keys(voters: &[VoterAt]) -> Vec<ReplicaKey> {
    voters.iter().map(VoterAt::key).collect()
}

/// Formats HOST:PORT, with brackets around an IPv6 address.
pub(crate) fn address_of(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl VoterAt {
    pub(crate) fn key(&self) -> ReplicaKey {
        key(self.id, self.directory_id)
    }

    pub(crate) fn address(&self) -> String {
        address_of(&self.host, self.port)
    }
}

/// Builds the voters record. `listener` is the name of every voter's endpoint.
pub(crate) fn record(voters: &[VoterAt], listener: &str) -> ControlRecord {
    let voter = |voter: &VoterAt| VoterRecord {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        endpoints: vec![VoterEndpoint {
            name: listener.to_owned(),
            host: voter.host.clone(),
            port: voter.port,
        }],
        k_raft_version_feature: KRaftVersions { max_supported_version: 1, ..Default::default() },
    };
    let voters = voters.iter().map(voter).collect();
    ControlRecord::Voters(Voters { voters, ..Voters::default() })
}

/// Builds the record for `kraft.version=1`, under which voters records define the quorum.
pub(crate) fn version() -> ControlRecord {
    ControlRecord::KRaftVersion(KRaftVersion { k_raft_version: 1, ..Default::default() })
}

/// Returns the voter set from the batch's last voters record, if it has one.
///
/// # Errors
/// A record cannot be decoded.
pub(crate) fn voters_in(batch: RecordBatch<'_>) -> Result<Option<Vec<VoterAt>>, QuorumError> {
    if !batch.is_control() {
        return Ok(None);
    }
    let mut latest = None;
    for (key, value) in metadata::log::records(batch).map_err(QuorumError::Corrupt)? {
        let read = Voters::read_from(&key, &value);
        let Some(read) = read.map_err(|error| {
            QuorumError::Corrupt(format!("the voters record cannot be read: {error}"))
        })?
        else {
            continue;
        };
        let voter = |voter: VoterRecord| {
            let VoterEndpoint { host, port, .. } =
                voter.endpoints.into_iter().next().unwrap_or_default();
            VoterAt { id: voter.voter_id, directory_id: voter.voter_directory_id, host, port }
        };
        latest = Some(read.voters.into_iter().map(voter).collect());
    }
    Ok(latest)
}
