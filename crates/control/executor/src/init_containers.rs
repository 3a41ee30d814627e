//! Init containers, which run to completion before a task's container starts.
//!
//! They run as part of starting the task and are removed as part of stopping it, so the agent's rule that
//! only one task writes to a volume covers them too. Finished containers are kept until the last one has
//! succeeded, which lets a restarted daemon continue without repeating any.

use crate::container::{LABEL_RUN, LABEL_SERVICE_NAME, LABEL_TASK_ID, LABEL_TASK_NAME};
use crate::failure::Failure;
use crate::hooks::OUTPUT_TAIL_BYTES;
use futures_util::StreamExt;
use gantry_cluster::executor::TaskError;
use gantry_compose::application::LABEL_HASH;
use gantry_engine::{
    ContainerView, CreateRequest, Engine, ErrorKind, LogOptions, RemoveOptions, WaitCondition,
};
use gantry_model::container::{
    ContainerStatus, HealthCheck, HealthTest, MountSource, ProcessConfig, Seccomp, Security, SecurityOptions,
    VolumesFrom,
};
use gantry_model::id::{ContainerId, TaskId};
use gantry_model::service::InitContainer;
use gantry_model::task::Task;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Follows the task ID in an init container's [`LABEL_TASK_ID`]. With that label, the engine uses the task's
/// addresses and garbage collection skips the container. The suffix distinguishes it from the main container.
const SUFFIX: &str = ".init";

/// Returns the ID of the task that owns a container, given the value of its [`LABEL_TASK_ID`].
pub fn task_id(label: &str) -> &str {
    label.split_once(SUFFIX).map_or(label, |(task, _)| task)
}

/// Returns the value of [`LABEL_TASK_ID`] for a container that prepares the data of a task's main container.
pub(crate) fn label(task: &TaskId, index: usize) -> String {
    format!("{task}{SUFFIX}{index}")
}

/// The init containers of one task.
#[derive(Clone, Copy)]
pub(crate) struct InitContainers<'a> {
    pub engine: &'a Engine,
    pub task: &'a Task,
    /// Held while a container is created, which continues even if the caller is canceled.
    pub creating: &'a Arc<tokio::sync::Mutex<()>>,
}

impl<'a> InitContainers<'a> {
    fn specs(self) -> &'a [InitContainer] {
        self.task.spec.container_spec.as_ref().map(|spec| spec.init_containers()).unwrap_or_default()
    }

    /// Returns whether the task has any init containers.
    pub fn exist(self) -> bool {
        !self.specs().is_empty()
    }

    fn label(self, index: usize) -> String {
        label(&self.task.id, index)
    }

    fn find(self, index: usize) -> Option<ContainerId> {
        self.engine.containers.labelled(LABEL_TASK_ID, &self.label(index)).map(|view| view.id)
    }

    /// Runs the containers in order. `main` is the task's container, and `base` is its create request.
    pub async fn run(self, main: &ContainerView, base: &CreateRequest) -> Result<(), TaskError> {
        for (index, init) in self.specs().iter().enumerate() {
            if init.per_replica || !self.task.service_initialized {
                self.run_one(index, self.request(index, init, main, base.clone())).await?;
            }
        }
        self.remove().await
    }

    async fn run_one(self, index: usize, request: CreateRequest) -> Result<(), TaskError> {
        let containers = &self.engine.containers;
        let failed = |source| Failure::Init { index, source };
        let id = match self.find(index) {
            Some(id) => id,
            None => create(self.engine, self.creating, request).await?.map_err(failed)?,
        };
        let id = id.as_str();
        if containers.get(id).map_err(failed)?.state.status == ContainerStatus::Created {
            containers.start(id).await.map_err(failed)?;
        }
        let exit =
            containers.wait(id, WaitCondition::NotRunning).map_err(failed)?.done().await.map_err(failed)?;
        // A process that handles its stop signal can exit with 0 without having finished.
        if containers.was_stopped(id)
            || containers.get(id).is_ok_and(|it| it.state.is_halted || it.state.is_lost)
        {
            return Err(Failure::InitInterrupted(index).into());
        }
        match exit.code {
            0 => Ok(()),
            code => Err(Failure::InitExit { index, code, output: output(self.engine, id).await }.into()),
        }
    }

    /// Stops the containers within the task's grace period, and removes them.
    pub async fn remove(self) -> Result<(), TaskError> {
        for index in 0..self.specs().len() {
            let Some(id) = self.find(index) else { continue };
            // If this fails, the forced removal kills the container or reports the error.
            drop(self.engine.containers.stop(id.as_str(), None, None).await);
            let options = RemoveOptions { force: true, volumes: true, link: false };
            if let Err(source) = self.engine.containers.remove(id.as_str(), options).await
                && source.kind() != ErrorKind::NotFound
            {
                return Err(Failure::Init { index, source }.into());
            }
        }
        Ok(())
    }

    /// Derives an init container's create request from that of the main container.
    fn request(
        self,
        index: usize,
        init: &InitContainer,
        main: &ContainerView,
        mut request: CreateRequest,
    ) -> CreateRequest {
        request.name = Some(format!("{}{SUFFIX}{index}", self.task.container_name()));
        let spec = &mut request.spec;
        if init.image.is_empty() {
            request.image_id = main.image_id.map(|id| id.to_string());
        } else {
            (spec.image, request.image_id) = (init.image.clone(), None);
        }
        spec.program = program(init, std::mem::take(&mut spec.program));
        spec.program.labels.insert(LABEL_TASK_ID.to_owned(), self.label(index));
        spec.security = security(init.privileged, &spec.security.options);
        (spec.tty, spec.open_stdin) = (false, false);
        // Only the main container knows its anonymous volumes. A function's main container has no mounts.
        spec.volumes_from = vec![VolumesFrom { container: main.id.to_string(), rw: true }];
        spec.mounts.retain(|mount| {
            matches!(mount.source, MountSource::Tmpfs { .. })
                || main.mounts.iter().all(|other| other.destination != mount.destination)
        });
        match &mut spec.shared_sandbox {
            // The task's addresses and ports belong to the sandbox, which a predecessor may still be using.
            Some(sandbox) => sandbox.sockets.clear(),
            None => spec.published.clear(),
        }
        request
    }
}

