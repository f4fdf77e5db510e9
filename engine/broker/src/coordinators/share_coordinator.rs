//! The client of the share coordinator (KIP-932), which may run on this broker or on another.

use crate::cluster::peers::{self, remote_leader};
use crate::coordinators::state_log::{StepContext, partition_for, step_at};
use crate::shard::shard::Shard;
use coordinator::{DeliveryBatch, SharePartitionKey, ShareState, ShareStateUpdate, ShareStates};
use metadata::image::NO_LEADER;
use model::{BrokerId, ErrorCode};
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, DeleteStatePartition,
    DeleteStateTopic, InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
    InitializeStatePartition, InitializeStateTopic, Message, ReadShareGroupStateRequest,
    ReadShareGroupStateResponse, ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse, ReadStatePartition, ReadStateTopic, ShareStateBatch,
    ShareStateTopicResult, WriteShareGroupStateRequest, WriteShareGroupStateResponse,
    WriteStatePartition, WriteStateTopic,
};

/// The number of attempts while the coordinator is moving or loading. The backoff doubles after
/// each.
const TRIES: u32 = 7;
const INITIAL_BACKOFF: Duration = Duration::from_millis(25);
/// The number of share partitions that are initialized concurrently.
const CONCURRENT_INITIALIZATIONS: usize = 8;

/// Reads a share partition's state for its leader in `leader_epoch`.
pub(crate) async fn read(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    leader_epoch: i32,
) -> Result<Option<ShareState>, ErrorCode> {
    let there = async |broker| {
        let partitions = vec![ReadStatePartition { partition: key.partition, leader_epoch }];
        let topics = vec![ReadStateTopic { topic_id: key.topic, partitions }];
        let request = ReadShareGroupStateRequest { group_id: key.group.clone(), topics };
        let response: ReadShareGroupStateResponse = send(shard, broker, &request, 0).await?;
        let found = response.results.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or(ErrorCode::UnknownServerError)?;
        if found.error_code == ErrorCode::InvalidRequest.code() {
            // The coordinator returns this error for an uninitialized share partition.
            return Ok(None);
        }
        check(found.error_code)?;
        let batch = |batch: &ShareStateBatch| DeliveryBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.delivery_state,
            delivery_count: batch.delivery_count,
        };
        Ok(Some(ShareState {
            state_epoch: found.state_epoch,
            start_offset: found.start_offset,
            batches: found.state_batches.iter().map(batch).collect(),
            ..Default::default()
        }))
    };
    let local = async || {
        let owned_key = key.clone();
        let read = move |_: StepContext<'_>, states: &mut ShareStates, now| {
            states.read_and_fence(now, &owned_key, leader_epoch)
        };
        step_at::<ShareStates, _>(shard, &key.to_string(), read).await
    };
    with_retries(shard, key, local, there).await
}

/// Reads a share partition's start offset and epochs. A remote coordinator omits the state batches.
pub(crate) async fn summary(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
) -> Result<Option<ShareState>, ErrorCode> {
    let there = async |broker| {
        let partitions = vec![ReadStatePartition { partition: key.partition, leader_epoch: -1 }];
        let topics = vec![ReadStateTopic { topic_id: key.topic, partitions }];
        let request = ReadShareGroupStateSummaryRequest { group_id: key.group.clone(), topics };
        let response: ReadShareGroupStateSummaryResponse = send(shard, broker, &request, 1).await?;
        let found = response.results.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or(ErrorCode::UnknownServerError)?;
        check(found.error_code)?;
        Ok(Some(ShareState {
            state_epoch: found.state_epoch,
            leader_epoch: found.leader_epoch,
            start_offset: found.start_offset,
            completed: found.delivery_complete_count,
            ..Default::default()
        }))
    };
    with_retries(shard, key, async || read_local(shard, key).await, there).await
}

/// Persists the whole state of a share partition.
///
/// # Errors
/// The leader epoch or the state epoch is fenced, or the coordinator is unavailable.
pub(crate) async fn write(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    update: &ShareStateUpdate,
) -> Result<(), ErrorCode> {
    let local = async || {
        let (owned_key, update) = (key.clone(), update.clone());
        let replace = move |_: StepContext<'_>, states: &mut ShareStates, now| {
            states.replace(now, &owned_key, update)
        };
        step_at::<ShareStates, _>(shard, &key.to_string(), replace).await.flatten()
    };
    let there = async |broker| {
        let batch = |batch: &DeliveryBatch| ShareStateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.delivery_state,
            delivery_count: batch.delivery_count,
        };
        let partitions = vec![WriteStatePartition {
            partition: key.partition,
            state_epoch: update.state_epoch,
            leader_epoch: update.leader_epoch,
            start_offset: update.start_offset,
            delivery_complete_count: update.completed,
            state_batches: update.batches.iter().map(batch).collect(),
        }];
        let topics = vec![WriteStateTopic { topic_id: key.topic, partitions }];
        let request = WriteShareGroupStateRequest { group_id: key.group.clone(), topics };
        let response: WriteShareGroupStateResponse = send(shard, broker, &request, 1).await?;
        check_first(response.results)
    };
    with_retries(shard, key, local, there).await
}

