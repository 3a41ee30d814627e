//! The alerts for applications that no longer follow their Git repository.

use super::{Alert, Severity};
use gantry_planner::State;
use gantry_resources::git_repository::{EnvironmentState, GitRepository};

/// How long the checks of a repository must have failed, in seconds.
const PENDING_SECS: u64 = 60;

pub fn evaluate(state: &State) -> impl Iterator<Item = Alert> {
    state.resources().all::<GitRepository>().flat_map(|repository| {
        let (name, status) = (&repository.metadata.name, repository.status);
        let production = status.environments.iter().find(|it| it.application == *name);
        let commit = production.filter(|it| it.state == EnvironmentState::Failed).map(|it| {
            Alert::new("GitDeploymentFailed", Severity::Warning, name)
                .summary(format!("Commit {} was not deployed as {name}.", it.short_commit()))
                .advice(format!("Push a fix. To see the cause, run `gantry git logs {name}`"))
                .since(it.updated_at)
        });
        let check = status.failing_since.map(|since| {
            let error = status.error.replace('\n', "; ");
            Alert::new("GitRepositoryFails", Severity::Warning, name)
                .summary(format!(
                    "The checks of Git repository {name} fail: {}.",
                    error.trim_end_matches('.')
                ))
                .advice("Fix the cause, or change the settings with `gantry git update`")
                .since(Some(since))
                .after(PENDING_SECS)
        });
        commit.into_iter().chain(check).map(move |alert| alert.owned_by(&repository.metadata.labels))
    })
}
