//! `GET /live`: streams the cluster state over a WebSocket. The stream includes only the objects that the
//! user may read.
//!
//! The first message is a full snapshot. Each later message contains the new objects, the changed objects and
//! the IDs of removed objects. Objects are sent as compact summary rows, so that displaying thousands of
//! tasks stays cheap.

use crate::Dashboard;
use crate::access::WEBSOCKET_PROTOCOL;
use crate::{Session, Site};
use axum::extract::State;
use futures_util::stream;
use gantry_auth::Principal;
use gantry_auth::resource::{sees_service, sees_task};
use gantry_compose::application::{LABEL_PROJECT, LABEL_STACK};
use gantry_http_server::{Hijack, Reply, websocket};
use gantry_model::job;
use gantry_model::node::Node;
use gantry_model::service::{Service, ServiceMode};
use gantry_model::task::{Task, TaskState};
use gantry_planner::status::finished_tasks;
use gantry_rbac::{Kind, Operation, Verb};
use http::HeaderMap;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio_tungstenite::tungstenite::protocol::Message;

/// The minimum interval between messages.
const MIN_SEND_INTERVAL: Duration = Duration::from_millis(250);
/// If this many consecutive polls find no change, the server sends an empty message. The message lets both
/// the server and the browser detect a dead connection.
const KEEPALIVE_TICKS: u32 = 40;
/// The service labels that hold the application name.
const APPLICATION_LABELS: [&str; 2] = [LABEL_PROJECT, LABEL_STACK];

/// Accepts the WebSocket and streams changes until the browser disconnects or the session ends.
pub async fn live(
    State(site): State<Site>,
    axum::Extension(session): axum::Extension<Session>,
    headers: HeaderMap,
    hijack: Hijack,
) -> Reply {
    let handshake = websocket::Handshake::read(&headers, websocket::Payload::Text)?;
    let dashboard = site.dashboard;
    let mut response = hijack.upgrade("websocket", async move |connection| {
        let changes = stream::unfold(
            (Arc::clone(&dashboard), session.principal.clone(), SentState::default()),
            async |(dashboard, principal, mut picture)| {
                let text = picture.next(&dashboard, &principal).await?;
                Some((Message::text(text), (dashboard, principal, picture)))
            },
        );
        tokio::select! {
            () = websocket::send_messages(connection, Box::pin(changes)) => {}
            () = dashboard.access.over(&dashboard, &session) => {}
        }
    })?;
    handshake.accept_as(WEBSOCKET_PROTOCOL, &mut response);
    Ok(response)
}

/// The state that was last sent to the browser.
#[derive(Debug, Default)]
struct SentState {
    is_begun: bool,
    /// A hash of the data last sent for each object, keyed by object ID. Used to detect changes.
    rows: HashMap<String, u64>,
    here: u64,
}

/// A WebSocket message that lists the changes since the previous message.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    #[serde(skip_serializing_if = "Option::is_none")]
    here: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    services: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tasks: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gone: Vec<String>,
}

impl Change {
    fn is_empty(&self) -> bool {
        let lists = [&self.nodes, &self.services, &self.tasks];
        self.here.is_none() && self.gone.is_empty() && lists.iter().all(|list| list.is_empty())
    }
}

impl SentState {
    /// Waits for a change and returns it as JSON. Permissions are reevaluated on every poll.
    async fn next(&mut self, dashboard: &Dashboard, principal: &Principal) -> Option<String> {
        for look in 0.. {
            if std::mem::replace(&mut self.is_begun, true) {
                tokio::time::sleep(MIN_SEND_INTERVAL).await;
            }
            let principal = principal.by_now(&dashboard.authorizer).ok()?;
            let change = gantry_task::block_in_place(|| self.change(dashboard, &principal));
            if !change.is_empty() || look == KEEPALIVE_TICKS {
                return serde_json::to_string(&change).ok();
            }
        }
        None
    }

