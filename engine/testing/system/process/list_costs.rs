//! Sends every API that takes a list with N and 10 N elements. The messages between shards, the
//! fsyncs and the store's reads in sequence must not follow the number of elements.

use crate::common::transactional::Transactional;
use crate::common::{BrokerExt, Client, backlog, retry_up_to_three_times, serve, temporary};
use crate::tiered_broker::{EARLIEST_LOCAL, LATEST, fake_store};
use fake_store::{FakeThread, Fault};
use model::{BatchBuilder, Compression, Producer, TopicId};
use runtime::fs::TemporaryDir;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use testkit::{Broker, eventually};
use wire::ApiKey::{self, *};
use wire::api_key::APIS;
use wire::fetch::FetchPosition;
use wire::messages::*;

const N: usize = 6;
const LOOKUP_AGE_MS: i64 = 3_600_000;
const STORE_LATENCY: Duration = Duration::from_millis(100);
const SETTINGS: &str = "weir.shards=3 weir.shards.active.min=3 weir.tail.cache.bytes=8388608 \
    offsets.topic.num.partitions=3 transaction.state.log.num.partitions=3 \
    share.coordinator.state.topic.num.partitions=3 log.retention.hours=-1 \
    remote.log.manager.task.interval.ms=200 log.retention.check.interval.ms=200 \
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
    super.users=User:ANONYMOUS";

/// The APIs without a case, by the reason.
const WITHOUT_CASE: &[(&str, &[ApiKey])] = &[
    (
        "The request has no list.",
        &[
            ApiVersions,
            SaslHandshake,
            SaslAuthenticate,
            Heartbeat,
            InitProducerId,
            AddOffsetsToTxn,
            DescribeCluster,
            UnregisterBroker,
            UnregisterController,
        ],
    ),
    (
        "The list is part of one step of one group's coordinator.",
        &[JoinGroup, SyncGroup, LeaveGroup, ConsumerGroupHeartbeat, StreamsGroupHeartbeat],
    ),
    (
        "The list has a few fixed elements: features, resource types or the metadata partition.",
        &[UpdateFeatures, ListConfigResources, DescribeQuorum, AddRaftVoter, RemoveRaftVoter],
    ),
    (
        "The broker always rejects it.",
        &[
            CreateDelegationToken,
            RenewDelegationToken,
            ExpireDelegationToken,
            DescribeDelegationToken,
            StreamsGroupTopologyDescriptionUpdate,
        ],
    ),
];

fn lookup_time() -> i64 {
    runtime::clock::unix_ms() - LOOKUP_AGE_MS
}

/// The cost of one request.
#[derive(Clone, Copy, Debug)]
struct Cost {
    hops: i64,
    fsyncs: i64,
    store_reads_in_sequence: i64,
}

/// A broker, and the costs of the requests with one number of elements.
struct Round<'a> {
    broker: &'a Broker,
    client: Client,
    store_reads: &'a Receiver<Instant>,
    /// The name of this round's topic, and the prefix of its other names.
    name: String,
    topic_id: TopicId,
    count: usize,
    costs: Vec<(ApiKey, Cost)>,
}

