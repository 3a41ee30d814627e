//! HTTP ingress state for the reverse proxies: services routed by hostname, and their tasks.

use super::mesh::{addresses_of, gateway_addresses};
use super::network::is_fallback;
use super::traffic::TrafficSplit;
use crate::allocator::declared_ports;
use crate::constraint::Constraints;
use crate::staging::strategy;
use crate::state::State;
use crate::status::{is_up_to_date, serves};
use crate::subnet::address_of;
use gantry_model::http_ingress::{self, Candidate, HttpIngressService, HttpIngressTask, task_port};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::job;
use gantry_model::node::Node;
use gantry_model::overlay::Transport;
use gantry_model::service::{PortConfig, PublishMode, Service, ServiceSpec};
use gantry_model::shared::Shared;
use gantry_model::task::Task;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a running task may take to open the port of a route, unless its health check allows more.
const START_PERIOD: Duration = Duration::from_secs(30);

/// Returns whether a node serves routes under this configuration.
pub fn is_ingress_node(config: &IngressConfig, node: &Node) -> bool {
    Constraints::parse(&config.constraints).is_ok_and(|constraints| constraints.met_by(node))
}

/// Builds the HTTP ingress state from scratch, sorted by ID.
pub fn whole(state: &State) -> Vec<Shared<HttpIngressService>> {
    let mut all =
        Vec::from_iter(state.persistent_services().filter_map(|it| service(state, it)).map(Shared::from));
    all.sort_unstable_by(|a: &Shared<HttpIngressService>, b| a.id.cmp(&b.id));
    all
}

/// Returns the part of a service that determines the ports of its routes.
fn routing(spec: &ServiceSpec) -> HttpIngressService {
    HttpIngressService {
        labels: http_ingress::labels(spec),
        ports: declared_ports(spec),
        ..Default::default()
    }
}

/// Returns [`HttpIngressTask::ports`]. A port that changes without new tasks applies to the existing ones.
fn changed_ports(service: &Service, task: &Task) -> Vec<(u16, u16)> {
    if is_up_to_date(service, task) {
        return Vec::new();
    }
    // The task has the labels from its creation, which may have been corrected since.
    let earlier = match service.previous_spec.as_ref().filter(|it| it.task_template == *task.spec) {
        Some(previous) => routing(previous),
        None => routing(&ServiceSpec {
            labels: task.service_labels.clone(),
            task_template: (*task.spec).clone(),
            ..service.spec.clone()
        }),
    };
    routing(&service.spec).changed_ports(&earlier)
}

/// A route to a service whose running tasks all refuse connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreachable {
    /// Names the port, and the addresses on which a container does listen.
    pub reason: String,
    /// How much of the start period is left for the newest task.
    pub start_period: Duration,
    /// Whether this is only about the new version of a blue-green or canary update.
    pub is_candidate: bool,
}

/// Returns why the reverse proxies cannot connect to any running task of a service or of its candidate, if
/// so. `port` is the one that the route names.
pub fn unreachable(
    state: &State,
    service: &Service,
    port: Option<u16>,
    now: Timestamp,
) -> Option<Unreachable> {
    let of_candidate =
        || service.staged_update.as_ref().and_then(|_| refusal(state, service, port, true, now));
    refusal(state, service, port, false, now).or_else(of_candidate)
}

