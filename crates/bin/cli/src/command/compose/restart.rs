//! `gantry compose restart`: replaces the containers of services, one after the other, as an update does.

use super::deployment::restarts_with;
use super::stop::{ServiceSelection, give_containers};
use super::{Files, grace_period, project, rollout};
use crate::client::Query;
use crate::command::service::update;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use clap::Args;
use gantry_compose::application::LABEL_NEEDS;
use serde_json::Value;
use std::collections::BTreeSet;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Kill what still runs after so many seconds [default: the services' grace period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Leave out the services that start again with the named ones, as `depends_on` says with `restart: true`
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    which: ServiceSelection,
}

/// Replaces the containers.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.which.quiet || files.is_quiet();
    let name = project::name(files, context).await?;
    let _turn = project::lock(&name, true, context).await?;
    let wanted = &arguments.which.services;
    let mut chosen = project::chosen(&name, wanted, context).await?;
    // Those that have done their work are run again only if somebody asks for them.
    let runs_on = |service: &Value| service.text("Spec.TaskTemplate.RestartPolicy.Condition") != "none";
    chosen.retain(|service| !wanted.is_empty() || runs_on(service));
    if !wanted.is_empty() && !arguments.no_deps {
        let named: BTreeSet<String> = wanted.iter().cloned().collect();
        let follows = |service: &Value| {
            let needs = service.at("Spec.Labels").get(LABEL_NEEDS).and_then(Value::as_str);
            needs.is_some_and(|needs| restarts_with(needs, &named)) && !named.contains(project::key(service))
        };
        let others = project::services(&name, context).await?;
        chosen.extend(others.into_iter().filter(follows));
    }
    for service in &chosen {
        let mut spec = update::read_spec(service)?;
        give_containers(service, &mut spec);
        spec.task_template.force_update += 1;
        grace_period::give(service.text("ID"), arguments.timeout, context).await?;
        let query = Query::new().set("version", service.int("Version.Index")).set("registryAuthFrom", "spec");
        update::send(service.text("ID"), &spec, query, None, context).await?;
    }
    let keys = chosen.iter().map(|service| project::key(service).to_owned()).collect();
    rollout::wait(&name, keys, is_quiet, context).await
}
