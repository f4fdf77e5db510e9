//! The KRaft control records in the metadata log and its snapshots (KIP-595, KIP-630, KIP-853).

use crate::WireError;
use crate::message::TaggedFields;
use crate::primitives::{Field, Reader, Version};
use model::DirectoryId;

message! {
    /// A voter.
    VoterId {
        voter_id: i32 = 0, _,
        voter_directory_id: DirectoryId = DirectoryId::ZERO, 1..,
    }
}
message! {
    /// The first record of each leader epoch. It names the leader and the voters that elected it.
    LeaderChange {
        version: i16 = 0, _,
        leader_id: i32 = 0, _,
        voters: Vec<VoterId> = Vec::new(), _,
        granting_voters: Vec<VoterId> = Vec::new(), _,
    }
}
message! {
    /// The finalized `kraft.version`. At level 1, the voter set is stored in `Voters` records.
    KRaftVersion {
        version: i16 = 0, _,
        k_raft_version: i16 = 0, _,
    }
}
message! {
    /// A listener of a voter.
    VoterEndpoint {
        name: String = String::new(), _,
        host: String = String::new(), _,
        port: u16 = 0, _,
    }
}
message! {
    /// The range of `kraft.version` levels that a voter supports.
    KRaftVersions {
        min_supported_version: i16 = 0, _,
        max_supported_version: i16 = 0, _,
    }
}
message! {
    /// A voter with its endpoints.
    VoterRecord {
        voter_id: i32 = 0, _,
        voter_directory_id: DirectoryId = DirectoryId::ZERO, _,
        endpoints: Vec<VoterEndpoint> = Vec::new(), _,
        k_raft_version_feature: KRaftVersions = KRaftVersions::default(), _,
    }
}
message! {
    /// The complete voter set.
    Voters {
        version: i16 = 0, _,
        voters: Vec<VoterRecord> = Vec::new(), _,
    }
}
message! {
    /// The first record of a snapshot.
    SnapshotHeader {
        version: i16 = 0, _,
        last_contained_log_timestamp: i64 = 0, _,
    }
}
message! {
    /// The last record of a snapshot.
    SnapshotFooter {
        version: i16 = 0, _,
    }
}

impl Voters {
    /// Decodes a control record, or returns `None` if its key has another type.
    ///
    /// # Errors
    /// The value is malformed.
    pub fn read_from(key: &[u8], value: &[u8]) -> Result<Option<Self>, WireError> {
        read_if(VOTERS, key, value)
    }
}

impl KRaftVersion {
    /// Decodes a control record, or returns `None` if its key has another type.
    ///
    /// # Errors
    /// The value is malformed.
    pub fn read_from(key: &[u8], value: &[u8]) -> Result<Option<Self>, WireError> {
        read_if(K_RAFT_VERSION, key, value)
    }
}

fn read_if<T: Field>(kind: u8, key: &[u8], value: &[u8]) -> Result<Option<T>, WireError> {
    let version = Version { number: 0, flexible: true };
    (key == [0, 0, 0, kind]).then(|| T::read(&mut Reader::new(value), version)).transpose()
}

/// The control record type of `KRaftVersion`.
const K_RAFT_VERSION: u8 = 5;
/// The control record type of `Voters`.
const VOTERS: u8 = 6;

/// A KRaft control record of any type.
#[allow(missing_docs)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlRecord {
    LeaderChange(LeaderChange),
    SnapshotHeader(SnapshotHeader),
    SnapshotFooter(SnapshotFooter),
    KRaftVersion(KRaftVersion),
    Voters(Voters),
}

impl ControlRecord {
    /// Returns the record's encoded key and value.
    #[must_use]
    pub fn encode(&self) -> ([u8; 4], Vec<u8>) {
        let version = Version { number: 0, flexible: true };
        let mut value = Vec::new();
        let kind = match self {
            Self::LeaderChange(record) => {
                record.write(&mut value, version);
                2
            }
            Self::SnapshotHeader(record) => {
                record.write(&mut value, version);
                3
            }
            Self::SnapshotFooter(record) => {
                record.write(&mut value, version);
                4
            }
            Self::KRaftVersion(record) => {
                record.write(&mut value, version);
                K_RAFT_VERSION
            }
            Self::Voters(record) => {
                record.write(&mut value, version);
                VOTERS
            }
        };
        ([0, 0, 0, kind], value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages as theirs;
    use kafka_protocol::protocol::Decodable;

    #[test]
    fn control_records_are_decoded_by_an_independent_codec() {
        let voter = VoterRecord {
            voter_id: 7,
            voter_directory_id: DirectoryId([3; 16]),
            endpoints: vec![VoterEndpoint { name: "C".into(), host: "h".into(), port: 9093 }],
            k_raft_version_feature: KRaftVersions {
                max_supported_version: 1,
                ..Default::default()
            },
        };
        let voters = Voters { voters: vec![voter], ..Default::default() };
        let reported = ControlRecord::Voters(voters);
        let (key, value) = reported.encode();
        assert_eq!(key, [0, 0, 0, 6]);
        assert_eq!(
            ControlRecord::Voters(Voters::read_from(&key, &value).unwrap().unwrap()),
            reported
        );
        let read = theirs::VotersRecord::decode(&mut &value[..], 0).unwrap();
        let (voter, endpoint) = (&read.voters[0], &read.voters[0].endpoints[0]);
        assert_eq!((voter.voter_id.0, endpoint.port, &*endpoint.host), (7, 9093, "h"));
        assert_eq!(voter.k_raft_version_feature.max_supported_version, 1);
        let voters = vec![VoterId { voter_id: 1, ..Default::default() }];
        let change = LeaderChange { leader_id: 1, voters, ..Default::default() };
        let (_, value) = ControlRecord::LeaderChange(change).encode();
        let read = theirs::LeaderChangeMessage::decode(&mut &value[..], 0).unwrap();
        assert_eq!((read.leader_id.0, read.voters[0].voter_id), (1, 1));
        let header = SnapshotHeader { last_contained_log_timestamp: 5, ..Default::default() };
        let (_, value) = ControlRecord::SnapshotHeader(header).encode();
        let read = theirs::SnapshotHeaderRecord::decode(&mut &value[..], 0).unwrap();
        assert_eq!(read.last_contained_log_timestamp, 5);
    }
}
