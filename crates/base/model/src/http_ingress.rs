//! The front door: services that people reach by a host name. Each node has a router that leads requests to their
//! tasks, as the labels of the service say.

use crate::id::{NodeId, ServiceId, TaskId};
use crate::list::Keyed;
use crate::service::ServiceSpec;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// What the labels that routers read begin with. Those of Traefik are understood, too.
const PREFIXES: [&str; 2] = ["gantry.http.", "traefik."];

/// What the labels of the scaler begin with.
pub const SCALE_PREFIX: &str = "gantry.scale.";

/// The label of a secret with a certificate and its key, in PEM form. Its value is ignored, because the certificate
/// names its hosts.
pub const CERTIFICATE_LABEL: &str = "gantry.http.certificate";

/// The label of a secret that was got from an ACME server. Its value is the server's address.
pub const ACME_LABEL: &str = "gantry.http.acme";

/// The label of a config with the answer to an ACME server. Its value is the token that the server asks for.
pub const CHALLENGE_LABEL: &str = "gantry.http.challenge";

/// The label of the same config with the host that is proved.
pub const CHALLENGE_HOST_LABEL: &str = "gantry.http.challenge-host";

/// A service that gets requests from the routers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpIngressService {
    /// Its id.
    pub id: ServiceId,
    /// Its name.
    pub name: String,
    /// The labels that routers read.
    pub labels: BTreeMap<String, String>,
    /// The TCP ports at which its containers are said to listen.
    #[serde(default)]
    pub ports: Vec<u16>,
    /// Whether the scaler wants to know how many requests come.
    #[serde(default)]
    pub is_scaled: bool,
    /// Whether connections to its addresses and ports come to the router while it has no task.
    #[serde(default)]
    pub wakes: bool,
    /// Whether it is a function. It learns who has sent a connection that comes through the router.
    #[serde(default)]
    pub is_function: bool,
    /// Its virtual addresses.
    #[serde(default)]
    pub vips: Vec<IpAddr>,
    /// The TCP ports that it publishes in the routing mesh, each with the port of its containers.
    #[serde(default)]
    pub published: Vec<(u16, u16)>,
    /// The tasks that accept requests. One that was told to stop is no longer here.
    #[serde(default)]
    pub tasks: Vec<HttpIngressTask>,
    /// Nodes that have died with tasks of it. Requests that are on their way there get no answer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub dead: BTreeSet<NodeId>,
}

/// The port if neither labels nor service name one.
const DEFAULT_PORT: u16 = 80;

impl HttpIngressService {
    /// Returns a service with only the name and the route labels of `spec`, which is enough to parse its routes.
    pub fn from_labels(spec: &ServiceSpec) -> Self {
        Self { name: spec.name.clone(), labels: labels(spec), ..Self::default() }
    }

    /// The port of its containers, if the labels ask for this one.
    pub fn port(&self, asked: Option<u16>) -> u16 {
        asked.or_else(|| self.ports.first().copied()).unwrap_or(DEFAULT_PORT)
    }

    /// Whether people reach it by a host name.
    pub fn has_routes(&self) -> bool {
        !self.labels.is_empty()
    }
}

/// One task that accepts requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpIngressTask {
    /// Its id.
    pub id: TaskId,
    /// Id of its node.
    pub node: NodeId,
    /// The addresses at which that node reaches its container.
    pub addresses: Vec<IpAddr>,
}

/// The labels of a service that routers read.
pub fn labels(spec: &ServiceSpec) -> BTreeMap<String, String> {
    labels_below(spec, &PREFIXES)
}

/// The labels that begin with one of these texts. People write them for the service or for its containers.
pub fn labels_below(spec: &ServiceSpec, prefixes: &[&str]) -> BTreeMap<String, String> {
    let read = all_labels(spec).filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix)));
    read.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// All labels. The service's come last, because they go before those of its containers.
pub fn all_labels(spec: &ServiceSpec) -> impl Iterator<Item = (&String, &String)> {
    let of_container = spec.task_template.container_spec.iter().flat_map(|container| &container.labels);
    of_container.chain(&spec.labels)
}

/// Whether a service wants requests from the routers.
pub fn uses_http_ingress(spec: &ServiceSpec) -> bool {
    let enable = all_labels(spec).filter(|(key, _)| *key == "traefik.enable").last();
    let is_off = enable.is_some_and(|(_, value)| value.eq_ignore_ascii_case("false"));
    all_labels(spec)
        .any(|(key, _)| key.starts_with("gantry.http.") || (!is_off && key.starts_with("traefik.")))
}

/// Whether the number of a service's tasks follows its requests.
pub fn is_scaled(spec: &ServiceSpec) -> bool {
    all_labels(spec).any(|(key, _)| key.starts_with(SCALE_PREFIX))
}

impl Keyed for HttpIngressService {
    type Key = ServiceId;

    fn key(&self) -> ServiceId {
        self.id.clone()
    }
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
