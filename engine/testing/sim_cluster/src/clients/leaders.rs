//! The request routing of simulated clients in a replicated cluster: it finds leaders and
//! coordinators and sends requests to them.

use crate::clients::peer::{FetchedRecords, Peer, batch_of};
use crate::shared::{Shared, name_of};
use model::{ErrorCode, LeaderEpoch, Producer, ProducerId};
use sim::history::Send;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, MetadataRequest, MetadataRequestTopic, MetadataResponse,
};

/// The IP address of a broker.
pub(crate) fn address_of(broker: i32) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, broker as u8))
}

/// The result of `weir cluster health` for a cluster with this number of brokers.
pub(crate) async fn health(brokers: i32) -> Result<(), String> {
    let servers = Vec::from_iter((1..=brokers).map(|id| format!("{}:9092", address_of(id))));
    let request_timeout = Some(Duration::from_millis(500));
    let settings = client::Settings { request_timeout, ..client::Settings::plaintext("x") };
    admin::check_health(&mut client::Cluster::open(&servers.join(","), &settings).await?).await
}

/// A client's connections to the brokers, and its cache of partition leaders.
pub(crate) struct Leaders {
    shared: Rc<Shared>,
    peers: BTreeMap<i32, Peer>,
    known: BTreeMap<(String, i32), (i32, Option<LeaderEpoch>)>,
    /// The highest leader epoch seen for each partition. Metadata with an older epoch is stale
    /// (KIP-320).
    latest: BTreeMap<(String, i32), Option<LeaderEpoch>>,
}

impl Leaders {
    pub(crate) fn new(shared: &Rc<Shared>) -> Self {
        let peer = |id| (id, Peer::at(shared, SocketAddr::new(address_of(id), 9092)));
        let peers = (1..=shared.brokers.get()).map(peer).collect();
        Self { shared: Rc::clone(shared), peers, known: BTreeMap::new(), latest: BTreeMap::new() }
    }

    /// The connection to one standalone broker.
    #[cfg(test)]
    pub(crate) fn of_standalone(shared: &Rc<Shared>, id: i32, address: SocketAddr) -> Self {
        Self { peers: [(id, Peer::at(shared, address))].into(), ..Self::new(shared) }
    }

    pub(crate) fn any(&mut self) -> &mut Peer {
        let index = self.shared.below(self.peers.len() as u64) as usize;
        self.peers.values_mut().nth(index).expect("every broker has a peer")
    }

    /// The connection to the cached leader of a partition. After `forget`, this requests metadata
    /// again.
    pub(crate) async fn of(&mut self, topic: &str, partition: i32) -> Option<&mut Peer> {
        let key = (topic.to_owned(), partition);
        if !self.known.contains_key(&key) {
            let asked = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
            let request = MetadataRequest {
                topics: Some(vec![asked]),
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let response: MetadataResponse = self.any().request(&request, 9).await?;
            for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
                let key = (topic.to_owned(), partition.partition_index);
                let latest = self.latest.entry(key.clone()).or_default();
                if partition.leader_id > 0 && partition.leader_epoch >= *latest {
                    *latest = partition.leader_epoch;
                    self.known.insert(key, (partition.leader_id, partition.leader_epoch));
                }
            }
        }
        let (leader, _) = *self.known.get(&key)?;
        self.peers.get_mut(&leader)
    }

    pub(crate) fn forget(&mut self, topic: &str, partition: i32) {
        self.known.remove(&(topic.to_owned(), partition));
    }

    pub(crate) async fn produce(
        &mut self,
        topic: &str,
        partition: i32,
        acks: i16,
        batch: &[u8],
    ) -> Option<i64> {
        let response = match self.of(topic, partition).await {
            Some(peer) => peer.produce(9, None, acks, (topic, partition), batch).await,
            None => None,
        };
        match response {
            Some((ErrorCode::None, base)) => Some(base),
            other => {
                if let Some((error, _)) = other {
                    self.shared.set_activity(
                        100 + partition as u64,
                        format!("refused {topic}: {error:?}"),
                    );
                    // A stale leader lacks the later batches, so it may see a gap in the sequence
                    // numbers.
                    let may_be =
                        error.is_retriable() || error == ErrorCode::OutOfOrderSequenceNumber;
                    assert!(may_be, "{topic}-{partition}: {error:?}");
                    self.shared.count(|outcome| outcome.refused_for_now += 1);
                }
                self.forget(topic, partition);
                None
            }
        }
    }

