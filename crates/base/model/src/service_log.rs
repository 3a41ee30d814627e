//! The log of one container of a service, which its node keeps after the container is removed.

use crate::id::{ContainerId, NodeId, ReportedContainerId, ServiceId, TaskId};
use crate::service::LABEL_STACK;
use crate::team::{team_labels, team_of};
use crate::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Describes the container that wrote a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceLog {
    /// The ID of the container.
    #[serde(rename = "ContainerID")]
    pub container_id: ReportedContainerId,
    /// The ID of the node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The ID of the service, which may have been removed.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// The name of the service.
    pub service_name: String,
    /// The service's name in its Compose file. Empty if it has none.
    pub service_key: String,
    /// The ID of the last task that ran in the container.
    #[serde(rename = "TaskID")]
    pub task_id: TaskId,
    /// The number of the replica, or 0 for a global service.
    pub slot: u64,
    /// The name of the application. Empty if there is none.
    pub application: String,
    /// The team that had the container last.
    pub team: String,
    /// The hash of the service's definition, which connects the container to a release.
    pub config_hash: String,
    /// When the container was created, by the clock of its node.
    #[schemars(with = "Time")]
    pub created: Timestamp,
    /// When the container was removed, by the clock of its node.
    #[schemars(with = "Option<Time>")]
    pub removed: Option<Timestamp>,
}

impl ServiceLog {
    /// Reads a container's labels. Returns `None` unless it is a replica of a service. The output of a job's
    /// run is kept with the run instead.
    pub fn new(
        container: &ContainerId,
        labels: &BTreeMap<String, String>,
        created: Timestamp,
    ) -> Option<Self> {
        let label = |key: &str| labels.get(key).cloned().unwrap_or_default();
        let service_name = labels.get("com.docker.swarm.service.name")?.clone();
        // The name of a task is `SERVICE.SLOT.ID`, or `SERVICE.NODE.ID`.
        let slot =
            labels.get("com.docker.swarm.task.name")?.rsplit('.').nth(1).and_then(|it| it.parse().ok());
        (!labels.contains_key("gantry.run")).then_some(Self {
            container_id: container.into(),
            node_id: NodeId::parse(&label("com.docker.swarm.node.id")).ok()?,
            service_id: ServiceId::parse(&label("com.docker.swarm.service.id")).ok()?,
            service_name,
            service_key: label("com.docker.compose.service"),
            task_id: TaskId::parse(&label("com.docker.swarm.task.id")).ok()?,
            slot: slot.unwrap_or(0),
            application: label(LABEL_STACK),
            team: team_of(labels).to_owned(),
            config_hash: label("com.docker.compose.config-hash"),
            created,
            removed: None,
        })
    }

    /// Returns the service's name in its Compose file, or else its full name.
    pub fn key(&self) -> &str {
        if self.service_key.is_empty() { &self.service_name } else { &self.service_key }
    }

    /// Returns the labels that name the log's team and application.
    pub fn owner_labels(&self) -> BTreeMap<String, String> {
        let mut labels = team_labels(&self.team);
        labels.extend(
            (!self.application.is_empty()).then(|| (LABEL_STACK.to_owned(), self.application.clone())),
        );
        labels
    }
}
