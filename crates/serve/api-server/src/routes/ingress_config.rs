//! Checks of the ingress configuration and of routing labels. They need the reverse proxy's parser, which
//! the planner cannot use.

use super::settings::state;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::Source;
use gantry_endpoints::resources::{CheckIngressConfig, DashboardHost, IngressCheck, ListDashboardHosts};
use gantry_executor::certificates::certificates;
use gantry_http_server::ApiError;
use gantry_model::http_ingress::{HttpIngressService, uses_http_ingress};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::service::ServiceSpec;
use gantry_planner::assignment::{http_ingress_services, is_ingress_node};
use gantry_planner::{State, acme};
use gantry_resources::{RawResource, Resource};
use gantry_router::labels::{self, NamedMiddlewares};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(check).endpoint(dashboard_hosts)
}

async fn dashboard_hosts(daemon: Shared, _: ListDashboardHosts) -> Result<Vec<DashboardHost>, ApiError> {
    let state = state(&daemon).await?;
    let dashboard = &state.ingress_config().unwrap_or_default().dashboard;
    let stored = std::cell::LazyCell::new(|| certificates(&state));
    let host = |hostname: &String| {
        let problem = acme::problem(&state, &stored, hostname, daemon.cluster.now());
        DashboardHost {
            hostname: hostname.clone(),
            webhooks_only: dashboard.allow.is_empty(),
            certificate_until: acme::served(&stored, hostname).map(|it| it.until),
            is_pending: matches!(problem, Some(acme::Problem::Pending)),
            problem: problem.map(|it| it.to_string()).unwrap_or_default(),
        }
    };
    Ok(dashboard.hostnames.iter().map(host).collect())
}

async fn check(
    daemon: Shared,
    CheckIngressConfig { body }: CheckIngressConfig,
) -> Result<IngressCheck, ApiError> {
    let state = state(&daemon).await?;
    let services = http_ingress_services(&state);
    let named = NamedMiddlewares::new(&body, services.iter().map(|service| &**service));
    let (invalid_middlewares, mut warnings) = named.check_shared();
    if !body.constraints.is_empty() && !state.nodes().iter().any(|node| is_ingress_node(&body, node)) {
        warnings.push(format!("no node meets {}, so no route is served", body.constraints.join(" and ")));
    }
    if let Some(host) = body.dashboard.hostnames.first().filter(|_| !body.constraints.is_empty()) {
        warnings.push(format!("{host} must lead to a node that meets {}", body.constraints.join(" and ")));
    }
    if body.acme.directory().is_none() {
        let stored = std::cell::LazyCell::new(|| certificates(&state));
        let uncovered = body.dashboard.hostnames.iter().filter(|host| acme::served(&stored, host).is_none());
        warnings.extend(
            uncovered.map(|host| format!("no certificate for {host}: {}", acme::Problem::NotConfigured)),
        );
    }
    Ok(IngressCheck { invalid_middlewares, warnings })
}

/// Rejects a configuration that the reverse proxies could not apply, or that would lock out `client`.
/// Reserves the hostnames that the dashboard gives up.
pub(super) fn admit(state: &State, client: Source, resource: &mut RawResource) -> Result<(), ApiError> {
    let mut config = validate(state, client, resource)?;
    let (old, new) = (&state.ingress_config().unwrap_or_default().dashboard, &mut config.dashboard);

    let removed = Vec::from_iter(old.hostnames.iter().filter(|it| !new.owns(it)).cloned());
    new.reserved.extend(removed);
    new.reserved.retain(|host| !new.hostnames.contains(host));
    *resource = resource.with_spec(&config);
    Ok(())
}

/// Refuses to remove the configuration while it keeps a hostname from services.
pub(super) fn admit_removal(state: &State) -> Result<(), ApiError> {
    let dashboard = &state.ingress_config().unwrap_or_default().dashboard;
    match dashboard.hostnames.iter().chain(&dashboard.reserved).next() {
        Some(host) => Err(ApiError::conflict(format!(
            "cannot remove the ingress configuration, which reserves {host} for the dashboard. First run `gantry \
             ingress update` with `--dashboard-hostname=`, and then with `--dashboard-release {host}`"
        ))),
        None => Ok(()),
    }
}

fn validate(state: &State, client: Source, resource: &RawResource) -> Result<IngressConfig, ApiError> {
    let invalid = |reason: String| {
        ApiError::bad_request(format!("invalid {} {}: {reason}", IngressConfig::NOUN, resource.metadata.name))
    };
    let config = IngressConfig::parse(&resource.metadata, &resource.spec)
        .map_err(|error| invalid(error.to_string()))?;
    let (old, new) = (&state.ingress_config().unwrap_or_default().dashboard, &config.dashboard);
    // Without any network, the intent is clear.
    if let Source::Address(client) = client
        && old.allows(client)
        && new.url().is_some()
        && !new.allows(client)
    {
        return Err(invalid(format!(
            "Dashboard.Allow: your own address {client} is missing, so you would lose access. Add it, or make \
             the change on a manager"
        )));
    }
    let added = Vec::from_iter(new.hostnames.iter().filter(|host| !old.has(host)));
    if !added.is_empty()
        && let Some((service, port)) = gantry_planner::reserved_ports::ingress_port_in_use(state)
    {
        return Err(invalid(format!(
            "Dashboard.Hostnames: service {service} publishes port {port}, which the dashboard needs. Give the \
             service a hostname instead"
        )));
    }
    for host in added {
        if let Some(service) = gantry_auth::admission::http_ingress::service_with_hostname(state, host) {
            return Err(invalid(format!("Dashboard.Hostnames: service {service} has the hostname {host}")));
        }
    }
    let named = NamedMiddlewares::new(&config, std::iter::empty());
    if let Some((name, reason)) = named.invalid_transport() {
        return Err(invalid(format!("ServersTransports.{name}: {reason}")));
    }
    match named.check_shared().0.pop_first() {
        Some((name, reason)) => Err(invalid(format!("Middlewares.{name}: {reason}"))),
        None => Ok(config),
    }
}

/// Returns the warnings for the routing labels of `specs`, which replace the services of the same names.
pub(super) fn label_warnings(state: &State, specs: &[&ServiceSpec]) -> Vec<String> {
    let routed = specs.iter().filter(|spec| uses_http_ingress(spec));
    let new: Vec<_> = routed.map(|spec| HttpIngressService::from_labels(spec)).collect();
    if new.is_empty() {
        return Vec::new();
    }
    let stored = http_ingress_services(state);
    let others =
        stored.iter().map(|other| &**other).filter(|other| specs.iter().all(|spec| spec.name != other.name));
    let named = NamedMiddlewares::new(&state.ingress_config().unwrap_or_default(), others.chain(&new));
    new.iter().flat_map(|service| labels::read(service, &named).warnings).collect()
}
