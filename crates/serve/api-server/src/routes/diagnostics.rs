//! The handler for `POST /gantry/diagnostics/network`, and warnings about ports that the host's firewall
//! blocks.

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_endpoints::monitoring::{DiagnoseNetwork, NetworkCheck, Severity};
use gantry_http_server::ApiError;
use gantry_model::container::Spec;
use gantry_model::http_ingress::uses_http_ingress;
use gantry_model::overlay::Transport;
use gantry_model::service::ServiceSpec;
use gantry_network::diagnostics::Check;
use std::net::IpAddr;

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(network)
}

async fn network(daemon: Shared, _: DiagnoseNetwork) -> Result<Vec<NetworkCheck>, ApiError> {
    let networks = daemon.networks.clone();
    let tested = gantry_task::spawn_blocking(move || networks.diagnose()).await;
    let tested = tested.map_err(|error| ApiError::internal(error.to_string()))??;
    let describe = |Check { name, detail, remedy, is_external }| {
        let severity =
            remedy.as_ref().map(|_| if is_external { Severity::Warning } else { Severity::Critical });
        NetworkCheck { name, detail, severity, remedy: remedy.unwrap_or_default() }
    };
    let warning = |name: &str, detail| NetworkCheck {
        name: name.to_owned(),
        detail,
        severity: Some(Severity::Warning),
        remedy: String::new(),
    };
    let ingress = daemon.monitor.http_ingress.pid().map(|_| blocked_ingress(&daemon)).unwrap_or_default();
    let blocked = daemon.networks.blocked_ports().into_iter().chain(ingress);
    let mut checks: Vec<_> = tested.into_iter().map(describe).collect();
    checks.extend(blocked.map(|detail| warning("host firewall", detail)));
    for problem in daemon.networks.problems() {
        if !checks.iter().any(|check| check.detail.contains(&problem)) {
            checks.push(warning("configuration", problem));
        }
    }
    Ok(checks)
}

fn blocked_ingress(daemon: &Daemon) -> Vec<String> {
    let addresses = daemon.monitor.http_ingress.addresses();
    let blocked = addresses.filter_map(|address| daemon.networks.blocked_host_port(Transport::Tcp, address));
    blocked.map(|reason| format!("HTTP ingress {reason}")).collect()
}

/// Port 0 stands for a random port, which is not known yet.
fn blocked(daemon: &Daemon, ports: impl Iterator<Item = (Transport, u16, Option<IpAddr>)>) -> Vec<String> {
    let fixed = ports.filter(|(_, port, _)| *port != 0);
    fixed.filter_map(|(protocol, port, ip)| daemon.networks.blocked_port(protocol, port, ip)).collect()
}

/// Returns a warning for each published port of a container that this node's firewall blocks.
pub(super) fn blocked_container_ports(daemon: &Daemon, spec: &Spec) -> Vec<String> {
    let hosts = spec.published.iter().flat_map(|(port, hosts)| hosts.iter().map(move |host| (port, host)));
    blocked(daemon, hosts.map(|(port, host)| (port.protocol, host.ports.0, host.address)))
}

/// Like [`blocked_container_ports`] for a service, including the ports of the HTTP ingress if it has routes.
pub(super) fn blocked_service_ports(daemon: &Daemon, spec: &ServiceSpec) -> Vec<String> {
    let ports = spec.ports().iter().map(|port| (port.protocol, port.published_port, port.host_ip));
    let ingress = if uses_http_ingress(spec) { blocked_ingress(daemon) } else { Vec::new() };
    let all = blocked(daemon, ports).into_iter().chain(ingress);
    all.map(|reason| format!("service {}: on node {}, {reason}", spec.name, daemon.name)).collect()
}
