//! Finds the objects that a grant on an application covers.

use gantry_model::team;
use gantry_planner::State;
use gantry_rbac::{Binding, Kind, Labels};

/// Returns the secrets, configs, networks and writable volumes that the services of these applications use
/// now. An earlier release does not count, so that an administrator can take a binding away.
pub(crate) fn find<'a>(state: &'a State, applications: impl IntoIterator<Item = &'a str>) -> Vec<Binding> {
    let mut all = Vec::new();
    for spec in applications
        .into_iter()
        .flat_map(|name| gantry_planner::application::services(state, name))
        .map(|it| &it.spec)
    {
        let mut add = |kind, name: &String, labels: &Labels| {
            let (name, team) = (name.clone(), team::team_of(labels).to_owned());
            all.push(Binding { kind, name, team, service_labels: spec.labels.clone() });
        };
        for network in spec.effective_networks().iter().filter_map(|it| state.networks().get(&it.target)) {
            add(Kind::Network, &network.network.spec.name, &network.network.spec.labels);
        }
        let Some(container) = &spec.task_template.container_spec else { continue };
        let secrets = container.secrets.iter().filter_map(|it| state.secret(&it.secret_id));
        secrets.for_each(|it| add(Kind::Secret, &it.spec.name, &it.spec.labels));
        let configs = container.configs.iter().filter_map(|it| state.config(&it.config_id));
        configs.for_each(|it| add(Kind::Config, &it.spec.name, &it.spec.labels));
        // The permission to use a volume includes writing to it.
        let volumes =
            container.mounts.iter().filter(|it| (it.is_volume() || it.is_cluster()) && !it.read_only);
        volumes.filter(|it| !it.source.is_empty()).for_each(|it| add(Kind::Volume, &it.source, &spec.labels));
    }
    all
}
