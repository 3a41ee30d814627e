//! Converts a Compose project to cluster network, secret, config and service specs.
//!
//! [`application`] is pure and reports all unsupported settings at once, before anything is deployed.

mod addons;
mod container;
mod data;
mod diff;
mod extension;
mod faults;
mod forward_auth;
mod host;
mod mounts;
mod network;
mod rollout;
mod single_node;
#[cfg(test)]
mod tests;

pub use addons::is_generated;
pub use data::{LABEL_KEY, LABEL_PATH};
pub use diff::diff;
pub use extension::team;
pub use gantry_resources::application::{
    LABEL_HASH, LABEL_NEEDS, LABEL_PROJECT, LABEL_SCALE, LABEL_SERVICE, LABEL_STACK, LABEL_VOLUME,
};
pub use network::link_local;

use crate::error::Location;
use crate::model::{Condition, Network, NetworkMode, Project, Restart, Service};
use gantry_model::digest::Digest;
use gantry_model::fault::FaultSpec;
use gantry_model::network::{Ipam, IpamConfig, NetworkSpec};
use gantry_model::node::Node;
use gantry_model::platform::Platform;
use gantry_model::secret::DataSpec;
use gantry_model::service::{PortConfig, PublishMode, ServiceSpec};
use gantry_model::subnet::Subnet;
use gantry_resources::application::api::GeneratedSecret;
use gantry_resources::image_update::ImageUpdate;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// The cluster objects that make up an application.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Application {
    /// Networks to create if they do not exist.
    pub networks: Vec<NetworkSpec>,
    /// Secrets, with names derived from their contents.
    pub secrets: Vec<DataSpec>,
    /// Configs, with names derived from their contents.
    pub configs: Vec<DataSpec>,
    /// Passwords that the managers generate, and the URL that contains them.
    pub generated_secrets: Vec<GeneratedSecret>,
    /// Service specs, keyed by Compose service name.
    pub services: BTreeMap<String, ServiceSpec>,
    /// Faults to inject once the services are running.
    pub faults: Vec<FaultSpec>,
    /// Whether each release records a snapshot of the data.
    pub snapshot: bool,
    /// The settings for image updates, if they are turned on.
    pub image_updates: Option<ImageUpdate>,
    /// Warnings about settings that have no effect.
    pub ignored: Vec<Diagnostic>,
}

/// An error or warning about a key in a Compose file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// Source location of the key, if known.
    pub location: Option<Location>,
    /// Dotted key path, such as `services.web.gpus`.
    pub key: String,
    /// Human-readable message.
    pub text: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.iter().try_for_each(|place| write!(f, "{place}: "))?;
        write!(f, "{}: {}", self.key, self.text)
    }
}

/// Error that lists all project settings that cannot be deployed.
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

/// Resolved information about a service's image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// Image reference that nodes use to run the service. It is pinned by digest if the image is in a
    /// registry.
    pub reference: String,
    /// Image ID, set only if the image is not in a registry.
    pub id: String,
    /// Paths that the image declares as volumes.
    pub volumes: Vec<String>,
    /// TCP ports that the image exposes.
    pub ports: Vec<u16>,
    /// The platforms that nodes can get the image for. Empty if unknown.
    pub platforms: Vec<Platform>,
}

/// A file read from the host that holds the project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostFile {
    /// File contents.
    pub content: Vec<u8>,
    /// User ID of the owner.
    pub uid: u32,
    /// Group ID of the owner.
    pub gid: u32,
    /// Unix permission bits.
    pub mode: u32,
}

/// Host, image and cluster information that the conversion needs in addition to the project.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Facts {
    /// The resolved image of each service, keyed by service name. If a service has no entry, the `image`
    /// value from its Compose file is used unchanged.
    pub images: BTreeMap<String, Image>,
    /// The resolved images for mounts of type `image` and for init containers. Each key is the image
    /// reference as written in the Compose file.
    pub mounted: BTreeMap<String, Image>,
    /// Bind mount sources that do not exist.
    pub missing: BTreeSet<String>,
    /// Source files of secrets and configs, by path. A path ending in `/.` denotes an empty directory.
    pub files: BTreeMap<String, HostFile>,
    /// External networks that are local to this node rather than cluster-wide.
    pub node_networks: BTreeSet<String>,
    /// The key used to hash a secret's contents. The hash becomes part of the secret's name. Without a key,
    /// anyone who can see the name could test guesses of the contents against the hash.
    pub key: String,
    /// Fully qualified CDI device names, per node.
    pub devices: Vec<Vec<String>>,
    /// The kinds of generic resources that nodes offer.
    pub resource_kinds: BTreeSet<String>,
    /// Whether tasks can be scheduled on other nodes.
    pub has_other_nodes: bool,
    /// Whether the project files are on this node rather than on a remote client.
    pub is_local: bool,
    /// Hostname and ID of this node.
    pub this_node: Vec<String>,
    /// The platform of this node, if known.
    pub platform: Option<Platform>,
    /// If the cluster has exactly one node, that node. The conversion then drops any placement constraint
    /// that the node cannot satisfy. If the value is `None`, the conversion keeps all constraints.
    pub only_node: Option<Node>,
}

