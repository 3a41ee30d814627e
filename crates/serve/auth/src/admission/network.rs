//! Network admission.

use super::Admission;
use crate::Authorizer;
use crate::Principal;
use crate::resource::Resource;
use gantry_http_server::ApiError;
use gantry_model::network::NetworkSpec;
use gantry_model::network::is_predefined;
use gantry_model::team::team_labels;
use gantry_rbac::{Kind, Limit, Operation, Verb};
use http::StatusCode;

/// Driver options that have no effect outside the network itself.
const OPTIONS: [&str; 6] = [
    "com.docker.network.bridge.enable_icc",
    "com.docker.network.bridge.enable_ip_masquerade",
    "com.docker.network.bridge.host_binding_ipv4",
    "com.docker.network.driver.mtu",
    "com.docker.network.enable_ipv4",
    "com.docker.network.enable_ipv6",
];

/// Returns whether a network is visible to the principal.
pub fn is_seen(principal: &Principal, spec: &NetworkSpec) -> bool {
    is_predefined(&spec.name) || principal.sees(Kind::Network, &spec.name, &spec.labels)
}

/// Admits a new network and stores its team.
///
/// # Errors
///
/// Returns 403 if the principal may not create the network, or lacks the host network permission for its
/// driver, options, subnet or ingress flag.
pub fn create(
    authorizer: &Authorizer,
    principal: &Principal,
    spec: &mut NetworkSpec,
) -> Result<(), ApiError> {
    principal.own(Kind::Network, &spec.name, &mut spec.labels, None)?;
    super::check_name_is_free(authorizer, principal, Kind::Network, &spec.name, &spec.labels)?;
    let host = Admission::new(authorizer, principal, &spec.labels);
    super::confinement::check_name(principal, Kind::Network, &spec.name)?;
    // The managers count the networks of the cluster.
    if spec.scope != "swarm" && spec.driver != "overlay" {
        let existing = || authorizer.node.networks.list().into_iter().map(|it| it.spec.labels);
        host.check_another(Limit::Networks, "networks on this node", existing)?;
    }
    let reaching = [
        (
            "driver",
            !matches!(spec.driver.as_str(), "" | "bridge" | "overlay")
                || !matches!(spec.ipam.driver.as_str(), "" | "default"),
        ),
        (
            "options",
            spec.options.keys().any(|key| !OPTIONS.contains(&key.as_str()))
                || spec.config_from.as_ref().is_some_and(|from| !from.network.is_empty()),
        ),
        ("ingress", spec.ingress),
        // A subnet adds a host route, which could capture traffic meant for other machines.
        ("subnet", spec.ipam.config.iter().any(|config| !config.subnet.is_empty())),
    ];
    reaching.iter().filter(|(_, is)| *is).try_for_each(|(name, _)| host.part(Kind::HostNetwork, name))
}

/// Checks that the principal may connect a container to a network. Returns an unambiguous reference, so that
/// a later lookup cannot select a different network by ID prefix.
///
/// # Errors
///
/// Fails if the network cannot be resolved or the principal may not use it.
pub async fn join(authorizer: &Authorizer, host: Admission<'_>, reference: &str) -> Result<String, ApiError> {
    let name = if reference == "default" { "bridge" } else { reference };
    let team = team_labels(host.team());
    let network = match crate::lookup::network(authorizer, name, None).await {
        // A worker learns about a cluster network only when a container joins it, and checks its team then.
        Err(error)
            if error.status == StatusCode::NOT_FOUND
                && host.principal.may(&Operation::new(Verb::Use, Kind::Network, "", &team)) =>
        {
            return Ok(reference.to_owned());
        }
        found => found?,
    };
    match network.spec.name.as_str() {
        "host" => host.part(Kind::HostNetwork, "host")?,
        "bridge" | "none" => {}
        _ => host.require(&Resource::network(&network).operation(Verb::Use))?,
    }
    Ok(if reference.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        network.id.to_string()
    } else {
        reference.to_owned()
    })
}
