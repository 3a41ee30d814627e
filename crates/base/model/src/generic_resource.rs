//! Generic resources, such as GPUs, which nodes offer and tasks reserve.

use crate::is_zero;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user-defined resource, either named or counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct GenericResource {
    /// An individually named resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub named_resource_spec: Option<NamedResource>,
    /// A quantity of interchangeable resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discrete_resource_spec: Option<DiscreteResource>,
}

impl GenericResource {
    /// Creates a named resource.
    pub fn named(kind: &str, name: &str) -> Self {
        let named = NamedResource { kind: kind.to_owned(), value: name.to_owned() };
        Self { named_resource_spec: Some(named), discrete_resource_spec: None }
    }

    /// Creates a quantity of interchangeable resources.
    pub fn discrete(kind: &str, count: i64) -> Self {
        let discrete = DiscreteResource { kind: kind.to_owned(), value: count };
        Self { named_resource_spec: None, discrete_resource_spec: Some(discrete) }
    }

    /// Parses `kind=number` or `kind=name`.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, value) =
            text.split_once('=').filter(|(kind, value)| !kind.is_empty() && !value.is_empty())?;
        match value.parse::<i64>() {
            Ok(count) => (count >= 0).then(|| Self::discrete(kind, count)),
            Err(_) => Some(Self::named(kind, value)),
        }
    }

    /// Returns the resource kind.
    pub fn kind(&self) -> &str {
        let discrete = || self.discrete_resource_spec.as_ref().map_or("", |discrete| &discrete.kind);
        self.named_resource_spec.as_ref().map_or_else(discrete, |named| &named.kind)
    }

    /// Returns the name, or `None` for a discrete resource.
    pub fn name(&self) -> Option<&str> {
        self.named_resource_spec.as_ref().map(|named| named.value.as_str())
    }

    /// Returns the quantity, which is 1 for a named resource.
    pub fn count(&self) -> i64 {
        match (&self.named_resource_spec, &self.discrete_resource_spec) {
            (Some(_), _) => 1,
            (None, discrete) => discrete.as_ref().map_or(0, |discrete| discrete.value),
        }
    }

    /// If the resource is a named resource, returns its name. If it is a discrete resource, returns its
    /// quantity.
    pub fn value(&self) -> String {
        self.name().map_or_else(|| self.count().to_string(), str::to_owned)
    }
}

/// A generic resource identified by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NamedResource {
    /// Resource kind, such as `gpu`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Resource name, such as `uuid1`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub value: String,
}

/// A quantity of interchangeable generic resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiscreteResource {
    /// Resource kind, such as `ssd`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Number of units.
    #[serde(skip_serializing_if = "is_zero")]
    pub value: i64,
}
