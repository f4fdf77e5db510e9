//! The records of the KRaft metadata log (KIP-631), which controllers write and every broker
//! applies.
//!
//! A record's value consists of a frame version, the record's type and version, and its body in the
//! flexible encoding.

use crate::WireError;
use crate::message::TaggedFields;
use crate::messages::QuotaEntity;
use crate::primitives::{Field, Reader, Version};
use model::varint::put_unsigned;
use model::{DirectoryId, TopicId};

/// The directory id of a replica that predates directory tracking (KIP-858). Weir's controllers
/// also assign it to a replica that an operator has elected without its original disk.
pub const MIGRATING: DirectoryId = DirectoryId::ZERO;
/// The directory id of a replica whose broker has not reported a directory yet (KIP-858).
pub const UNASSIGNED: DirectoryId = DirectoryId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
/// The directory id of a replica whose directory is lost. This id and the lower ones are reserved
/// and identify no real directory.
pub const LOST: DirectoryId = DirectoryId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
/// The only frame version.
const FRAME: u32 = 1;

macro_rules! records {
    ($($(#[$doc:meta])* $name:ident = $key:literal, $newest:literal { $($fields:tt)* })*) => {
        $(message! { $(#[$doc])* $name { $($fields)* } })*

        /// A record of the metadata log.
        #[allow(missing_docs)]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum MetadataRecord {
            $($name($name),)*
            /// A record of a known type that Weir does not use, as its type and raw body.
            Other(u32, Vec<u8>),
        }

        impl MetadataRecord {
            /// The record's type, and the newest version of that type that Weir supports.
            fn kind(&self) -> (u32, i16) {
                match self {
                    $(Self::$name(_) => ($key, $newest),)*
                    Self::Other(key, _) => (*key, 0),
                }
            }

            fn put_body(&self, out: &mut Vec<u8>, version: Version) {
                match self {
                    $(Self::$name(record) => record.write(out, version),)*
                    Self::Other(_, body) => out.extend_from_slice(body),
                }
            }

            fn read_body(reader: &mut Reader<'_>, key: u32, version: Version) -> Result<Self, WireError> {
                match key {
                    $($key if version.number <= $newest => {
                        $name::read(reader, version).map(Self::$name)
                    })*
                    key if OTHERS.contains(&key) && version.number == 0 => {
                        let body = reader.take(reader.rest().len())?;
                        Ok(Self::Other(key, body.to_vec()))
                    }
                    key => Err(WireError::UnknownRecord(key, version.number)),
                }
            }
        }

        #[cfg(test)]
        impl MetadataRecord {
            fn samples(random: &mut dyn FnMut() -> u64) -> Vec<(Self, Version)> {
                let mut all = Vec::new();
                $(for number in 0..=$newest {
                    let version = Version { number, flexible: true };
                    all.push((Self::$name($name::sample(random, version)), version));
                })*
                all
            }
        }
    };
}

/// The record types that Weir does not use: delegation tokens and ZooKeeper migration state.
const OTHERS: &[u32] = &[10, 21, 26];

message! {
    /// A listener of a node.
    Endpoint {
        name: String = String::new(), _,
        host: String = String::new(), _,
        port: u16 = 0, _,
        security_protocol: i16 = 0, _,
    }
}
message! {
    /// The range of levels of a feature that a node supports.
    SupportedFeature {
        name: String = String::new(), _,
        min_supported_version: i16 = 0, _,
        max_supported_version: i16 = 0, _,
    }
}

records! {
    /// Registers a broker, or a new incarnation of it.
    RegisterBrokerRecord = 0, 4 {
        broker_id: i32 = 0, _,
        is_migrating_zk_broker: bool = false, 2..,
        incarnation_id: TopicId = TopicId::ZERO, _,
        broker_epoch: i64 = 0, _,
        end_points: Vec<Endpoint> = Vec::new(), _,
        features: Vec<SupportedFeature> = Vec::new(), _,
        rack: Option<String> = None, _,
        fenced: bool = true, _,
        in_controlled_shutdown: bool = false, 1..,
        log_dirs: Vec<DirectoryId> = Vec::new(), 3.. in 0,
        cordoned_log_dirs: Option<Vec<DirectoryId>> = None, 4.. in 1,
    }
    /// Removes a broker's registration.
    UnregisterBrokerRecord = 1, 0 {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = 0, _,
    }
    /// Creates a topic.
    TopicRecord = 2, 0 {
        name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
    }
    /// Creates a partition, or holds its full state in a snapshot. Leader -1 means that there is no
    /// leader.
    PartitionRecord = 3, 2 {
        partition_id: i32 = -1, _,
        topic_id: TopicId = TopicId::ZERO, _,
        replicas: Vec<i32> = Vec::new(), _,
        isr: Vec<i32> = Vec::new(), _,
        removing_replicas: Vec<i32> = Vec::new(), _,
        adding_replicas: Vec<i32> = Vec::new(), _,
        leader: i32 = -1, _,
        leader_epoch: i32 = -1, _,
        partition_epoch: i32 = -1, _,
        directories: Vec<DirectoryId> = Vec::new(), 1..,
        leader_recovery_state: i8 = 0, _ in 0,
        eligible_leader_replicas: Option<Vec<i32>> = None, 2.. in 1,
        last_known_elr: Option<Vec<i32>> = None, 2.. in 2,
    }
    /// Sets a config of a topic (type 2), a broker (4) or a group (32). A null value deletes it.
    ConfigRecord = 4, 0 {
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        name: String = String::new(), _,
        value: Option<String> = None, _,
    }
    /// Changes a partition. Leader -2 and null fields mean unchanged.
    PartitionChangeRecord = 5, 2 {
        partition_id: i32 = -1, _,
        topic_id: TopicId = TopicId::ZERO, _,
        isr: Option<Vec<i32>> = None, _ in 0,
        leader: i32 = -2, _ in 1,
        replicas: Option<Vec<i32>> = None, _ in 2,
        removing_replicas: Option<Vec<i32>> = None, _ in 3,
        adding_replicas: Option<Vec<i32>> = None, _ in 4,
        leader_recovery_state: i8 = -1, _ in 5,
        eligible_leader_replicas: Option<Vec<i32>> = None, 2.. in 6,
        last_known_elr: Option<Vec<i32>> = None, 2.. in 7,
        directories: Option<Vec<DirectoryId>> = None, 1.. in 8,
    }
    /// Fences a broker. Only older clusters write this record.
    FenceBrokerRecord = 7, 0 {
        id: i32 = 0, _,
        epoch: i64 = 0, _,
    }
    /// Unfences a broker. Only older clusters write this record.
    UnfenceBrokerRecord = 8, 0 {
        id: i32 = 0, _,
        epoch: i64 = 0, _,
    }
    /// Deletes a topic.
    RemoveTopicRecord = 9, 0 {
        topic_id: TopicId = TopicId::ZERO, _,
    }
    /// Sets a user's credential for one SCRAM mechanism.
    UserScramCredentialRecord = 11, 0 {
        name: String = String::new(), _,
        mechanism: i8 = 0, _,
        salt: Vec<u8> = Vec::new(), _,
        stored_key: Vec<u8> = Vec::new(), _,
        server_key: Vec<u8> = Vec::new(), _,
        iterations: i32 = 0, _,
    }
    /// Sets the finalized level of a feature. Level 0 disables it.
    FeatureLevelRecord = 12, 0 {
        name: String = String::new(), _,
        feature_level: i16 = 0, _,
    }
    /// Sets or removes a client quota (KIP-546). The value is the bits of a double.
    ClientQuotaRecord = 14, 0 {
        entity: Vec<QuotaEntity> = Vec::new(), _,
        key: String = String::new(), _,
        value_bits: i64 = 0, _,
        remove: bool = false, _,
    }
    /// Allocates a block of producer ids. All ids below `next_producer_id` are taken.
    ProducerIdsRecord = 15, 0 {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = -1, _,
        next_producer_id: i64 = 0, _,
    }
    /// Changes a broker's registration. `fenced` is 1 to fence and -1 to unfence, and
    /// `in_controlled_shutdown` is 1 to start a controlled shutdown. 0 means unchanged.
    BrokerRegistrationChangeRecord = 17, 3 {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = 0, _,
        fenced: i8 = 0, _ in 0,
        in_controlled_shutdown: i8 = 0, 1.. in 1,
        log_dirs: Vec<DirectoryId> = Vec::new(), 2.. in 2,
        cordoned_log_dirs: Option<Vec<DirectoryId>> = None, 3.. in 3,
    }
    /// Creates an ACL.
    AccessControlEntryRecord = 18, 0 {
        id: TopicId = TopicId::ZERO, _,
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        pattern_type: i8 = 0, _,
        principal: String = String::new(), _,
        host: String = String::new(), _,
        operation: i8 = 0, _,
        permission_type: i8 = 0, _,
    }
    /// Deletes an ACL.
    RemoveAccessControlEntryRecord = 19, 0 {
        id: TopicId = TopicId::ZERO, _,
    }
    /// Changes nothing. It shows that the active controller is alive.
    NoOpRecord = 20, 0 {}
    /// Deletes a user's credential for one SCRAM mechanism.
    RemoveUserScramCredentialRecord = 22, 0 {
        name: String = String::new(), _,
        mechanism: i8 = 0, _,
    }
    /// Starts a metadata transaction, whose records apply atomically (KIP-868).
    BeginTransactionRecord = 23, 0 {
        name: Option<String> = None, _ in 0,
    }
    /// Commits the open metadata transaction.
    EndTransactionRecord = 24, 0 {}
    /// Aborts the open metadata transaction.
    AbortTransactionRecord = 25, 0 {
        reason: Option<String> = None, _ in 0,
    }
    /// Registers a controller.
    RegisterControllerRecord = 27, 0 {
        controller_id: i32 = 0, _,
        incarnation_id: TopicId = TopicId::ZERO, _,
        zk_migration_ready: bool = false, _,
        end_points: Vec<Endpoint> = Vec::new(), _,
        features: Vec<SupportedFeature> = Vec::new(), _,
    }
    /// Clears the eligible leader replicas of a topic, or of all topics if the name is empty
    /// (KIP-966).
    ClearElrRecord = 28, 0 {
        topic_name: String = String::new(), _,
    }
    /// Removes a controller's registration.
    UnregisterControllerRecord = 29, 0 {
        controller_id: i32 = 0, _,
    }
}

impl MetadataRecord {
    /// Decodes a record's value.
    ///
    /// # Errors
    /// The value is malformed, or its type or version is unknown. Skipping such a record would
    /// produce a wrong metadata image.
    pub fn decode(value: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(value);
        let (frame, key, number) = (reader.unsigned()?, reader.unsigned()?, reader.unsigned()?);
        let number = i16::try_from(number).unwrap_or(i16::MAX);
        if frame != FRAME {
            return Err(WireError::UnknownRecord(key, number));
        }
        let record = Self::read_body(&mut reader, key, Version { number, flexible: true })?;
        if reader.rest().is_empty() { Ok(record) } else { Err(WireError::Count) }
    }

    /// Encodes the record in the newest supported version.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_in(self.kind().1)
    }

    /// Encodes the record for brokers that do not support the newest versions, and omits the fields
    /// that only those versions have.
    #[must_use]
    pub fn encode_for_brokers(&self) -> Vec<u8> {
        // The newest versions of these two records only add cordoned log directories (KIP-1066).
        self.encode_in(match self {
            Self::RegisterBrokerRecord(_) => 3,
            Self::BrokerRegistrationChangeRecord(_) => 2,
            _ => self.kind().1,
        })
    }

    fn encode_in(&self, number: i16) -> Vec<u8> {
        let mut out = Vec::new();
        put_unsigned(&mut out, u64::from(FRAME));
        put_unsigned(&mut out, u64::from(self.kind().0));
        put_unsigned(&mut out, number as u64);
        self.put_body(&mut out, Version { number, flexible: true });
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_corrupt_values_never_panic() {
        let mut state = 1u64;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(12_345);
            state >> 30
        };
        for _ in 0..50 {
            for (record, version) in MetadataRecord::samples(&mut random) {
                let bytes = record.encode_in(version.number);
                assert_eq!(MetadataRecord::decode(&bytes), Ok(record.clone()), "{version:?}");
                for at in 0..bytes.len() {
                    let mut corrupt = bytes.clone();
                    corrupt[at] = random() as u8;
                    let _ = MetadataRecord::decode(&corrupt);
                    let _ = MetadataRecord::decode(&bytes[..at]);
                }
            }
        }
    }

    /// The expected bytes are those that Apache Kafka 4.4 writes.
    #[test]
    fn records_are_as_kafka_writes_them() {
        let topic = TopicRecord { name: "foo".to_owned(), topic_id: TopicId([7; 16]) };
        let bytes = [&[1, 2, 0, 4][..], b"foo", &[7; 16], &[0]].concat();
        assert_eq!(MetadataRecord::TopicRecord(topic).encode(), bytes);
        let change = PartitionChangeRecord {
            partition_id: 1,
            topic_id: TopicId([7; 16]),
            isr: Some(vec![2]),
            leader: 2,
            ..Default::default()
        };
        let tagged = [2, 0, 5, 2, 0, 0, 0, 2, 1, 4, 0, 0, 0, 2];
        let bytes = [&[1, 5, 2, 0, 0, 0, 1][..], &[7; 16], &tagged].concat();
        assert_eq!(MetadataRecord::PartitionChangeRecord(change).encode(), bytes);
    }

    #[test]
    fn unknown_record_type_or_version_is_an_error() {
        assert_eq!(MetadataRecord::decode(&[1, 99, 0, 0]), Err(WireError::UnknownRecord(99, 0)));
        assert_eq!(MetadataRecord::decode(&[1, 2, 1, 0]), Err(WireError::UnknownRecord(2, 1)));
        assert_eq!(MetadataRecord::decode(&[2, 2, 0, 0]), Err(WireError::UnknownRecord(2, 0)));
        assert_eq!(
            MetadataRecord::decode(&[1, 20, 0, 0]),
            Ok(MetadataRecord::NoOpRecord(NoOpRecord {}))
        );
        assert_eq!(MetadataRecord::decode(&[1, 20, 0, 0, 0]), Err(WireError::Count));
        let other = MetadataRecord::Other(10, vec![5, 6]);
        assert_eq!(MetadataRecord::decode(&[1, 10, 0, 5, 6]), Ok(other.clone()));
        assert_eq!(other.encode(), [1, 10, 0, 5, 6]);
    }
}
