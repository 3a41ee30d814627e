//! QoS classes and their assignment to services.

use crate::State;
use crate::error::{self, ValidationError};
use gantry_model::container::{DriverConfig, Mount};
use gantry_model::qos_class::{LABEL, QosClass, QosClassSpec};
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task_volume::FILESYSTEM_OPTION;
use gantry_resources::{FieldError, Metadata, Resource, from_value};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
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
    type Spec = gantry_model::qos_class::QosSettings;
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
        let of_volumes = service.spec.task_template.volume_classes.values().map(|class| &class.name);
        for name in of_volumes.chain(service.spec.labels.get(LABEL)).collect::<BTreeSet<_>>() {
            if let Some(spec) = all.get_mut(name) {
                spec.services.push(service.spec.name.clone());
            }
        }
    }
    all.into_values().collect()
}

/// Returns the services whose copy of `class` is outdated.
pub fn behind<'s>(state: &'s State, class: &'s QosClass) -> impl Iterator<Item = &'s Arc<Service>> {
    state.services().iter().filter(move |service| {
        let template = &service.spec.task_template;
        service.spec.labels.get(LABEL) == Some(&class.name) && template.class.as_deref() != Some(class)
            || template.volume_classes.values().any(|own| own.name == class.name && own != class)
    })
}

/// Copies the selected QoS classes into a service's template, overwriting any client-supplied value.
pub(crate) fn resolve(state: &State, wanted: &mut ServiceSpec) -> Result<(), ValidationError> {
    let find = |name: &String| {
        let all = by_name(state);
        let Some(class) = all.get(name) else {
            let known = all.keys().cloned().collect::<Vec<_>>().join(", ");
            return error::spec(format!("unknown QoS class {name}: expected one of {known}"));
        };
        class.to_qos_class().or_else(error::spec)
    };
    wanted.task_template.class = wanted.labels.get(LABEL).map(find).transpose()?.map(Box::new);
    let mut of_volumes = BTreeMap::new();
    for mount in wanted.task_template.mounts() {
        let Some(class) = mount.class_name().map(find).transpose()? else { continue };
        check_volume(mount, &class)?;
        of_volumes.insert(mount.target.clone(), class);
    }
    wanted.task_template.volume_classes = of_volumes;
    Ok(())
}

/// Rejects a class that would not limit a volume. If the mount has no driver options, the volume may exist
/// already, and only its node can tell its kind.
fn check_volume(mount: &Mount, class: &QosClass) -> Result<(), ValidationError> {
    let driver = mount.volume_options.as_ref().and_then(|volume| volume.driver_config.as_ref());
    let is_other_kind = |driver: &DriverConfig| {
        !matches!(driver.name.as_str(), "" | "local")
            || !driver.options.is_empty() && !driver.options.contains_key(FILESYSTEM_OPTION)
    };
    let reason = if driver.is_some_and(is_other_kind) {
        "only a volume with the option filesystem=btrfs has its own device to limit"
    } else if class.disk_rate == 0 && class.disk_iops == 0 {
        "the class sets neither disk-rate nor disk-iops, which are the settings that apply to a volume"
    } else {
        return Ok(());
    };
    error::spec(format!("cannot apply QoS class {} to the volume at {}: {reason}", class.name, mount.target))
}
