//! Generates random valid and invalid requests, which are sent to both clusters.

use super::Side;
use model::{BatchBuilder, Compression, LeaderEpoch, Producer, ProducerId, TopicId};
use runtime::random::Random;
use std::collections::BTreeMap;
use std::fmt::Debug;
use wire::messages::*;
use wire::primitives::Reader;
use wire::{ApiKey, produce};

/// A generated request that is sent to both clusters.
pub(crate) struct TestRequest {
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    /// Whether the request may change state. Such a request is not repeated when the responses
    /// differ.
    pub(crate) mutates: bool,
    pub(crate) send: Box<dyn Fn(&mut Side) -> Exchange + Sync>,
}

/// The `{:#?}` forms of a request as one cluster received it, and of the response.
pub(crate) struct Exchange {
    pub(crate) request: String,
    pub(crate) response: String,
}

/// A Produce request for one topic. The codec has no message type for this API.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProduceRequest {
    pub(crate) transactional_id: Option<String>,
    pub(crate) acks: i16,
    pub(crate) topic: String,
    pub(crate) partitions: Vec<ProducePartition>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ProducePartition {
    pub(crate) partition: i32,
    /// Describes `records` for the conditions of exceptions.
    pub(crate) is_zstd: bool,
    pub(crate) records: Vec<u8>,
}

type Versions = BTreeMap<i16, (i16, i16)>;

pub(crate) struct Generator {
    random: Random,
    versions: Versions,
    /// If this is set, the next request has this version instead of a random one.
    pub(crate) next_version: Option<i16>,
}

/// This text is sent as "café" in Latin-1, which is not UTF-8.
pub(crate) const NOT_UTF8: &str = "caf~";
/// The position of the byte of a batch that has the compression type.
const COMPRESSION_AT: usize = 22;
const TOPICS: [&str; 12] =
    ["a", "b", "c", "a", "b", "c", "x.y", "x_y", "nosuch", "__consumer_offsets", "", "not valid!"];
const GROUPS: [&str; 6] = ["g", "h", "g", "h", "rare", ""];
const SETTINGS: [(&str, &[&str]); 24] = [
    (
        "retention.ms",
        &["1000", "-1", "-2", "x", "", "9223372036854775807", "9223372036854775808", " 5 "],
    ),
    ("retention.bytes", &["1000", "-1", "-2", "1.5"]),
    (
        "cleanup.policy",
        &["compact", "delete", "compact,delete", "delete,compact", "none", "", "Compact"],
    ),
    // Kafka never completes a transaction whose marker is larger than this limit.
    ("max.message.bytes", &["90", "100", "1048588", "-1", "2147483648"]),
    ("segment.bytes", &["1048576", "14", "2097152"]),
    ("segment.ms", &["1", "0", "604800000"]),
    ("segment.jitter.ms", &["0", "-1", "5"]),
    // Kafka accepts an index of 4 bytes, but then cannot open the log.
    ("segment.index.bytes", &["10485760", "1024", "3"]),
    ("min.insync.replicas", &["1", "0", "2"]),
    (
        "compression.type",
        &["zstd", "lz4", "gzip", "snappy", "uncompressed", "producer", "none", "ZSTD", ""],
    ),
    ("message.timestamp.type", &["CreateTime", "LogAppendTime", "createtime"]),
    ("message.timestamp.before.max.ms", &["0", "1000", "-1"]),
    ("message.timestamp.after.max.ms", &["0", "3600000", "-1"]),
    ("min.cleanable.dirty.ratio", &["0", "1", "0.5", "1.1", "-0.1", "x"]),
    ("min.compaction.lag.ms", &["0", "5", "-1"]),
    ("max.compaction.lag.ms", &["1", "0", "5"]),
    ("delete.retention.ms", &["0", "-1", "86400000"]),
    ("file.delete.delay.ms", &["0", "-1", "60000"]),
    ("flush.messages", &["1", "0", "9223372036854775807"]),
    ("flush.ms", &["0", "-1", "5"]),
    ("index.interval.bytes", &["0", "4096", "-1"]),
    ("preallocate", &["true", "false", "yes", "TRUE"]),
    ("unclean.leader.election.enable", &["true", "false", "0"]),
    ("no.such.setting", &["1"]),
];

