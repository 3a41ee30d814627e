//! `GET /gantry/hosts`: the HTTP ingress routes, according to the managers' state.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::Principal;
use gantry_auth::resource::sees_service;
use gantry_endpoints::applications::{IngressRoute, ListRoutes};
use gantry_executor::certificates::certificates;
use gantry_http_server::ApiError;
use gantry_model::http_ingress::HttpIngressService;
use gantry_planner::State;
use gantry_planner::acme::{self, Problem};
use gantry_planner::assignment::http_ingress_services;
use gantry_planner::assignment::unreachable;
use gantry_router::labels::{self, EntryPoints, NamedMiddlewares, Route};
use std::net::SocketAddr;

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list)
}

/// If the service has no running tasks, returns the most recent task error as the explanation.
fn why_no_task(state: &State, service: &HttpIngressService) -> Option<String> {
    let all = state.tasks_of_service(&service.id).filter(|task| !task.status.err.is_empty());
    let last = all.max_by_key(|task| task.created_at).filter(|_| service.tasks.is_empty())?;
    Some(format!("no running tasks: {}", last.status.err))
}

/// Returns the URL of a route for one of its hostnames. `listeners` are the HTTP and HTTPS addresses.
fn url(
    route: &Route,
    host: &str,
    has_certificate: bool,
    listeners: [Option<SocketAddr>; 2],
) -> Option<String> {
    let is_secure = match route.entry_points {
        EntryPoints::Plain => false,
        EntryPoints::Secure => true,
        _ => listeners[1].is_some() && (has_certificate || listeners[0].is_none()),
    };
    let (scheme, usual_port) = if is_secure { ("https", 443) } else { ("http", 80) };
    let port = listeners[usize::from(is_secure)]?.port();
    let port = if port == usual_port { String::new() } else { format!(":{port}") };
    Some(format!("{scheme}://{host}{port}{}", route.rule.path().unwrap_or_default()))
}

async fn list(daemon: Shared, principal: Principal, _: ListRoutes) -> Result<Vec<IngressRoute>, ApiError> {
    let state = daemon.cluster.state().await?;
    let services = http_ingress_services(&state);
    let named = NamedMiddlewares::new(
        &state.ingress_config().unwrap_or_default(),
        services.iter().map(|service| &**service),
    );
    let certificates = certificates(&state);
    let certified_until = |host: &String| Some(acme::served(&certificates, host)?.until);
    let certificate_problem = |host: &String| {
        let problem = acme::problem(&state, &certificates, host, daemon.cluster.now())?;
        (problem != Problem::Local).then(|| format!("certificate for {host}: {problem}"))
    };
    let listeners = daemon.monitor.http_ingress.listeners();
    let mut rows = Vec::new();
    for service in services.iter().filter(|http_ingress| {
        state.service(&http_ingress.id).is_some_and(|it| sees_service(&principal, &it.spec))
    }) {
        let row = |service: &HttpIngressService,
                   route: String,
                   port,
                   hosts: Vec<String>,
                   closed: Option<String>| {
            let stored = state.service(&service.id).filter(|_| closed.is_none());
            let refusal = stored.and_then(|it| unreachable(&state, it, port, daemon.cluster.now()));
            let start_period_left = refusal.as_ref().map(|it| it.start_period.as_secs_f64().ceil() as u64);
            let routing = closed.or(refusal.map(|it| it.reason)).or_else(|| why_no_task(&state, service));
            // `gantry up` prints this as the reason why the route does not answer.
            let of_certificates =
                hosts.iter().filter(|_| start_period_left.is_none()).filter_map(certificate_problem);
            let problems = routing.into_iter().chain(of_certificates);
            IngressRoute {
                port: service.port(port),
                service: service.name.clone(),
                tasks: service.tasks.len(),
                certificate_until: hosts.iter().filter_map(certified_until).min(),
                trouble: Vec::from_iter(problems).join("; "),
                route,
                urls: Vec::new(),
                start_period_left,
            }
        };
        let parsed = labels::read(service, &named);
        for route in parsed.routes {
            let hosts = route.tls_hosts(service);
            let backend = route.backend.as_ref().and_then(|id| services.iter().find(|other| other.id == *id));
            let url = |host: &str| url(&route, host, certified_until(&host.to_owned()).is_some(), listeners);
            let urls = route.rule.hosts().into_iter().flatten().filter_map(url).collect();
            let (backend, problem) = (backend.unwrap_or(service), route.closed.or(route.unresolved));
            rows.push(IngressRoute { urls, ..row(backend, route.text, route.target.port, hosts, problem) });
        }
        for route in parsed.tcp {
            let rule = format!("HostSNI(`{}`)", route.names.join("`, `"));
            rows.push(row(service, rule, route.target.port, route.tls_hosts(service), None));
        }
    }
    rows.sort_by(|a, b| a.route.cmp(&b.route));
    Ok(rows)
}