    /// Sends DeleteRecords for partition 0 of a topic, without waiting for the followers.
    pub(crate) async fn delete_records(&mut self, topic: &str, offset: i64) {
        let Some(peer) = self.of(topic, 0).await else { return };
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 0 };
        peer.request::<_, DeleteRecordsResponse>(&request, 2).await;
    }

    /// The latest offset of a partition. This retries until the leader reports it, which a new
    /// leader may not do immediately.
    pub(crate) async fn end_of(&mut self, topic: &str, partition: i32) -> i64 {
        self.list_offset(topic, partition, -1).await
    }

    pub(crate) async fn start_of(&mut self, topic: &str, partition: i32) -> i64 {
        self.list_offset(topic, partition, -2).await
    }

    pub(crate) async fn list_offset(&mut self, topic: &str, partition: i32, timestamp: i64) -> i64 {
        let requested =
            ListOffsetsPartition { partition_index: partition, timestamp, ..Default::default() };
        let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions: vec![requested] }];
        // The local log start offset needs version 8 (KIP-405).
        let version = if timestamp < -2 { 8 } else { 5 };
        let request = ListOffsetsRequest { topics, ..Default::default() };
        loop {
            let told: Option<ListOffsetsResponse> = match self.of(topic, partition).await {
                Some(peer) => peer.request(&request, version).await,
                None => None,
            };
            let told = told.map(|mut told| told.topics.remove(0).partitions.remove(0));
            match told {
                Some(told) if told.error_code == 0 => return told.offset,
                other => {
                    let error = other.map(|response| response.error_code);
                    self.shared.set_activity(
                        400,
                        format!("ListOffsets of {topic}-{partition}: {error:?}"),
                    );
                    self.forget(topic, partition);
                }
            }
            self.shared.sleep_up_to(20).await;
        }
    }

    pub(crate) async fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        from: i64,
    ) -> Option<FetchedRecords> {
        self.fetch_as(topic, partition, from, false).await
    }

    /// Fetches committed records of partition 0 from its leader. Any error returns `None`, because
    /// the offset may have been deleted since it was listed.
    pub(crate) async fn fetch_while_there(
        &mut self,
        topic: &str,
        from: i64,
    ) -> Option<FetchedRecords> {
        let (peer, from) = (self.of(topic, 0).await?, [(0, from)]);
        let got = peer.fetch_with_epoch(topic, None, &from, true, 1 << 16, 20).await?.pop()?;
        (got.error == ErrorCode::None).then_some(got)
    }

    pub(crate) async fn fetch_as(
        &mut self,
        topic: &str,
        partition: i32,
        from: i64,
        committed: bool,
    ) -> Option<FetchedRecords> {
        let wait_ms = self.shared.below(60) as i32;
        self.of(topic, partition).await;
        // A client without a leader epoch does not fetch, because it could not detect a stale
        // leader.
        let known = self.known.get(&(topic.to_owned(), partition));
        let epoch = Some(known.and_then(|(_, epoch)| *epoch)?);
        // Consumers may also fetch from followers.
        let anywhere = self.shared.one_in(3);
        let peer = match anywhere {
            true => Some(self.any()),
            false => self.of(topic, partition).await,
        };
        let got = match peer {
            Some(peer) => {
                let from = [(partition, from)];
                peer.fetch_with_epoch(topic, epoch, &from, committed, 1 << 16, wait_ms).await
            }
            None => None,
        };
        let got = got.and_then(|mut got| got.pop());
        match got {
            Some(got) if got.error == ErrorCode::None => Some(got),
            other => {
                if let Some(got) = other {
                    assert!(
                        got.error.is_retriable(),
                        "{topic}-{partition} from {from}: {:?}",
                        got.error
                    );
                }
                self.forget(topic, partition);
                None
            }
        }
    }
}

/// The key types of FindCoordinator.
pub(crate) const GROUP_KEY: i8 = 0;
pub(crate) const TRANSACTION_KEY: i8 = 1;