fn refusal(
    state: &State,
    service: &Service,
    port: Option<u16>,
    is_candidate: bool,
    now: Timestamp,
) -> Option<Unreachable> {
    let mut newest = None::<(&Task, _, u16)>;
    let counts = |task: &Task| serves(state, task) && (!is_candidate || service.is_candidate(task));
    for task in state.tasks_of_service(&service.id).filter(|task| counts(task)) {
        let closed = task.status.container_status.as_ref()?.closed_ports.as_ref()?;
        let port = task_port(&changed_ports(service, task), routing(&service.spec).port(port));
        if !closed.ports.contains(&port) {
            return None;
        } else if newest.is_none_or(|(other, ..)| other.running_at < task.running_at) {
            newest = Some((task, closed, port));
        }
    }
    let (task, closed, port) = newest?;
    let cause = closed.explain(port);
    let check = task.spec.container_spec.as_ref().and_then(|container| container.healthcheck.as_ref());
    let of_check = check.and_then(|check| u64::try_from(check.start_period).ok()).map(Duration::from_nanos);
    let age = task.running_at.and_then(|time| Duration::try_from(now.duration_since(time.timestamp())).ok());
    let container =
        if is_candidate { "the new version, which must not be promoted" } else { "the container" };
    Some(Unreachable {
        is_candidate,
        reason: format!("the reverse proxy cannot connect to port {port} of {container}: {cause}"),
        start_period: START_PERIOD.max(of_check.unwrap_or_default()).saturating_sub(age.unwrap_or_default()),
    })
}

/// Returns what the reverse proxies need to know about a service, if anything.
pub fn service(state: &State, service: &Service) -> Option<HttpIngressService> {
    let parsed = state.settings(&service.id);
    let (is_routed, is_scaled) =
        (http_ingress::uses_http_ingress(&service.spec), parsed.autoscaling.is_some());
    if !is_routed && !is_scaled || job::is_transient(&service.spec) {
        return None;
    }
    let wakes = parsed.scales_to_zero(&service.spec);
    let those = |which: &dyn Fn(&Task) -> bool| -> Vec<HttpIngressTask> {
        let found = state.tasks_of_service(&service.id).filter(|task| which(task));
        let mut tasks: Vec<HttpIngressTask> = found
            .filter_map(|task| {
                // Only members can reach a service on an internal network, but the connection that wakes it
                // from zero still passes through the proxy.
                let inner = || task.networks_attachments.first().filter(|_| wakes).map(addresses_of);
                let addresses = gateway_addresses(state, task).or_else(inner)?;
                let ports = changed_ports(service, task);
                Some(HttpIngressTask { id: task.id.clone(), node: task.node_id.clone(), addresses, ports })
            })
            .collect();
        tasks.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        tasks
    };
    let split = TrafficSplit::new(state, service);
    let mut tasks = those(&|task| serves(state, task) && split.admits(task) && !service.is_candidate(task));
    if tasks.is_empty() {
        // A canary gets all requests while the stable version is down.
        tasks = those(&|task| serves(state, task) && split.admits(task));
    }
    if tasks.is_empty() {
        tasks = those(&|task| is_fallback(state, task) && split.admits(task));
    }
    let candidate = service.staged_update.as_ref().map(|_| Candidate {
        tasks: those(&|task| serves(state, task) && task.spec_version == service.spec_version),
        weight: split.candidate_weight,
        preview: strategy(&service.spec).preview,
    });
    let candidate = candidate.filter(|it| !it.tasks.is_empty() && (it.weight > 0 || it.preview));
    let meshed =
        |port: &&PortConfig| port.protocol == Transport::Tcp && port.publish_mode == PublishMode::Ingress;
    let meshed = service.endpoint.ports.iter().filter(meshed);
    let unfinished = state.tasks_of_service(&service.id).filter(|task| !task.status.state.is_terminal());
    let dead = unfinished.filter_map(|task| state.node(&task.node_id)).filter(|node| node.status.gone);
    let HttpIngressService { name, labels, application, team, aliases, .. } =
        HttpIngressService::from_labels(&service.spec);
    Some(HttpIngressService {
        id: service.id.clone(),
        name,
        labels: if is_routed { labels } else { BTreeMap::new() },
        relayed_ports: Vec::new(),
        application,
        team,
        aliases,
        ports: declared_ports(&service.spec),
        is_scaled,
        wakes,
        is_function: parsed.function.is_some(),
        vips: service.endpoint.virtual_ips.iter().filter_map(|vip| address_of(&vip.addr)).collect(),
        published: meshed.map(|port| (port.published_port, port.target_port)).collect(),
        tasks,
        candidate,
        dead: dead.map(|node| node.id.clone()).collect(),
    })
}
