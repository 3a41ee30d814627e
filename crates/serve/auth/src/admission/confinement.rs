//! Confines previews and templates to their own application.
//!
//! [`Confinement::allows`] answers for host access and for references, wherever [`super::Admission`] asks the
//! team. This module has the settings that need no permission, but would still reach outside an application.

use crate::Principal;
use crate::resource::kind_of_data;
use gantry_http_server::ApiError;
use gantry_model::http_ingress::all_labels;
use gantry_model::secret::DataSpec;
use gantry_model::service::{
    ContainerSpec, HostOptions, LABEL_STACK, Placement, ServiceMode, ServiceSpec, TaskSpec,
};
use gantry_rbac::confinement::{Confinement, Level, host_access};
use gantry_rbac::{Kind, Operation, Verb};
use gantry_resources::application::api::DeployRequest;

/// The labels after `gantry.` that any confined service may have. One that ends in a dot is a prefix.
const LABELS: &str = "http.host http.port http.strip http.sticky http.tls http.scheme http.limit http.max-body \
    http.compress http.wait-timeout job.schedule job.zone job.manual job.overlap job.missed \
    lifecycle stateful stateful. team confined";
/// Those that a branch may have too.
const BRANCH_LABELS: &str = "http. scale scale. function function. job. singleton affinity anti-affinity plan. handover \
    handover. metrics. alert. pin shared-volumes class size cache keep fault.exempt";
/// Those that a template may have too. The backups of a preview would be mixed with real ones.
const TEMPLATE_LABELS: &str = "backup backup.";

/// Those that would connect to something outside, although their prefix is allowed.
const OUTWARD_LABELS: [&str; 4] = ["backup.archive", "stateful.seeds", "job.webhook", "scale.metric"];

fn refuse(confinement: &Confinement, what: &str, remedy: &str) -> ApiError {
    let remedy = match confinement.level {
        Level::Branch if !remedy.is_empty() => remedy,
        Level::Branch | Level::Fork => ". Make that depend on the variable GANTRY_ENVIRONMENT",
        Level::Template => "",
    };
    ApiError::denied(format!("{} may not use {what}{remedy}", confinement.level))
}

/// Checks a reference, or access to the host.
pub(super) fn check_operation(principal: &Principal, operation: &Operation<'_>) -> Result<(), ApiError> {
    let Some(confinement) = principal.confinement.as_ref().filter(|it| !it.allows(operation)) else {
        return Ok(());
    };
    if let Some(access) = host_access(operation).filter(|_| confinement.level == Level::Template) {
        return Err(ApiError::denied(format!(
            "a template may not use the host, unless an administrator adds `--allow {access}`"
        )));
    }
    let Operation { kind, name, .. } = operation;
    Err(match kind {
        Kind::Secret | Kind::Config | Kind::Network => refuse(
            confinement,
            &format!("the {kind} {name}, which is outside its application"),
            ". Choose one for previews with the variable GANTRY_ENVIRONMENT, and allow it or its add-on with `gantry git \
             update --preview-allow NAME`",
        ),
        Kind::Image => ApiError::denied(format!(
            "{} may not use the registry of the image {name}. Allow it with `gantry git update --preview-allow REGISTRY`",
            confinement.level
        )),
        _ if kind.is_workload() => {
            refuse(confinement, &format!("the {kind} {name}, which is outside its application"), "")
        }
        _ => refuse(
            confinement,
            &format!("the host or extra privileges ({})", format!("{kind} {name}").trim_end()),
            "",
        ),
    })
}

/// Checks that a node may contact the registry of an image.
///
/// # Errors
///
/// Returns 403 for a fork, unless the registry is public or allowed.
pub fn check_registry(principal: &Principal, image: &str) -> Result<(), ApiError> {
    check_operation(principal, &Operation::named(Verb::Use, Kind::Image, image))
}

