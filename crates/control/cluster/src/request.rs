//! Write requests and replies, which managers exchange with the leader as JSON.

use crate::config::Rotate;
use crate::error::Error;
use gantry_model::id::{ConfigId, NetworkId, NodeId, ReportedContainerId, SecretId, ServiceId, TaskId};
use gantry_model::job::{JobAction, RunId};
use gantry_model::network::NetworkSpec;
use gantry_model::node::NodeSpec;
use gantry_model::plan::PlanRequest;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ServiceSpec, Version};
use gantry_model::store::StoreSpec;
use gantry_model::swarm::SwarmSpec;
use gantry_model::task::Task;
use gantry_planner::application::{Submission, removal};
use gantry_planner::kinds::PutMode;
use gantry_planner::offer::Launch;
use gantry_rbac::edit::Step;
use gantry_resources::{RawResource, ResourceKey};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a network attachment request waits for an IP address to be allocated.
pub(crate) const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for all nodes to apply the current task endpoints.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for migrating the cluster state to another store.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(300);

/// A write request executed by the leader.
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
    PromoteService {
        id: ServiceId,
    },
    RemoveService {
        id: ServiceId,
    },
    Job {
        name: String,
        action: JobAction,
        /// The jobs that [`JobAction::RunFailed`] may rerun. `None` allows all jobs.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        allowed: Option<Vec<ServiceId>>,
    },
    Plan {
        service: ServiceId,
        request: PlanRequest,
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
    /// Creates or updates a resource. When creating a resource, the leader takes the ID from
    /// `resource.metadata`.
    PutResource {
        resource: Box<RawResource>,
        mode: PutMode,
    },
    /// Updates only a resource's status. The version in the resource's metadata must match the stored
    /// version.
    PutStatus(Box<RawResource>),
    RemoveResource(ResourceKey),
    Deploy(Box<Submission>),
    Remove(Box<removal::Submission>),
    /// Gives an application to another team.
    Transfer {
        application: String,
        team: String,
    },
    RaiseFeatureVersion,
    /// Starts a live migration. The new task gets the ID `fresh`.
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
    /// Migrates the cluster state to the store `to`. With `dry_run`, the managers only check that they can
    /// use that store.
    MoveStore {
        to: StoreSpec,
        dry_run: bool,
    },
    /// Makes the current store read-only after a restore has replaced it. `generation` identifies the new
    /// store.
    Supersede {
        generation: u64,
    },
    Attach(AttachRequest),
    Detach {
        node: NodeId,
        task: TaskId,
    },
    /// A read barrier. The leader replies with a log index. The caller must apply the log up to that index
    /// before reading its local state.
    Read,
    /// Waits until all nodes have applied the current task endpoints, without writing anything.
    Settle,
}

/// Source of the registry credentials to use when a service update does not include any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegistryAuthFrom {
    /// Use the credentials from the current spec.
    #[default]
    Spec,
    /// Use the credentials from the previous spec.
    PreviousSpec,
}

/// Whether a service update is a rollback.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rollback {
    /// Apply the given spec.
    #[default]
    No,
    /// Restore the previous spec and ignore the given one.
    Previous,
}

/// Request to attach a standalone container to a cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// Node running the container, filled in by the agent.
    pub node: NodeId,
    /// Network ID or name.
    pub network: String,
    /// ID of the container to attach.
    pub container_id: ReportedContainerId,
    /// The container's name, aliases and short ID.
    pub names: Vec<String>,
    /// The container's team.
    pub team: String,
    /// Requested IPv4 address, or empty.
    pub address: String,
    /// Requested IPv6 address, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ipv6_address: String,
}

/// The attachment of a container to a cluster network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Attachment {
    /// ID of the attachment task, which is needed to detach the container.
    pub task: TaskId,
    /// ID of the network.
    pub network_id: NetworkId,
    /// Name of the network.
    pub network_name: String,
    /// ID of the attached container.
    pub container_id: ReportedContainerId,
    /// Assigned addresses in CIDR notation, such as `10.0.1.7/24`.
    pub addresses: Vec<String>,
    /// The container's DNS names on the network.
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

/// The leader's reply to a write, together with a log index. The write becomes visible to the caller once the
/// caller has applied the log up to that index.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Outcome {
    /// Log index at which the write is visible.
    pub index: u64,
    /// The reply, or the reason that the write was rejected.
    pub reply: Result<Reply, Error>,
}

impl Request {
    /// Returns whether this write is part of the Docker API, whose clients expect SwarmKit's error wording.
    pub fn is_dockers(&self) -> bool {
        !matches!(
            self,
            Self::EditRights(_)
                | Self::PutResource { .. }
                | Self::PutStatus(_)
                | Self::RemoveResource(_)
                | Self::Deploy(_)
                | Self::Transfer { .. }
                | Self::Plan { .. }
                | Self::RaiseFeatureVersion
                | Self::BeginMove { .. }
                | Self::FinishMove { .. }
                | Self::GiveUpMove { .. }
        )
    }

    /// Returns how long to wait for the leader's reply. `write` is the timeout for an ordinary write.
    /// `Attach`, `Settle` and `MoveStore` requests are allowed more time.
    pub fn timeout(&self, write: Duration) -> Duration {
        match self {
            Self::Attach(_) => write + ADDRESS_TIMEOUT,
            Self::Settle => write + SETTLE_TIMEOUT,
            Self::MoveStore { .. } => MIGRATION_TIMEOUT,
            _ => write,
        }
    }
}
