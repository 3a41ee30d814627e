//! The `/tasks` endpoints, plus task and service logs.

use super::containers::logs::{frame_or_raw, options, timestamp};
use crate::daemon::Shared;
use crate::routing::Routes;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use gantry_api::filters::Filters;
use gantry_api::stdcopy::Stream as Std;
use gantry_api::task::view;
use gantry_auth::resource::sees_task;
use gantry_auth::{PinnedId, Principal};
use gantry_cluster::{LogMessage, LogMessages, LogOptions, LogSource, public_task};
use gantry_endpoints::docker;
use gantry_http_server::hijack::frame_of;
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_model::id::ServiceId;
use gantry_model::network::Network;
use gantry_model::service::TaskRuntime;
use gantry_model::task::{Task, TaskState};
use gantry_planner::status::is_up_to_date;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListTasks, _>(list)
        .raw_endpoint::<docker::InspectTask, _>(inspect)
        .raw_endpoint::<docker::TaskLogs, _>(logs)
}

/// The filters that `GET /tasks` accepts.
const FILTERS: [&str; 8] =
    ["desired-state", "id", "label", "name", "node", "runtime", "service", "_up-to-date"];

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let mut filters = call.query.filters()?.only(&FILTERS)?;
    let state = daemon.cluster.state().await?;
    // Filters may refer to services and nodes by name, but tasks store only IDs.
    if filters.has("service") {
        let known = state.services().iter();
        widen(
            &mut filters,
            "service",
            known.map(|service| (service.id.as_str(), service.spec.name.as_str())),
        );
    }
    if filters.has("node") {
        let own = daemon.cluster.info().node_id.to_string();
        if filters.values("node").any(|name| name == "self") {
            filters.add("node", &own);
        }
        let known = state.nodes().iter();
        widen(&mut filters, "node", known.map(|node| (node.id.as_str(), node.description.hostname.as_str())));
    }
    let desired: Option<Vec<TaskState>> = filters
        .has("desired-state")
        .then(|| filters.values("desired-state").map(wanted_state).collect::<Result<_, _>>())
        .transpose()?;
    let up_to_date = filters.flag("_up-to-date")?.unwrap_or(false);
    // As in SwarmKit, match the labels of the task's service. `docker stack ps` relies on this.
    let labelled = |task: &Task| {
        filters.labels(state.service(&task.service_id).map_or(&task.labels, |s| &s.spec.labels))
    };
    let current = |task: &Task| state.service(&task.service_id).is_some_and(|s| is_up_to_date(s, task));
    // Managers also represent a standalone container's network attachment as a task. Hide those, because
    // Docker clients crash on a task without an image.
    let has_container = |task: &Task| task.spec.container_spec.is_some();
    let wanted = |task: &&Arc<Task>| {
        has_container(task)
            && matches(&filters, task)
            && labelled(task)
            && sees_task(&principal, &state, task)
            && desired.as_ref().is_none_or(|states| states.contains(&task.desired_state))
            && (!up_to_date || current(task))
    };
    // Use the per-service index, because clients that wait for a service poll several times a second.
    let mut found: Vec<&Arc<Task>> = if filters.has("service") {
        let services: BTreeSet<ServiceId> =
            filters.values("service").filter_map(|id| ServiceId::parse(id).ok()).collect();
        services.iter().flat_map(|id| state.tasks_of_service(id)).filter(wanted).collect()
    } else {
        state.tasks().iter().filter(wanted).collect()
    };
    found.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    let networks: Vec<Network> = state.networks().iter().map(|network| network.network.clone()).collect();
    let shown = |task: &Arc<Task>| shown(&public_task(task), &networks);
    stream::json(&found.into_iter().map(shown).collect::<Result<Vec<_>, _>>()?)
}

fn shown(task: &Task, networks: &[Network]) -> Result<Value, ApiError> {
    view(task, networks)
        .map_err(|error| ApiError::internal(format!("failed to serialize task {}: {error}", task.id)))
}