const BROKER_SETTINGS: [&str; 12] = [
    "num.partitions",
    "auto.create.topics.enable",
    "log.retention.ms",
    "log.cleanup.policy",
    "message.max.bytes",
    "broker.id",
    "default.replication.factor",
    "delete.topic.enable",
    "offsets.topic.replication.factor",
    "log.cleaner.min.cleanable.ratio",
    "process.roles",
    "log.retention.minutes",
];

/// The topic ID that stands for this topic in a request until it is sent to a cluster.
pub(crate) fn placeholder(name: &str) -> TopicId {
    let mut id = [0xee; 16];
    for (place, byte) in name.bytes().take(15).enumerate() {
        id[place + 1] = byte;
    }
    TopicId(id)
}

/// Replaces every occurrence of `from` by `to`, which has the same length.
fn replace_bytes(bytes: &mut [u8], from: &[u8], to: &[u8]) {
    while let Some(at) = bytes.windows(from.len()).position(|window| window == from) {
        bytes[at..at + to.len()].copy_from_slice(to);
    }
}

impl Generator {
    pub(crate) fn new(seed: u64, theirs: &Versions, ours: &Versions) -> Self {
        let both = |(key, (low, high)): (&i16, &(i16, i16))| {
            let (our_low, our_high) = ours.get(key)?;
            Some((*key, (*low.max(our_low), *high.min(our_high))))
        };
        let versions = theirs.iter().filter_map(both).collect();
        Self { random: Random::new(seed), versions, next_version: None }
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        (self.random.next_u64() % bound as u64) as usize
    }

