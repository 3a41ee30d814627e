//! Tries a backup out in a temporary copy of a replica's container.

use super::{OperationController, PIPEFAIL, Result, StepError, is_bind};
use crate::container::LABEL_TASK_ID;
use crate::controller::{is_unhealthy, last_check_output};
use crate::init_containers;
use gantry_engine::{ContainerView, CreateRequest, HealthStatus, MountPoint, RemoveOptions};
use gantry_model::backup::replica_source;
use gantry_model::container::{
    ContainerMount, HostAddress, MountSource, NetworkMode, ProcessConfig, Resources, Security, Spec,
};
use gantry_model::plan::Verification;
use gantry_model::team::TEAM_LABEL;
use std::net::Ipv4Addr;
use std::time::Duration;

/// How long a copy without a health check must keep running.
const STABLE_PERIOD: Duration = Duration::from_secs(5);

impl OperationController {
    pub(super) async fn verify(&self, verification: &Verification) -> Result<()> {
        let verified = self.try_backup(verification).await;
        // Otherwise the copy would outlive the step.
        let removed = self.remove_copy().await;
        verified.and(removed)
    }

    async fn try_backup(
        &self,
        Verification { backup, restore_command, command }: &Verification,
    ) -> Result<()> {
        let (replica, id) = (self.container()?, self.context.task.id.as_str());
        let from_archive = self.operation.archive_restore_command.as_ref();
        let restore_command = restore_command.as_ref().filter(|_| from_archive.is_none());
        let mut saved = if restore_command.is_none() { self.data().await? } else { Vec::new() };
        // The copy gets volumes in place of host paths, and a volume cannot be a file.
        saved.retain(|mount| !is_bind(mount) || std::path::Path::new(&mount.source).is_dir());
        // The restore command needs the owner and mode that the image gives to an empty volume.
        let stays_empty = if from_archive.is_some() { &[][..] } else { &saved };
        let request = self.copy_request(&replica, stays_empty, "verify", id.to_owned())?;
        let copy = init_containers::create(&self.engine, &self.creating, request).await??;
        let copy = self.engine.containers.get(copy.as_str())?;
        let dump = match restore_command {
            Some(command) => Some((self.download_dump(backup).await?, command)),
            None => {
                // The backup knows a volume by the first of its mount points.
                let with_copy = |own: &MountPoint| {
                    let original = replica.mounts.iter().find(|it| it.destination == own.destination)?;
                    let saved = saved.iter().find(|it| it.source == original.source)?;
                    Some(MountPoint { destination: saved.destination.clone(), ..own.clone() })
                };
                let volumes = Vec::from_iter(copy.mounts.iter().filter_map(with_copy));
                if let Some(command) = from_archive {
                    self.stage_from_archive(backup, command, &volumes, id).await?;
                } else if !volumes.is_empty() {
                    self.download(backup, replica_source(self.context.task.slot), &volumes, id).await?;
                }
                for volume in volumes {
                    self.engine.volumes.swap(&volume.name, id, false).await?;
                }
                None
            }
        };
        self.engine.containers.start(copy.id.as_str()).await?;
        self.await_healthy(&copy).await?;
        if let Some((dump, command)) = dump {
            self.load(&copy, dump, command).await?;
            self.await_healthy(&copy).await?;
        }
        match command {
            Some(command) => self.run_command(&copy, &[PIPEFAIL, "sh", command]).await,
            None => Ok(()),
        }
    }

    /// Returns the request for an [`isolated`] copy of a replica. With the task label `label`, the copy is
    /// removed with its task, also after a crash.
    pub(super) fn copy_request(
        &self,
        replica: &ContainerView,
        saved: &[MountPoint],
        purpose: &str,
        label: String,
    ) -> Result<CreateRequest> {
        let task = &self.context.task;
        let mut spec = isolated(replica.spec.clone(), &replica.mounts, saved);
        spec.program.labels.insert(LABEL_TASK_ID.to_owned(), label);
        spec.program
            .env
            .extend(self.operation.env.iter().filter(|it| it.starts_with("GANTRY_PLAN=")).cloned());
        Ok(CreateRequest {
            name: Some(format!("{}.{purpose}.{}", task.service_name, task.id)),
            spec,
            image_id: replica.image_id.map(|id| id.to_string()),
            files: self.files()?,
            ..CreateRequest::default()
        })
    }

