//! The voter set and its control records in the metadata log (KIP-853).

use crate::error::QuorumError;
use model::{DirectoryId, RecordBatch};
use raft::{NodeId, ReplicaKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use wire::control_records::{
    ControlRecord, KRaftVersion, KRaftVersions, VoterEndpoint, VoterRecord, Voters,
};
use wire::messages::ControllerListener;

/// A voter's identity and endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct VoterAt {
    /// The voter's `node.id`.
    pub(crate) id: i32,
    /// The id of the directory that holds the voter's log and election state, or zero if unknown.
    #[serde(default, with = "as_text")]
    pub(crate) directory_id: DirectoryId,
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The host and port of each listener by its name, if the voter has several. `host` and `port`
    /// are then those of one of them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) listeners: BTreeMap<String, (String, u16)>,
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
    /// A voter at the first of these listeners, or `None` if there is none.
    pub(crate) fn of(
        id: i32,
        directory_id: DirectoryId,
        listeners: &[ControllerListener],
    ) -> Option<Self> {
        let ControllerListener { host, port, .. } = listeners.first()?.clone();
        let several = listeners.iter().filter(|_| listeners.len() > 1);
        let listeners = several.map(|one| (one.name.clone(), (one.host.clone(), one.port)));
        Some(Self { id, directory_id, host, port, listeners: listeners.collect() })
    }

    /// The voter with the address of the named listener, if it has one of that name.
    pub(crate) fn on_listener(mut self, name: &str) -> Self {
        if let Some(at) = self.listeners.get(name) {
            (self.host, self.port) = at.clone();
        }
        self
    }

    /// All listeners, beginning with that of `host` and `port`. A sole listener is called `name`.
    pub(crate) fn endpoints(&self, name: &str) -> Vec<ControllerListener> {
        let listener = |name: &str, host: &str, port| ControllerListener {
            name: name.to_owned(),
            host: host.to_owned(),
            port,
        };
        if self.listeners.is_empty() {
            return vec![listener(name, &self.host, self.port)];
        }
        let all = self.listeners.iter().map(|(name, (host, port))| listener(name, host, *port));
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|one| (&one.host, one.port) != (&self.host, self.port));
        all
    }

    pub(crate) fn key(&self) -> ReplicaKey {
        key(self.id, self.directory_id)
    }

    pub(crate) fn address(&self) -> String {
        address_of(&self.host, self.port)
    }
}

/// Builds the voters record. `listener` names the endpoint of each voter that has only one.
pub(crate) fn record(voters: &[VoterAt], listener: &str) -> ControlRecord {
    let endpoint = |ControllerListener { name, host, port }| VoterEndpoint { name, host, port };
    let voter = |voter: &VoterAt| VoterRecord {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        endpoints: voter.endpoints(listener).into_iter().map(endpoint).collect(),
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
            let (id, directory_id) = (voter.voter_id, voter.voter_directory_id);
            let listener =
                |VoterEndpoint { name, host, port }| ControllerListener { name, host, port };
            let listeners = Vec::from_iter(voter.endpoints.into_iter().map(listener));
            let without_address = VoterAt { id, directory_id, ..VoterAt::default() };
            VoterAt::of(id, directory_id, &listeners).unwrap_or(without_address)
        };
        latest = Some(read.voters.into_iter().map(voter).collect());
    }
    Ok(latest)
}
