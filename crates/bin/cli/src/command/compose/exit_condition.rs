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

impl ExitCondition {
    /// Returns `true` if no exit condition is set. In that case the application keeps running after the
    /// command exits.
    pub fn is_never(&self) -> bool {
        !self.abort_on_container_exit && !self.abort_on_container_failure && self.exit_code_from.is_none()
    }

    /// Removes the project's services that a previous run has left stopped, so that their exited containers
    /// do not trigger the exit condition.
    pub async fn prepare(&self, project: &Project, context: &Context) -> Result<()> {
        if let Some(unknown) =
            self.exit_code_from.as_ref().filter(|name| !project.services.contains_key(*name))
        {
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
        let is_awaited = |name: &String| {
            let mut others = project.services.values().filter_map(|other| other.depends_on.get(name));
            others.any(|on| on.condition == Condition::Completed)
        };
        let mut found = newest(&project.name, &[], context).await.unwrap_or_default();
        found.retain(|end| project.services.contains_key(&end.service));
        let mut running: BTreeSet<String> =
            found.iter().filter(|end| end.is_running).map(|end| end.service.clone()).collect();
        let have_all_started = project.services.keys().all(|key| found.iter().any(|it| it.service == *key));
        let decides_exit_code = |name: &String| match &self.exit_code_from {
            Some(wanted) => wanted == name,
            None => {
                let has_ports = project.services.get(name).is_some_and(|it| !it.ports.is_empty());
                self.abort_on_container_exit && has_ports && have_all_started && !is_awaited(name)
            }
        };
        match &outcome {
            // Ignore jobs that other services depend on, since they are expected to exit.
            Ok(()) => found.retain(|end| {
                self.exit_code_from.as_ref() == Some(&end.service) || !is_awaited(&end.service)
            }),
            // A container with a port that exits before it listens fails the deployment even with code 0.
            Err(Error::Stream(_)) => {
                found.retain(|end| !end.is_running && (end.code != 0 || decides_exit_code(&end.service)))
            }
            // The deployment was refused, so any exit is from an earlier run.
            Err(_) => found.clear(),
        }
        // The order of exits that have already happened is unknown, so a success must not hide a failure.
        if self.exit_code_from.is_none() && found.iter().any(|it| !it.is_running && it.code != 0) {
            found.retain(|it| it.is_running || it.code != 0);
        }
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
