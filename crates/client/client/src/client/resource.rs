//! Typed resources.

use super::decode::from_value;
use super::watch::MAX_OUTAGE;
use super::{Client, Watch};
use crate::error::{Error, Result};
use gantry_endpoints::resources::InspectResource;
use gantry_resources::{Metadata, RawResource, Resource};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// A resource without the fields that this client does not know.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", bound = "R: DeserializeOwned")]
pub struct Stored<R: Resource> {
    /// The name, labels and version.
    pub metadata: Metadata,
    /// The desired state.
    pub spec: R,
    /// The observed state, or its default until a controller has written one.
    #[serde(default)]
    pub status: R::Status,
}

impl<R: Resource + DeserializeOwned> TryFrom<&RawResource> for Stored<R> {
    type Error = Error;

    fn try_from(raw: &RawResource) -> Result<Self> {
        from_value(&serde_json::json!(raw), &format!("read {} {}", R::NOUN, raw.metadata.name))
    }
}

impl Client {
    /// Returns a resource.
    pub async fn resource<R: Resource + DeserializeOwned>(&self, name: &str) -> Result<Stored<R>> {
        self.parse(InspectResource { kind: R::KIND.into(), name: name.into() }.into()).await
    }

    /// Watches a resource.
    pub fn watch_resource<R: Resource + DeserializeOwned>(&self, name: &str) -> Watch<'_, Stored<R>> {
        Watch::new(self, InspectResource { kind: R::KIND.into(), name: name.into() }.into(), MAX_OUTAGE)
    }
}
