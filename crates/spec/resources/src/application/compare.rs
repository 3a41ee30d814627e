//! Comparison of stored service specs with a deployment's desired specs.

use super::{LABEL_NEEDS, LABEL_SCALE};
use gantry_model::job::{JobSpec, ResidentTrigger};
use gantry_model::service::{ServiceSpec, TaskResources, TaskSpec};
use std::collections::{BTreeMap, BTreeSet};

/// Returns whether the two specs use different service modes, such as replicated and global. Changing the
/// mode requires recreating the service.
pub fn is_other_mode(stored: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    std::mem::discriminant(&stored.mode) != std::mem::discriminant(&wanted.mode)
}

/// Returns whether the stored spec already matches `wanted`.
///
/// Comparing only the spec hash label would miss changes made with `docker service update`, which leaves that
/// label unchanged. This function therefore compares the entire spec.
///
/// A stored spec refers to networks by ID, but `wanted` may refer to them by name. `network_id` converts a
/// name or an ID to the network's ID.
pub fn is_unchanged(stored: &ServiceSpec, wanted: &ServiceSpec, network_id: impl Fn(&str) -> String) -> bool {
    if network_aliases(stored, &network_id) != network_aliases(wanted, &network_id) {
        return false;
    }
    let (stored, mut wanted) = (normalized(stored.clone()), normalized(wanted.clone()));
    let ports = wanted.endpoint_spec.iter_mut().flat_map(|endpoint| &mut endpoint.ports);
    for (port, chosen) in ports.zip(stored.ports()) {
        // A service keeps the port that it was assigned from a range.
        if port.last_port.is_some_and(|last| (port.published_port..=last).contains(&chosen.published_port)) {
            (port.published_port, port.last_port) = (chosen.published_port, None);
        }
    }
    stored == wanted
}

/// Returns the set of aliases for each network ID. Order and duplicates are ignored, because spec validation
/// merges duplicates and Docker's client sorts networks and aliases.
fn network_aliases(
    spec: &ServiceSpec,
    network_id: impl Fn(&str) -> String,
) -> BTreeMap<String, BTreeSet<&String>> {
    let mut aliases = BTreeMap::<_, BTreeSet<_>>::new();
    for network in spec.effective_networks() {
        aliases.entry(network_id(&network.target)).or_default().extend(&network.aliases);
    }
    aliases
}

/// Clears the fields that managers fill in and canonicalizes equivalent values.
fn normalized(mut spec: ServiceSpec) -> ServiceSpec {
    // These labels are not service settings. For example, the same files may be deployed from another
    // directory.
    spec.labels.retain(|key, _| {
        !key.starts_with("com.docker.compose.project.") && key != LABEL_NEEDS && key != LABEL_SCALE
    });
    spec.networks = None;
    spec.endpoint_spec.get_or_insert_default().mode.get_or_insert_default();
    for config in spec.update_config.iter_mut().chain(&mut spec.rollback_config) {
        // The Docker CLI round-trips this value through a 32-bit float.
        config.max_failure_ratio = f64::from(config.max_failure_ratio as f32);
    }
    let job = JobSpec::from_service(&spec).ok().flatten();
    let template = &mut spec.task_template;
    template.copy_derived_fields(&TaskSpec::default());
    template.networks.clear();
    (template.force_update, template.runtime) = (0, None);
    for amounts in [&mut template.resources.limits, &mut template.resources.reservations] {
        amounts.take_if(|amounts| *amounts == TaskResources::default());
    }
    let container = template.container_spec.get_or_insert_default();
    container.pull_auth = None;
    container.open_stdin |= job.is_some_and(|job| job.resident == Some(ResidentTrigger::Stdin));
    container.secrets.iter_mut().for_each(|secret| secret.secret_id = Default::default());
    container.configs.iter_mut().for_each(|config| config.config_id = Default::default());
    spec
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(value: Value) -> ServiceSpec {
        serde_json::from_value(value).unwrap()
    }

    fn is_unchanged(stored: &ServiceSpec, wanted: &ServiceSpec) -> bool {
        let ids = BTreeMap::from([("name", "id"), ("front", "id1"), ("back", "id2")]);
        super::is_unchanged(stored, wanted, |target| (*ids.get(target).unwrap_or(&target)).to_owned())
    }

    #[test]
    fn what_managers_and_clients_fill_in_is_no_change() {
        let wanted = spec(json!({
            "Labels": {"com.docker.compose.project.working_dir": "/new"},
            "UpdateConfig": {"MaxFailureRatio": f64::from(0.1_f32)},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8100, "GantryLastPort": 8103}]},
            "TaskTemplate": {"ContainerSpec": {"Image": "web"}, "Networks": [{"Target": "name"}]},
        }));
        let stored = |port: u16| {
            spec(json!({
                "Labels": {"com.docker.compose.project.working_dir": "/old", "gantry.scale": "1"},
                "UpdateConfig": {"MaxFailureRatio": 0.1},
                "EndpointSpec": {"Mode": "vip", "Ports": [{"TargetPort": 80, "PublishedPort": port}]},
                "TaskTemplate": {
                    "ContainerSpec": {"Image": "web"},
                    "Networks": [{"Target": "id"}],
                    "Resources": {"Limits": {}},
                    "ForceUpdate": 3,
                    "GantrySingleton": true,
                },
            }))
        };
        assert!(is_unchanged(&stored(8103), &wanted));
        assert!(!is_unchanged(&stored(8104), &wanted));
    }

    #[test]
    fn removing_a_network_or_an_alias_is_a_change_and_merging_or_sorting_is_not() {
        let with = |networks: &[(&str, &[&str])]| {
            let networks =
                networks.iter().map(|(target, aliases)| json!({"Target": target, "Aliases": aliases}));
            spec(json!({"TaskTemplate": {"Networks": networks.collect::<Vec<_>>()}}))
        };
        let wanted = with(&[("back", &["web"]), ("front", &["web"]), ("back", &["api"])]);
        assert!(is_unchanged(&with(&[("id1", &["web"]), ("id2", &["api", "web"])]), &wanted));
        assert!(!is_unchanged(&with(&[("id1", &["web"]), ("id2", &["web"])]), &wanted));
        assert!(!is_unchanged(&with(&[("id2", &["api", "web"])]), &wanted));
        assert!(!is_unchanged(&with(&[]), &wanted));
        assert!(!is_unchanged(&with(&[("id2", &["web"]), ("id1", &["api", "web"])]), &wanted));
        assert!(is_unchanged(&with(&[("id", &[])]), &with(&[("name", &[]), ("id", &[])])));
    }
}
