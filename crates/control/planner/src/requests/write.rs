//! Validates, writes and removes services. Client requests, deployments and dry runs all use this code, so a
//! dry run fails whenever the real write would fail.

use crate::change::Change;
use crate::error::ValidationError;
use crate::object::ObjectRef;
use crate::plan_status::is_restoring;
use crate::state::State;
use crate::{edit, validate};
use gantry_model::id::ServiceId;
use gantry_model::service::{Service, ServiceSpec, Version};
use jiff::Timestamp;

/// The service that a spec is written to.
#[derive(Debug)]
pub enum Target<'s> {
    /// A new service with this ID.
    New(ServiceId),
    /// An existing service and the version the caller last read.
    Existing(&'s Service, Version),
    /// An existing service that returns to an earlier release. The update is never staged.
    Rollback(&'s Service),
}

/// Checks a spec, and returns the service to store.
///
/// # Errors
///
/// Fails if the spec is invalid, or if the service has changed since it was read.
pub fn service(
    state: &State,
    target: Target<'_>,
    spec: ServiceSpec,
    now: Timestamp,
) -> Result<Service, ValidationError> {
    let old = match target {
        Target::New(_) => None,
        Target::Existing(old, _) | Target::Rollback(old) => Some(old),
    };
    let spec = match target {
        Target::Rollback(old) => validate::restored_spec(state, spec, old)?,
        Target::New(_) | Target::Existing(..) => validate::service_spec(state, spec, old)?,
    };
    validate::job_times(&spec, old, now)?;
    match target {
        Target::New(id) => Ok(edit::service_created(id, spec)),
        Target::Existing(old, read) => edit::service_updated(old, read, spec, now),
        Target::Rollback(old) => edit::service_restored(old, spec, now),
    }
}

/// Returns the change that removes a service.
///
/// # Errors
///
/// Fails during a restore, because some replicas may be restored and others not.
pub fn removal(service: &Service) -> Result<Change, ValidationError> {
    if is_restoring(service) {
        return Err(ValidationError::Precondition(format!(
            "cannot remove service {0} while it is being restored, because only some of its volumes may \
             have the restored data. Finish the restore, or run `gantry plan cancel {0} restore`",
            service.spec.name
        )));
    }
    Ok(Change::delete(ObjectRef::Service(service.id.clone())))
}
