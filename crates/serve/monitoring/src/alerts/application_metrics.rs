//! Alerts on the Prometheus metrics that containers serve, as defined by their `gantry.alert.*` labels.
//!
//! Each node scrapes its own containers. It connects to the loopback address in the container's network
//! namespace, so the port need not be published, and a label cannot make the daemon contact anything else.

mod rule;

use super::rules::is_built_in;
use super::{Alert, EVALUATION_INTERVAL, Severity};
use crate::{Monitor, READ_CONCURRENCY};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use gantry_engine::ContainerView;
use gantry_linux::netns::NetNs;
use gantry_model::container::ContainerStatus;
use gantry_model::error::chain;
use http::{Request, header};
use http_body_util::{BodyExt, Empty, Limited};
use rule::{Rule, Samples};
use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;

const LABEL_PORT: &str = "gantry.metrics.port";
const LABEL_PATH: &str = "gantry.metrics.path";
const LABEL_RULE_PREFIX: &str = "gantry.alert.";
/// The built-in alert for a rule that cannot be evaluated.
const FAILURE_ALERT: &str = "MetricRuleFails";
/// How long scrapes must fail before [`FAILURE_ALERT`] fires, in seconds.
const FAILURE_DELAY: u64 = 60;
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of a response, in bytes.
const MAX_RESPONSE_SIZE: usize = 4 << 20;
/// The maximum number of rules of one container.
const MAX_RULES: usize = 20;

/// The result of a container's last successful scrape.
struct Scrape {
    at: Instant,
    samples: Samples,
    alerts: Vec<Alert>,
}

/// Scrapes the containers that have rules, and publishes their alerts. Never returns.
pub async fn watch(monitor: &Monitor) {
    let mut known: HashMap<String, Scrape> = HashMap::new();
    loop {
        tokio::time::sleep(EVALUATION_INTERVAL).await;
        let has_rules = |view: &ContainerView| {
            view.state.status == ContainerStatus::Running
                && view.spec.program.labels.keys().any(|key| key.starts_with(LABEL_RULE_PREFIX))
        };
        let targets = monitor.engine.containers.each().filter(has_rules);
        let checks: Vec<_> = targets.map(|view| check(known.remove(view.id.as_str()), view)).collect();
        let results: Vec<_> = stream::iter(checks).buffer_unordered(READ_CONCURRENCY).collect().await;
        known.clear();
        let mut alerts = Vec::new();
        for (id, scrape, failure) in results {
            alerts.extend(scrape.iter().flat_map(|scrape| scrape.alerts.clone()).chain(failure));
            known.extend(scrape.map(|scrape| (id, scrape)));
        }
        *monitor.alerts.scraped.lock() = alerts;
    }
}

/// Returns the container's ID, its latest successful scrape, and the alert for any failure. A failed scrape
/// resolves no alert, because an overloaded application often stops serving its metrics.
async fn check(last: Option<Scrape>, view: ContainerView) -> (String, Option<Scrape>, Option<Alert>) {
    let (id, name) = (view.id.to_string(), &view.name);
    let failure = |reason: String| {
        Alert::new(FAILURE_ALERT, Severity::Warning, name)
            .owned_by(&view.spec.program.labels)
            .summary(format!("Cannot evaluate the alert rules of container {name}: {reason}."))
            .advice(format!(
                "Check the container's labels {LABEL_PORT}, {LABEL_PATH} and {LABEL_RULE_PREFIX}*."
            ))
    };
    let (rules, invalid) = rules(&view.spec.program.labels);
    let invalid = invalid.map(failure);
    let text = match tokio::time::timeout(SCRAPE_TIMEOUT, scrape(&view)).await {
        Ok(Ok(text)) => text,
        Ok(Err(error)) => return (id, last, invalid.or(Some(failure(chain(&error)).after(FAILURE_DELAY)))),
        Err(_) => {
            let reason = format!("no response within {} seconds", SCRAPE_TIMEOUT.as_secs());
            return (id, last, invalid.or(Some(failure(reason).after(FAILURE_DELAY))));
        }
    };
    let (at, samples) = (Instant::now(), rule::samples(&text, &rules));
    let before = last.as_ref().map(|last| (&last.samples, (at - last.at).as_secs_f64()));
    let alert = |(rule_name, rule): (&String, &Rule)| {
        let (series, value) = rule.violation(&samples, before)?;
        let value = (value * 1000.0).round() / 1000.0;
        let alert = Alert::new(rule_name.clone(), rule.severity, name)
            .owned_by(&view.spec.program.labels)
            .summary(format!("{series} is {value} in container {name} (rule: {}).", rule.text))
            .advice(format!("Triggered by the container's label {LABEL_RULE_PREFIX}{rule_name}."));
        Some(alert.after(rule.pending_for.as_secs()))
    };
    let alerts = rules.iter().filter_map(alert).collect();
    (id, Some(Scrape { at, samples, alerts }), invalid)
}

/// Returns the valid rules by name, and what is wrong with the first invalid one.
fn rules(labels: &BTreeMap<String, String>) -> (BTreeMap<String, Rule>, Option<String>) {
    let (mut rules, mut problem) = (BTreeMap::new(), None);
    for (key, text) in labels {
        let Some(name) = key.strip_prefix(LABEL_RULE_PREFIX) else { continue };
        let is_name = (1..=64).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let reason = match text.parse() {
            _ if !is_name => "a name must have 1 to 64 letters, digits and underscores".to_owned(),
            _ if is_built_in(name) => format!("{name} is the name of a built-in rule"),
            _ if rules.len() == MAX_RULES => format!("a container may have at most {MAX_RULES} rules"),
            Err(error) => format!("label {key}: {error}"),
            Ok(rule) => {
                rules.insert(name.to_owned(), rule);
                continue;
            }
        };
        problem.get_or_insert(reason);
    }
    (rules, problem)
}

#[derive(Debug, thiserror::Error)]
enum ScrapeError {
    #[error("the label {LABEL_PORT} is missing or is not a port number")]
    Port,
    #[error("failed to fetch the metrics from port {0}")]
    Request(u16, #[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("port {0} responded with status {1}")]
    Status(u16, http::StatusCode),
}

async fn scrape(view: &ContainerView) -> Result<String, ScrapeError> {
    let labels = &view.spec.program.labels;
    let port: u16 = labels.get(LABEL_PORT).and_then(|port| port.parse().ok()).ok_or(ScrapeError::Port)?;
    let fetch = async {
        let netns = NetNs::of_process(u32::try_from(view.state.pid)?)?;
        let socket = gantry_task::spawn_blocking(move || netns.run(TcpSocket::new_v4)).await???;
        let stream = socket.connect((Ipv4Addr::LOCALHOST, port).into()).await?;
        let request = Request::get(labels.get(LABEL_PATH).map_or("/metrics", String::as_str))
            .header(header::HOST, format!("localhost:{port}"))
            .header(header::ACCEPT, "text/plain;version=0.0.4")
            .body(Empty::<Bytes>::new())?;
        let (head, body) = gantry_http_client::send_over(stream, request).await?.into_parts();
        Ok((head.status, Limited::new(body, MAX_RESPONSE_SIZE).collect().await?.to_bytes()))
    };
    match fetch.await.map_err(|error| ScrapeError::Request(port, error))? {
        (status, body) if status.is_success() => Ok(String::from_utf8_lossy(&body).into_owned()),
        (status, _) => Err(ScrapeError::Status(port, status)),
    }
}
