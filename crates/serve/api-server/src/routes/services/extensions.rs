//! Preserves Gantry-only service settings when a Docker client updates a service.
//!
//! A Docker client reads the spec, modifies it and sends it back without the fields that the client does not
//! know. For example, scaling a database could drop the host address of its published port, which would
//! expose the port on all addresses.

use gantry_http_server::ApiError;
use gantry_model::job::is_transient;
use gantry_model::reference::Reference;
use gantry_model::service::{ContainerSpec, PortConfig, Service, ServiceMode, ServiceSpec};
use gantry_resources::application::LABEL_HASH;

/// Replaces the configured replica count with the number of replicas that the cluster currently aims to run.
/// Docker clients wait until the number of running tasks matches the reported count.
pub fn show_scale(service: &mut Service) {
    if let (Some(kept), ServiceMode::Replicated { replicas }) = (service.replicas(), &mut service.spec.mode) {
        *replicas = kept;
    }
}

/// Copies the service's Gantry-only settings into a spec that a Docker client sent. Returns any warnings.
///
/// # Errors
///
/// Fails if the request scales a scheduled job to 0 replicas. Docker clients always see 0 replicas for a job,
/// so the daemon cannot tell this request from a request that changes nothing.
pub fn complete(spec: &mut ServiceSpec, service: &Service) -> Result<Vec<String>, ApiError> {
    let (now, requested_mode, mut warnings) = (&service.spec, spec.mode, Vec::new());
    if let (Some(kept), ServiceMode::Replicated { replicas: old }, ServiceMode::Replicated { replicas }) =
        (service.replicas(), now.mode, &mut spec.mode)
        && *replicas == kept
    {
        *replicas = old;
    }
    if let (Some(new), Some(old)) =
        (&mut spec.task_template.container_spec, &now.task_template.container_spec)
    {
        // `docker stack deploy` builds the whole spec from its file instead of reading the service, so it
        // sends no Compose hash.
        if now.labels.contains_key(LABEL_HASH) && !spec.labels.contains_key(LABEL_HASH) {
            let has_lost =
                (old.host.is_some() && new.host.is_none()) || (old.hooks.is_some() && new.hooks.is_none());
            let name = &now.name;
            warnings.extend(has_lost.then(|| format!("service {name} will lose the settings that only `gantry up` supports, such as privileged, devices and hooks")));
        } else {
            complete_container(new, old);
        }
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
    if is_transient(now) && requested_mode != spec.mode && is_same_request(spec, now) {
        return Err(ApiError::bad_request(format!(
            "cannot scale job {0} to 0 from a Docker client. Docker clients always see jobs as having 0 \
             replicas, so the daemon cannot distinguish this request from an update that changes nothing. \
             Stop the job with `gantry job pause {0}` or `gantry service scale {0}=0`",
            now.name
        )));
    }
    Ok(warnings)
}

/// If an update forces a restart of a service that is pinned to an image ID, pins it to the image that
/// `resolve` now finds under the same name. Returns a warning if that is another image.
///
/// With Docker, such an update runs the tag's current image. A Docker client cannot ask for that in any other
/// way, because `--image` with the same name leaves the spec unchanged.
pub fn follow_tag(
    spec: &mut ServiceSpec,
    service: &Service,
    resolve: impl FnOnce(&str) -> Option<String>,
) -> Option<String> {
    let (new, old) = (&mut spec.task_template, &service.spec.task_template);
    let (is_forced, pinned) = (new.force_update != old.force_update, &old.container_spec.as_ref()?.image_id);
    let container = new.container_spec.as_mut()?;
    if !is_forced || pinned.is_empty() || container.image_id != *pinned {
        return None;
    }
    container.image_id = resolve(&container.image).filter(|id| id != pinned)?;
    Some(format!("{} now names the image {}, which the new tasks run", container.image, container.image_id))
}

/// Copies the service's swap settings into a spec from a client older than API 1.52, which introduced them.
pub fn keep_swap(spec: &mut ServiceSpec, service: &Service) {
    let (new, old) = (&mut spec.task_template.resources, &service.spec.task_template.resources);
    new.memory_swappiness = new.memory_swappiness.or(old.memory_swappiness);
    if new.limits.as_ref().is_some_and(|limits| limits.memory_bytes > 0) {
        new.swap_bytes = new.swap_bytes.or(old.swap_bytes);
    }
}

/// Returns whether `spec` equals the stored spec in every field that a Docker client can send.
fn is_same_request(spec: &ServiceSpec, stored: &ServiceSpec) -> bool {
    let mut spec = spec.clone();
    spec.task_template.copy_derived_fields(&stored.task_template);
    spec == *stored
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
    // The remaining fields describe the image, so keep them only if the image is unchanged.
    let normalized = |image: &str| Reference::parse(image).map(Reference::with_default_tag).ok();
    let is_same_image = new.image == old.image
        || normalized(&new.image).is_some_and(|new| Some(new) == normalized(&old.image));
    if is_same_image && new.image_id.is_empty() {
        // Docker's client adds `:latest`.
        new.image.clone_from(&old.image);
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
    use gantry_model::service::{EndpointSpec, Hooks, HostOptions, PullPolicy, Scale, TaskSpec};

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
        complete(&mut scaled, &now).unwrap();
        assert_eq!(scaled, now.spec);
        let other = ContainerSpec { image: "postgres:17".to_owned(), ..known };
        let mut updated = service(other, port);
        complete(&mut updated, &now).unwrap();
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
        complete(&mut shown.spec, &now).unwrap();
        assert_eq!(shown.spec, now.spec);
    }

    fn deployed(container: ContainerSpec) -> Service {
        let mut spec = service(container, PortConfig::default());
        spec.labels.insert(LABEL_HASH.to_owned(), "1".to_owned());
        Service { spec, ..Service::default() }
    }

    #[test]
    fn another_spelling_of_the_image_keeps_its_id() {
        let now = deployed(ContainerSpec {
            image: "app-web".into(),
            image_id: "sha256:1".into(),
            ..ContainerSpec::default()
        });
        let mut sent =
            deployed(ContainerSpec { image: "app-web:latest".into(), ..ContainerSpec::default() }).spec;
        complete(&mut sent, &now).unwrap();
        assert_eq!(sent, now.spec);
    }

    #[test]
    fn only_a_forced_update_follows_the_tag_to_another_image() {
        let known = ContainerSpec { image: "x:dev".into(), ..ContainerSpec::default() };
        let now = deployed(ContainerSpec { image_id: "sha256:1".into(), ..known.clone() });
        for (force_update, tagged, expected) in
            [(1, Some("sha256:2"), "sha256:2"), (0, Some("sha256:2"), "sha256:1"), (1, None, "sha256:1")]
        {
            let mut sent = deployed(known.clone()).spec;
            sent.task_template.force_update = force_update;
            complete(&mut sent, &now).unwrap();
            let warning = follow_tag(&mut sent, &now, |_| tagged.map(str::to_owned));
            assert_eq!(sent.task_template.container_spec.unwrap().image_id, expected);
            assert_eq!(warning.is_some(), expected == "sha256:2");
        }
    }

    #[test]
    fn a_stack_deploy_keeps_no_privileges_and_says_so() {
        let host = Some(Box::new(HostOptions { privileged: true, ..HostOptions::default() }));
        let now =
            deployed(ContainerSpec { host, container_name: "app-web-1".into(), ..ContainerSpec::default() });
        let mut sent = service(ContainerSpec::default(), PortConfig::default());
        assert!(complete(&mut sent, &now).unwrap()[0].contains("will lose the settings"));
        assert_eq!(sent.task_template.container_spec, Some(ContainerSpec::default()));
    }

    #[test]
    fn scaling_a_job_to_zero_is_refused_but_other_changes_keep_it_running() {
        let labels = [(format!("{}schedule", gantry_model::job::PREFIX), "@daily".to_owned())].into();
        let spec =
            ServiceSpec { labels, mode: ServiceMode::Replicated { replicas: 1 }, ..ServiceSpec::default() };
        let now = Service { spec, ..Service::default() };
        let mut shown = now.clone();
        show_scale(&mut shown);
        assert!(complete(&mut shown.spec.clone(), &now).unwrap_err().message.contains("gantry job pause"));
        shown.spec.labels.insert("other".into(), "change".into());
        complete(&mut shown.spec, &now).unwrap();
        assert_eq!(shown.spec.mode, now.spec.mode);
    }
}
