//! `gantry compose restart`: replaces service containers one at a time, like a rolling update.

use super::deployment::Deployments;
use super::json_progress::Operation;
use super::labels::stored_dependencies;
use super::stop::{RedeployOptions, ServiceSelection, give_containers, redeploy, start_order};
use super::{Files, project};
use crate::command::service::update::read_spec;
use crate::context::Context;
use crate::error::Result;
use clap::Args;
use gantry_model::job::is_transient;
use gantry_resources::application::{Component, Recreate};
use serde_json::Value;

/// Arguments of `gantry compose restart`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Shutdown timeout in seconds [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Don't restart dependent services (`depends_on` with `restart: true`)
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    which: ServiceSelection,
}

/// Restarts the selected services by replacing their containers.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.which.quiet || files.is_quiet();
    let (name, project) = project::named(files, context).await?;
    let services = async || arguments.services(&name, context).await;
    let change = |stored: &Value, service: &mut Component| {
        give_containers(stored, &mut service.spec);
        service.depends_on = start_order(&service.spec);
        service.recreate = Recreate::Always;
    };
    redeploy(
        &Deployments::new(&name, is_quiet, context),
        RedeployOptions { timeout: arguments.timeout, ..arguments.which.options(Operation::Restart) },
        project.as_ref(),
        services,
        change,
        context,
    )
    .await
}

impl Arguments {
    /// Returns the services to restart.
    async fn services(&self, name: &str, context: &Context) -> Result<Vec<Value>> {
        let named = &self.which.services;
        let mut chosen = project::chosen(name, named, context).await?;
        if named.is_empty() {
            // Jobs are rerun only when named explicitly.
            chosen.retain(|service| {
                !read_spec(service).is_ok_and(|spec| spec.mode.is_job() || is_transient(&spec))
            });
        } else if !self.no_deps {
            let follows = |service: &Value| {
                let dependencies =
                    read_spec(service).map(|spec| stored_dependencies(&spec)).unwrap_or_default();
                dependencies.iter().any(|(other, on)| on.restart && named.contains(other))
                    && !named.iter().any(|key| key == project::key(service))
            };
            chosen.extend(project::services(name, context).await?.into_iter().filter(follows));
        }
        Ok(chosen)
    }
}
