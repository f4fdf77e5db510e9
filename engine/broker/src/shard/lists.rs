//! Distributes the elements of a list to the shards that own them, and overlaps their waits.
//!
//! A call to another shard wakes two threads, a durable write waits for an fsync, and a read from
//! the object store takes a round trip. A request pays each of these once, not once per element.
//! Every function here starts the elements in the order of the list, and returns their results in
//! that order.

use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use model::TopicPartition;
use runtime::Slice;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;

/// The number of elements that may wait for a read at once. Each can hold a buffer.
pub(crate) const CONCURRENT_READS: usize = 64;
/// The number of elements that may wait for a commit at once, and so share its fsync.
pub(crate) const CONCURRENT_COMMITS: usize = 4096;

type Worker<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Runs `work` for each element. While one element waits, the next one starts, until `limit` of
/// them are waiting.
pub(crate) async fn overlap<I, T>(
    elements: Vec<I>,
    limit: usize,
    work: impl AsyncFn(I) -> T,
) -> Vec<T> {
    let results = RefCell::new(Vec::from_iter(elements.iter().map(|_| None)));
    let queue = RefCell::new(elements.into_iter().enumerate());
    let next = || queue.borrow_mut().next();
    // Elements that never wait share one worker, so they cost no allocation.
    let new_worker = || -> Worker<'_> {
        Box::pin(async {
            let slice = Slice::begin();
            while let Some((index, element)) = next() {
                let result = work(element).await;
                results.borrow_mut()[index] = Some(result);
                if slice.is_over() {
                    break;
                }
            }
        })
    };
    run_workers(limit, &|| queue.borrow().len() > 0, &new_worker).await;
    results.take().into_iter().map(|result| result.expect("every element has run")).collect()
}

/// Adds a worker whenever all others wait, and yields between time slices. It is not generic, so
/// that it is compiled once.
async fn run_workers<'a>(
    limit: usize,
    has_more: &dyn Fn() -> bool,
    new_worker: &dyn Fn() -> Worker<'a>,
) {
    // Periodic tasks often have an empty list, which must not allocate.
    if !has_more() {
        return;
    }
    let (mut workers, mut slice) = (FuturesUnordered::new(), Slice::begin());
    while has_more() || !workers.is_empty() {
        if has_more() && workers.len() < limit {
            workers.push(new_worker());
            workers.next().now_or_never();
        } else {
            workers.next().await;
        }
        if has_more() || workers.len() > 1 {
            slice.yield_if_over().await;
        }
    }
}

/// Runs `work` once for all elements with the same key, for at most `limit` keys at once. `work`
/// returns a result for each of its elements.
pub(crate) async fn in_groups<K: Ord, I, T>(
    elements: Vec<I>,
    limit: usize,
    mut key_of: impl FnMut(&I) -> K,
    work: impl AsyncFn(K, Vec<I>) -> Vec<T>,
) -> Vec<T> {
    let (mut keys, mut counts) = (BTreeMap::new(), Vec::new());
    let (mut numbers, mut slice) = (Vec::with_capacity(elements.len()), Slice::begin());
    for element in &elements {
        let number = *keys.entry(key_of(element)).or_insert_with(|| {
            counts.push(0);
            counts.len() - 1
        });
        counts[number] += 1;
        numbers.push(number as u32);
        slice.after_brief_step().await;
    }
    if counts.len() == 1
        && let Some((key, _)) = keys.pop_first()
    {
        return work(key, elements).await;
    }
    let mut keys = Vec::from_iter(keys);
    keys.sort_unstable_by_key(|(_, number)| *number);
    let group = |(key, number): (K, usize)| (key, Vec::with_capacity(counts[number]));
    let mut groups = Vec::from_iter(keys.into_iter().map(group));
    numbers.iter().zip(elements).for_each(|(number, it)| groups[*number as usize].1.push(it));
    let run = async |(key, members)| work(key, members).await.into_iter();
    let mut results = overlap(groups, limit, run).await;
    let next = |number: u32| results[number as usize].next().expect("each element has a result");
    numbers.into_iter().map(next).collect()
}

