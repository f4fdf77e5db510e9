//! The table of Kafka's error codes, with the name, number, retriability and description of each.

macro_rules! error_codes {
    ($($name:ident = $code:literal, $retriable:literal, $meaning:literal;)*) => {
        /// An error code of the Kafka protocol.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ErrorCode { $(#[doc = $meaning] $name = $code,)* }

        impl ErrorCode {
            /// Every code, in the table's order.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Whether a retry of the same request may succeed.
            #[must_use]
            pub fn is_retriable(self) -> bool {
                match self { $(Self::$name => $retriable,)* }
            }

            /// A one-sentence description of the error.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => $meaning,)* }
            }
        }
    };
}

error_codes! {
    UnknownServerError = -1, false, "The broker hit an unexpected error; check its log.";
    None = 0, false, "No error.";
    OffsetOutOfRange = 1, false, "The offset is below the log start or above the log end.";
    CorruptMessage = 2, true, "The batch is corrupt: its checksum or length is wrong.";
    UnknownTopicOrPartition = 3, true, "This broker does not know the topic or partition.";
    InvalidFetchSize = 4, false, "The fetch size is not valid.";
    LeaderNotAvailable = 5, true, "The partition has no leader at the moment.";
    NotLeaderOrFollower = 6, true, "This broker does not lead or follow the partition; refresh metadata.";
    RequestTimedOut = 7, true, "The request timed out.";
    BrokerNotAvailable = 8, false, "The broker is not available.";
    ReplicaNotAvailable = 9, true, "The replica is not available.";
    MessageTooLarge = 10, false, "The batch is larger than max.message.bytes.";
    StaleControllerEpoch = 11, false, "Another controller has become active.";
    OffsetMetadataTooLarge = 12, false, "The metadata of the offset commit is too large.";
    NetworkException = 13, true, "The connection closed before the response arrived.";
    CoordinatorLoadInProgress = 14, true, "The coordinator is still loading its state; retry.";
    CoordinatorNotAvailable = 15, true, "There is no coordinator at the moment.";
    NotCoordinator = 16, true, "This broker is not the coordinator.";
    InvalidTopicException = 17, false, "The topic name is not allowed.";
    RecordListTooLarge = 18, false, "The batches are larger than a segment.";
    NotEnoughReplicas = 19, true, "The ISR is smaller than min.insync.replicas.";
    NotEnoughReplicasAfterAppend = 20, true, "The batch was appended, but the ISR fell below min.insync.replicas.";
    InvalidRequiredAcks = 21, false, "acks must be -1, 0 or 1.";
    IllegalGeneration = 22, false, "The group generation is not the current one.";
    InconsistentGroupProtocol = 23, false, "The member has no protocol in common with the group.";
    InvalidGroupId = 24, false, "The group id is not valid.";
    UnknownMemberId = 25, false, "The coordinator does not know this member.";
    InvalidSessionTimeout = 26, false, "The session timeout is out of range.";
    RebalanceInProgress = 27, false, "The group is rebalancing; the member must rejoin.";
    InvalidCommitOffsetSize = 28, false, "The offset commit is too large.";
    TopicAuthorizationFailed = 29, false, "The ACLs deny this operation on the topic.";
    GroupAuthorizationFailed = 30, false, "The ACLs deny this operation on the group.";
    ClusterAuthorizationFailed = 31, false, "The ACLs deny this operation on the cluster.";
    InvalidTimestamp = 32, false, "The timestamp is out of the accepted range.";
    UnsupportedSaslMechanism = 33, false, "The SASL mechanism is not enabled.";
    IllegalSaslState = 34, false, "The request is out of order in the SASL exchange.";
    UnsupportedVersion = 35, false, "The version of this API is not supported.";
    TopicAlreadyExists = 36, false, "A topic with this name exists.";
    InvalidPartitions = 37, false, "The number of partitions is below 1 or too large.";
    InvalidReplicationFactor = 38, false, "The replication factor is below 1 or above the number of brokers.";
    InvalidReplicaAssignment = 39, false, "The replica assignment is not valid.";
    InvalidConfig = 40, false, "The configuration is not valid.";
    NotController = 41, true, "This broker is not the controller.";
    InvalidRequest = 42, false, "The request is malformed or inconsistent.";
    UnsupportedForMessageFormat = 43, false, "The message format does not support this operation.";
    PolicyViolation = 44, false, "The request violates a policy.";
    OutOfOrderSequenceNumber = 45, false, "The producer's sequence number is out of order.";
    DuplicateSequenceNumber = 46, false, "The producer's sequence number was used before.";
    InvalidProducerEpoch = 47, false, "The producer epoch is stale.";
    InvalidTxnState = 48, false, "The transaction is in the wrong state.";
    InvalidProducerIdMapping = 49, false, "The producer id does not belong to the transactional id.";
    InvalidTransactionTimeout = 50, false, "The transaction timeout is larger than allowed.";
    ConcurrentTransactions = 51, true, "Another transaction of this producer is completing.";
    TransactionCoordinatorFenced = 52, false, "The transaction coordinator was replaced.";
    TransactionalIdAuthorizationFailed = 53, false, "The ACLs deny this operation on the transactional id.";
    SecurityDisabled = 54, false, "The broker has no authorizer configured.";
    OperationNotAttempted = 55, false, "The operation was skipped because another part of the request failed.";
    KafkaStorageError = 56, true, "The partition's log is unavailable because of a storage error.";
    LogDirNotFound = 57, false, "The log directory does not exist.";
    SaslAuthenticationFailed = 58, false, "Authentication failed.";
    UnknownProducerId = 59, false, "The broker holds no state for this producer id.";
    ReassignmentInProgress = 60, false, "A reassignment is in progress.";
    DelegationTokenAuthDisabled = 61, false, "Delegation tokens are disabled.";
    DelegationTokenNotFound = 62, false, "The delegation token does not exist.";
    DelegationTokenOwnerMismatch = 63, false, "Only its owner may use the delegation token.";
    DelegationTokenRequestNotAllowed = 64, false, "This connection may not send delegation token requests.";
    DelegationTokenAuthorizationFailed = 65, false, "The ACLs deny this operation on the delegation token.";
    DelegationTokenExpired = 66, false, "The delegation token expired.";
    InvalidPrincipalType = 67, false, "The principal type is not supported.";
    NonEmptyGroup = 68, false, "The group still has members.";
    GroupIdNotFound = 69, false, "The group does not exist.";
    FetchSessionIdNotFound = 70, true, "The fetch session does not exist.";
    InvalidFetchSessionEpoch = 71, true, "The fetch session epoch is not the expected one.";
    ListenerNotFound = 72, true, "The leader has no such listener.";
    TopicDeletionDisabled = 73, false, "The cluster does not allow topic deletion.";
    FencedLeaderEpoch = 74, true, "The request's leader epoch is older than the broker's.";
    UnknownLeaderEpoch = 75, true, "The request's leader epoch is newer than the broker's.";
    UnsupportedCompressionType = 76, false, "This API version does not support the compression codec.";
    StaleBrokerEpoch = 77, false, "The broker epoch is stale.";
    OffsetNotAvailable = 78, true, "The leader's high watermark has not caught up yet.";
    MemberIdRequired = 79, false, "The member must rejoin with the member id in this response.";
    PreferredLeaderNotAvailable = 80, true, "The preferred leader is not available.";
    GroupMaxSizeReached = 81, false, "The group already has its maximum number of members.";
    FencedInstanceId = 82, false, "Another member took over this instance id.";
    EligibleLeadersNotAvailable = 83, true, "No eligible leader is available.";
    ElectionNotNeeded = 84, true, "The partition already has the requested leader.";
    NoReassignmentInProgress = 85, false, "No reassignment is in progress.";
    GroupSubscribedToTopic = 86, false, "The group is subscribed to the topic.";
    InvalidRecord = 87, false, "The records failed validation on the broker.";
    UnstableOffsetCommit = 88, true, "There are unfinished transactional offset commits.";
    ThrottlingQuotaExceeded = 89, true, "The client has exceeded its quota.";
    ProducerFenced = 90, false, "A newer producer has this transactional id.";
    ResourceNotFound = 91, false, "The resource does not exist.";
    DuplicateResource = 92, false, "The resource exists already.";
    UnacceptableCredential = 93, false, "The credential is not acceptable.";
    InconsistentVoterSet = 94, false, "The voter sets differ.";
    InvalidUpdateVersion = 95, false, "The update version is not valid.";
    FeatureUpdateFailed = 96, false, "The features could not be updated.";
    PrincipalDeserializationFailure = 97, false, "The principal could not be read.";
    SnapshotNotFound = 98, false, "The snapshot does not exist.";
    PositionOutOfRange = 99, false, "The position is out of range.";
    UnknownTopicId = 100, true, "This broker does not know the topic id.";
    DuplicateBrokerRegistration = 101, false, "The broker is registered already.";
    BrokerIdNotRegistered = 102, false, "The broker id is not registered.";
    InconsistentTopicId = 103, true, "The topic id differs from the session's.";
    InconsistentClusterId = 104, false, "The cluster id differs.";
    TransactionalIdNotFound = 105, false, "The transactional id does not exist.";
    FetchSessionTopicIdError = 106, true, "The fetch session mixes topic ids and topic names.";
    IneligibleReplica = 107, false, "The replica may not join the ISR.";
    NewLeaderElected = 108, false, "The ISR change elected a new leader.";
    OffsetMovedToTieredStorage = 109, false, "The offset is in tiered storage.";
    FencedMemberEpoch = 110, false, "The member epoch is fenced; rejoin.";
    UnreleasedInstanceId = 111, false, "The instance id is still in use.";
    UnsupportedAssignor = 112, false, "The assignor is not supported.";
    StaleMemberEpoch = 113, false, "The member epoch is out of date; retry with the current one.";
    MismatchedEndpointType = 114, false, "The endpoint is of the wrong type.";
    UnsupportedEndpointType = 115, false, "The endpoint type is not supported.";
    UnknownControllerId = 116, false, "The controller id is not known.";
    UnknownSubscriptionId = 117, false, "The telemetry subscription id is not known.";
    TelemetryTooLarge = 118, false, "The telemetry is too large.";
    InvalidRegistration = 119, false, "The broker registration is not valid.";
    TransactionAbortable = 120, false, "The transaction must be aborted.";
    InvalidRecordState = 121, false, "The share-group record state is not valid.";
    ShareSessionNotFound = 122, true, "The share session does not exist.";
    InvalidShareSessionEpoch = 123, true, "The share session epoch is not valid.";
    FencedStateEpoch = 124, false, "The share state epoch is fenced.";
    InvalidVoterKey = 125, false, "The voter key does not match.";
    DuplicateVoter = 126, false, "The controller is already a voter.";
    VoterNotFound = 127, false, "The controller is not a voter.";
    InvalidRegularExpression = 128, false, "The regular expression is not valid.";
    RebootstrapRequired = 129, false, "The client must bootstrap again.";
    StreamsInvalidTopology = 130, false, "The topology is not valid.";
    StreamsInvalidTopologyEpoch = 131, false, "The topology epoch is not valid.";
    StreamsTopologyFenced = 132, false, "The topology epoch is stale.";
    ShareSessionLimitReached = 133, true, "The broker has its maximum number of share sessions.";
    GroupDeletionFailed = 134, false, "The group could not be deleted.";
    StreamsTopologyDescriptionUpdateFailed = 135, false, "The topology description could not be stored.";
    ControllerIdNotRegistered = 136, false, "The controller is not registered.";
}

