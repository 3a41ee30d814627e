//! The endpoints for members, plans and backups.

use super::jobs::refused;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::resource::sees_service;
use gantry_auth::{PinnedId, Principal};
use gantry_endpoints::plans::{
    ControlPlan, InitBackups, ListBackups, ListMembers, ListPlans, ListServicePlans, ReplaceMember,
    RestoreBackup,
};
use gantry_executor::restic::{Restic, ResticError};
use gantry_http_server::ApiError;
use gantry_model::backup::{self, BackupView};
use gantry_model::error::chain;
use gantry_model::member::MemberView;
use gantry_model::plan::{PlanCommand, PlanRequest, PlanView};
use gantry_model::service::Service;
use gantry_planner::{State, find, member, plans};
use gantry_resources::backup_config::{self, BackupConfig};
use std::path::Path;
use std::time::Duration;

/// How long a client waits for the backup destination. restic itself retries for many minutes.
const RESTIC_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(members)
        .endpoint(replace)
        .endpoint(list)
        .endpoint(list_of_service)
        .endpoint(control)
        .endpoint(backups)
        .endpoint(restore)
        .endpoint(init)
}

async fn members(
    daemon: Shared,
    PinnedId(id): PinnedId,
    _: ListMembers,
) -> Result<Vec<MemberView>, ApiError> {
    let state = daemon.cluster.state().await?;
    let service = find::service(&state, &id).map_err(refused)?;
    if !service.spec.is_stateful() {
        let name = &service.spec.name;
        return Err(ApiError::conflict(format!("service {name} has no members because it is not stateful")));
    }
    Ok(member::views(&state, &service))
}

async fn replace(daemon: Shared, PinnedId(id): PinnedId, request: ReplaceMember) -> Result<(), ApiError> {
    let ReplaceMember { member: name, node, .. } = request;
    let service = daemon.cluster.service(&id).await?;
    let is_named = |slot: &u64| name == slot.to_string() || name == member::name(&service, *slot);
    let slot = service.members.iter().map(|member| member.slot).find(is_named);
    let slot = slot
        .ok_or_else(|| ApiError::not_found(format!("service {} has no member {name}", service.spec.name)))?;
    Ok(daemon.cluster.control_plan(&id, PlanRequest::Replace(slot, node)).await?)
}

async fn list(daemon: Shared, principal: Principal, _: ListPlans) -> Result<Vec<PlanView>, ApiError> {
    let state = daemon.cluster.state().await?;
    let services =
        state.persistent_services().filter(|it| !it.plans.is_empty() && sees_service(&principal, &it.spec));
    let mut views: Vec<PlanView> = services.flat_map(|service| plans::views(service)).collect();
    views.sort_by(|a, b| (&a.service, &a.plan.name).cmp(&(&b.service, &b.plan.name)));
    Ok(views)
}

async fn list_of_service(
    daemon: Shared,
    PinnedId(id): PinnedId,
    _: ListServicePlans,
) -> Result<Vec<PlanView>, ApiError> {
    Ok(plans::views(&daemon.cluster.service(&id).await?).collect())
}

async fn control(daemon: Shared, PinnedId(id): PinnedId, request: ControlPlan) -> Result<(), ApiError> {
    let command =
        request.command.parse::<PlanCommand>().map_err(|error| ApiError::bad_request(error.to_string()))?;
    Ok(daemon.cluster.control_plan(&id, PlanRequest::Control(request.name, command)).await?)
}

async fn backups(
    daemon: Shared,
    PinnedId(id): PinnedId,
    _: ListBackups,
) -> Result<Vec<BackupView>, ApiError> {
    let state = daemon.cluster.state().await?;
    list_backups(&state, &*find::service(&state, &id).map_err(refused)?).await
}

async fn list_backups(state: &State, service: &Service) -> Result<Vec<BackupView>, ApiError> {
    // Admission checks who may use the repository only when backups are enabled.
    let config = state.resources().get::<BackupConfig>(backup_config::NAME);
    let config = config.filter(|_| service.spec.enables(backup::LABEL)).ok_or_else(|| {
        ApiError::conflict(format!("service {} has no backups. Set x-gantry.backup", service.spec.name))
    })?;
    let restic = Restic(config.spec.service_repository(&service.spec));
    let mut backups = within_timeout(&restic, restic.backups()).await?;
    plans::mark_complete_backups(state, service, &mut backups);
    Ok(backups)
}

async fn restore(daemon: Shared, PinnedId(id): PinnedId, request: RestoreBackup) -> Result<(), ApiError> {
    let backup = match request.backup {
        Some(backup) => backup,
        None => {
            let state = daemon.cluster.state().await?;
            let service = find::service(&state, &id).map_err(refused)?;
            let latest = list_backups(&state, &service).await?.into_iter().rfind(|backup| backup.complete);
            latest.map(|backup| backup.id).ok_or_else(|| {
                let name = &service.spec.name;
                ApiError::not_found(format!(
                    "no backup has all replicas of service {name}. See `gantry backup ls {name}`"
                ))
            })?
        }
    };
    Ok(daemon.cluster.control_plan(&id, PlanRequest::Restore(backup)).await?)
}

async fn init(daemon: Shared, InitBackups { body }: InitBackups) -> Result<(), ApiError> {
    // Only a manager can store the configuration that this repository is created for.
    daemon.cluster.state().await?;
    body.check().map_err(|error| ApiError::bad_request(format!("invalid backup destination: {error}")))?;
    gantry_planner::plan_spec::timetable(body.schedule())
        .map_err(|error| ApiError::bad_request(format!("invalid backup schedule: {error}")))?;
    let root = Path::new(&body.root);
    if root.is_absolute() && !root.is_dir() {
        let reason =
            format!("{} is not a directory on this node. Create it, or mount it on every node", body.root);
        return Err(ApiError::bad_request(reason));
    }
    let restic = Restic(body.cluster_repository());
    within_timeout(&restic, restic.init()).await
}

async fn within_timeout<T>(
    restic: &Restic,
    work: impl Future<Output = Result<T, ResticError>>,
) -> Result<T, ApiError> {
    match tokio::time::timeout(RESTIC_TIMEOUT, work).await {
        Ok(result) => result.map_err(|error| ApiError::conflict(chain(&error))),
        Err(_) => {
            Err(ApiError::conflict(format!("timed out while opening the repository {}", restic.0.url())))
        }
    }
}
