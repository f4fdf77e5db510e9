//! Path: hot. Acquires and acknowledges records for share group members on the owning shard.
//!
//! An acknowledgement takes effect in memory immediately, and its response waits until the share
//! coordinator has persisted it. If that fails, the state is reloaded: records may be redelivered,
//! but none is lost.

use crate::coordinators::share_coordinator::{self, is_coordinator_error};
use crate::fetch::pending_requests::Token;
use crate::observe::partition_log::with_remedy;
use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::reads;
use crate::shard::lists::{CONCURRENT_READS, unless_failed};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::shard::shared_partition::{Changed, LoadState, SharedPartition};
use crate::share_groups::batch_scan::Scanned;
use crate::share_groups::loading::{forget_if_reset, load};
use crate::share_groups::maintenance::{
    limits_of, now_ms, on_state_change, rules_of, start_lock_timer,
};
use config::logging::event;
use coordinator::SharePartitionKey;
use metadata::group_settings::ShareRules;
use model::ProducerId;
use model::{ErrorCode, Offset, PartitionIndex, TopicPartition};
use partition::Aborted;
use runtime::buffer::SharedBytes;
use runtime::clock;
use runtime::{spawn, timer};
use share_partition::{
    AcknowledgeError, AcknowledgeType, AcknowledgedRecords, AcquireLimits, AcquiredRecords,
    FoundBatch, MemberId,
};
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::Read;

/// The maximum time that a fetch spends checking cached share state against the share coordinators.
const REVALIDATION_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of a fetch's first read of a partition. The records that it returns determine
/// the size of the next read.
const FIRST_READ_BYTES: usize = 16 * 1024;
/// The most that a fetch reads from the disk for one partition, unless a batch is larger. Unlike
/// cached batches, these need memory of their own.
const DISK_BYTES_MAX: usize = 1024 * 1024;

/// A member's request to acknowledge or acquire records in some partitions.
#[derive(Clone)]
pub(crate) struct MemberRequest {
    pub(crate) group: String,
    pub(crate) member: String,
    /// The partitions, each with its acknowledgements.
    pub(crate) partitions: Vec<(TopicPartition, Vec<AcknowledgedRecords>)>,
    /// The sorted subset of the partitions that acquire no records, because they are not in the
    /// session.
    pub(crate) acknowledge_only: Vec<TopicPartition>,
    /// The limits for acquiring records, or `None` to acquire none.
    pub(crate) take: Option<FetchAllowance>,
    /// Whether cached state must be revalidated, because partitions are new to the session and
    /// there are other brokers.
    pub(crate) revalidates: bool,
    /// Whether the session closes, which releases the member's acquired records.
    pub(crate) ends: bool,
}

/// The limits on the records that a member acquires.
#[derive(Clone, Copy)]
pub(crate) struct FetchAllowance {
    pub(crate) wanted: AcquireLimits,
    pub(crate) bytes_max: usize,
    /// The fetch to wake when more records may be available.
    pub(crate) token: Option<Token>,
}

impl FetchAllowance {
    /// Subtracts one partition's result from the limits.
    fn subtract(&mut self, given: &SharePartitionResult) {
        for one in &given.acquired {
            self.wanted.records_max -= one.last.since(one.first) + 1;
            // A fetch that has acquired records does not wait.
            self.token = None;
            self.wanted.has_records = true;
        }
        if given.is_last_attempt {
            self.wanted.records_max = 0;
        }
        let bytes = given.records.iter().map(|piece| piece.len()).sum();
        self.bytes_max = self.bytes_max.saturating_sub(bytes);
    }
}

/// One partition's result for a member's request.
pub(crate) struct SharePartitionResult {
    pub(crate) id: TopicPartition,
    pub(crate) error: ErrorCode,
    /// The result of the acknowledgements, if there were any.
    pub(crate) acknowledged: Option<ErrorCode>,
    pub(crate) records: Vec<SharedBytes>,
    pub(crate) acquired: Vec<AcquiredRecords>,
    /// Whether the acquired record is on its last attempt, so that the response may have no other.
    pub(crate) is_last_attempt: bool,
}

