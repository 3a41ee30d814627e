//! HTTP ingress state for the reverse proxies: services routed by hostname, and their tasks.

use super::mesh::{addresses_of, gateway_addresses};
use super::network::is_fallback;
use super::traffic::TrafficSplit;
use crate::allocator::declared_ports;
use crate::constraint::Constraints;
use crate::staging::strategy;
use crate::state::State;
use crate::status::serves;
use crate::subnet::address_of;
use gantry_model::http_ingress::{self, Candidate, HttpIngressService, HttpIngressTask};
use gantry_model::ingress_config::{DEFAULT_NAME, EntryPointConfig, IngressConfig};
use gantry_model::job;
use gantry_model::node::Node;
use gantry_model::overlay::Transport;
use gantry_model::service::{PortConfig, PublishMode, Service};
use gantry_model::shared::Shared;
use gantry_model::task::Task;
use gantry_resources::Resource;
use std::collections::BTreeMap;

/// Returns the cluster's ingress configuration, or `None` if it has none.
///
/// A stored configuration that does not parse may have restricted access. It is replaced by one with an
/// undefined default middleware, for which the reverse proxies disable all HTTP routes, and which only
/// managers get.
pub fn ingress_config(state: &State) -> Option<Shared<IngressConfig>> {
    let config =
        match state.resources().of_kind(IngressConfig::KIND).get(DEFAULT_NAME)?.typed::<IngressConfig>() {
            Ok(config) => config.spec.clone(),
            Err(_) => {
                let middlewares = vec!["invalid-ingress-config".to_owned()];
                let http = EntryPointConfig { middlewares, ..EntryPointConfig::default() };
                let constraints = vec!["node.role==manager".to_owned()];
                IngressConfig { https: http.clone(), http, constraints, ..IngressConfig::default() }
            }
        };
    Some(config.into())
}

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
                Some(HttpIngressTask { id: task.id.clone(), node: task.node_id.clone(), addresses })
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
