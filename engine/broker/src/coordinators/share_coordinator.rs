//! The share coordinator of a group's partition, wherever it is: on this node, or on the broker that leads its state
//! (KIP-932).

use crate::cluster::peers::{self, leader_elsewhere};
use crate::coordinators::state_log::{Here, partition_for, step_at};
use crate::shard::shard::Shard;
use coordinator::{DeliveryBatch, SharePartitionKey, ShareState, ShareStateUpdate, ShareStates};
use metadata::image::NOBODY;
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

/// A coordinator that is on its way to another broker is asked again so often, each time after twice as long.
const TRIES: u32 = 7;
const FIRST_REST: Duration = Duration::from_millis(25);
/// States that are begun at a time.
const AT_A_TIME: usize = 8;

/// What is known of a partition, for the broker that leads it in this epoch.
pub(crate) async fn read(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    leader_epoch: i32,
) -> Result<Option<ShareState>, ErrorCode> {
    let there = async |broker| {
        let partitions = vec![ReadStatePartition { partition: key.partition, leader_epoch }];
        let topics = vec![ReadStateTopic { topic_id: key.topic, partitions }];
        let request = ReadShareGroupStateRequest { group_id: key.group.clone(), topics };
        let answer: ReadShareGroupStateResponse = ask(shard, broker, &request, 0).await?;
        let found = answer.results.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or(ErrorCode::UnknownServerError)?;
        if found.error_code == ErrorCode::InvalidRequest.code() {
            // So a coordinator says that none was begun.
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
        let asked = key.clone();
        let read = move |_: Here<'_>, states: &mut ShareStates, now| {
            states.read_for(now, &asked, leader_epoch)
        };
        step_at::<ShareStates, _>(shard, &key.to_string(), read).await
    };
    patiently(shard, key, local, there).await
}

/// Where a group is in a partition, without what it has in work there.
pub(crate) async fn summary(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
) -> Result<Option<ShareState>, ErrorCode> {
    let there = async |broker| {
        let partitions = vec![ReadStatePartition { partition: key.partition, leader_epoch: -1 }];
        let topics = vec![ReadStateTopic { topic_id: key.topic, partitions }];
        let request = ReadShareGroupStateSummaryRequest { group_id: key.group.clone(), topics };
        let answer: ReadShareGroupStateSummaryResponse = ask(shard, broker, &request, 1).await?;
        let found = answer.results.into_iter().flat_map(|topic| topic.partitions).next();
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
    patiently(shard, key, async || known_here(shard, key).await, there).await
}

/// Keeps the whole state of a partition.
///
/// # Errors
/// Somebody else leads the partition by now, or the group begins elsewhere; or the coordinator cannot be reached.
pub(crate) async fn keep(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    update: &ShareStateUpdate,
) -> Result<(), ErrorCode> {
    let local = async || {
        let (asked, update) = (key.clone(), update.clone());
        let replace =
            move |_: Here<'_>, states: &mut ShareStates, now| states.replace(now, &asked, update);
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
        let answer: WriteShareGroupStateResponse = ask(shard, broker, &request, 1).await?;
        check_first(answer.results)
    };
    patiently(shard, key, local, there).await
}

/// A group begins a partition at an offset, whatever it has done there.
pub(crate) async fn begin_at(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    start_offset: i64,
) -> Result<(), ErrorCode> {
    let known = summary(shard, key).await?;
    let state_epoch = known.map_or(0, |state| state.state_epoch.saturating_add(1));
    let local = async || {
        let asked = key.clone();
        let initialize = move |_: Here<'_>, states: &mut ShareStates, now| {
            states.initialize(now, &asked, state_epoch, start_offset);
        };
        step_at::<ShareStates, _>(shard, &key.to_string(), initialize).await
    };
    let there = async |broker| {
        let partition = key.partition;
        let partitions = vec![InitializeStatePartition { partition, state_epoch, start_offset }];
        let topics = vec![InitializeStateTopic { topic_id: key.topic, partitions }];
        let request = InitializeShareGroupStateRequest { group_id: key.group.clone(), topics };
        let answer: InitializeShareGroupStateResponse = ask(shard, broker, &request, 0).await?;
        check_first(answer.results)
    };
    patiently(shard, key, local, there).await
}

