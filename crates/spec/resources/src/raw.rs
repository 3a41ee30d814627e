//! The untyped storage and wire representation of resources.

use gantry_model::id::ResourceId;
use gantry_model::service::Version;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// A resource with its spec and status as raw JSON. The store treats both as opaque, so values are preserved
/// even if this release cannot parse them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RawResource {
    /// The kind, such as `quota`.
    pub kind: String,
    /// Metadata common to all kinds.
    pub metadata: Metadata,
    /// The desired state.
    pub spec: Value,
    /// The observed state; `null` until a controller writes it.
    pub status: Value,
}

impl RawResource {
    /// Creates a resource without labels and status.
    pub fn new(kind: &str, name: &str, spec: &impl Serialize) -> Self {
        let metadata = Metadata { name: name.to_owned(), ..Metadata::default() };
        Self { kind: kind.to_owned(), metadata, spec: to_value(spec), status: Value::Null }
    }

    /// Gives a new resource its ID.
    #[must_use]
    pub fn with_id(mut self, id: ResourceId) -> Self {
        self.metadata.id = id;
        self
    }

    /// Returns a copy with the given spec.
    #[must_use]
    pub fn with_spec(&self, spec: &impl Serialize) -> Self {
        Self { spec: to_value(spec), ..self.clone() }
    }

    /// Returns a copy with the given status.
    #[must_use]
    pub fn with_status(&self, status: &impl Serialize) -> Self {
        Self {
            kind: self.kind.clone(),
            metadata: self.metadata.clone(),
            spec: self.spec.clone(),
            status: to_value(status),
        }
    }

    /// Returns the resource's kind and name.
    pub fn key(&self) -> ResourceKey {
        ResourceKey::new(&self.kind, &self.metadata.name)
    }
}

fn to_value(value: &impl Serialize) -> Value {
    serde_json::to_value(value)
        .expect("serializing a spec or status cannot fail because all of its map keys are strings")
}

/// The fields that all resources have. Clients set the name and the labels.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Metadata {
    /// Unique ID, which distinguishes the resource from earlier ones with the same name.
    #[serde(rename = "ID")]
    pub id: ResourceId,
    /// Resource name, unique within the kind.
    pub name: String,
    /// Labels, which RBAC grants can select.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The store index at which the resource was last written. If an update request includes a version that
    /// differs from the stored version, the update fails.
    pub version: Version,
    /// Creation time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Time>,
    /// Time of the last write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Time>,
    /// Time at which deletion was requested. The resource is removed once it has no finalizers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<Time>,
    /// The resource that owns this resource. Deleting the owner also deletes this resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<ResourceKey>,
    /// The controllers that must finish their cleanup before the resource can be removed. When a controller
    /// has finished, it removes its own entry from this list.
    #[serde(skip_serializing_if = "Finalizers::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub finalizers: Finalizers,
}

/// The names of the cleanups that hold a resource. [`Metadata::set_finalizer`] changes them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finalizers(Vec<String>);

impl Finalizers {
    /// Returns whether nothing holds the resource.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Metadata {
    /// Adds or removes a controller's finalizer, and returns whether that changed anything.
    ///
    /// A controller stores its finalizer before it does anything that needs a cleanup, and removes it when
    /// nothing is left. As in Kubernetes, none is added once the deletion has been requested, because the
    /// resource may be removed at any moment.
    pub fn set_finalizer(&mut self, name: &str, is_needed: bool) -> bool {
        let names = &mut self.finalizers.0;
        match (names.iter().position(|it| it == name), is_needed) {
            (None, true) if self.deleted_at.is_none() => names.push(name.to_owned()),
            (Some(index), false) => drop(names.remove(index)),
            _ => return false,
        }
        true
    }

    /// Returns whether the deletion has been requested, and no finalizer holds the resource any more.
    pub fn is_finalized(&self) -> bool {
        self.deleted_at.is_some() && self.finalizers.is_empty()
    }
}

/// The kind and name of a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ResourceKey {
    /// Resource kind, such as `quota`.
    pub kind: String,
    /// Resource name, unique within the kind.
    pub name: String,
}

impl ResourceKey {
    /// Creates the key for resource `name` of `kind`.
    pub fn new(kind: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// An element of `GET /gantry/resources`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct KindInfo {
    /// Name of the kind.
    pub kind: String,
    /// One-line description of the kind.
    pub description: String,
}

/// A line of `GET /gantry/resources/{kind}?watch=1`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "Type", content = "Resource", rename_all = "lowercase")]
pub enum WatchEvent {
    /// A resource's current contents. Sent for each existing resource when the watch begins, and then
    /// whenever a resource is created or changed.
    Put(RawResource),
    /// The resource was removed. This is its last known state.
    Delete(RawResource),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_resource_loses_finalizers_one_by_one_and_gains_none() {
        let mut metadata = Metadata::default();
        assert!(metadata.set_finalizer("a", true) && metadata.set_finalizer("b", true));
        metadata.deleted_at = Some(jiff::Timestamp::UNIX_EPOCH.into());
        assert!(!metadata.set_finalizer("a", true) && !metadata.set_finalizer("c", true));
        assert!(metadata.set_finalizer("a", false) && !metadata.is_finalized());
        assert!(metadata.set_finalizer("b", false) && metadata.is_finalized());
    }
}
