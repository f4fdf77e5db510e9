//! Finds and removes duplicates in a request, without quadratic time and without blocking the
//! shard.

use runtime::Slice;
use std::collections::{BTreeMap, BTreeSet};

/// The number of keys between two checks of the time slice. A request may have 100,000.
const KEYS_PER_CLOCK_CHECK: usize = 500;

/// The distinct keys, in the order of first occurrence.
pub(crate) async fn distinct<K: Ord + Clone>(keys: impl IntoIterator<Item = K>) -> Vec<K> {
    let (mut seen, mut once, mut slice) = (BTreeSet::new(), Vec::new(), Slice::begin());
    for (place, key) in keys.into_iter().enumerate() {
        if seen.insert(key.clone()) {
            once.push(key);
        }
        if place % KEYS_PER_CLOCK_CHECK == KEYS_PER_CLOCK_CHECK - 1 {
            slice.yield_if_over().await;
        }
    }
    once
}

/// The keys that occur more than once.
pub(crate) async fn repeated<K: Ord + Clone>(keys: impl IntoIterator<Item = K>) -> BTreeSet<K> {
    let (mut seen, mut repeated, mut slice) = (BTreeSet::new(), BTreeSet::new(), Slice::begin());
    for (place, key) in keys.into_iter().enumerate() {
        if !seen.insert(key.clone()) {
            repeated.insert(key);
        }
        if place % KEYS_PER_CLOCK_CHECK == KEYS_PER_CLOCK_CHECK - 1 {
            slice.yield_if_over().await;
        }
    }
    repeated
}

/// Merges duplicate topics and removes duplicate partitions, in the order of first occurrence.
pub(crate) async fn distinct_partitions(
    topics: Vec<(String, Vec<i32>)>,
) -> Vec<(String, Vec<i32>)> {
    let mut slice = Slice::begin();
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    let mut merged: Vec<(String, Vec<i32>)> = Vec::new();
    for (place, (name, mut partitions)) in topics.into_iter().enumerate() {
        if place % KEYS_PER_CLOCK_CHECK == KEYS_PER_CLOCK_CHECK - 1 {
            slice.yield_if_over().await;
        }
        match places.get(&name) {
            Some(place) => merged[*place].1.append(&mut partitions),
            None => {
                places.insert(name.clone(), merged.len());
                merged.push((name, partitions));
            }
        }
    }
    for (place, (_, partitions)) in merged.iter_mut().enumerate() {
        if place % KEYS_PER_CLOCK_CHECK == KEYS_PER_CLOCK_CHECK - 1 {
            slice.yield_if_over().await;
        }
        let mut seen = BTreeSet::new();
        partitions.retain(|partition| seen.insert(*partition));
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_keep_the_order_of_first_occurrence() {
        let polled = std::pin::pin!(distinct([3, 1, 3, 2, 1]));
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert_eq!(polled.poll(&mut context), std::task::Poll::Ready(vec![3, 1, 2]));
        let topics = [("b", vec![1, 1, 0]), ("a", vec![5]), ("b", vec![2, 0])];
        let topics = topics.map(|(name, partitions)| (name.to_owned(), partitions)).to_vec();
        let polled = std::pin::pin!(distinct_partitions(topics));
        let once = vec![("b".to_owned(), vec![1, 0, 2]), ("a".to_owned(), vec![5])];
        assert_eq!(polled.poll(&mut context), std::task::Poll::Ready(once));
    }
}
