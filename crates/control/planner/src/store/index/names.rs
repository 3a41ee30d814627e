//! Lookup of objects by name. The cost of an update is independent of the number of names.

use crate::table::{Keyed, Table, TableBuilder};
use std::sync::Arc;

/// A case-insensitive multimap from names to the IDs of objects.
#[derive(Debug, Clone, Default)]
pub struct Names<Id>(Table<Entry<Id>>);

#[derive(Debug, Clone)]
struct Entry<Id> {
    name: String,
    /// Sorted, so that plans do not depend on the order of earlier changes.
    ids: Vec<Id>,
}

impl<Id> Keyed for Entry<Id> {
    fn key(&self) -> &str {
        &self.name
    }
}

/// Bulk builder for [`Names`].
#[derive(Default)]
pub(super) struct NamesBuilder<Id>(TableBuilder<Entry<Id>>);

impl<Id: Ord + Clone> NamesBuilder<Id> {
    pub fn push(&mut self, name: &str, id: &Id) {
        self.0.push(Arc::new(Entry { name: name.to_ascii_lowercase(), ids: vec![id.clone()] }));
    }

    pub fn finish(self) -> Names<Id> {
        let (table, repeated) = self.0.finish();
        let mut names = Names(table);
        for entry in repeated {
            entry.ids.iter().for_each(|id| names.insert(&entry.name, id));
        }
        names
    }
}

impl<Id: Ord + Clone> Names<Id> {
    /// Returns the objects indexed under `name`.
    pub fn get(&self, name: &str) -> &[Id] {
        self.0.get(&name.to_ascii_lowercase()).map_or(&[], |entry| &entry.ids)
    }

    /// Iterates over the lowercased names and their objects.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[Id])> {
        self.0.iter().map(|entry| (entry.name.as_str(), entry.ids.as_slice()))
    }

    /// Moves an object from its `old` name to its `new` one. `None` stands for no entry.
    pub(super) fn update(&mut self, id: &Id, old: Option<&str>, new: Option<&str>) {
        if old != new {
            old.into_iter().for_each(|name| self.remove(name, id));
            new.into_iter().for_each(|name| self.insert(name, id));
        }
    }

    pub(super) fn insert(&mut self, name: &str, id: &Id) {
        let entry = self.0.entry(&name.to_ascii_lowercase(), |name| Entry { name, ids: Vec::new() });
        if let Err(place) = entry.ids.binary_search(id) {
            entry.ids.insert(place, id.clone());
        }
    }

    pub(super) fn remove(&mut self, name: &str, id: &Id) {
        let name = name.to_ascii_lowercase();
        let Some(entry) = self.0.get_mut(&name) else { return };
        entry.ids.retain(|other| other != id);
        if entry.ids.is_empty() {
            self.0.remove(&name);
        }
    }
}