    fn change(&mut self, dashboard: &Dashboard, principal: &Principal) -> Change {
        let mut change = Change::default();
        let here = raw(&here(dashboard, principal));
        let mark = hash(&here);
        if std::mem::replace(&mut self.here, mark) != mark {
            change.here = Some(here);
        }
        let mut seen = HashMap::with_capacity(self.rows.len());
        let mut tell = |id: &str, row: Box<RawValue>, list: &mut Vec<Box<RawValue>>| {
            let mark = hash(&row);
            if self.rows.get(id) != Some(&mark) {
                list.push(row);
            }
            seen.insert(id.to_owned(), mark);
        };
        let sees_nodes = principal.permissions.reach(Verb::Read, Kind::Node);
        for node in dashboard.cluster.known_nodes().into_iter().filter(|_| sees_nodes) {
            tell(node.id.as_str(), raw(&node_row(&node)), &mut change.nodes);
        }
        if let Some(state) = dashboard.cluster.known_state() {
            for service in state.services().iter().filter(|service| sees_service(principal, &service.spec)) {
                tell(service.id.as_str(), raw(&service_row(service)), &mut change.services);
            }
            // Show a stopping task until it has exited, and a completed task while it still counts toward its
            // service.
            let finished = state.persistent_services().flat_map(|service| finished_tasks(&state, service));
            let finished: HashSet<&str> = finished.map(|task| task.id.as_str()).collect();
            let is_shown = |task: &&Arc<Task>| {
                let is_current =
                    task.desired_state <= TaskState::Complete || !task.status.state.is_terminal();
                task.operation.is_none() && (is_current || finished.contains(task.id.as_str()))
            };
            for task in
                state.tasks().iter().filter(is_shown).filter(|task| sees_task(principal, &state, task))
            {
                tell(task.id.as_str(), raw(&task_row(task)), &mut change.tasks);
            }
        }
        change.gone = self.rows.keys().filter(|id| !seen.contains_key(*id)).cloned().collect();
        self.rows = seen;
        change
    }
}

fn raw(row: &impl Serialize) -> Box<RawValue> {
    to_raw_value(row).unwrap_or_default()
}

fn hash(row: &RawValue) -> u64 {
    let mut hasher = DefaultHasher::new();
    row.get().hash(&mut hasher);
    hasher.finish()
}

/// The node that serves the dashboard.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LocalNode<'a> {
    name: &'a str,
    #[serde(rename = "NodeID")]
    node_id: String,
    version: &'static str,
    /// The swarm state, as in the `Swarm` response header.
    swarm: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
    /// The logged-in user, or `None` if the cluster has no users.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// If the user may not read what spans all teams, the reason for the denial. The frontend then stops
    /// requesting that, because the denied requests would flood the audit log.
    #[serde(skip_serializing_if = "Option::is_none")]
    no_system: Option<String>,
    /// Whether the user may read some services, and so their alerts and charts.
    has_services: bool,
}

/// Returns the RBAC operation that controls read access to cluster-wide data.
fn system() -> Operation<'static> {
    Operation::on_all(Verb::Read, Kind::System)
}

fn here<'d>(dashboard: &'d Dashboard, principal: &Principal) -> LocalNode<'d> {
    let info = dashboard.cluster.info();
    LocalNode {
        name: &dashboard.name,
        node_id: info.node_id.to_string(),
        version: env!("CARGO_PKG_VERSION"),
        swarm: dashboard.cluster.info().swarm_header(),
        error: info.error,
        user: principal.policy.has_users().then(|| principal.name()),
        no_system: (!principal.may(&system())).then(|| principal.explain(&system()).message),
        has_services: principal.permissions.reach(Verb::Read, Kind::Service),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    addr: &'a str,
    role: &'static str,
    availability: &'static str,
    state: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    leader: bool,
    /// Whether the other managers can reach this manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    reachability: Option<String>,
    #[serde(rename = "NanoCPUs")]
    nano_cpus: i64,
    memory_bytes: i64,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    paths: &'a [gantry_model::node::PathProblem],
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    data_path_down: bool,
    /// The URL of the manager's own dashboard, if it serves one.
    #[serde(skip_serializing_if = "Option::is_none")]
    dashboard: Option<String>,
}