    pub(crate) fn one_in(&mut self, bound: usize) -> bool {
        self.below(bound) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    pub(crate) fn version(&mut self, key: ApiKey) -> i16 {
        let (low, high) = self.versions[&(key as i16)];
        self.next_version
            .take()
            .unwrap_or_else(|| low + self.below((high - low + 1) as usize) as i16)
    }

    pub(crate) fn topic(&mut self) -> String {
        let name = self.pick(&TOPICS);
        if self.one_in(60) { "n".repeat(250) } else { name.to_owned() }
    }

    /// Picks a topic that is not internal, for requests that delete or alter it, or that would
    /// count the records that each broker writes for itself.
    pub(crate) fn user_topic(&mut self) -> String {
        let topic = self.topic();
        if topic.starts_with("__") { "a".to_owned() } else { topic }
    }

    pub(crate) fn group(&mut self) -> String {
        self.pick(&GROUPS).to_owned()
    }

    pub(crate) fn partition(&mut self) -> i32 {
        self.pick(&[0, 0, 0, 1, 1, 2, 3, -1, 99])
    }

    pub(crate) fn some<T>(&mut self, most: usize, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let count = self.pick(&[1, 1, 1, 2, 0, most]);
        (0..count.min(most)).map(|_| make(self)).collect()
    }

    /// Generates between one and `most` items with distinct names.
    pub(crate) fn named<T>(
        &mut self,
        most: usize,
        mut make: impl FnMut(&mut Self) -> T,
        name: impl Fn(&T) -> String,
    ) -> Vec<T> {
        let mut found: BTreeMap<String, T> = BTreeMap::new();
        for _ in 0..1 + self.below(most) {
            let created = make(self);
            found.insert(name(&created), created);
        }
        found.into_values().collect()
    }

    /// Picks one or two distinct partition indexes, which may be invalid.
    pub(crate) fn partitions(&mut self) -> Vec<i32> {
        self.named(2, Self::partition, ToString::to_string)
    }

    pub(crate) fn setting(&mut self) -> (String, Option<String>) {
        let (name, values) = self.pick(&SETTINGS);
        let value = self.pick(values);
        (name.to_owned(), (!self.one_in(15)).then(|| value.to_owned()))
    }

    /// Generates the next request, and those that must follow it at once.
    pub(crate) fn next(&mut self) -> Vec<TestRequest> {
        if self.one_in(35) { self.rebalance() } else { vec![self.single()] }
    }

    /// Generates a request, choosing its API by weight.
    fn single(&mut self) -> TestRequest {
        let makers: [(usize, fn(&mut Self) -> TestRequest); 42] = [
            (8, Self::create_topics),
            (3, Self::delete_topics),
            (3, Self::create_partitions),
            (8, Self::metadata),
            (6, Self::describe_configs),
            (6, Self::incremental_alter_configs),
            (3, Self::alter_configs),
            (8, Self::produce),
            (3, Self::delete_records),
            (6, Self::list_offsets),
            (4, Self::offset_for_leader_epoch),
            (5, Self::offset_commit),
            (5, Self::offset_fetch),
            (2, Self::offset_delete),
            (2, Self::delete_groups),
            (4, Self::describe_groups),
            (3, Self::list_groups),
            (3, Self::find_coordinator),
            (4, Self::sync_group),
            (3, Self::heartbeat),
            (3, Self::leave_group),
            (4, Self::init_producer_id),
            (4, Self::add_partitions_to_txn),
            (2, Self::add_offsets_to_txn),
            (3, Self::txn_offset_commit),
            (4, Self::end_txn),
            (2, Self::describe_producers),
            (2, Self::describe_transactions),
            (2, Self::list_transactions),
            (2, Self::describe_topic_partitions),
            (2, Self::describe_cluster),
            (2, Self::elect_leaders),
            (2, Self::reassignments),
            (2, Self::security),
            (2, Self::transactional_produce),
            (8, Self::consumer_heartbeat),
            (6, Self::share_heartbeat),
            (6, Self::streams_heartbeat),
            (6, Self::describe_newer_groups),
            (5, Self::offsets_of_members),
            (5, Self::share_offsets),
            (5, Self::share_session),
        ];
        let all: usize = makers.iter().map(|(weight, _)| weight).sum();
        let mut at = self.below(all);
        for (weight, make) in makers {
            if at < weight {
                return make(self);
            }
            at -= weight;
        }
        unreachable!("the weights add up")
    }

    /// `resolve` replaces the request's placeholders by what the cluster has assigned, and `after`
    /// records what the response assigns, or removes what depends on timing.
    pub(crate) fn request_with_hooks<
        Q: Message + Debug + Clone + Sync + 'static,
        A: Message + Debug + 'static,
    >(
        &mut self,
        request: Q,
        mutates: bool,
        resolve: fn(&mut Q, &Side),
        after: fn(&mut A, &Q, &mut Side),
    ) -> TestRequest {
        let version = self.version(Q::KEY);
        let send = move |side: &mut Side| {
            let (mut request, mut body) = (request.clone(), Vec::new());
            resolve(&mut request, side);
            request.encode(&mut body, version);
            for (name, (id, _)) in &side.topics {
                replace_bytes(&mut body, &placeholder(name).0, &id.0);
            }
            // Decoding drops the fields that this version lacks.
            let sent = Q::decode(&mut Reader::new(&body), version);
            let sent = format!("{:#?}", sent.as_ref().unwrap_or(&request));
            replace_bytes(&mut body, NOT_UTF8.as_bytes(), b"caf\xe9");
            for _ in 0..200 {
                let response = side.exchange(Q::KEY, version, &body, |side, mut reader| {
                    let mut response = A::decode(&mut reader, version)?;
                    after(&mut response, &request, side);
                    Ok(format!("{response:#?}"))
                });
                // Retry as clients do on NOT_LEADER_OR_FOLLOWER, COORDINATOR_LOAD_IN_PROGRESS and
                // CONCURRENT_TRANSACTIONS.
                if [6, 14, 51].iter().all(|e| !response.contains(&format!("error_code: {e},"))) {
                    return Exchange { request: sent, response };
                }
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
            Exchange { request: sent, response: "never ready".to_owned() }
        };
        TestRequest { api: Q::KEY, version, mutates, send: Box::new(send) }
    }

    pub(crate) fn plain<
        Q: Message + Debug + Clone + Sync + 'static,
        A: Message + Debug + 'static,
    >(
        &mut self,
        request: Q,
        changes: bool,
    ) -> TestRequest {
        self.request_with_hooks::<Q, A>(request, changes, |_, _| {}, |_, _, _| {})
    }

    pub(crate) fn create_topics(&mut self) -> TestRequest {
        let topics = self.some(3, |g| {
            let assigned = g.one_in(6);
            let assignments = if assigned {
                let count = 1 + g.below(3) as i32;
                let broker_ids = g.pick(&[&[1][..], &[1], &[1], &[2], &[1, 1], &[]]).to_vec();
                (0..count)
                    .map(|index| CreatableReplicaAssignment {
                        partition_index: if g.one_in(8) { index + 1 } else { index },
                        broker_ids: broker_ids.clone(),
                    })
                    .collect()
            } else {
                Vec::new()
            };
            let by_hand = assigned && !g.one_in(4);
            let configs = if g.one_in(2) { Vec::new() } else { g.some(3, Self::setting) };
            CreatableTopic {
                name: g.topic(),
                num_partitions: if by_hand { None } else { Some(g.pick(&[1, 2, 4, -1, 0, -2])) },
                replication_factor: if by_hand {
                    None
                } else {
                    Some(g.pick(&[1, 1, 1, -1, 3, 0, -2]))
                },
                assignments,
                configs: configs
                    .into_iter()
                    .map(|(name, value)| CreatableTopicConfig { name, value })
                    .collect(),
            }
        });
        // Kafka would create both topics, although their names collide.
        let collides = ["x.y", "x_y"].iter().all(|name| topics.iter().any(|t| t.name == *name));
        let validate_only = collides || self.one_in(4);
        let request = CreateTopicsRequest { topics, timeout_ms: 10_000, validate_only };
        self.plain::<_, CreateTopicsResponse>(request, true)
    }

    pub(crate) fn delete_topics(&mut self) -> TestRequest {
        let topics = self.some(3, |g| match g.below(4) {
            0 => DeleteTopicState { name: None, topic_id: placeholder(&g.user_topic()) },
            1 if g.one_in(3) => DeleteTopicState { name: None, topic_id: TopicId::ZERO },
            2 if g.one_in(3) => DeleteTopicState {
                name: Some(g.user_topic()),
                topic_id: placeholder(&g.user_topic()),
            },
            _ => DeleteTopicState { name: Some(g.user_topic()), topic_id: TopicId::ZERO },
        });
        let topic_names = self.some(3, Self::user_topic);
        let request = DeleteTopicsRequest { topics, topic_names, timeout_ms: 10_000 };
        self.plain::<_, DeleteTopicsResponse>(request, true)
    }

    pub(crate) fn create_partitions(&mut self) -> TestRequest {
        let topics = self.some(2, |g| {
            let count = g.pick(&[1, 2, 3, 4, 5, 0, -1]);
            let assignments = g.one_in(5).then(|| {
                let broker_ids = g.pick(&[&[1][..], &[2], &[1, 1], &[]]).to_vec();
                (0..1 + g.below(2))
                    .map(|_| CreatePartitionsAssignment { broker_ids: broker_ids.clone() })
                    .collect()
            });
            CreatePartitionsTopic { name: g.topic(), count, assignments }
        });
        let validate_only = self.one_in(4);
        let request = CreatePartitionsRequest { topics, timeout_ms: 10_000, validate_only };
        self.plain::<_, CreatePartitionsResponse>(request, true)
    }

    pub(crate) fn metadata(&mut self) -> TestRequest {
        let by_id = self.one_in(4);
        let topics = (!self.one_in(6)).then(|| {
            self.some(3, |g| {
                let name = g.topic();
                if by_id {
                    let other = g.pick(&[None, Some(""), Some("a")]).map(str::to_owned);
                    MetadataRequestTopic { topic_id: placeholder(&name), name: other }
                } else {
                    MetadataRequestTopic { topic_id: TopicId::ZERO, name: Some(name) }
                }
            })
        });
        let request = MetadataRequest {
            topics,
            allow_auto_topic_creation: self.one_in(2),
            include_cluster_authorized_operations: self.one_in(4),
            include_topic_authorized_operations: self.one_in(4),
        };
        let asked = self.plain::<_, MetadataResponse>(request, false);
        // Topic IDs need v10, and a null topic list needs v1. Use another request if this one
        // cannot be encoded.
        if by_id && asked.version < 10 || asked.version == 0 {
            self.describe_cluster()
        } else {
            asked
        }
    }

    pub(crate) fn describe_configs(&mut self) -> TestRequest {
        if self.one_in(8) {
            // Describe broker configs to compare their types, whatever their values are.
            let names = BROKER_SETTINGS.map(str::to_owned).to_vec();
            let resource = DescribeConfigsResource {
                resource_type: 4,
                resource_name: self.pick(&["1", "1", "1", "2", "x", ""]).to_owned(),
                configuration_keys: self.one_in(2).then_some(names),
            };
            let request =
                DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
            return self.plain::<_, DescribeConfigsResponse>(request, false);
        }
        let mut resources = self.some(2, |g| {
            let resource_name = g.topic();
            let names = SETTINGS.map(|(name, _)| name);
            let configuration_keys = g.one_in(2).then(|| g.some(3, |g| g.pick(&names).to_owned()));
            let resource_type = g.pick(&[2, 2, 2, 2, 2, 2, 3]);
            DescribeConfigsResource { resource_type, resource_name, configuration_keys }
        });
        // An unknown type makes Kafka refuse the other resources too.
        if resources.iter().any(|resource| resource.resource_type == 3) {
            resources.truncate(1);
        }
        let request = DescribeConfigsRequest {
            resources,
            include_synonyms: self.one_in(2),
            include_documentation: self.one_in(4),
        };
        self.plain::<_, DescribeConfigsResponse>(request, false)
    }

    pub(crate) fn incremental_alter_configs(&mut self) -> TestRequest {
        let resources = self.some(2, |g| IncrementalConfigsResource {
            resource_type: g.pick(&[2, 2, 2, 2, 2, 2, 2, 3]),
            resource_name: g.user_topic(),
            configs: g.some(3, |g| {
                let (name, value) = g.setting();
                let config_operation = g.pick(&[0, 0, 0, 1, 1, 2, 3, 4]);
                IncrementalConfig { name, config_operation, value }
            }),
        });
        // An unknown operation makes Kafka alone refuse the other resources too.
        let is_unknown = resources.iter().flat_map(|r| &r.configs).any(|c| c.config_operation == 4);
        let validate_only = is_unknown || self.one_in(4);
        let request = IncrementalAlterConfigsRequest { resources, validate_only };
        self.plain::<_, IncrementalAlterConfigsResponse>(request, true)
    }

    pub(crate) fn alter_configs(&mut self) -> TestRequest {
        let resources = self.some(2, |g| AlterConfigsResource {
            resource_type: g.pick(&[2, 2, 2, 2, 2, 2, 2, 3]),
            resource_name: g.user_topic(),
            configs: g
                .some(3, Self::setting)
                .into_iter()
                .map(|(name, value)| AlterableConfig { name, value })
                .collect(),
        });
        let validate_only = self.one_in(4);
        let request = AlterConfigsRequest { resources, validate_only };
        self.plain::<_, AlterConfigsResponse>(request, true)
    }

    fn batch(&mut self) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        let base = 1_700_000_000_000 + self.below(1000) as i64 * 1000;
        builder.begin(base);
        for n in 0..1 + self.below(4) as i64 {
            let key = (!self.one_in(4)).then(|| vec![b'k', self.below(3) as u8]);
            builder.push(base + n * 10, key.as_deref(), Some(b"value"), &[]);
        }
        let mut batch = builder.finish(self.pick(&Compression::ALL)).to_vec();
        match self.below(24) {
            0 => batch.truncate(batch.len() - 1),
            1 => {
                let at = self.below(batch.len());
                // An unknown compression type makes Kafka fail the other partitions too.
                batch[if at == COMPRESSION_AT { at + 1 } else { at }] ^= 1;
            }
            2 => batch.clear(),
            3 => batch.extend(batch.clone()),
            4 => batch[16] = 1,
            _ => {}
        }
        batch
    }

    pub(crate) fn produce(&mut self) -> TestRequest {
        let (topic, acks) = (self.topic(), self.pick(&[1, -1, -1, 1, 2, -2]));
        let partition = |g: &mut Self| {
            let records = g.batch();
            let is_zstd = records.get(COMPRESSION_AT) == Some(&4);
            ProducePartition { partition: g.partition(), is_zstd, records }
        };
        let mut partitions = self.named(3, partition, |one| one.partition.to_string());
        partitions.truncate(self.pick(&[1, 1, 1, 2, 0, 3]));
        // From v13 on, topics are identified by ID.
        let version = self.version(ApiKey::Produce).min(12);
        ProduceRequest { transactional_id: None, acks, topic, partitions }.at(version)
    }

    pub(crate) fn transactional_produce(&mut self) -> TestRequest {
        let transactional_id = Some(self.pick(&["t1", "t2"]).to_owned());
        let partitions =
            vec![ProducePartition { partition: self.partition(), ..Default::default() }];
        ProduceRequest { transactional_id, acks: -1, topic: self.topic(), partitions }.at(9)
    }

    pub(crate) fn delete_records(&mut self) -> TestRequest {
        let topics = self.some(2, |g| DeleteRecordsTopic {
            name: g.topic(),
            partitions: g.some(2, |g| DeleteRecordsPartition {
                partition_index: g.partition(),
                offset: g.pick(&[0, 1, 2, 3, 5, -1, -2, 1000]),
            }),
        });
        let request = DeleteRecordsRequest { topics, timeout_ms: 10_000 };
        self.plain::<_, DeleteRecordsResponse>(request, true)
    }

    pub(crate) fn list_offsets(&mut self) -> TestRequest {
        let topic = |g: &mut Self| ListOffsetsTopic {
            name: g.user_topic(),
            partitions: g.some(2, |g| ListOffsetsPartition {
                partition_index: g.partition(),
                current_leader_epoch: g.pick(&[None, None, None, None, Some(LeaderEpoch(90))]),
                timestamp: {
                    let within = 1_700_000_000_000 + g.below(1000) as i64 * 1000;
                    g.pick(&[-1, -2, -3, -4, -5, -6, -7, 0, within, within, i64::MAX])
                },
            }),
        };
        let topics = self.named(2, topic, |topic| topic.name.clone());
        let isolation_level = self.pick(&[0, 1]);
        let request =
            ListOffsetsRequest { replica_id: -1, isolation_level, topics, timeout_ms: 1000 };
        self.plain::<_, ListOffsetsResponse>(request, false)
    }

    pub(crate) fn offset_for_leader_epoch(&mut self) -> TestRequest {
        let topics = self.some(2, |g| OffsetForLeaderTopic {
            topic: g.user_topic(),
            partitions: g.some(2, |g| OffsetForLeaderPartition {
                partition: g.partition(),
                current_leader_epoch: g.pick(&[None, None, None, Some(LeaderEpoch(90))]),
                leader_epoch: g.pick(&[Some(0), Some(0), None, Some(90)]).map(LeaderEpoch),
            }),
        });
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        self.request_with_hooks::<_, OffsetForLeaderEpochResponse>(
            request,
            false,
            |request, side| {
                for partition in request.topics.iter_mut().flat_map(|t| &mut t.partitions) {
                    if partition.leader_epoch == Some(LeaderEpoch(0)) {
                        partition.leader_epoch = Some(LeaderEpoch(side.first_epoch));
                    }
                }
            },
            |_, _, _| {},
        )
    }

    pub(crate) fn describe_producers(&mut self) -> TestRequest {
        let topic = |g: &mut Self| DescribeProducersTopic {
            name: g.topic(),
            partition_indexes: g.partitions(),
        };
        let topics = self.named(2, topic, |topic| topic.name.clone());
        self.plain::<_, DescribeProducersResponse>(DescribeProducersRequest { topics }, false)
    }

    pub(crate) fn describe_transactions(&mut self) -> TestRequest {
        let transactional_ids = self.some(2, Self::transactional_id);
        let request = DescribeTransactionsRequest { transactional_ids };
        self.plain::<_, DescribeTransactionsResponse>(request, false)
    }

    pub(crate) fn list_transactions(&mut self) -> TestRequest {
        let states = ["Ongoing", "Empty", "CompleteCommit", "ongoing", "NoSuchState"];
        let request = ListTransactionsRequest {
            state_filters: self.some(2, |g| g.pick(&states).to_owned()),
            producer_id_filters: self.pick(&[&[][..], &[], &[99_999]]).to_vec(),
            duration_filter: self.pick(&[-1, -1, 0, 1_000_000_000]),
            transactional_id_pattern: self
                .pick(&[None, None, Some("t.*"), Some("("), Some("")])
                .map(str::to_owned),
            ..Default::default()
        };
        self.plain::<_, ListTransactionsResponse>(request, false)
    }

    pub(crate) fn describe_topic_partitions(&mut self) -> TestRequest {
        let mut topics = self.some(3, |g| TopicPartitionsTopic { name: g.topic() });
        // An empty name makes Kafka fail the other topics too.
        if topics.iter().any(|topic| topic.name.is_empty()) {
            topics.truncate(1);
        }
        let request = DescribeTopicPartitionsRequest {
            topics,
            response_partition_limit: self.pick(&[2000, 1, 2]),
            cursor: self.one_in(3).then(|| TopicPartitionsCursor {
                topic_name: self.topic(),
                partition_index: self.pick(&[0, 1, 2]),
            }),
        };
        self.plain::<_, DescribeTopicPartitionsResponse>(request, false)
    }

    pub(crate) fn describe_cluster(&mut self) -> TestRequest {
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: self.one_in(2),
            ..Default::default()
        };
        self.plain::<_, DescribeClusterResponse>(request, false)
    }