impl SharePartitionResult {
    pub(crate) fn nothing(id: TopicPartition, error: ErrorCode) -> Self {
        Self {
            id,
            error,
            acknowledged: None,
            records: Vec::new(),
            acquired: Vec::new(),
            is_last_attempt: false,
        }
    }

    /// Whether the fetch or the acknowledgements failed.
    pub(crate) fn is_refused(&self) -> bool {
        self.error != ErrorCode::None
            || self.acknowledged.is_some_and(|code| code != ErrorCode::None)
    }

    /// Whether the result has anything that the response must include.
    pub(crate) fn has_content(&self) -> bool {
        self.error != ErrorCode::None || self.acknowledged.is_some() || !self.acquired.is_empty()
    }
}

/// The context of an operation on one share partition.
struct Work<'a> {
    owner: &'a Rc<Shard>,
    hosted: Rc<HostedPartition>,
    shared: Rc<SharedPartition>,
    rules: ShareRules,
}

/// Acknowledges, releases and acquires records in the partitions that this shard owns. Returns once
/// the acknowledgements are persisted.
pub(crate) async fn serve(
    owner: Rc<Shard>,
    mut request: MemberRequest,
) -> Vec<SharePartitionResult> {
    let member = MemberId::from(request.member.as_str());
    let rules = rules_of(&owner, &request.group);
    let (mut all, mut pending_writes) = (Vec::new(), Vec::new());
    let mut partitions = std::mem::take(&mut request.partitions);
    partitions.retain(|(id, acknowledged)| {
        let is_known = || owner.share_partitions.find(*id, &request.group).is_some();
        request.take.is_some() || !acknowledged.is_empty() || is_known()
    });
    let ids = Vec::from_iter(partitions.iter().map(|(id, _)| *id));
    if request.revalidates {
        let compared = Box::pin(forget_if_reset(&owner, &request.group, &ids));
        timer::before(Some(clock::now() + REVALIDATION_TIMEOUT), compared).await;
    }
    let failed_loads = load(&owner, &request.group, &ids).await;
    for (id, acknowledged) in partitions {
        let mut given = SharePartitionResult::nothing(id, ErrorCode::None);
        let opened = match failed_loads.get(&id) {
            Some(error) => Err(*error),
            None => Work::open(&owner, id, &request.group, rules).await,
        };
        let work = match opened {
            Ok(work) => work,
            Err(error) => {
                // The Java consumer cannot recover from a coordinator error here, so it gets an
                // empty result instead.
                given.error = if is_coordinator_error(error) { ErrorCode::None } else { error };
                given.acknowledged = (!acknowledged.is_empty()).then_some(error);
                all.push(given);
                continue;
            }
        };
        if !acknowledged.is_empty() {
            let change = work.acknowledge(&member, &acknowledged);
            given.acknowledged = Some(change.err().unwrap_or(ErrorCode::None));
            pending_writes
                .extend(change.map(|change| (all.len(), Rc::clone(&work.shared), change)));
        }
        if request.ends {
            work.release(&member);
        }
        if let Some(take) =
            request.take.as_mut().filter(|_| request.acknowledge_only.binary_search(&id).is_err())
        {
            match work.acquire(&member, take).await {
                Ok(taken) => (given.records, given.acquired) = taken,
                Err(error) => given.error = error,
            }
            given.is_last_attempt =
                given.acquired.iter().any(|one| one.deliveries >= rules.deliveries_max);
            take.subtract(&given);
        }
        all.push(given);
    }
    for (at, shared, change) in pending_writes {
        if let Err(error) = shared.until_persisted(change).await {
            all[at].acknowledged = Some(error);
        }
    }
    all
}

impl<'a> Work<'a> {
    async fn open(
        owner: &'a Rc<Shard>,
        id: TopicPartition,
        group: &str,
        rules: ShareRules,
    ) -> Result<Self, ErrorCode> {
        loop {
            // The partition may have been removed while its state was loading.
            let hosted = owner.hosted(id).ok_or_else(|| owner.unavailable_error(id))?;
            if hosted.log.is_offline() {
                return Err(ErrorCode::KafkaStorageError);
            }
            let shared = owner.share_partitions.of(id, group);
            match shared.loading.get() {
                LoadState::Loaded => return Ok(Self { owner, hosted, shared, rules }),
                LoadState::Loading => {
                    let over = || (shared.loading.get() != LoadState::Loading).then_some(());
                    shared.changed.until(over).await;
                }
                LoadState::Unloaded { retry_at } if clock::now() < retry_at => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                LoadState::Unloaded { .. } => {
                    if let Some(error) = load(owner, group, &[id]).await.remove(&id) {
                        return Err(error);
                    }
                }
            }
        }
    }