/// Checks the name of a new object, which must not take one that another application may need.
pub(super) fn check_name(principal: &Principal, kind: Kind, name: &str) -> Result<(), ApiError> {
    let confinement = principal.confinement.as_ref().filter(|it| !it.is_own_name(name));
    confinement.map_or(Ok(()), |it| Err(refuse(it, &format!("the name {name} for a {kind}"), "")))
}

/// Checks a new secret or config.
pub(super) fn check_data(principal: &Principal, kind: Kind, spec: &DataSpec) -> Result<(), ApiError> {
    let DataSpec { name, driver, labels: _, data: _, templating: _ } = spec;
    check_name(principal, kind, name)?;
    if kind_of_data(kind, spec) != kind {
        check_operation(principal, &Operation::named(Verb::Create, Kind::Setting, name))?;
    }
    let driver = driver.iter().map(|it| &it.name).find(|name| !name.is_empty());
    driver.map_or(Ok(()), |name| check_operation(principal, &Operation::named(Verb::Use, Kind::Plugin, name)))
}

/// Checks the application that a deployment writes, and whether it has faults, which can target any service.
///
/// # Errors
///
/// Returns 403 if the principal is confined to another application, or is confined and there are faults.
pub fn check_deployment(principal: &Principal, name: &str, request: &DeployRequest) -> Result<(), ApiError> {
    match &principal.confinement {
        Some(it) if it.application != name => Err(refuse(it, &format!("the application {name}"), "")),
        Some(it) if !request.faults.is_empty() => Err(refuse(it, "faults", "")),
        Some(it) if request.image_updates.as_ref().is_some_and(|it| !it.window.is_empty()) => {
            Err(refuse(it, "a window for image updates", ""))
        }
        _ => Ok(()),
    }
}

/// Checks the settings of a service.
pub(super) fn check_service(principal: &Principal, spec: &ServiceSpec) -> Result<(), ApiError> {
    let Some(confinement) = &principal.confinement else { return Ok(()) };
    match forbidden(confinement, spec).as_slice() {
        [] => Ok(()),
        found => Err(refuse(confinement, &found.join(", "), "")),
    }
}

