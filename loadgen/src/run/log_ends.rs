//! The end offsets of a run's partitions, at which its consumers start and must arrive.

use crate::options::args::{Acks, Args, GroupProtocol, Isolation};
use crate::workers::layout::Layout;
use crate::workers::leaders::KnownLeaders;
use crate::workers::pool::Job;
use crate::workers::producer::ProducerOutcome;
use client::{Connection, Settings, within};
use model::ErrorCode;
use runtime::{clock, timer};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use wire::ApiKey;
use wire::list_offsets::{EARLIEST, LATEST};
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
    MetadataRequest, MetadataRequestTopic, MetadataResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that the leaders of a new topic may take to apply its metadata.
const FIRST_ENDS_TIMEOUT: Duration = Duration::from_secs(10);
/// The additional wait for each partition. A busy Kafka broker needs over 10 s for 1,000 logs.
const LOG_CREATION: Duration = Duration::from_millis(30);

/// The end of one partition.
#[derive(Clone, Copy)]
pub(super) struct End {
    /// The high watermark or, with `read_committed`, the last stable offset.
    pub(super) readable: i64,
    /// The leader's log end offset. It is requested only if records of the run may lie beyond
    /// `readable`, and some brokers do not return it.
    pub(super) log_end: Option<i64>,
    /// The offset at which a reader has passed all records of the run that the log holds.
    pub(super) target: i64,
    /// The log start offset. It is requested only for share groups, and is otherwise 0.
    pub(super) start: i64,
}

/// The offset after the highest acknowledged record of each partition that consumers can receive.
pub(super) fn acknowledged_ends(job: &Job, produced: &[ProducerOutcome]) -> Vec<i64> {
    let skips_aborted =
        job.args.is_transactional() && job.args.isolation_level == Isolation::ReadCommitted;
    let of = |slot: usize| {
        let all = produced.iter().filter_map(|one| one.sequences.get(slot));
        all.map(|one| if skips_aborted { one.committed_end_offset } else { one.end_offset }).max()
    };
    (0..job.layout.slots()).map(|slot| of(slot).unwrap_or(0)).collect()
}

/// Requests the end offsets from all leaders at once.
pub(super) struct LogEnds {
    layout: Arc<Layout>,
    settings: Settings,
    /// The idle connections. A cancelled request takes its connection with it.
    connections: BTreeMap<String, Connection>,
    pub(super) leaders: KnownLeaders,
    read_committed: bool,
    /// Whether producers do not know the offsets of their records, as with `acks=0`.
    needs_log_ends: bool,
    /// Whether the consumers form share groups, which pass deleted offsets without a reset.
    is_shared: bool,
    /// The numbers of calls of `get` that succeeded and that failed.
    pub(super) successes: u64,
    pub(super) errors: u64,
}

impl LogEnds {
    pub(super) fn new(args: &Args, layout: &Arc<Layout>, servers: &str) -> Self {
        Self {
            layout: Arc::clone(layout),
            settings: args.client(),
            connections: BTreeMap::new(),
            leaders: KnownLeaders::new(servers, args.client(), layout),
            read_committed: args.isolation_level == Isolation::ReadCommitted,
            needs_log_ends: args.acks == Acks::None,
            is_shared: args.group_protocol == GroupProtocol::Share,
            successes: 0,
            errors: 0,
        }
    }

    /// Returns the end of every partition, given the offsets that they are known to have reached.
    ///
    /// # Errors
    /// A broker did not respond or is no longer the leader. The leaders are then refreshed for the
    /// next call.
    pub(super) async fn get(&mut self, reached: &[i64]) -> Result<Vec<End>, String> {
        let ends = self.request_all(reached).await;
        if ends.is_ok() {
            self.successes += 1;
        } else {
            self.errors += 1;
            self.leaders.refresh().await;
        }
        ends
    }

    /// The high watermarks, whatever the isolation level of the run. Later calls of `get` return them too.
    pub(super) async fn high_watermarks(&mut self) -> Result<Vec<i64>, String> {
        (self.read_committed, self.needs_log_ends) = (false, false);
        Ok(self.get(&vec![0; self.layout.slots()]).await?.iter().map(|end| end.readable).collect())
    }

    /// The high watermarks. It retries, because the leaders of a new topic may be creating its logs.
    pub(super) async fn first(mut self) -> Result<Vec<i64>, String> {
        let until = clock::now() + FIRST_ENDS_TIMEOUT + LOG_CREATION * self.layout.slots() as u32;
        loop {
            match self.high_watermarks().await {
                Err(_) if clock::now() < until => timer::sleep(Duration::from_millis(100)).await,
                done => return done,
            }
        }
    }

    async fn request_all(&mut self, reached: &[i64]) -> Result<Vec<End>, String> {
        let mut by_leader: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (slot, leader) in self.leaders.by_slot().iter().enumerate() {
            by_leader.entry(leader.clone()).or_default().push(slot);
        }
        let (mut idle, me) = (std::mem::take(&mut self.connections), &*self);
        let requests = by_leader.into_iter().map(|(leader, slots)| {
            let known = idle.remove(&leader).filter(|known| !known.is_due_for_renewal());
            within(REQUEST_TIMEOUT, async move {
                let mut connection = match known {
                    Some(connection) => connection,
                    None => Connection::open(&leader, &me.settings).await?,
                };
                let ends = me.request(&mut connection, &slots, reached).await?;
                Ok::<_, String>((leader, connection, ends))
            })
        });
        let mut all = BTreeMap::new();
        let responses = RefCell::new(Vec::new());
        let stored = requests.map(|request| async {
            let response = request.await;
            responses.borrow_mut().push(response);
        });
        runtime::all(stored.collect()).await;
        for response in responses.take() {
            let (leader, connection, ends) = response.ok_or("the request timed out")??;
            self.connections.insert(leader, connection);
            all.extend(ends);
        }
        Ok(all.into_values().collect())
    }

