//! Brokers as clients of a replicated cluster know them: who leads what, who coordinates whom, and what each was asked.

use crate::clients::peer::{Got, Peer, batch_of};
use crate::shared::{Shared, name_of};
use model::{ErrorCode, LeaderEpoch, Producer, ProducerId};
use sim::history::Send;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, MetadataRequest, MetadataRequestTopic, MetadataResponse,
};

/// Where a broker is.
pub(crate) fn address_of(broker: i32) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, broker as u8))
}

/// Connections to brokers, and who leads what, as clients learn it.
pub(crate) struct Leaders {
    shared: Rc<Shared>,
    peers: BTreeMap<i32, Peer>,
    known: BTreeMap<(String, i32), (i32, Option<LeaderEpoch>)>,
    /// The latest epoch of each: who tells of an older one has not heard of it (KIP-320).
    latest: BTreeMap<(String, i32), Option<LeaderEpoch>>,
}

impl Leaders {
    pub(crate) fn new(shared: &Rc<Shared>) -> Self {
        let peer = |id| (id, Peer::at(shared, SocketAddr::new(address_of(id), 9092)));
        let peers = (1..=shared.brokers.get()).map(peer).collect();
        Self { shared: Rc::clone(shared), peers, known: BTreeMap::new(), latest: BTreeMap::new() }
    }

    pub(crate) fn any(&mut self) -> &mut Peer {
        let id = 1 + self.shared.below(self.peers.len() as u64) as i32;
        self.peers.get_mut(&id).expect("one for each")
    }

