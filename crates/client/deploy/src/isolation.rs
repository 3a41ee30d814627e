//! Checks that an untrusted project uses nothing outside its own application.
//!
//! The lists name what is allowed, so that new Compose keys are rejected until they are reviewed.

use crate::error::{Error, Result};
use gantry_compose::Project;
use gantry_compose::model::{Extensions, MountKind};
use serde_json::Value;
use std::collections::BTreeMap;

const SERVICE_KEYS: &str = "build cap_drop command configs cpu_shares cpus depends_on deploy entrypoint \
    environment env_file expose extra_hosts group_add healthcheck hostname image init labels mem_limit \
    mem_reservation networks pids_limit platform ports profiles pull_policy read_only restart scale secrets \
    shm_size stdin_open stop_grace_period stop_signal tmpfs tty user volumes working_dir";
const BUILD_KEYS: &str = "args context dockerfile dockerfile_inline no_cache pull target";
const EXTENSION_KEYS: &str =
    "backup host lifecycle limit max-body port schedule scheme stateful sticky strip tls wait-timeout";
/// The keys of each kind of top-level object.
const OBJECT_KEYS: [(&str, &str); 4] = [
    ("networks", "name internal ipam"),
    ("volumes", "name"),
    ("secrets", "name file environment"),
    ("configs", "name file environment content"),
];
/// The prefixes of labels that configure Gantry.
const RESERVED_LABELS: [&str; 3] = ["gantry.", "traefik.", "com.docker."];

/// Returns a service's `x-gantry` settings, with all scalars as strings.
pub fn settings(extensions: &Extensions) -> Value {
    extensions.strings("x-gantry")
}

/// Fails if the project uses the host, extra privileges, or objects that it does not own. `subject` names the
/// project in the error, as in "a template".
pub fn check(project: &Project, subject: &str) -> Result<()> {
    let document: Value = serde_json::from_str(&project.to_json())
        .map_err(|error| Error::invalid(format!("failed to check the Compose file: {error}")))?;
    let mut found = Vec::new();
    let mut allow = |path: String, value: &Value, allowed: &str| {
        let keys = value.as_object().into_iter().flat_map(|map| map.keys());
        let others = keys.filter(|key| !allowed.split_whitespace().any(|it| it == *key));
        found.extend(others.map(|key| format!("{path}.{key}")));
    };
    let mut refused = Vec::new();
    for (kind, keys) in OBJECT_KEYS {
        for (key, object) in document[kind].as_object().into_iter().flatten() {
            allow(format!("{kind}.{key}"), object, keys);
            allow(format!("{kind}.{key}.ipam"), &object["ipam"], "");
            refused.extend(
                (object["name"] != format!("{}_{key}", project.name)).then(|| format!("{kind}.{key}.name")),
            );
        }
    }
    for (key, service) in &project.services {
        let (path, value) = (format!("services.{key}"), &document["services"][key]);
        allow(path.clone(), value, SERVICE_KEYS);
        allow(format!("{path}.build"), &value["build"], BUILD_KEYS);
        allow(format!("{path}.x-gantry"), &settings(&service.extensions), EXTENSION_KEYS);
        let reservations = &value["deploy"]["resources"]["reservations"];
        allow(format!("{path}.deploy.resources.reservations"), reservations, "cpus memory");
        let is_reserved = |labels: &BTreeMap<String, String>| {
            labels.keys().any(|label| RESERVED_LABELS.iter().any(|it| label.to_lowercase().starts_with(it)))
        };
        let is_own = |kind| matches!(kind, MountKind::Volume | MountKind::Tmpfs);
        let mut mount_options = service.volumes.iter().filter_map(|mount| mount.volume.as_ref());
        let problems = [
            ("volumes.volume.labels", mount_options.any(|options| is_reserved(&options.labels))),
            ("labels", is_reserved(&service.labels)),
            ("deploy.labels", service.deploy.as_ref().is_some_and(|deploy| is_reserved(&deploy.labels))),
            ("volumes", service.volumes.iter().any(|mount| !is_own(mount.kind))),
            ("build.context", service.build.as_ref().is_some_and(|build| !build.context.starts_with('/'))),
        ];
        refused.extend(
            problems.iter().filter(|(_, is_found)| *is_found).map(|(key, _)| format!("{path}.{key}")),
        );
    }
    found.extend(refused);
    found.extend(gantry_compose::application::team(project).map(|_| "x-gantry.team".to_owned()));
    found.extend(project.models.keys().map(|key| format!("models.{key}")));
    if found.is_empty() {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "{subject} may not use the host, extra privileges, or secrets and other objects outside its own \
         application. Remove or change these keys: {}",
        found.join(", ")
    )))
}

/// Loads a Compose file as the application `app`.
#[cfg(test)]
pub fn load(text: &str) -> Project {
    crate::catalog::template::load(text, "app", Default::default()).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_untrusted_project_is_confined_to_its_application() {
        let check = |keys: &str, top: &str| {
            check(&load(&format!("services: {{a: {{image: i, {keys}}}}}\n{top}")), "it")
                .map_err(|it| it.sentence())
        };
        let plain = "ports: ['80'], volumes: ['data:/d', /e], labels: {a: b}, build: ., x-gantry: {host: h}";
        assert_eq!(check(plain, "volumes: {data: }"), Ok(()));
        for (keys, top, path) in [
            ("privileged: true", "", "a.privileged"),
            ("network_mode: host", "", "a.network_mode"),
            ("volumes: ['/:/host:ro']", "", "a.volumes"),
            ("volumes_from: ['container:db']", "", "a.volumes_from"),
            ("use_api_socket: true", "", "a.use_api_socket"),
            ("post_start: [{command: x, privileged: true}]", "", "a.post_start"),
            ("build: {context: ., ssh: [default=/api.sock]}", "", "a.build.ssh"),
            ("build: 'https://example.org/a.git'", "", "a.build.context"),
            ("x-gantry: {addons: {URL: db}}", "", "a.x-gantry.addons"),
            ("x-gantry: {addons: {URL: db}, limit: .nan}", "", "a.x-gantry.addons"),
            (
                "volumes: [{type: volume, target: /d, volume: {labels: {gantry.cache: a}}}]",
                "",
                "volume.labels",
            ),
            ("deploy: {labels: {gantry.http.host: h}}", "", "a.deploy.labels"),
            ("secrets: [s]", "secrets: {s: {external: true, name: app_s}}", "secrets.s.external"),
            ("networks: [n]", "networks: {n: {name: db_default}}", "networks.n.name"),
            (
                "volumes: ['data:/d']",
                "volumes: {data: {driver_opts: {o: bind, device: /}}}",
                "volumes.data.driver_opts",
            ),
        ] {
            assert!(
                check(keys, top).is_err_and(|error| error.ends_with(path)),
                "{keys}: {:?}",
                check(keys, top)
            );
        }
    }
}
