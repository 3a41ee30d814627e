//! Service lookup by name. The cost of an update is independent of the number of names.

use crate::table::{Keyed, Table, TableBuilder};
use gantry_model::id::ServiceId;
use std::sync::Arc;

/// A case-insensitive multimap from names to services.
#[derive(Debug, Clone, Default)]
pub struct Names(Table<Entry>);

#[derive(Debug, Clone)]
struct Entry {
    name: String,
    /// IDs of the services with this name. Sorted, so that plans do not depend on the order of earlier
    /// changes.
    services: Vec<ServiceId>,
}

impl Keyed for Entry {
    fn key(&self) -> &str {
        &self.name
    }
}

/// Bulk builder for [`Names`].
#[derive(Default)]
pub(super) struct NamesBuilder(TableBuilder<Entry>);

impl NamesBuilder {
    pub fn push(&mut self, name: &str, service: &ServiceId) {
        self.0.push(Arc::new(Entry { name: name.to_ascii_lowercase(), services: vec![service.clone()] }));
    }

    pub fn finish(self) -> Names {
        let (table, repeated) = self.0.finish();
        let mut names = Names(table);
        for entry in repeated {
            entry.services.iter().for_each(|service| names.insert(&entry.name, service));
        }
        names
    }
}

impl Names {
    /// Returns the services indexed under `name`.
    pub fn get(&self, name: &str) -> &[ServiceId] {
        self.0.get(&name.to_ascii_lowercase()).map_or(&[], |entry| &entry.services)
    }

    /// Iterates over the lowercased names and their services.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[ServiceId])> {
        self.0.iter().map(|entry| (entry.name.as_str(), entry.services.as_slice()))
    }

    pub(super) fn insert(&mut self, name: &str, service: &ServiceId) {
        let entry = self.0.entry(&name.to_ascii_lowercase(), |name| Entry { name, services: Vec::new() });
        if let Err(place) = entry.services.binary_search(service) {
            entry.services.insert(place, service.clone());
        }
    }

    pub(super) fn remove(&mut self, name: &str, service: &ServiceId) {
        let name = name.to_ascii_lowercase();
        let Some(entry) = self.0.get_mut(&name) else { return };
        entry.services.retain(|other| other != service);
        if entry.services.is_empty() {
            self.0.remove(&name);
        }
    }
}
