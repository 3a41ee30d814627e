//! `gantry compose logs`: the output of an application's containers, each line with its container. What a service wrote
//! before its last change is left out, as with containers that were replaced.

use super::containers::Nodes;
use super::{Files, project};
use crate::client::{Call, Query, frames, segment};
use crate::command::service::converge::is_current;
use crate::command::service::logs::Lines;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::units;
use clap::Args;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// How often new containers are looked for.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Go on until the command is interrupted
    #[arg(short, long)]
    follow: bool,
    /// Lines without the container's name
    #[arg(long)]
    no_log_prefix: bool,
    /// Only lines since then: a time, or how long ago, such as 42m
    #[arg(long)]
    since: Option<String>,
    /// Only lines until then
    #[arg(long)]
    until: Option<String>,
    /// So many of the last lines of each container
    #[arg(short = 'n', long, default_value = "all")]
    tail: String,
    /// Show when each line was written
    #[arg(short, long)]
    timestamps: bool,
    /// Only the container with this number
    #[arg(long)]
    index: Option<i64>,
    /// There are no colours. Scripts that were written for docker compose say so
    #[arg(long, hide = true)]
    no_color: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// A container that writes.
struct Writer {
    id: String,
    /// The id of its node.
    node: String,
    /// `web-1`.
    name: String,
    has_terminal: bool,
    order: (String, i64, String),
}

/// Prints the output.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files, context).await?;
    if arguments.follow {
        return until(&name, &arguments, std::future::pending::<Result<()>>(), context).await.map(drop);
    }
    let (width, nodes) = (width(&name, &arguments, context).await?, Nodes::read(context).await?);
    for writer in writers(&name, &arguments, context).await? {
        print(&writer, width, &arguments, &nodes).await?;
    }
    Ok(())
}

/// The width of the longest name. Jobs among the services are pointed out.
async fn width(name: &str, arguments: &Arguments, context: &Context) -> Result<usize> {
    let chosen = project::chosen(name, &arguments.services, context).await?;
    project::mention_jobs(&chosen, "logs");
    Ok(chosen.iter().map(|service| project::key(service).len() + 2).max().unwrap_or_default())
}

/// Prints what containers write, also new ones, until something has come to its end, and they have, too. Returns that, or
/// nothing if the application was removed.
pub async fn until<T>(
    name: &str,
    arguments: &Arguments,
    end: impl Future<Output = Result<T>>,
    context: &Context,
) -> Result<Option<T>> {
    let (width, nodes) = (width(name, arguments, context).await?, Nodes::read(context).await?);
    let mut all = writers(name, arguments, context).await?;
    let (mut result, mut known, mut followed) = (None, BTreeSet::new(), FuturesUnordered::new());
    tokio::pin!(end);
    loop {
        let new = all.into_iter().filter(|writer| known.insert(writer.id.clone()));
        let nodes = &nodes;
        followed.extend(new.map(|writer| async move { print(&writer, width, arguments, nodes).await }));
        if result.is_some() && followed.is_empty() {
            return Ok(result);
        }
        tokio::select! {
            Some(ended) = followed.next() => ended?,
            ended = &mut end, if result.is_none() => result = Some(ended?),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        all = match writers(name, arguments, context).await {
            // Nothing writes any more.
            Err(_) if followed.is_empty() => return Ok(result),
            // The managers may just be electing a leader.
            other => other.unwrap_or_default(),
        };
    }
}

/// The containers of the present versions of services, in the order of their numbers and ages.
async fn writers(name: &str, arguments: &Arguments, context: &Context) -> Result<Vec<Writer>> {
    let chosen = project::chosen(name, &arguments.services, context).await?;
    let tasks: Value = context.client.json(Call::get("/tasks").query(project::of_application(name)?)).await?;
    let writer = |task: &Value| {
        let service = chosen.iter().find(|service| service.text("ID") == task.text("ServiceID"))?;
        let has_written = !task.text("Status.ContainerStatus.ContainerID").is_empty()
            && match task.text("Status.State") {
                "ready" | "preparing" | "accepted" => false,
                // Following a container that has not started yet would end at once.
                "starting" => !arguments.follow || !task.text("Status.GantryCondition").is_empty(),
                _ => true,
            };
        // Compose keeps a container, and so its log, when it is restarted or stopped.
        let is_same = task.at("Spec.ContainerSpec") == service.at("Spec.TaskTemplate.ContainerSpec");
        let is_meant = arguments.index.is_none_or(|index| index == task.int("Slot"));
        let key = project::key(service);
        (has_written && is_meant && (is_same || is_current(task, service))).then(|| Writer {
            id: task.text("Status.ContainerStatus.ContainerID").to_owned(),
            node: task.text("NodeID").to_owned(),
            name: format!("{key}-{}", task.int("Slot")),
            has_terminal: service.flag("Spec.TaskTemplate.ContainerSpec.TTY"),
            order: (key.to_owned(), task.int("Slot"), task.text("CreatedAt").to_owned()),
        })
    };
    let mut writers: Vec<Writer> = tasks.list("").iter().filter_map(writer).collect();
    writers.sort_by(|a, b| a.order.cmp(&b.order));
    Ok(writers)
}

async fn print(writer: &Writer, width: usize, arguments: &Arguments, nodes: &Nodes) -> Result<()> {
    let moment = |text: &Option<String>| {
        text.as_deref().map(|text| units::parse_since(text, jiff::Timestamp::now())).transpose()
    };
    let query = Query::new()
        .set("stdout", 1)
        .set("stderr", 1)
        .set("tail", &arguments.tail)
        .option("since", moment(&arguments.since)?)
        .option("until", moment(&arguments.until)?)
        .flag("timestamps", arguments.timestamps)
        .flag("follow", arguments.follow);
    let call = Call::get(format!("/containers/{}/logs", segment(&writer.id))).query(query);
    let answer = match nodes.at(&writer.node).client.send(call).await {
        // It was removed meanwhile.
        Err(error) if error.is_not_found() => return Ok(()),
        answer => answer?,
    };
    let reader = frames::reader(answer);
    let lines = |to: Box<dyn io::Write + Send>| {
        let (name, is_bare) = (writer.name.clone(), arguments.no_log_prefix);
        Lines::new(to, move |line| if is_bare { line.to_owned() } else { format!("{name:<width$} | {line}") })
    };
    let copied = if writer.has_terminal {
        frames::copy_raw(reader, lines(Box::new(io::stdout()))).await
    } else {
        frames::copy_framed(reader, lines(Box::new(io::stdout())), lines(Box::new(io::stderr()))).await
    };
    copied.map_err(Error::printing(format!("read the output of {}", writer.name)))
}