    async fn request(
        &self,
        connection: &mut Connection,
        slots: &[usize],
        reached: &[i64],
    ) -> Result<Vec<(usize, End)>, String> {
        let readable = self.offsets_at(connection, slots, LATEST).await?;
        let starts = match self.is_shared {
            true => self.offsets_at(connection, slots, EARLIEST).await?,
            false => BTreeMap::new(),
        };
        let is_open = |slot: &usize| self.needs_log_ends || readable[slot] < reached[*slot];
        let open: Vec<usize> = slots.iter().copied().filter(is_open).collect();
        let log_ends = self.log_ends(connection, &open).await?;
        let end = |&slot: &usize| {
            let (readable, log_end) = (readable[&slot], log_ends.get(&slot).copied());
            let target = match log_end {
                Some(log_end) if self.needs_log_ends => log_end,
                Some(log_end) => log_end.min(reached[slot]),
                None => readable.max(reached[slot]),
            };
            (
                slot,
                End { readable, log_end, target, start: starts.get(&slot).copied().unwrap_or(0) },
            )
        };
        Ok(slots.iter().map(end).collect())
    }

    /// The partition indexes of the sorted `slots`, by topic.
    fn by_topic(&self, slots: &[usize]) -> Vec<(String, Vec<i32>)> {
        let place = |slot: &usize| self.layout.place(*slot);
        let topic = |slots: &[usize]| {
            (place(&slots[0]).0.to_owned(), slots.iter().map(|slot| place(slot).1).collect())
        };
        slots.chunk_by(|a, b| place(a).0 == place(b).0).map(topic).collect()
    }

    async fn offsets_at(
        &self,
        connection: &mut Connection,
        slots: &[usize],
        timestamp: i64,
    ) -> Result<BTreeMap<usize, i64>, String> {
        let partition = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let topics = self.by_topic(slots).into_iter().map(|(name, indexes)| ListOffsetsTopic {
            name,
            partitions: indexes.into_iter().map(partition).collect(),
        });
        let (topics, isolation_level) = (topics.collect(), self.read_committed.into());
        let request = ListOffsetsRequest { topics, isolation_level, ..Default::default() };
        let (response, mut ends): (ListOffsetsResponse, _) =
            (connection.request(&request).await?, BTreeMap::new());
        for topic in response.topics {
            for one in topic.partitions.iter().filter(|one| one.error_code == 0 && one.offset >= 0)
            {
                let slot = self.layout.slot_of(&topic.name, one.partition_index);
                ends.extend(slot.map(|slot| (slot, one.offset)));
            }
        }
        match slots
            .iter()
            .find(|slot| !ends.contains_key(slot))
            .map(|slot| self.layout.place(*slot))
        {
            None => Ok(ends),
            Some((topic, partition)) => {
                Err(format!("the log end offset of {topic}-{partition} is unknown"))
            }
        }
    }

    /// ListOffsets stops at the high watermark, but the current leader epoch ends at the leader's
    /// log end offset (KIP-320).
    async fn log_ends(
        &self,
        connection: &mut Connection,
        slots: &[usize],
    ) -> Result<BTreeMap<usize, i64>, String> {
        let mut ends = BTreeMap::new();
        if slots.is_empty() || connection.version(ApiKey::OffsetForLeaderEpoch, i16::MAX).is_err() {
            return Ok(ends);
        }
        let named = |(name, _)| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let topics = Some(self.by_topic(slots).into_iter().map(named).collect());
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let metadata: MetadataResponse = connection.request(&request).await?;
        let topics = metadata.topics.into_iter().map(|described| {
            let topic = described.name.unwrap_or_default();
            let partitions = described.partitions.iter().filter_map(|one| {
                let (partition, epoch) = (one.partition_index, Some(one.leader_epoch?));
                slots.binary_search(&self.layout.slot_of(&topic, partition)?).ok()?;
                Some(OffsetForLeaderPartition {
                    partition,
                    current_leader_epoch: epoch,
                    leader_epoch: epoch,
                })
            });
            OffsetForLeaderTopic { partitions: partitions.collect(), topic }
        });
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics: topics.collect() };
        for topic in connection.request::<_, OffsetForLeaderEpochResponse>(&request).await?.topics {
            for one in topic.partitions {
                let error = ErrorCode::from_code(one.error_code);
                if error.is_retriable() {
                    return Err(format!("{}-{}: {}", topic.topic, one.partition, error.name()));
                }
                let slot = self.layout.slot_of(&topic.topic, one.partition);
                let is_known = error == ErrorCode::None && one.end_offset >= 0;
                ends.extend(slot.filter(|_| is_known).map(|slot| (slot, one.end_offset)));
            }
        }
        Ok(ends)
    }
}
