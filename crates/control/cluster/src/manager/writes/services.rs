//! Write handlers for creating, updating, rolling back and removing services, and for job actions.

use super::{commit, random};
use crate::error::{Error, Result};
use crate::manager::Manager;
use crate::request::{RegistryAuthFrom, Reply, Rollback};
use gantry_model::id::ServiceId;
use gantry_model::job::{JobAction, is_job};
use gantry_model::service::{ServiceSpec, Version};
use gantry_planner::application::snapshot;
use gantry_planner::offer::{self, Launch};
use gantry_planner::volume::change;
use gantry_planner::write::{self, Target};
use gantry_planner::{Change, Ids, Object, edit, find, job, validate};

/// Creates a service.
pub async fn create(manager: &Manager, spec: ServiceSpec, trace: String) -> Result<Reply> {
    let id = ServiceId::from_random(random()?);
    commit(manager, |state| {
        let mut service = write::service(state, Target::New(id.clone()), spec.clone(), manager.store.now())?;
        service.trace.clone_from(&trace);
        let reply =
            Reply::Service { id: id.clone(), warnings: validate::service_warnings(state, &service.spec) };
        Ok((vec![Change::create(Object::Service(Box::new(service)))], reply))
    })
    .await
}

/// Updates a service's spec or rolls it back.
pub async fn update(
    manager: &Manager,
    id: &ServiceId,
    version: Version,
    spec: ServiceSpec,
    auth: RegistryAuthFrom,
    rollback: Rollback,
    trace: String,
) -> Result<Reply> {
    commit(manager, |state| {
        let service = find::service(state, id.as_str())?;
        let now = manager.store.now();
        let mut updated = match rollback {
            Rollback::Previous => {
                snapshot::check_service_rollback(state, &service)?;
                let back = edit::service_rolled_back(&service, version, now)?;
                validate::returned_spec(state, &back.spec, &service)?;
                back
            }
            Rollback::No => {
                let mut spec = spec.clone();
                let credentials = match auth {
                    RegistryAuthFrom::Spec => Some(&service.spec),
                    RegistryAuthFrom::PreviousSpec => service.previous_spec.as_deref(),
                };
                edit::inherit_pull_auth(&mut spec, credentials);
                write::service(state, Target::Existing(&service, version), spec, now)?
            }
        };
        updated.trace.clone_from(&trace);
        let mut warnings = validate::service_warnings(state, &updated.spec);
        // An image may declare a volume where a mount was removed, so every switch can mean empty data.
        warnings.extend(change::switches(state, &service, &updated.spec).iter().map(ToString::to_string));
        if is_job(&service.spec) && !is_job(&updated.spec) {
            warnings.push(format!(
                "{} is no longer a job. It is now a regular service, so its containers run continuously",
                service.spec.name
            ));
        }
        let reply = Reply::Service { id: service.id.clone(), warnings };
        Ok((vec![Change::replace(Object::Service(Box::new(updated)))], reply))
    })
    .await
}

/// Promotes a service's blue-green or canary update.
pub async fn promote(manager: &Manager, id: &ServiceId) -> Result<Reply> {
    let seed = crate::identity::random().map_err(|e| Error::from_cause("generate IDs", &e))?;
    super::change(manager, |state| {
        let service = find::service(state, id.as_str())?;
        gantry_planner::promote(state, &service, manager.store.now(), &mut Ids::new(seed))
    })
    .await
}

/// Removes a service. The planner then stops its tasks.
pub async fn remove(manager: &Manager, id: &ServiceId) -> Result<Reply> {
    commit(manager, |state| {
        let service = find::service(state, id.as_str())?;
        snapshot::check_service_removal(state, &service)?;
        Ok((vec![write::removal(&service)?], Reply::Done))
    })
    .await
}

/// Launches tasks on behalf of an external scheduler.
pub async fn launch(manager: &Manager, wanted: &Launch) -> Result<Reply> {
    let seed = crate::identity::random().map_err(|e| Error::from_cause("generate IDs", &e))?;
    let _capacity = if wanted.operations.is_empty() { None } else { Some(manager.capacity().await) };
    super::change(manager, |state| offer::launch(state, wanted, manager.store.now(), &mut Ids::new(seed)))
        .await
}

/// Starts, stops, pauses or resumes a job.
pub async fn job_action(
    manager: &Manager,
    name: &str,
    action: JobAction,
    allowed: Option<Vec<ServiceId>>,
) -> Result<Reply> {
    commit(manager, |state| {
        // Another job may have failed since the request was authorized.
        if let (JobAction::RunFailed(number), Some(allowed)) = (action, &allowed)
            && job::runs_to_repeat(state, name, number)?.iter().any(|run| !allowed.contains(&run.job_id))
        {
            return Err(Error::out_of_sequence());
        }
        Ok(job::apply(state, name, action, manager.store.now())?)
    })
    .await
    .map(Reply::Runs)
}
