//! The IDs of a task's local volumes, which tell the managers whether a node still has the task's data.

use super::Controller;
use crate::failure::Failure;
use gantry_cluster::executor::TaskError;
use gantry_engine::{ContainerView, MountPoint};
use gantry_linux::file_system::FileSystem;
use gantry_model::task::TaskVolume;

fn is_local_directory(path: &str) -> bool {
    matches!(FileSystem::from_path(path), Ok(FileSystem::Local(_))) && std::path::Path::new(path).is_dir()
}

impl Controller {
    /// Checks that each volume the task expects exists on this node and has the expected ID. A volume may
    /// have been removed or replaced since this node last reported its volumes to the managers.
    pub(super) async fn check_volumes(&self) -> Result<(), TaskError> {
        for expected in self.context.task.volumes.iter().filter(|volume| !volume.id.is_empty()) {
            if self.engine.volumes.id(&expected.name).await.as_ref() != Some(&expected.id) {
                return Err(Failure::VolumeMissing(expected.name.clone()).into());
            }
        }
        Ok(())
    }

    /// Returns the volume mounts of a replica's container.
    fn volume_mounts<'v>(&self, view: &'v ContainerView) -> impl Iterator<Item = &'v MountPoint> + use<'v> {
        let is_replica = self.context.task.slot != 0;
        view.mounts.iter().filter(move |mount| is_replica && mount.r#type == "volume")
    }

    /// Assigns volume IDs, and examines the bind mounts, before the container can write to either.
    pub(super) async fn identify_volumes(&self, view: &ContainerView) -> Result<(), TaskError> {
        let (task, names) = (&self.context.task, self.context.task.replica().anonymous_volumes());
        let named: Vec<String> =
            task.spec.mounts().iter().filter_map(|mount| task.replica().bound_volume(mount)).collect();
        for mount in self.volume_mounts(view) {
            if named.contains(&mount.name) || mount.name == names.name(&mount.destination) {
                self.engine.volumes.ensure_id(&mount.name).await?;
            }
        }
        let binds = task.spec.mounts().iter().filter(|it| it.r#type == "bind" && it.is_writable_data());
        let mut paths: Vec<String> = binds.map(|mount| mount.source.clone()).collect();
        if task.slot == 1 && !paths.is_empty() {
            let local = gantry_task::spawn_blocking(move || {
                paths.retain(|path| is_local_directory(path));
                paths
            });
            let local = local.await?;
            *self.local_paths.lock() = local;
        }
        Ok(())
    }

    /// Returns the volumes of the container that have an ID, for the task's status.
    pub(super) async fn volumes(&self, view: &ContainerView) -> Vec<TaskVolume> {
        let mut volumes = Vec::new();
        for MountPoint { name, destination, .. } in self.volume_mounts(view) {
            let Some(id) = self.engine.volumes.id(name).await else { continue };
            let is_anonymous = *name == self.context.task.replica().anonymous_volumes().name(destination);
            let anonymous_path = if is_anonymous { destination.clone() } else { String::new() };
            volumes.push(TaskVolume { name: name.clone(), id, anonymous_path });
        }
        volumes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_memory_are_not_local_directories() {
        for path in ["/etc/passwd", "/dev/shm", "/proc", "/no/such/directory"] {
            assert!(!is_local_directory(path), "{path}");
        }
    }
}
