//! Diffs of sorted lists, used to send and store node state incrementally.

use crate::shared::Shared;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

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

/// Puts `item` into a sorted list, or with `None` removes an element. `compare` finds the position, as in
/// [`slice::binary_search_by`]. Returns whether the list changed. If not, a shared list is not copied.
pub fn update_sorted<T: PartialEq>(
    list: &mut (impl AsRef<[T]> + AsMut<Vec<T>>),
    compare: impl FnMut(&T) -> Ordering,
    item: Option<T>,
) -> bool {
    match (list.as_ref().binary_search_by(compare), item) {
        (Ok(place), Some(item)) if list.as_ref()[place] == item => return false,
        (Ok(place), Some(item)) => list.as_mut()[place] = item,
        (Ok(place), None) => drop(list.as_mut().remove(place)),
        (Err(place), Some(item)) => list.as_mut().insert(place, item),
        (Err(_), None) => return false,
    }
    true
}

impl<T> AsRef<[T]> for Shared<Vec<T>> {
    fn as_ref(&self) -> &[T] {
        self
    }
}

impl<T: Clone> AsMut<Vec<T>> for Shared<Vec<T>> {
    fn as_mut(&mut self) -> &mut Vec<T> {
        self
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