/// Returns the settings of a service that its confinement forbids, by their Compose keys.
///
/// The patterns are exhaustive, so that a new field does not compile until it is classified.
fn forbidden(confinement: &Confinement, spec: &ServiceSpec) -> Vec<String> {
    let (is_untrusted, is_preview) =
        (confinement.level != Level::Branch, confinement.level != Level::Template);
    let ServiceSpec {
        name,
        labels,
        task_template,
        mode,
        // Read below through their accessors.
        networks: _,
        endpoint_spec: _,
        update_config: _,
        rollback_config: _,
    } = spec;
    let TaskSpec {
        container_spec,
        network_attachment_spec,
        placement,
        log_driver,
        networks: _,
        // Generic resources are host access.
        resources: _,
        restart_policy: _,
        force_update: _,
        runtime: _,
        // The managers derive these from labels.
        class: _,
        volume_classes: _,
        owner: _,
        calls: _,
        singleton: _,
        handover: _,
        lifecycle: _,
    } = task_template;
    let Placement { constraints, preferences, is_stopped: _, max_replicas: _, platforms: _ } = placement;
    let empty = ContainerSpec::default();
    let ContainerSpec {
        mounts,
        container_name,
        host,
        // Read below with those of the service.
        labels: _,
        // These are references or host access.
        image: _,
        image_id: _,
        secrets: _,
        configs: _,
        privileges: _,
        capability_add: _,
        ulimits: _,
        oom_score_adj: _,
        hooks: _,
        // These have no effect outside the container.
        command: _,
        args: _,
        hostname: _,
        env: _,
        dir: _,
        user: _,
        groups: _,
        tty: _,
        open_stdin: _,
        read_only: _,
        stop_signal: _,
        stop_grace_period: _,
        healthcheck: _,
        hosts: _,
        dns_config: _,
        isolation: _,
        init: _,
        sysctls: _,
        capability_drop: _,
        pull_auth: _,
        pull_policy: _,
        ready_ports: _,
    } = container_spec.as_ref().unwrap_or(&empty);
    let host = host.as_deref().cloned().unwrap_or_default();
    let HostOptions {
        links,
        network_mode,
        // These are host access, or refer to other services or containers.
        privileged: _,
        security_opt: _,
        api_sockets: _,
        volumes_from: _,
        ipc_mode: _,
        pid_mode: _,
        uts_mode: _,
        userns_mode: _,
        cgroupns_mode: _,
        runtime: _,
        annotations: _,
        resources: _,
        // These have no effect outside the container.
        shm_size: _,
        tmpfs: _,
        storage_opt: _,
        domainname: _,
    } = &host;

    let is_own_host = |route: &str| {
        let name =
            route.split('/').next().unwrap_or_default().strip_suffix(&format!(".{}", confinement.domain));
        name.is_some_and(|name| name == confinement.application || confinement.is_own_name(name))
    };
    let routes = all_labels(spec).filter(|(key, _)| *key == "gantry.http.host").map(|(_, routes)| routes);
    let mut routes =
        routes.flat_map(|it| it.split(|c: char| c == ',' || c.is_whitespace())).filter(|it| !it.is_empty());
    let drivers = mounts.iter().flat_map(|it| &it.volume_options).flat_map(|it| &it.driver_config);
    let mut devices = drivers.filter_map(|it| it.options.get("device"));
    let settings = [
        (
            "a name outside its application",
            !confinement.is_own_name(name) || labels.get(LABEL_STACK) != Some(&confinement.application),
        ),
        ("a network attachment", network_attachment_spec.is_some()),
        ("container_name", !container_name.is_empty() && !confinement.is_own_name(container_name)),
        (
            "network_mode: bridge",
            network_mode == "bridge" || spec.effective_networks().iter().any(|it| it.target == "bridge"),
        ),
        ("external_links", !links.is_empty()),
        ("another container's namespaces or volumes", host.containers().next().is_some()),
        ("cluster volumes", mounts.iter().any(|it| it.is_cluster())),
        // The volume would keep it after the permission for one installation has ended.
        ("a volume with a device", !is_preview && devices.any(|it| !matches!(it.as_str(), "" | "tmpfs"))),
        ("published ports", is_preview && spec.ports().iter().any(|it| it.published_port != 0)),
        ("a hostname outside its domain", is_preview && !routes.all(is_own_host)),
        ("deploy.placement", is_untrusted && !(constraints.is_empty() && preferences.is_empty())),
        ("deploy.mode: global", is_untrusted && matches!(mode, ServiceMode::Global | ServiceMode::GlobalJob)),
        (
            "logging.driver",
            is_untrusted
                && log_driver
                    .as_ref()
                    .is_some_and(|it| !matches!(it.name.as_str(), "" | "json-file" | "local" | "none")),
        ),
    ];
    let of_volumes = mounts.iter().flat_map(|it| &it.volume_options).flat_map(|it| it.labels.keys());
    let keys = all_labels(spec).map(|(key, _)| key.as_str()).chain(of_volumes.map(String::as_str));
    let labels =
        keys.filter(|key| !allows_label(confinement.level, key)).map(|key| format!("the label {key}"));
    settings
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(name, _)| name.to_owned())
        .chain(labels)
        .collect()
}

