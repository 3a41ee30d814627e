//! `gantry up --exit-code-from tests`: runs an application until a container ends, as test runs in CI do. Meanwhile its
//! output is shown, and in the end everything is stopped.

use super::logs;
use super::wait::{ContainerExit, ends, newest};
use super::{Files, project, rm, stop};
use crate::command::parse;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use futures_util::StreamExt;
use gantry_compose::Project;
use gantry_compose::model::Condition;
use std::collections::BTreeSet;

/// Until when an application runs.
#[derive(Debug, Default, Args)]
#[group(skip)]
pub struct ExitCondition {
    /// Show the output until a container ends, then stop all. The exit status is that of the container
    #[arg(long)]
    abort_on_container_exit: bool,
    /// The same for a container that fails
    #[arg(long, conflicts_with = "abort_on_container_exit")]
    abort_on_container_failure: bool,
    /// The same, with the exit status of this service
    #[arg(long, value_name = "SERVICE")]
    exit_code_from: Option<String>,
}

impl ExitCondition {
    /// Whether the application runs on after the command.
    pub fn is_never(&self) -> bool {
        !self.abort_on_container_exit && !self.abort_on_container_failure && self.exit_code_from.is_none()
    }

    /// Removes the services of an earlier run, so that their containers do not count.
    pub async fn prepare(&self, project: &Project, context: &Context) -> Result<()> {
        if let Some(unknown) =
            self.exit_code_from.as_ref().filter(|name| !project.services.contains_key(*name))
        {
            return Err(Error::invalid(format!("--exit-code-from: no such service: {unknown}")));
        }
        // A node that is in no cluster yet has no services.
        if project::services(&project.name, context).await.unwrap_or_default().is_empty() {
            return Ok(());
        }
        let words = ["--force", "--stop"].map(str::to_owned).to_vec();
        rm::run(parse(words)?, Files::named(project.name.clone()), context).await
    }

    /// Follows an application that was started. `outcome` is how that went: what has failed may be what is waited for.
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
        let mut running: BTreeSet<String> =
            found.iter().filter(|end| end.is_running).map(|end| end.service.clone()).collect();
        match &outcome {
            // A job that others wait for is meant to end.
            Ok(()) => found.retain(|end| {
                self.exit_code_from.as_ref() == Some(&end.service) || !is_awaited(&end.service)
            }),
            Err(_) => found.retain(|end| !end.is_running && end.code != 0),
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
                // What has ended stays, because its output may not be read yet.
                if first.is_none() && !running.is_empty() {
                    let words = ["--quiet".to_owned()].into_iter().chain(running.clone()).collect();
                    stop::stop(parse(words)?, Files::named(project.name.clone()), context).await?;
                }
                first.get_or_insert(code);
                if self.exit_code_from.as_ref().is_none_or(|wanted| *wanted == service) {
                    return Ok(code);
                }
            }
            // Nothing has failed, or the one that is asked for never ran.
            Ok(first.map_or(0, |code| code.max(1)))
        };
        let code = logs::until(&project.name, lines, end, context).await?;
        Error::exit(code.unwrap_or(1))
    }
}