    async fn await_healthy(&self, copy: &ContainerView) -> Result<()> {
        let (containers, id) = (&self.engine.containers, copy.id.as_str());
        let is_decided = |view: &ContainerView| {
            !view.state.alive()
                || view.state.health.as_ref().is_some_and(|it| it.status != HealthStatus::Starting)
        };
        let decided = containers.wait_until(id, is_decided);
        let view = match containers.get(id)?.state.health {
            Some(_) => decided.await?,
            None => match tokio::time::timeout(STABLE_PERIOD, decided).await {
                Ok(view) => view?,
                Err(_) => return Ok(()),
            },
        };
        if !view.state.alive() {
            let output = init_containers::output(&self.engine, id).await;
            return Err(StepError::CopyExited { code: view.state.exit_code, output });
        }
        if is_unhealthy(&view) { Err(StepError::CopyUnhealthy(last_check_output(&view))) } else { Ok(()) }
    }

    /// Removes the copies and their volumes, if there are any.
    pub(super) async fn remove_copy(&self) -> Result<()> {
        let id = self.context.task.id.as_str();
        self.engine.volumes.discard_staged(id);
        self.remove_container(&self.restorer_label()).await.and(self.remove_container(id).await)
    }

    pub(super) async fn remove_container(&self, label: &str) -> Result<()> {
        let _creating = self.creating.lock().await;
        let Some(copy) = self.engine.containers.labelled(LABEL_TASK_ID, label) else { return Ok(()) };
        let options = RemoveOptions { force: true, volumes: true, link: false };
        Ok(self.engine.containers.remove(copy.id.as_str(), options).await?)
    }
}

/// Returns the spec of a copy that can reach nothing outside itself. It lists what is kept, so that a new
/// setting is left out. Each volume in `mounts` becomes a new one, which stays empty if it is in `saved`. So
/// does each bind mount in `saved`.
fn isolated(spec: Spec, mounts: &[MountPoint], saved: &[MountPoint]) -> Spec {
    let new_volume = |old: &MountPoint| {
        let no_copy = saved.iter().any(|it| it.source == old.source);
        let subpath = spec.mounts.iter().find_map(|mount| match &mount.source {
            MountSource::Volume { subpath, .. } if no_copy && mount.destination == old.destination => {
                Some(subpath.clone())
            }
            _ => None,
        });
        let (name, driver, options, labels) = Default::default();
        let subpath = subpath.unwrap_or_default();
        ContainerMount {
            destination: old.destination.clone(),
            source: MountSource::Volume { name, driver, options, labels, no_copy, subpath, anonymous: true },
            rw: old.rw,
            mode: String::new(),
            propagation: Default::default(),
            hidden: false,
        }
    };
    let is_private = |mount: &&ContainerMount| {
        matches!(mount.source, MountSource::Tmpfs { .. } | MountSource::Image { .. })
    };
    let volumes = mounts.iter().filter(|it| it.r#type == "volume" || saved.contains(it)).map(new_volume);
    let mounts = spec.mounts.iter().filter(is_private).cloned().chain(volumes).collect();
    let Resources { memory, memory_swap, nano_cpus, cpu_shares, pids_limit, ulimits, .. } = spec.resources;
    let labels = spec.program.labels.iter().filter(|(key, _)| *key == TEAM_LABEL);
    let labels = labels.map(|(key, team)| (key.clone(), team.clone())).collect();
    Spec {
        image: spec.image,
        // The other labels would give the copy routes, and make it a part of its application.
        program: ProcessConfig { labels, ..spec.program },
        network: NetworkMode::None,
        hosts: vec![(spec.hostname.clone(), HostAddress::Address(Ipv4Addr::LOCALHOST.into()))],
        hostname: spec.hostname,
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        mounts,
        shm_size: spec.shm_size,
        security: Security { privileged: false, ..spec.security },
        groups: spec.groups,
        resources: Resources {
            memory,
            memory_swap,
            nano_cpus,
            cpu_shares,
            pids_limit,
            ulimits,
            ..Resources::default()
        },
        runtime: spec.runtime,
        init: spec.init,
        users: spec.users,
        ..Spec::default()
    }
}
