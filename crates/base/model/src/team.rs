//! Teams: the labels that say to whom services and nodes belong (docs/teams.md).

use crate::http_ingress::all_labels;
use crate::names::InvalidName;
use crate::service::ServiceSpec;

/// The label with the name of an owner: on a service that belongs to it, and on a node that is reserved for it.
pub const OWNER_LABEL: &str = "gantry.owner";
/// The label of a job that stands for a task of this outside scheduler.
pub const SCHEDULER_LABEL: &str = "gantry.scheduler";
/// The longest name of an owner or of a maintenance window. With a prefix it is the name of a config.
const MAX_NAME_LEN: usize = 40;

/// The value of [`OWNER_LABEL`] is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("label {OWNER_LABEL}: {0}")]
pub struct InvalidOwnerLabel(InvalidName);

/// Checks the name of an owner or of a maintenance window.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    crate::names::check_short_name(name, MAX_NAME_LEN)
}

/// The owner that the labels of a service name, or else those of its containers. Empty if there is none.
pub fn named_owner(spec: &ServiceSpec) -> Result<String, InvalidOwnerLabel> {
    let Some((_, name)) = all_labels(spec).filter(|(key, _)| *key == OWNER_LABEL).last() else {
        return Ok(String::new());
    };
    check_name(name).map(|()| name.clone()).map_err(InvalidOwnerLabel)
}
