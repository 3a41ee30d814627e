//! Quality classes in the store. A class is a config whose labels are its settings, so it can be changed.

use crate::error::{self, ValidationError};
use crate::{State, settings};
use gantry_model::qos_class::{LABEL, QosClass, QosClassSpec};
use gantry_model::secret::{Config, DataSpec};
use gantry_model::service::{Service, ServiceSpec};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The config that defines a class.
pub fn config(spec: &QosClassSpec) -> DataSpec {
    settings::config(LABEL, &spec.name, &spec.settings)
}

/// The class that a config defines, if it does.
fn of_config(config: &DataSpec) -> Option<QosClassSpec> {
    settings::of_config(LABEL, config).map(|(name, settings)| QosClassSpec {
        name,
        settings,
        ..QosClassSpec::default()
    })
}

/// The config that defines the class of this name.
pub fn definition<'s>(state: &'s State, name: &str) -> Option<&'s Arc<Config>> {
    settings::definition(state, LABEL, name)
}

fn by_name(state: &State) -> BTreeMap<String, QosClassSpec> {
    let defined = state.configs().iter().filter_map(|config| of_config(&config.spec));
    QosClassSpec::built_in().chain(defined).map(|spec| (spec.name.clone(), spec)).collect()
}

/// All classes, with the services that have them.
pub fn all(state: &State) -> Vec<QosClassSpec> {
    let mut all = by_name(state);
    for service in state.services().sorted() {
        if let Some(spec) = service.spec.labels.get(LABEL).and_then(|name| all.get_mut(name)) {
            spec.services.push(service.spec.name.clone());
        }
    }
    all.into_values().collect()
}

/// The services that name a class, and have other numbers than it has now.
pub fn behind<'s>(state: &'s State, class: &'s QosClass) -> impl Iterator<Item = &'s Arc<Service>> {
    let named = state.services().iter().filter(|service| service.spec.labels.get(LABEL) == Some(&class.name));
    named.filter(move |service| service.spec.task_template.class.as_deref() != Some(class))
}

/// Gives a service's template the numbers of the class that it names, whatever the client has sent there.
pub(crate) fn resolve(state: &State, wanted: &mut ServiceSpec) -> Result<(), ValidationError> {
    let find = |name: &String| {
        let all = by_name(state);
        let unknown = || {
            format!("there is no class {name}, only {}", all.keys().cloned().collect::<Vec<_>>().join(", "))
        };
        all.get(name).ok_or_else(unknown)?.to_qos_class().map(Box::new).map_err(|error| error.to_string())
    };
    wanted.task_template.class = wanted.labels.get(LABEL).map(find).transpose().or_else(error::spec)?;
    Ok(())
}

/// Refuses a config that would define a class with wrong settings.
pub(crate) fn check(config: &DataSpec) -> Result<(), ValidationError> {
    let class = of_config(config).map(|spec| spec.to_qos_class()).transpose();
    class.map(drop).or_else(|cause| error::spec(cause.to_string()))
}

/// Refuses to remove a class that a service has.
pub(crate) fn check_unused(state: &State, config: &Config) -> Result<(), ValidationError> {
    let Some(QosClassSpec { name, .. }) = of_config(&config.spec) else { return Ok(()) };
    match all(state).into_iter().find(|spec| spec.name == name && !spec.services.is_empty()) {
        Some(used) => error::spec(format!(
            "class {name} is in use by the following services: {}",
            used.services.join(", ")
        )),
        None => Ok(()),
    }
}
