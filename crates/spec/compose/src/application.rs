//! What a cluster needs to run a project: networks, secrets, configs and services, in the managers' own types.
//!
//! [`application`] is pure. It reports everything that is impossible at once, so nothing needs to be started
//! first.

mod container;
mod data;
mod diff;
mod faults;
mod host;
mod http_ingress;
mod mounts;
mod network;
mod rollout;
mod single_node;
#[cfg(test)]
mod tests;

pub use data::LABEL_PATH;
pub use diff::diff;
pub use gantry_resources::application::{LABEL_HASH, LABEL_NEEDS, LABEL_SCALE, LABEL_SERVICE, LABEL_STACK};
pub use mounts::is_nameless_volume;
pub use network::link_local;

use crate::error::Location;
use crate::model::{Condition, Network, NetworkMode, Project, Restart, Service};
use gantry_model::digest::Digest;
use gantry_model::fault::FaultSpec;
use gantry_model::network::{Ipam, IpamConfig, NetworkSpec};
use gantry_model::node::Node;
use gantry_model::secret::DataSpec;
use gantry_model::service::{PortConfig, PublishMode, ServiceSpec};
use gantry_model::subnet::Subnet;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// The label with the name of the project on containers and volumes. `docker compose` looks for it.
pub const LABEL_PROJECT: &str = "com.docker.compose.project";

/// The option of a service's network with the MAC address of its container, as Docker's drivers call it.
pub const OPTION_MAC: &str = "com.docker.network.endpoint.macaddress";
/// The option with its link-local addresses, with commas between them.
pub const OPTION_LINK_LOCAL: &str = "gantry.endpoint.link-local";

/// The objects of a cluster that make an application.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Application {
    /// Networks that are made if they are not there.
    pub networks: Vec<NetworkSpec>,
    /// Secrets. Their names depend on their contents.
    pub secrets: Vec<DataSpec>,
    /// Configs. Their names depend on their contents.
    pub configs: Vec<DataSpec>,
    /// Services by their keys in the file.
    pub services: BTreeMap<String, ServiceSpec>,
    /// Faults on purpose, which begin when the services run.
    pub faults: Vec<FaultSpec>,
    /// Settings that have no effect here, each with its key.
    pub ignored: Vec<Diagnostic>,
}

/// A sentence about a key of the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// Where it stands, as far as the files have it.
    pub location: Option<Location>,
    /// The key: `services.web.gpus`.
    pub key: String,
    /// What is to say about it.
    pub text: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.iter().try_for_each(|place| write!(f, "{place}: "))?;
        write!(f, "{}: {}", self.key, self.text)
    }
}

/// Everything in a project that can't work here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsupportedKeys(pub Vec<Diagnostic>);

impl std::error::Error for UnsupportedKeys {}

impl fmt::Display for UnsupportedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, remark) in self.0.iter().enumerate() {
            write!(f, "{}{remark}", if number == 0 { "" } else { "\n" })?;
        }
        Ok(())
    }
}

/// The image of a service, as far as it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// The reference that nodes use: with a digest if a registry has the image.
    pub reference: String,
    /// The id of an image that no registry has.
    pub id: String,
    /// Paths that the image wants to keep in volumes.
    pub volumes: Vec<String>,
    /// The TCP ports that it exposes.
    pub ports: Vec<u16>,
}

/// A file of the machine on which the project is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostFile {
    /// What is in it.
    pub content: Vec<u8>,
    /// Its owner.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Its permissions.
    pub mode: u32,
}

