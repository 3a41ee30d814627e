//! Validates and commits user writes on the leader.
//!
//! User writes run one at a time, so no other user write can change the state between validation and commit.
//! The planner and the agents can still write concurrently. Those conflicts are detected by comparing object
//! versions.

pub mod attachments;
pub mod data;
pub mod networks;
pub mod nodes;
pub mod rbac;
pub mod services;
pub mod swarm;

use super::Manager;
use crate::backend::ProposeError;
use crate::error::{Error, Result};
use crate::request::{Reply, Request, SETTLE_TIMEOUT};
use futures_util::future::BoxFuture;
use gantry_model::id::ServiceId;
use gantry_model::service::{Scale, Service};
use gantry_planner::validate::ValidationError;
use gantry_planner::{
    Change, ChangeError, Object, State, application, kinds, live_migration, plans, upgrade,
};
use std::sync::Arc;

/// Maximum number of attempts for a write that conflicts with concurrent changes. Applies to writes for which
/// the client gave no object version.
const MAX_ATTEMPTS: usize = 10;

/// Executes one write on the leader. Errors use the wording that Docker clients expect; see
/// [`Error::into_status`].
pub fn execute(manager: &Manager, request: Request) -> BoxFuture<'_, Result<Reply>> {
    Box::pin(async move {
        let is_dockers = request.is_dockers();
        carry_out(manager, request)
            .await
            .map_err(|error| if is_dockers { error.into_status() } else { error })
    })
}

async fn carry_out(manager: &Manager, request: Request) -> Result<Reply> {
    match request {
        Request::UpdateSwarm { version, spec, rotate } => {
            swarm::update(manager, version, *spec, rotate).await
        }
        Request::CreateService { spec, trace } => services::create(manager, *spec, trace).await,
        Request::UpdateService { id, version, spec, auth, rollback, trace } => {
            services::update(manager, &id, version, *spec, auth, rollback, trace).await
        }
        Request::PromoteService { id } => services::promote(manager, &id).await,
        Request::RemoveService { id } => services::remove(manager, &id).await,
        Request::Job { name, action, allowed } => services::job_action(manager, &name, action, allowed).await,
        Request::Plan { service, request } => {
            change(manager, |state| plans::apply(state, service.as_str(), &request, manager.store.now()))
                .await
        }
        Request::Launch(wanted) => services::launch(manager, &wanted).await,
        Request::UpdateNode { id, version, spec } => nodes::update(manager, &id, version, spec).await,
        Request::RemoveNode { id, force } => nodes::remove(manager, &id, force).await,
        Request::CreateNetwork { spec } => networks::create(manager, *spec).await,
        Request::RemoveNetwork { id } => networks::remove(manager, &id).await,
        Request::CreateSecret { spec } => data::create_secret(manager, spec).await,
        Request::UpdateSecret { id, version, spec } => data::update_secret(manager, &id, version, spec).await,
        Request::RemoveSecret { id } => data::remove_secret(manager, &id).await,
        Request::CreateConfig { spec } => data::create_config(manager, spec).await,
        Request::UpdateConfig { id, version, spec } => data::update_config(manager, &id, version, spec).await,
        Request::RemoveConfig { id } => data::remove_config(manager, &id).await,
        Request::EditRights(steps) => rbac::edit(manager, &steps).await,
        Request::PutResource { resource, mode } => {
            change(manager, |state| kinds::put(state, &resource, mode, manager.store.now())).await
        }
        Request::PutStatus(resource) => change(manager, |state| kinds::put_status(state, &resource)).await,
        Request::RemoveResource(key) => {
            change(manager, |state| kinds::remove(state, &key, manager.store.now())).await
        }
        Request::Deploy(submission) => {
            change(manager, |state| application::submit(state, &submission, manager.store.now())).await
        }
        Request::Remove(submission) => {
            change(manager, |state| application::removal::submit(state, &submission, manager.store.now()))
                .await
        }
        Request::Transfer { application, team } => {
            change(manager, |state| {
                Ok(application::transfer::plan(state, &application, &team, manager.store.now())?.1)
            })
            .await
        }
        Request::RaiseFeatureVersion => change(manager, upgrade::raise).await,
        Request::BeginMove { task, node, fresh } => {
            change(manager, |state| {
                live_migration::begin(state, &task, &node, fresh.clone(), manager.store.now())
            })
            .await
        }
        Request::FinishMove { task } => change(manager, |state| live_migration::finish(state, &task)).await,
        Request::GiveUpMove { task } => change(manager, |state| live_migration::abort(state, &task)).await,
        Request::MoveStore { to, dry_run } => manager.move_store(to, dry_run).await.map(|()| Reply::Done),
        Request::Supersede { generation } => manager.supersede(generation).await.map(|()| Reply::Done),
        Request::Attach(request) => attachments::attach(manager, request).await,
        Request::Detach { node, task } => attachments::detach(manager, &node, task).await,
        Request::Read => manager.store.confirm().await.map(|()| Reply::Done),
        Request::Settle => {
            let (index, mut settled) = (*manager.store.watch().borrow(), manager.sessions.settled());
            // Time out so that one unresponsive node cannot block the caller.
            drop(tokio::time::timeout(SETTLE_TIMEOUT, settled.wait_for(|known| *known >= index)).await);
            Ok(Reply::Done)
        }
    }
}

/// Validates and commits a write while holding the write lock. The `check` callback validates the request
/// against the current state and returns the changes to commit. After a write conflict, `check` runs again
/// with the new state.
pub(crate) async fn commit<T>(
    manager: &Manager,
    check: impl Fn(&Arc<State>) -> Result<(Vec<Change>, T)>,
) -> Result<T> {
    let _writes = manager.exclusive().await;
    let mut last = Error::out_of_sequence();
    for _ in 0..MAX_ATTEMPTS {
        let (changes, value) = check(&manager.store.read())?;
        match manager.store.propose(changes).await {
            Ok(_) => return Ok(value),
            Err(ProposeError::Refused(refused))
                if matches!(refused.reason, ChangeError::OutOfSequence(_) | ChangeError::Exists(_)) =>
            {
                last = ProposeError::Refused(refused).into();
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(last)
}

/// Commits the planned changes and replies with [`Reply::Done`].
async fn change(
    manager: &Manager,
    plan: impl Fn(&State) -> Result<Vec<Change>, ValidationError>,
) -> Result<Reply> {
    commit(manager, |state| Ok((plan(state)?, Reply::Done))).await
}

/// Sets or clears the autoscaler's target for a service.
pub async fn scale(manager: &Manager, id: &ServiceId, scale: Option<Scale>) -> Result<()> {
    commit(manager, |state| {
        let changed =
            state.service(id).map(|service| Service { scale: scale.clone(), ..Service::clone(service) });
        Ok((
            changed.map(|service| Change::replace(Object::Service(Box::new(service)))).into_iter().collect(),
            (),
        ))
    })
    .await
}

/// Returns the random bytes for a new ID.
pub(crate) fn random() -> Result<[u8; 17]> {
    crate::identity::random().map_err(|e| Error::from_cause("generate an ID", &e))
}
