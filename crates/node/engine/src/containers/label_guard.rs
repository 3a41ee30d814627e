//! Checks that objects referenced by a new container belong to its creator (see [`crate::label_guard`]).

use super::Containers;
use super::endpoints::TASK_LABEL;
use crate::error::{Conflict, Result, rejected};
use crate::label_guard::{LABEL_SAME, check, check_image};
use crate::record::Record;
use gantry_model::container::{IpcMode, MountSource, NetworkMode, PidMode, Spec};
use gantry_model::team::missing_creator_label;

impl Containers {
    /// Checks that a task does not write its data into a volume that another team has created. Call it once
    /// the volumes are marked as in use, so that they cannot be replaced.
    pub(super) fn check_volume_creators(&self, record: &Record) -> Result<()> {
        let own = &record.spec.program.labels;
        for mount in record.mounts.iter().filter(|_| own.contains_key(TASK_LABEL)) {
            if let MountSource::Volume { name, labels, .. } = &mount.source
                && let Some(label) = missing_creator_label(&self.volumes.get(name)?.labels, &[own, labels])
            {
                return Err(Conflict::VolumeOfOtherOwner { name: name.clone(), label }.into());
            }
        }
        Ok(())
    }

    /// Checks the ownership of the containers that `spec` refers to and of the images that `spec` mounts.
    /// Replaces their names in `spec` with IDs.
    pub(super) fn check_label_guard(&self, spec: &mut Spec) -> Result<()> {
        let own = &spec.program.labels;
        if !own.contains_key(LABEL_SAME) {
            return Ok(());
        }
        let joined = [
            if let NetworkMode::Container(other) = &mut spec.network { Some(other) } else { None },
            if let PidMode::Container(other) = &mut spec.pid { Some(other) } else { None },
            if let Some(IpcMode::Container(other)) = &mut spec.ipc { Some(other) } else { None },
        ];
        for name in
            joined.into_iter().flatten().chain(spec.volumes_from.iter_mut().map(|from| &mut from.container))
        {
            let other = self.named_in_request(name)?;
            let record = other.record();
            check("container", &record.name, &record.spec.program.labels, own)?;
            // An administrator's container may have access to the host.
            if !record.spec.program.labels.contains_key(LABEL_SAME) {
                return Err(Conflict::Administrators(record.name.clone()).into());
            }
            *name = other.id.to_string();
        }
        // Links to nonexistent containers are rejected later where necessary.
        for link in &spec.links {
            if let Ok(other) = self.index.find(&link.container) {
                check("container", &link.container, &other.record().spec.program.labels, own)?;
            }
        }
        for mount in &mut spec.mounts {
            if let MountSource::Image { name, id, .. } = &mut mount.source {
                let image = self.image_for(name, None).map_err(rejected)?;
                check_image(name, &image.program.labels, own)?;
                *id = Some(image.id);
            }
        }
        Ok(())
    }
}
