//! `GET /metrics`: this node's Prometheus metrics in OpenMetrics 1.0 format, collected on each scrape.
//!
//! Container metrics use cAdvisor's names and labels, and process metrics use those of the Prometheus client
//! libraries, so existing dashboards work. All other names start with `gantry_`. Per-object series are
//! limited to `MAX_LABELED_OBJECTS` of each kind, and a gauge reports how many were omitted.

pub mod catalog;
mod containers;
mod http_ingress;
mod jobs;
mod networks;
mod node;
pub mod plugins;
mod swarm;

use crate::Monitor;
use axum::Router;
use axum::body::Body;
use axum::response::Response;
use catalog::Descriptor;
use gantry_http_server::{ApiError, Reply};
use http::{HeaderValue, header};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::Arc;

const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The maximum number of containers, services, networks or jobs that get their own series.
const MAX_LABELED_OBJECTS: usize = 1000;

/// Truncates `all` to the cardinality limit, and returns a gauge with the number of omitted objects.
fn bound<T>(all: &mut Vec<T>, descriptor: Descriptor) -> Metric {
    let left_out = all.len().saturating_sub(MAX_LABELED_OBJECTS);
    all.truncate(MAX_LABELED_OBJECTS);
    Metric::new(descriptor).with_value(number(left_out))
}

/// Label name and value pairs.
type Labels = Vec<(&'static str, String)>;

/// A metric family and its samples.
#[derive(Debug)]
struct Metric {
    descriptor: Descriptor,
    values: Vec<(Labels, f64)>,
}

impl Metric {
    fn new(descriptor: Descriptor) -> Metric {
        Metric { descriptor, values: Vec::new() }
    }

    /// Adds an unlabeled sample.
    fn with_value(mut self, value: f64) -> Metric {
        self.values.push((Labels::new(), value));
        self
    }

    /// Adds one sample for each value of `label`.
    fn by<'a>(mut self, label: &'static str, values: impl IntoIterator<Item = (&'a str, f64)>) -> Metric {
        self.values.extend(values.into_iter().map(|(name, value)| (vec![(label, name.to_owned())], value)));
        self
    }
}

/// Converts a count to a metric value. Realistic counts fit in an `f64` without loss.
#[allow(clippy::cast_precision_loss)]
pub(crate) fn number(count: impl TryInto<u64>) -> f64 {
    count.try_into().unwrap_or_default() as f64
}

/// The metrics of one scrape.
#[derive(Debug)]
struct Snapshot(Vec<Metric>);

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for metric in self.0.iter().filter(|metric| !metric.values.is_empty()) {
            let Descriptor { name, help, kind, .. } = metric.descriptor;
            let mut all = encoder.encode_descriptor(name, help, None, kind)?;
            for (labels, value) in &metric.values {
                let one = all.encode_family(labels)?;
                match kind {
                    MetricType::Counter => ConstCounter::new(*value).encode(one)?,
                    _ => ConstGauge::new(*value).encode(one)?,
                }
            }
        }
        Ok(())
    }
}

/// Returns a router that serves only `/metrics`, for an unauthenticated listener.
pub fn router(monitor: Arc<Monitor>) -> Router {
    Router::new().route("/metrics", axum::routing::get(async move || render(&monitor).await))
}

/// Collects all metrics, and returns them as an OpenMetrics response.
///
/// # Errors
///
/// Returns 500 if the metrics cannot be encoded.
pub async fn render(monitor: &Monitor) -> Reply {
    let mut metrics = node::metrics(monitor);
    metrics.extend(containers::metrics(monitor).await);
    metrics.extend(networks::metrics(monitor));
    metrics.extend(swarm::metrics(monitor));
    metrics.extend(jobs::metrics(monitor));
    metrics.extend(node::registry(monitor).await);
    metrics.extend(http_ingress::metrics(monitor).await);
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Snapshot(metrics)));
    let mut text = String::new();
    text::encode(&mut text, &registry)
        .map_err(|error| ApiError::internal(format!("failed to encode the metrics: {error}")))?;
    let mut answer = Response::new(Body::from(text));
    answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_counted() {
        for (count, kept, left_out) in [
            (3, 3, 0.0),
            (MAX_LABELED_OBJECTS, MAX_LABELED_OBJECTS, 0.0),
            (MAX_LABELED_OBJECTS + 7, MAX_LABELED_OBJECTS, 7.0),
        ] {
            let mut all: Vec<usize> = (0..count).collect();
            assert_eq!(bound(&mut all, catalog::CONTAINERS_OMITTED).values, [(Labels::new(), left_out)]);
            assert_eq!(all, (0..kept).collect::<Vec<_>>());
        }
    }

    #[test]
    fn metrics_are_written_as_openmetrics() {
        let metric = |kind, name, help| Metric::new(Descriptor { name, kind, labels: &[], help });
        let metrics = vec![
            metric(MetricType::Gauge, "a", "A").with_value(1.5),
            metric(MetricType::Counter, "b", "B").by("state", [("x\"y", 2.0)]),
            metric(MetricType::Gauge, "c", "C"),
        ];
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Snapshot(metrics)));
        let mut text = String::new();
        text::encode(&mut text, &registry).unwrap();
        let wanted = "# HELP a A\n# TYPE a gauge\na 1.5\n# HELP b B\n# TYPE b counter\nb_total{state=\"x\\\"y\"} 2.0\n# EOF\n";
        assert_eq!(text, wanted);
    }
}
