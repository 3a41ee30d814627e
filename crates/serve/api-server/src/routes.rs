//! The table of endpoints: which handler answers which path. The version prefix was already removed.

mod alerts;
mod applications;
mod auth;
mod build;
mod configs;
mod connections;
mod containers;
mod dashboard;
mod exec;
mod faults;
async fn metrics(daemon: Shared) -> Reply {
    gantry_monitoring::metrics::render(&daemon.monitor).await
}

/// Records each request as a span.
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
mod hosts;
mod images;
mod jobs;
mod live_migration;
mod maintenance;
mod migration;
mod networks;
mod nodes;
mod plugins;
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

use crate::daemon::{Daemon, Shared};
use crate::routing::{Routes, get};
use axum::Router;
use axum::extract::{DefaultBodyLimit, MatchedPath, Request};
use axum::middleware::{self, Next};
use axum::response::Response;
use gantry_auth::guard;
use gantry_http_server::{ApiError, Reply};
use std::sync::Arc;

/// All endpoints of one daemon.
pub fn router(daemon: Arc<Daemon>) -> Router {
    let routes = Router::new()
        .merge(system::routes())
        .merge(containers::routes())
        .merge(exec::routes())
        .merge(images::routes())
        .merge(build::routes())
        .merge(applications::routes())
        .merge(networks::routes())
        .merge(volumes::routes())
        .merge(plugins::routes())
        .merge(swarm::routes())
        .merge(store::routes())
        .merge(migration::routes())
        .merge(nodes::routes())
        .merge(dashboard::routes())
        .merge(registry::routes())
        .merge(history::routes())
        .merge(connections::routes())
        .merge(alerts::routes())
        .merge(gc::routes())
        .merge(services::routes())
        .merge(tasks::routes())
        .merge(live_migration::routes())
        .merge(jobs::routes())
        .merge(qos_classes::routes())
        .merge(resources::routes())
        .merge(quotas::routes())
        .merge(maintenance::routes())
        .merge(schedulers::routes())
        .merge(faults::routes())
        .merge(hosts::routes())
        .merge(auth::routes())
        .merge(secrets::routes())
        .merge(configs::routes())
        .merge(Routes::default().route("/metrics", get(metrics)))
        .merge(unsupported::routes())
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
        .with_state(daemon)
}

async fn no_page() -> ApiError {
    ApiError::not_found("page not found")
}
