//! The table of Kafka APIs, with each key's supported versions and first flexible version. The
//! ApiVersions response is built from it.

/// One row of the API table.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// The API.
    pub key: ApiKey,
    /// Kafka's name for the API.
    pub name: &'static str,
    /// The lowest version that ApiVersions advertises.
    pub advertised_min: i16,
    /// The lowest version that is served. It differs from `advertised_min` only for Produce,
    /// because old librdkafka versions compress only if version 0 is advertised (KAFKA-18659).
    pub version_min: i16,
    /// The highest version that is served.
    pub version_max: i16,
    /// The first version with compact types and tagged fields (KIP-482).
    pub flexible_since: i16,
}

macro_rules! apis {
    (@table $($name:ident = $key:literal, $advertised:literal, $min:literal..=$max:literal,
       $flexible:literal;)*) => {
        &[$(Api {
            key: ApiKey::$name,
            name: stringify!($name),
            advertised_min: $advertised,
            version_min: $min,
            version_max: $max,
            flexible_since: $flexible,
        },)*]
    };
    (served {
        $($name:ident = $key:literal, $advertised:literal, $min:literal..=$max:literal, $flexible:literal;)*
    } asked {
        $($asked:ident = $asked_key:literal, $asked_advertised:literal,
          $asked_min:literal..=$asked_max:literal, $asked_flexible:literal;)*
    }) => {
        /// A Kafka API that Weir's brokers or controllers serve.
        #[allow(missing_docs)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(i16)]
        pub enum ApiKey { $($name = $key,)* $($asked = $asked_key,)* }

        /// The APIs that brokers serve.
        pub const APIS: &[Api] = apis!(@table $($name = $key, $advertised, $min..=$max, $flexible;)*);

        /// The APIs that only controllers serve (KIP-500).
        pub const ASKED: &[Api] = apis!(@table
            $($asked = $asked_key, $asked_advertised, $asked_min..=$asked_max, $asked_flexible;)*);
    };
}

