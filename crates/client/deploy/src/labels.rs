//! Docker Compose labels that record a service's origin and dependencies.

use gantry_compose::application::{LABEL_HASH, LABEL_NEEDS};
use gantry_compose::model::{self, Requirement};
use gantry_compose::{Project, Service};
use gantry_model::digest::Digest;
use gantry_model::network::NetworkSpec;
use gantry_model::service::ServiceSpec;
use gantry_resources::application::{Condition, Dependencies, Dependency, LABEL_DIR, with_image_digest};
use serde::Serialize;
use std::collections::BTreeMap;

/// Label listing the project's Compose files.
pub const LABEL_FILES: &str = "com.docker.compose.project.config_files";

fn digest(wanted: &impl Serialize) -> String {
    Digest::from_content(&serde_json::to_vec(wanted).unwrap_or_default()).hex()
}

/// A hash leaves the team out, because only some of those who deploy a project need to name it.
fn without_team(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = labels.clone();
    labels.remove(gantry_model::team::TEAM_LABEL);
    labels
}

fn service_hash(spec: &ServiceSpec) -> String {
    let mut spec = ServiceSpec { labels: without_team(&spec.labels), ..spec.clone() };
    let image = spec.task_template.container_spec.as_mut().map(|it| &mut it.image);
    match image.and_then(|image| Some(image.split_off(image.find("@sha256:")? + "@sha256:".len()))) {
        Some(image_digest) => with_image_digest(&digest(&spec), &image_digest),
        None => digest(&spec),
    }
}

/// Adds the Compose labels to a service spec, including the config hash that later deployments use to detect
/// changes.
pub fn mark(key: &str, spec: &mut ServiceSpec, project: &Project) {
    let needs = project.services.get(key).map(dependency_label).unwrap_or_default();
    let labels = [
        (LABEL_HASH, service_hash(spec)),
        (LABEL_DIR, project.dir.clone()),
        (LABEL_FILES, project.files.join(",")),
        (LABEL_NEEDS, needs),
    ];
    spec.labels.extend(labels.map(|(name, value)| (name.to_owned(), value)));
}

/// Adds the config hash label to a network spec.
pub fn mark_network(network: &mut NetworkSpec) {
    let hash = digest(&NetworkSpec { labels: without_team(&network.labels), ..network.clone() });
    network.labels.insert(LABEL_HASH.to_owned(), hash);
}

fn dependency_label(service: &Service) -> String {
    let entries = service
        .depends_on
        .iter()
        .map(|(name, on)| format!("{name}:{}:{}", on.condition.as_str(), on.restart));
    entries.collect::<Vec<_>>().join(",")
}

/// Returns the dependencies of a service in a Compose file.
pub fn dependencies(service: &Service) -> Dependencies {
    let dependency = |on: &model::Dependency| Dependency {
        condition: Condition::from_compose(on.condition.as_str()),
        optional: on.required == Requirement::Optional,
        restart: on.restart,
    };
    service.depends_on.iter().map(|(name, on)| (name.clone(), dependency(on))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_resources::application::stored_dependencies;

    #[test]
    fn dependencies_are_read_back_from_the_label() {
        let on =
            |condition, restart| model::Dependency { condition, restart, ..model::Dependency::default() };
        let depends_on = [
            ("db".to_owned(), on(model::Condition::Healthy, true)),
            ("job".to_owned(), on(model::Condition::Completed, false)),
        ];
        let service = Service { depends_on: depends_on.into(), ..Service::default() };
        let spec = ServiceSpec {
            labels: [(LABEL_NEEDS.to_owned(), dependency_label(&service))].into(),
            ..ServiceSpec::default()
        };
        assert_eq!(stored_dependencies(&spec), dependencies(&service));
        assert_eq!(
            dependencies(&service)["db"],
            Dependency { condition: Condition::Healthy, optional: false, restart: true }
        );
    }
}
