//! The objects of the store, and the names by which a change refers to them.

use crate::table::Keyed;
use gantry_model::empty_as_none;
use gantry_model::id::{ConfigId, NetworkId, NodeId, SecretId, ServiceId, TaskId};
use gantry_model::job::{JobRecord, Run, RunId};
use gantry_model::network::Network;
use gantry_model::node::Node;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::{Service, Version};
use gantry_model::swarm::{Cluster, JoinTokens};
use gantry_model::task::Task;
use gantry_model::time::Time;
use gantry_rbac::record::Entry;
use gantry_resources::{RawResource, ResourceKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A network of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterNetwork {
    /// The part that clients see. The allocator fills in the subnets and gateways of `spec.ipam.config`.
    #[serde(flatten)]
    pub network: Network,
    /// Version.
    pub version: Version,
    /// When it last changed.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// VXLAN network identifier; 0 until the allocator assigns one.
    #[serde(rename = "VNI")]
    pub vni: u32,
}

impl ClusterNetwork {
    /// The drivers with which every node can make a network of the cluster itself.
    pub(crate) const NODE_LOCAL_DRIVERS: [&str; 3] = ["macvlan", "ipvlan", "bridge"];

    /// Whether each node makes this network itself, with its own addresses, as for macvlan. Then there is
    /// nothing to allocate, and services have no virtual address in it.
    pub fn is_of_nodes(&self) -> bool {
        !matches!(self.network.spec.driver.as_str(), "" | "overlay")
    }

    /// The plug-in with which each node makes the network, unless its driver is built in.
    pub fn plugin(&self) -> Option<&str> {
        let driver = self.network.spec.driver.as_str();
        (self.is_of_nodes() && !Self::NODE_LOCAL_DRIVERS.contains(&driver)).then_some(driver)
    }

    /// Whether the network has its VNI and subnets, so that tasks can join.
    pub fn is_allocated(&self) -> bool {
        let subnets = &self.network.spec.ipam.config;
        self.is_of_nodes()
            || self.vni != 0
                && !subnets.is_empty()
                && subnets.iter().all(|s| !s.subnet.is_empty() && !s.gateway.is_empty())
    }
}

/// The cluster itself, with the data that only managers may know.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterRecord {
    /// The part that clients see.
    pub cluster: Cluster,
    /// Keys and tokens.
    pub secrets: ClusterSecrets,
}

/// Keys and tokens of the cluster. The planner carries them and never looks inside.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterSecrets {
    /// The certificate of the cluster's CA, as PEM.
    pub ca_certificate: String,
    /// The key of the cluster's CA, as PEM.
    pub ca_key: String,
    /// Join tokens.
    pub join_tokens: JoinTokens,
    /// Unlock key of the managers' disks; empty if there is none.
    pub unlock_key: String,
    /// Other data that the crate `cluster` keeps here.
    pub other: BTreeMap<String, String>,
}

impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecrets(…)")
    }
}

/// One object of the store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Object {
    /// The cluster. There is exactly one.
    Cluster(Box<ClusterRecord>),
    /// A node.
    Node(Box<Node>),
    /// A service.
    Service(Box<Service>),
    /// A task.
    Task(Box<Task>),
    /// A network.
    Network(Box<ClusterNetwork>),
    /// A secret.
    Secret(Box<Secret>),
    /// A config.
    Config(Box<Config>),
    /// The record of a job.
    Job(Box<JobRecord>),
    /// A run of a job.
    Run(Box<Run>),
    /// A record about people and rights.
    Right(Box<Entry>),
    /// One of Gantry's own resources, of any kind.
    Resource(Box<RawResource>),
}

impl Object {
    /// The reference to this object.
    pub fn reference(&self) -> ObjectRef {
        match self {
            Self::Cluster(_) => ObjectRef::Cluster,
            Self::Node(node) => ObjectRef::Node(node.id.clone()),
            Self::Service(service) => ObjectRef::Service(service.id.clone()),
            Self::Task(task) => ObjectRef::Task(task.id.clone()),
            Self::Network(network) => ObjectRef::Network(network.network.id.clone()),
            Self::Secret(secret) => ObjectRef::Secret(secret.id.clone()),
            Self::Config(config) => ObjectRef::Config(config.id.clone()),
            Self::Job(job) => ObjectRef::Job(job.id.clone()),
            Self::Run(run) => ObjectRef::Run(run.id.clone()),
            Self::Right(entry) => ObjectRef::Right(entry.key.clone()),
            Self::Resource(resource) => ObjectRef::Resource(resource.key()),
        }
    }

    /// The version that the object carries.
    pub fn version(&self) -> Version {
        match self {
            Self::Cluster(record) => record.cluster.version,
            Self::Node(node) => node.version,
            Self::Service(service) => service.version,
            Self::Task(task) => task.version,
            Self::Network(network) => network.version,
            Self::Secret(secret) => secret.version,
            Self::Config(config) => config.version,
            Self::Job(job) => job.version,
            Self::Run(run) => run.version,
            Self::Right(entry) => Version { index: entry.version },
            Self::Resource(resource) => resource.metadata.version,
        }
    }
}

/// A reference to one object of the store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ObjectRef {
    /// The cluster.
    Cluster,
    /// A node.
    Node(NodeId),
    /// A service.
    Service(ServiceId),
    /// A task.
    Task(TaskId),
    /// A network.
    Network(NetworkId),
    /// A secret.
    Secret(SecretId),
    /// A config.
    Config(ConfigId),
    /// The record of a job.
    Job(ServiceId),
    /// A run of a job.
    Run(RunId),
    /// A record about people and rights, by its key.
    Right(String),
    /// One of Gantry's own resources.
    Resource(ResourceKey),
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the cluster"),
            Self::Node(id) => write!(f, "node {id}"),
            Self::Service(id) => write!(f, "service {id}"),
            Self::Task(id) => write!(f, "task {id}"),
            Self::Network(id) => write!(f, "network {id}"),
            Self::Secret(id) => write!(f, "secret {id}"),
            Self::Config(id) => write!(f, "config {id}"),
            Self::Job(id) => write!(f, "job {id}"),
            Self::Run(id) => write!(f, "run {id}"),
            Self::Right(key) => f.write_str(key),
            Self::Resource(key) => key.fmt(f),
        }
    }
}

macro_rules! keyed {
    ($($type:ty),*) => {
        $(impl Keyed for $type {
            fn key(&self) -> &str {
                self.id.as_str()
            }
        })*
    };
}

keyed!(Node, Service, Task, Secret, Config, JobRecord, Run);

impl Keyed for ClusterNetwork {
    fn key(&self) -> &str {
        self.network.id.as_str()
    }
}

impl Keyed for Entry {
    fn key(&self) -> &str {
        &self.key
    }
}

impl From<RawResource> for Object {
    fn from(resource: RawResource) -> Self {
        Self::Resource(Box::new(resource))
    }
}
