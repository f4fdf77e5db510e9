//! The client of the share coordinator (KIP-932), which may run on this broker or on another.
//!
//! Each operation takes a list of share partitions, and returns their results in the same order.

use crate::cluster::peers::{self, remote_leader};
use crate::coordinators::state_log::{ensure_topic, known_partition_for, step_each};
use crate::shard::lists::{in_groups, unless_failed};
use crate::shard::shard::Shard;
use coordinator::{
    DeliveryBatch, Now, SharePartitionKey, ShareState, ShareStateUpdate, ShareStates,
};
use metadata::image::NO_LEADER;
use model::{BrokerId, ErrorCode, TopicId};
use runtime::timer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, DeleteStatePartition,
    DeleteStateTopic, InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
    InitializeStatePartition, InitializeStateTopic, Message, ReadShareGroupStateRequest,
    ReadShareGroupStateResponse, ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse, ReadStatePartition, ReadStatePartitionResult,
    ReadStateTopic, ShareStateBatch, ShareStateTopicResult, StateSummaryPartition,
    WriteShareGroupStateRequest, WriteShareGroupStateResponse, WriteStatePartition,
    WriteStateTopic,
};

/// The number of attempts while the coordinator is moving or loading. The backoff doubles after
/// each.
const TRIES: u32 = 7;
const INITIAL_BACKOFF: Duration = Duration::from_millis(25);

type Results<T> = Vec<Result<T, ErrorCode>>;
/// The results in a response of another broker, by topic and partition index.
type Reported<T> = BTreeMap<(TopicId, i32), Result<T, ErrorCode>>;
/// The share partitions of one group for one request, by topic.
type Requested<I> = BTreeMap<TopicId, Vec<(i32, I)>>;

/// Reads the states of share partitions, each for its leader in the given leader epoch.
pub(crate) async fn read(
    shard: &Rc<Shard>,
    wanted: Vec<(SharePartitionKey, i32)>,
) -> Results<Option<ShareState>> {
    let state = |found: ReadStatePartitionResult| {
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
    let there = async |broker, group_id, requested| {
        let request = ReadShareGroupStateRequest { group_id, topics: read_topics(requested) };
        let response: ReadShareGroupStateResponse = send(shard, broker, &request, 0).await?;
        let topics = response.results.into_iter().map(|it| (it.topic_id, it.partitions));
        Ok(reported(topics, |found| (found.partition, state(found))))
    };
    let here: Step<i32, _> = |states, now, key, epoch| Ok(states.read_and_fence(now, key, epoch));
    with_retries(shard, wanted, here, there).await
}

/// Reads the start offsets and epochs of share partitions, without their state batches.
pub(crate) async fn summaries(
    shard: &Rc<Shard>,
    keys: impl IntoIterator<Item = SharePartitionKey>,
) -> Results<Option<ShareState>> {
    let state = |found: StateSummaryPartition| {
        check(found.error_code)?;
        Ok(Some(ShareState {
            state_epoch: found.state_epoch,
            leader_epoch: found.leader_epoch,
            start_offset: found.start_offset,
            completed: found.delivery_complete_count,
            ..Default::default()
        }))
    };
    let there = async |broker, group_id, requested| {
        let request =
            ReadShareGroupStateSummaryRequest { group_id, topics: read_topics(requested) };
        let response: ReadShareGroupStateSummaryResponse = send(shard, broker, &request, 1).await?;
        let topics = response.results.into_iter().map(|it| (it.topic_id, it.partitions));
        Ok(reported(topics, |found| (found.partition, state(found))))
    };
    let here: Step<i32, _> = |states, _, key, _| {
        Ok(states.read(key).map(|state| ShareState { batches: Vec::new(), ..*state }))
    };
    const NO_LEADER_EPOCH: i32 = -1;
    let wanted = keys.into_iter().map(|key| (key, NO_LEADER_EPOCH)).collect();
    with_retries(shard, wanted, here, there).await
}

/// Persists the whole state of each share partition. A write fails if its leader epoch or state
/// epoch is fenced.
pub(crate) async fn write(
    shard: &Rc<Shard>,
    updates: Vec<(SharePartitionKey, ShareStateUpdate)>,
) -> Results<()> {
    let batch = |batch: &DeliveryBatch| ShareStateBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    };
    let partition = |(partition, update): (i32, ShareStateUpdate)| WriteStatePartition {
        partition,
        state_epoch: update.state_epoch,
        leader_epoch: update.leader_epoch,
        start_offset: update.start_offset,
        delivery_complete_count: update.completed,
        state_batches: update.batches.iter().map(batch).collect(),
    };
    let there = async |broker, group_id, requested| {
        let topic = |topic_id, partitions| WriteStateTopic { topic_id, partitions };
        let topics = topics_of(requested, topic, partition);
        let request = WriteShareGroupStateRequest { group_id, topics };
        let response: WriteShareGroupStateResponse = send(shard, broker, &request, 1).await?;
        Ok(error_codes(response.results))
    };
    with_retries(shard, updates, |states, now, key, it| states.replace(now, key, it), there).await
}

