//! HTTP ingress: services exposed by hostname. A reverse proxy on each node routes requests to tasks
//! according to the service's labels.

use crate::id::{NodeId, ServiceId, TaskId};
use crate::list::{Keyed, ListChange};
use crate::service::{LABEL_STACK, ServiceSpec};
use crate::shared::Shared;
use crate::team::TEAM_LABEL;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Prefixes of routing labels. Traefik's labels are also supported.
const PREFIXES: [&str; 2] = ["gantry.http.", "traefik."];

/// The label for the container port of all of a service's routes.
const PORT_LABEL: &str = "gantry.http.port";

/// Prefix of autoscaler labels.
pub const SCALE_PREFIX: &str = "gantry.scale.";

/// Label that marks a secret as a PEM certificate and key. The certificate lists its own hostnames. If the
/// value is a hostname of the dashboard, the secret stays on the managers.
pub const CERTIFICATE_LABEL: &str = "gantry.http.certificate";

/// Label on secrets obtained through ACME. Its value is the ACME server's address.
pub const ACME_LABEL: &str = "gantry.http.acme";

/// Label on the secret of the ACME account. Its value is the contact address that the server has.
pub const ACME_CONTACT_LABEL: &str = "gantry.http.acme-contact";

/// Label on configs that hold an ACME challenge response. Its value is the challenge token.
pub const CHALLENGE_LABEL: &str = "gantry.http.challenge";

/// Label on ACME challenge configs. Its value is the hostname being validated.
pub const CHALLENGE_HOST_LABEL: &str = "gantry.http.challenge-host";

/// A service that receives requests from the reverse proxies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpIngressService {
    /// Service ID.
    pub id: ServiceId,
    /// Service name.
    pub name: String,
    /// Routing labels.
    pub labels: BTreeMap<String, String>,
    /// On a node that gets no labels because it serves no routes, the container ports that the labels name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub relayed_ports: Vec<u16>,
    /// The application (stack) that the service belongs to. Empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub application: String,
    /// The team that owns the service, unless it is the default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The service's networks, each with the service's aliases on it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub aliases: BTreeMap<String, Vec<String>>,
    /// Declared TCP ports of the service's containers.
    #[serde(default)]
    pub ports: Vec<u16>,
    /// Whether the autoscaler needs request metrics for the service.
    #[serde(default)]
    pub is_scaled: bool,
    /// Whether the service scales up from zero on demand. If so, the reverse proxy intercepts connections to
    /// the service while it has no tasks.
    #[serde(default)]
    pub wakes: bool,
    /// Whether the service is a function. If so, the reverse proxy passes the client's address along with
    /// each connection.
    #[serde(default)]
    pub is_function: bool,
    /// Virtual IP addresses.
    #[serde(default)]
    pub vips: Vec<IpAddr>,
    /// TCP ports published in the routing mesh, as (published port, container port).
    #[serde(default)]
    pub published: Vec<(u16, u16)>,
    /// Tasks that accept requests. Excludes tasks that are shutting down.
    #[serde(default)]
    pub tasks: Vec<HttpIngressTask>,
    /// The new version of a blue-green or canary update, if it may receive requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate: Option<Candidate>,
    /// Nodes that failed while running the service's tasks. In-flight requests to these nodes will get no
    /// response.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub dead: BTreeSet<NodeId>,
}

/// Container port used if neither the labels nor the service specify one.
const DEFAULT_PORT: u16 = 80;

impl HttpIngressService {
    /// Creates a partial service that has only the names and routing labels from `spec`. These fields are
    /// sufficient to parse the service's routes.
    pub fn from_labels(spec: &ServiceSpec) -> Self {
        let networks = spec.task_template.networks.iter();
        Self {
            name: spec.name.clone(),
            labels: labels(spec),
            application: application(&spec.labels).to_owned(),
            team: spec.labels.get(TEAM_LABEL).cloned(),
            aliases: networks.map(|network| (network.target.clone(), network.aliases.clone())).collect(),
            ..Self::default()
        }
    }

