//! Diffs of sorted lists, used to send and store node state incrementally.

use crate::shared::Shared;
use serde::{Deserialize, Serialize};

/// An element of a list sorted by unique key.
pub trait Keyed: Clone + PartialEq {
    /// The type of the keys.
    type Key: Ord + Clone + Serialize + serde::de::DeserializeOwned + std::fmt::Debug + PartialEq;

    /// Returns the item's sort key.
    fn key(&self) -> Self::Key;

    /// Returns whether `self` and `other` are equal, ignoring fields that nodes do not use. If the items are
    /// equal, the node does not need to receive the item again.
    fn is_as(&self, other: &Self) -> bool {
        self == other
    }

    /// Checks cheaply whether the items are identical, without comparing their contents. May return `false`
    /// for equal items.
    fn is_same(&self, _: &Self) -> bool {
        false
    }
}

impl<T: Keyed> Keyed for Shared<T> {
    type Key = T::Key;

    fn key(&self) -> T::Key {
        T::key(self)
    }

    fn is_as(&self, other: &Self) -> bool {
        self.is_same(other) || T::is_as(self, other)
    }

    fn is_same(&self, other: &Self) -> bool {
        Self::is_same(self, other)
    }
}

/// Puts `item` into a sorted list, or with `None` removes the element that has `key`. The list keeps its
/// allocation if that changes nothing.
pub fn update_sorted<T: Keyed>(list: &mut Shared<Vec<T>>, key: &T::Key, item: Option<T>) {
    match (list.binary_search_by(|there| there.key().cmp(key)), item) {
        (Ok(place), Some(item)) if list[place] == item => {}
        (Ok(place), Some(item)) => list[place] = item,
        (Ok(place), None) => drop(list.remove(place)),
        (Err(place), Some(item)) => list.insert(place, item),
        (Err(_), None) => {}
    }
}

/// The difference between two lists.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(bound(serialize = "T: Serialize", deserialize = "T: Deserialize<'de>"))]
pub struct ListChange<T: Keyed> {
    /// New and changed items.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub(crate) put: Vec<T>,
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub(crate) gone: Vec<T::Key>,
}

impl<T: Keyed> Default for ListChange<T> {
    fn default() -> Self {
        Self { put: Vec::new(), gone: Vec::new() }
    }
}

impl<T: Keyed> ListChange<T> {
    /// Computes the difference between two sorted lists.
    pub fn between(old: &[T], new: &[T]) -> Self {
        let mut change = Self::default();
        // Both lists are sorted, so one pass finds the differences.
        let mut before = old.iter().peekable();
        for item in new {
            if before.next_if(|old| item.is_same(old)).is_some() {
                continue;
            }
            let key = item.key();
            while let Some(gone) = before.next_if(|old| old.key() < key) {
                change.gone.push(gone.key());
            }
            if before.next_if(|old| old.key() == key).is_none_or(|old| !item.is_as(old)) {
                change.put.push(item.clone());
            }
        }
        change.gone.extend(before.map(Keyed::key));
        change
    }

    /// Applies the diff to the old list, producing the new one.
    pub fn apply(self, list: &mut Vec<T>) {
        let find = |list: &[T], key: &T::Key| list.binary_search_by(|item| item.key().cmp(key));
        for key in &self.gone {
            if let Ok(place) = find(list, key) {
                list.remove(place);
            }
        }
        for item in self.put {
            match find(list, &item.key()) {
                Ok(place) => list[place] = item,
                Err(place) => list.insert(place, item),
            }
        }
    }
}
