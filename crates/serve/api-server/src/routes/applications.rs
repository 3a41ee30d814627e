//! The `/gantry/applications` endpoints.

use super::services::{deploy, operations, removal};
use super::settings::{missing, state};
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::{Principal, admission};
use gantry_endpoints::applications::{
    CancelDeployment, GetReleaseFiles, GetSecretKey, InspectApplication, ListReleaseData, TransferApplication,
};
use gantry_http_server::ApiError;
use gantry_planner::application;
use gantry_rbac::{Kind, Verb};
use gantry_resources::Resource;
use gantry_resources::application::{Application, ApplicationStatus, SecretKey};
use gantry_resources::release::ReleaseFiles;
use gantry_resources::snapshot::ReleaseData;

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(inspect)
        .endpoint(secret_key)
        .endpoint(release_files)
        .endpoint(release_data)
        .endpoint(deploy::check)
        .endpoint(deploy::submit)
        .endpoint(operations::roll_back)
        .endpoint(operations::redeploy)
        .endpoint(operations::stop)
        .endpoint(operations::start)
        .endpoint(operations::restart)
        .endpoint(removal::submit)
        .endpoint(removal::inspect)
        .endpoint(removal::clean_up)
        .endpoint(cancel)
        .endpoint(transfer)
}

/// Returns the status of an application's recent deployments.
async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectApplication { name }: InspectApplication,
) -> Result<ApplicationStatus, ApiError> {
    let state = state(&daemon).await?;
    let found = state.resources().get::<Application>(&name).ok_or_else(|| missing::<Application>(&name))?;
    admission::application::require(&principal, &state, &name, Verb::Read)?;
    Ok(application::with_progress(&state, found, daemon.cluster.now()))
}

async fn secret_key(
    daemon: Shared,
    principal: Principal,
    GetSecretKey { name }: GetSecretKey,
) -> Result<SecretKey, ApiError> {
    let state = state(&daemon).await?;
    principal.require_some(Verb::Create, Kind::Secret)?;
    admission::application::require(&principal, &state, &name, Verb::Update)?;
    Ok(application::secret_key(&state, &name))
}

async fn release_files(
    daemon: Shared,
    principal: Principal,
    GetReleaseFiles { name, number }: GetReleaseFiles,
) -> Result<ReleaseFiles, ApiError> {
    let state = state(&daemon).await?;
    admission::application::require(&principal, &state, &name, Verb::Update)?;
    let releases = application::releases(&state, &name);
    let release = releases.iter().find(|release| number.parse() == Ok(release.spec.number));
    let release =
        release.ok_or_else(|| ApiError::not_found(format!("application {name} has no release {number}")))?;
    admission::application::require_release(&principal, &state, &name, release.spec.number)?;
    Ok(release.spec.files.clone())
}

async fn release_data(
    daemon: Shared,
    principal: Principal,
    ListReleaseData { name }: ListReleaseData,
) -> Result<Vec<ReleaseData>, ApiError> {
    let state = state(&daemon).await?;
    admission::application::require(&principal, &state, &name, Verb::Read)?;
    let mut all = application::snapshot::list(&state, &name);
    all.retain(|it| admission::application::require_release(&principal, &state, &name, it.release).is_ok());
    Ok(all)
}

/// Cancels the running deployment, if there is one.
async fn cancel(
    daemon: Shared,
    principal: Principal,
    CancelDeployment { name }: CancelDeployment,
) -> Result<(), ApiError> {
    principal.audit_event.is_about("cancel", Application::KIND, &name);
    admission::application::require(&principal, &*daemon.cluster.state().await?, &name, Verb::Operate)?;
    let (user, status) = (principal.name(), application::status(&*daemon.cluster.state().await?, &name));
    if status.running().is_some_and(|deployment| deployment.stage.replaces_data()) {
        return Err(ApiError::conflict(format!(
            "cannot cancel the rollback of {name} while it replaces the data. Wait for it, and then roll back again"
        )));
    }
    daemon.cluster.update_status::<Application>(&name, |_, status| status.cancel(&user)).await?;
    Ok(())
}

async fn transfer(
    daemon: Shared,
    principal: Principal,
    TransferApplication { name, team }: TransferApplication,
) -> Result<(), ApiError> {
    let (state, now) = (daemon.cluster.state().await?, daemon.cluster.now());
    principal.check_team(&team)?;
    let planned = application::transfer::plan(&state, &name, &team, now)
        .and_then(|(transfer, changes)| Ok((transfer, state.preview(now, &changes)?)));
    let (transfer, after) = planned.map_err(gantry_cluster::Error::from)?;
    let admitted =
        admission::application::check_transfer(&daemon.authorizer, &principal, &transfer, [&state, &after]);
    principal.audit_event.is_about("transfer", Application::KIND, &name);
    principal.audit_event.has_result(&format!("from team {} to team {team}", transfer.from));
    admitted.map_err(|mut error| {
        error.message = format!("cannot transfer application {name} to team {team}: {}", error.reason());
        error
    })?;
    daemon.cluster.transfer_application(name, team).await?;
    Ok(daemon.cluster.settle().await?)
}