fn allows_label(level: Level, key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let Some(setting) = key.strip_prefix("gantry.") else {
        return !key.starts_with("traefik.") && !gantry_engine::is_own_label(&key);
    };
    let more = match level {
        Level::Branch => BRANCH_LABELS,
        Level::Fork => "",
        Level::Template => TEMPLATE_LABELS,
    };
    let mut allowed = LABELS.split_whitespace().chain(more.split_whitespace());
    !OUTWARD_LABELS.contains(&setting)
        && allowed.any(|it| it == setting || it.ends_with('.') && setting.starts_with(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Returns whether a branch, a fork and a template may have a service with `value` at a JSON pointer.
    fn allowed(pointer: &str, value: Value) -> [bool; 3] {
        let mut spec = json!({
            "Name": "app_web", "Labels": {LABEL_STACK: "app"}, "Mode": {"Replicated": {"Replicas": 1}}, "EndpointSpec": {},
            "TaskTemplate": {"ContainerSpec": {"Image": "web", "Labels": {}}, "Placement": {}},
        });
        let (parent, key) = pointer.rsplit_once('/').unwrap();
        spec.pointer_mut(parent).unwrap()[key] = value;
        let spec = serde_json::from_value(spec).unwrap();
        [Level::Branch, Level::Fork, Level::Template].map(|level| {
            let confinement = Confinement {
                level,
                application: "app".into(),
                domain: "pr.test".into(),
                allowed: Vec::new(),
                addons: Vec::new(),
            };
            forbidden(&confinement, &spec).is_empty()
        })
    }

    #[test]
    fn a_label_counts_on_the_service_and_on_its_containers() {
        for (key, value, expected) in [
            ("version", "1", [true; 3]),
            ("gantry.http.host", "app.pr.test/api,app-2.pr.test", [true; 3]),
            ("gantry.http.host", "shop.pr.test", [false, false, true]),
            ("gantry.http.users", "marker", [true, false, false]),
            ("gantry.backup", "true", [false, false, true]),
            ("gantry.backup.archive", "true", [false; 3]),
            ("gantry.stateful.seeds", "192.0.2.1", [false; 3]),
            ("gantry.job.webhook", "http://192.0.2.1/", [false; 3]),
            ("gantry.sockets", "80", [false; 3]),
            ("gantry.unreviewed", "1", [false; 3]),
            ("Traefik.enable", "true", [false; 3]),
            ("com.docker.swarm.task.id", "1", [false; 3]),
        ] {
            for place in ["/Labels", "/TaskTemplate/ContainerSpec/Labels"] {
                assert_eq!(allowed(&format!("{place}/{key}"), value.into()), expected, "{place}/{key}");
            }
        }
    }

    #[test]
    fn no_setting_reaches_outside_the_application() {
        let container = "/TaskTemplate/ContainerSpec";
        let options = json!({"DriverConfig": {"Options": {"o": "bind", "device": "/srv"}}});
        let device = json!([{"Type": "volume", "Target": "/d", "VolumeOptions": options}]);
        let cache =
            json!([{"Type": "volume", "Target": "/d", "VolumeOptions": {"Labels": {"gantry.cache": "a"}}}]);
        for (pointer, value, expected) in [
            ("/Name".to_owned(), json!("shop_web"), [false; 3]),
            ("/Mode".to_owned(), json!({"Global": {}}), [true, false, false]),
            (
                "/EndpointSpec/Ports".to_owned(),
                json!([{"TargetPort": 80, "PublishedPort": 80}]),
                [false, false, true],
            ),
            (
                "/TaskTemplate/Placement/Constraints".to_owned(),
                json!(["node.role==manager"]),
                [true, false, false],
            ),
            ("/TaskTemplate/Networks".to_owned(), json!([{"Target": "bridge"}]), [false; 3]),
            ("/TaskTemplate/LogDriver".to_owned(), json!({"Name": "journald"}), [true, false, false]),
            (format!("{container}/GantryContainerName"), json!("db"), [false; 3]),
            (format!("{container}/GantryHostConfig"), json!({"Links": ["db"]}), [false; 3]),
            (format!("{container}/GantryHostConfig"), json!({"VolumesFrom": ["container:db"]}), [false; 3]),
            (format!("{container}/Mounts"), device, [true, true, false]),
            (format!("{container}/Mounts"), cache, [true, false, false]),
        ] {
            assert_eq!(allowed(&pointer, value.clone()), expected, "{pointer}: {value}");
        }
    }
}
