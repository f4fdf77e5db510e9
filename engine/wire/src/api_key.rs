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
    /// What a request can change.
    pub effect: Effect,
}

/// What the requests of an API can change, which decides how the audit log records them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing, apart from automatic topic creation.
    Read,
    /// Records, offsets, transactions or group membership, as applications do all the time. The
    /// audit log has a principal's first access to each resource.
    Data,
    /// State that nodes maintain for each other. A broker audits each request that another broker
    /// cannot have sent.
    Internal,
    /// Something that an administrator manages. The audit log has each request.
    Admin,
}

macro_rules! apis {
    (@table $($name:ident = $key:literal, $advertised:literal, $min:literal..=$max:literal,
       $flexible:literal, $effect:ident;)*) => {
        &[$(Api {
            key: ApiKey::$name,
            name: stringify!($name),
            advertised_min: $advertised,
            version_min: $min,
            version_max: $max,
            flexible_since: $flexible,
            effect: Effect::$effect,
        },)*]
    };
    (served {
        $($name:ident = $key:literal, $advertised:literal, $min:literal..=$max:literal,
          $flexible:literal, $effect:ident;)*
    } asked {
        $($asked:ident = $asked_key:literal, $asked_advertised:literal,
          $asked_min:literal..=$asked_max:literal, $asked_flexible:literal, $asked_effect:ident;)*
    }) => {
        /// A Kafka API that Weir's brokers or controllers serve.
        #[allow(missing_docs)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(i16)]
        pub enum ApiKey { $($name = $key,)* $($asked = $asked_key,)* }

        /// The APIs that brokers serve.
        pub const APIS: &[Api] =
            apis!(@table $($name = $key, $advertised, $min..=$max, $flexible, $effect;)*);

        /// The APIs that only controllers serve (KIP-500).
        pub const ASKED: &[Api] = apis!(@table
            $($asked = $asked_key, $asked_advertised, $asked_min..=$asked_max, $asked_flexible, $asked_effect;)*);
    };
}

