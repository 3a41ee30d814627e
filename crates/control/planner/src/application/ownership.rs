//! Ownership labels: those that RBAC grants select. Admission adds them to what a team deploys, so they are usually not
//! in the Compose files.

use crate::state::State;
use gantry_model::container::Mount;
use gantry_model::service::ServiceSpec;
use gantry_model::team::OWNER_LABEL;
use gantry_rbac::Labels;
use std::collections::BTreeSet;

/// Returns those of `labels` that a grant selects, by key and value.
pub fn selected(state: &State, labels: &Labels) -> Labels {
    let grants = state.rbac().iter().flat_map(|entry| entry.record.grants());
    let pairs =
        grants.flat_map(|grant| &grant.labels).filter(|(key, value)| labels.get(*key) == Some(*value));
    pairs.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Whether an object with these labels belongs to `owner`, a result of [`selected`]. One matching label is not enough,
/// because a team can give its service any label that its own grants do not restrict.
pub fn owns(owner: &Labels, labels: &Labels) -> bool {
    owner.iter().all(|(key, value)| labels.get(key) == Some(value))
}

/// Returns the labels that all services have, except those that only configure a service.
pub fn common_labels<'l>(services: impl IntoIterator<Item = &'l Labels>) -> Labels {
    let mut services = services.into_iter();
    let mut labels = services.next().cloned().unwrap_or_default();
    labels.retain(|key, _| !is_setting(key));
    services.for_each(|other| labels.retain(|key, value| other.get(key) == Some(&*value)));
    labels
}

fn is_setting(key: &str) -> bool {
    key != OWNER_LABEL
        && ["com.docker.compose.", "gantry.", "traefik."].iter().any(|prefix| key.starts_with(prefix))
}

/// Returns the ownership labels among `labels`. `grant_keys` are the keys of all labels that grants select.
pub fn of(labels: &Labels, grant_keys: &BTreeSet<String>) -> Labels {
    let mut labels = labels.clone();
    labels.retain(|key, _| grant_keys.contains(key) && !is_setting(key));
    labels
}

/// Adds the labels of `owner` that a spec does not set, and returns those.
///
/// A container or volume that `old` already has gets only the labels that it had, because others would replace the
/// tasks of an unchanged service.
pub fn inherit(spec: &mut ServiceSpec, old: Option<&ServiceSpec>, owner: &Labels) -> Labels {
    let mut added = owner.clone();
    added.retain(|key, _| !spec.labels.contains_key(key));
    spec.labels.extend(added.clone());
    let mut kept = owner.clone();
    kept.retain(|key, value| spec.labels.get(key) == Some(&*value));
    let inherited = |old: Option<&Labels>| match old {
        Some(old) => kept.clone().into_iter().filter(|(key, value)| old.get(key) == Some(value)).collect(),
        None => added.clone(),
    };

    let old = old.and_then(|old| old.task_template.container_spec.as_ref());
    let Some(container) = &mut spec.task_template.container_spec else { return added };
    for (key, value) in inherited(old.map(|old| &old.labels)) {
        container.labels.entry(key).or_insert(value);
    }
    let labels_of =
        |mount: &Mount| mount.volume_options.as_ref().map(|it| it.labels.clone()).unwrap_or_default();
    for mount in container.mounts.iter_mut().filter(|mount| mount.r#type == "volume") {
        let mut old_mounts = old.iter().flat_map(|old| &old.mounts);
        let before =
            old_mounts.find(|old| old.source == mount.source && old.target == mount.target).map(labels_of);
        for (key, value) in inherited(before.as_ref()) {
            mount.volume_options.get_or_insert_default().labels.entry(key).or_insert(value);
        }
    }
    added
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(service: &Value, container: &Value, volumes: &[(&str, &Value)]) -> ServiceSpec {
        let mount = |(name, labels): &(&str, &Value)| json!({"Type": "volume", "Source": name, "Target": format!("/{name}"), "VolumeOptions": {"Labels": labels}});
        let container = json!({"Labels": container, "Mounts": volumes.iter().map(mount).collect::<Vec<_>>()});
        serde_json::from_value(json!({"Labels": service, "TaskTemplate": {"ContainerSpec": container}}))
            .unwrap()
    }

    #[test]
    fn a_spec_keeps_the_owner_unless_it_names_another() {
        let (none, a, b) = (json!({}), json!({"team": "a"}), json!({"team": "b"}));
        let labels = json!({"team": "a", "tier": "web", "traefik.enable": "true"});
        let old = spec(&labels, &a, &[("own", &a), ("shared", &none)]);
        let owner = of(&old.labels, &["team".to_owned(), "traefik.enable".to_owned()].into());

        let mut changed = spec(&none, &none, &[("own", &none), ("shared", &none), ("new", &none)]);
        assert_eq!(json!(inherit(&mut changed, Some(&old), &owner)), a);
        assert_eq!(changed, spec(&a, &a, &[("own", &a), ("shared", &none), ("new", &a)]));

        let mut transferred = spec(&b, &none, &[("own", &none)]);
        assert!(inherit(&mut transferred, Some(&old), &owner).is_empty());
        assert_eq!(transferred, spec(&b, &none, &[("own", &none)]));
    }
}
