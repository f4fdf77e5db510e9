//! A stub cluster that keeps its logs in memory and enters everything that it does in a ledger.

use super::catalog::Catalog;
use super::coordinator::Group;
use super::ledger::{Assignment, Commit, JITTER, Ledger, Record, nanos, now};
use super::log::{Log, Read};
use super::producer_state;
use super::scenario::{BatchFault, Cleanup, Cluster};
use crate::workers::reread;
use model::{ErrorCode, LeaderEpoch, Marker, Offset, Producer, ProducerId, RecordBatch, TopicRef};
use runtime::notify::Notify;
use runtime::timer;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use wire::fetch::{self, FetchHead, FetchRequest, FetchResult};
use wire::leaders::LeaderHints;
use wire::list_offsets::EARLIEST;
use wire::messages::*;
use wire::primitives::Reader;
use wire::produce::{self, ProduceRequest, ProduceResult};
use wire::{ApiKey, api_key::APIS};

/// The seconds between two foreign records of a partition, and between two cleanings of its log.
const UPKEEP_S: f64 = 0.04;

/// What the stub knows about the connection of a request.
pub(super) struct Peer {
    pub(super) broker: usize,
    /// The last assignment that began before the connection. A consumer opens its fetch connections
    /// as soon as it knows its committed offsets, so this identifies it.
    pub(super) assignment: Option<usize>,
    /// When the current request left loadgen.
    pub(super) sent: f64,
}

/// One direction of a link that all connections share.
#[derive(Default)]
pub(super) struct Pipe {
    free_at: Cell<f64>,
}

impl Pipe {
    /// When a frame that is ready now has left.
    pub(super) fn carry(&self, bytes: usize, bandwidth: Option<f64>) -> f64 {
        let seconds = bandwidth.map_or(0.0, |per_s| bytes as f64 / per_s);
        self.free_at.set(self.free_at.get().max(now()) + seconds);
        self.free_at.get()
    }
}

/// The state of one run.
#[derive(Default)]
struct Run {
    start: Option<f64>,
    logs: BTreeMap<usize, Log>,
    next_upkeep: f64,
    has_elected: bool,
    /// The records of each producer's open transaction.
    transactions: BTreeMap<i64, Vec<usize>>,
    groups: BTreeMap<usize, Rc<Group>>,
    has_rebalanced: bool,
    received_batches: u64,
    producer_ids: i64,
    /// The next sequence number of each idempotent producer, by partition.
    sequences: BTreeMap<(usize, i64), i32>,
}

pub(super) struct Stub {
    pub(super) cluster: Cluster,
    host: IpAddr,
    partitions: usize,
    pub(super) up: Pipe,
    down: Pipe,
    /// One ledger for each run, the current one last.
    pub(super) ledgers: RefCell<Vec<Ledger>>,
    run: RefCell<Run>,
    appended: Rc<Notify>,
    /// The times at which connections were authenticated.
    admissions: RefCell<Vec<f64>>,
    /// The earliest time at which the next assignment may begin.
    next_assignment: Cell<f64>,
    pub(super) catalog: RefCell<Catalog>,
}

/// The number at the end of the name of a topic or group, or 0 for a run's only topic.
fn number_in(name: &str) -> usize {
    name.split('-').nth(2).map_or(0, |number| number.parse().unwrap())
}

impl Stub {
    pub(super) fn new(host: IpAddr, cluster: Cluster, partitions: usize) -> Rc<Self> {
        Rc::new(Self {
            cluster,
            host,
            partitions,
            up: Pipe::default(),
            down: Pipe::default(),
            ledgers: RefCell::new(vec![Ledger::default()]),
            run: RefCell::default(),
            appended: Rc::default(),
            admissions: RefCell::default(),
            next_assignment: Cell::new(0.0),
            catalog: RefCell::default(),
        })
    }

    pub(super) fn address(&self, broker: usize) -> SocketAddr {
        (self.host, 9092 + broker as u16).into()
    }

