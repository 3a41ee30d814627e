//! `gantry compose logs`: prints an application's logs, prefixed with container names.
//!
//! Unless a flag asks for the past, logs from before a service's last update are not shown. This matches
//! Docker Compose, where scripts wait for a line of the new container.

use super::containers::Nodes;
use super::{Files, project};
use crate::client::frames;
use crate::command::service::converge::is_current;
use crate::command::service::log_search::{self, Selection};
use crate::command::service::logs::Lines;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::units;
use clap::Args;
use futures_util::stream::{FuturesUnordered, StreamExt};
use gantry_api::container::ContainerInspect;
use gantry_deploy::containers::container_id;
use gantry_endpoints::docker::{ContainerLogs, InspectContainer};
use gantry_endpoints::logs::{LogSource, SearchLogs};
use gantry_model::task::{Task, TaskState};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// Polling interval for discovering new containers.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Arguments of `gantry compose logs`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Don't print prefix in logs
    #[arg(long)]
    no_log_prefix: bool,
    #[command(flatten)]
    selection: Selection,
    /// Index of the container if the service has multiple replicas
    #[arg(long)]
    index: Option<u64>,
    /// Accepted for compatibility; output is never colored
    #[arg(long, hide = true)]
    no_color: bool,
    /// Services to show logs for [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Arguments {
    /// Selects all lines of `services`, including future ones.
    pub fn following(services: Vec<String>, timestamps: bool, no_log_prefix: bool) -> Self {
        Self {
            no_log_prefix,
            selection: Selection::following(timestamps),
            index: None,
            no_color: false,
            services,
        }
    }
}

/// A container whose logs are printed.
struct Writer {
    id: String,
    /// ID of the container's node.
    node: String,
    /// Log prefix, such as `web-1`.
    name: String,
    has_terminal: bool,
    /// The tasks that have run in the container, oldest first: their IDs and the times of their last status.
    runs: Vec<(String, String)>,
    /// Whether another task has taken the container over, and is about to start it.
    has_next_run: bool,
    /// Whether the container's task is running, as far as the managers know.
    is_running: bool,
    order: (String, u64, Option<gantry_model::time::Time>),
}

/// Prints the logs of the selected services.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let selection = &arguments.selection;
    if selection.follow {
        return until(&name, &arguments, std::future::pending::<Result<()>>(), context).await.map(drop);
    }
    if !selection.is_all() {
        let chosen = project::chosen(&name, &arguments.services, context).await?;
        super::mention_jobs(&chosen, "logs");
        if chosen.is_empty() {
            message!("Application {name} has no services. To see the logs of removed ones, add --all.");
            return Ok(());
        }
    }
    let (service, slot) = (arguments.services.clone(), arguments.index);
    let request = SearchLogs { application: Some(name), service, slot, ..selection.request()? };
    let prefixes = |sources: &[LogSource]| {
        let replicas = BTreeSet::from_iter(sources.iter().map(|it| (it.log.key(), it.log.slot)));
        let name = |LogSource { log, .. }: &LogSource| match replicas.len() == sources.len() {
            true => format!("{}-{}", log.key(), log.slot),
            false => format!("{}-{} {}", log.key(), log.slot, units::short_id(log.task_id.as_str())),
        };
        let width = sources.iter().map(|source| name(source).len()).max().unwrap_or_default();
        let prefix = |source| (!arguments.no_log_prefix).then(|| format!("{:<width$}", name(source)));
        sources.iter().map(prefix).collect()
    };
    log_search::print(request, prefixes, (selection.timestamps, false), context).await
}

/// Returns the width of the log prefix column. If any selected service is a job, also prints a hint to use
/// `gantry job logs`.
async fn width(name: &str, arguments: &Arguments, context: &Context) -> Result<usize> {
    let chosen = project::chosen(name, &arguments.services, context).await?;
    super::mention_jobs(&chosen, "logs");
    Ok(chosen.iter().map(|service| project::key(service).len() + 2).max().unwrap_or_default())
}

