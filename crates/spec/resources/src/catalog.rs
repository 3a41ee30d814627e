//! Catalogs of application templates (docs/guides/catalog.md).

use crate::{FieldError, Metadata, Resource, from_value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The maximum size of all templates of a catalog, in bytes. It equals the limit for a config.
pub const MAX_SIZE: usize = 1000 << 10;

/// A copy of the templates in a Git repository or an OCI artifact. It changes only when a client writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Catalog {
    /// Where the templates came from, without credentials.
    pub source: String,
    /// The Compose file of each template, by name.
    pub templates: BTreeMap<String, String>,
}

impl Resource for Catalog {
    const KIND: &'static str = "catalog";
    const DESCRIPTION: &'static str = "Catalogs of application templates";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Self;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        gantry_model::team::check_name(&metadata.name).map_err(|error| FieldError::new("name", error))?;
        let catalog: Self = from_value(spec)?;
        for name in catalog.templates.keys() {
            gantry_model::team::check_name(name).map_err(|error| FieldError::new("Templates", error))?;
        }
        if catalog.templates.values().map(String::len).sum::<usize>() > MAX_SIZE {
            return Err(FieldError::new("Templates", format!("must not exceed {MAX_SIZE} bytes in total")));
        }
        Ok(catalog)
    }
}