/// Extends the filter `name` with full IDs. If a filter value is the name or an ID prefix of an object in
/// `known`, adds that object's full ID to the filter.
fn widen<'a>(filters: &mut Filters, name: &str, known: impl Iterator<Item = (&'a str, &'a str)>) {
    let wanted: Vec<String> = filters.values(name).map(str::to_owned).collect();
    for (id, called) in known {
        if wanted.iter().any(|word| word == called || id.starts_with(word.as_str())) {
            filters.add(name, id);
        }
    }
}

fn wanted_state(word: &str) -> Result<TaskState, ApiError> {
    use TaskState::{Accepted, Complete, Ready, Remove, Running, Shutdown};
    // The other task states are never used as a desired state.
    let known = [Accepted, Ready, Running, Complete, Shutdown, Remove];
    let found = known.into_iter().find(|state| state.as_str() == word);
    found.ok_or_else(|| ApiError::bad_request(format!("invalid filter 'desired-state={word}'")))
}

fn matches(filters: &Filters, task: &Task) -> bool {
    let name = format!("{}.{}", task.service_name, task.slot);
    let full = format!("{name}.{}", task.id);
    filters.prefix("id", task.id.as_str())
        && filters.exact("service", task.service_id.as_str())
        && filters.exact("node", task.node_id.as_str())
        && (filters.prefix("name", &name)
            || filters.prefix("name", &full)
            || filters.exact("name", &task.name))
        && filters.exact("runtime", task.spec.runtime.unwrap_or(TaskRuntime::Container).as_str())
}

async fn inspect(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    let task = daemon.cluster.task(&id).await?;
    stream::json(&shown(&task, &daemon.cluster.networks().await?)?)
}

async fn logs(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let task = daemon.cluster.task(&id).await?;
    let tty = task.spec.container_spec.as_ref().is_some_and(|container| container.tty);
    let (options, shape) = log_stream(&call, tty)?;
    let messages = daemon.cluster.task_logs(task.id.as_str(), options).await?;
    Ok(shape.respond(messages, &call))
}

/// The line format of service and task logs.
pub(super) struct LineFormat {
    tty: bool,
    timestamps: bool,
    details: bool,
}

/// Parses the parameters of a service or task log request.
pub(super) fn log_stream(call: &RequestContext, tty: bool) -> Result<(LogOptions, LineFormat), ApiError> {
    let query = &call.query;
    let options = options(call)?;
    Ok((options, LineFormat { tty, timestamps: query.flag("timestamps"), details: query.flag("details") }))
}

impl LineFormat {
    /// Streams the log messages as an HTTP response.
    pub(super) fn respond(self, messages: LogMessages, call: &RequestContext) -> Response {
        let content_type = if self.tty || !call.since(42) { stream::RAW } else { stream::MULTIPLEXED };
        let chunks = messages.map(move |message| {
            Ok(match message {
                Ok(message) => self.encode(&message),
                Err(error) => frame_of(Std::System, format!("{error}\n").as_bytes()),
            })
        });
        stream::chunks(content_type, chunks)
    }

    fn encode(&self, message: &LogMessage) -> Bytes {
        let mut text = BytesMut::with_capacity(message.data.len() + 200);
        if self.timestamps {
            text.extend_from_slice(timestamp(message.time).as_bytes());
            text.extend_from_slice(b" ");
        }
        if self.details {
            // Clients parse these attributes to prefix each line with its task.
            let (node, service, task) = (&message.node_id, &message.service_id, &message.task_id);
            let details = format!(
                "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},com.docker.swarm.task.id={task} "
            );
            text.extend_from_slice(details.as_bytes());
        }
        text.extend_from_slice(&message.data);
        let std = match message.source {
            LogSource::Stdout => Std::Stdout,
            LogSource::Stderr => Std::Stderr,
        };
        frame_or_raw(self.tty, std, text.freeze())
    }
}
