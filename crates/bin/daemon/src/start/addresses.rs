//! The addresses of the daemon that a node reports to the managers.

use crate::settings::{Host, Settings};
use gantry_model::node::ANY_ADDRESS;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use x509_parser::extensions::GeneralName;

/// Returns the TCP addresses on which the daemon listens, so that no service publishes their ports.
pub(crate) fn listeners(settings: &Settings) -> Vec<SocketAddr> {
    let api = settings.hosts.iter().filter_map(|host| {
        let Host::Tcp(address) = host else { return None };
        // A hostname may resolve to any of the node's addresses.
        let port = address.rsplit_once(':')?.1.parse().ok()?;
        Some(address.parse().unwrap_or(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port)))
    });
    let others = [settings.dashboard_listen, settings.metrics_addr, settings.own_registry.listen];
    api.chain(others.into_iter().flatten())
        .chain(Some(settings.cri.cri_stream_address).filter(|it| it.port() != 0))
        .collect()
}

/// Returns the node's API and dashboard URLs, excluding loopback addresses. The dashboard uses them to fail
/// over to another manager.
pub(crate) fn addresses(settings: &Settings, node: &str) -> Vec<String> {
    let api = settings.hosts.iter().filter_map(|host| match host {
        Host::Unix(_) => Some(host.to_string()),
        Host::Tcp(address) => far("tcp", address, &settings.tls_files()?.cert, node),
    });
    api.chain(dashboard(settings, node)).collect()
}

/// Returns the URL at which remote clients can reach the dashboard, if they can.
pub(crate) fn dashboard(settings: &Settings, node: &str) -> Option<String> {
    far("https", &settings.dashboard_listen?.to_string(), settings.dashboard_tls_cert.as_ref()?, node)
}

/// Returns the URL at which remote clients can reach a listener. Prefers a DNS name from the listener's
/// certificate so that TLS verification succeeds.
fn far(scheme: &str, address: &str, certificate: &Path, node: &str) -> Option<String> {
    if gantry_http_client::is_loopback(address) {
        return None;
    }
    let (host, port) = address.rsplit_once(':')?;
    let is_any = host.is_empty()
        || host.trim_matches(['[', ']']).parse().is_ok_and(|host: IpAddr| host.is_unspecified());
    let named = name_in(certificate, node);
    let host = named.as_deref().unwrap_or(if is_any { ANY_ADDRESS } else { host });
    Some(format!("{scheme}://{host}:{port}"))
}

/// Returns this node's DNS name from a certificate. A shared certificate may list all managers, so a name
/// matches only if the whole name or its first label equals `node`. If several names match, returns the
/// longest.
fn name_in(certificate: &Path, node: &str) -> Option<String> {
    let certificate = CertificateDer::from_pem_file(certificate).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&certificate).ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    let own = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) if *name == node || name.split('.').next() == Some(node) => Some(*name),
        _ => None,
    });
    own.max_by_key(|name| name.len()).map(str::to_owned)
}