fn node_row(node: &Node) -> NodeRow<'_> {
    let manager = node.manager_status.as_ref();
    NodeRow {
        id: node.id.as_str(),
        name: &node.description.hostname,
        addr: &node.status.addr,
        role: node.spec.role.as_str(),
        availability: node.spec.availability.as_str(),
        state: node.status.state.to_string(),
        message: &node.status.message,
        leader: manager.is_some_and(|manager| manager.leader),
        reachability: manager.and_then(|manager| manager.reachability).map(|word| word.to_string()),
        nano_cpus: node.description.resources.nano_cpus,
        memory_bytes: node.description.resources.memory_bytes,
        paths: &node.paths,
        data_path_down: node.data_path_down,
        dashboard: manager.and_then(|_| node.addresses().find(|address| address.starts_with("https://"))),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    application: &'a str,
    image: &'a str,
    /// The ID to which the image is pinned. Nodes that fetched it from a peer do not know its name.
    #[serde(rename = "ImageID", skip_serializing_if = "str::is_empty")]
    image_id: &'a str,
    mode: &'static str,
    /// Whether the service is a Gantry job, whose executions are recorded as runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_runs: bool,
    /// Whether the service's replicas are members.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_stateful: bool,
    /// Whether the service has plans.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_plans: bool,
    /// The desired number of replicas or completions, or `None` in global mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    wanted: Option<u64>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    ports: &'a [gantry_model::service::PortConfig],
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<&'a gantry_model::service::UpdateStatus>,
    /// Whether a blue-green or canary update is ready for promotion, or `None` if there is no such update.
    #[serde(skip_serializing_if = "Option::is_none")]
    awaits_promotion: Option<bool>,
}

fn service_row(service: &Service) -> ServiceRow<'_> {
    let spec = &service.spec;
    let label = |name: &&str| spec.labels.get(*name).map(String::as_str);
    let wanted = match spec.mode {
        _ if job::is_transient(spec) => Some(0),
        ServiceMode::Replicated { .. } => service.replicas(),
        ServiceMode::ReplicatedJob { total_completions, .. } => Some(total_completions),
        ServiceMode::Global | ServiceMode::GlobalJob => None,
    };
    ServiceRow {
        id: service.id.as_str(),
        name: &spec.name,
        application: APPLICATION_LABELS.iter().find_map(label).unwrap_or_default(),
        image: spec.task_template.container_spec.as_ref().map_or("", |container| &container.image),
        image_id: spec.task_template.container_spec.as_ref().map_or("", |container| &container.image_id),
        mode: spec.mode.as_str(),
        has_runs: job::is_job(spec),
        is_stateful: spec.is_stateful(),
        has_plans: !service.plans.is_empty(),
        wanted,
        ports: &service.endpoint.ports,
        update: service.update_status.as_ref(),
        awaits_promotion: service.staged_update.as_ref().map(|staged| staged.awaits_promotion),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    #[serde(rename = "ServiceID", skip_serializing_if = "str::is_empty")]
    service_id: &'a str,
    #[serde(rename = "NodeID", skip_serializing_if = "str::is_empty")]
    node_id: &'a str,
    slot: u64,
    state: &'static str,
    desired: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
    #[serde(rename = "ContainerID", skip_serializing_if = "Option::is_none")]
    container_id: Option<&'a str>,
}

fn task_row(task: &Task) -> TaskRow<'_> {
    let container = task.status.container_status.as_ref();
    TaskRow {
        id: task.id.as_str(),
        service_id: task.service_id.as_str(),
        node_id: task.node_id.as_str(),
        slot: task.slot,
        // Show the container's condition, so that an unhealthy or stopped task does not appear to be running.
        state: match task.status.condition {
            Some(condition) if !task.status.state.is_terminal() => condition.as_str(),
            _ => task.status.state.as_str(),
        },
        desired: task.desired_state.as_str(),
        error: &task.status.err,
        since: task.status.timestamp.map(|time| time.to_string()),
        container_id: container.map(|container| container.container_id.as_str()),
    }
}
