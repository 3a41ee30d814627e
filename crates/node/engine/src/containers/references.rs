//! Checks the containers and images that a new container refers to, and changes the team of containers (see
//! [`crate::teams`]).

use super::Containers;
use crate::error::{Conflict, Result, rejected};
use gantry_model::container::{MountSource, Spec};
use gantry_model::team::{CONFINED_LABEL, Transfer, set_team, team_of};

impl Containers {
    /// Applies `transfers`, which must be in order, to the containers that existed at their time. Then kills
    /// those of the former teams that have a transferred volume, which must have its new team already.
    ///
    /// # Errors
    ///
    /// Fails if a record cannot be written. The call can be repeated.
    pub async fn change_teams(&self, transfers: &[Transfer]) -> Result<()> {
        for container in self.index.all() {
            let (old, created) = {
                let record = container.record();
                (record.spec.program.labels.clone(), record.created)
            };
            let team =
                Transfer::final_team(transfers, team_of(&old), |it| created <= it.time && it.has(&old));
            if team == team_of(&old) {
                continue;
            }
            let set = |team: &str| {
                let record = &mut *container.record();
                set_team(&mut record.spec.program.labels, team);
                for mount in &mut record.mounts {
                    if let MountSource::Volume { labels, .. } = &mut mount.source {
                        set_team(labels, team);
                    }
                }
            };
            let _operation = container.operation.lock().await;
            if container.life.borrow().removed {
                continue;
            }
            set(team);
            self.index.save(&container).await.inspect_err(|_| set(team_of(&old)))?;
        }
        for container in self.index.all() {
            let mounts = container.record().mounts.clone();
            let has_lost = mounts.iter().any(|mount| {
                matches!(&mount.source, MountSource::Volume { name, labels, .. } if self.volumes.is_transferred(name, labels, transfers))
            });
            // It may not be running.
            if has_lost && self.kill(container.id.as_str(), None).await.is_ok() {
                tracing::warn!(container = %container.id, "killed a container whose volume was transferred to another team");
            }
        }
        Ok(())
    }

    /// Checks the containers that `spec` refers to and the images that it mounts.
    pub(super) fn check_references(&self, spec: &mut Spec) -> Result<()> {
        let own = spec.program.labels.clone();
        // A container that does not exist is reported where it is needed.
        for name in spec.joined_containers() {
            let Ok(other) = self.index.find(name) else { continue };
            let record = other.record();
            self.context.teams.check(&own, "container", &record.name, &record.spec.program.labels)?;
            if own.contains_key(CONFINED_LABEL) && record.spec.has_host_access() {
                return Err(Conflict::HasHostAccess(record.name.clone()).into());
            }
        }
        for link in &spec.links {
            if let Ok(other) = self.index.find(&link.container) {
                self.context.teams.check(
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
                self.context.teams.check_image(&own, name, &image.id, &image.program.labels)?;
                *id = Some(image.id);
            }
        }
        Ok(())
    }
}
