//! Catalogs of application templates (docs/guides/catalog.md).

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::team::check_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The maximum size of one template, in bytes. It equals the limit for a config.
pub const MAX_SIZE: usize = 1000 << 10;

/// A source of templates, which owns the copies of them. They change only when a client writes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Catalog {
    /// Where the templates came from, without credentials.
    pub source: String,
}

impl Resource for Catalog {
    const KIND: &'static str = "catalog";
    const DESCRIPTION: &'static str = "Catalogs of application templates";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Self;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        check_name(&metadata.name).map_err(|error| FieldError::new("name", error))?;
        from_value(spec)
    }
}

/// One template of a catalog. Its name is `CATALOG/TEMPLATE`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct CatalogTemplate {
    /// One line about the application.
    pub description: String,
    /// Words to search by.
    pub tags: Vec<String>,
    /// An HTTP or HTTPS URL, or empty.
    pub website: String,
    /// The Compose file.
    pub compose: String,
    /// The `template.toml` of a template in Dokploy's format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dokploy: Option<String>,
}

/// Returns whether a link is safe to show. Other schemes could run a script.
pub fn is_website(url: &str) -> bool {
    url.starts_with("https://") || url.starts_with("http://")
}

impl CatalogTemplate {
    /// Checks the size, and the texts that are shown in terminals and browsers.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid field.
    pub fn check(&self) -> Result<(), FieldError> {
        let shown = || self.tags.iter().chain([&self.description, &self.website]);
        if shown().any(|text| text.contains(char::is_control)) {
            return Err(FieldError::new("spec", "the description, tags and website must be single lines"));
        }
        if !self.website.is_empty() && !is_website(&self.website) {
            return Err(FieldError::new("Website", "must start with https:// or http://"));
        }
        let texts = shown().chain(&self.dokploy).chain([&self.compose]);
        match texts.map(|text| text.len() + 1).sum::<usize>() {
            ..=MAX_SIZE => Ok(()),
            _ => Err(FieldError::new("spec", format!("must not exceed {MAX_SIZE} bytes"))),
        }
    }
}

impl Resource for CatalogTemplate {
    const KIND: &'static str = "catalog-template";
    const NOUN: &'static str = "template";
    const DESCRIPTION: &'static str = "The templates of catalogs";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Self;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let names = metadata.name.split_once('/');
        let (catalog, name) = names.ok_or_else(|| FieldError::new("name", "expected CATALOG/TEMPLATE"))?;
        check_name(catalog).and(check_name(name)).map_err(|error| FieldError::new("name", error))?;
        let template: Self = from_value(spec)?;
        template.check().map(|()| template)
    }
}