impl Facts {
    /// If `path` is a file, returns that file. If `path` is a directory, returns every file under the
    /// directory, each with its path relative to `path`.
    fn files_at<'a>(&'a self, path: &'a str) -> impl Iterator<Item = (&'a str, &'a HostFile)> {
        let below = self.files.range(path.to_owned()..).map_while(move |(file, found)| {
            let rest = file.strip_prefix(path)?;
            Some((rest, found))
        });
        // Require a separator so that `conf` does not match its sibling `conf.d`.
        below.filter_map(|(rest, found)| match rest {
            "" => Some(("", found)),
            rest => Some((rest.strip_prefix('/')?, found)),
        })
    }
}

/// Returns the cluster-wide name of a Compose service.
pub fn service_name(project: &str, service: &str) -> String {
    // Service names are used as DNS labels, which are limited to 63 characters.
    shortened(&format!("{project}_{}", service.replace('.', "-")), 63)
}

/// Maximum length of a secret or config name.
const MAX_DATA_NAME_LEN: usize = 64;

/// Limits `name` to `most` characters. A truncated name ends in a hash of the full name.
fn shortened(name: &str, most: usize) -> String {
    if name.len() <= most {
        return name.to_owned();
    }
    let digest = Digest::from_content(name.as_bytes()).hex();
    let begin: String = name.chars().take(most - 1 - DIGEST_SUFFIX_LEN).collect();
    format!("{begin}-{}", &digest[..DIGEST_SUFFIX_LEN])
}

/// Number of hex digits in a hash suffix.
const DIGEST_SUFFIX_LEN: usize = 10;

/// Collects the errors and warnings of a conversion.
#[derive(Debug, Default)]
struct Diagnostics {
    impossible: Vec<Diagnostic>,
    ignored: Vec<Diagnostic>,
}

impl Diagnostics {
    /// Records an error for an unsupported key.
    fn refuse(&mut self, key: impl Into<String>, reason: impl Into<String>) {
        self.impossible.push(Diagnostic { location: None, key: key.into(), text: reason.into() });
    }

    /// Records a warning for a key that has no effect.
    fn ignore(&mut self, key: impl Into<String>, reason: impl Into<String>) {
        self.ignored.push(Diagnostic { location: None, key: key.into(), text: reason.into() });
    }
}

/// A Compose service with the context needed to build its spec.
struct ServiceContext<'a> {
    project: &'a Project,
    facts: &'a Facts,
    /// Service name in the Compose file.
    key: &'a str,
    service: &'a Service,
}

impl ServiceContext<'_> {
    /// Returns the full dotted path of a key in this service.
    fn path(&self, key: &str) -> String {
        format!("services.{}.{key}", self.key)
    }

    /// Returns the labels shared by all objects of this service.
    fn labels(&self) -> BTreeMap<String, String> {
        labels([(LABEL_PROJECT, self.project.name.as_str()), (LABEL_SERVICE, self.key)])
    }

    /// Returns whether another service waits for this one to complete.
    fn is_awaited(&self) -> bool {
        let waits = |service: &Service| {
            service.depends_on.get(self.key).is_some_and(|on| on.condition == Condition::Completed)
        };
        self.project.everyone().any(waits)
    }

    /// Returns whether the containers run once and are not restarted.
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

/// Escapes `{{` so that managers do not expand a Compose value as a Go template.
fn literal(text: &str) -> String {
    text.replace("{{", "{{\"{{\"}}")
}

/// Returns the paths of the seccomp profiles that services reference.
pub fn filter_files(project: &Project) -> Vec<String> {
    let options = project.services.values().flat_map(|service| &service.security_opt);
    let files = options.filter_map(|option| host::seccomp_file(option));
    files.map(|file| crate::path::join(&project.dir, file)).collect()
}

