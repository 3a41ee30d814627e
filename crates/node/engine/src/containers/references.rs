//! Checks the containers and images that a new container refers to (see [`crate::teams`]).

use super::Containers;
use crate::error::{Conflict, Result, rejected};
use gantry_model::container::{MountSource, Spec};
use gantry_model::team::CONFINED_LABEL;

impl Containers {
    /// Checks the containers that `spec` refers to and the images that it mounts.
    pub(super) fn check_references(&self, spec: &mut Spec) -> Result<()> {
        let own = spec.program.labels.clone();
        // A container that does not exist is reported where it is needed.
        for name in spec.joined_containers() {
            let Ok(other) = self.index.find(name) else { continue };
            let record = other.record();
            self.context.check_team(&own, "container", &record.name, &record.spec.program.labels)?;
            if own.contains_key(CONFINED_LABEL) && record.spec.has_host_access() {
                return Err(Conflict::HasHostAccess(record.name.clone()).into());
            }
        }
        for link in &spec.links {
            if let Ok(other) = self.index.find(&link.container) {
                self.context.check_team(
                    &own,
                    "container",
                    &link.container,
                    &other.record().spec.program.labels,
                )?;
            }
        }
        for mount in &mut spec.mounts {
            if let MountSource::Image { name, id, .. } = &mut mount.source {
                let reference = id.map_or_else(|| name.clone(), |id| id.to_string());
                let image = self.image_for(&reference, None).map_err(rejected)?;
                self.context.check_team(&own, "image", name, &image.program.labels)?;
                *id = Some(image.id);
            }
        }
        Ok(())
    }
}
