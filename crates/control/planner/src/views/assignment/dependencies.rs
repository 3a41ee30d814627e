//! Which nodes' assignments were built from which objects.

use gantry_model::id::{ConfigId, NetworkId, NodeId, SecretId};
use gantry_model::task::Task;
use std::collections::{BTreeSet, HashMap};

/// Something that an assignment contains because of one of its tasks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Input {
    Network(NetworkId),
    Secret(SecretId),
    Config(ConfigId),
    /// The location and the credentials of any backup repository.
    BackupRepository,
}

impl Input {
    /// Returns what a task needs. One that has terminated needs nothing.
    pub fn of_task(task: &Task) -> Vec<Self> {
        if task.status.state.is_terminal() {
            return Vec::new();
        }
        let container = task.spec.container_spec.iter();
        let secrets =
            container.clone().flat_map(|it| &it.secrets).map(|it| Self::Secret(it.secret_id.clone()));
        let configs = container.flat_map(|it| &it.configs).map(|it| Self::Config(it.config_id.clone()));
        let networks = task.networks_attachments.iter().map(|it| Self::Network(it.network_id.clone()));
        let backup =
            task.operation.iter().filter(|it| it.kind.uses_repository()).map(|_| Self::BackupRepository);
        secrets.chain(configs).chain(networks).chain(backup).collect()
    }
}

/// The inputs of each node's latest assignment, indexed in both directions.
#[derive(Debug, Default)]
pub(super) struct Dependencies {
    inputs: HashMap<NodeId, BTreeSet<Input>>,
    nodes: HashMap<Input, BTreeSet<NodeId>>,
}

impl Dependencies {
    /// Returns the nodes that depend on `input`.
    pub fn nodes(&self, input: &Input) -> impl Iterator<Item = &NodeId> + use<'_> {
        self.nodes.get(input).into_iter().flatten()
    }

    /// Replaces the inputs of a node.
    pub fn set(&mut self, node: &NodeId, new: BTreeSet<Input>) {
        let old = self.inputs.remove(node).unwrap_or_default();
        for input in old.difference(&new) {
            if self.nodes.get_mut(input).is_some_and(|nodes| nodes.remove(node) && nodes.is_empty()) {
                self.nodes.remove(input);
            }
        }
        for input in new.difference(&old) {
            self.nodes.entry(input.clone()).or_default().insert(node.clone());
        }
        if !new.is_empty() {
            self.inputs.insert(node.clone(), new);
        }
    }
}