impl ErrorCode {
    /// The number on the wire.
    #[must_use]
    pub fn code(self) -> i16 {
        self as i16
    }

    /// The code with this number; `UnknownServerError` for numbers newer than the table.
    #[must_use]
    pub fn from_code(code: i16) -> Self {
        Self::ALL.iter().copied().find(|e| e.code() == code).unwrap_or(Self::UnknownServerError)
    }

    /// Whether an ACL denied the request.
    #[must_use]
    pub fn is_authorization_failure(self) -> bool {
        matches!(
            self,
            Self::TopicAuthorizationFailed
                | Self::GroupAuthorizationFailed
                | Self::ClusterAuthorizationFailed
                | Self::TransactionalIdAuthorizationFailed
        )
    }

    /// Kafka's name for the error, such as `OFFSET_OUT_OF_RANGE`.
    #[must_use]
    pub fn name(self) -> String {
        let mut name = String::new();
        for c in format!("{self:?}").chars() {
            if c.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(c.to_ascii_uppercase());
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_are_contiguous_and_round_trip() {
        for (index, code) in ErrorCode::ALL.iter().enumerate() {
            assert_eq!(usize::try_from(code.code() + 1), Ok(index));
            assert_eq!(ErrorCode::from_code(code.code()), *code);
        }
        assert_eq!(ErrorCode::OffsetOutOfRange.name(), "OFFSET_OUT_OF_RANGE");
        assert_eq!(ErrorCode::from_code(9999), ErrorCode::UnknownServerError);
    }
}