/// What the project's files do not say.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Facts {
    /// The images of services, by key. A service without an entry has the one of its file.
    pub images: BTreeMap<String, Image>,
    /// The images that are mounted, by their names in the files.
    pub mounted: BTreeMap<String, Image>,
    /// Files and folders that are mounted, but not there.
    pub missing: BTreeSet<String>,
    /// The secrets' and configs' files, by path. A path that ends with `/.` is that of an empty folder.
    pub files: BTreeMap<String, HostFile>,
    /// External networks that are not the cluster's, but this node's.
    pub node_networks: BTreeSet<String>,
    /// Keeps the names of secrets from telling what is in them.
    pub key: String,
    /// The devices of each node that vendors describe, by their whole names.
    pub devices: Vec<Vec<String>>,
    /// The kinds of generic resources that nodes offer.
    pub resource_kinds: BTreeSet<String>,
    /// Whether tasks may run on other nodes than this one.
    pub has_other_nodes: bool,
    /// Whether the project's files are on this node, and not on a remote client.
    pub is_local: bool,
    /// Whether the cluster has feature version 0, so that the previous release must be able to run its services.
    pub is_upgrading: bool,
    /// The host name and the id of this node.
    pub this_node: Vec<String>,
    /// The node of a single machine, to evaluate placement constraints. Without it, all constraints are kept.
    pub only_node: Option<Node>,
}

impl Facts {
    /// The file at a path, or all files of the folder there, each with its path below it.
    fn files_at<'a>(&'a self, path: &'a str) -> impl Iterator<Item = (&'a str, &'a HostFile)> {
        let below = self.files.range(path.to_owned()..).map_while(move |(file, found)| {
            let rest = file.strip_prefix(path)?;
            Some((rest, found))
        });
        // `conf.d` is beside `conf`, and not in it.
        below.filter_map(|(rest, found)| match rest {
            "" => Some(("", found)),
            rest => Some((rest.strip_prefix('/')?, found)),
        })
    }
}

/// The name of a service in the cluster.
pub fn service_name(project: &str, service: &str) -> String {
    // A name in a cluster is a part of a DNS name, which has 63 letters at most.
    shortened(&format!("{project}_{}", service.replace('.', "-")), 63)
}

/// The longest name of a secret or config.
const MAX_DATA_NAME_LEN: usize = 64;

/// A name of at most so many letters. Of a longer one, the last letters become a digest of the whole.
fn shortened(name: &str, most: usize) -> String {
    if name.len() <= most {
        return name.to_owned();
    }
    let digest = Digest::from_content(name.as_bytes()).hex();
    let begin: String = name.chars().take(most - 1 - DIGEST_SUFFIX_LEN).collect();
    format!("{begin}-{}", &digest[..DIGEST_SUFFIX_LEN])
}

/// So many digits of a digest tell names apart.
const DIGEST_SUFFIX_LEN: usize = 10;

/// Collects what is wrong, and what has no effect.
#[derive(Debug, Default)]
struct Diagnostics {
    impossible: Vec<Diagnostic>,
    ignored: Vec<Diagnostic>,
}

impl Diagnostics {
    /// Notes that a key can't work.
    fn refuse(&mut self, key: impl Into<String>, reason: impl Into<String>) {
        self.impossible.push(Diagnostic { location: None, key: key.into(), text: reason.into() });
    }

    /// Notes that a key has no effect.
    fn ignore(&mut self, key: impl Into<String>, reason: impl Into<String>) {
        self.ignored.push(Diagnostic { location: None, key: key.into(), text: reason.into() });
    }
}

/// One service with all that decides about its specification.
struct ServiceContext<'a> {
    project: &'a Project,
    facts: &'a Facts,
    /// Its key in the file.
    key: &'a str,
    service: &'a Service,
}

impl ServiceContext<'_> {
    /// The whole path of one of its keys.
    fn path(&self, key: &str) -> String {
        format!("services.{}.{key}", self.key)
    }

    /// The labels of everything that belongs to it.
    fn labels(&self) -> BTreeMap<String, String> {
        labels([(LABEL_PROJECT, self.project.name.as_str()), (LABEL_SERVICE, self.key)])
    }

    /// Whether another service waits until this one has ended.
    fn is_awaited(&self) -> bool {
        let waits = |service: &Service| {
            service.depends_on.get(self.key).is_some_and(|on| on.condition == Condition::Completed)
        };
        self.project.everyone().any(waits)
    }

    /// Whether its containers end, and are not started again.
    fn ends(&self) -> bool {
        let policy = self.service.deploy.as_ref().and_then(|deploy| deploy.restart_policy.as_ref());
        match self.service.restart {
            Some(restart) => restart == Restart::No,
            None => policy.is_none() && self.is_awaited(),
        }
    }
}

