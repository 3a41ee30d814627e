//! HTTP ingress metrics: per-service requests through this node's reverse proxy.

use super::{Metric, catalog, number};
use crate::Monitor;
use gantry_router::protocol::Metrics;
use std::sync::Arc;

/// Collects the HTTP ingress metrics.
pub async fn metrics(monitor: &Monitor) -> Vec<Metric> {
    let http_ingress = Arc::clone(&monitor.http_ingress);
    let all = gantry_task::spawn_blocking(move || http_ingress.metrics()).await.unwrap_or_default();
    // Get service names from the agent, which also has them on workers.
    let name = |one: &Metrics| {
        monitor
            .http_ingress
            .service(&one.service)
            .map_or_else(|| one.service.to_string(), |it| it.name.clone())
    };
    let mut answers = Metric::new(catalog::HTTP_INGRESS_REQUESTS);
    let mut seconds = Metric::new(catalog::HTTP_INGRESS_REQUEST_SECONDS);
    let mut at_once = Metric::new(catalog::HTTP_INGRESS_REQUESTS_IN_FLIGHT);
    for one in &all {
        let name = name(one);
        for (digit, count) in (1..).zip(one.answers) {
            let labels = vec![("service", name.clone()), ("code", format!("{digit}xx"))];
            answers.values.push((labels, number(count)));
        }
        seconds.values.push((vec![("service", name.clone())], one.seconds));
        at_once.values.push((vec![("service", name)], number(one.at_once)));
    }
    vec![answers, seconds, at_once]
}
