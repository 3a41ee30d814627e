//! The endpoints for members, plans and backups.

mod recovery;

use super::jobs::refused;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::resource::{Resource, sees_service};
use gantry_auth::{PinnedId, Principal};
use gantry_endpoints::plans::{
    ConfirmBackups, ControlPlan, InitBackups, ListBackupCoverage, ListBackups, ListMembers, ListPlans,
    ListServicePlans, ReplaceMember, RestoreBackup, VerifyBackup,
};
use gantry_executor::restic::{Restic, ResticError};
use gantry_http_server::ApiError;
use gantry_model::backup::{BackupCoverage, BackupRef, BackupView, LABEL, RestoreTarget};
use gantry_model::error::chain;
use gantry_model::member::MemberView;
use gantry_model::plan::{PlanCommand, PlanRequest, PlanView};
use gantry_model::service::Service;
use gantry_model::team::team_of;
use gantry_planner::backup::ChoiceError;
use gantry_planner::{State, backup, find, member, plans};
use gantry_rbac::Verb;
use gantry_resources::backup_config::{self, BackupConfig, is_repository_path, repository_path};
use gantry_resources::backup_history::BackupHistory;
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
        .endpoint(coverage)
        .endpoint(confirm)
        .endpoint(restore)
        .endpoint(verify)
        .endpoint(init)
        .endpoint(recovery::recover)
        .endpoint(recovery::update)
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

async fn coverage(
    daemon: Shared,
    principal: Principal,
    _: ListBackupCoverage,
) -> Result<Vec<BackupCoverage>, ApiError> {
    let state = daemon.cluster.state().await?;
    let services = state.persistent_services().filter(|it| sees_service(&principal, &it.spec));
    let mut all = Vec::from_iter(services.filter_map(|service| backup::coverage(&state, service)));
    all.sort_by(|a, b| a.service.cmp(&b.service));
    Ok(all)
}

async fn confirm(daemon: Shared, PinnedId(id): PinnedId, _: ConfirmBackups) -> Result<(), ApiError> {
    Ok(daemon.cluster.control_plan(&id, PlanRequest::ConfirmBackups).await?)
}

async fn backups(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    ListBackups { from, destination, .. }: ListBackups,
) -> Result<Vec<BackupView>, ApiError> {
    let is_other = from.is_some() || destination.is_some();
    if is_other {
        principal.require_all()?;
    }
    let state = daemon.cluster.state().await?;
    let service = find::service(&state, &id).map_err(refused)?;
    let source = Source::find(&state, &service, from, destination)?;
    let all = source.list(&state, &service).await?;
    // The path may be mistyped.
    if is_other && all.is_empty() {
        return Err(ApiError::not_found(format!(
            "{} has no backups. {}",
            source.restic.0.url(),
            repositories(&state)
        )));
    }
    Ok(all)
}

/// Names the repositories that this cluster has backed up to. Only an administrator may see the text.
fn repositories(state: &State) -> String {
    let all = state.resources().all::<BackupHistory>();
    match Vec::from_iter(all.map(|it| it.metadata.name.as_str())).as_slice() {
        [] => "A repository is a directory of the destination, such as applications/shop/shop_db".to_owned(),
        all if all.len() > 10 => {
            "`gantry resource ls backup-history` lists this cluster's repositories".to_owned()
        }
        all => format!("This cluster's repositories are {}", all.join(", ")),
    }
}

/// A repository to restore a service from.
struct Source<'s> {
    destination: String,
    restic: Restic,
    /// The history of the repository, if this cluster backs up to it.
    history: Option<&'s BackupHistory>,
}

impl<'s> Source<'s> {
    fn find(
        state: &'s State,
        service: &Service,
        from: Option<String>,
        destination: Option<String>,
    ) -> Result<Self, ApiError> {
        // Admission checks who may use the repository only when backups are enabled.
        if !service.spec.enables(LABEL) {
            let name = &service.spec.name;
            return Err(ApiError::conflict(format!("service {name} has no backups. Set x-gantry.backup")));
        }
        // An administrator may have restored one backup of another team, which gives no access to the others.
        let is_of_team = |path: &str| {
            let history = state.resources().get::<BackupHistory>(path);
            history.is_some_and(|it| team_of(&it.metadata.labels) == team_of(&service.spec.labels))
        };
        let path = match from {
            None => Some(gantry_planner::recovery::repository(state, service).0)
                .filter(|path| destination.is_none() && is_of_team(path))
                .unwrap_or_else(|| repository_path(&service.spec)),
            Some(path) if is_repository_path(&path) => path,
            Some(name) => {
                state.service_named(&name).map(|other| repository_path(&other.spec)).ok_or_else(|| {
                    ApiError::not_found(format!(
                        "{name} is neither a service nor a repository. {}",
                        repositories(state)
                    ))
                })?
            }
        };
        let destination = destination.unwrap_or_else(|| backup_config::NAME.to_owned());
        let config = state.resources().get::<BackupConfig>(&destination).ok_or_else(|| {
            ApiError::not_found(format!(
                "no such backup destination: {destination}. See `gantry resource ls backup-config`"
            ))
        })?;
        let history =
            state.resources().get::<BackupHistory>(&path).filter(|_| destination == backup_config::NAME);
        Ok(Self {
            destination,
            restic: Restic(config.spec.repository(path)),
            history: history.map(|it| it.spec),
        })
    }