/// Initializes each share partition at its offset with a new state epoch, which discards its
/// previous state. With `keep_existing`, a partition that has a start offset is left unchanged.
pub(crate) async fn initialize(
    shard: &Rc<Shard>,
    new: Vec<(SharePartitionKey, i64)>,
    keep_existing: bool,
) -> Results<()> {
    let known = summaries(shard, new.iter().map(|(key, _)| key.clone())).await;
    // An element that needs no write ends with its result, which may be a success.
    let plan = |((key, start_offset), known): (_, Result<Option<ShareState>, _>)| match known {
        Ok(Some(known)) if keep_existing && known.start_offset >= 0 => Err(Ok(())),
        Ok(known) => {
            let state_epoch = known.map_or(0, |state| state.state_epoch.saturating_add(1));
            Ok((key, (state_epoch, start_offset)))
        }
        Err(error) => Err(Err(error)),
    };
    let there = async |broker, group_id, requested| {
        let partition = |(partition, (state_epoch, start_offset))| InitializeStatePartition {
            partition,
            state_epoch,
            start_offset,
        };
        let topic = |topic_id, partitions| InitializeStateTopic { topic_id, partitions };
        let topics = topics_of(requested, topic, partition);
        let request = InitializeShareGroupStateRequest { group_id, topics };
        let response: InitializeShareGroupStateResponse = send(shard, broker, &request, 0).await?;
        Ok(error_codes(response.results))
    };
    let here: Step<(i32, i64), ()> = |states, now, key, (state_epoch, start_offset)| {
        states.initialize(now, key, state_epoch, start_offset);
        Ok(())
    };
    let store = async |planned| {
        with_retries(shard, planned, here, there).await.into_iter().map(Ok).collect()
    };
    let results = unless_failed(new.into_iter().zip(known).map(plan).collect(), store).await;
    results.into_iter().map(|(Ok(result) | Err(result))| result).collect()
}

/// Deletes the states of share partitions.
pub(crate) async fn delete(
    shard: &Rc<Shard>,
    keys: impl IntoIterator<Item = SharePartitionKey>,
) -> Results<()> {
    let there = async |broker, group_id, requested| {
        let topic = |topic_id, partitions| DeleteStateTopic { topic_id, partitions };
        let topics =
            topics_of(requested, topic, |(partition, ())| DeleteStatePartition { partition });
        let request = DeleteShareGroupStateRequest { group_id, topics };
        let response: DeleteShareGroupStateResponse = send(shard, broker, &request, 0).await?;
        Ok(error_codes(response.results))
    };
    let here: Step<(), ()> = |states, _, key, ()| {
        states.delete(key);
        Ok(())
    };
    with_retries(shard, keys.into_iter().map(|key| (key, ())).collect(), here, there).await
}

/// An operation on a share partition whose coordinator is on this broker.
type Step<I, T> = fn(&mut ShareStates, Now, &SharePartitionKey, I) -> Result<T, ErrorCode>;