/// A message with these fields, and defaults for the others.
macro_rules! new {
    ($name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let message = $name { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}

impl Round<'_> {
    fn each<T>(&self, element: impl Fn(i32) -> T) -> Vec<T> {
        (0..self.count as i32).map(element).collect()
    }

    fn indexes(&self) -> Vec<i32> {
        self.each(|index| index)
    }

    /// One name for each element.
    fn names<T>(&self, kind: &str, element: impl Fn(String) -> T) -> Vec<T> {
        self.each(|index| element(format!("{}-{kind}-{index}", self.name)))
    }

    fn counters(&self) -> [i64; 2] {
        let page = self.broker.metrics();
        ["weir_shard_hops_total ", "weir_io_syncs_total "]
            .map(|name| page.lines().find_map(|it| it.strip_prefix(name)).unwrap().parse().unwrap())
    }

    fn measure<T>(&mut self, key: ApiKey, send: impl FnOnce(&mut Client) -> T) -> T {
        let before = self.counters();
        self.store_reads.try_iter().for_each(drop);
        let response = send(&mut self.client);
        let after = self.counters();
        let mut arrivals = Vec::from_iter(self.store_reads.try_iter());
        // A read that arrives before an earlier one has ended cannot have waited for it.
        arrivals.dedup_by(|later, earlier| *later - *earlier < STORE_LATENCY);
        let (hops, fsyncs) = (after[0] - before[0], after[1] - before[1]);
        self.costs
            .push((key, Cost { hops, fsyncs, store_reads_in_sequence: arrivals.len() as i64 }));
        response
    }

    /// Measures a request in which every element must succeed.
    #[track_caller]
    fn send<A: Message + Debug>(&mut self, request: impl Message, version: i16) -> A {
        self.send_expecting(request, version, 0)
    }

    #[track_caller]
    fn send_expecting<A: Message + Debug>(
        &mut self,
        request: impl Message,
        version: i16,
        error: i16,
    ) -> A {
        let response: A = self.measure(A::KEY, |client| client.call(&request, version));
        let text = format!("{response:?}");
        let codes =
            text.split("error_code: ").skip(1).map(|it| it.split([',', ' ']).next().unwrap());
        let mut errors = codes.map(|code| code.parse::<i16>().unwrap());
        assert!(errors.all(|code| code == 0 || code == error), "{text}");
        response
    }

    fn produce(client: &mut Client, topic: &str, count: usize) {
        let (mut builder, now) = (BatchBuilder::default(), runtime::clock::unix_ms());
        builder.begin(now);
        // The first record is older than every lookup, and recent enough not to roll the segment.
        for timestamp in [now - 2 * LOOKUP_AGE_MS, now, now] {
            builder.push(timestamp, None, Some(&[7; 100]), &[]);
        }
        let records = builder.finish(Compression::None);
        let batches = Vec::from_iter((0..count as i32).map(|index| (index, records)));
        let frame = client.produce_frame(topic, -1, &batches);
        client.send(&frame);
        assert!(client.read_produce_response().unwrap().iter().all(|(_, error, _)| *error == 0));
    }

    fn offsets_request(&self, topic: &str, timestamp: i64) -> ListOffsetsRequest {
        let partitions =
            self.each(|partition_index| new!(ListOffsetsPartition { partition_index, timestamp }));
        new!(ListOffsetsRequest {
            topics: vec![ListOffsetsTopic { name: topic.to_owned(), partitions }]
        })
    }

    fn partitions(&mut self) {
        let (name, count) = (self.name.clone(), self.count);
        // The first append to a partition creates its files.
        Self::produce(&mut self.client, &name, count);
        self.measure(Produce, |client| Self::produce(client, &name, count));
        let mut positions = self.each(|partition| FetchPosition { partition, offset: 0 });
        let mut stream = std::net::TcpStream::connect(self.broker.listener(0)).unwrap();
        self.measure(Fetch, |_| {
            backlog::fetch(&mut stream, &name, (1 << 20, 1 << 20), &mut positions)
        });
        for timestamp in [LATEST, lookup_time()] {
            self.send::<ListOffsetsResponse>(self.offsets_request(&name, timestamp), 8);
        }
        let partitions = self.each(|partition| new!(OffsetForLeaderPartition { partition }));
        let topics = vec![OffsetForLeaderTopic { topic: name.clone(), partitions }];
        self.send::<OffsetForLeaderEpochResponse>(new!(OffsetForLeaderEpochRequest { topics }), 4);
        let topics =
            vec![DescribeProducersTopic { name: name.clone(), partition_indexes: self.indexes() }];
        self.send::<DescribeProducersResponse>(DescribeProducersRequest { topics }, 0);
        let topics =
            vec![DescribableLogDirTopic { topic: name.clone(), partitions: self.indexes() }];
        self.send::<DescribeLogDirsResponse>(
            new!(DescribeLogDirsRequest { topics: Some(topics.clone()) }),
            4,
        );
        let dirs =
            vec![AlterReplicaLogDir { path: self.broker.data().display().to_string(), topics }];
        self.send::<AlterReplicaLogDirsResponse>(AlterReplicaLogDirsRequest { dirs }, 2);
        let partitions =
            self.each(|partition_index| DeleteRecordsPartition { partition_index, offset: 3 });
        let topics = vec![DeleteRecordsTopic { name, partitions }];
        self.send::<DeleteRecordsResponse>(DeleteRecordsRequest { topics, timeout_ms: 30_000 }, 2);
    }

    fn tiered_partitions(&mut self) {
        let (name, count) = (format!("{}-tiered", self.name), self.count as i64);
        eventually("the eviction", || {
            let request = self.offsets_request(&name, EARLIEST_LOCAL);
            let response: ListOffsetsResponse = self.client.call(&request, 8);
            response.topics[0].partitions.iter().map(|it| it.offset).sum::<i64>() == 3 * count
        });
        let response: ListOffsetsResponse =
            self.send(self.offsets_request(&name, lookup_time()), 8);
        assert!(response.topics[0].partitions.iter().all(|it| it.offset == 1), "{response:?}");
        assert!(self.costs.last().unwrap().1.store_reads_in_sequence > 0);
    }

    fn topics(&mut self) {
        let topics =
            self.names("topic", |name| new!(CreatableTopic { name, num_partitions: Some(1) }));
        self.send::<CreateTopicsResponse>(
            new!(CreateTopicsRequest { topics, timeout_ms: 30_000 }),
            7,
        );
        let topics = self.names("topic", |name| new!(CreatePartitionsTopic { name, count: 2 }));
        self.send::<CreatePartitionsResponse>(
            new!(CreatePartitionsRequest { topics, timeout_ms: 30_000 }),
            3,
        );
        let topics =
            Some(self.names("topic", |name| new!(MetadataRequestTopic { name: Some(name) })));
        self.send::<MetadataResponse>(new!(MetadataRequest { topics }), 12);
        let topics = self.names("topic", |name| TopicPartitionsTopic { name });
        self.send::<DescribeTopicPartitionsResponse>(
            new!(DescribeTopicPartitionsRequest { topics }),
            0,
        );
        let resources = self.names("topic", |resource_name| {
            new!(DescribeConfigsResource { resource_type: 2, resource_name })
        });
        self.send::<DescribeConfigsResponse>(new!(DescribeConfigsRequest { resources }), 4);
        let config =
            new!(AlterableConfig { name: "retention.ms".into(), value: Some("9000000".into()) });
        let resources = self.names("topic", |resource_name| AlterConfigsResource {
            resource_type: 2,
            resource_name,
            configs: vec![config.clone()],
        });
        self.send::<AlterConfigsResponse>(new!(AlterConfigsRequest { resources }), 2);
        let config =
            new!(IncrementalConfig { name: "retention.ms".into(), value: Some("8000000".into()) });
        let resources = self.names("topic", |resource_name| IncrementalConfigsResource {
            resource_type: 2,
            resource_name,
            configs: vec![config.clone()],
        });
        self.send::<IncrementalAlterConfigsResponse>(
            new!(IncrementalAlterConfigsRequest { resources }),
            1,
        );
        const ELECTION_NOT_NEEDED: i16 = 84;
        let topic_partitions =
            Some(self.names("topic", |topic| ElectLeadersTopic { topic, partitions: vec![0] }));
        self.send_expecting::<ElectLeadersResponse>(
            new!(ElectLeadersRequest { topic_partitions }),
            2,
            ELECTION_NOT_NEEDED,
        );
        const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
        let topics = self.names("topic", |name| ReassignableTopic {
            name,
            partitions: vec![Default::default()],
        });
        let request = new!(AlterPartitionReassignmentsRequest { topics });
        self.send_expecting::<AlterPartitionReassignmentsResponse>(
            request,
            0,
            NO_REASSIGNMENT_IN_PROGRESS,
        );
        let topics = Some(
            self.names("topic", |name| ReassignmentsTopic { name, partition_indexes: vec![0] }),
        );
        self.send::<ListPartitionReassignmentsResponse>(
            new!(ListPartitionReassignmentsRequest { topics }),
            0,
        );
        let topic_names = self.names("topic", |name| name);
        self.send::<DeleteTopicsResponse>(
            new!(DeleteTopicsRequest { topic_names, timeout_ms: 30_000 }),
            5,
        );
    }

    fn security(&mut self) {
        let creations = self.names("acl", |resource_name| AclCreation {
            resource_type: 2,
            resource_name,
            resource_pattern_type: 3,
            principal: "User:alice".into(),
            host: "*".into(),
            operation: 3,
            permission_type: 3,
        });
        self.send::<CreateAclsResponse>(CreateAclsRequest { creations }, 3);
        let any = new!(DescribeAclsRequest {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            operation: 1,
            permission_type: 1
        });
        self.send::<DescribeAclsResponse>(any, 3);
        let filters = self.names("acl", |name| {
            new!(DeleteAclsFilter {
                resource_type_filter: 2,
                resource_name_filter: Some(name),
                pattern_type_filter: 3,
                operation: 1,
                permission_type: 1,
            })
        });
        self.send::<DeleteAclsResponse>(DeleteAclsRequest { filters }, 3);
        let entries = self.names("user", |name| QuotaAlteration {
            entity: vec![QuotaEntity { entity_type: "user".into(), entity_name: Some(name) }],
            ops: vec![new!(QuotaOp {
                key: "producer_byte_rate".into(),
                value_bits: 1e6f64.to_bits() as i64
            })],
        });
        self.send::<AlterClientQuotasResponse>(new!(AlterClientQuotasRequest { entries }), 1);
        self.send::<DescribeClientQuotasResponse>(DescribeClientQuotasRequest::default(), 1);
        let upsertions = self.names("user", |name| ScramUpsertion {
            name,
            mechanism: 1,
            iterations: 4096,
            salt: vec![1; 16],
            salted_password: vec![2; 32],
        });
        self.send::<AlterUserScramCredentialsResponse>(
            new!(AlterUserScramCredentialsRequest { upsertions }),
            0,
        );
        let users = Some(self.names("user", |name| ScramUser { name }));
        self.send::<DescribeUserScramCredentialsResponse>(
            DescribeUserScramCredentialsRequest { users },
            0,
        );
    }

    fn groups(&mut self) {
        let (name, ids) = (self.name.clone(), self.names("group", |id| id));
        self.send::<FindCoordinatorResponse>(
            new!(FindCoordinatorRequest { coordinator_keys: ids.clone() }),
            4,
        );
        let partitions =
            self.each(|partition_index| new!(OffsetCommitPartition { partition_index }));
        let topics = vec![new!(OffsetCommitTopic { name: name.clone(), partitions })];
        let commit = |id: &String| {
            new!(OffsetCommitRequest {
                group_id: id.clone(),
                generation_id: -1,
                topics: topics.clone()
            })
        };
        for id in &ids[1..] {
            self.client.call::<_, OffsetCommitResponse>(&commit(id), 8);
        }
        self.send::<OffsetCommitResponse>(commit(&ids[0]), 8);
        let groups =
            self.names("group", |group_id| new!(OffsetFetchGroup { group_id, topics: None }));
        let response: OffsetFetchResponse = self.send(new!(OffsetFetchRequest { groups }), 8);
        assert!(response.groups.iter().map(|it| &it.group_id).eq(&ids));
        assert!(response.groups.iter().all(|it| it.topics[0].partitions.len() == self.count));
        self.send::<ListGroupsResponse>(ListGroupsRequest::default(), 4);
        let response: DescribeGroupsResponse =
            self.send(new!(DescribeGroupsRequest { groups: ids.clone() }), 5);
        assert!(response.groups.iter().map(|it| &it.group_id).eq(&ids));
        const NOT_FOUND: i16 = 69;
        self.send_expecting::<ConsumerGroupDescribeResponse>(
            new!(ConsumerGroupDescribeRequest { group_ids: ids.clone() }),
            1,
            NOT_FOUND,
        );
        self.send_expecting::<StreamsGroupDescribeResponse>(
            new!(StreamsGroupDescribeRequest { group_ids: ids.clone() }),
            0,
            NOT_FOUND,
        );
        let partitions = self.each(|partition_index| OffsetDeletePartition { partition_index });
        let topics = vec![OffsetDeleteTopic { name, partitions }];
        self.send::<OffsetDeleteResponse>(
            OffsetDeleteRequest { group_id: ids[0].clone(), topics },
            0,
        );
        self.send_expecting::<DeleteGroupsResponse>(
            DeleteGroupsRequest { groups_names: ids },
            2,
            NOT_FOUND,
        );
    }

    fn transactions(&mut self) {
        let (name, ids) = (self.name.clone(), self.names("producer", |id| id));
        let producers = Vec::from_iter(
            ids.iter().map(|id| self.client.init_with_timeout(Some(id), 600_000).unwrap()),
        );
        let add = |(id, producer): (&String, &Producer), partitions| {
            new!(AddPartitionsToTxnTransaction {
                transactional_id: id.clone(),
                producer_id: producer.id.0,
                producer_epoch: producer.epoch,
                topics: vec![AddPartitionsToTxnTopic { name: name.clone(), partitions }],
            })
        };
        let transactions = ids.iter().zip(&producers).map(|it| add(it, self.indexes())).collect();
        self.send::<AddPartitionsToTxnResponse>(
            new!(AddPartitionsToTxnRequest { transactions }),
            4,
        );
        self.send::<DescribeTransactionsResponse>(
            DescribeTransactionsRequest { transactional_ids: ids.clone() },
            0,
        );
        self.send::<ListTransactionsResponse>(ListTransactionsRequest::default(), 1);
        let (producer_id, producer_epoch) = (producers[0].id.0, producers[0].epoch);
        let partitions =
            self.each(|partition_index| new!(TxnOffsetCommitPartition { partition_index }));
        let topics = vec![new!(TxnOffsetCommitTopic { name: name.clone(), partitions })];
        let request = new!(TxnOffsetCommitRequest {
            transactional_id: ids[0].clone(),
            group_id: name.clone(),
            producer_id,
            producer_epoch,
            generation_id: -1,
            topics,
        });
        self.send::<TxnOffsetCommitResponse>(request, 5);
        let request = EndTxnRequest {
            transactional_id: ids[0].clone(),
            producer_id,
            producer_epoch,
            committed: true,
        };
        self.send::<EndTxnResponse>(request, 4);
        let markers = self.each(|index| {
            new!(WritableTxnMarker {
                producer_id: 1 << 55 | i64::from(index),
                topics: vec![WritableTxnMarkerTopic {
                    name: name.clone(),
                    partition_indexes: vec![index]
                }],
            })
        });
        self.send::<WriteTxnMarkersResponse>(WriteTxnMarkersRequest { markers }, 1);
    }

    fn share_group_members(&mut self) {
        let (group, topic_id) = (format!("{}-queue", self.name), self.topic_id);
        let subscribed_topic_names = Some(vec![self.name.clone()]);
        let request = new!(ShareGroupHeartbeatRequest {
            group_id: group.clone(),
            member_id: "m".into(),
            subscribed_topic_names
        });
        self.send::<ShareGroupHeartbeatResponse>(request, 1);
        let (group_id, member_id) = (Some(group), Some("m".to_owned()));
        let topics = |acknowledged: &[AcknowledgementBatch]| {
            let partition = |partition_index| ShareFetchPartition {
                partition_index,
                acknowledgement_batches: acknowledged.to_vec(),
            };
            vec![ShareFetchTopic { topic_id, partitions: self.each(partition) }]
        };
        let fetch = new!(ShareFetchRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            max_records: 10_000,
            batch_size: 10_000,
            topics: topics(&[]),
        });
        // The first fetch stores the start offsets, at the log ends.
        self.send::<ShareFetchResponse>(fetch.clone(), 2);
        Self::produce(&mut self.client, &self.name, self.count);
        let mut response: ShareFetchResponse =
            self.send(ShareFetchRequest { share_session_epoch: 1, ..fetch }, 2);
        let partitions = Vec::from_iter(response.responses.remove(0).partitions.iter().map(|it| {
            let records = &it.acquired_records[0];
            let accepted = AcknowledgementBatch {
                first_offset: records.first_offset,
                last_offset: records.last_offset,
                acknowledge_types: vec![1],
            };
            ShareFetchPartition {
                partition_index: it.partition_index,
                acknowledgement_batches: vec![accepted],
            }
        }));
        assert_eq!(partitions.len(), self.count);
        let topics = vec![ShareFetchTopic { topic_id, partitions }];
        self.send::<ShareAcknowledgeResponse>(
            new!(ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: 2, topics }),
            2,
        );
    }

    fn share_group_offsets(&mut self) {
        let ids = self.names("share", |id| id);
        let alter = |id: &String, round: &Self, count: usize| {
            let mut partitions = round.each(|partition_index| AlterShareOffsetsPartition {
                partition_index,
                start_offset: 4,
            });
            partitions.truncate(count);
            let topics =
                vec![AlterShareOffsetsTopic { topic_name: round.name.clone(), partitions }];
            AlterShareGroupOffsetsRequest { group_id: id.clone(), topics }
        };
        for id in &ids[1..] {
            self.client.call::<_, AlterShareGroupOffsetsResponse>(&alter(id, self, 2), 0);
        }
        self.send::<AlterShareGroupOffsetsResponse>(alter(&ids[0], self, self.count), 0);
        self.send::<ShareGroupDescribeResponse>(
            new!(ShareGroupDescribeRequest { group_ids: ids.clone() }),
            1,
        );
        let groups = self.names("share", |group_id| ShareOffsetsGroup { group_id, topics: None });
        let response: DescribeShareGroupOffsetsResponse =
            self.send(DescribeShareGroupOffsetsRequest { groups, with_counts: true }, 1);
        let partitions =
            Vec::from_iter(response.groups.iter().flat_map(|it| &it.topics[0].partitions));
        assert_eq!(partitions.len(), self.count + 2 * (self.count - 1));
        assert!(partitions.iter().all(|it| it.start_offset == 4 && it.lag > 0), "{response:?}");
        let topics = vec![DeleteShareOffsetsTopic { topic_name: self.name.clone() }];
        self.send::<DeleteShareGroupOffsetsResponse>(
            DeleteShareGroupOffsetsRequest { group_id: ids[0].clone(), topics },
            0,
        );
        self.send::<DeleteGroupsResponse>(DeleteGroupsRequest { groups_names: ids }, 2);
    }

    fn share_states(&mut self) {
        let (group_id, topic_id) = (format!("{}-state", self.name), self.topic_id);
        let partitions = self.each(|partition| new!(InitializeStatePartition { partition }));
        let topics = vec![InitializeStateTopic { topic_id, partitions }];
        self.send::<InitializeShareGroupStateResponse>(
            InitializeShareGroupStateRequest { group_id: group_id.clone(), topics },
            0,
        );
        let partitions = self.each(|partition| ReadStatePartition { partition, leader_epoch: 1 });
        let topics = vec![ReadStateTopic { topic_id, partitions }];
        self.send::<ReadShareGroupStateResponse>(
            ReadShareGroupStateRequest { group_id: group_id.clone(), topics: topics.clone() },
            0,
        );
        self.send::<ReadShareGroupStateSummaryResponse>(
            ReadShareGroupStateSummaryRequest { group_id: group_id.clone(), topics },
            1,
        );
        let partitions = self.each(|partition| {
            new!(WriteStatePartition { partition, leader_epoch: 1, start_offset: 1 })
        });
        let topics = vec![WriteStateTopic { topic_id, partitions }];
        self.send::<WriteShareGroupStateResponse>(
            WriteShareGroupStateRequest { group_id: group_id.clone(), topics },
            1,
        );
        let topics = vec![DeleteStateTopic {
            topic_id,
            partitions: self.each(|partition| DeleteStatePartition { partition }),
        }];
        self.send::<DeleteShareGroupStateResponse>(
            DeleteShareGroupStateRequest { group_id, topics },
            0,
        );
    }
}