apis! { served {
    Produce = 0, 0, 3..=13, 9, Data;
    Fetch = 1, 4, 4..=18, 12, Read;
    ListOffsets = 2, 1, 1..=11, 6, Read;
    Metadata = 3, 0, 0..=13, 9, Read;
    OffsetCommit = 8, 2, 2..=10, 8, Data;
    OffsetFetch = 9, 1, 1..=10, 6, Read;
    FindCoordinator = 10, 0, 0..=6, 3, Read;
    JoinGroup = 11, 0, 0..=9, 6, Data;
    Heartbeat = 12, 0, 0..=4, 4, Data;
    LeaveGroup = 13, 0, 0..=5, 4, Data;
    SyncGroup = 14, 0, 0..=5, 4, Data;
    DescribeGroups = 15, 0, 0..=6, 5, Read;
    ListGroups = 16, 0, 0..=5, 3, Read;
    SaslHandshake = 17, 0, 0..=1, 2, Read;
    ApiVersions = 18, 0, 0..=5, 3, Read;
    CreateTopics = 19, 2, 2..=7, 5, Admin;
    DeleteTopics = 20, 1, 1..=6, 4, Admin;
    DeleteRecords = 21, 0, 0..=2, 2, Admin;
    InitProducerId = 22, 0, 0..=5, 2, Data;
    OffsetForLeaderEpoch = 23, 2, 2..=4, 4, Read;
    AddPartitionsToTxn = 24, 0, 0..=5, 3, Data;
    AddOffsetsToTxn = 25, 0, 0..=4, 3, Data;
    EndTxn = 26, 0, 0..=5, 3, Data;
    WriteTxnMarkers = 27, 1, 1..=2, 1, Internal;
    TxnOffsetCommit = 28, 0, 0..=6, 3, Data;
    DescribeAcls = 29, 1, 1..=3, 2, Read;
    CreateAcls = 30, 1, 1..=3, 2, Admin;
    DeleteAcls = 31, 1, 1..=3, 2, Admin;
    DescribeConfigs = 32, 1, 1..=4, 4, Read;
    AlterConfigs = 33, 0, 0..=2, 2, Admin;
    AlterReplicaLogDirs = 34, 1, 1..=2, 2, Admin;
    DescribeLogDirs = 35, 1, 1..=5, 2, Read;
    SaslAuthenticate = 36, 0, 0..=2, 2, Read;
    CreatePartitions = 37, 0, 0..=3, 2, Admin;
    CreateDelegationToken = 38, 1, 1..=3, 2, Admin;
    RenewDelegationToken = 39, 1, 1..=2, 2, Admin;
    ExpireDelegationToken = 40, 1, 1..=2, 2, Admin;
    DescribeDelegationToken = 41, 1, 1..=3, 2, Read;
    DeleteGroups = 42, 0, 0..=3, 2, Admin;
    ElectLeaders = 43, 0, 0..=2, 2, Admin;
    IncrementalAlterConfigs = 44, 0, 0..=1, 1, Admin;
    AlterPartitionReassignments = 45, 0, 0..=1, 0, Admin;
    ListPartitionReassignments = 46, 0, 0..=0, 0, Read;
    OffsetDelete = 47, 0, 0..=0, 1, Admin;
    DescribeClientQuotas = 48, 0, 0..=1, 1, Read;
    AlterClientQuotas = 49, 0, 0..=1, 1, Admin;
    DescribeUserScramCredentials = 50, 0, 0..=0, 0, Read;
    AlterUserScramCredentials = 51, 0, 0..=0, 0, Admin;
    DescribeQuorum = 55, 0, 0..=2, 0, Read;
    UpdateFeatures = 57, 0, 0..=2, 0, Admin;
    DescribeCluster = 60, 0, 0..=2, 0, Read;
    DescribeProducers = 61, 0, 0..=0, 0, Read;
    UnregisterBroker = 64, 0, 0..=0, 0, Admin;
    DescribeTransactions = 65, 0, 0..=0, 0, Read;
    ListTransactions = 66, 0, 0..=2, 0, Read;
    ConsumerGroupHeartbeat = 68, 0, 0..=1, 0, Data;
    ConsumerGroupDescribe = 69, 0, 0..=1, 0, Read;
    ListConfigResources = 74, 0, 0..=1, 0, Read;
    DescribeTopicPartitions = 75, 0, 0..=0, 0, Read;
    ShareGroupHeartbeat = 76, 1, 1..=1, 0, Data;
    ShareGroupDescribe = 77, 1, 1..=1, 0, Read;
    ShareFetch = 78, 1, 1..=2, 0, Data;
    ShareAcknowledge = 79, 1, 1..=2, 0, Data;
    AddRaftVoter = 80, 0, 0..=1, 0, Admin;
    RemoveRaftVoter = 81, 0, 0..=0, 0, Admin;
    InitializeShareGroupState = 83, 0, 0..=0, 0, Internal;
    ReadShareGroupState = 84, 0, 0..=0, 0, Read;
    WriteShareGroupState = 85, 0, 0..=1, 0, Internal;
    DeleteShareGroupState = 86, 0, 0..=0, 0, Internal;
    ReadShareGroupStateSummary = 87, 0, 0..=1, 0, Read;
    StreamsGroupHeartbeat = 88, 0, 0..=1, 0, Data;
    StreamsGroupDescribe = 89, 0, 0..=1, 0, Read;
    DescribeShareGroupOffsets = 90, 0, 0..=1, 0, Read;
    AlterShareGroupOffsets = 91, 0, 0..=0, 0, Admin;
    DeleteShareGroupOffsets = 92, 0, 0..=0, 0, Admin;
    StreamsGroupTopologyDescriptionUpdate = 93, 0, 0..=0, 0, Data;
    UnregisterController = 94, 0, 0..=0, 0, Admin;
} asked {
    Vote = 52, 0, 0..=2, 0, Internal;
    BeginQuorumEpoch = 53, 0, 0..=1, 1, Internal;
    EndQuorumEpoch = 54, 0, 0..=1, 1, Internal;
    AlterPartition = 56, 2, 2..=3, 0, Internal;
    Envelope = 58, 0, 0..=0, 0, Internal;
    FetchSnapshot = 59, 0, 0..=1, 0, Read;
    BrokerRegistration = 62, 0, 0..=4, 0, Internal;
    BrokerHeartbeat = 63, 0, 0..=2, 0, Internal;
    AllocateProducerIds = 67, 0, 0..=0, 0, Internal;
    ControllerRegistration = 70, 0, 0..=0, 0, Internal;
    AssignReplicasToDirs = 73, 0, 0..=0, 0, Internal;
    UpdateRaftVoter = 82, 0, 0..=0, 0, Internal;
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
