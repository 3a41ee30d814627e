//! Mesos-style resource offers, which let external schedulers place their own tasks
//! (docs/guides/custom-schedulers.md).
//!
//! - `capacity` computes the resources available to an owner.
//! - `session` generates a subscriber's events: offers, rescinds and task updates.
//! - `launch` validates and accepts tasks.
//! - `operation` changes reservations and persistent volumes.
//! - `report` derives task states.
//!
//! Offers are optimistic: they are derived from the state, reserve nothing and are not stored, so a scheduler
//! that hoards them or crashes blocks no one. Each task is a transient job with one run, and only the planner
//! assigns it to a node. Capacity therefore cannot be allocated twice, and quotas and fair shares apply as
//! usual. A scheduler that needs resources to outlast its tasks makes a [`crate::reservation`].

mod capacity;
mod launch;
mod operation;
mod report;
mod session;

pub use gantry_model::offer::{Event, Offer, Progress, Report};
pub use launch::{Launch, launch};
pub use report::{find_task, reports};
pub use session::{Session, SubscribeRequest};

use gantry_model::names::InvalidName;
use gantry_model::team;

/// Returns the name of the job that backs a scheduler's task.
fn job_name(scheduler: &str, task: &str) -> String {
    format!("{scheduler}_{task}")
}

/// An error from [`check_names`].
#[derive(Debug, thiserror::Error)]
pub enum NameError {
    /// The scheduler name is invalid.
    #[error("invalid scheduler name {0:?}: expected up to 40 letters, digits and `-`")]
    Scheduler(String),
    /// The name of the owner is invalid.
    #[error("invalid owner: {0}")]
    Owner(InvalidName),
}

/// Validates a scheduler name and an owner name. The owner may be empty.
///
/// # Errors
///
/// Fails if either name is too long or contains invalid characters, or if the scheduler name is empty.
pub fn check_names(scheduler: &str, owner: &str) -> Result<(), NameError> {
    if team::check_name(scheduler).is_err() || scheduler.contains(['_', '.']) {
        return Err(NameError::Scheduler(scheduler.to_owned()));
    }
    if owner.is_empty() { Ok(()) } else { team::check_name(owner).map_err(NameError::Owner) }
}