    fn acknowledge(
        &self,
        member: &MemberId,
        acknowledged: &[AcknowledgedRecords],
    ) -> Result<Changed, ErrorCode> {
        let renews =
            |records: &AcknowledgedRecords| records.types.contains(&AcknowledgeType::Renew);
        if !self.rules.renews && acknowledged.iter().any(renews) {
            return Err(ErrorCode::InvalidRequest);
        }
        let (now, limits) = (now_ms(), limits_of(&self.rules));
        let mut window = self.shared.window.borrow_mut();
        let has_expired = window.on_time(now, &limits);
        let result = window.acknowledge(now, &limits, member, acknowledged);
        drop(window);
        if has_expired && result.is_err() {
            on_state_change(self.owner, &self.hosted, &self.shared);
        }
        match result {
            Ok(_) => Ok(on_state_change(self.owner, &self.hosted, &self.shared)),
            Err(AcknowledgeError::Invalid) => Err(ErrorCode::InvalidRequest),
            Err(AcknowledgeError::NotAcquired) => Err(ErrorCode::InvalidRecordState),
        }
    }

    fn release(&self, member: &MemberId) {
        if self.shared.window.borrow_mut().release(&limits_of(&self.rules), member) {
            on_state_change(self.owner, &self.hosted, &self.shared);
        }
    }

    /// Reads until the batches have the records that the member may acquire. Returns `None` if the
    /// first batch must be downloaded from the bucket.
    async fn scan(
        &self,
        mut offsets: Range<Offset>,
        take: &FetchAllowance,
    ) -> Result<Option<Scanned>, ErrorCode> {
        let (limits, mut scanned) = (limits_of(&self.rules), Scanned::default());
        let end = self.shared.window.borrow().acquirable_end(&limits);
        let records_max = self.shared.window.borrow().delivery_records_max(&limits);
        let mut records_left = records_max.min(take.wanted.records_max);
        let (mut disk_bytes_left, mut read_bytes) = (DISK_BYTES_MAX, FIRST_READ_BYTES);
        let (below, end, mut pieces) = (offsets.end, end.min(offsets.end), Vec::new());
        loop {
            let (before, known) = (scanned.bytes(), scanned.batches.len());
            let wanted = read_bytes.min(take.bytes_max - before);
            let remote = match self.read(&offsets, wanted, &mut disk_bytes_left, &mut pieces).await
            {
                Ok(Some(_)) if before == 0 && pieces.is_empty() => return Ok(None),
                Ok(remote) => remote,
                Err(error) if before == 0 => return Err(error),
                // The intact batches are delivered, and the next fetch fails.
                Err(_) => break,
            };
            // A read returns at least one batch, but only the first may exceed the fetch's limit.
            let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
            if before > 0 && before + bytes > take.bytes_max {
                break;
            }
            let is_aborted = |producer, offsets| {
                self.rules.read_committed && self.is_aborted(producer, offsets, remote.as_deref())
            };
            let wants_more = |batch: &FoundBatch| {
                records_left -= self.shared.window.borrow().available_in(batch);
                offsets.start = batch.last.plus(1);
                records_left > 0 && offsets.start < end
            };
            let has_room = before + bytes < take.bytes_max && disk_bytes_left > FIRST_READ_BYTES;
            // The leadership may have ended during the read, and the log may have been truncated.
            let is_readable = below <= self.hosted.log.flushed().written;
            if !(scanned.extend(&pieces, is_aborted, wants_more) && has_room && is_readable) {
                break;
            }
            let passed = offsets.start.0 - scanned.batches[known].first.0;
            let record_bytes = (scanned.bytes() - before).div_ceil(passed.max(1) as usize);
            let records = records_left.min(end.since(offsets.start)) as usize;
            // Growth bounds the number of reads if few of the records are available.
            read_bytes = record_bytes.saturating_mul(records + records / 8).max(scanned.bytes());
            pieces.clear();
        }
        Ok(Some(scanned))
    }