apis! { served {
    Produce = 0, 0, 3..=13, 9;
    Fetch = 1, 4, 4..=18, 12;
    ListOffsets = 2, 1, 1..=11, 6;
    Metadata = 3, 0, 0..=13, 9;
    OffsetCommit = 8, 2, 2..=10, 8;
    OffsetFetch = 9, 1, 1..=10, 6;
    FindCoordinator = 10, 0, 0..=6, 3;
    JoinGroup = 11, 0, 0..=9, 6;
    Heartbeat = 12, 0, 0..=4, 4;
    LeaveGroup = 13, 0, 0..=5, 4;
    SyncGroup = 14, 0, 0..=5, 4;
    DescribeGroups = 15, 0, 0..=6, 5;
    ListGroups = 16, 0, 0..=5, 3;
    SaslHandshake = 17, 0, 0..=1, 2;
    ApiVersions = 18, 0, 0..=5, 3;
    CreateTopics = 19, 2, 2..=7, 5;
    DeleteTopics = 20, 1, 1..=6, 4;
    DeleteRecords = 21, 0, 0..=2, 2;
    InitProducerId = 22, 0, 0..=5, 2;
    OffsetForLeaderEpoch = 23, 2, 2..=4, 4;
    AddPartitionsToTxn = 24, 0, 0..=5, 3;
    AddOffsetsToTxn = 25, 0, 0..=4, 3;
    EndTxn = 26, 0, 0..=5, 3;
    WriteTxnMarkers = 27, 1, 1..=2, 1;
    TxnOffsetCommit = 28, 0, 0..=6, 3;
    DescribeAcls = 29, 1, 1..=3, 2;
    CreateAcls = 30, 1, 1..=3, 2;
    DeleteAcls = 31, 1, 1..=3, 2;
    DescribeConfigs = 32, 1, 1..=4, 4;
    AlterConfigs = 33, 0, 0..=2, 2;
    AlterReplicaLogDirs = 34, 1, 1..=2, 2;
    DescribeLogDirs = 35, 1, 1..=5, 2;
    SaslAuthenticate = 36, 0, 0..=2, 2;
    CreatePartitions = 37, 0, 0..=3, 2;
    CreateDelegationToken = 38, 1, 1..=3, 2;
    RenewDelegationToken = 39, 1, 1..=2, 2;
    ExpireDelegationToken = 40, 1, 1..=2, 2;
    DescribeDelegationToken = 41, 1, 1..=3, 2;
    DeleteGroups = 42, 0, 0..=3, 2;
    ElectLeaders = 43, 0, 0..=2, 2;
    IncrementalAlterConfigs = 44, 0, 0..=1, 1;
    AlterPartitionReassignments = 45, 0, 0..=1, 0;
    ListPartitionReassignments = 46, 0, 0..=0, 0;
    OffsetDelete = 47, 0, 0..=0, 1;
    DescribeClientQuotas = 48, 0, 0..=1, 1;
    AlterClientQuotas = 49, 0, 0..=1, 1;
    DescribeUserScramCredentials = 50, 0, 0..=0, 0;
    AlterUserScramCredentials = 51, 0, 0..=0, 0;
    DescribeQuorum = 55, 0, 0..=2, 0;
    UpdateFeatures = 57, 0, 0..=2, 0;
    DescribeCluster = 60, 0, 0..=2, 0;
    DescribeProducers = 61, 0, 0..=0, 0;
    UnregisterBroker = 64, 0, 0..=0, 0;
    DescribeTransactions = 65, 0, 0..=0, 0;
    ListTransactions = 66, 0, 0..=2, 0;
    ConsumerGroupHeartbeat = 68, 0, 0..=1, 0;
    ConsumerGroupDescribe = 69, 0, 0..=1, 0;
    ListConfigResources = 74, 0, 0..=1, 0;
    DescribeTopicPartitions = 75, 0, 0..=0, 0;
    ShareGroupHeartbeat = 76, 1, 1..=1, 0;
    ShareGroupDescribe = 77, 1, 1..=1, 0;
    ShareFetch = 78, 1, 1..=2, 0;
    ShareAcknowledge = 79, 1, 1..=2, 0;
    AddRaftVoter = 80, 0, 0..=1, 0;
    RemoveRaftVoter = 81, 0, 0..=0, 0;
    InitializeShareGroupState = 83, 0, 0..=0, 0;
    ReadShareGroupState = 84, 0, 0..=0, 0;
    WriteShareGroupState = 85, 0, 0..=1, 0;
    DeleteShareGroupState = 86, 0, 0..=0, 0;
    ReadShareGroupStateSummary = 87, 0, 0..=1, 0;
    StreamsGroupHeartbeat = 88, 0, 0..=1, 0;
    StreamsGroupDescribe = 89, 0, 0..=1, 0;
    DescribeShareGroupOffsets = 90, 0, 0..=1, 0;
    AlterShareGroupOffsets = 91, 0, 0..=0, 0;
    DeleteShareGroupOffsets = 92, 0, 0..=0, 0;
    StreamsGroupTopologyDescriptionUpdate = 93, 0, 0..=0, 0;
    UnregisterController = 94, 0, 0..=0, 0;
} asked {
    Vote = 52, 0, 0..=2, 0;
    BeginQuorumEpoch = 53, 0, 0..=1, 1;
    EndQuorumEpoch = 54, 0, 0..=1, 1;
    AlterPartition = 56, 2, 2..=3, 0;
    Envelope = 58, 0, 0..=0, 0;
    FetchSnapshot = 59, 0, 0..=1, 0;
    BrokerRegistration = 62, 0, 0..=4, 0;
    BrokerHeartbeat = 63, 0, 0..=2, 0;
    AllocateProducerIds = 67, 0, 0..=0, 0;
    ControllerRegistration = 70, 0, 0..=0, 0;
    AssignReplicasToDirs = 73, 0, 0..=0, 0;
    UpdateRaftVoter = 82, 0, 0..=0, 0;
} }

impl ApiKey {
    /// The API with this key, if brokers serve it.
    #[must_use]
    pub fn from_code(code: i16) -> Option<Self> {
        APIS.iter().find(|api| api.key as i16 == code).map(|api| api.key)
    }

    /// The API with this key, including those that only controllers serve.
    #[must_use]
    pub fn of_controllers(code: i16) -> Option<Self> {
        APIS.iter().chain(ASKED).find(|api| api.key as i16 == code).map(|api| api.key)
    }

    /// The API's row in the table.
    #[must_use]
    pub fn api(self) -> &'static Api {
        let mut all = APIS.iter().chain(ASKED);
        all.find(|api| api.key == self).expect("every key has a row")
    }

    /// Whether this version uses compact types and tagged fields.
    #[must_use]
    pub fn is_flexible(self, version: i16) -> bool {
        version >= self.api().flexible_since
    }

    /// Whether this version's response header ends with tagged fields. An ApiVersions response
    /// header never does, because the client reads it before it knows the broker's versions
    /// (KIP-511).
    #[must_use]
    pub fn has_response_header_tags(self, version: i16) -> bool {
        self != Self::ApiVersions && self.is_flexible(version)
    }
}
