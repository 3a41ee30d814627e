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
use gantry_planner::assignment::{http_ingress_services, ingress_config};
use gantry_resources::certificate::Certificate;
use gantry_router::labels::{self, NamedMiddlewares};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list)
}

/// If the service has no running tasks, returns the most recent task error as the explanation.
fn why_no_task(state: &State, service: &HttpIngressService) -> Option<String> {
    let all = state.tasks_of_service(&service.id).filter(|task| !task.status.err.is_empty());
    let last = all.max_by_key(|task| task.created_at).filter(|_| service.tasks.is_empty())?;
    Some(format!("no running tasks: {}", last.status.err))
}

async fn list(daemon: Shared, principal: Principal, _: ListRoutes) -> Result<Vec<IngressRoute>, ApiError> {
    let state = daemon.cluster.state().await?;
    let services = http_ingress_services(&state);
    let named = NamedMiddlewares::new(
        &ingress_config(&state).unwrap_or_default(),
        services.iter().map(|service| &**service),
    );
    let certificates = certificates(&state);
    let certified_until = |host: &&str| {
        let of_host = certificates.iter().filter(|certificate| certificate.covers(host));
        of_host.map(|certificate| certificate.until).max()
    };
    let mut rows = Vec::new();
    for service in services.iter().filter(|http_ingress| {
        state.service(&http_ingress.id).is_some_and(|it| sees_service(&principal, &it.spec))
    }) {
        for route in labels::read(service, &named).routes {
            let backend = route.backend.as_ref().and_then(|id| services.iter().find(|other| other.id == *id));
            let service = backend.unwrap_or(service);
            let hosts = route.rule.hosts().unwrap_or_default();
            let mut ordered = hosts.iter().filter_map(|host| state.resources().get::<Certificate>(host));
            let no_certificate = ordered.find(|certificate| certificate.status.failures > 0);
            let trouble = route
                .closed
                .or(route.unresolved)
                .or_else(|| no_certificate.map(|certificate| certificate.status.error.clone()));
            let trouble = trouble.or_else(|| why_no_task(&state, service));
            rows.push(IngressRoute {
                port: service.port(route.target.port),
                service: service.name.clone(),
                tasks: service.tasks.len(),
                certificate_until: hosts.iter().filter_map(certified_until).min(),
                trouble: trouble.unwrap_or_default(),
                route: route.text,
            });
        }
    }
    rows.sort_by(|a, b| a.route.cmp(&b.route));
    Ok(rows)
}