    async fn list(&self, state: &State, service: &Service) -> Result<Vec<BackupView>, ApiError> {
        let mut backups = within_timeout(&self.restic, self.restic.backups()).await?;
        backup::mark(state, service, self.history, &mut backups);
        Ok(backups)
    }

    async fn choose(
        self,
        state: &State,
        service: &Service,
        mut id: Option<String>,
        origin: Option<String>,
        target: Option<RestoreTarget>,
    ) -> Result<(BackupView, BackupRef), ApiError> {
        let all = self.list(state, service).await?;
        let is_named = id.is_some() && backup::has_archive(state, service);
        let target = target.unwrap_or(if is_named { RestoreTarget::Backup } else { RestoreTarget::Latest });
        if let (None, RestoreTarget::Time(time)) = (&id, target) {
            // This settles the origin.
            let latest = backup::choose(all.clone(), None, None, origin.as_deref()).ok();
            let is_usable = |it: &&BackupView| {
                it.complete
                    && !it.is_unknown
                    && latest.as_ref().is_some_and(|latest| latest.origin == it.origin)
            };
            id = backup::preceding(all.iter().filter(is_usable).map(|it| (it.time, &it.id)), time).cloned();
        }
        let chosen =
            backup::choose(all, self.history, id.as_deref(), origin.as_deref()).map_err(|reason| {
                let remedy = match reason {
                    ChoiceError::SeveralOrigins(_) => "Choose one with --origin",
                    ChoiceError::Shrunk(_) => "Name the backup to restore. See `gantry backup ls`",
                    _ => "See `gantry backup ls`",
                };
                ApiError::conflict(format!(
                    "cannot choose a backup in {}: {reason}. {remedy}",
                    self.restic.0.url()
                ))
            })?;
        let (destination, repository) = (self.destination, self.restic.0.path);
        let backup = BackupRef {
            destination,
            repository,
            origin: chosen.origin.clone(),
            id: chosen.id.clone(),
            target,
        };
        Ok((chosen, backup))
    }
}

/// Parses the parameter `time` of a restore.
fn restore_target(state: &State, service: &Service, text: &str) -> Result<RestoreTarget, ApiError> {
    if text == "latest" {
        return Ok(RestoreTarget::Latest);
    }
    if !backup::has_archive(state, service) {
        let name = &service.spec.name;
        return Err(ApiError::conflict(format!(
            "service {name} cannot be restored to a time, because it has no archive. See `gantry backup ls {name}`"
        )));
    }
    let time = text.parse::<jiff::Timestamp>();
    time.map(|it| RestoreTarget::Time(it.into())).map_err(|_| {
        ApiError::bad_request(format!("invalid time {text:?}: expected RFC 3339 format, or latest"))
    })
}

async fn restore(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    request: RestoreBackup,
) -> Result<BackupView, ApiError> {
    let state = daemon.cluster.state().await?;
    let service = find::service(&state, &id).map_err(refused)?;
    // Whoever may run commands in a service can read its data, so its current backups reveal nothing more.
    let owner = request.from.as_ref().map_or(Some(&service), |name| state.service_named(name));
    let owner = owner.filter(|it| {
        request.destination.is_none()
            && team_of(&it.spec.labels) == team_of(&service.spec.labels)
            && principal.may(&Resource::containers_of(it).operation(Verb::Exec))
    });
    if owner.is_none() {
        principal.require_all()?;
    }
    let target = request.time.map(|text| restore_target(&state, &service, &text)).transpose()?;
    let source = Source::find(&state, &service, request.from, request.destination)?;
    let (chosen, backup) = source.choose(&state, &service, request.backup, request.origin, target).await?;
    // Other origins may be those of another cluster, or of a removed service that had the same name.
    // A service without backups of its own is offered those of the service that it was restored from.
    let is_own = |it: &Service| {
        backup.repository == gantry_resources::backup_config::repository_path(&it.spec)
            && backup::pause_reason(&state, it).is_none()
    };
    if !chosen.is_current || owner.is_some_and(|it| !is_own(it)) {
        principal.require_all()?;
    }
    if !request.dry_run {
        daemon.cluster.control_plan(&id, PlanRequest::Restore(backup)).await?;
    }
    Ok(chosen)
}

async fn verify(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    request: VerifyBackup,
) -> Result<BackupView, ApiError> {
    let state = daemon.cluster.state().await?;
    let service = find::service(&state, &id).map_err(refused)?;
    let source = Source::find(&state, &service, None, None)?;
    let (chosen, backup) = source.choose(&state, &service, request.backup, request.origin, None).await?;
    // The service's command reads the data, which may be another cluster's.
    if !chosen.is_current
        && backup::history(&state, &service).is_none_or(|it| it.parent.as_ref() != Some(&backup))
    {
        principal.require_all().map_err(|mut error| {
            error.message = format!("backup {} is of another origin: {}", backup.id, error.message);
            error
        })?;
    }
    daemon.cluster.control_plan(&id, PlanRequest::Verify(backup)).await?;
    Ok(chosen)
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
    within_timeout(&restic, restic.init()).await?;
    if body.prune_environment.is_empty() {
        return Ok(());
    }
    // The nodes have other credentials than the managers.
    let restic = Restic(body.repository(restic.0.path));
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