    pub(crate) fn elect_leaders(&mut self) -> TestRequest {
        let topic_partitions = self.some(2, |g| ElectLeadersTopic {
            topic: g.topic(),
            partitions: g.some(2, Self::partition),
        });
        let request = ElectLeadersRequest {
            election_type: self.pick(&[0, 0, 1, 5]),
            topic_partitions: (!self.one_in(4)).then_some(topic_partitions),
            timeout_ms: 10_000,
        };
        self.plain::<_, ElectLeadersResponse>(request, true)
    }

    pub(crate) fn reassignments(&mut self) -> TestRequest {
        if self.one_in(2) {
            let topics = self.some(2, |g| ReassignmentsTopic {
                name: g.topic(),
                partition_indexes: g.some(2, Self::partition),
            });
            let request = ListPartitionReassignmentsRequest {
                timeout_ms: 10_000,
                topics: (!self.one_in(3)).then_some(topics),
            };
            return self.plain::<_, ListPartitionReassignmentsResponse>(request, false);
        }
        let topics = self.some(2, |g| ReassignableTopic {
            name: g.topic(),
            partitions: g.some(2, |g| ReassignablePartition {
                partition_index: g.partition(),
                replicas: g
                    .pick(&[None, Some(&[1][..]), Some(&[2]), Some(&[]), Some(&[1, 1])])
                    .map(<[i32]>::to_vec),
            }),
        });
        let request =
            AlterPartitionReassignmentsRequest { timeout_ms: 10_000, topics, ..Default::default() };
        self.plain::<_, AlterPartitionReassignmentsResponse>(request, true)
    }

