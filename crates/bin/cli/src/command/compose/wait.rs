//! `gantry compose wait`: waits until containers of services end. The exit status is that of the last one.

use super::containers::Nodes;
use super::{Files, down, project};
use crate::client::{Call, segment};
use crate::command::parse;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use gantry_api::container::WaitResponse;
use serde_json::Value;
use std::collections::BTreeMap;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Remove the application then
    #[arg(long)]
    down_project: bool,
    /// Services
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

/// Waits for the newest container of each slot. A job that has ended already is not waited for.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files.clone(), context).await?;
    let mut status = 0;
    let mut ends = ends(newest(&name, &arguments.services, context).await?);
    while let Some(ended) = ends.next().await {
        let ContainerExit { id, code, .. } = ended?;
        table::line(&format!("container {id:?} exited with status code {code}"));
        status = code;
    }
    if arguments.down_project {
        down::run(parse(Vec::new())?, files, context).await?;
    }
    Error::exit(status)
}

/// A container, and how it has ended or will end.
pub struct ContainerExit {
    /// The key of its service.
    pub service: String,
    /// Its id.
    pub id: String,
    /// Its exit status.
    pub code: i64,
    /// Whether it runs, as far as the managers know.
    pub is_running: bool,
    node: Context,
}

/// The newest container of each slot of services.
pub async fn newest(name: &str, services: &[String], context: &Context) -> Result<Vec<ContainerExit>> {
    let chosen = project::chosen(name, services, context).await?;
    let tasks: Value = context.client.json(Call::get("/tasks").query(project::of_application(name)?)).await?;
    let mut newest: BTreeMap<(&str, i64, &str), &Value> = BTreeMap::new();
    let id = |task: &Value| task.text("Status.ContainerStatus.ContainerID").to_owned();
    for task in tasks.list("").iter().filter(|task| !id(task).is_empty()) {
        let Some(service) = chosen.iter().find(|service| service.text("ID") == task.text("ServiceID")) else {
            continue;
        };
        let node = if task.int("Slot") == 0 { task.text("NodeID") } else { "" };
        let known = newest.entry((project::key(service), task.int("Slot"), node)).or_insert(task);
        if task.text("CreatedAt") > known.text("CreatedAt") {
            *known = task;
        }
    }
    if newest.is_empty() {
        return Err(Error::invalid(format!("no container of {name} runs")));
    }
    let nodes = Nodes::read(context).await?;
    let end = |((service, ..), task): (&(&str, i64, &str), &&Value)| ContainerExit {
        service: (*service).to_owned(),
        id: id(task),
        code: task.int("Status.ContainerStatus.ExitCode"),
        is_running: matches!(task.text("Status.State"), "starting" | "running"),
        node: nodes.at(task.text("NodeID")),
    };
    Ok(newest.iter().map(end).collect())
}

/// The ends of containers, as they come.
pub fn ends(of: Vec<ContainerExit>) -> impl Stream<Item = Result<ContainerExit>> + Unpin {
    of.into_iter().map(end).collect::<FuturesUnordered<_>>()
}

async fn end(known: ContainerExit) -> Result<ContainerExit> {
    let call = Call::post(format!("/containers/{}/wait", segment(&known.id)));
    match known.node.client.json::<WaitResponse>(call).await {
        // Its node has removed it. The managers know how it ended.
        Err(error) if error.is_not_found() => Ok(known),
        ended => Ok(ContainerExit { code: ended?.status_code, ..known }),
    }
}
