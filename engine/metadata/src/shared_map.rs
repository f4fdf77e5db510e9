//! An ordered map whose clones share their entries, and that can list how two versions differ.
//!
//! Each version has a persistent list of the keys that were changed. If one version's list ends
//! with the other's, only the keys before that can differ. Otherwise the two maps are compared in
//! full.

use rpds::{ListSync, RedBlackTreeMapSync};
use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fmt;

/// The list starts again at this length, which costs one full comparison.
const HISTORY_MAX: usize = 4096;

/// A clone and a change each cost the same at any size, apart from the depth of the tree.
pub struct SharedMap<K: Ord, V> {
    entries: RedBlackTreeMapSync<K, V>,
    /// The changed keys, with the latest first. The last element is `None`, and its address
    /// identifies the history.
    history: ListSync<Option<K>>,
}

/// A key with its old and its new value.
pub type Difference<'a, K, V> = (&'a K, Option<&'a V>, Option<&'a V>);

fn new_history<K>() -> ListSync<Option<K>> {
    ListSync::new_sync().push_front(None)
}

impl<K: Ord + Clone, V> SharedMap<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.size()
    }

    /// Whether it has no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key)
    }

    /// Whether a key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.entries.contains_key(key)
    }

    /// The entries in the order of their keys.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.entries.iter()
    }

    /// The keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.entries.keys()
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.values()
    }

    fn note(&mut self, key: K) {
        if self.history.len() >= HISTORY_MAX {
            self.history = new_history();
        }
        self.history.push_front_mut(Some(key));
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        self.note(key.clone());
        self.entries.insert_mut(key, value);
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        V: Clone,
    {
        let (owned, value) =
            self.entries.get_key_value(key).map(|(k, v)| (k.clone(), v.clone()))?;
        self.note(owned);
        self.entries.remove_mut(key);
        Some(value)
    }

    /// The value of a key, which is copied first if another version has it.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V>
    where
        V: Clone,
    {
        self.note(key.clone());
        self.entries.get_mut(key)
    }

    /// The keys whose values differ from those in `before`, in order.
    pub fn differences<'a>(
        &'a self,
        before: &'a Self,
        is_same: impl Fn(&V, &V) -> bool,
    ) -> Vec<Difference<'a, K, V>> {
        let differs = |(_, old, new): &Difference<'a, K, V>| match (old, new) {
            (Some(old), Some(new)) => !std::ptr::eq(*old, *new) && !is_same(old, new),
            _ => old.is_some() || new.is_some(),
        };
        if let Some(keys) = self.keys_since(before) {
            let all = keys.into_iter().map(|key| (key, before.get(key), self.get(key)));
            return all.filter(differs).collect();
        }
        let (mut old, mut new) = (before.iter().peekable(), self.iter().peekable());
        let merged = std::iter::from_fn(|| {
            let key = old.peek().into_iter().chain(new.peek()).map(|(key, _)| *key).min()?;
            let (old, new) = (old.next_if(|one| one.0 == key), new.next_if(|one| one.0 == key));
            Some((key, old.map(|(_, value)| value), new.map(|(_, value)| value)))
        });
        merged.filter(differs).collect()
    }

    fn keys_since(&self, before: &Self) -> Option<BTreeSet<&K>> {
        let count = self.history.len().checked_sub(before.history.len())?;
        let is_continued = std::ptr::eq(self.history.iter().nth(count)?, before.history.first()?);
        is_continued.then(|| self.history.iter().take(count).flatten().collect())
    }
}

impl<K: Ord, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { entries: RedBlackTreeMapSync::new_sync(), history: new_history() }
    }
}

impl<K: Ord, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone(), history: self.history.clone() }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Self { entries: entries.into_iter().collect(), history: new_history() }
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> std::ops::Index<&Q> for SharedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        &self.entries[key]
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_map().entries(self.entries.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::collections::BTreeMap;

    #[test]
    fn any_two_versions_differ_as_their_contents_do() {
        let mut versions = vec![(SharedMap::default(), BTreeMap::new())];
        let mut state = 1_u64;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % bound
        };
        for round in 0..60 {
            // Some versions branch off, and some outgrow the history.
            let from = if round % 5 == 0 { below(versions.len()) } else { versions.len() - 1 };
            let (mut map, mut model) = versions[from].clone();
            for _ in 0..[0, 1, 3, 1500][below(4)] {
                let (key, value) = (below(50), below(3));
                match below(3) {
                    0 => assert_eq!(map.remove(&key), model.remove(&key)),
                    1 => map
                        .get_mut(&key)
                        .into_iter()
                        .chain(model.get_mut(&key))
                        .for_each(|one| *one = value),
                    _ => _ = (map.insert(key, value), model.insert(key, value)),
                }
            }
            versions.push((map, model));
        }
        for ((old, old_model), (new, new_model)) in
            versions.iter().flat_map(|old| versions.iter().map(move |new| (old, new)))
        {
            let expected = (0..50).filter(|key| old_model.get(key) != new_model.get(key));
            assert!(new.differences(old, usize::eq).iter().map(|one| *one.0).eq(expected));
        }
    }

    #[test]
    fn one_change_compares_one_value() {
        let before: SharedMap<u32, u32> = (0..10_000).map(|key| (key, 0)).collect();
        let mut after = before.clone();
        after.insert(7, 1);
        let compared = Cell::new(0);
        let is_same = |old: &u32, new: &u32| compared.replace(compared.get() + 1) > 0 || old == new;
        assert_eq!(after.differences(&before, is_same), [(&7, Some(&0), Some(&1))]);
        assert_eq!((after.keys_since(&before).unwrap().len(), compared.get()), (1, 1));
    }
}