/// Converts a project to cluster objects.
///
/// # Errors
///
/// Returns every setting that cannot be deployed, such as conflicting published ports or an unsupported
/// network driver.
pub fn application(project: &Project, facts: &Facts) -> Result<Application, UnsupportedKeys> {
    let mut notes = Diagnostics::default();
    let mut application = Application {
        networks: networks(project, &mut notes),
        secrets: data::secrets(project, facts, &mut notes),
        configs: data::configs(project, facts, &mut notes),
        generated_secrets: addons::generated_secrets(project, &mut notes),
        snapshot: extension::has_snapshots(project, &mut notes),
        image_updates: extension::image_updates(project, &mut notes),
        ..Application::default()
    };
    let backups = extension::backup_defaults(project, &mut notes);
    // Provider services have no containers.
    for (key, service) in project.services.iter().filter(|(_, service)| service.provider.is_none()) {
        let subject = ServiceContext { project, facts, key, service };
        let mut spec = specification(&subject, &application, &mut notes);
        extension::inherit_backups(&subject, &mut spec, &backups);
        application.services.insert(key.clone(), spec);
        application.faults.extend(faults::for_service(&subject, &mut notes));
    }
    if let Some(team) = team(project) {
        let Application { networks, secrets, configs, generated_secrets, services, .. } = &mut application;
        let data = secrets.iter_mut().chain(configs).map(|it| &mut it.labels);
        let all = data
            .chain(generated_secrets.iter_mut().map(|it| &mut it.spec.labels))
            .chain(networks.iter_mut().map(|it| &mut it.labels))
            .chain(services.values_mut().map(|it| &mut it.labels));
        all.for_each(|labels| drop(labels.insert(gantry_model::team::TEAM_LABEL.to_owned(), team.clone())));
    }
    one_port_each(&application.services, &mut notes);
    let remarks = notes.impossible.iter_mut().chain(&mut notes.ignored);
    for remark in remarks {
        remark.location = project.locations.find(&remark.key);
        let jobs = project.services.iter().filter(|(_, service)| service.triggers.is_some());
        crate::jobs::correct_path(&mut remark.key, jobs.map(|(name, _)| name.as_str()));
    }
    if !notes.impossible.is_empty() {
        return Err(UnsupportedKeys(notes.impossible));
    }
    application.ignored = notes.ignored;
    Ok(application)
}

/// Rejects ingress ports that are published more than once.
fn one_port_each(services: &BTreeMap<String, ServiceSpec>, notes: &mut Diagnostics) {
    let ports = |(key, spec)| {
        let meshed = ServiceSpec::ports(spec).iter().filter(|port| port.publish_mode == PublishMode::Ingress);
        // Skip ranges, since another port in the range may be free.
        meshed.filter(|port| port.published_port > 0 && port.last_port.is_none()).map(move |port| (key, port))
    };
    let all: Vec<(&String, &PortConfig)> = services.iter().flat_map(ports).collect();
    for (index, (key, port)) in all.iter().enumerate() {
        let meets = |(_, other): &&(&String, &PortConfig)| {
            (other.protocol, other.published_port) == (port.protocol, port.published_port)
                && other.shares_address_with(port)
        };
        if let Some((other, _)) = all[..index].iter().find(meets) {
            let reason = format!("port {} is already published by service {other}", port.published_port);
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
    mounts::give_members_volumes(subject, &mut spec, notes);
    forward_auth::expose(subject, &mut spec);
    addons::bind(subject, &mut spec, notes);
    single_node::apply(subject, &mut spec, notes);
    spec
}

fn networks(project: &Project, notes: &mut Diagnostics) -> Vec<NetworkSpec> {
    let owned = project.networks.iter().filter(|(_, network)| !network.external);
    // The project contains the default network even if no service uses it.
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
            let reason = "overlay networks do not support custom IPAM drivers. To use this IPAM driver, set the network's driver to bridge. Each node then gets its own separate network";
            notes.refuse(format!("networks.{key}.ipam.driver"), reason.to_owned());
            "overlay"
        }
        // On a single host an overlay network behaves like a bridge, and it also extends to other nodes.
        "" | "bridge" | "overlay" if !has_own_ipam => "overlay",
        other @ ("host" | "none" | "null") => {
            let reason = format!(
                "driver {other:?} is not supported for cluster networks; use the service's network_mode \
                 instead"
            );
            notes.refuse(format!("networks.{key}.driver"), reason);
            other
        }
        // Networks of other drivers (macvlan, plugins) are created locally on each node.
        other => other,
    };
    let (kept, without): (Vec<_>, Vec<_>) =
        network.driver_opts.iter().partition(|(name, _)| !name.starts_with("com.docker.network.bridge."));
    for (name, _) in without.into_iter().filter(|(name, _)| *name != network::HOST_BINDING) {
        notes.ignore(
            format!("networks.{key}.driver_opts.{name}"),
            "bridge options do not apply to cluster networks",
        );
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
        attachable: network.attachable != Some(false),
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

/// Returns the part of `subnet` from which addresses are allocated dynamically. An empty string means the
/// whole subnet.
///
/// If services have static addresses in only one half of the subnet, returns the other half. Without this
/// restriction, a service that starts early could be assigned another service's static address.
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

/// Returns whether a service has its own network endpoint and can be discovered by other services.
fn has_network(service: &Service) -> bool {
    matches!(&service.network_mode, None | Some(NetworkMode::Network(_)))
}