    /// Returns the labels that name the service's team and application.
    pub fn owner_labels(&self) -> BTreeMap<String, String> {
        let application = Some(self.application.clone()).filter(|it| !it.is_empty());
        let all = [(TEAM_LABEL, self.team.clone()), (LABEL_STACK, application)];
        all.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }

    /// Returns whether the service has the alias `name` on a network that it shares with `peer`.
    pub fn has_alias(&self, name: &str, peer: &Self) -> bool {
        let shared = self.aliases.iter().filter(|(network, _)| peer.aliases.contains_key(*network));
        shared.flat_map(|(_, aliases)| aliases).any(|alias| alias.eq_ignore_ascii_case(name))
    }

    /// Returns whether the service belongs to `application`. An empty name matches no service.
    pub fn belongs_to(&self, application: &str) -> bool {
        !application.is_empty() && self.application == application
    }

    /// Returns the container port to forward requests to. If `asked` is `None`, uses the first declared port,
    /// or 80 if the service declares no ports.
    pub fn port(&self, asked: Option<u16>) -> u16 {
        asked.or_else(|| self.ports.first().copied()).unwrap_or(DEFAULT_PORT)
    }

    /// Returns what a node needs that serves no routes, but relays the requests of other nodes to its tasks.
    /// The labels are left out, because they may have password hashes and tokens.
    #[must_use]
    pub fn without_routes(&self) -> Self {
        Self { labels: BTreeMap::new(), relayed_ports: self.routed_ports(), ..self.clone() }
    }

    /// Returns the container ports that the routing labels name, or else the default port.
    pub fn routed_ports(&self) -> Vec<u16> {
        match self.has_routes() {
            true => self.ports_by_label().into_values().collect(),
            false => self.relayed_ports.clone(),
        }
    }

    fn ports_by_label(&self) -> BTreeMap<&str, u16> {
        let labels = self.labels.iter().filter(|(key, _)| {
            *key == PORT_LABEL || key.to_ascii_lowercase().ends_with(".loadbalancer.server.port")
        });
        let ports =
            BTreeMap::from_iter(labels.filter_map(|(key, it)| Some((key.as_str(), it.trim().parse().ok()?))));
        if ports.is_empty() { [(PORT_LABEL, self.port(None))].into() } else { ports }
    }

    /// Returns [`HttpIngressTask::ports`] for the tasks of `earlier`, another version of this service.
    pub fn changed_ports(&self, earlier: &Self) -> Vec<(u16, u16)> {
        let (new, old) = (self.ports_by_label(), earlier.ports_by_label());
        let only = old.values().next().filter(|_| old.len() == 1 && new.len() == 1);
        let pairs = new.iter().filter_map(|(key, port)| Some((*port, *old.get(key).or(only)?)));
        pairs.filter(|(new, old)| new != old && self.has_routes() && earlier.has_routes()).collect()
    }

    /// Returns whether the service has routing labels.
    pub fn has_routes(&self) -> bool {
        !self.labels.is_empty()
    }
}

/// A version of a service that has not been promoted yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// Tasks that accept requests.
    pub tasks: Vec<HttpIngressTask>,
    /// Percentage of the service's requests that these tasks receive.
    pub weight: u8,
    /// Whether clients may select these tasks with a request header.
    pub preview: bool,
}

/// A backend task that accepts requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpIngressTask {
    /// Task ID.
    pub id: TaskId,
    /// ID of the node that runs the task.
    pub node: NodeId,
    /// Container addresses that are reachable from the task's node.
    pub addresses: Vec<IpAddr>,
    /// For a task of an earlier version, pairs of a port that the routes name now and the task's own port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<(u16, u16)>,
}

/// Returns the port of a task for a route to `port`. See [`HttpIngressTask::ports`].
pub fn task_port(ports: &[(u16, u16)], port: u16) -> u16 {
    ports.iter().find(|(routed, _)| *routed == port).map_or(port, |(_, own)| *own)
}

/// Returns the application (stack) of the service with these labels, or an empty string.
pub fn application(labels: &BTreeMap<String, String>) -> &str {
    labels.get(LABEL_STACK).map_or("", String::as_str)
}

/// Returns a service's routing labels.
pub fn labels(spec: &ServiceSpec) -> BTreeMap<String, String> {
    labels_below(spec, &PREFIXES)
}