fn labels<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Text that must not be read as a template: managers fill in `{{…}}`, Compose files have none.
fn literal(text: &str) -> String {
    text.replace("{{", "{{\"{{\"}}")
}

/// The files with filters of system calls that services name.
pub fn filter_files(project: &Project) -> Vec<String> {
    let options = project.services.values().flat_map(|service| &service.security_opt);
    let files = options.filter_map(|option| host::seccomp_file(option));
    files.map(|file| crate::path::join(&project.dir, file)).collect()
}

/// Turns a project into the objects of a cluster.
pub fn application(project: &Project, facts: &Facts) -> Result<Application, UnsupportedKeys> {
    let mut notes = Diagnostics::default();
    let mut application = Application {
        networks: networks(project, &mut notes),
        secrets: data::secrets(project, facts, &mut notes),
        configs: data::configs(project, facts, &mut notes),
        ..Application::default()
    };
    // What a program provides runs in no container.
    for (key, service) in project.services.iter().filter(|(_, service)| service.provider.is_none()) {
        let subject = ServiceContext { project, facts, key, service };
        let spec = specification(&subject, &application, &mut notes);
        application.services.insert(key.clone(), spec);
        application.faults.extend(faults::for_service(&subject, &mut notes));
    }
    one_port_each(&application.services, &mut notes);
    let remarks = notes.impossible.iter_mut().chain(&mut notes.ignored);
    remarks.for_each(|remark| remark.location = project.locations.find(&remark.key));
    if !notes.impossible.is_empty() {
        return Err(UnsupportedKeys(notes.impossible));
    }
    application.ignored = notes.ignored;
    Ok(application)
}

/// Two services can't answer at the same port of all nodes.
fn one_port_each(services: &BTreeMap<String, ServiceSpec>, notes: &mut Diagnostics) {
    let ports = |(key, spec)| {
        let meshed = ServiceSpec::ports(spec).iter().filter(|port| port.publish_mode == PublishMode::Ingress);
        // There may be another one in a range.
        meshed.filter(|port| port.published_port > 0 && port.last_port.is_none()).map(move |port| (key, port))
    };
    let all: Vec<(&String, &PortConfig)> = services.iter().flat_map(ports).collect();
    for (index, (key, port)) in all.iter().enumerate() {
        let meets = |(_, other): &&(&String, &PortConfig)| {
            (other.protocol, other.published_port) == (port.protocol, port.published_port)
                && (other.host_ip.is_none() || port.host_ip.is_none() || other.host_ip == port.host_ip)
        };
        if let Some((other, _)) = all[..index].iter().find(meets) {
            let reason = format!("port {} is that of {other}, too", port.published_port);
            notes.refuse(format!("services.{key}.ports"), reason);
        }
    }
}

fn specification(
    subject: &ServiceContext<'_>,
    application: &Application,
    notes: &mut Diagnostics,
) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: service_name(&subject.project.name, subject.key),
        labels: labels([(LABEL_STACK, subject.project.name.as_str()), (LABEL_SERVICE, subject.key)]),
        ..ServiceSpec::default()
    };
    let mut container = container::container(subject, notes);
    container.secrets = data::secret_references(subject, &application.secrets);
    container.configs = data::config_references(subject, &application.configs);
    spec.task_template.container_spec = Some(container);
    spec.task_template.networks = network::attachments(subject, notes);
    spec.endpoint_spec = Some(network::endpoint(subject, notes));
    rollout::apply(subject, &mut spec, notes);
    single_node::apply(subject, &mut spec, notes);
    spec
}

