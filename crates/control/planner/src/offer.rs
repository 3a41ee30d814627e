//! Offers: schedulers of others choose nodes for their own tasks, as with Mesos (docs/teams.md).
//!
//! | module | what it decides |
//! |---|---|
//! | `capacity` | what is free for an owner |
//! | `session` | what a subscriber is told: offers, their ends, and the states of its tasks |
//! | `launch` | whether the leader takes tasks |
//! | `report` | the state of a task |
//!
//! Offers are optimistic. They follow from the state, bind nothing, and are not in the store. So a scheduler that hoards them or
//! dies harms nobody. A task is a transient job with one run, and the planner alone gives it its node. So two schedulers can't both
//! get the same room, and quotas and shares hold as for every task.

mod capacity;
mod launch;
mod report;
mod session;

pub use gantry_model::offer::{Event, Offer, Progress, Report};
pub use launch::{Launch, launch};
pub use report::{find_task, reports};
pub use session::{Session, SubscribeRequest};

use gantry_model::names::InvalidName;
use gantry_model::team;

/// The name of the job that stands for a task.
fn job_name(scheduler: &str, task: &str) -> String {
    format!("{scheduler}_{task}")
}

/// Why [`check_names`] fails.
#[derive(Debug, thiserror::Error)]
pub enum NameError {
    /// This name of a scheduler is invalid.
    #[error("invalid name {0:?} of a scheduler: expected up to 40 letters, digits and `-`")]
    Scheduler(String),
    /// The name of the owner is invalid.
    #[error("invalid owner: {0}")]
    Owner(InvalidName),
}

/// Checks the names of a scheduler and of its owner, which may be empty.
pub fn check_names(scheduler: &str, owner: &str) -> Result<(), NameError> {
    if team::check_name(scheduler).is_err() || scheduler.contains(['_', '.']) {
        return Err(NameError::Scheduler(scheduler.to_owned()));
    }
    if owner.is_empty() { Ok(()) } else { team::check_name(owner).map_err(NameError::Owner) }
}
