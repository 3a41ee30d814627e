//! Compares a stored service spec with the one that a deployment wants.

use super::LABEL_HASH;
use gantry_model::service::{ContainerSpec, ServiceSpec};
use std::collections::BTreeMap;

/// Whether the service must be created anew, because its mode differs.
pub fn is_other_mode(stored: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    std::mem::discriminant(&stored.mode) != std::mem::discriminant(&wanted.mode)
}

/// Whether a service needs no write. The hash covers the Compose files. The mode and the container are also compared,
/// because `docker service update` changes them without changing the hash.
pub fn is_unchanged(stored: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    stored.labels.get(LABEL_HASH) == wanted.labels.get(LABEL_HASH)
        && (stored.mode, stored.is_stopped()) == (wanted.mode, wanted.is_stopped())
        && container(&without_added_labels(stored, wanted)) == container(wanted)
}

/// Returns a stored spec without the labels that admission has added for RBAC.
pub fn without_added_labels(stored: &ServiceSpec, wanted: &ServiceSpec) -> ServiceSpec {
    const LABEL_SAME: &str = "gantry.same";
    type Labels = BTreeMap<String, String>;
    let strip = |labels: &mut Labels, asked: &Labels, also: &Labels| {
        let named = labels.get(LABEL_SAME).cloned().unwrap_or_default();
        let is_added = |key: &String, value: &String| {
            key.starts_with(LABEL_SAME)
                || named.split(',').any(|one| one == key)
                || also.get(key) == Some(value)
        };
        labels.retain(|key, value| asked.contains_key(key) || !is_added(key, value));
    };
    let mut spec = stored.clone();
    let (Some(container), Some(asked)) =
        (&mut spec.task_template.container_spec, &wanted.task_template.container_spec)
    else {
        return spec;
    };
    strip(&mut spec.labels, &wanted.labels, &container.labels);
    strip(&mut container.labels, &asked.labels, &stored.labels);
    for (mount, asked) in container.mounts.iter_mut().zip(&asked.mounts) {
        let Some(options) = &mut mount.volume_options else { continue };
        strip(&mut options.labels, &asked.volume_options.clone().unwrap_or_default().labels, &stored.labels);
        mount
            .volume_options
            .take_if(|options| asked.volume_options.is_none() && *options == Default::default());
    }
    spec
}

/// Returns the container spec without the fields that the managers fill in.
fn container(spec: &ServiceSpec) -> ContainerSpec {
    let mut container = spec.task_template.container_spec.clone().unwrap_or_default();
    container.pull_auth = None;
    container.secrets.iter_mut().for_each(|secret| secret.secret_id = Default::default());
    container.configs.iter_mut().for_each(|config| config.config_id = Default::default());
    container
}