    /// Reads batches. For records in the bucket, it also returns their aborted transactions. A read
    /// from the disk is limited by `disk_bytes_left`, and reduces it.
    async fn read(
        &self,
        offsets: &Range<Offset>,
        bytes_max: usize,
        disk_bytes_left: &mut usize,
        pieces: &mut Vec<SharedBytes>,
    ) -> Result<Option<Vec<Aborted>>, ErrorCode> {
        let (hosted, from, below) = (&self.hosted, offsets.start, offsets.end);
        if !hosted.is_remote(from)
            && hosted.log.read_cached(from, bytes_max, below, pieces) == Read::Miss
        {
            let read = hosted.log.read_shared(from, bytes_max.min(*disk_bytes_left), below, pieces);
            let bytes = read.await.map_err(|error| {
                let why = with_remedy(&error);
                hosted.warn_limited(&event!("Failed to read the log.", offset = from, error = why));
                ErrorCode::KafkaStorageError
            })?;
            *disk_bytes_left = disk_bytes_left.saturating_sub(bytes);
        }
        // An eviction during the read also drops the aborted transactions of its records.
        if !hosted.is_remote(from) {
            return Ok(None);
        }
        pieces.clear();
        let fetch = reads::share_fetch(&self.shared.group);
        reads::request(self.owner, hosted, fetch, from)?;
        let consumer = Some(fetch.consumer);
        Ok(Some(reads::read_cached(self.owner, hosted, consumer, (from, below), bytes_max, pieces)))
    }

    fn is_aborted(
        &self,
        producer: ProducerId,
        offsets: Range<Offset>,
        remote: Option<&[Aborted]>,
    ) -> bool {
        let covers = |one: &Aborted| {
            one.producer == producer && one.first < offsets.end && one.last >= offsets.start
        };
        match remote {
            Some(aborted) => aborted.iter().any(covers),
            None => self
                .hosted
                .producers
                .borrow()
                .aborted(offsets.start, offsets.end)
                .any(|one| covers(&one)),
        }
    }

    /// Acquires available records for the member, and returns their batches and offset ranges.
    async fn acquire(
        &self,
        member: &MemberId,
        take: &FetchAllowance,
    ) -> Result<(Vec<SharedBytes>, Vec<AcquiredRecords>), ErrorCode> {
        let Self { hosted, shared, rules, .. } = self;
        let (limits, began) = (limits_of(rules), shared.last_change());
        loop {
            let below = hosted.visible_end(rules.read_committed);
            let log_start = hosted.leader.borrow().log_start();
            let (from, has_start_moved) = {
                let mut window = shared.window.borrow_mut();
                let has_moved = window.on_log_start(log_start);
                (window.next_offset(&limits).filter(|from| *from < below), has_moved)
            };
            if has_start_moved {
                on_state_change(self.owner, &self.hosted, &self.shared);
            }
            let has_room = take.wanted.records_max > 0 && take.bytes_max > 0;
            let Some(from) = from.filter(|_| has_room) else {
                if let Some(token) = take.token {
                    hosted.wait_for_records(token);
                    // Without unfinished records, no acknowledgement can make more available.
                    if shared.window.borrow().start() < below {
                        shared.wait(token);
                    }
                }
                return Ok((Vec::new(), Vec::new()));
            };
            let sure_end = || hosted.producers.borrow().read_committed_end(from, below);
            let below = if rules.read_committed { sure_end()? } else { below };
            let scanned = self.scan(from..below, take).await?;
            if shared.is_unloaded_since(began) {
                // The state was discarded during the read. A reloaded state may end before these
                // records, and would skip the ones in between.
                return Ok((Vec::new(), Vec::new()));
            }
            let Some(scanned) = scanned else {
                // The end of the download wakes the member's fetch.
                take.token.into_iter().for_each(|token| hosted.wait_for_records(token));
                return Ok((Vec::new(), Vec::new()));
            };
            let batches = &scanned.batches;
            let (acquired, is_stuck, is_passed) = {
                let mut window = shared.window.borrow_mut();
                let (before, start) = (window.next_offset(&limits), window.start());
                window.on_found(from, batches);
                let acquired = window.acquire(now_ms(), &limits, member, batches, take.wanted);
                let is_stuck = acquired.is_empty() && window.next_offset(&limits) == before;
                (acquired, is_stuck, window.start() != start)
            };
            if !acquired.is_empty() {
                start_lock_timer(self.owner, hosted, shared);
            }
            if is_passed {
                // Persist the new start offset: no member acknowledges a trailing marker.
                on_state_change(self.owner, &self.hosted, &self.shared);
            }
            if !acquired.is_empty() || is_stuck {
                return Ok((scanned.slice_acquired(&acquired), acquired));
            }
            // The batches had nothing to deliver, or other members acquired them first.
            timer::next_turn().await;
        }
    }
}