/// Runs `work` for the elements that have not failed yet, if there are any. The others keep their
/// errors.
pub(crate) async fn unless_failed<I, T, E>(
    elements: Vec<Result<I, E>>,
    work: impl AsyncFnOnce(Vec<I>) -> Vec<Result<T, E>>,
) -> Vec<Result<T, E>> {
    let (mut errors, count) = (Vec::new(), elements.len());
    let keep = |(index, it): (usize, Result<I, E>)| it.map_err(|it| errors.push((index, it))).ok();
    // The standard library reuses the vector.
    let valid = Vec::from_iter(elements.into_iter().enumerate().filter_map(keep));
    let results = if valid.is_empty() { Vec::new() } else { work(valid).await };
    if errors.is_empty() {
        return results;
    }
    let (mut results, mut errors) = (results.into_iter(), errors.into_iter().peekable());
    let next = |index| match errors.next_if(|(failed, _)| *failed == index) {
        Some((_, error)) => Err(error),
        None => results.next().expect("each element has a result"),
    };
    (0..count).map(next).collect()
}

impl Shard {
    /// Runs `body` once on each shard that owns any of the partitions, with that shard's elements.
    /// `body` returns a result for each of them. No owner changes meanwhile.
    pub(crate) async fn call_owners<I: Send + 'static, T: Send + 'static, F>(
        self: &Rc<Self>,
        elements: Vec<(TopicPartition, I)>,
        body: impl FnOnce(Rc<Self>, Vec<(TopicPartition, I)>) -> F + Clone + Send + 'static,
    ) -> Vec<T>
    where
        F: Future<Output = Vec<T>> + 'static,
    {
        let scope = Scope::Partitions(elements.iter().map(|(id, _)| *id).collect());
        let _route = self.routes.enter(Traffic::Call, scope).await;
        let call = async |owner, theirs| {
            let body = body.clone();
            self.call(owner, move |owner| body(owner, theirs)).await
        };
        in_groups(elements, usize::MAX, |(id, _)| self.owner_of(*id), call).await
    }

    /// Runs `work` for each element on the shard that owns its partition, with one call per shard.
    /// On each shard, at most `limit` elements wait at once.
    pub(crate) async fn call_each<I: Send + 'static, T: Send + 'static>(
        self: &Rc<Self>,
        elements: Vec<(TopicPartition, I)>,
        limit: usize,
        work: impl AsyncFn(&Rc<Self>, TopicPartition, I) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let body = async move |owner: Rc<Self>, theirs: Vec<(TopicPartition, I)>| {
            overlap(theirs, limit, async |(id, element)| work(&owner, id, element).await).await
        };
        self.call_owners(elements, body).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::{Io, Runtime, timer};
    use std::cell::Cell;

    fn run(test: impl Future<Output = ()> + 'static) {
        Runtime::new(Io::Epoll).unwrap().block_on(test).unwrap();
    }

    #[test]
    fn waiting_elements_overlap_up_to_the_limit_and_keep_their_order() {
        run(async {
            let (started, waiting, most) = (RefCell::new(Vec::new()), Cell::new(0), Cell::new(0));
            let work = async |number: usize| {
                started.borrow_mut().push(number);
                waiting.update(|count| count + 1);
                most.update(|most| most.max(waiting.get()));
                for _ in 0..number % 7 * 50 {
                    timer::next_turn().await;
                }
                waiting.update(|count| count - 1);
                2 * number
            };
            let results = overlap(Vec::from_iter(0..100), 8, work).await;
            assert_eq!(results, Vec::from_iter((0..100).map(|number| 2 * number)));
            assert_eq!((started.take(), most.get()), (Vec::from_iter(0..100), 8));
        });
    }

    #[test]
    fn each_group_runs_once_and_failed_elements_keep_their_errors() {
        run(async {
            let calls = RefCell::new(Vec::new());
            let work = async |key, members: Vec<u32>| {
                calls.borrow_mut().push((key, members.clone()));
                members
                    .into_iter()
                    .map(|it| if it == 4 { Err("late") } else { Ok(it + 10) })
                    .collect()
            };
            let elements = vec![Ok(1), Err("early"), Ok(2), Ok(3), Ok(4)];
            let grouped = async |valid| in_groups(valid, 2, |it| it % 2, work).await;
            let results = unless_failed(elements, grouped).await;
            assert_eq!(results, [Ok(11), Err("early"), Ok(12), Ok(13), Err("late")]);
            assert_eq!(calls.take(), [(1, vec![1, 3]), (0, vec![2, 4])]);
        });
    }
}