/// Initializes a share partition at an offset with a new state epoch, which discards its previous
/// state.
pub(crate) async fn initialize(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    start_offset: i64,
) -> Result<(), ErrorCode> {
    let known = summary(shard, key).await?;
    let state_epoch = known.map_or(0, |state| state.state_epoch.saturating_add(1));
    let local = async || {
        let owned_key = key.clone();
        let initialize = move |_: StepContext<'_>, states: &mut ShareStates, now| {
            states.initialize(now, &owned_key, state_epoch, start_offset);
        };
        step_at::<ShareStates, _>(shard, &key.to_string(), initialize).await
    };
    let there = async |broker| {
        let partition = key.partition;
        let partitions = vec![InitializeStatePartition { partition, state_epoch, start_offset }];
        let topics = vec![InitializeStateTopic { topic_id: key.topic, partitions }];
        let request = InitializeShareGroupStateRequest { group_id: key.group.clone(), topics };
        let response: InitializeShareGroupStateResponse = send(shard, broker, &request, 0).await?;
        check_first(response.results)
    };
    with_retries(shard, key, local, there).await
}

/// Initializes share partitions concurrently, each at its offset. With `keep_existing`, a partition
/// that already has a start offset is left unchanged.
///
/// # Errors
/// An initialization failed, and later ones were skipped.
pub(crate) async fn initialize_all(
    shard: &Rc<Shard>,
    new: Vec<(SharePartitionKey, i64)>,
    keep_existing: bool,
) -> Result<(), ErrorCode> {
    let at_a_time = new.len().min(CONCURRENT_INITIALIZATIONS);
    let (queue, failure) = (RefCell::new(new), Cell::new(None));
    let begin = || async {
        while failure.get().is_none() {
            let next = queue.borrow_mut().pop();
            let Some((key, start_offset)) = next else { break };
            let begun = async {
                let known = if keep_existing { summary(shard, &key).await? } else { None };
                match known.is_some_and(|known| known.start_offset >= 0) {
                    true => Ok(()),
                    false => initialize(shard, &key, start_offset).await,
                }
            };
            if let Err(error) = begun.await {
                failure.set(Some(error));
            }
        }
    };
    runtime::all((0..at_a_time).map(|_| begin()).collect()).await;
    failure.get().map_or(Ok(()), Err)
}

/// Deletes a share partition's state.
pub(crate) async fn delete(shard: &Rc<Shard>, key: &SharePartitionKey) -> Result<(), ErrorCode> {
    let there = async |broker| {
        let partitions = vec![DeleteStatePartition { partition: key.partition }];
        let topics = vec![DeleteStateTopic { topic_id: key.topic, partitions }];
        let request = DeleteShareGroupStateRequest { group_id: key.group.clone(), topics };
        let response: DeleteShareGroupStateResponse = send(shard, broker, &request, 0).await?;
        check_first(response.results)
    };
    with_retries(
        shard,
        key,
        async || here(shard, key, |states, key| states.delete(key)).await,
        there,
    )
    .await
}

async fn read_local(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
) -> Result<Option<ShareState>, ErrorCode> {
    here(shard, key, |states, key| states.read(key).cloned()).await
}

async fn here<T: Send + 'static>(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    step: impl FnOnce(&mut ShareStates, &SharePartitionKey) -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    let owned_key = key.clone();
    step_at::<ShareStates, _>(shard, &key.to_string(), move |_, states, _| step(states, &owned_key))
        .await
}

/// Runs `here` or `there`, depending on which broker is the coordinator. In a cluster, it retries
/// while the coordinator is moving or loading.
async fn with_retries<T>(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    here: impl AsyncFn() -> Result<T, ErrorCode>,
    there: impl AsyncFn(BrokerId) -> Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    let mut backoff = INITIAL_BACKOFF;
    for tries in 1.. {
        let home = partition_for::<ShareStates>(shard, &key.to_string()).await?;
        let answered = match remote_leader(shard, home) {
            None => here().await,
            Some(NO_LEADER) => Err(ErrorCode::CoordinatorNotAvailable),
            Some(broker) => there(broker).await.map_err(|error| match error {
                // Kafka's coordinator returns this for a partition that it does not know yet. The
                // error would be fatal to a consumer.
                ErrorCode::UnknownTopicOrPartition => ErrorCode::CoordinatorLoadInProgress,
                other => other,
            }),
        };
        let is_retriable = matches!(
            answered,
            Err(ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress)
        );
        if !is_retriable || tries == TRIES || !shard.node.is_in_cluster() || shard.is_stopping() {
            return answered;
        }
        timer::sleep(backoff).await;
        backoff *= 2;
    }
    unreachable!("the last try returns")
}

async fn send<Q: Message, A: Message>(
    shard: &Shard,
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ErrorCode> {
    let result = peers::send(shard, broker, request, version_max).await;
    result.map_err(|_| ErrorCode::CoordinatorNotAvailable)
}

fn check(error_code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(error_code) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}

fn check_first(results: Vec<ShareStateTopicResult>) -> Result<(), ErrorCode> {
    let first = results.into_iter().flat_map(|topic| topic.partitions).next();
    check(first.ok_or(ErrorCode::UnknownServerError)?.error_code)
}
