//! Waits until a task's container is ready for traffic.

use super::{Controller, ended, is_unhealthy, owners};
use crate::container::{LABEL_SERVICE_ID, LABEL_TASK_ID};
use crate::failure::Failure;
use crate::tcp_sockets;
use gantry_cluster::executor::TaskError;
use gantry_engine::{ContainerView, HealthStatus};
use gantry_model::container::ContainerStatus;
use gantry_model::id::ContainerId;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long to wait for a container to listen on its ports.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
/// After the container has opened its first port, how long to wait for the other ports. The timeout is short
/// because Compose files often publish ports that the container never opens.
const OTHER_PORTS_TIMEOUT: Duration = Duration::from_secs(3);
/// Polling interval for listening ports.
const POLL_INTERVAL: Duration = Duration::from_millis(15);
/// Polling interval for a listener with the wrong address.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Controller {
    /// Returns the subset of `ports` on which the service's other local containers listen. Ignores recently
    /// started containers, which may still be opening ports.
    fn usual(&self, ports: &[u16]) -> Vec<u16> {
        let service = self.context.task.service_id.as_str();
        let is_old =
            |begun: Timestamp| Timestamp::now().duration_since(begun).unsigned_abs() > OTHER_PORTS_TIMEOUT;
        let is_other = |view: &ContainerView| {
            let labels = &view.spec.program.labels;
            view.state.status == ContainerStatus::Running
                && view.state.started_at.is_some_and(is_old)
                && labels.get(LABEL_SERVICE_ID).is_some_and(|id| id == service)
                && labels.get(LABEL_TASK_ID).is_some_and(|id| *id != *self.context.task.id.as_str())
        };
        let others = self.engine.containers.each().filter(is_other);
        let open: BTreeSet<u16> = others.flat_map(|view| tcp_sockets::open(view.state.pid, ports)).collect();
        open.into_iter().collect()
    }

    /// Waits until the container listens on its ports, so that a rolling update drops no traffic.
    ///
    /// If the service's other containers on this node listen on some of `ports`, waits only for those ports.
    /// If not, waits for every port in `ports`. Returns `Ok` even if the wait times out.
    ///
    /// If the container will take over requests from other tasks, also waits for the ports of its routes.
    async fn listening(&self, id: &ContainerId, ports: &[u16]) -> Result<(), TaskError> {
        let routed = self.http_ingress.served_ports(&self.context.task.service_id);
        if ports.is_empty() && routed.is_empty() {
            return Ok(());
        }
        let (usual, begun) = (self.usual(ports), Instant::now());
        let expected = if usual.is_empty() { ports } else { &usual };
        let mut first = None;
        while begun.elapsed() < LISTEN_TIMEOUT {
            let view =
                self.engine.containers.wait_until(id.as_str(), |view| !self.stays_stopped(view)).await?;
            if !view.state.alive() {
                return Err(self.too_soon(&view));
            }
            let open = tcp_sockets::open(view.state.pid, expected);
            let is_first = usual.is_empty() && !open.is_empty();
            let is_listening = open.len() == expected.len()
                || is_first && first.get_or_insert_with(Instant::now).elapsed() > OTHER_PORTS_TIMEOUT;
            if is_listening && tcp_sockets::open(view.state.pid, &routed) == routed {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tracing::info!(task = %self.context.task.id, ?ports, ?routed, "timed out waiting for the container to listen on its ports. The task is treated as running anyway");
        Ok(())
    }

    /// Fails a task that would take over the requests of others, but listens on a route's port only at an
    /// address that the proxy cannot reach, such as 127.0.0.1. A health check inside the container passes
    /// then. A port that is closed altogether does not count, because the server may still be starting.
    async fn reachable(&self) -> Result<(), TaskError> {
        let (task, begun) = (&self.context.task, Instant::now());
        let is_served = self.http_ingress.service(&task.service_id).is_some_and(|it| !it.tasks.is_empty());
        // A stop-first update has no other task left. A restart must not fail for what its predecessor was
        // allowed to run with.
        while (is_served || task.is_update)
            && task.restart_count == 0
            && let Some(closed) = self.probe_routes().await
            && let Some(&port) = closed.ports.iter().find(|port| closed.has_wrong_address(**port))
        {
            // Some servers listen on loopback while they initialize.
            if begun.elapsed() > LISTEN_TIMEOUT {
                return Err(Failure::WrongAddress { port, closed }.into());
            }
            tokio::time::sleep(ADDRESS_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the container is healthy. Returns at once if it has no health check.
    async fn healthy(&self, id: &ContainerId) -> Result<(), TaskError> {
        let is_decided = |view: &ContainerView| match view.state.health.as_ref().map(|health| health.status) {
            _ if !view.state.alive() => !self.stays_stopped(view),
            None | Some(HealthStatus::Healthy) => true,
            Some(HealthStatus::Unhealthy) => {
                is_unhealthy(view) && !self.lifecycle().is_compose() && !self.is_initializing(view)
            }
            Some(HealthStatus::Starting) => false,
        };
        match self.engine.containers.wait_until(id.as_str(), is_decided).await? {
            view if !view.state.alive() => Err(self.too_soon(&view)),
            view if is_unhealthy(&view) => Err(self.give_up(&view).await),
            _ => Ok(()),
        }
    }

    /// Returns the error for a container that exited before it was ready.
    fn too_soon(&self, view: &ContainerView) -> TaskError {
        match self.engine.containers.was_stopped(view.id.as_str()) {
            true => Failure::Stopped.into(),
            false => ended(view),
        }
    }

    /// Waits until the container is healthy, or, without a health check, listens on its ports.
    pub(super) async fn serving(&self, id: &ContainerId) -> Result<(), TaskError> {
        let served = async {
            self.healthy(id).await?;
            if let Some(spec) = self.spec()
                && self.needed()?.state.health.is_none()
            {
                self.listening(id, &spec.ready_ports).await?;
            }
            self.reachable().await
        };
        let owners = owners(&self.needed()?);
        tokio::select! {
            biased;
            served = served => served.or_else(|error| if self.is_done() { Ok(()) } else { Err(error) }),
            () = self.abandoned(id, &owners) => Err(self.abandon(id).await),
        }
    }

    /// Returns whether a container that exited before becoming ready counts as completed successfully. All of
    /// these conditions must hold:
    ///
    /// - The container exited by itself with code 0.
    /// - The container was not expected to open any ports.
    /// - The container has no health check, or the task runs only once.
    fn is_done(&self) -> bool {
        let (Some(view), Some(spec)) = (self.view(), self.spec()) else { return false };
        view.state.status == ContainerStatus::Exited
            && view.state.exit_code == 0
            && view.state.error.is_empty()
            && !self.engine.containers.was_stopped(view.id.as_str())
            && spec.ready_ports.is_empty()
            && (self.runs_once() || view.state.health.is_none())
    }
}