    /// Whoever leads a partition, as far as is known; asks again after `forget`.
    pub(crate) async fn of(&mut self, topic: &str, partition: i32) -> Option<&mut Peer> {
        let key = (topic.to_owned(), partition);
        if !self.known.contains_key(&key) {
            let asked = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
            let request = MetadataRequest {
                topics: Some(vec![asked]),
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let told: MetadataResponse = self.any().ask(&request, 9).await?;
            for partition in told.topics.iter().flat_map(|topic| &topic.partitions) {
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
        let answer = match self.of(topic, partition).await {
            Some(peer) => peer.produce(9, None, acks, (topic, partition), batch).await,
            None => None,
        };
        match answer {
            Some((ErrorCode::None, base)) => Some(base),
            other => {
                if let Some((error, _)) = other {
                    self.shared.does(100 + partition as u64, format!("refused {topic}: {error:?}"));
                    // One that does not know yet that it does not lead any more lacks what was written since.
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

    /// Asks the leader of a topic's only partition to delete what is below an offset, and does not wait for followers.
    pub(crate) async fn delete_records(&mut self, topic: &str, offset: i64) {
        let Some(peer) = self.of(topic, 0).await else { return };
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 0 };
        peer.ask::<_, DeleteRecordsResponse>(&request, 2).await;
    }

    /// Where a partition ends, once its leader is sure of that: one that has just begun may not be.
    pub(crate) async fn end_of(&mut self, topic: &str, partition: i32) -> i64 {
        self.listed(topic, partition, -1).await
    }

    pub(crate) async fn start_of(&mut self, topic: &str, partition: i32) -> i64 {
        self.listed(topic, partition, -2).await
    }

    async fn listed(&mut self, topic: &str, partition: i32, timestamp: i64) -> i64 {
        let asked =
            ListOffsetsPartition { partition_index: partition, timestamp, ..Default::default() };
        let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions: vec![asked] }];
        let request = ListOffsetsRequest { topics, ..Default::default() };
        loop {
            let told: Option<ListOffsetsResponse> = match self.of(topic, partition).await {
                Some(peer) => peer.ask(&request, 5).await,
                None => None,
            };
            let told = told.map(|mut told| told.topics.remove(0).partitions.remove(0));
            match told {
                Some(told) if told.error_code == 0 => return told.offset,
                other => {
                    let error = other.map(|response| response.error_code);
                    self.shared.does(400, format!("ListOffsets of {topic}-{partition}: {error:?}"));
                    self.forget(topic, partition);
                }
            }
            self.shared.rest(20).await;
        }
    }

    pub(crate) async fn fetch(&mut self, topic: &str, partition: i32, from: i64) -> Option<Got> {
        self.fetch_as(topic, partition, from, false).await
    }

    /// What is committed in a topic's only partition, from its leader. That may have deleted it since it was listed.
    pub(crate) async fn fetch_while_there(&mut self, topic: &str, from: i64) -> Option<Got> {
        let (peer, from) = (self.of(topic, 0).await?, [(0, from)]);
        let got = peer.fetch_led(topic, None, &from, true, 1 << 16, 20).await?.pop()?;
        (got.error == ErrorCode::None).then_some(got)
    }

    pub(crate) async fn fetch_as(
        &mut self,
        topic: &str,
        partition: i32,
        from: i64,
        committed: bool,
    ) -> Option<Got> {
        let wait_ms = self.shared.below(60) as i32;
        self.of(topic, partition).await;
        // Who has heard of no epoch does not fetch: of a leader that was, it could learn nothing.
        let known = self.known.get(&(topic.to_owned(), partition));
        let epoch = Some(known.and_then(|(_, epoch)| *epoch)?);
        // Consumers may read from followers, too.
        let anywhere = self.shared.one_in(3);
        let peer = match anywhere {
            true => Some(self.any()),
            false => self.of(topic, partition).await,
        };
        let got = match peer {
            Some(peer) => {
                let from = [(partition, from)];
                peer.fetch_led(topic, epoch, &from, committed, 1 << 16, wait_ms).await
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

/// What a coordinator is asked for.
pub(crate) const GROUP_KEY: i8 = 0;
pub(crate) const TRANSACTION_KEY: i8 = 1;

/// What an error means for a transactional producer: it goes on, tries again, or begins anew.
fn goes_on(error: ErrorCode) -> Option<bool> {
    match error {
        ErrorCode::None => Some(true),
        ErrorCode::ConcurrentTransactions => None,
        error if error.is_retriable() => None,
        _ => Some(false),
    }
}

impl Leaders {
    /// The broker that has the coordinator of a group or a transactional id.
    pub(crate) async fn coordinator_of(&mut self, key_type: i8, id: &str) -> Option<&mut Peer> {
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![id.to_owned()],
            ..Default::default()
        };
        let told: FindCoordinatorResponse = self.any().ask(&request, 4).await?;
        let found = told.coordinators.first().filter(|found| found.error_code == 0)?;
        self.peers.get_mut(&found.node_id)
    }

    pub(crate) async fn init(&mut self, id: &str) -> Option<Producer> {
        self.shared.does(300, format!("{id} begins"));
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 400,
            ..Default::default()
        };
        let told: Option<InitProducerIdResponse> =
            match self.coordinator_of(TRANSACTION_KEY, id).await {
                Some(peer) => peer.ask(&request, 4).await,
                None => None,
            };
        match told.filter(|told| told.error_code == 0) {
            Some(told) => {
                Some(Producer { id: ProducerId(told.producer_id), epoch: told.producer_epoch })
            }
            None => {
                self.shared.rest(20).await;
                None
            }
        }
    }

    /// Sends one record in a transaction, again and again until it is there or the producer is fenced.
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

    /// The same for any batch: its offset, unless the producer is fenced.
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
            self.shared.does(process, format!("sends to {topic}-{partition} in {id}"));
            let answer = match self.of(topic, partition).await {
                Some(peer) => peer.produce(VERSION, Some(id), -1, (topic, partition), batch).await,
                None => None,
            };
            match answer.and_then(|(error, base)| Some((goes_on(error)?, base))) {
                Some((true, base)) => {
                    self.shared.count(|outcome| outcome.acknowledged += 1);
                    return Some(base);
                }
                Some((false, _)) => return None,
                None => self.forget(topic, partition),
            }
            self.shared.rest(15).await;
        }
    }

    /// Ends a transaction; `None`: the producer is fenced, and does not know how it ended.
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
            self.shared.does(process, format!("ends a transaction of {id}"));
            let told: Option<EndTxnResponse> = match self.coordinator_of(TRANSACTION_KEY, id).await
            {
                Some(peer) => peer.ask(&request, 5).await,
                None => None,
            };
            let told = told.and_then(|told| {
                let next =
                    Producer { id: ProducerId(told.producer_id), epoch: told.producer_epoch };
                Some((goes_on(ErrorCode::from_code(told.error_code))?, next))
            });
            if let Some((is_ended, next)) = told {
                return is_ended.then_some(next);
            }
            self.shared.rest(15).await;
        }
    }
}
