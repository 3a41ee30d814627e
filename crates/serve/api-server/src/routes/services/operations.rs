//! The endpoints that deploy an application's stored specs: `stop`, `start`, `restart`, `rollback` and
//! `redeploy`. They go through the same admission as a client's deployment.

use super::deploy::{Admission, Source};
use crate::daemon::Shared;
use crate::routes::jobs::refused;
use crate::routes::settings::state;
use gantry_auth::{Principal, admission};
use gantry_endpoints::applications::{
    RedeployApplication, RestartApplication, RollBackApplication, StartApplication, StopApplication,
};
use gantry_http_server::ApiError;
use gantry_model::pull_auth::PullAuth;
use gantry_planner::application::operations::{self, Lifecycle};
use gantry_planner::application::snapshot;
use gantry_rbac::Verb;
use gantry_resources::application::api::{DeployRequest, DeployResponse, LifecycleRequest, ServiceChange};
use std::collections::BTreeMap;

type Response = Result<DeployResponse, ApiError>;

pub async fn stop(daemon: Shared, principal: Principal, request: StopApplication) -> Response {
    lifecycle(daemon, principal, &request.name, Lifecycle::Stop, request.body).await
}

pub async fn start(daemon: Shared, principal: Principal, request: StartApplication) -> Response {
    lifecycle(daemon, principal, &request.name, Lifecycle::Start, request.body).await
}

pub async fn restart(daemon: Shared, principal: Principal, request: RestartApplication) -> Response {
    lifecycle(daemon, principal, &request.name, Lifecycle::Restart, request.body).await
}

async fn lifecycle(
    daemon: Shared,
    principal: Principal,
    name: &str,
    operation: Lifecycle,
    request: LifecycleRequest,
) -> Response {
    let state = state(&daemon).await?;
    admission::application::require(&principal, &state, name, Verb::Operate)?;
    let (plain, mut warnings) = operations::lifecycle(&state, name, operation, &request).map_err(refused)?;
    if plain.services.is_empty() {
        return Ok(DeployResponse { warnings, ..DeployResponse::default() });
    }
    let admission =
        |is_dry_run| Admission::new(&daemon, &principal, &state, name, Source::Services, is_dry_run);
    let mut deployment = plain.clone();
    operations::reload_files(&state, &mut deployment, &request.files);
    // An operator may restart a service, but not change its files.
    if !(deployment.secrets.is_empty() && deployment.configs.is_empty())
        && let Err(error) = admission(true).deploy(deployment.clone()).await
    {
        warnings.push(format!(
            "failed to reload secrets and configs: {}. The services will use the previously stored contents",
            error.message
        ));
        deployment = plain;
    }
    let mut response = admission(request.dry_run).deploy(deployment).await?;
    response.warnings.append(&mut warnings);
    Ok(response)
}

pub async fn roll_back(
    daemon: Shared,
    principal: Principal,
    RollBackApplication { name, body }: RollBackApplication,
) -> Response {
    let state = state(&daemon).await?;
    admission::application::require(&principal, &state, &name, Verb::Update)?;
    let number = body.release.or_else(|| snapshot::previous(&state, &name).filter(|_| body.with_data));
    let release = operations::find_release(&state, &name, number).map_err(refused)?;
    let mut deployment = DeployRequest {
        replace: true,
        confirmed: body.confirmed,
        ..operations::restore(&state, &name, release)
    };
    set_credentials(&mut deployment, body.registry_auth);
    let admission =
        Admission::new(&daemon, &principal, &state, &name, Source::Rollback(release.number), body.dry_run);
    let data =
        body.with_data.then(|| snapshot::find(&state, &name, release.number)).transpose().map_err(refused)?;
    let mut response = admission.with_data(data.cloned())?.deploy(deployment).await?;
    // An earlier secret may contain a revoked password.
    for (key, change) in &response.services {
        let ServiceChange::Update(fields) = change else { continue };
        let restored =
            fields.iter().filter(|it| it.new.is_some()).filter_map(|it| it.key.strip_prefix("secrets."));
        let warning = |secret| format!("service {key} will use an earlier version of the secret {secret}");
        response.warnings.extend(restored.map(warning));
    }
    Ok(response)
}

/// Deploys specs that admission has seen. The release's Compose file is only a client's text, and is not
/// read.
pub async fn redeploy(
    daemon: Shared,
    principal: Principal,
    RedeployApplication { name, body }: RedeployApplication,
) -> Response {
    let state = state(&daemon).await?;
    admission::application::require(&principal, &state, &name, Verb::Update)?;
    let release = operations::find_release(&state, &name, Some(body.release)).map_err(refused)?;
    let mut deployment = operations::restore(&state, &name, release);
    operations::set_digests(&mut deployment, &body.digests).map_err(refused)?;
    set_credentials(&mut deployment, body.registry_auth);
    Admission::new(&daemon, &principal, &state, &name, Source::Redeploy(release.number), false)
        .deploy(deployment)
        .await
}

fn set_credentials(deployment: &mut DeployRequest, mut credentials: BTreeMap<String, PullAuth>) {
    for (key, service) in &mut deployment.services {
        if let Some(container) = &mut service.spec.task_template.container_spec {
            container.pull_auth = credentials.remove(key);
        }
    }
}
