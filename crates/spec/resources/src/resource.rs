//! The [`Resource`] trait, which defines the spec and status types of a kind.

use crate::raw::Metadata;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Display;

/// A spec of unparsed key-value settings, such as `{"memory": "4g"}`.
pub type Settings = BTreeMap<String, String>;

/// A kind of resource. The implementing type is its parsed spec.
pub trait Resource: Sized + Send + Sync + 'static {
    /// The name of the kind in the store, the API and the CLI: lower case and singular.
    const KIND: &'static str;
    /// Noun used for this kind in messages.
    const NOUN: &'static str = Self::KIND;
    /// One-line description for `gantry resource ls`.
    const DESCRIPTION: &'static str;
    /// The RBAC kind against which access to these resources is checked.
    const RBAC: gantry_rbac::Kind;
    /// The client-facing spec type, used for the OpenAPI document. This is `Self` unless [`Resource::parse`]
    /// performs a conversion.
    type Spec: JsonSchema;
    /// The status that a controller reports.
    type Status: Default + JsonSchema + Serialize + DeserializeOwned + Send + Sync;

    /// Parses a spec and performs all validation that does not depend on other objects.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid field. An invalid resource name is reported as the field
    /// `name`.
    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError>;

    /// Removes credentials from a spec before the API serves it.
    fn redact(_spec: &mut Value) {}
}

/// The OpenAPI description of a resource kind.
#[derive(Debug, Clone, Copy)]
pub struct KindSchema {
    /// Name of the kind ([`Resource::KIND`]).
    pub name: &'static str,
    /// Description of the kind ([`Resource::DESCRIPTION`]).
    pub description: &'static str,
    /// Whether clients can create and update resources of the kind.
    pub is_writable: bool,
    /// Returns the schema of [`Resource::Spec`].
    pub spec: fn(&mut SchemaGenerator) -> Schema,
    /// Returns the schema of [`Resource::Status`], which is `null` until a controller writes it.
    pub status: fn(&mut SchemaGenerator) -> Schema,
}

impl KindSchema {
    /// Describes the kind `R`.
    pub const fn new<R: Resource>(is_writable: bool) -> Self {
        Self {
            name: R::KIND,
            description: R::DESCRIPTION,
            is_writable,
            spec: SchemaGenerator::subschema_for::<R::Spec>,
            status: SchemaGenerator::subschema_for::<Option<R::Status>>,
        }
    }
}

/// An invalid field of a resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct FieldError {
    /// The path within the spec, such as `Services.web.Mode`.
    pub field: String,
    /// Description of the problem.
    pub reason: String,
}

impl FieldError {
    /// Creates an error for the field at path `field`.
    pub fn new(field: &str, reason: impl Display) -> Self {
        Self { field: field.to_owned(), reason: reason.to_string() }
    }
}

/// Deserializes a spec or status.
///
/// # Errors
///
/// Fails if `value` does not match `T`. The error holds the path of the first mismatch, or `spec` for the top
/// level.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, FieldError> {
    serde_path_to_error::deserialize(value).map_err(|error| {
        let path = if error.path().iter().len() == 0 { "spec".to_owned() } else { error.path().to_string() };
        FieldError::new(&path, error.inner())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_error_names_the_path_of_the_field() {
        let field = |value| from_value::<BTreeMap<String, Vec<u8>>>(&value).unwrap_err().field;
        assert_eq!(field(json!({"ports": [1, "two"]})), "ports[1]");
        assert_eq!(field(json!("text")), "spec");
    }
}