fn networks(project: &Project, notes: &mut Diagnostics) -> Vec<NetworkSpec> {
    let owned = project.networks.iter().filter(|(_, network)| !network.external);
    // The default network is in the project even if every service says how it is connected.
    let is_used = |key: &str| {
        project
            .services
            .values()
            .any(|service| service.network_mode.is_none() && service.networks.contains_key(key))
    };
    owned
        .filter(|(key, _)| is_used(key))
        .map(|(key, network)| network_spec(project, key, network, notes))
        .collect()
}

fn network_spec(project: &Project, key: &str, network: &Network, notes: &mut Diagnostics) -> NetworkSpec {
    let has_own_ipam = !matches!(network.ipam.driver.as_str(), "" | "default");
    let driver = match network.driver.as_str() {
        "" | "overlay" if has_own_ipam => {
            let reason = "the managers hand out the addresses of a network that spans nodes: set the network's driver to bridge, and each node makes its own";
            notes.refuse(format!("networks.{key}.ipam.driver"), reason.to_owned());
            "overlay"
        }
        // A bridge of one host is what an overlay network is on one host, and containers of other hosts join it, too.
        "" | "bridge" | "overlay" if !has_own_ipam => "overlay",
        other @ ("host" | "none" | "null") => {
            let reason =
                format!("driver {other:?} is not for networks of a cluster: use the service's network_mode");
            notes.refuse(format!("networks.{key}.driver"), reason);
            other
        }
        // Each node makes such a network for its containers: macvlan, or that of a plug-in.
        other => other,
    };
    let (kept, without): (Vec<_>, Vec<_>) =
        network.driver_opts.iter().partition(|(name, _)| !name.starts_with("com.docker.network.bridge."));
    for (name, _) in without.into_iter().filter(|(name, _)| *name != network::HOST_BINDING) {
        notes.ignore(format!("networks.{key}.driver_opts.{name}"), "the network has no bridge of one host");
    }
    let config = |pool: &crate::model::Pool| IpamConfig {
        subnet: pool.subnet.clone(),
        ip_range: if pool.ip_range.is_empty() {
            range(project, key, &pool.subnet)
        } else {
            pool.ip_range.clone()
        },
        gateway: pool.gateway.clone(),
        aux_addresses: pool.aux_addresses.clone(),
    };
    let mut labels = network.labels.clone();
    labels.insert(LABEL_STACK.to_owned(), project.name.clone());
    NetworkSpec {
        name: network.name.clone(),
        driver: driver.to_owned(),
        scope: "swarm".to_owned(),
        internal: network.internal,
        attachable: true,
        enable_ipv4: network.enable_ipv4,
        enable_ipv6: network.enable_ipv6,
        ipam: Ipam {
            driver: network.ipam.driver.clone(),
            config: network.ipam.config.iter().map(config).collect(),
            options: network.ipam.options.0.clone(),
        },
        options: kept.into_iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
        labels,
        ..NetworkSpec::default()
    }
}

/// The part of a subnet from which addresses are chosen. Where services ask for fixed addresses, it is a half without
/// them. Otherwise a service that starts earlier could get one of these.
fn range(project: &Project, key: &str, subnet: &str) -> String {
    let Ok(subnet) = Subnet::parse(subnet) else { return String::new() };
    let attachments = project.everyone().filter_map(|service| service.networks.get(key)?.as_ref());
    let fixed = attachments.flat_map(|attachment| [&attachment.ipv4_address, &attachment.ipv6_address]);
    let fixed: Vec<IpAddr> =
        fixed.filter_map(|text| text.parse().ok()).filter(|ip| subnet.contains(*ip)).collect();
    if fixed.is_empty() {
        return String::new();
    }
    let middle = Subnet::new(subnet.last(), subnet.prefix() + 1).network();
    let halves = [middle, Subnet::new(subnet.network().address(), subnet.prefix() + 1)];
    let free = halves.into_iter().find(|half| !fixed.iter().any(|ip| half.contains(*ip)));
    free.map(|half| half.to_string()).unwrap_or_default()
}

/// Whether a service has a network of its own, in which others can find it.
fn has_network(service: &Service) -> bool {
    matches!(&service.network_mode, None | Some(NetworkMode::Network(_)))
}
