//! Checks the containers and images that a new container refers to, and changes the team of containers (see
//! [`crate::teams`]).

use super::Containers;
use super::endpoints::TASK_LABEL;
use crate::container::Container;
use crate::error::{Conflict, Result, rejected};
use crate::record::Record;
use gantry_model::container::{IpcMode, MountSource, NetworkMode, PidMode, Spec};
use gantry_model::id::NetworkId;
use gantry_model::team::{CONFINED_LABEL, Transfer, set_team, team_of};
use std::sync::Arc;

/// Where a container gets a namespace from.
#[derive(PartialEq)]
enum Origin {
    Own,
    Host,
    Container,
}

/// Returns the namespaces that containers can share, by their names in `/proc/PID/ns`.
fn namespace_origins(spec: &Spec) -> [(&'static str, Origin); 3] {
    let network = match spec.network {
        NetworkMode::Container(_) => Origin::Container,
        NetworkMode::Host => Origin::Host,
        _ => Origin::Own,
    };
    let pid = match spec.pid {
        PidMode::Container(_) => Origin::Container,
        PidMode::Host => Origin::Host,
        _ => Origin::Own,
    };
    let ipc = match spec.ipc {
        Some(IpcMode::Container(_)) => Origin::Container,
        Some(IpcMode::Host) => Origin::Host,
        _ => Origin::Own,
    };
    [("net", network), ("pid", pid), ("ipc", ipc)]
}

impl Containers {
    /// Applies `transfers`, which must be in order, to the containers that existed at their time. Then kills
    /// those of the former teams that use a transferred volume, network or container. The volumes and
    /// networks must have their new team already.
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
            // The caller applies an assignment, and must not wait for the managers.
            let (this, container) = (self.clone(), Arc::clone(&container));
            gantry_task::spawn(async move { this.rename_in_cluster_networks(&container).await });
        }
        for container in self.index.all() {
            let record = container.record().clone();
            // It may not be running.
            if self.has_lost_access(&container, &record, transfers)
                && self.kill(container.id.as_str(), None).await.is_ok()
            {
                tracing::warn!(container = %container.id, "killed a container that uses an application of another team");
            }
        }
        for container in self.index.all() {
            let (sandbox, team) = {
                let record = container.record();
                (record.sandbox_id(), team_of(&record.spec.program.labels).to_owned())
            };
            self.sandboxes.change_team(sandbox, team).await?;
        }
        Ok(())
    }

    fn has_lost_access(&self, container: &Container, record: &Record, transfers: &[Transfer]) -> bool {
        let own = &record.spec.program.labels;
        let has_volume = record.mounts.iter().any(|mount| {
            matches!(&mount.source, MountSource::Volume { name, labels, .. } if self.volumes.is_transferred(name, labels, transfers))
        });
        let is_taken = |id: &&NetworkId| {
            transfers.iter().any(|it| it.from == team_of(own) && it.networks.contains(id.as_str()))
        };
        let all = self.sandboxes.networks();
        let taken = record.networks.values().map(|it| &it.network_id).filter(is_taken);
        let has_network = taken
            .filter_map(|id| all.inspect(id.as_str()).ok().or_else(|| all.overlay_network(id)))
            .any(|it| self.context.teams.check(own, "network", &it.spec.name, &it.spec.labels).is_err());
        // The managers refuse a transfer after which a service would lose access.
        has_volume
            || !own.contains_key(TASK_LABEL)
                && (has_network || self.is_in_foreign_namespace(container, record))
    }

    /// Returns whether a container has joined a namespace that one of another team has created. It may have
    /// done so through a third container, which may be gone, so this compares the namespaces themselves.
    fn is_in_foreign_namespace(&self, container: &Container, record: &Record) -> bool {
        let namespace =
            |it: &Container, kind| std::fs::read_link(format!("/proc/{}/ns/{kind}", it.run()?.pid)).ok();
        let joined = namespace_origins(&record.spec)
            .into_iter()
            .filter(|(_, origin)| *origin == Origin::Container && !record.is_transient());
        joined.filter_map(|(kind, _)| Some((kind, namespace(container, kind)?))).any(|(kind, own)| {
            self.index.all().iter().any(|other| {
                let is_foreign_owner = |spec: &Spec| {
                    team_of(&spec.program.labels) != team_of(&record.spec.program.labels)
                        && namespace_origins(spec).contains(&(kind, Origin::Own))
                };
                let is_foreign_owner = is_foreign_owner(&other.record().spec);
                is_foreign_owner && namespace(other, kind).as_ref() == Some(&own)
            })
        })
    }

    /// Checks the containers that have these names now, whose namespaces or volumes `spec` shares.
    pub(super) fn check_joined<'n>(
        &self,
        spec: &Spec,
        names: impl Iterator<Item = &'n String>,
    ) -> Result<()> {
        let own = &spec.program.labels;
        // A container that does not exist is reported where it is needed.
        for other in names.filter_map(|name| self.index.find(name).ok()) {
            let record = other.record();
            self.context.teams.check(own, "container", &record.name, &record.spec.program.labels)?;
            if own.contains_key(CONFINED_LABEL) && record.spec.has_host_access() {
                return Err(Conflict::HasHostAccess(record.name.clone()).into());
            }
        }
        Ok(())
    }

    /// Checks the containers that `spec` refers to and the images that it mounts.
    pub(super) fn check_references(&self, spec: &mut Spec) -> Result<()> {
        let own = spec.program.labels.clone();
        self.check_joined(spec, spec.joined_containers())?;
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
