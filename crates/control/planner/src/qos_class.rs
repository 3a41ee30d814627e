//! QoS classes and their assignment to services.

use crate::State;
use crate::error::{self, ValidationError};
use gantry_model::qos_class::{LABEL, QosClass, QosClassSpec};
use gantry_model::service::{Service, ServiceSpec};
use gantry_resources::{FieldError, Metadata, Resource, from_value};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A user-defined QoS class, or an override of a built-in one.
#[derive(Debug)]
pub struct Class {
    /// The settings as submitted.
    pub written: QosClassSpec,
    /// The parsed settings.
    pub values: QosClass,
}

impl Resource for Class {
    const KIND: &'static str = "qos-class";
    const NOUN: &'static str = "class";
    const DESCRIPTION: &'static str = "Named sets of CPU, disk and network shares and limits for services";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = gantry_resources::Settings;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let written = QosClassSpec {
            name: metadata.name.clone(),
            settings: from_value(spec)?,
            ..QosClassSpec::default()
        };
        let values = written.to_qos_class().map_err(|error| FieldError::new(&error.key, error.reason))?;
        Ok(Self { written, values })
    }
}

fn by_name(state: &State) -> BTreeMap<String, QosClassSpec> {
    let defined = state.resources().all::<Class>().map(|class| class.spec.written.clone());
    QosClassSpec::built_in().chain(defined).map(|spec| (spec.name.clone(), spec)).collect()
}

/// Returns all QoS classes, each with the services that use it.
pub fn all(state: &State) -> Vec<QosClassSpec> {
    let mut all = by_name(state);
    for service in state.services().sorted() {
        if let Some(spec) = service.spec.labels.get(LABEL).and_then(|name| all.get_mut(name)) {
            spec.services.push(service.spec.name.clone());
        }
    }
    all.into_values().collect()
}

/// Returns the services whose copy of `class` is outdated.
pub fn behind<'s>(state: &'s State, class: &'s QosClass) -> impl Iterator<Item = &'s Arc<Service>> {
    let named = state.services().iter().filter(|service| service.spec.labels.get(LABEL) == Some(&class.name));
    named.filter(move |service| service.spec.task_template.class.as_deref() != Some(class))
}

/// Copies the selected QoS class into a service's template, overwriting any client-supplied value.
pub(crate) fn resolve(state: &State, wanted: &mut ServiceSpec) -> Result<(), ValidationError> {
    let find = |name: &String| {
        let all = by_name(state);
        let Some(class) = all.get(name) else {
            let known = all.keys().cloned().collect::<Vec<_>>().join(", ");
            return error::spec(format!("unknown QoS class {name}: expected one of {known}"));
        };
        class.to_qos_class().map(Box::new).or_else(error::spec)
    };
    wanted.task_template.class = wanted.labels.get(LABEL).map(find).transpose()?;
    Ok(())
}
