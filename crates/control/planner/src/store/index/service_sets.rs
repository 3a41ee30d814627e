//! Sets of services by a key, such as the name of their stack.

use crate::number_set::NumberSet;
use crate::table::{Handle, Keyed, Table};

/// A multimap from keys to the handles of services.
#[derive(Debug, Clone, Default)]
pub struct ServiceSets(Table<Set>);

#[derive(Debug, Clone)]
struct Set {
    key: String,
    services: NumberSet,
}

impl Keyed for Set {
    fn key(&self) -> &str {
        &self.key
    }
}

impl ServiceSets {
    /// Returns the services that have `key`.
    pub fn get(&self, key: &str) -> Option<&NumberSet> {
        self.0.get(key).map(|set| &set.services)
    }

    /// Moves a service from its `old` keys to its `new` ones.
    pub(super) fn update(&mut self, service: Handle, old: &[&str], new: &[&str]) {
        for key in old.iter().filter(|key| !new.contains(key)) {
            let Some(set) = self.0.get_mut(key) else { continue };
            set.services.remove(service);
            if set.services.is_empty() {
                self.0.remove(key);
            }
        }
        for key in new.iter().filter(|key| !old.contains(key)) {
            self.0.entry(key, |key| Set { key, services: NumberSet::default() }).services.insert(service);
        }
    }
}