struct Fixture {
    broker: Broker,
    /// The arrival times of the store's ranged GET requests.
    store_reads: Receiver<Instant>,
    _store: FakeThread,
    _dir: TemporaryDir,
}

impl Fixture {
    fn start() -> Self {
        let (store, dir, (arrivals, store_reads)) = (FakeThread::start(), temporary(), channel());
        store.with(|store| {
            store.set_faults(move |request| {
                request.range.as_ref()?;
                let _ = arrivals.send(Instant::now());
                Some(Fault::Delay(STORE_LATENCY))
            });
        });
        let settings = format!("{SETTINGS} {}", fake_store(&store));
        let args =
            Vec::from_iter(settings.split_whitespace().flat_map(|pair| ["--override", pair]));
        let broker = serve(&dir.path().join("data"), &args).start();
        Self { broker, store_reads, _store: store, _dir: dir }
    }

    /// Sends every request with `count` elements.
    fn costs(&self, name: &str, count: usize) -> Vec<(ApiKey, Cost)> {
        let (mut client, tiered) = (self.broker.client(), format!("{name}-tiered"));
        backlog::create(
            &mut client,
            &tiered,
            count as i32,
            "remote.storage.enable=true local.retention.ms=1",
        );
        Round::produce(&mut client, &tiered, count);
        let topics = vec![new!(CreatableTopic {
            name: name.to_owned(),
            num_partitions: Some(count as i32)
        })];
        let created: CreateTopicsResponse =
            client.call(&new!(CreateTopicsRequest { topics, timeout_ms: 30_000 }), 7);
        let (broker, store_reads, topic_id) =
            (&self.broker, &self.store_reads, created.topics[0].topic_id);
        let mut round = Round {
            broker,
            client,
            store_reads,
            name: name.to_owned(),
            topic_id,
            count,
            costs: Vec::new(),
        };
        // It is first, because it waits for the end of the uploads, which fsync too.
        round.tiered_partitions();
        round.partitions();
        round.topics();
        round.security();
        round.groups();
        round.transactions();
        round.share_group_members();
        round.share_group_offsets();
        round.share_states();
        round.costs
    }
}

