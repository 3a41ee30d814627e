//! A many-to-many relation that is indexed in both directions.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

/// The values of each key, and the keys of each value.
#[derive(Debug, Clone)]
pub struct Relation<K, V> {
    values: BTreeMap<K, BTreeSet<V>>,
    keys: BTreeMap<V, BTreeSet<K>>,
}

impl<K, V> Default for Relation<K, V> {
    fn default() -> Self {
        Self { values: BTreeMap::new(), keys: BTreeMap::new() }
    }
}

impl<K: Ord + Clone, V: Ord + Clone> Relation<K, V> {
    /// Returns the values of every key that was set, even to nothing.
    pub fn by_key(&self) -> &BTreeMap<K, BTreeSet<V>> {
        &self.values
    }

    /// Returns the keys that have `value`, in order.
    pub fn keys_of<'r, Q: Ord + ?Sized>(&'r self, value: &Q) -> impl Iterator<Item = &'r K> + use<'r, K, V, Q>
    where
        V: Borrow<Q>,
    {
        self.keys.get(value).into_iter().flatten()
    }

    /// Replaces the values of `key`.
    pub fn set(&mut self, key: &K, new: BTreeSet<V>) {
        let old = self.values.entry(key.clone()).or_default();
        for value in old.difference(&new) {
            if self.keys.get_mut(value).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.keys.remove(value);
            }
        }
        for value in new.difference(old) {
            self.keys.entry(value.clone()).or_default().insert(key.clone());
        }
        *old = new;
    }

    /// Removes `key` with its values.
    pub fn remove(&mut self, key: &K) {
        self.set(key, BTreeSet::new());
        self.values.remove(key);
    }
}
