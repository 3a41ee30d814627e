//! Evaluates user-defined alert rules. Every node checks the rules against its node and container metrics.
//! Managers also check the rules against the failure count of each service.

use super::rules::{Metric, MetricScope, Rule, Rules};
use super::{Alert, cluster};
use crate::Monitor;
use crate::history::{Subject, Values};
use crate::metrics::number;
use gantry_api::progress::human_size;
use gantry_engine::ContainerView;
use gantry_linux::host::Disk;
use gantry_model::container::ContainerStatus;

/// The container label that holds the service name.
const LABEL_SERVICE_NAME: &str = "com.docker.swarm.service.name";

/// Returns the alerts from all user-defined rules.
pub fn evaluate(monitor: &Monitor, rules: &Rules) -> Vec<Alert> {
    if rules.own.is_empty() {
        return Vec::new();
    }
    let containers = monitor.engine.containers.list();
    let mut alerts = Vec::new();
    for rule in &rules.own {
        match &rule.about {
            MetricScope::Node(name) if name.matches(&monitor.name) => alerts.extend(node(monitor, rule)),
            MetricScope::Node(_) => {}
            MetricScope::Service(name) if rule.metric == Metric::Restarts => {
                let failing = cluster::failures(monitor).into_iter();
                let found = failing.filter(|(service, _)| name.matches(service));
                alerts.extend(found.filter_map(|(service, count)| {
                    let mut alert = check(rule, &service, number(count), 0.0)?;
                    alert.is_of_cluster = true;
                    Some(alert)
                }));
            }
            _ => {
                let own = containers.iter().filter(|view| is_meant(&rule.about, view));
                alerts.extend(own.filter_map(|view| container(monitor, rule, view)));
            }
        }
    }
    alerts
}

fn is_meant(about: &MetricScope, view: &ContainerView) -> bool {
    let labels = &view.spec.program.labels;
    match about {
        MetricScope::Node(_) => false,
        MetricScope::Container(name) => name.matches(&view.name),
        MetricScope::Service(name) => {
            labels.get(LABEL_SERVICE_NAME).is_some_and(|service| name.matches(service))
        }
        MetricScope::Label(key, wanted) => {
            labels.get(key).is_some_and(|value| wanted.as_ref().is_none_or(|wanted| wanted == value))
        }
    }
}

fn node(monitor: &Monitor, rule: &Rule) -> Option<Alert> {
    if rule.metric == Metric::Disk {
        let disk = Disk::for_path(&monitor.settings.data_root)?;
        return check(rule, &monitor.name, number(disk.size - disk.free.min(disk.size)), number(disk.size));
    }
    let amount = metric_value(rule.metric, monitor.history.latest(&Subject::Node)?)?;
    check(rule, &monitor.name, amount, number(monitor.host.memory))
}

fn container(monitor: &Monitor, rule: &Rule, view: &ContainerView) -> Option<Alert> {
    if rule.metric == Metric::Restarts {
        return check(rule, &view.name, number(view.restart_count), 0.0);
    }
    if view.state.status != ContainerStatus::Running {
        return None;
    }
    let amount =
        metric_value(rule.metric, monitor.history.latest(&Subject::Container(view.id.to_string()))?)?;
    let limit = u64::try_from(view.spec.resources.memory).unwrap_or_default();
    let memory = if limit == 0 { monitor.host.memory } else { limit };
    check(rule, &view.name, amount, number(memory))
}

/// Extracts one metric from a sample. Returns `None` for metrics that are not sampled.
fn metric_value(metric: Metric, values: Values) -> Option<f64> {
    let [cpu, memory, received, sent, read, written, processes] = values.map(f64::from);
    match metric {
        Metric::Cpu => Some(cpu),
        Metric::Memory => Some(memory),
        Metric::Received => Some(received),
        Metric::Sent => Some(sent),
        Metric::Read => Some(read),
        Metric::Written => Some(written),
        Metric::Processes => Some(processes),
        Metric::Disk | Metric::Restarts => None,
    }
}

/// Returns an alert if `amount` exceeds the rule's threshold. A percentage threshold is relative to `whole`.
fn check(rule: &Rule, about: &str, amount: f64, whole: f64) -> Option<Alert> {
    if !rule.above.is_passed(amount, whole) {
        return None;
    }
    let what = match rule.metric {
        Metric::Cpu => format!("uses {amount:.0}% CPU"),
        Metric::Memory => format!("uses {} of memory", bytes(amount)),
        Metric::Disk => format!("uses {} of disk space ({:.0}%)", bytes(amount), amount * 100.0 / whole),
        Metric::Received => format!("receives {} per second", bytes(amount)),
        Metric::Sent => format!("sends {} per second", bytes(amount)),
        Metric::Read => format!("reads {} per second", bytes(amount)),
        Metric::Written => format!("writes {} per second", bytes(amount)),
        Metric::Processes => format!("has a process count of {amount:.0}"),
        Metric::Restarts => format!("has a failure count of {amount:.0}"),
    };
    let advice = format!("Triggered by the custom rule {} on this node.", rule.name);
    let alert = Alert::new(rule.name.clone(), rule.severity, about).summary(format!("{about} {what}."));
    Some(alert.advice(advice).after(rule.pending_for.as_secs()))
}

/// Formats a byte count. The cast is safe because byte counts are never negative.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn bytes(amount: f64) -> String {
    human_size(amount as u64)
}