#[test]
fn no_api_pays_a_shard_call_an_fsync_or_a_round_trip_to_the_store_for_each_element() {
    let fixture = Fixture::start();
    // This round creates the internal topics.
    let measured = BTreeSet::from_iter(fixture.costs("warm-up", N).into_iter().map(|(key, _)| key));
    let excused = Vec::from_iter(WITHOUT_CASE.iter().flat_map(|(_, keys)| *keys));
    for api in APIS {
        let (has_case, is_excused) = (measured.contains(&api.key), excused.contains(&&api.key));
        assert!(has_case != is_excused, "{} needs either a case or a reason", api.name);
    }
    // Background work and the time slices of a busy machine add to the counts, so a request counts
    // as growing only if it grows in every attempt.
    let mut growing: Option<BTreeSet<usize>> = None;
    retry_up_to_three_times(|attempt| {
        let small = fixture.costs(&format!("small{attempt}"), N);
        let large = fixture.costs(&format!("large{attempt}"), 10 * N);
        let grows = |case: &usize| {
            let (small, large) = (small[*case].1, large[*case].1);
            let sequence = large.store_reads_in_sequence - small.store_reads_in_sequence;
            sequence.max(large.hops - small.hops).max(large.fsyncs - small.fsyncs) > 3 * N as i64
        };
        let growing = growing.get_or_insert_with(|| (0..small.len()).collect());
        growing.retain(grows);
        let lines =
            growing.iter().map(|case| format!("{:?} -> {:?}", small[*case], large[*case].1));
        if growing.is_empty() { Ok(()) } else { Err(Vec::from_iter(lines).join("; ")) }
    });
}