    pub(super) fn ledger(&self) -> RefMut<'_, Ledger> {
        RefMut::map(self.ledgers.borrow_mut(), |all| all.last_mut().unwrap())
    }

    /// The scheduled time of the first record that arrived in the current run.
    pub(super) fn start(&self) -> Option<f64> {
        self.run.borrow().start
    }

    fn index_of(&self, topic: &str, partition: i32) -> usize {
        number_in(topic) * self.partitions + partition as usize
    }

    fn group(&self, id: &str) -> Rc<Group> {
        Rc::clone(self.run.borrow_mut().groups.entry(number_in(id)).or_default())
    }

    fn log(&self, partition: usize) -> RefMut<'_, Log> {
        RefMut::map(self.run.borrow_mut(), |run| run.logs.entry(partition).or_default())
    }

    /// The time in which a small response reaches loadgen.
    fn delay(&self, peer: &Peer) -> f64 {
        let is_slow = peer.broker + 1 == self.cluster.brokers;
        self.cluster.round_trip / 2.0 + if is_slow { self.cluster.slow_broker } else { 0.0 }
    }

    /// Returns when the high watermark passes what is appended now, and wakes the fetches then.
    fn replicate(&self) -> f64 {
        let (at, appended) = (now() + self.cluster.replication_lag, Rc::clone(&self.appended));
        runtime::spawn(async move {
            timer::sleep_until(nanos(at + 1e-6)).await;
            appended.notify();
        });
        at
    }

    /// Applies the election, the foreign records and the cleaning that are due.
    fn keep_up_logs(&self) {
        let (run, Cluster { election_at, cleanup, has_foreign, .. }) =
            (&mut *self.run.borrow_mut(), &self.cluster);
        let Some(start) = run.start.filter(|_| now() >= run.next_upkeep) else { return };
        run.next_upkeep = now() + UPKEEP_S;
        let elects = !run.has_elected && election_at.is_some_and(|at| now() > start + at);
        run.has_elected |= elects;
        for log in run.logs.values_mut() {
            if elects {
                log.truncate(&mut self.ledger());
            }
            if *has_foreign {
                log.append_foreign(self.replicate());
            }
            cleanup.iter().for_each(|cleanup| log.clean(*cleanup, &mut self.ledger()));
        }
    }

    /// Appends the response to `out`, and returns when it reaches loadgen.
    pub(super) async fn respond(
        &self,
        (key, version, mut body): (ApiKey, i16, Reader<'_>),
        peer: &Peer,
        out: &mut Vec<u8>,
    ) -> Option<f64> {
        macro_rules! request {
            () => {
                Message::decode(&mut body, version).unwrap()
            };
        }
        if matches!(key, ApiKey::ApiVersions | ApiKey::InitProducerId) && self.start().is_none() {
            timer::sleep_until(nanos(now() + self.cluster.startup_delay)).await;
        }
        self.keep_up_logs();
        match key {
            ApiKey::Produce => return self.produce(body, version, peer, out),
            ApiKey::Fetch => return Some(self.fetch(body, version, peer, out).await),
            ApiKey::ApiVersions => api_versions(&self.cluster).encode(out, version),
            ApiKey::SaslHandshake => SaslHandshakeResponse::default().encode(out, version),
            ApiKey::SaslAuthenticate => self.authenticate().encode(out, version),
            ApiKey::Metadata => self.metadata(request!()).encode(out, version),
            ApiKey::DescribeConfigs => self.settings().encode(out, version),
            ApiKey::CreateTopics | ApiKey::DeleteTopics | ApiKey::DeleteGroups => {
                self.catalog.borrow_mut().respond(
                    &self.cluster,
                    peer.broker,
                    (key, version, body),
                    out,
                );
            }
            ApiKey::AddPartitionsToTxn => {
                AddPartitionsToTxnResponse::default().encode(out, version)
            }
            ApiKey::EndTxn => self.end_transaction(&request!()).encode(out, version),
            ApiKey::OffsetForLeaderEpoch => self.log_ends(request!()).encode(out, version),
            ApiKey::InitProducerId => {
                self.run.borrow_mut().producer_ids += 1;
                let producer_id = self.run.borrow().producer_ids;
                InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() }
                    .encode(out, version);
            }
            ApiKey::FindCoordinator => {
                let (host, port) = (self.host.to_string(), 9092);
                FindCoordinatorResponse { host, port, ..Default::default() }.encode(out, version);
            }
            ApiKey::ListOffsets => self.list_offsets(request!()).encode(out, version),
            ApiKey::JoinGroup => {
                let request: JoinGroupRequest = request!();
                self.catalog.borrow_mut().groups.insert(request.group_id.clone());
                self.group(&request.group_id).join(request).await.encode(out, version);
            }
            ApiKey::SyncGroup => {
                let request: SyncGroupRequest = request!();
                self.group(&request.group_id).sync(request).await.encode(out, version);
            }
            ApiKey::Heartbeat => self.heartbeat(request!()).encode(out, version),
            ApiKey::LeaveGroup => {
                let request: LeaveGroupRequest = request!();
                self.group(&request.group_id).leave(&request.members[0].member_id);
                LeaveGroupResponse::default().encode(out, version);
            }
            ApiKey::OffsetCommit => self.commit(request!(), peer).encode(out, version),
            ApiKey::OffsetFetch => {
                self.fetch_offsets(request!(), peer).await.encode(out, version);
                return Some(now());
            }
            other => panic!("the stub does not implement {other:?}"),
        }
        Some(now() + self.delay(peer))
    }

    fn settings(&self) -> DescribeConfigsResponse {
        let (policy, ms) = match self.cluster.cleanup.filter(|_| !self.cluster.is_cleanup_a_fault) {
            None => ("delete", "604800000"),
            Some(Cleanup::Delete) => ("delete", "500"),
            Some(Cleanup::Compact) => ("compact", "604800000"),
        };
        let mut response = DescribeConfigsResponse::default();
        response.results.resize_with(1, Default::default);
        if self.cluster.denied.contains(&ApiKey::DescribeConfigs) {
            response.results[0].error_code = ErrorCode::TopicAuthorizationFailed.code();
            return response;
        }
        let all = [("cleanup.policy", policy), ("retention.ms", ms), ("retention.bytes", "-1")];
        response.results[0].configs.resize_with(all.len(), Default::default);
        for (entry, (name, value)) in response.results[0].configs.iter_mut().zip(all) {
            (entry.name, entry.value) = (name.to_owned(), Some(value.to_owned()));
        }
        response
    }

    fn authenticate(&self) -> SaslAuthenticateResponse {
        let mut admissions = self.admissions.borrow_mut();
        admissions.retain(|at| now() < at + 1.0);
        if self.cluster.connections_per_s.is_none_or(|limit| admissions.len() < limit) {
            admissions.push(now());
            return SaslAuthenticateResponse::default();
        }
        self.ledger().rejected_connections += 1;
        let error_message = Some("[id]: Too many connects".to_owned());
        SaslAuthenticateResponse { error_code: 58, error_message, ..Default::default() }
    }

    fn end_transaction(&self, request: &EndTxnRequest) -> EndTxnResponse {
        let (mut run, commit) = (self.run.borrow_mut(), request.committed);
        let producer = Producer { id: ProducerId(request.producer_id), epoch: 0 };
        let (marker, at) = (Marker { producer, commit, coordinator_epoch: 0 }, self.replicate());
        run.logs.values_mut().for_each(|log| log.end_transaction(marker, at));
        for index in run.transactions.remove(&request.producer_id).unwrap_or_default() {
            self.ledger().records[index].is_aborted = !commit;
        }
        EndTxnResponse::default()
    }

    /// The first topic of another run starts a new ledger.
    fn metadata(&self, request: MetadataRequest) -> MetadataResponse {
        let names = request.topics.unwrap_or_default().into_iter().filter_map(|topic| topic.name);
        let names = names.filter(|name| self.catalog.borrow().has(&self.cluster, name));
        let topic = |name: String| {
            let run = name.split('-').nth(1).unwrap().to_owned();
            if self.ledger().run != run {
                self.ledgers.borrow_mut().push(Ledger { run, ..Ledger::default() });
                self.run.take();
            }
            let partition = |partition_index| {
                let leader_id =
                    (self.index_of(&name, partition_index) % self.cluster.brokers) as i32;
                let replica_nodes = (leader_id..).map(|id| id % self.cluster.brokers as i32);
                let replica_nodes = replica_nodes.take(self.cluster.replicas()).collect();
                MetadataPartition {
                    partition_index,
                    leader_id,
                    replica_nodes,
                    leader_epoch: Some(LeaderEpoch(0)),
                    ..Default::default()
                }
            };
            let partitions = (0..self.partitions as i32).map(partition).collect();
            MetadataTopic { name: Some(name), partitions, ..Default::default() }
        };
        let broker = |id: usize| MetadataBroker {
            node_id: id as i32,
            host: self.host.to_string(),
            port: self.address(id).port().into(),
            rack: None,
        };
        let brokers = (0..self.cluster.brokers).map(broker).collect();
        let controller_id = self.cluster.controller() as i32;
        MetadataResponse {
            brokers,
            controller_id,
            topics: names.map(topic).collect(),
            ..Default::default()
        }
    }

    fn list_offsets(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let topic = |ListOffsetsTopic { name, partitions }| {
            let end = |ListOffsetsPartition { partition_index, timestamp, .. }| {
                let log = self.log(self.index_of(&name, partition_index));
                let end = log.readable_end(request.isolation_level == 1);
                ListOffsetsPartitionResponse {
                    partition_index,
                    offset: if timestamp == EARLIEST { log.start } else { end },
                    ..Default::default()
                }
            };
            ListOffsetsTopicResponse { partitions: partitions.into_iter().map(end).collect(), name }
        };
        let topics = request.topics.into_iter().map(topic).collect();
        ListOffsetsResponse { topics, ..Default::default() }
    }

    fn log_ends(&self, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let topic = |OffsetForLeaderTopic { topic, partitions }| {
            let end = |OffsetForLeaderPartition { partition, leader_epoch, .. }| {
                let end_offset = self.log(self.index_of(&topic, partition)).end;
                EpochEndOffset { partition, leader_epoch, end_offset, error_code: 0 }
            };
            OffsetForLeaderTopicResult {
                partitions: partitions.into_iter().map(end).collect(),
                topic,
            }
        };
        let topics = request.topics.into_iter().map(topic).collect();
        OffsetForLeaderEpochResponse { topics, ..Default::default() }
    }

    fn produce(
        &self,
        body: Reader<'_>,
        version: i16,
        peer: &Peer,
        out: &mut Vec<u8>,
    ) -> Option<f64> {
        let request = ProduceRequest::read(body, version).unwrap();
        self.ledger().requests += 1;
        let replicated = self.replicate();
        let arrival = if request.acks == -1 { replicated } else { now() } + self.delay(peer);
        let results = request.partitions().map(|one| {
            let TopicRef::Name(topic) = one.topic else { panic!("loadgen names its topics") };
            self.append(
                self.index_of(topic, one.partition),
                one.records.unwrap(),
                peer,
                (replicated, arrival),
            )
        });
        produce::put_response(out, version, &request, results, LeaderHints::none());
        (request.acks != 0).then_some(arrival)
    }

    fn append(
        &self,
        partition: usize,
        bytes: &[u8],
        peer: &Peer,
        (replicated, arrival): (f64, f64),
    ) -> ProduceResult {
        let batch = RecordBatch::split_first(bytes).unwrap().0;
        let check = |error| producer_state::check(batch, self.log(partition).newest_first(), error);
        if let Some(result) = self.cluster.gap_error.and_then(check) {
            return result;
        }
        let base_offset = self.log(partition).end;
        let records = self.enter(partition, bytes, peer);
        let (mut run, mut ledger) = (self.run.borrow_mut(), self.ledger());
        run.start.get_or_insert(ledger.records[0].scheduled);
        ledger.highest_epoch = ledger.highest_epoch.max(batch.producer_epoch());
        run.received_batches += 1;
        let mut fault = self.cluster.batch_fault.filter(|_| run.received_batches % 11 == 0);
        // As in Kafka, an idempotent producer's batch must not overtake one that is being retried.
        if self.cluster.batch_fault == Some(BatchFault::RejectRetriably)
            && self.cluster.gap_error.is_none()
            && batch.producer_id() >= 0
        {
            let next = run.sequences.entry((partition, batch.producer_id())).or_default();
            match fault {
                None if *next == batch.base_sequence() => *next += batch.record_count(),
                _ => fault = Some(BatchFault::RejectRetriably),
            }
        }
        run.transactions.entry(batch.producer_id()).or_default().extend(&records);
        for (index, offset) in records.iter().zip(base_offset..) {
            let record = &mut ledger.records[*index];
            (record.last_sent, record.answered) = (peer.sent, arrival);
            record.is_rejected = fault.is_some_and(|fault| fault != BatchFault::Lose);
            record.offset = fault.is_none().then_some(offset);
        }
        match fault {
            Some(BatchFault::Reject) => {
                return ProduceResult::refused(ErrorCode::InvalidRecord, None);
            }
            Some(BatchFault::RejectRetriably) => {
                ledger.retries += 1;
                ledger.retried_records += records.len() as u64;
                return ProduceResult::refused(ErrorCode::NotEnoughReplicas, None);
            }
            Some(BatchFault::Lose) => {}
            None => run.logs.entry(partition).or_default().append(bytes, &records, replicated),
        }
        ProduceResult::appended(Offset(base_offset), Offset(0), -1)
    }

    /// Enters the records of a batch in the ledger, unless it is a retry. Returns their indexes.
    fn enter(&self, partition: usize, bytes: &[u8], peer: &Peer) -> Vec<usize> {
        let (ledger, mut scratch) = (&mut *self.ledger(), Vec::new());
        let (before, mut first, mut indexes) = (ledger.records.len(), None, Vec::new());
        for record in RecordBatch::split_first(bytes).unwrap().0.records(&mut scratch).unwrap() {
            // A value has the producer at byte 12, the sequence number at 16 and the time at 24.
            let value = record.unwrap().value.unwrap();
            let number = |at: usize| u64::from_be_bytes(value[at..at + 8].try_into().unwrap());
            let (key, scheduled) =
                ((partition, number(8) as u32, number(16)), number(24) as f64 / 1e9);
            let batch_scheduled = *first.get_or_insert(scheduled);
            indexes.push(*ledger.known.entry(key).or_insert_with(|| {
                let (sent, rest) = (peer.sent, Record::default());
                ledger.records.push(Record { partition, scheduled, batch_scheduled, sent, ..rest });
                ledger.records.len() - 1
            }));
        }
        if ledger.records.len() > before {
            ledger.batches += 1;
            ledger.batch_bytes += bytes.len() as u64;
        }
        indexes
    }

    async fn fetch(&self, body: Reader<'_>, version: i16, peer: &Peer, out: &mut Vec<u8>) -> f64 {
        let (request, ledger) =
            (FetchRequest::read(body, version).unwrap(), self.ledgers.borrow().len());
        let read_committed = request.isolation_level == 1;
        let is_reread = request.max_wait_ms == reread::WAIT_MS;
        let wanted = request.partitions().map(|one| {
            let TopicRef::Name(topic) = one.topic else { panic!("loadgen names its topics") };
            let from = one.fetch_offset.max(if is_reread { 0 } else { self.cluster.withheld });
            (self.index_of(topic, one.partition), from, one.partition_max_bytes as usize)
        });
        let wanted: Vec<_> = wanted.collect();
        let has_data = || {
            let has = |(at, from, _): &_| self.log(*at).readable_end(read_committed) > *from;
            wanted.iter().any(has).then_some(())
        };
        let deadline = nanos(now() + f64::from(request.max_wait_ms) / 1e3);
        timer::before(Some(deadline), self.appended.until(has_data)).await;
        let read = |&(partition, from, bytes_max): &(usize, i64, usize)| match self.log(partition) {
            log if from < log.start => (ErrorCode::OffsetOutOfRange, Read::default()),
            log => (ErrorCode::None, log.read(from, bytes_max, read_committed)),
        };
        let parts: Vec<_> = wanted.iter().map(read).collect();
        let result = |(error, part): &(ErrorCode, Read)| FetchResult {
            records_bytes: part.bytes.len(),
            ..FetchResult::refused(*error)
        };
        let (head, mut marks) =
            (FetchHead { error: ErrorCode::None, session_id: 0, included: None }, Vec::new());
        let (results, hints) = (parts.iter().map(result), LeaderHints::none());
        fetch::put_response(
            out,
            version,
            &request,
            head,
            results,
            |index| &parts[index].1.aborted,
            hints,
            |at| marks.push(at),
        );
        for (at, (_, part)) in marks.into_iter().zip(&parts).rev() {
            let rest = out.split_off(at);
            out.extend_from_slice(&[&part.bytes[..], &rest].concat());
        }
        let arrival = self.down.carry(out.len(), self.cluster.fetch_bandwidth) + self.delay(peer);
        let ledger = &mut self.ledgers.borrow_mut()[ledger - 1];
        let records: Vec<_> = parts.into_iter().flat_map(|(_, part)| part.records).collect();
        records.iter().for_each(|index| ledger.records[*index].is_fetched = true);
        if !is_reread {
            let responses = &mut ledger.assignments[peer.assignment.unwrap()].responses;
            let earlier = responses.partition_point(|(at, _)| *at <= arrival);
            responses.insert(earlier, (arrival, records));
        }
        arrival
    }

    fn heartbeat(&self, request: HeartbeatRequest) -> HeartbeatResponse {
        let due = self
            .cluster
            .rebalance_at
            .zip(self.start())
            .is_some_and(|(at, start)| now() > start + at);
        if due && !std::mem::replace(&mut self.run.borrow_mut().has_rebalanced, true) {
            self.run.borrow().groups.values().for_each(|group| group.rebalance());
        }
        let error_code = self.group(&request.group_id).heartbeat(request.generation_id);
        HeartbeatResponse { error_code, ..Default::default() }
    }

    fn commit(&self, request: OffsetCommitRequest, peer: &Peer) -> OffsetCommitResponse {
        let (group, sent, answered) =
            (number_in(&request.group_id), peer.sent, now() + self.delay(peer));
        for topic in &request.topics {
            for one in &topic.partitions {
                let partition = self.index_of(&topic.name, one.partition_index);
                let offset = one.committed_offset;
                self.group(&request.group_id).offsets.borrow_mut().insert(partition, offset);
                self.ledger().commits.push(Commit { group, partition, offset, sent, answered });
            }
        }
        OffsetCommitResponse::default()
    }

    /// Returns at the time at which the response reaches loadgen. A member's request begins an
    /// assignment. Assignments begin one at a time and while loadgen runs, so that each new
    /// connection belongs to the last one.
    async fn fetch_offsets(&self, request: OffsetFetchRequest, peer: &Peer) -> OffsetFetchResponse {
        timer::sleep_until(nanos(now() + self.delay(peer))).await;
        while request.topics.is_some() && now() < self.assignment_time() {
            timer::sleep_until(nanos(self.assignment_time() + 1e-6)).await;
        }
        if request.topics.is_some() {
            self.next_assignment.set(now() + JITTER);
            let group = number_in(&request.group_id);
            self.ledger().assignments.push(Assignment { group, responses: Vec::new() });
        }
        let (group, run) = (self.group(&request.group_id), self.ledger().run.clone());
        let topic = |(index, offset): (&usize, &i64)| {
            let partition = OffsetFetchPartitionResponse {
                partition_index: (index % self.partitions) as i32,
                committed_offset: Some(*offset),
                ..Default::default()
            };
            // The name of a run's only topic has no number.
            let names =
                [format!("loadgen-{run}-{}", index / self.partitions), format!("loadgen-{run}")];
            let of = |name| OffsetFetchTopicResponse {
                name,
                partitions: vec![partition.clone()],
                ..Default::default()
            };
            names.map(of)
        };
        let topics = group.offsets.borrow().iter().flat_map(topic).collect();
        OffsetFetchResponse { topics, ..Default::default() }
    }

    fn assignment_time(&self) -> f64 {
        let pause_end = self.ledger().pauses.last().map_or(0.0, |(_, to)| to + JITTER);
        self.next_assignment.get().max(pause_end)
    }
}

/// The stub uses the versions that name one group or coordinator per request.
fn api_versions(cluster: &Cluster) -> ApiVersionsResponse {
    let range = |api: &wire::api_key::Api| ApiVersion {
        api_key: api.key as i16,
        min_version: api.version_min,
        max_version: match api.key {
            ApiKey::OffsetFetch => 7,
            ApiKey::FindCoordinator => 3,
            _ => api.version_max,
        },
    };
    let hidden = cluster.hides_log_end.then_some(ApiKey::OffsetForLeaderEpoch);
    let apis = APIS.iter().filter(|api| Some(api.key) != hidden);
    ApiVersionsResponse { api_keys: apis.map(range).collect(), ..Default::default() }
}