/// Classifies an error for a transactional producer: `Some(true)` is success, `None` means retry,
/// and `Some(false)` means reinitialize.
fn classify_error(error: ErrorCode) -> Option<bool> {
    match error {
        ErrorCode::None => Some(true),
        ErrorCode::ConcurrentTransactions => None,
        error if error.is_retriable() => None,
        _ => Some(false),
    }
}

impl Leaders {
    /// The connection to the coordinator of a group or a transactional ID.
    pub(crate) async fn coordinator_of(&mut self, key_type: i8, id: &str) -> Option<&mut Peer> {
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![id.to_owned()],
            ..Default::default()
        };
        let response: FindCoordinatorResponse = self.any().request(&request, 4).await?;
        let found = response.coordinators.first().filter(|found| found.error_code == 0)?;
        self.peers.get_mut(&found.node_id)
    }

    pub(crate) async fn init(&mut self, id: &str) -> Option<Producer> {
        self.shared.set_activity(300, format!("{id} begins"));
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 400,
            ..Default::default()
        };
        let response: Option<InitProducerIdResponse> =
            match self.coordinator_of(TRANSACTION_KEY, id).await {
                Some(peer) => peer.request(&request, 4).await,
                None => None,
            };
        match response.filter(|told| told.error_code == 0) {
            Some(told) => {
                Some(Producer { id: ProducerId(told.producer_id), epoch: told.producer_epoch })
            }
            None => {
                self.shared.sleep_up_to(20).await;
                None
            }
        }
    }

    /// Sends one record in a transaction, retrying until it is acknowledged or the producer is
    /// fenced.
    pub(crate) async fn send_in(
        &mut self,
        id: &str,
        producer: Producer,
        sequence: i32,
        (topic, partition): (&'static str, i32),
        process: u64,
    ) -> (Send, bool) {
        let value = self.shared.next_value();
        let batch = batch_of(&self.shared.bytes_of(value), Some((producer, sequence, true)));
        let offset = self.send_batch_in(id, (topic, partition), &batch, process).await;
        let (partition, acknowledged) = (name_of(topic, partition), offset.is_some());
        (Send { partition, value, offset, acknowledged, input: None }, acknowledged)
    }

    /// Sends a transactional batch, retrying until it is acknowledged. Returns its base offset, or
    /// `None` if the producer is fenced.
    pub(crate) async fn send_batch_in(
        &mut self,
        id: &str,
        (topic, partition): (&'static str, i32),
        batch: &[u8],
        process: u64,
    ) -> Option<i64> {
        const VERSION: i16 = 12;
        self.shared.count(|outcome| outcome.sent += 1);
        loop {
            self.shared.set_activity(process, format!("sends to {topic}-{partition} in {id}"));
            let response = match self.of(topic, partition).await {
                Some(peer) => peer.produce(VERSION, Some(id), -1, (topic, partition), batch).await,
                None => None,
            };
            match response.and_then(|(error, base)| Some((classify_error(error)?, base))) {
                Some((true, base)) => {
                    self.shared.count(|outcome| outcome.acknowledged += 1);
                    return Some(base);
                }
                Some((false, _)) => return None,
                None => self.forget(topic, partition),
            }
            self.shared.sleep_up_to(15).await;
        }
    }

    /// Ends a transaction. Returns `None` if the producer is fenced, in which case the outcome is
    /// unknown.
    pub(crate) async fn end(
        &mut self,
        id: &str,
        producer: Producer,
        committed: bool,
        process: u64,
    ) -> Option<Producer> {
        let request = EndTxnRequest {
            transactional_id: id.to_owned(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            committed,
        };
        loop {
            self.shared.set_activity(process, format!("ends a transaction of {id}"));
            let response: Option<EndTxnResponse> =
                match self.coordinator_of(TRANSACTION_KEY, id).await {
                    Some(peer) => peer.request(&request, 5).await,
                    None => None,
                };
            let response = response.and_then(|told| {
                let next =
                    Producer { id: ProducerId(told.producer_id), epoch: told.producer_epoch };
                Some((classify_error(ErrorCode::from_code(told.error_code))?, next))
            });
            if let Some((is_ended, next)) = response {
                return is_ended.then_some(next);
            }
            self.shared.sleep_up_to(15).await;
        }
    }
}
