//! Endpoints for teams. The team `default` always exists, but is stored only once something is shared with
//! it.

use super::records::{self, ApiRecord, audit_result, current, edit};
use crate::daemon::Shared;
use gantry_auth::{AuditEvent, Principal};
use gantry_endpoints::auth::{CreateTeam, InspectTeam, ListTeams, RemoveTeam, UpdateTeam};
use gantry_http_server::ApiError;
use gantry_model::team::{DEFAULT_TEAM, check_name, team_labels};
use gantry_rbac::api::RecordView;
use gantry_rbac::edit::Step;
use gantry_rbac::record::Team;
use gantry_rbac::{Kind, Operation, Verb};

impl ApiRecord for Team {}

fn unstored_default() -> RecordView<Team> {
    RecordView { record: Team { name: DEFAULT_TEAM.to_owned(), ..Team::default() }, ..RecordView::default() }
}

async fn is_unstored_default(daemon: &Shared, name: &str) -> Result<bool, ApiError> {
    Ok(name == DEFAULT_TEAM && current(daemon).await?.get::<Team>(name).is_none())
}

pub async fn list(daemon: Shared, _: ListTeams) -> Result<Vec<RecordView<Team>>, ApiError> {
    let mut all = records::list::<Team>(daemon).await?;
    if all.iter().all(|it| it.record.name != DEFAULT_TEAM) {
        all.insert(0, unstored_default());
    }
    Ok(all)
}

pub async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectTeam { name }: InspectTeam,
) -> Result<RecordView<Team>, ApiError> {
    // The members of a team need to know its shares and limits.
    let labels = team_labels(&name);
    if !principal.may(&Operation::new(Verb::Read, Kind::Service, "", &labels)) {
        principal.require(&Operation::on_all(Verb::Read, Kind::Rights))?;
    }
    match is_unstored_default(&daemon, &name).await? {
        true => Ok(unstored_default()),
        false => records::inspect(daemon, name).await,
    }
}

pub async fn create(
    daemon: Shared,
    audit: AuditEvent,
    CreateTeam { body }: CreateTeam,
) -> Result<(), ApiError> {
    check_name(&body.name)
        .map_err(|error| ApiError::bad_request(format!("cannot create a team: {error}")))?;
    if body.name.contains(|it: char| it == '.' || it.is_ascii_uppercase()) {
        return Err(ApiError::bad_request(format!(
            "cannot create team {}: the name is a part of DNS names, so it must have no dots or capital letters",
            body.name
        )));
    }
    if body.name == DEFAULT_TEAM {
        return Err(ApiError::conflict(format!("team {DEFAULT_TEAM} already exists")));
    }
    records::create(daemon, audit, body).await
}

pub async fn update(
    daemon: Shared,
    audit: AuditEvent,
    UpdateTeam { name, version, body }: UpdateTeam,
) -> Result<(), ApiError> {
    if body.name == name && is_unstored_default(&daemon, &name).await? {
        audit_result(&audit, Verb::Update, &body);
        return edit(&daemon, vec![Step::Create(body.into())]).await;
    }
    records::update(daemon, audit, name, version, body).await
}

pub async fn remove(
    daemon: Shared,
    audit: AuditEvent,
    RemoveTeam { name }: RemoveTeam,
) -> Result<(), ApiError> {
    if name == DEFAULT_TEAM {
        return Err(ApiError::bad_request(format!("team {DEFAULT_TEAM} is built in and cannot be removed")));
    }
    records::remove::<Team>(daemon, audit, name).await
}
