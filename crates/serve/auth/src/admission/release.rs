//! The admission of releases. A release is a config with the services of an application, and `gantry rollback` deploys it with
//! the rights of whoever asks, who may be root. So it must hold nothing that its maker could not deploy.

use super::service;
use crate::Authorizer;
use crate::Principal;
use crate::resource::{LABEL_RELEASE, Resource};
use gantry_compose::application::LABEL_STACK;
use gantry_http_server::ApiError;
use gantry_model::secret::DataSpec;
use gantry_model::service::ServiceSpec;
use gantry_planner::State;
use gantry_rbac::Verb;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Demands a verb for all services of an application.
pub fn application(principal: &Principal, state: &State, name: &str, verb: Verb) -> Result<(), ApiError> {
    let services = state
        .services()
        .iter()
        .filter(|service| service.spec.labels.get(LABEL_STACK).is_some_and(|own| own == name));
    services
        .map(|service| Resource::service(service))
        .try_for_each(|resource| principal.require(&resource.operation(verb)))
}

/// Admits a new config, if it is a release. Its services get the labels that they would get now.
pub async fn create(
    authorizer: &Authorizer,
    principal: &Principal,
    config: &mut DataSpec,
) -> Result<(), ApiError> {
    if principal.is_unlimited() || !config.labels.contains_key(LABEL_RELEASE) {
        return Ok(());
    }
    let state = authorizer.node.cluster.state().await?;
    application(principal, &state, config.labels.get(LABEL_STACK).map_or("", String::as_str), Verb::Update)?;
    let invalid = |error: serde_json::Error| {
        ApiError::bad_request(format!("config {} is no release: {error}", config.name))
    };
    let mut release: Map<String, Value> =
        serde_json::from_slice(&config.content().unwrap_or_default()).map_err(invalid)?;
    let mut services: BTreeMap<String, ServiceSpec> =
        serde_json::from_value(release.remove("Services").unwrap_or_default()).map_err(invalid)?;
    for spec in services.values_mut() {
        if let Some(namesake) = state.service_named(&spec.name) {
            principal.require(&Resource::service(namesake).operation(Verb::Update))?;
        }
        let mut admitted = spec.clone();
        service::write(authorizer, principal, &mut admitted, None).await?;
        // Networks and secrets keep their names, because they may be made anew until then.
        spec.labels = admitted.labels;
        if let (Some(own), Some(admitted)) =
            (&mut spec.task_template.container_spec, admitted.task_template.container_spec)
        {
            (own.labels, own.mounts) = (admitted.labels, admitted.mounts);
        }
    }
    release.insert("Services".to_owned(), serde_json::to_value(services).map_err(invalid)?);
    config.data = DataSpec::encoded(&serde_json::to_vec(&release).map_err(invalid)?);
    principal.audit_event.is_about(Verb::Create.as_str(), "config", &config.name);
    Ok(())
}

/// Refuses new labels that make a config a release, or one of another application.
pub fn update(principal: &Principal, new: &DataSpec, old: &DataSpec) -> Result<(), ApiError> {
    let is_same = [LABEL_RELEASE, LABEL_STACK].iter().all(|key| new.labels.get(*key) == old.labels.get(*key));
    if is_same || !new.labels.contains_key(LABEL_RELEASE) { Ok(()) } else { principal.require_all() }
}