/// Begins states, each at an offset, many at a time. `keeps`: one that has begun somewhere stays.
///
/// # Errors
/// Not all of them are begun.
pub(crate) async fn begin_all(
    shard: &Rc<Shard>,
    new: Vec<(SharePartitionKey, i64)>,
    keeps: bool,
) -> Result<(), ErrorCode> {
    let at_a_time = new.len().min(AT_A_TIME);
    let (queue, failure) = (RefCell::new(new), Cell::new(None));
    let begin = || async {
        while failure.get().is_none() {
            let next = queue.borrow_mut().pop();
            let Some((key, start_offset)) = next else { break };
            let begun = async {
                let known = if keeps { summary(shard, &key).await? } else { None };
                match known.is_some_and(|known| known.start_offset >= 0) {
                    true => Ok(()),
                    false => begin_at(shard, &key, start_offset).await,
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

/// Forgets what a group has done with a partition.
pub(crate) async fn forget(shard: &Rc<Shard>, key: &SharePartitionKey) -> Result<(), ErrorCode> {
    let there = async |broker| {
        let partitions = vec![DeleteStatePartition { partition: key.partition }];
        let topics = vec![DeleteStateTopic { topic_id: key.topic, partitions }];
        let request = DeleteShareGroupStateRequest { group_id: key.group.clone(), topics };
        let answer: DeleteShareGroupStateResponse = ask(shard, broker, &request, 0).await?;
        check_first(answer.results)
    };
    patiently(shard, key, async || here(shard, key, |states, key| states.delete(key)).await, there)
        .await
}

async fn known_here(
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
    let asked = key.clone();
    step_at::<ShareStates, _>(shard, &key.to_string(), move |_, states, _| step(states, &asked))
        .await
}

/// Asks here or there, wherever the coordinator is; again if it has just gone from there.
async fn patiently<T>(
    shard: &Rc<Shard>,
    key: &SharePartitionKey,
    here: impl AsyncFn() -> Result<T, ErrorCode>,
    there: impl AsyncFn(BrokerId) -> Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    let mut rest = FIRST_REST;
    for tries in 1.. {
        let home = partition_for::<ShareStates>(shard, &key.to_string()).await?;
        let answered = match leader_elsewhere(shard, home) {
            None => here().await,
            Some(NOBODY) => Err(ErrorCode::CoordinatorNotAvailable),
            Some(broker) => there(broker).await.map_err(|error| match error {
                // So one of Apache Kafka says that it has not heard of the partition yet. A consumer that heard it would end.
                ErrorCode::UnknownTopicOrPartition => ErrorCode::CoordinatorLoadInProgress,
                other => other,
            }),
        };
        let passes = matches!(
            answered,
            Err(ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress)
        );
        if !passes || tries == TRIES || !shard.node.is_member() || shard.stopping.get() {
            return answered;
        }
        timer::sleep(rest).await;
        rest *= 2;
    }
    unreachable!("the last try returns")
}

async fn ask<Q: Message, A: Message>(
    shard: &Shard,
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ErrorCode> {
    let answer = peers::ask(shard, broker, request, version_max).await;
    answer.map_err(|_| ErrorCode::CoordinatorNotAvailable)
}

fn check(error_code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(error_code) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}

fn check_first(results: Vec<ShareStateTopicResult>) -> Result<(), ErrorCode> {
    let told = results.into_iter().flat_map(|topic| topic.partitions).next();
    check(told.ok_or(ErrorCode::UnknownServerError)?.error_code)
}
