//! Removals: the work that remains after `gantry down` has deleted an application or some of its services.
//!
//! A removal is separate from its application, so that a new application can take the name while the removal
//! waits for a node.

use crate::application::api::ObjectName;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::id::{ConfigId, NetworkId, NodeId, SecretId, ServiceId};
use gantry_model::operation_status::{OperationState, OperationStep};
use gantry_model::team::team_of;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The template that gives each replica its own volume.
const SLOT_TEMPLATE: &str = "{{.Task.Slot}}";

/// What a removal deletes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Removal {
    /// The name of the application.
    pub application: String,
    /// The keys of the deleted services.
    pub services: BTreeMap<ServiceId, String>,
    /// The networks to delete unless something uses them.
    pub networks: BTreeSet<NetworkId>,
    /// The secrets to delete unless something uses them.
    pub secrets: BTreeSet<SecretId>,
    /// The configs to delete unless something uses them.
    pub configs: BTreeSet<ConfigId>,
    /// The one-off containers to delete.
    pub containers: Option<Selector>,
    /// The volumes to delete unless something uses them.
    pub volumes: Option<Selector>,
    /// What else to delete, if nothing is to remain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge: Option<Purge>,
    /// The mount sources that are known to hold the application's data.
    pub mounted: BTreeSet<String>,
}

/// What an ordinary removal leaves on the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Purge {
    /// The volumes with data that was set aside.
    pub copies: Selector,
    /// The images that were built for the application. One that has any other tag stays.
    pub images: Selector,
}

impl Removal {
    /// Returns whether a volume of this name is likely to be selected. Only the volume's node knows its
    /// labels, and that node may be down.
    pub fn may_have_volume(&self, name: &str) -> bool {
        let is_own = name.strip_prefix(&self.application).is_some_and(|rest| rest.starts_with('_'))
            || self.mounted.iter().any(|source| is_instance(source, name));
        is_own && self.volumes.as_ref().is_some_and(|selector| selector.matches_name(name))
    }
}

impl Resource for Removal {
    const KIND: &'static str = "removal";
    const DESCRIPTION: &'static str = "Applications and services that `gantry down` is removing";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Service;
    type Spec = Self;
    type Status = RemovalStatus;

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}

/// Selects containers or volumes on a node. It matches only those that the submitting user may delete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Selector {
    /// The labels that an object must have. It must be in their team too.
    pub labels: BTreeMap<String, String>,
    /// The start of an object's name.
    pub prefix: String,
    /// If set, a volume must belong to one of these mount sources.
    pub only: Option<BTreeSet<String>>,
    /// The mount sources whose volumes are left alone.
    pub except: BTreeSet<String>,
}

impl Selector {
    /// Returns whether an object is selected.
    pub fn matches(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        self.matches_name(name)
            && team_of(labels) == team_of(&self.labels)
            && self.labels.iter().all(|(key, value)| labels.get(key) == Some(value))
    }

    /// Returns the names of the selected volumes, and the volumes that are kept although one of the `mounted`
    /// sources names them. Those hold the application's data, so its passwords are kept too.
    pub fn partition(
        &self,
        mounted: &BTreeSet<String>,
        volumes: impl Iterator<Item = (String, BTreeMap<String, String>)>,
    ) -> (Vec<String>, BTreeSet<KeptObject>) {
        let (selected, others): (Vec<_>, Vec<_>) = volumes.partition(|(name, it)| self.matches(name, it));
        let is_mounted =
            |name: &String| self.matches_name(name) && mounted.iter().any(|it| is_instance(it, name));
        let kept = others.into_iter().map(|(name, _)| name).filter(is_mounted);
        let kept = kept.map(|name| KeptObject { object: ObjectName::Volume(name), user: None });
        (selected.into_iter().map(|(name, _)| name).collect(), kept.collect())
    }

    /// Returns whether an object is selected if it has the labels.
    pub fn matches_name(&self, name: &str) -> bool {
        let is_among = |sources: &BTreeSet<String>| sources.iter().any(|source| is_instance(source, name));
        name.starts_with(&self.prefix) && self.only.as_ref().is_none_or(is_among) && !is_among(&self.except)
    }
}

/// Returns whether a mount source can expand to the volume `name`. The slot stands for a number, and any
/// other template for any text.
pub fn is_instance(source: &str, name: &str) -> bool {
    let Some(((start, _), (_, end))) = source.split_once("{{").zip(source.rsplit_once("}}")) else {
        return source == name;
    };
    let is_slot = source.get(start.len()..source.len() - end.len()) == Some(SLOT_TEMPLATE);
    let middle = name.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    middle.is_some_and(|text| !is_slot || text.parse::<u64>().is_ok())
}

/// Returns the name of the first replica's volume for a mount source.
pub fn first_instance(source: &str) -> String {
    source.replace(SLOT_TEMPLATE, "1")
}

/// The progress of a removal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemovalStatus {
    /// The nodes that may still have containers or volumes.
    pub nodes: BTreeMap<NodeId, PendingNode>,
    /// The networks, secrets, configs and volumes that were deleted.
    pub removed: BTreeSet<ObjectName>,
    /// The objects that were not deleted.
    pub kept: BTreeSet<KeptObject>,
    /// When the removal finished.
    pub finished_at: Option<Time>,
}

/// A node that a removal waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct PendingNode {
    /// What the node had when it was first found down. Anything newer is not part of the removal.
    pub snapshot: Option<NodeSnapshot>,
    /// Why the last attempt failed; empty if none has.
    pub error: String,
}