/// Releases the records that the members on a closed connection have acquired.
pub(crate) fn on_closed(shard: &Rc<Shard>, peer: SocketAddr) {
    for (member, partitions) in shard.share_sessions.on_closed(peer) {
        let request = MemberRequest {
            group: member.group,
            member: member.id,
            partitions: partitions.into_iter().map(|id| (id, Vec::new())).collect(),
            acknowledge_only: Vec::new(),
            take: None,
            revalidates: false,
            ends: true,
        };
        let shard = Rc::clone(shard);
        spawn(async move { drop(serve_on_owners(&shard, request).await) });
    }
}

/// Serves the request on the owning shards one after another, so that each gets the limits that the
/// previous ones have left.
pub(crate) async fn serve_on_owners(
    shard: &Rc<Shard>,
    mut request: MemberRequest,
) -> Vec<SharePartitionResult> {
    let scope = Scope::Partitions(request.partitions.iter().map(|(id, _)| *id).collect());
    let _route = shard.routes.enter(Traffic::Call, scope).await;
    let mut given = Vec::new();
    let mut rest = std::mem::take(&mut request.partitions);
    while let Some((first, _)) = rest.first() {
        let owner = shard.owner_of(*first);
        let (own, others) = rest.into_iter().partition(|(id, _)| shard.owner_of(*id) == owner);
        rest = others;
        let theirs = MemberRequest { partitions: own, ..request.clone() };
        let found = shard.call(owner, move |owner| serve(owner, theirs)).await;
        if let Some(take) = &mut request.take {
            found.iter().for_each(|one| take.subtract(one));
        }
        given.extend(found);
    }
    given
}

/// Sets the start offsets of empty groups in these share partitions.
pub(crate) async fn reset_states(
    shard: &Rc<Shard>,
    starts: Vec<(SharePartitionKey, i64)>,
) -> Vec<Result<(), ErrorCode>> {
    let keys = starts.iter().map(|(key, _)| key.clone()).collect();
    forget_changed(shard, keys, share_coordinator::initialize(shard, starts, false).await).await
}

/// Deletes the states of empty groups in these share partitions.
pub(crate) async fn delete_states(
    shard: &Rc<Shard>,
    keys: Vec<SharePartitionKey>,
) -> Vec<Result<(), ErrorCode>> {
    let results = share_coordinator::delete(shard, keys.clone()).await;
    forget_changed(shard, keys, results).await
}

/// Discards this broker's cached state of each share partition whose change has succeeded.
async fn forget_changed(
    shard: &Rc<Shard>,
    keys: Vec<SharePartitionKey>,
    results: Vec<Result<(), ErrorCode>>,
) -> Vec<Result<(), ErrorCode>> {
    let changed = keys.into_iter().zip(results).map(|(key, result)| {
        let id = TopicPartition { topic_id: key.topic, partition: PartitionIndex(key.partition) };
        result.map(|()| (id, key.group))
    });
    let forget = async |owner: &Rc<Shard>, id, group: Arc<str>| {
        owner.share_partitions.remove(id, &group);
        Ok(())
    };
    let on_owners = async |changed| shard.call_each(changed, CONCURRENT_READS, forget).await;
    unless_failed(changed.collect(), on_owners).await
}
