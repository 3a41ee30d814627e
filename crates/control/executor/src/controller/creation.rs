//! Creates a task's container or takes over an earlier one, and passes custom names between containers.

use super::Controller;
use crate::container::{self, LABEL_SERVICE_NAME, LABEL_TASK_NAME};
use gantry_cluster::executor::TaskError;
use gantry_compose::application::LABEL_PROJECT;
use gantry_engine::{ContainerView, CreateRequest, Engine};
use gantry_model::container::ContainerStatus;
use gantry_model::service::ContainerSpec;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of retries when another task's container holds the requested name.
const MAX_NAME_ATTEMPTS: u32 = 7;

impl Controller {
    /// Returns an earlier task's container that holds the requested container name.
    fn name_holder(&self) -> Option<ContainerView> {
        let name = container::container_name(&self.context);
        let holder = self.engine.containers.get(&name).ok()?;
        let label = |key: &str| holder.spec.program.labels.get(key).map(String::as_str);
        let project = self.spec().and_then(|spec| spec.labels.get(LABEL_PROJECT)).map(String::as_str);
        // The name previously belonged to another service in the same application.
        let is_past = holder.state.status == ContainerStatus::Exited
            && label(LABEL_TASK_NAME).is_some()
            && project.is_some_and(|project| label(LABEL_PROJECT) == Some(project));
        let is_own = label(LABEL_SERVICE_NAME) == Some(self.context.task.service_name.as_str());
        // Leave unrelated containers alone; the engine reports the name conflict.
        (holder.name == name && (is_own || is_past)).then_some(holder)
    }

    /// Gives the custom container name back to the previous container in the same slot. Applies only if the
    /// previous container is still running, as it is after a rollback.
    pub(super) async fn return_name(&self) {
        let name = container::container_name(&self.context);
        let own = container::task_name(&self.context);
        let Some(view) = self.view().filter(|view| view.name == name && name != own) else { return };
        let slot = format!("{}.{}.", self.context.task.service_name, self.context.task.slot);
        let task =
            |view: &ContainerView| view.spec.program.labels.get(LABEL_TASK_NAME).cloned().unwrap_or_default();
        let serves = |other: &ContainerView| {
            other.id != view.id
                && other.state.status == ContainerStatus::Running
                && task(other).starts_with(&slot)
                // Skip a successor that has a different custom name.
                && other.name == task(other)
        };
        let Some(other) = self.engine.containers.list().into_iter().find(serves) else { return };
        for (id, name) in [(&view.id, &own), (&other.id, &name)] {
            if let Err(error) = self.engine.containers.rename(id.as_str(), name).await {
                tracing::debug!(
                    container = id.short(),
                    name,
                    error = error.full_message(),
                    "failed to restore the container name"
                );
                return;
            }
        }
    }

    /// Returns the container that an earlier task has left to this one, if it can still be used.
    pub(super) fn inherited(&self) -> Option<ContainerView> {
        let id = self.context.task.reused_container()?.container_id.as_str();
        self.engine.containers.get(id).ok().filter(|view| {
            matches!(view.state.status, ContainerStatus::Created | ContainerStatus::Exited)
                && self.engine.containers.is_disabled(id)
                && view.image_id.is_some_and(|image| self.images.store().image(&image).is_ok())
        })
    }

    pub(super) async fn take_over(
        &self,
        old: ContainerView,
        request: CreateRequest,
    ) -> Result<(), TaskError> {
        let (name, holder) = (container::container_name(&self.context), self.name_holder());
        let (engine, creating) = (self.engine.clone(), Arc::clone(&self.creating).lock_owned().await);
        let reconfigure = async move {
            let _creating = creating;
            if old.name != name {
                if let Some(holder) = holder {
                    free_name(&engine, &holder).await?;
                }
                engine.containers.rename(old.id.as_str(), &name).await?;
            }
            engine.containers.reconfigure(old.id.as_str(), request).await
        };
        Ok(gantry_task::spawn(reconfigure).await??)
    }

    pub(super) async fn create(&self, spec: &ContainerSpec, request: CreateRequest) -> Result<(), TaskError> {
        let mut tries = 0;
        let created = loop {
            let holder = if spec.container_name.is_empty() { None } else { self.name_holder() };
            let (engine, creating) = (self.engine.clone(), Arc::clone(&self.creating).lock_owned().await);
            let request = request.clone();
            let create = async move {
                let _creating = creating;
                // Run both steps in a detached task: cancellation in between would leave the old container
                // without its name.
                let Some(holder) = holder else { return engine.containers.create(request).await };
                free_name(&engine, &holder).await?;
                let created = engine.containers.create(request).await;
                if created.is_err() {
                    // The holder keeps serving. If this fails, its task name still identifies it.
                    drop(engine.containers.rename(holder.id.as_str(), &holder.name).await);
                }
                created
            };
            match gantry_task::spawn(create).await? {
                Err(gantry_engine::Error::NameInUse { .. }) if tries < MAX_NAME_ATTEMPTS => {
                    // A container keeps its old name until the rename is persisted.
                    tokio::time::sleep(Duration::from_millis(15 << tries)).await;
                    tries += 1;
                }
                created => break created?,
            }
        };
        self.remember(&created.id);
        Ok(())
    }
}

/// Renames `holder` to its task name, so that another container can take its current name.
async fn free_name(engine: &Engine, holder: &ContainerView) -> Result<(), gantry_engine::Error> {
    let (id, task) =
        (holder.id.as_str(), holder.spec.program.labels.get(LABEL_TASK_NAME).map_or("", String::as_str));
    match engine.containers.rename(id, task).await {
        Err(error) if engine.containers.get(id).is_ok_and(|now| now.name == holder.name) => Err(error),
        // The holder's own task may have concurrently released the name or removed the container.
        _ => Ok(()),
    }
}