/// Runs each element through `here` or `there`, depending on which broker is its coordinator. In a
/// cluster, it retries those whose coordinator is moving or loading.
async fn with_retries<I: Clone + Send + 'static, T: Clone + Send + 'static>(
    shard: &Rc<Shard>,
    elements: Vec<(SharePartitionKey, I)>,
    here: Step<I, T>,
    there: impl AsyncFn(BrokerId, String, Requested<I>) -> Result<Reported<T>, ErrorCode>,
) -> Results<T> {
    let locally = async |elements| {
        let results = step_each(shard, elements, move |_, states, now, key, element| {
            here(states, now, &key, element)
        });
        Vec::from_iter(results.await.into_iter().map(Result::flatten))
    };
    if !shard.node.is_in_cluster() || elements.is_empty() {
        return locally(elements).await;
    }
    let coordinator_of = |(key, _): &(SharePartitionKey, I)| {
        let home = known_partition_for::<ShareStates>(shard, &key.to_string());
        home.map_or(Some(NO_LEADER), |home| remote_leader(shard, home))
    };
    let run = async |coordinator, elements: Vec<_>| match coordinator {
        None => locally(elements).await,
        Some(NO_LEADER) => vec![Err(ErrorCode::CoordinatorNotAvailable); elements.len()],
        Some(broker) => remotely(broker, elements, &there).await,
    };
    let mut results = vec![Err(ErrorCode::CoordinatorNotAvailable); elements.len()];
    let (mut left, mut backoff) = (Vec::from_iter(0..elements.len()), INITIAL_BACKOFF);
    for tries in 1..=TRIES {
        if let Err(error) = ensure_topic::<ShareStates>(shard).await {
            left.iter().for_each(|index| results[*index] = Err(error));
            break;
        }
        let again = left.iter().map(|index| elements[*index].clone()).collect();
        let returned = in_groups(again, usize::MAX, coordinator_of, &run).await;
        left.iter().zip(returned).for_each(|(index, result)| results[*index] = result);
        left.retain(|index| results[*index].as_ref().is_err_and(|it| is_coordinator_error(*it)));
        if left.is_empty() || tries == TRIES || shard.is_stopping() {
            break;
        }
        timer::sleep(backoff).await;
        backoff *= 2;
    }
    results
}

/// Sends one request to a broker for each group, because a request names only one.
async fn remotely<I, T: Clone>(
    broker: BrokerId,
    elements: Vec<(SharePartitionKey, I)>,
    there: &impl AsyncFn(BrokerId, String, Requested<I>) -> Result<Reported<T>, ErrorCode>,
) -> Results<T> {
    let for_group = async |group: Arc<str>, elements: Vec<(SharePartitionKey, I)>| {
        let (mut requested, mut order) = (Requested::new(), Vec::new());
        for (key, element) in elements {
            requested.entry(key.topic).or_default().push((key.partition, element));
            order.push((key.topic, key.partition));
        }
        let reported = there(broker, group.to_string(), requested).await;
        let result = |id| match reported.as_ref().map_err(|error| *error)?.get(&id) {
            // Kafka's coordinator returns this for a partition that it does not know yet. The error
            // would be fatal to a consumer.
            Some(Err(ErrorCode::UnknownTopicOrPartition)) => {
                Err(ErrorCode::CoordinatorLoadInProgress)
            }
            Some(result) => result.clone(),
            None => Err(ErrorCode::UnknownServerError),
        };
        order.into_iter().map(result).collect()
    };
    in_groups(elements, peers::SPARE_MAX, |(key, _)| key.group.clone(), for_group).await
}

/// Whether the error means that a coordinator is moving or loading.
pub(crate) fn is_coordinator_error(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
    )
}

fn topics_of<I, P, T>(
    requested: Requested<I>,
    topic: impl Fn(TopicId, Vec<P>) -> T,
    partition: impl Fn((i32, I)) -> P,
) -> Vec<T> {
    let topic = |(id, all): (_, Vec<_>)| topic(id, all.into_iter().map(&partition).collect());
    requested.into_iter().map(topic).collect()
}

fn read_topics(leader_epochs: Requested<i32>) -> Vec<ReadStateTopic> {
    let partition = |(partition, leader_epoch)| ReadStatePartition { partition, leader_epoch };
    let topic = |topic_id, partitions| ReadStateTopic { topic_id, partitions };
    topics_of(leader_epochs, topic, partition)
}

fn reported<P, T>(
    topics: impl Iterator<Item = (TopicId, Vec<P>)>,
    result_of: impl Fn(P) -> (i32, Result<T, ErrorCode>),
) -> Reported<T> {
    let mut all = Reported::new();
    for (topic, partitions) in topics {
        let results = partitions.into_iter().map(&result_of);
        all.extend(results.map(|(index, result)| ((topic, index), result)));
    }
    all
}

fn error_codes(results: Vec<ShareStateTopicResult>) -> Reported<()> {
    let topics = results.into_iter().map(|topic| (topic.topic_id, topic.partitions));
    reported(topics, |result| (result.partition, check(result.error_code)))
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
