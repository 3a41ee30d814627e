//! The defaults and limits of a deployment's request.

use super::check_name;
use crate::routes::services::clean;
use gantry_http_server::ApiError;
use gantry_model::digest::Digest;
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_planner::State;
use gantry_resources::application::api::DeployRequest;
use gantry_resources::application::{
    Component, LABEL_HASH, LABEL_SERVICE, LABEL_STACK, MAX_PROJECT_FILES_SIZE, is_part_of,
};
use gantry_resources::release::{MAX_BUILD_LOG_LEN, MAX_FILE_SIZE, MAX_SOURCE_LEN, ReleaseFiles};
use std::collections::BTreeSet;

/// The maximum number of objects in a deployment. Each object is checked against all objects before it, so
/// the cost of validation grows quadratically.
const MAX_WRITES: usize = 5000;

/// Fills in the service names and labels that `gantry up` would set.
pub(super) fn set_defaults(state: &State, name: &str, request: &mut DeployRequest) {
    let is_release = request.release_source.is_some();
    for (key, Component { spec, .. }) in &mut request.services {
        if spec.name.is_empty() {
            spec.name = gantry_compose::application::service_name(name, key);
        }
        spec.labels.entry(LABEL_STACK.to_owned()).or_insert_with(|| name.to_owned());
        // `compose stop` and `restart` send the stored spec, which may come from `docker stack deploy`.
        // Adding labels would make them require update permission.
        if !is_release && state.service_named(&spec.name).is_some_and(|old| old.spec.labels == spec.labels) {
            continue;
        }
        spec.labels.entry(LABEL_SERVICE.to_owned()).or_insert_with(|| key.clone());
        if !spec.labels.contains_key(LABEL_HASH) {
            let hash = spec_hash(spec);
            spec.labels.insert(LABEL_HASH.to_owned(), hash);
        }
    }
}

/// Computes the value of a service's hash label. The hash excludes the registry credentials and the replica
/// count, so the label stays the same when either of them changes.
fn spec_hash(spec: &ServiceSpec) -> String {
    let mut spec = ServiceSpec { mode: ServiceMode::default(), ..spec.clone() };
    clean(&mut spec);
    Digest::from_content(&serde_json::to_vec(&spec).unwrap_or_default()).hex()
}

/// Validates the parts of a request that do not depend on the cluster state.
pub(super) fn check_request(name: &str, request: &DeployRequest) -> Result<(), ApiError> {
    let invalid = |field: String, reason: &str| {
        Err(ApiError::bad_request(format!("invalid deployment of {name}: {field}: {reason}")))
    };
    check_name(name)?;
    let commit = &request.release_commit;
    if !matches!(commit.len(), 0 | 40) || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return invalid("ReleaseCommit".to_owned(), "expected 40 hexadecimal digits");
    }
    let DeployRequest { networks, secrets, configs, remove_first, remove_last, services, .. } = request;
    if networks.len()
        + request.generated_secrets.len()
        + request.faults.len()
        + secrets.len()
        + configs.len()
        + remove_first.len()
        + remove_last.len()
        + services.len()
        > MAX_WRITES
    {
        return invalid(
            "Services".to_owned(),
            &format!("a deployment may have at most {MAX_WRITES} objects"),
        );
    }
    if request.project_files.iter().map(|(path, it)| path.len() + it.data.len()).sum::<usize>()
        > MAX_PROJECT_FILES_SIZE
    {
        return invalid(
            "ProjectFiles".to_owned(),
            &format!("expected at most {MAX_PROJECT_FILES_SIZE} bytes"),
        );
    }
    if let Some(source) = &request.release_source {
        if source.len() > MAX_SOURCE_LEN {
            return invalid("ReleaseSource".to_owned(), &format!("expected at most {MAX_SOURCE_LEN} bytes"));
        }
        let ReleaseFiles { compose, build_log } = &request.release_files;
        if build_log.len() > MAX_BUILD_LOG_LEN
            || serde_json::to_vec(compose).unwrap_or_default().len() > MAX_FILE_SIZE
        {
            let limits = format!(
                "expected a Compose file of at most {MAX_FILE_SIZE} bytes and a build log of at most \
                 {MAX_BUILD_LOG_LEN} bytes"
            );
            return invalid("ReleaseFiles".to_owned(), &limits);
        }
        if services.is_empty() && remove_first.is_empty() && remove_last.is_empty() {
            return invalid("Services".to_owned(), "a release must deploy or remove at least one service");
        }
    }
    let mut names: BTreeSet<&String> = remove_first.iter().chain(remove_last).collect();
    for (key, Component { spec, .. }) in services {
        if !is_part_of(&spec.labels, name) {
            return invalid(format!("Services.{key}.Spec.Labels"), &format!("expected {LABEL_STACK}={name}"));
        }
        if !names.insert(&spec.name) {
            return invalid(
                format!("Services.{key}.Spec.Name"),
                "this service is updated or removed more than once in the deployment",
            );
        }
    }
    Ok(())
}
