//! The routing table. Paths are matched after the API version prefix has been stripped.

mod addons;
mod alerts;
mod applications;
mod auth;
mod bound_volumes;
mod build;
mod channels;
mod cluster_volumes;
mod configs;
mod connections;
mod containers;
mod dashboard;
mod diagnostics;
mod exec;
mod faults;
async fn metrics(daemon: Shared) -> Reply {
    gantry_monitoring::metrics::render(&daemon.monitor).await
}

/// Middleware that records a tracing span for each request.
async fn trace(route: MatchedPath, request: Request, next: Next) -> Response {
    if !gantry_telemetry::is_enabled() {
        return next.run(request).await;
    }
    gantry_telemetry::span::server(route.as_str(), request, |request| next.run(request)).await
}

#[cfg(test)]
mod fields;
mod gc;
mod history;
mod host_actions;
mod hosts;
mod images;
mod ingress_config;
mod jobs;
mod live_migration;
mod logs;
mod maintenance;
mod migration;
mod networks;
mod nodes;
mod operations;
mod plans;
mod plugins;
mod port_forward;
mod qos_classes;
mod quotas;
mod registry;
mod resources;
mod schedulers;
mod secrets;
mod services;
mod settings;
mod store;
mod swarm;
mod system;
mod tasks;
mod unsupported;
mod volumes;

pub use services::image_updates::ImageUpdateController;

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use axum::Router;
use axum::extract::{DefaultBodyLimit, MatchedPath, Request};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use gantry_auth::guard;
use gantry_endpoints::docker;
use gantry_endpoints::openapi::GetOpenApi;
use gantry_http_server::{ApiError, Reply};
use gantry_planner::kinds::KINDS;
use http::header;
use serde_json::Value;
use std::sync::{Arc, LazyLock};
use tokio_util::sync::CancellationToken;

/// Builds the daemon's API router, including the authentication and authorization middleware. Watches end
/// with `stop`.
pub fn router(daemon: Arc<Daemon>, stop: CancellationToken) -> Router {
    let routes = table()
        .router
        .route_layer(middleware::from_fn_with_state(Arc::clone(&daemon.authorizer), guard::decide))
        .route_layer(middleware::from_fn(trace))
        .fallback(no_page)
        .method_not_allowed_fallback(no_page)
        // Each handler sets its own limit: a small one for JSON bodies, none for archives.
        .layer(DefaultBodyLimit::disable());
    let routes = match daemon.authorizer.node.plugins.is_empty() {
        true => routes,
        false => routes.layer(middleware::from_fn_with_state(
            Arc::clone(&daemon.authorizer),
            gantry_auth::authz_plugins::guard,
        )),
    };
    routes
        .layer(middleware::from_fn_with_state(Arc::clone(&daemon.authorizer), guard::identify))
        .layer(middleware::from_fn_with_state((Arc::clone(&daemon), stop), crate::watch::serve))
        .with_state(daemon)
}

/// The routes whose handlers may read much of the cluster state.
fn cluster_routes() -> Routes {
    Routes::default()
        .merge(applications::routes())
        .merge(addons::routes())
        .merge(swarm::routes())
        .merge(nodes::routes())
        .merge(alerts::routes())
        .merge(channels::routes())
        .merge(logs::routes())
        .merge(services::routes())
        .merge(tasks::routes())
        .merge(jobs::routes())
        .merge(plans::routes())
        .merge(ingress_config::routes())
        .merge(qos_classes::routes())
        .merge(resources::routes())
        .merge(operations::routes())
        .merge(bound_volumes::routes())
        .merge(quotas::routes())
        .merge(maintenance::routes())
        .merge(schedulers::routes())
        .merge(faults::routes())
        .merge(auth::routes())
        .merge(secrets::routes())
        .merge(configs::routes())
        .merge(networks::routes())
        .merge(volumes::routes())
        .raw_endpoint::<docker::Metrics, _>(metrics)
}

fn table() -> Routes {
    cluster_routes()
        .blocking()
        .merge(system::routes())
        .merge(containers::routes())
        .merge(exec::routes())
        .merge(port_forward::routes())
        .merge(host_actions::routes())
        .merge(images::routes())
        .merge(build::routes())
        .merge(plugins::routes())
        .merge(store::routes())
        .merge(migration::routes())
        .merge(dashboard::routes())
        .merge(registry::routes())
        .merge(history::routes())
        .merge(connections::routes())
        .merge(diagnostics::routes())
        .merge(gc::routes())
        .merge(live_migration::routes())
        .merge(hosts::routes())
        .raw_endpoint::<GetOpenApi, _>(serve_openapi)
        .merge(unsupported::routes())
}

/// Returns the OpenAPI document of the `/gantry` endpoints.
pub fn openapi() -> Value {
    let kinds: Vec<_> = KINDS.iter().map(|kind| kind.schema).collect();
    let own = Vec::from_iter(table().operations.into_iter().filter(|it| !it.is_docker()));
    gantry_endpoints::openapi::document(&own, &kinds, gantry_auth::endpoints::is_public)
}

async fn serve_openapi() -> Reply {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| openapi().to_string());
    Ok(([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str()).into_response())
}

async fn no_page() -> ApiError {
    ApiError::not_found("page not found")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_declared_endpoint_has_a_handler() {
        let route = |it: &gantry_endpoints::Operation| (it.route(), it.method);
        let routed = BTreeSet::from_iter(table().operations.into_iter().map(route));
        assert_eq!(routed, gantry_endpoints::operations().map(route).collect());
    }
}
