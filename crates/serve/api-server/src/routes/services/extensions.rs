//! Settings that only Gantry has, and clients that don't know them: they read a specification, change something else in it, and
//! send it back without them. A database would be published on all addresses because somebody has scaled it.

use gantry_model::service::{ContainerSpec, PortConfig, Service, ServiceMode, ServiceSpec};

/// Shows the number of tasks that the service keeps now in place of the user's. Such a client waits until there are as many as it
/// reads there.
pub fn show_scale(service: &mut Service) {
    if let (Some(kept), ServiceMode::Replicated { replicas }) = (service.replicas(), &mut service.spec.mode) {
        *replicas = kept;
    }
}

/// Gives a specification from such a client the settings that the service has now.
pub fn complete(spec: &mut ServiceSpec, service: &Service) {
    let now = &service.spec;
    if let (Some(kept), ServiceMode::Replicated { replicas: old }, ServiceMode::Replicated { replicas }) =
        (service.replicas(), now.mode, &mut spec.mode)
        && *replicas == kept
    {
        *replicas = old;
    }
    if let (Some(new), Some(old)) =
        (&mut spec.task_template.container_spec, &now.task_template.container_spec)
    {
        complete_container(new, old);
    }
    for network in spec.task_template.networks.iter_mut().filter(|network| network.addresses.is_empty()) {
        if let Some(old) = now.task_template.networks.iter().find(|old| old.target == network.target) {
            network.addresses.clone_from(&old.addresses);
        }
    }
    let old = now.ports();
    for port in spec.endpoint_spec.iter_mut().flat_map(|endpoint| &mut endpoint.ports) {
        if let Some(old) = old.iter().find(|old| is_same(port, old)) {
            port.host_ip = port.host_ip.or(old.host_ip);
        }
    }
}

fn complete_container(new: &mut ContainerSpec, old: &ContainerSpec) {
    fn keep<T: Clone>(new: &mut Option<T>, old: Option<&T>) {
        if new.is_none() {
            *new = old.cloned();
        }
    }
    keep(&mut new.pull_policy, old.pull_policy.as_ref());
    keep(&mut new.host, old.host.as_ref());
    keep(&mut new.hooks, old.hooks.as_ref());
    if new.container_name.is_empty() {
        new.container_name.clone_from(&old.container_name);
    }
    // These are about the image, and the client may have named another one.
    if new.image == old.image && new.image_id.is_empty() {
        new.image_id.clone_from(&old.image_id);
        new.ready_ports.clone_from(&old.ready_ports);
    }
}

fn is_same(a: &PortConfig, b: &PortConfig) -> bool {
    let port = |port: &PortConfig| (port.protocol, port.target_port, port.published_port, port.publish_mode);
    port(a) == port(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::service::{EndpointSpec, Hooks, PullPolicy, Scale, TaskSpec};

    fn service(container: ContainerSpec, port: PortConfig) -> ServiceSpec {
        ServiceSpec {
            task_template: TaskSpec { container_spec: Some(container), ..TaskSpec::default() },
            endpoint_spec: Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() }),
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn what_a_client_does_not_know_stays_as_it_is() {
        let port = PortConfig { target_port: 5432, published_port: 5432, ..PortConfig::default() };
        let known = ContainerSpec { image: "postgres:16".to_owned(), ..ContainerSpec::default() };
        let own = ContainerSpec {
            image_id: "sha256:1".to_owned(),
            container_name: "shop-db-{{.Task.Slot}}".to_owned(),
            pull_policy: Some(PullPolicy::Never),
            ready_ports: vec![5432],
            hooks: Some(Hooks::default()),
            ..known.clone()
        };
        let spec = service(own, PortConfig { host_ip: "127.0.0.1".parse().ok(), ..port.clone() });
        let now = Service { spec, ..Service::default() };
        let mut scaled = service(known.clone(), port.clone());
        complete(&mut scaled, &now);
        assert_eq!(scaled, now.spec);
        let other = ContainerSpec { image: "postgres:17".to_owned(), ..known };
        let mut updated = service(other, port);
        complete(&mut updated, &now);
        let container = updated.task_template.container_spec.expect("a container");
        assert_eq!((container.image_id.as_str(), container.pull_policy), ("", Some(PullPolicy::Never)));
    }

    #[test]
    fn the_scalers_number_is_shown_and_never_becomes_the_users() {
        let spec = ServiceSpec { mode: ServiceMode::Replicated { replicas: 1 }, ..ServiceSpec::default() };
        let now =
            Service { spec, scale: Some(Scale { replicas: 3, ..Scale::default() }), ..Service::default() };
        let mut shown = now.clone();
        show_scale(&mut shown);
        assert_eq!(shown.spec.mode, ServiceMode::Replicated { replicas: 3 });
        complete(&mut shown.spec, &now);
        assert_eq!(shown.spec, now.spec);
    }
}
