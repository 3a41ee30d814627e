//! Writes as values: the request of any manager's HTTP daemon, and the leader's reply. They are forwarded as
//! JSON.

use crate::config::Rotate;
use crate::error::Error;
use gantry_model::id::{ConfigId, NetworkId, NodeId, ReportedContainerId, SecretId, ServiceId, TaskId};
use gantry_model::job::{JobAction, RunId};
use gantry_model::network::NetworkSpec;
use gantry_model::node::NodeSpec;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ServiceSpec, Version};
use gantry_model::store::StoreSpec;
use gantry_model::swarm::SwarmSpec;
use gantry_model::task::Task;
use gantry_planner::application::Submission;
use gantry_planner::kinds::PutMode;
use gantry_planner::offer::Launch;
use gantry_rbac::edit::Step;
use gantry_resources::{RawResource, ResourceKey};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long an attachment waits for its address.
pub(crate) const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the nodes have to learn where the present tasks are.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a move may take.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(300);

/// A write.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Request {
    UpdateSwarm {
        version: Version,
        spec: Box<SwarmSpec>,
        rotate: Rotate,
    },
    CreateService {
        spec: Box<ServiceSpec>,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        trace: String,
    },
    UpdateService {
        id: ServiceId,
        version: Version,
        spec: Box<ServiceSpec>,
        auth: RegistryAuthFrom,
        rollback: Rollback,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        trace: String,
    },
    RemoveService {
        id: ServiceId,
    },
    Job {
        name: String,
        action: JobAction,
        /// The jobs whose runs [`JobAction::RunFailed`] may repeat; `None` for all.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        allowed: Option<Vec<ServiceId>>,
    },
    Launch(Box<Launch>),
    UpdateNode {
        id: NodeId,
        version: Version,
        spec: NodeSpec,
    },
    RemoveNode {
        id: NodeId,
        force: bool,
    },
    CreateNetwork {
        spec: Box<NetworkSpec>,
    },
    RemoveNetwork {
        id: NetworkId,
    },
    CreateSecret {
        spec: DataSpec,
    },
    UpdateSecret {
        id: SecretId,
        version: Version,
        spec: DataSpec,
    },
    RemoveSecret {
        id: SecretId,
    },
    CreateConfig {
        spec: DataSpec,
    },
    UpdateConfig {
        id: ConfigId,
        version: Version,
        spec: DataSpec,
    },
    RemoveConfig {
        id: ConfigId,
    },
    EditRights(Vec<Step>),
    /// A new resource gets the id in its metadata.
    PutResource {
        resource: Box<RawResource>,
        mode: PutMode,
    },
    /// Writes only the status, if the resource still has the version in its metadata.
    PutStatus(Box<RawResource>),
    RemoveResource(ResourceKey),
    Deploy(Box<Submission>),
    RaiseFeatureVersion,
    /// The new task gets the id `fresh`.
    BeginMove {
        task: TaskId,
        node: String,
        fresh: TaskId,
    },
    FinishMove {
        task: TaskId,
    },
    GiveUpMove {
        task: TaskId,
    },
    /// With `dry_run`, the managers only check that they can use the store.
    MoveStore {
        to: StoreSpec,
        dry_run: bool,
    },
    /// A restore has made this generation. The present store takes no more writes.
    Supersede {
        generation: u64,
    },
    Attach(AttachRequest),
    Detach {
        node: NodeId,
        task: TaskId,
    },
    /// Changes nothing. The reply says up to which index the store must be read.
    Read,
    /// Changes nothing. The reply comes when all nodes know where the present tasks are.
    Settle,
}

/// Which credentials for pulls a service gets if its update contains none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegistryAuthFrom {
    /// Those of the specification that is replaced.
    #[default]
    Spec,
    /// Those of the specification before that one.
    PreviousSpec,
}

/// Whether an update returns to the previous specification.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rollback {
    /// Use the given specification.
    #[default]
    No,
    /// Return to the previous one, and ignore the given one.
    Previous,
}

/// The request to attach a container outside services to a cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// Node of the container; the agent fills it in.
    pub node: NodeId,
    /// Id or name of the network.
    pub network: String,
    /// Id of the container.
    pub container_id: ReportedContainerId,
    /// Name, aliases and short id of the container.
    pub names: Vec<String>,
    /// Requested IPv4 address, or empty.
    pub address: String,
    /// Requested IPv6 address, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ipv6_address: String,
}

/// The attachment of a container to a cluster network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Attachment {
    /// The task that stands for the container. Detaching names it.
    pub task: TaskId,
    /// The network.
    pub network_id: NetworkId,
    /// Name of the network.
    pub network_name: String,
    /// Id of the container.
    pub container_id: ReportedContainerId,
    /// Addresses with the prefix length: `10.0.1.7/24`.
    pub addresses: Vec<String>,
    /// The container's names in the network.
    pub names: Vec<String>,
}

/// The leader's reply.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Reply {
    Done,
    Service { id: ServiceId, warnings: Vec<String> },
    Runs(Vec<RunId>),
    Network(NetworkId),
    Secret(SecretId),
    Config(ConfigId),
    Attached { task: Box<Task>, network: Box<gantry_model::network::Network> },
}

/// A reply, with the index that a client has to wait for to read its own write.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Outcome {
    /// Raft index up to which the write is visible.
    pub index: u64,
    /// The reply or the refusal.
    pub reply: Result<Reply, Error>,
}

impl Request {
    /// Whether Docker's API has this write, so that its clients expect SwarmKit's wording of errors.
    pub fn is_dockers(&self) -> bool {
        !matches!(
            self,
            Self::EditRights(_)
                | Self::PutResource { .. }
                | Self::PutStatus(_)
                | Self::RemoveResource(_)
                | Self::Deploy(_)
                | Self::RaiseFeatureVersion
                | Self::BeginMove { .. }
                | Self::FinishMove { .. }
                | Self::GiveUpMove { .. }
        )
    }

    /// How long a manager waits for the leader's reply. An attachment takes longer, because it waits for its
    /// address, and so does a request that waits for the nodes.
    pub fn timeout(&self, write: Duration) -> Duration {
        match self {
            Self::Attach(_) => write + ADDRESS_TIMEOUT,
            Self::Settle => write + SETTLE_TIMEOUT,
            Self::MoveStore { .. } => MIGRATION_TIMEOUT,
            _ => write,
        }
    }
}
