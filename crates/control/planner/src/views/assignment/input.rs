//! The objects from which a node's assignment is built.

use gantry_model::id::{ConfigId, NetworkId, SecretId, ServiceId};
use gantry_model::task::Task;

/// Something that an assignment contains because of one of its tasks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Input {
    Network(NetworkId),
    Secret(SecretId),
    Config(ConfigId),
    /// The location and the credentials of any backup repository, for a step of a plan.
    BackupRepository,
    /// Whether a service has an archive.
    Archive(ServiceId),
    /// The location and the credentials of all archives.
    ArchiveDestination,
}

impl Input {
    /// Returns what a task needs. One that has terminated needs nothing.
    pub fn of_task(task: &Task) -> Vec<Self> {
        if task.status.state.is_terminal() {
            return Vec::new();
        }
        let container = task.spec.container_spec.iter();
        let secrets =
            container.clone().flat_map(|it| &it.secrets).map(|it| Self::Secret(it.secret_id.clone()));
        let configs = container.flat_map(|it| &it.configs).map(|it| Self::Config(it.config_id.clone()));
        let networks = task.networks_attachments.iter().map(|it| Self::Network(it.network_id.clone()));
        let backup =
            task.operation.iter().filter(|it| it.kind.uses_repository()).map(|_| Self::BackupRepository);
        let archive =
            task.has_archive().then(|| [Self::Archive(task.service_id.clone()), Self::ArchiveDestination]);
        secrets.chain(configs).chain(networks).chain(backup).chain(archive.into_iter().flatten()).collect()
    }
}
