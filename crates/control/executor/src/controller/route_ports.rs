//! Checks that a running container accepts connections on the ports of its service's routes.

use super::Controller;
use crate::tcp_sockets;
use gantry_engine::ContainerView;
use gantry_linux::netlink::sock_diag::Listener;
use gantry_model::container::ContainerStatus;
use gantry_model::task::{ClosedPorts, Task};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// The longest interval between checks.
const MAX_INTERVAL: Duration = Duration::from_secs(15);
/// The first interval while a port is closed. `gantry up` waits for it to open.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout with which the reverse proxy connects.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_REPORTED_LISTENERS: usize = 8;

impl Controller {
    /// Lists the container's listeners, so that a working server sees no extra connections.
    pub(super) async fn probe_routes(&self) -> Option<Box<ClosedPorts>> {
        let task = &self.context.task;
        let service = self.http_ingress.service(&task.service_id).filter(|it| !it.is_function)?;
        let ports = Some(service.routed_ports()).filter(|ports| !ports.is_empty() && !task.is_in_run())?;
        let view = self.view().filter(|view| view.state.status == ContainerStatus::Running)?;
        let pid = view.state.pid;
        let listeners = gantry_task::spawn_blocking(move || tcp_sockets::listeners(pid)).await.ok()?;
        let mut backends = service.tasks.iter().chain(service.candidate.iter().flat_map(|it| &it.tasks));
        let address = backends.find(|it| it.id == task.id).and_then(|it| it.addresses.first().copied());
        // A task is not a backend until it has been reported as running.
        let address = address.or_else(|| gateway_address(task, &view));
        let accepts = |Listener { address: own, is_v6_only }: &Listener| {
            let has_family = address.is_none_or(|it| if it.is_ipv4() { !is_v6_only } else { own.is_ipv6() });
            Some(own.ip()) == address || own.ip().is_unspecified() && has_family
        };
        let mut closed = Vec::new();
        for port in ports {
            let serves = |it: &Listener| it.address.port() == port && accepts(it);
            // The list lacks the sockets of a sandboxed runtime, such as gVisor.
            let connects = async || {
                let Some(address) = address else { return false };
                matches!(
                    tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await,
                    Ok(Ok(_))
                )
            };
            if !listeners.iter().any(serves) && !connects().await {
                closed.push(port);
            }
        }
        let own =
            listeners.iter().map(|it| it.address).filter(|it| it.ip() != gantry_network::etc_files::RESOLVER);
        let mut listeners = Vec::from_iter(own);
        // Those on a closed port explain the most.
        listeners.sort_by_key(|it| !closed.contains(&it.port()));
        listeners.truncate(MAX_REPORTED_LISTENERS);
        (!closed.is_empty()).then(|| Box::new(ClosedPorts { ports: closed, listeners }))
    }

    pub(super) async fn watch_routes(&self, known: Option<&ClosedPorts>) -> Option<Box<ClosedPorts>> {
        let routed = || self.http_ingress.service(&self.context.task.service_id).map(|it| it.routed_ports());
        let (start, mut changes, mut ports) = (Instant::now(), self.http_ingress.port_changes(), routed());
        loop {
            let interval = match known {
                Some(_) => (start.elapsed() / 8).clamp(MIN_INTERVAL, MAX_INTERVAL),
                None => MAX_INTERVAL,
            };
            // A route can be added or changed without a new task.
            let changed = changes.wait_for(|()| routed() != ports);
            drop(tokio::time::timeout(interval, changed).await);
            ports = routed();
            let closed = self.probe_routes().await;
            // Listeners that come and go must not cause a stream of writes to the store.
            let is_due = start.elapsed() >= MAX_INTERVAL || known.is_none_or(|it| it.listeners.is_empty());
            let has_other_ports = closed.as_ref().map(|it| &it.ports) != known.map(|it| &it.ports);
            if has_other_ports || is_due && closed.as_deref() != known {
                return closed;
            }
        }
    }
}

/// Returns the container's address on the first of its task's networks that has a gateway.
fn gateway_address(task: &Task, view: &ContainerView) -> Option<IpAddr> {
    task.networks_attachments.iter().find_map(|attachment| {
        let mut endpoints = view.network.networks.values().filter_map(|it| it.endpoint.as_ref());
        let address = endpoints.find(|it| it.network_id == attachment.network_id)?.addresses.first()?;
        address.gateway.map(|_| address.ip.address())
    })
}
