//! Stored object types and references to them.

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
use std::fmt;

/// A cluster-scoped network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterNetwork {
    /// The API representation. The allocator fills in the subnets and gateways of `spec.ipam.config`.
    #[serde(flatten)]
    pub network: Network,
    /// Object version, for optimistic concurrency control.
    pub version: Version,
    /// Time of the last update.
    #[serde(with = "empty_as_none")]
    pub updated_at: Option<Time>,
    /// VXLAN network identifier; 0 until the allocator assigns one.
    #[serde(rename = "VNI")]
    pub vni: u32,
    /// The application that owns the network. Only a deployment sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
}

impl ClusterNetwork {
    /// Built-in drivers whose networks each node creates locally.
    pub(crate) const NODE_LOCAL_DRIVERS: [&str; 3] = ["macvlan", "ipvlan", "bridge"];

    /// Returns whether the network is node-local, like macvlan. Nodes assign the addresses on such networks,
    /// and services get no virtual IP.
    pub fn is_of_nodes(&self) -> bool {
        !matches!(self.network.spec.driver.as_str(), "" | "overlay")
    }

    /// Returns the network's driver plugin, or `None` for a built-in driver.
    pub fn plugin(&self) -> Option<&str> {
        let driver = self.network.spec.driver.as_str();
        (self.is_of_nodes() && !Self::NODE_LOCAL_DRIVERS.contains(&driver)).then_some(driver)
    }

    /// Returns whether the network has its VNI and subnets, so that tasks can join.
    pub fn is_allocated(&self) -> bool {
        let subnets = &self.network.spec.ipam.config;
        self.is_of_nodes()
            || self.vni != 0
                && !subnets.is_empty()
                && subnets.iter().all(|s| !s.subnet.is_empty() && !s.gateway.is_empty())
    }
}

/// The cluster object, including manager-only secrets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterRecord {
    /// The API representation.
    pub cluster: Cluster,
    /// Keys and tokens.
    pub secrets: ClusterSecrets,
    /// The generation of the store to which the state was last moved, or 0 if it was never moved.
    pub moved_to: u64,
}

/// Cluster keys and tokens, opaque to the planner.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterSecrets {
    /// The certificate of the cluster's CA, as PEM.
    pub ca_certificate: String,
    /// The key of the cluster's CA, as PEM.
    pub ca_key: String,
    /// Join tokens.
    pub join_tokens: JoinTokens,
    /// Key that unlocks the managers' encrypted storage, or empty if none is set.
    pub unlock_key: String,
    /// During a CA rotation, the new CA's certificate as signed by the old CA, as PEM. Otherwise empty.
    pub cross_signed_ca: String,
    /// The store key, once a CA rotation has replaced the key that it was derived from. Otherwise empty.
    pub store_key: String,
}

impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecrets(…)")
    }
}

/// The revocation of a removed node's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Revocation {
    /// The ID of the node.
    #[serde(rename = "ID")]
    pub id: NodeId,
    /// Object version, for optimistic concurrency control.
    pub version: Version,
    /// The time after which no certificate of the node is valid anyway.
    pub expires_at: Time,
}

/// An object in the store.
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
    /// A job's scheduling state, such as its next run time.
    Job(Box<JobRecord>),
    /// A run of a job.
    Run(Box<Run>),
    /// An access control record.
    Rbac(Box<Entry>),
    /// The revocation of a removed node's certificate.
    Revocation(Box<Revocation>),
    /// A Gantry-specific resource, such as a quota or an application.
    Resource(Box<RawResource>),
}

impl Object {
    /// Returns the [`ObjectRef`] that identifies this object.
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
            Self::Rbac(entry) => ObjectRef::Rbac(entry.key.clone()),
            Self::Revocation(revocation) => ObjectRef::Revocation(revocation.id.clone()),
            Self::Resource(resource) => ObjectRef::Resource(resource.key()),
        }
    }

    /// Returns the object's version.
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
            Self::Rbac(entry) => Version { index: entry.version },
            Self::Revocation(revocation) => revocation.version,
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
    /// A job's scheduling state, by the job's service ID.
    Job(ServiceId),
    /// A run of a job.
    Run(RunId),
    /// An access control record, by key.
    Rbac(String),
    /// The revocation of a removed node's certificate, by the node's ID.
    Revocation(NodeId),
    /// A Gantry-specific resource, such as a quota or an application.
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
            Self::Rbac(key) => f.write_str(key),
            Self::Revocation(id) => write!(f, "the revocation of node {id}"),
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

keyed!(Node, Service, Task, Secret, Config, JobRecord, Run, Revocation);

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
