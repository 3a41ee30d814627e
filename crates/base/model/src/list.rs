//! Sorted lists and the differences between them, in which nodes are told and keep what concerns them.

use crate::http_ingress::HttpIngressService;
use crate::id::{ConfigId, SecretId, ServiceId, TaskId};
use crate::network::Network;
use crate::secret::{Config, Secret};
use crate::shared::Shared;
use crate::task::Task;
use serde::{Deserialize, Serialize};

/// An item of a list that is sorted by unique keys.
pub trait Keyed: Clone + PartialEq {
    /// The type of the keys.
    type Key: Ord + Clone + Serialize + serde::de::DeserializeOwned + std::fmt::Debug + PartialEq;

    /// Its key.
    fn key(&self) -> Self::Key;

    /// Whether the difference does not matter to a node.
    fn is_as(&self, other: &Self) -> bool {
        self == other
    }

    /// Whether both are certainly equal, without comparing their content.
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
    /// The difference between two sorted lists.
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

    /// Turns the old list into the new one.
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

impl Keyed for Task {
    type Key = TaskId;

    fn key(&self) -> TaskId {
        self.id.clone()
    }

    /// A node's report must not come back to it as a change.
    fn is_as(&self, other: &Self) -> bool {
        let Self {
            id,
            version: _,
            created_at,
            updated_at: _,
            name,
            labels,
            spec,
            spec_version,
            service_id,
            service_name,
            service_labels,
            slot,
            node_id,
            status: _,
            desired_state,
            networks_attachments,
            host_ports,
            start_after,
            job_iteration,
            running_at: _,
            ended_at: _,
            // These are there from the beginning, and stay.
            assigned_generic_resources: _,
            inherited_sandbox: _,
            moved_from: _,
            trace: _,
            work: _,
        } = self;
        (id, created_at, name, spec_version, slot, desired_state, start_after, job_iteration)
            == (
                &other.id,
                &other.created_at,
                &other.name,
                &other.spec_version,
                &other.slot,
                &other.desired_state,
                &other.start_after,
                &other.job_iteration,
            )
            && (labels, service_id, service_name, service_labels, node_id)
                == (
                    &other.labels,
                    &other.service_id,
                    &other.service_name,
                    &other.service_labels,
                    &other.node_id,
                )
            && (networks_attachments, host_ports) == (&other.networks_attachments, &other.host_ports)
            && spec == &other.spec
    }
}

impl Keyed for Secret {
    type Key = SecretId;

    fn key(&self) -> SecretId {
        self.id.clone()
    }
}

impl Keyed for Config {
    type Key = ConfigId;

    fn key(&self) -> ConfigId {
        self.id.clone()
    }
}

impl Keyed for Network {
    type Key = String;

    fn key(&self) -> String {
        self.id.clone()
    }
}

impl Keyed for HttpIngressService {
    type Key = ServiceId;

    fn key(&self) -> ServiceId {
        self.id.clone()
    }
}
