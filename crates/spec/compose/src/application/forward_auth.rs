//! Lets the reverse proxy reach a service that is only named in a `forwardauth` address.

use super::{ServiceContext, service_name};
use gantry_model::http_ingress::uses_http_ingress;
use gantry_model::service::ServiceSpec;

/// Gives such a service a Traefik port label. Traefik would find it through DNS, but Gantry's proxy knows
/// only services with routing labels. The label adds no route.
pub fn expose(subject: &ServiceContext<'_>, spec: &mut ServiceSpec) {
    let (project, service) = (subject.project, subject.service);
    let full_name = service_name(&project.name, subject.key);
    let aliases = service.networks.values().flatten().flat_map(|network| &network.aliases);
    let names = [subject.key, &full_name, &service.container_name];
    let names = Vec::from_iter(names.into_iter().chain(aliases.map(String::as_str)));
    let labels =
        project.everyone().flat_map(|it| it.labels.iter().chain(it.deploy.iter().flat_map(|it| &it.labels)));
    let mut addresses = labels.filter(|(key, _)| key.to_ascii_lowercase().ends_with(".forwardauth.address"));
    let port = addresses.find_map(|(_, address)| {
        let authority = address.trim().strip_prefix("http://")?.split(['/', '?']).next()?;
        let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));
        (!host.is_empty() && names.contains(&host)).then_some(port)
    });
    if let Some(port) = port.filter(|_| !uses_http_ingress(spec)) {
        let label = format!("traefik.http.services.{full_name}.loadbalancer.server.port");
        spec.labels.insert(label, port.to_owned());
        // `traefik.enable=false` hides the service. This label is Gantry's own, and has its default value.
        if !uses_http_ingress(spec) {
            spec.labels.insert("gantry.http.wait-timeout".to_owned(), "15s".to_owned());
        }
    }
}
