//! `gantry compose wait`: blocks until service containers exit and returns the last exit code.

use super::containers::Nodes;
use super::{Files, down, project};
use crate::command::container::run::begin_wait;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use gantry_deploy::containers::{container_id, slot};

use gantry_model::task::TaskState;
use std::collections::BTreeMap;

/// Arguments of `gantry compose wait`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Remove the application after the containers stop
    #[arg(long)]
    down_project: bool,
    /// Services to wait for
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

/// Waits for the newest container of each replica to exit. Completed jobs are reported immediately.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.clone().name(context).await?;
    let mut status = 0;
    let mut ends = ends(newest(&name, &arguments.services, context).await?);
    while let Some(ended) = ends.next().await {
        let ContainerExit { id, code, .. } = ended?;
        table::line(&format!("container {id:?} exited with status code {code}"));
        status = code;
    }
    if arguments.down_project {
        down::run(down::Arguments::default(), files, context).await?;
    }
    Error::exit(status)
}

/// A container being waited on, with its exit status.
pub struct ContainerExit {
    /// Compose key of the container's service.
    pub service: String,
    /// Container ID.
    pub id: String,
    /// Exit code, meaningful only after the container has exited.
    pub code: i64,
    /// Whether the container was running according to the managers' latest task status.
    pub is_running: bool,
    node: Context,
}

/// Returns the newest container of each replica of the given services.
pub async fn newest(name: &str, services: &[String], context: &Context) -> Result<Vec<ContainerExit>> {
    let chosen = project::chosen(name, services, context).await?;
    let tasks = project::tasks(name, context).await?;
    let mut newest = BTreeMap::new();
    for task in tasks.iter().filter(|task| task.container_id().is_some()) {
        let Some(service) = chosen.iter().find(|service| service.id == task.service_id) else {
            continue;
        };
        let known = newest.entry((project::key(service), slot(task))).or_insert(task);
        if task.created_at > known.created_at {
            *known = task;
        }
    }
    if newest.is_empty() {
        return Err(Error::invalid(format!("application {name} has no containers to wait for")));
    }
    let nodes = Nodes::read(context).await?;
    let ends = newest.into_iter().map(|((service, _), task)| ContainerExit {
        service: service.to_owned(),
        id: container_id(task).to_owned(),
        code: task.status.container_status.as_ref().map_or(0, |it| it.exit_code),
        is_running: matches!(task.status.state, TaskState::Starting | TaskState::Running),
        node: nodes.at(task.node_id.as_str()),
    });
    Ok(ends.collect())
}

/// Returns a stream that yields each container as it exits.
pub fn ends(of: Vec<ContainerExit>) -> impl Stream<Item = Result<ContainerExit>> + Unpin {
    of.into_iter().map(end).collect::<FuturesUnordered<_>>()
}

async fn end(known: ContainerExit) -> Result<ContainerExit> {
    match begin_wait(&known.id, None, &known.node).await {
        // The container was already removed, so use the exit code recorded by the managers.
        Err(error) if error.is_not_found() => Ok(known),
        ended => Ok(ContainerExit { code: ended?.await?, ..known }),
    }
}