/// Creates a container, even if the caller is canceled meanwhile. Whoever removes it must lock `creating`.
pub(crate) async fn create(
    engine: &Engine,
    creating: &Arc<tokio::sync::Mutex<()>>,
    request: CreateRequest,
) -> Result<gantry_engine::Result<ContainerId>, tokio::task::JoinError> {
    let (engine, creating) = (engine.clone(), Arc::clone(creating).lock_owned().await);
    gantry_task::spawn(async move {
        let _creating = creating;
        engine.containers.create(request).await.map(|created| created.id)
    })
    .await
}

/// Returns the end of a container's log, or an empty string if the log driver cannot read it.
pub(crate) async fn output(engine: &Engine, id: &str) -> String {
    let options = LogOptions { tail: Some(10), ..LogOptions::default() };
    let Ok(mut lines) = engine.processes.logs(id, options).await else { return String::new() };
    let mut tail = Vec::new();
    while let Some(Ok(line)) = lines.next().await {
        tail.extend_from_slice(&line.bytes);
        tail.drain(..tail.len().saturating_sub(OUTPUT_TAIL_BYTES));
    }
    String::from_utf8_lossy(&tail).trim().to_owned()
}

/// Removes the labels that identify a container as a replica. The others stay because RBAC depends on them.
pub(crate) fn remove_replica_labels(labels: &mut BTreeMap<String, String>) {
    labels.retain(|key, _| {
        ![LABEL_SERVICE_NAME, LABEL_TASK_NAME, LABEL_RUN, LABEL_HASH].contains(&key.as_str())
            && !key.starts_with("gantry.task.")
    });
}

fn program(init: &InitContainer, main: ProcessConfig) -> ProcessConfig {
    let ProcessConfig { mut env, mut labels, stop_timeout, .. } = main;
    env.retain(|old| init.env.iter().all(|new| new.split('=').next() != old.split('=').next()));
    env.extend_from_slice(&init.env);
    remove_replica_labels(&mut labels);
    ProcessConfig {
        cmd: Some(init.command.clone()).filter(|words| !words.is_empty()),
        user: init.user.clone(),
        working_dir: init.working_dir.clone(),
        env,
        labels,
        stop_timeout,
        health: Some(HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() }),
        ..ProcessConfig::default()
    }
}

/// Returns an init container's security settings, given the options of the main container. Capabilities are
/// not inherited, because preparing a volume often takes some that the service itself drops.
fn security(privileged: bool, main: &SecurityOptions) -> Security {
    if privileged {
        return Security { privileged, ..Security::default() };
    }
    let options = SecurityOptions {
        no_new_privileges: main.no_new_privileges.filter(|is_set| *is_set),
        seccomp: main.seccomp.clone().filter(|seccomp| *seccomp != Seccomp::Unconfined),
        ..SecurityOptions::default()
    };
    Security { options, ..Security::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprivileged_init_containers_inherit_restrictions_but_not_relaxations() {
        let options = |is_set, seccomp| SecurityOptions {
            no_new_privileges: Some(is_set),
            seccomp: Some(seccomp),
            ..SecurityOptions::default()
        };
        let strict = options(true, Seccomp::Profile("{}".to_owned()));
        assert_eq!(security(false, &strict).options, strict);
        assert_eq!(security(false, &options(false, Seccomp::Unconfined)), Security::default());
        assert_eq!(security(true, &strict), Security { privileged: true, ..Security::default() });
    }
}
