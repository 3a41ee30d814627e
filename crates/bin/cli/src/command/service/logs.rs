//! `gantry service logs`: the logs of all tasks, with each line prefixed by its task and node.

use super::log_search::{self, Selection};
use crate::client::{Call, frames};
use crate::command::tasks::Names;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::units;
use clap::Args;
use gantry_endpoints::docker::{InspectService, InspectTask, ListTasks, ServiceLogs, TaskLogs};
use gantry_endpoints::logs::{LogSource, SearchLogs};
use gantry_model::service::Service;
use gantry_model::task::Task;
use parking_lot::Mutex;
use regex::Regex;
use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use tokio::io::AsyncWrite;

/// Arguments of `gantry service logs`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Show extra details provided to logs
    #[arg(long)]
    details: bool,
    /// Do not map IDs to Names in output
    #[arg(long)]
    no_resolve: bool,
    /// Do not include task IDs in output
    #[arg(long)]
    no_task_ids: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Do not neatly format logs
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    selection: Selection,
    /// Service or task
    #[arg(value_name = "SERVICE|TASK")]
    name: String,
}

/// Prints the log of a service or of one task.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (name, selection) = (&arguments.name, &arguments.selection);
    let can_search = !selection.follow && !arguments.details;
    let service = match context.client.call(InspectService { id: name.clone() }).await {
        Ok(service) => service,
        Err(error) if error.is_not_found() => {
            if let Ok(task) = context.client.call(InspectTask { id: name.clone() }).await {
                return stream(Source::Task(&task), &arguments, context).await;
            } else if can_search {
                return search(name, true, &arguments, context).await;
            }
            return Err(Error::invalid(format!("no such task or service: {name}")));
        }
        // Another team may have taken the name of a removed service.
        Err(Error::Daemon { status: 403, .. }) if can_search => {
            return search(name, true, &arguments, context).await;
        }
        Err(error) => return Err(error),
    };
    if !can_search || gantry_model::job::is_job(&service.spec) {
        return stream(Source::Service(&service), &arguments, context).await;
    }
    // A script that waits for a line must not find it in the log of an earlier service of this name.
    let reference = if selection.is_all() { &service.spec.name } else { service.id.as_str() };
    // The ends of a month's containers are not what `--tail` asks for.
    let is_all = selection.is_all() || selection.tail.parse::<usize>().is_err();
    match search(reference, is_all, &arguments, context).await {
        Err(error) if error.is_unknown_endpoint() => {
            stream(Source::Service(&service), &arguments, context).await
        }
        result => result,
    }
}

