//! Finds and removes duplicates in a request, without quadratic time and without blocking the
//! shard.

use runtime::Slice;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;

/// Whether each key occurs for the first time.
async fn first_occurrences<K: Hash + Eq>(keys: impl ExactSizeIterator<Item = K>) -> Vec<bool> {
    // Clients choose the keys, so the hash function needs a secret. The set is never iterated.
    #[allow(clippy::disallowed_types)]
    let mut seen = std::collections::HashSet::with_capacity(keys.len());
    let (mut is_first, mut slice) = (Vec::with_capacity(keys.len()), Slice::begin());
    for key in keys {
        is_first.push(seen.insert(key));
        slice.after_brief_step().await;
    }
    is_first
}

/// The distinct keys, in the order of first occurrence.
pub(crate) async fn distinct<K: Hash + Ord>(keys: impl IntoIterator<Item = K>) -> Vec<K> {
    distinct_by(keys.into_iter().collect(), |key| key).await
}

/// The first element with each key, in their order.
pub(crate) async fn distinct_by<T, K: Hash + Ord>(
    mut elements: Vec<T>,
    key: fn(&T) -> &K,
) -> Vec<T> {
    if !elements.is_sorted_by(|a, b| key(a) < key(b)) {
        let mut is_first = first_occurrences(elements.iter().map(key)).await.into_iter();
        elements.retain(|_| is_first.next() == Some(true));
    }
    elements
}

/// The keys that occur more than once.
pub(crate) async fn repeated<K: Hash + Ord>(keys: impl IntoIterator<Item = K>) -> BTreeSet<K> {
    let keys = Vec::from_iter(keys);
    if keys.is_sorted_by(|a, b| a < b) {
        return BTreeSet::new();
    }
    let is_first = first_occurrences(keys.iter()).await;
    keys.into_iter()
        .zip(is_first)
        .filter_map(|(key, is_first)| (!is_first).then_some(key))
        .collect()
}

/// Merges duplicate topics and removes duplicate partitions, in the order of first occurrence.
pub(crate) async fn distinct_partitions(
    topics: Vec<(String, Vec<i32>)>,
) -> Vec<(String, Vec<i32>)> {
    let mut slice = Slice::begin();
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    let mut merged: Vec<(String, Vec<i32>)> = Vec::new();
    for (name, mut partitions) in topics {
        slice.after_brief_step().await;
        match places.get(&name) {
            Some(place) => merged[*place].1.append(&mut partitions),
            None => {
                places.insert(name.clone(), merged.len());
                merged.push((name, partitions));
            }
        }
    }
    for (_, partitions) in &mut merged {
        slice.after_brief_step().await;
        *partitions = distinct(std::mem::take(partitions)).await;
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