    /// Generates an AlterClientQuotas request with `validate_only` set, because a stored quota
    /// would throttle the requests that follow.
    fn alter_client_quotas(&mut self) -> TestRequest {
        let entity = self.some(1, |g| QuotaEntity {
            entity_type: g.pick(&["user", "user", "client-id", "ip", "nosuch"]).to_owned(),
            entity_name: g.pick(&[None, Some("192.0.2.1"), Some("")]).map(str::to_owned),
        });
        let keys = [
            "producer_byte_rate",
            "consumer_byte_rate",
            "request_percentage",
            "controller_mutation_rate",
            "connection_creation_rate",
            "nosuch",
        ];
        let ops = self.some(2, |g| QuotaOp {
            key: g.pick(&keys).to_owned(),
            value_bits: g.pick(&[1000.0_f64, 1000.0, 0.5, 0.0, -1.0, 3e9, 1e19]).to_bits() as i64,
            remove: g.one_in(4),
        });
        let entries = vec![QuotaAlteration { entity, ops }];
        let request = AlterClientQuotasRequest { entries, validate_only: true };
        self.plain::<_, AlterClientQuotasResponse>(request, false)
    }

    pub(crate) fn security(&mut self) -> TestRequest {
        match self.below(7) {
            0 => {
                let request = DescribeAclsRequest {
                    resource_type_filter: 2,
                    resource_name_filter: Some(self.topic()),
                    operation: 1,
                    permission_type: 1,
                    ..Default::default()
                };
                self.plain::<_, DescribeAclsResponse>(request, false)
            }
            1 => {
                let components = self.some(2, |g| QuotaComponent {
                    entity_type: g.pick(&["user", "client-id", "ip", "nosuch"]).to_owned(),
                    match_type: g.pick(&[0, 1, 2, 9]),
                    matches: g.pick(&[None, Some("x")]).map(str::to_owned),
                });
                let request = DescribeClientQuotasRequest { components, strict: self.one_in(2) };
                self.plain::<_, DescribeClientQuotasResponse>(request, false)
            }
            2 => {
                let users = self.one_in(2).then(|| self.some(2, |g| ScramUser { name: g.group() }));
                let request = DescribeUserScramCredentialsRequest { users };
                self.plain::<_, DescribeUserScramCredentialsResponse>(request, false)
            }
            3 => {
                let topics = self.some(2, |g| QuorumTopic {
                    topic_name: g.pick(&["__cluster_metadata", "a", "nosuch"]).to_owned(),
                    partitions: g
                        .some(2, |g| QuorumPartition { partition_index: g.pick(&[0, 0, 1]) }),
                });
                let request = DescribeQuorumRequest { topics };
                self.plain::<_, DescribeQuorumResponse>(request, false)
            }
            4 => {
                let feature_updates = self.some(1, |g| FeatureUpdate {
                    feature: g.pick(&["transaction.version", "no.such.version"]).to_owned(),
                    max_version_level: g.pick(&[2, 99]),
                    ..Default::default()
                });
                let request = UpdateFeaturesRequest {
                    timeout_ms: 10_000,
                    feature_updates,
                    validate_only: true,
                };
                self.plain::<_, UpdateFeaturesResponse>(request, false)
            }
            5 => self.alter_client_quotas(),
            _ => {
                let resource_types = self.pick(&[&[][..], &[2], &[4], &[16], &[99]]).to_vec();
                let request = ListConfigResourcesRequest { resource_types };
                self.plain::<_, ListConfigResourcesResponse>(request, false)
            }
        }
    }
}