async fn search(service: &str, all: bool, arguments: &Arguments, context: &Context) -> Result<()> {
    let request = SearchLogs { service: vec![service.to_owned()], all, ..arguments.selection.request()? };
    let prefix = |LogSource { log, hostname }: &LogSource| {
        let (service, node) = match arguments.no_resolve {
            true => (log.service_id.as_str(), log.node_id.as_str()),
            false => (log.service_name.as_str(), hostname.as_str()),
        };
        let slot = if log.slot == 0 { log.node_id.to_string() } else { log.slot.to_string() };
        let task = match (arguments.no_task_ids, arguments.no_trunc) {
            (true, _) => String::new(),
            (_, true) => format!(".{}", log.task_id),
            _ => format!(".{}", units::short_id(log.task_id.as_str())),
        };
        (!arguments.raw).then(|| format!("{service}.{slot}{task}@{node}   "))
    };
    let prefixes = |sources: &[LogSource]| sources.iter().map(prefix).collect();
    log_search::print(request, prefixes, (arguments.selection.timestamps, true), context).await
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Service(&'a Service),
    Task(&'a Task),
}

/// Prints a stream of Docker's API.
async fn stream(source: Source<'_>, arguments: &Arguments, context: &Context) -> Result<()> {
    let (id, spec) = match source {
        Source::Service(it) => (it.id.to_string(), &it.spec.task_template),
        Source::Task(it) => (it.id.to_string(), &*it.spec),
    };
    let (selection, tty) = (&arguments.selection, spec.container_spec.as_ref().is_some_and(|it| it.tty));
    let (raw, pattern) = (arguments.raw || tty, selection.pattern()?);
    let (since, until) =
        (log_search::time(selection.since.as_deref())?, log_search::time(selection.until.as_deref())?);
    let (tail, details, timestamps, follow) =
        (Some(selection.tail.clone()), arguments.details || !raw, selection.timestamps, selection.follow);
    let call: Call = match source {
        Source::Service(_) => {
            ServiceLogs { id, stdout: true, stderr: true, since, until, timestamps, follow, tail, details }
                .into()
        }
        Source::Task(_) => {
            TaskLogs { id, stdout: true, stderr: true, since, until, timestamps, follow, tail, details }
                .into()
        }
    };
    let reader = frames::reader(context.client.send(call).await?);
    let labels = if raw { None } else { Some(Arc::new(Labels::read(arguments, context).await?)) };
    let words = usize::from(selection.timestamps) + usize::from(arguments.details || !raw);
    let lines = |to: Box<dyn io::Write + Send>| {
        let labels = labels.clone();
        let change = move |line: &str| labels.as_ref().map_or_else(|| line.to_owned(), |it| it.line(line));
        Lines::new(to, change).matching(pattern.clone(), words)
    };
    let (stdout, stderr) = (lines(Box::new(io::stdout())), lines(Box::new(io::stderr())));
    let result = match (tty, raw && pattern.is_none()) {
        (true, true) => frames::copy_raw(reader, tokio::io::stdout()).await,
        (true, false) => frames::copy_raw(reader, stdout).await,
        (false, true) => frames::copy_framed(reader, tokio::io::stdout(), tokio::io::stderr())
            .await
            .map_err(io::Error::from),
        (false, false) => frames::copy_framed(reader, stdout, stderr).await.map_err(io::Error::from),
    };
    result.map_err(Error::printing("read the log"))
}

/// Per-task log line prefixes.
struct Labels {
    by_task: Mutex<HashMap<String, String>>,
    names: Names,
    tasks: HashMap<String, Task>,
    timestamps: bool,
    details: bool,
    no_task_ids: bool,
    no_trunc: bool,
}

impl Labels {
    async fn read(arguments: &Arguments, context: &Context) -> Result<Labels> {
        let names = if arguments.no_resolve { Names::default() } else { Names::read(context).await? };
        let tasks = context
            .client
            .call(ListTasks::default())
            .await?
            .into_iter()
            .map(|task| (task.id.to_string(), task))
            .collect();
        Ok(Labels {
            by_task: Mutex::default(),
            names,
            tasks,
            timestamps: arguments.selection.timestamps,
            details: arguments.details,
            no_task_ids: arguments.no_task_ids,
            no_trunc: arguments.no_trunc,
        })
    }

    fn get(&self, task_id: &str, node_id: &str) -> String {
        let mut known = self.by_task.lock();
        let label = known.entry(task_id.to_owned()).or_insert_with(|| {
            let name = self.tasks.get(task_id).map(|task| self.names.task(task)).unwrap_or_default();
            let id = if self.no_trunc { task_id.to_owned() } else { units::short_id(task_id) };
            let dot = if name.is_empty() { "" } else { "." };
            let id = if self.no_task_ids { String::new() } else { format!("{dot}{id}") };
            format!("{name}{id}@{}", self.names.node(node_id))
        });
        label.clone()
    }

    /// Rewrites `[time ]key=value,key=value message` as `[time ]web.1.abc@node    | message`.
    fn line(&self, line: &str) -> String {
        let (time, rest) = match line.split_once(' ') {
            Some((time, rest)) if self.timestamps => (format!("{time} "), rest),
            _ => (String::new(), line),
        };
        let (details, message) = rest.split_once(' ').unwrap_or((rest, ""));
        let pairs: Vec<(&str, &str)> = details.split(',').filter_map(|pair| pair.split_once('=')).collect();
        let get = |key: &str| pairs.iter().find(|(k, _)| *k == key).map_or("", |(_, v)| *v);
        let label = self.get(get("com.docker.swarm.task.id"), get("com.docker.swarm.node.id"));
        let own: Vec<String> = pairs
            .iter()
            .filter(|(key, _)| self.details && !key.starts_with("com.docker.swarm."))
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let own = if own.is_empty() { String::new() } else { format!("{} ", own.join(",")) };
        format!("{time}{label}    | {own}{message}")
    }
}

/// A line-buffered writer that transforms each line.
pub struct Lines {
    to: Box<dyn io::Write + Send>,
    change: Box<dyn Fn(&str) -> String + Send>,
    /// A pattern, and the number of words that precede the text to which it applies.
    filter: Option<(Regex, usize)>,
    rest: Vec<u8>,
}

impl Lines {
    /// Creates a writer that passes each line through `change` and writes it to `to`.
    pub fn new(to: Box<dyn io::Write + Send>, change: impl Fn(&str) -> String + Send + 'static) -> Lines {
        Lines { to, change: Box::new(change), filter: None, rest: Vec::new() }
    }

    /// Drops the lines that do not match `pattern` after their first `words` words.
    pub fn matching(self, pattern: Option<Regex>, words: usize) -> Lines {
        Lines { filter: pattern.map(|pattern| (pattern, words)), ..self }
    }
}

impl AsyncWrite for Lines {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut task::Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.rest.extend_from_slice(bytes);
        while let Some(end) = self.rest.iter().position(|b| *b == b'\n') {
            let line: Vec<u8> = self.rest.drain(..=end).collect();
            let line = String::from_utf8_lossy(&line[..end]);
            let line = line.trim_end_matches('\r');
            let matches = |(pattern, words): &(Regex, usize)| {
                line.splitn(words + 1, ' ').last().is_some_and(|text| pattern.is_match(text))
            };
            if self.filter.as_ref().is_none_or(matches) {
                let text = (self.change)(line);
                writeln!(self.to, "{text}")?;
            }
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.to.flush())
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_line_names_its_task_and_node() {
        let task = json!({"ID": "task1", "ServiceID": "web", "Slot": 2});
        let labels = Labels {
            by_task: Mutex::default(),
            names: Names::default(),
            tasks: [("task1".to_owned(), serde_json::from_value(task).unwrap())].into(),
            timestamps: true,
            details: false,
            no_task_ids: false,
            no_trunc: false,
        };
        let line = labels.line(
            "2024-01-01T00:00:00Z com.docker.swarm.node.id=n,com.docker.swarm.task.id=task1 hello there",
        );
        assert_eq!(line, "2024-01-01T00:00:00Z web.2.task1@n    | hello there");
    }
}
