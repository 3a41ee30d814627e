//! `gantry up --exit-code-from tests`: streams an application's logs until a container exits, then stops the
//! application. Intended for CI test runs.

use super::logs;
use super::wait::{ContainerExit, ends, newest};
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use futures_util::StreamExt;
use gantry_compose::Project;
use gantry_compose::model::Condition;
use gantry_deploy::{lifecycle, project, removal};
use std::collections::BTreeSet;

/// A container's service, and its exit code unless it is running.
type State = (String, Option<i64>);

/// Flags that stop the application when a container exits.
#[derive(Debug, Default, Args)]
#[group(skip)]
pub struct ExitCondition {
    /// Stream logs until any container exits, then stop all containers and return its exit code
    #[arg(long)]
    abort_on_container_exit: bool,
    /// Like --abort-on-container-exit, but only when a container fails
    #[arg(long, conflicts_with = "abort_on_container_exit")]
    abort_on_container_failure: bool,
    /// Return the exit code of the selected service container (implies --abort-on-container-exit)
    #[arg(long, value_name = "SERVICE")]
    exit_code_from: Option<String>,
}

/// Returns whether `name` is an active service, and not a job, which `up` does not start.
fn is_service(project: &Project, name: &str) -> bool {
    project.services.get(name).is_some_and(|it| it.triggers.is_none())
}

impl ExitCondition {
    /// Returns `true` if no exit condition is set. In that case the application keeps running after the
    /// command exits.
    pub fn is_never(&self) -> bool {
        !self.abort_on_container_exit && !self.abort_on_container_failure && self.exit_code_from.is_none()
    }

    /// Removes the project's services that a previous run has left stopped, so that their exited containers
    /// do not trigger the exit condition.
    pub async fn prepare(&self, project: &Project, context: &Context) -> Result<()> {
        if let Some(unknown) = self.exit_code_from.as_ref().filter(|name| !is_service(project, name)) {
            return Err(Error::invalid(format!("--exit-code-from: no such service: {unknown}")));
        }
        // Listing fails on a node that is not yet in a cluster, which has no services.
        let mut deployed = project::services(&project.name, context).await.unwrap_or_default();
        deployed.retain(|service| project.services.contains_key(project::key(service)));
        if !deployed.is_empty() {
            super::rm::retain_stopped(&project.name, &mut deployed, context).await?;
        }
        if deployed.is_empty() {
            return Ok(());
        }
        let services = Some(deployed.iter().map(|service| project::key(service).to_owned()).collect());
        removal::run(&project.name, removal::Options { services, ..Default::default() }, context).await
    }

    /// Returns the containers that can decide the exit code, after a deployment that ended with `outcome`.
    fn deciding(&self, project: &Project, outcome: &Result<()>, mut found: Vec<State>) -> Vec<State> {
        let is_awaited = |name: &String| {
            let mut others = project.services.values().filter_map(|other| other.depends_on.get(name));
            others.any(|on| on.condition == Condition::Completed)
        };
        let have_all_started = project
            .services
            .keys()
            .filter(|key| is_service(project, key))
            .all(|key| found.iter().any(|it| it.0 == *key));
        // A container with a port that exits before it listens fails the deployment even with code 0.
        let is_early = |name: &String| {
            let has_ports = project.services.get(name).is_some_and(|it| !it.ports.is_empty());
            self.abort_on_container_exit && has_ports && have_all_started && !is_awaited(name)
        };
        let selected = self.exit_code_from.as_ref();
        found.retain(|(name, code)| match (outcome, code) {
            // Jobs that other services depend on are expected to exit.
            (Ok(()), _) => selected == Some(name) || !is_awaited(name),
            (Err(Error::Stream(_)), Some(0)) => selected.map_or_else(|| is_early(name), |it| it == name),
            (Err(Error::Stream(_)), code) => code.is_some(),
            // The deployment was refused, so any exit is from an earlier run.
            (Err(_), _) => false,
        });
        // The order of exits that have already happened is unknown, so a success must not hide a failure.
        if selected.is_none() && found.iter().any(|it| it.1.is_some_and(|code| code != 0)) {
            found.retain(|it| it.1 != Some(0));
        }
        found
    }

    /// Streams logs until the exit condition is met.
    ///
    /// `outcome` is the result of the deployment. A deployment can fail because a container exited with a
    /// nonzero code. In that case, this function checks whether that container's exit meets the exit
    /// condition.
    pub async fn run(
        self,
        project: &Project,
        outcome: Result<()>,
        lines: &logs::Arguments,
        context: &Context,
    ) -> Result<()> {
        let mut found = newest(&project.name, &[], context).await.unwrap_or_default();
        found.retain(|end| is_service(project, &end.service));
        let mut running: BTreeSet<String> =
            found.iter().filter(|end| end.is_running).map(|end| end.service.clone()).collect();
        // Their schedules must end with the application.
        running.extend(project.services.keys().filter(|key| !is_service(project, key)).cloned());
        let state = |it: &ContainerExit| (it.service.clone(), (!it.is_running).then_some(it.code));
        let deciding = self.deciding(project, &outcome, found.iter().map(state).collect());
        found.retain(|it| deciding.contains(&state(it)));
        if found.is_empty() {
            return outcome;
        }
        let end = async {
            let (mut ends, mut first) = (ends(found), None);
            while let Some(ended) = ends.next().await {
                let ContainerExit { service, code, .. } = ended?;
                if self.abort_on_container_failure && code == 0 {
                    continue;
                }
                running.remove(&service);
                // Leave exited containers in place because their logs may not have been read yet.
                if first.is_none() && !running.is_empty() {
                    let mut options = lifecycle::Options::default();
                    options.request.services.extend(running.clone());
                    lifecycle::run(&project.name, lifecycle::Action::Stop, options, &context.quiet(true))
                        .await?;
                }
                first.get_or_insert(code);
                if self.exit_code_from.as_ref().is_none_or(|wanted| *wanted == service) {
                    return Ok(code);
                }
            }
            // Either no container failed or the selected service never ran.
            Ok(first.map_or(0, |code| code.max(1)))
        };
        let code = logs::until(&project.name, lines, end, context).await?;
        Error::exit(code.unwrap_or(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deciding_containers_depend_on_the_outcome_and_on_earlier_exits() {
        let found = [("passed", Some(0)), ("failed", Some(3)), ("running", None)];
        let found = found.map(|(name, code)| (name.to_owned(), code));
        let services = found.iter().map(|it| (it.0.clone(), Default::default())).collect();
        let project = Project { services, ..Project::default() };
        let deciding = |selected: Option<&str>, outcome| {
            let exit_code_from = selected.map(str::to_owned);
            let condition = ExitCondition { exit_code_from, ..ExitCondition::default() };
            Vec::from_iter(condition.deciding(&project, &outcome, found.to_vec()).into_iter().map(|it| it.0))
        };
        let failed = || Err(Error::Stream("a container exited".to_owned()));
        assert_eq!(deciding(None, Ok(())), ["failed", "running"]);
        assert_eq!(deciding(Some("passed"), Ok(())), ["passed", "failed", "running"]);
        assert_eq!(deciding(None, failed()), ["failed"]);
        assert_eq!(deciding(Some("passed"), failed()), ["passed", "failed"]);
        assert_eq!(deciding(Some("passed"), Err(Error::invalid("refused"))), [""; 0]);
    }
}