impl ProduceRequest {
    /// A transactional request needs a flexible version, and gets one record for each partition.
    pub(crate) fn at(self, version: i16) -> TestRequest {
        let send = move |side: &mut Side| {
            let (mut request, mut body) = (self.clone(), Vec::new());
            if let Some(id) = &self.transactional_id {
                let (id, epoch) = side.producers.get(id).copied().unwrap_or((4_000_000, 0));
                let mut builder = BatchBuilder::default();
                builder.begin(1_700_000_000_000);
                builder.set_producer(Producer { id: ProducerId(id), epoch }, 0, true);
                builder.push(1_700_000_000_000, Some(b"k"), Some(b"in a transaction"), &[]);
                let batch = builder.finish(Compression::None);
                request.partitions.iter_mut().for_each(|one| one.records = batch.to_vec());
            }
            let batches = request.partitions.iter().map(|one| (one.partition, &one.records[..]));
            let name = model::TopicRef::Name(&self.topic);
            produce::put_request(&mut body, version, self.acks, 10_000, name, batches);
            if let Some(id) = &self.transactional_id {
                // The request starts with a null transactional ID of one byte.
                body.splice(..1, [id.len() as u8 + 1].into_iter().chain(id.bytes()));
            }
            let response = side.exchange(ApiKey::Produce, version, &body, |_, reader| {
                let mut text = "Produced {\npartitions: [\n".to_owned();
                produce::read_response(reader, version, |_, partition, error, base| {
                    let code = error.code();
                    text += &format!(
                        "{{\npartition: {partition},\nerror_code: {code},\nbase: {base},\n}},\n"
                    );
                })?;
                Ok(text + "],\n}")
            });
            Exchange { request: format!("{request:#?}"), response }
        };
        TestRequest { api: ApiKey::Produce, version, mutates: true, send: Box::new(send) }
    }
}