/// Follows the logs of the application's containers, including containers that start later. After the future
/// `end` completes and all log streams have closed, returns the result of `end`. If the application is
/// removed before `end` completes, returns `None`.
pub async fn until<T>(
    name: &str,
    arguments: &Arguments,
    end: impl Future<Output = Result<T>>,
    context: &Context,
) -> Result<Option<T>> {
    let (width, nodes) = (width(name, arguments, context).await?, Nodes::read(context).await?);
    let mut all = writers(name, arguments, context).await?;
    let (mut result, mut known, mut followed) = (None, BTreeMap::new(), FuturesUnordered::new());
    // The tasks whose streams have ended, each with the run that was printed.
    let mut idle = BTreeMap::new();
    tokio::pin!(end);
    loop {
        for writer in all {
            let Some(last) = writer.runs.last() else { continue };
            // A stream ends with its run. After a restart, continue where that run has ended.
            let since = match known.insert(writer.id.clone(), last.clone()) {
                None => None,
                Some((task, _)) if task == last.0 => {
                    let ended: Option<&Run> = idle.get(&task).filter(|_| writer.is_running);
                    let Some(ended) = ended else { continue };
                    // `docker restart` and `docker start` begin another run within the same task.
                    let now =
                        last_run(&writer, &nodes).await.filter(|now| now.started_at != ended.started_at);
                    let Some(now) = now else { continue };
                    // A stream can end before its node has recorded the exit.
                    let end = if ended.finished_at > ended.started_at {
                        ended.finished_at
                    } else {
                        now.finished_at
                    };
                    idle.remove(&task);
                    Some(end.to_string())
                }
                Some(seen) => Some(writer.runs.iter().find(|it| it.0 == seen.0).unwrap_or(&seen).1.clone()),
            };
            let nodes = &nodes;
            let task = last.0.clone();
            followed.push(async move {
                let before = last_run(&writer, nodes).await;
                print(&writer, since, width, arguments, nodes).await?;
                let run = before.zip(last_run(&writer, nodes).await);
                Ok::<_, Error>(
                    run.map(|(before, after)| (task, Run { started_at: before.started_at, ..after })),
                )
            });
        }
        if result.is_some() && followed.is_empty() {
            return Ok(result);
        }
        tokio::select! {
            Some(ended) = followed.next() => idle.extend(ended?),
            ended = &mut end, if result.is_none() => result = Some(ended?),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        all = match writers(name, arguments, context).await {
            // No log streams remain.
            Err(_) if followed.is_empty() => return Ok(result),
            // Tolerate transient errors such as a leader election.
            other => other.unwrap_or_default(),
        };
    }
}

/// Returns the containers that match each service's current spec, ordered by service, replica number and
/// creation time.
async fn writers(name: &str, arguments: &Arguments, context: &Context) -> Result<Vec<Writer>> {
    let chosen = project::chosen(name, &arguments.services, context).await?;
    let mut tasks = project::tasks(name, context).await?;
    tasks.retain(|task| task.container_id().is_some());
    tasks.sort_by_key(|task| (task.container_id().cloned(), task.created_at));
    let has_written = |task: &Task| match task.status.state {
        TaskState::Ready | TaskState::Preparing | TaskState::Accepted => false,
        // The log stream of a container that has not started yet would end immediately.
        TaskState::Starting => task.status.condition.is_some(),
        _ => true,
    };
    let writer = |all: &[Task]| {
        let (task, runs) = (all.last()?, &all[..=all.iter().rposition(has_written)?]);
        let service = chosen.iter().find(|service| service.id == task.service_id)?;
        let container = &service.spec.task_template.container_spec;
        // A replica that has moved to another node has left its log in another container.
        let is_same = task.spec.container_spec == *container;
        let is_meant = arguments.index.is_none_or(|index| index == task.slot);
        let key = project::key(service);
        let run = |task: &Task| {
            (task.id.to_string(), task.status.timestamp.map(|it| it.to_string()).unwrap_or_default())
        };
        (is_meant && (is_same || is_current(task, service))).then(|| Writer {
            id: container_id(task).to_owned(),
            node: task.node_id.to_string(),
            name: format!("{key}-{}", task.slot),
            has_terminal: container.as_ref().is_some_and(|it| it.tty),
            runs: runs.iter().map(run).collect(),
            has_next_run: runs.len() < all.len(),
            is_running: task.status.state == TaskState::Running,
            order: (key.to_owned(), task.slot, task.created_at),
        })
    };
    let containers = tasks.chunk_by(|a, b| container_id(a) == container_id(b));
    let mut writers: Vec<Writer> = containers.filter_map(writer).collect();
    writers.sort_by(|a, b| a.order.cmp(&b.order));
    Ok(writers)
}

/// When a container last started and last exited, by the clock of its node.
struct Run {
    started_at: jiff::Timestamp,
    finished_at: jiff::Timestamp,
}

/// Returns `None` if the container's node cannot tell, or another task has taken the container over.
async fn last_run(writer: &Writer, nodes: &Nodes) -> Option<Run> {
    let request = InspectContainer { id: writer.id.clone(), size: false };
    let ContainerInspect { config, state, .. } = nodes.at(&writer.node).client.call(request).await.ok()?;
    let task = config.labels.get("com.docker.swarm.task.id")?;
    writer.runs.last().filter(|(id, _)| task == id)?;
    Some(Run { started_at: state.started_at.parse().ok()?, finished_at: state.finished_at.parse().ok()? })
}

/// Follows a container's log, or all of it after `resume_at`.
async fn print(
    writer: &Writer,
    resume_at: Option<String>,
    width: usize,
    arguments: &Arguments,
    nodes: &Nodes,
) -> Result<()> {
    let (selection, pattern) = (&arguments.selection, arguments.selection.pattern()?);
    // The next run gets a stream of its own.
    let end = writer.runs.last().filter(|_| writer.has_next_run).map(|it| it.1.as_str());
    let call = ContainerLogs {
        id: writer.id.clone(),
        stdout: true,
        stderr: true,
        tail: Some(if resume_at.is_some() { "all" } else { &selection.tail }.to_owned()),
        since: log_search::time(resume_at.as_deref().or(selection.since.as_deref()))?,
        until: log_search::time(selection.until.as_deref().or(end))?,
        timestamps: selection.timestamps,
        follow: true,
        details: false,
    };
    let answer = match nodes.at(&writer.node).client.send(call).await {
        // The container has been removed since it was listed.
        Err(error) if error.is_not_found() => return Ok(()),
        // An unreachable node must not hide the logs of the other containers.
        Err(error @ Error::Daemon { status: 503, .. }) => {
            message!("WARNING: the logs of {} are incomplete: {}", writer.name, error.sentence());
            return Ok(());
        }
        answer => answer?,
    };
    let reader = frames::reader(answer);
    let lines = |to: Box<dyn io::Write + Send>| {
        let (name, is_bare) = (writer.name.clone(), arguments.no_log_prefix);
        Lines::new(to, move |line| if is_bare { line.to_owned() } else { format!("{name:<width$} | {line}") })
            .matching(pattern.clone(), usize::from(selection.timestamps))
    };
    let copied = if writer.has_terminal {
        frames::copy_raw(reader, lines(Box::new(io::stdout()))).await
    } else {
        frames::copy_framed(reader, lines(Box::new(io::stdout())), lines(Box::new(io::stderr())))
            .await
            .map_err(io::Error::from)
    };
    copied.map_err(Error::printing(format!("read the output of {}", writer.name)))
}