/// What a removal may delete on a node that has been down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeSnapshot {
    /// The time after which a new one-off container is left alone.
    pub taken_at: Time,
    /// The ID of each volume, by name. It is empty for a volume without an ID.
    pub volumes: BTreeMap<String, String>,
}

/// An object that a removal did not delete.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KeptObject {
    /// The object.
    pub object: ObjectName,
    /// What still uses it, such as `service proxy_web`. Unset for a volume that someone else created.
    pub user: Option<String>,
}

impl KeptObject {
    /// Returns why the object is kept, such as `it is in use by service proxy_web`.
    pub fn reason(&self) -> String {
        let in_use = self.user.as_ref().map(|user| format!("it is in use by {user}"));
        in_use.unwrap_or_else(|| "the application did not create it".to_owned())
    }
}

/// The work that the leader asks of one node, once the services' tasks there have ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeCleanup {
    /// The services whose containers must be gone.
    pub services: BTreeSet<ServiceId>,
    /// The one-off containers to delete.
    pub containers: Option<Selector>,
    /// The volumes to delete.
    pub volumes: Option<Selector>,
    /// What else to delete.
    pub purge: Option<Purge>,
    /// The mount sources with the application's data. Those that are someone else's are reported as kept.
    pub mounted: BTreeSet<String>,
    /// Limits the selection on a node that has been down.
    pub snapshot: Option<NodeSnapshot>,
}

/// The result of a [`NodeCleanup`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeCleanupResult {
    /// The volumes that were deleted.
    pub removed: BTreeSet<ObjectName>,
    /// The volumes that are in use, or that someone else created.
    pub kept: BTreeSet<KeptObject>,
}

/// The body of `POST /gantry/applications/{name}/down`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemovalRequest {
    /// The team whose volumes are meant, if nothing else is left of the application. The default is that of
    /// the user's grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The keys of the services to remove, which must not be empty. Without it, the whole application is
    /// removed.
    pub services: Option<Vec<String>>,
    /// The volumes to remove too.
    pub volumes: VolumePolicy,
    /// Whether to also remove the data that restores have set aside, and the unused images that were built
    /// for the application. Applies only to a whole application with all of its volumes.
    pub purge: bool,
    /// Objects to keep in any case, such as those that the Compose file declares as external.
    pub external: BTreeSet<ObjectName>,
    /// The volumes that the Compose file declares. They identify data that no service mounts any more.
    pub declared_volumes: BTreeSet<String>,
    /// Whether to cancel a running deployment instead of failing. A refused request cancels nothing.
    pub replace: bool,
    /// Whether to only report what would be removed.
    pub dry_run: bool,
}

/// Which volumes to remove along with services.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VolumePolicy {
    /// Keep all volumes.
    #[default]
    Keep,
    /// Remove the anonymous volumes.
    Anonymous,
    /// Remove the anonymous and the named volumes.
    All,
}

/// A removal, as clients follow it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemovalProgress {
    /// The name of the `removal` resource. Empty for a dry run, or if nothing remains to be done.
    pub name: String,
    /// The keys of the services.
    pub services: BTreeSet<String>,
    /// The other objects that were deleted so far. For a dry run, those that would be deleted.
    pub removed: BTreeSet<ObjectName>,
    /// The objects that are not deleted.
    pub kept: BTreeSet<KeptObject>,
    /// The nodes that the removal waits for.
    pub waiting: Vec<WaitingFor>,
    /// How far the removal has come.
    pub state: OperationState,
    /// The longest stop grace period of the services, in seconds. Only the first response has it.
    pub grace_period: u64,
}

/// What a removal waits for on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct WaitingFor {
    /// The node's hostname.
    pub node: String,
    /// Whether the node is down.
    pub is_down: bool,
    /// The tasks that have not ended, such as `shop_web.1`.
    pub tasks: Vec<String>,
    /// The volumes that remain on a node that has been down.
    pub volumes: Vec<String>,
    /// Why the last attempt failed; empty if none has.
    pub error: String,
}

impl WaitingFor {
    /// Describes what remains on the node, as in "is down, and still has task shop_web.1".
    pub fn step(&self) -> OperationStep {
        let Self { node, is_down, tasks, volumes, error } = self;
        let tasks = tasks.iter().map(|task| format!("task {task}"));
        let left =
            Vec::from_iter(tasks.chain(volumes.iter().map(|volume| format!("volume {volume}")))).join(", ");
        let message = match (is_down, error.is_empty()) {
            (true, _) => format!("is down, and still has {left}"),
            (false, false) => format!("could not be cleaned up: {error}"),
            (false, true) if left.is_empty() => "is being cleaned up".to_owned(),
            (false, true) => format!("still has {left}"),
        };
        OperationStep::new(format!("node {node}"), message, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_stands_only_for_a_number() {
        for (source, name, expected) in [
            ("shop_data", "shop_data", true),
            ("shop_data", "shop_data-1", false),
            ("shop_data-{{.Task.Slot}}", "shop_data-12", true),
            ("shop_data-{{.Task.Slot}}", "shop_data-old", false),
            ("shop_{{.Node.ID}}_data", "shop_abc_data", true),
            ("}}{{", "x", false),
        ] {
            assert_eq!(is_instance(source, name), expected, "{source} {name}");
        }
    }
}
