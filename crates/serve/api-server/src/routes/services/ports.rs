//! Published port selection for services. A range resolves to its first free port.
//!
//! The leader decides whether a service may publish a port, and each node leaves the ports of its host
//! processes alone. This host's ports are probed only to spare the user a port that would not work here.

use crate::daemon::Daemon;
use gantry_http_server::ApiError;
use gantry_model::overlay::Transport;
use gantry_model::service::{PortConfig, PublishMode, Service, ServiceSpec};
use gantry_planner::{State, find, reserved_ports};
use std::collections::BTreeSet;

/// Returns the protocol and number that identify a published port.
fn key(port: &PortConfig) -> (Transport, u16) {
    (port.protocol, port.published_port)
}

/// Resolves port ranges and checks that the routing mesh ports are free. `old` names the service being
/// updated.
pub async fn settle(daemon: &Daemon, spec: &mut ServiceSpec, old: Option<&str>) -> Result<(), ApiError> {
    if spec.ports().is_empty() {
        return Ok(());
    }
    let state = crate::routes::settings::state(daemon).await?;
    let old = old.and_then(|reference| find::service(&state, reference).ok());
    settle_in(daemon, &state, spec, old.as_deref(), &[])
}

/// Resolves and checks ports like [`settle`], but uses the given `state`. The ports in `of_tasks` are
/// accepted even if they are in use on this host. Task containers hold those ports and may have exited by the
/// time the service is deployed.
pub fn settle_in(
    daemon: &Daemon,
    state: &State,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
    of_tasks: &[PortConfig],
) -> Result<(), ApiError> {
    if spec.ports().iter().any(|port| port.last_port.is_some()) {
        choose(daemon, state, spec, old)?;
    }
    check(daemon, state, spec, of_tasks)
}

/// Picks a free port from each range, preferring the port that the service already has.
fn choose(
    daemon: &Daemon,
    state: &State,
    spec: &mut ServiceSpec,
    old: Option<&Service>,
) -> Result<(), ApiError> {
    let requested = spec.clone();
    let others = state.services().iter().filter(|other| old.is_none_or(|old| old.id != other.id));
    // A newly written service has its ports only in its spec.
    let of_others = others.flat_map(|other| other.endpoint.ports.iter().chain(other.spec.ports()));
    let mut taken: BTreeSet<_> = of_others.map(key).collect();
    taken.extend(spec.ports().iter().filter(|port| port.last_port.is_none()).map(key));
    let ports = spec.endpoint_spec.iter_mut().flat_map(|endpoint| &mut endpoint.ports);
    for port in ports {
        let Some(last) = port.last_port.take() else { continue };
        let (protocol, host_ip) = (port.protocol, port.host_ip);
        let mut range = port.published_port..=last;
        // A scheduled job has no endpoint.
        let mut old_ports = old.into_iter().flat_map(|old| old.endpoint.ports.iter().chain(old.spec.ports()));
        let had = old_ports.find(|had| {
            (had.target_port, had.protocol) == (port.target_port, protocol)
                && range.contains(&had.published_port)
                && !taken.contains(&key(had))
        });
        let is_free = |number: &u16| {
            let candidate = PortConfig { published_port: *number, ..port.clone() };
            !taken.contains(&(protocol, *number))
                && reserved_ports::check(state, &requested, &candidate).is_ok()
                && daemon.networks.check_mesh_port(protocol, *number, host_ip).is_ok()
        };
        let none = || {
            ApiError::bad_request(format!(
                "no {protocol} port from {} to {last} is free",
                port.published_port
            ))
        };
        port.published_port =
            had.map(|had| had.published_port).or_else(|| range.find(is_free)).ok_or_else(none)?;
        taken.insert(key(port));
    }
    Ok(())
}

/// Rejects a routing mesh port that a process or a standalone container on this host uses.
fn check(daemon: &Daemon, state: &State, spec: &ServiceSpec, except: &[PortConfig]) -> Result<(), ApiError> {
    let is_left_to_leader = |port: &PortConfig| {
        except.iter().any(|other| key(other) == key(port))
            || port.protocol == Transport::Tcp && daemon.monitor.http_ingress.listens_on(port.published_port)
            || reserved_ports::check(state, spec, port).is_err()
    };
    let meshed = spec.ports().iter().filter(|port| port.publish_mode == PublishMode::Ingress);
    for port in meshed.filter(|port| port.published_port != 0 && !is_left_to_leader(port)) {
        daemon.networks.check_mesh_port(port.protocol, port.published_port, port.host_ip)?;
    }
    Ok(())
}
