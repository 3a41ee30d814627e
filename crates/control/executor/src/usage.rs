//! Resource usage of autoscaled services' tasks on this node.

use crate::container::{LABEL_SERVICE_ID, LABEL_TASK_ID};
use crate::tcp_sockets;
use gantry_engine::{ContainerView, Engine};
use gantry_model::container::ContainerStatus;
use gantry_model::id::TaskId;
use gantry_model::load::{ServiceLoad, TaskUsage};
use std::time::Duration;

/// Adds the usage of each service's running tasks to its load report.
pub async fn add(engine: &Engine, mut loads: Vec<ServiceLoad>) -> Vec<ServiceLoad> {
    for view in engine.containers.each() {
        let label = |key: &str| view.spec.program.labels.get(key).map(String::as_str);
        let of_service =
            |load: &&mut ServiceLoad| label(LABEL_SERVICE_ID).is_some_and(|id| id == load.service.as_str());
        let Some(load) = loads.iter_mut().find(of_service) else { continue };
        let task = label(LABEL_TASK_ID).and_then(|id| TaskId::parse(id).ok());
        if let Some(task) = task.filter(|_| view.state.status == ContainerStatus::Running) {
            load.tasks.extend(used(engine, &view, task).await);
        }
    }
    loads
}

/// Samples a container's usage, or returns `None` if it has exited.
async fn used(engine: &Engine, view: &ContainerView, task: TaskId) -> Option<TaskUsage> {
    let stats = engine.containers.stats(view.id.as_str()).await.ok()?;
    Some(TaskUsage {
        task,
        processor: Duration::from_nanos(stats.cpu.usage).as_secs_f64(),
        memory: stats.memory.in_use(),
        connections: tcp_sockets::inbound_connections(view.state.pid),
        traffic: tcp_sockets::traffic(view.state.pid),
    })
}