/// Returns the service and container labels whose keys start with any of `prefixes`.
pub fn labels_below(spec: &ServiceSpec, prefixes: &[&str]) -> BTreeMap<String, String> {
    let read = all_labels(spec).filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix)));
    read.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Iterates over the container labels first and the service labels second. If the caller collects the labels
/// into a map, a service label overrides a container label with the same key.
pub fn all_labels(spec: &ServiceSpec) -> impl Iterator<Item = (&String, &String)> {
    let of_container = spec.task_template.container_spec.iter().flat_map(|container| &container.labels);
    of_container.chain(&spec.labels)
}

/// Returns whether a service's labels enable HTTP ingress.
pub fn uses_http_ingress(spec: &ServiceSpec) -> bool {
    let enable = all_labels(spec).filter(|(key, _)| *key == "traefik.enable").last();
    let is_off = enable.is_some_and(|(_, value)| value.eq_ignore_ascii_case("false"));
    all_labels(spec)
        .any(|(key, _)| key.starts_with("gantry.http.") || (!is_off && key.starts_with("traefik.")))
}

/// Returns whether a service has autoscaler labels.
pub fn is_scaled(spec: &ServiceSpec) -> bool {
    all_labels(spec).any(|(key, _)| key.starts_with(SCALE_PREFIX))
}

impl Keyed for HttpIngressService {
    type Key = ServiceId;

    fn key(&self) -> ServiceId {
        self.id.clone()
    }
}

impl Keyed for HttpIngressTask {
    type Key = TaskId;

    fn key(&self) -> TaskId {
        self.id.clone()
    }
}

/// The difference between two lists of services. Of a changed service, it has only the tasks that differ.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpIngressChange {
    /// The services without their tasks.
    services: ListChange<Shared<HttpIngressService>>,
    /// The changes to the tasks of each new or changed service, in the same order.
    tasks: Vec<ListChange<HttpIngressTask>>,
}

impl HttpIngressChange {
    /// Computes the difference between two lists that are sorted by ID, as are their tasks.
    pub fn between(old: &[Shared<HttpIngressService>], new: &[Shared<HttpIngressService>]) -> Self {
        let mut services = ListChange::between(old, new);
        let split = |service: &mut Shared<HttpIngressService>| {
            ListChange::between(tasks_of(old, &service.id), &std::mem::take(&mut service.tasks))
        };
        Self { tasks: services.put.iter_mut().map(split).collect(), services }
    }

    /// Applies the diff to the old list, producing the new one.
    pub fn apply(mut self, list: &mut Vec<Shared<HttpIngressService>>) {
        for (service, change) in self.services.put.iter_mut().zip(self.tasks) {
            service.tasks = tasks_of(list, &service.id).to_vec();
            change.apply(&mut service.tasks);
        }
        self.services.apply(list);
    }
}

fn tasks_of<'l>(services: &'l [Shared<HttpIngressService>], id: &ServiceId) -> &'l [HttpIngressTask] {
    services.binary_search_by(|it| it.id.cmp(id)).map_or(&[], |place| &services[place].tasks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ContainerSpec;

    #[test]
    fn labels_of_service_and_container_count_and_the_service_goes_first() {
        let text = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let mut spec = ServiceSpec { labels: text(&[("tier", "web")]), ..ServiceSpec::default() };
        assert!(!uses_http_ingress(&spec));
        let container = text(&[("gantry.http.host", "a.example"), ("gantry.http.port", "80")]);
        spec.task_template.container_spec =
            Some(ContainerSpec { labels: container, ..ContainerSpec::default() });
        spec.labels.insert("gantry.http.port".into(), "8080".into());
        assert!(uses_http_ingress(&spec));
        assert_eq!(labels(&spec), text(&[("gantry.http.host", "a.example"), ("gantry.http.port", "8080")]));
        let off = ServiceSpec {
            labels: text(&[("traefik.enable", "false"), ("traefik.http.routers.a.rule", "Path(`/`)")]),
            ..ServiceSpec::default()
        };
        assert!(!uses_http_ingress(&off));
    }
}
