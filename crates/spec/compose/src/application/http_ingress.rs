//! Converts a service's `x-gantry` extension to labels.
//!
//! | Key | Label |
//! |---|---|
//! | HTTP ingress keys such as `host` and `port` | `gantry.http.KEY` |
//! | `autoscale.KEY` | `gantry.scale.KEY` |
//! | `function.KEY` | `gantry.function.KEY` |
//! | `schedule`, `job.KEY` | `gantry.job.KEY` |
//! | `sockets`, `handover` | `gantry.sockets`, `gantry.handover` |

use super::{Diagnostics, ServiceContext, service_name};
use crate::tree::{Node, Value};
use gantry_model::http_ingress::{SCALE_PREFIX, all_labels};
use gantry_model::service::{LIFECYCLE_LABEL, ServiceSpec};
use gantry_model::{function, handover, job};
use std::collections::BTreeMap;

pub(super) const KEY: &str = "x-gantry";

/// Returns the labels that correspond to the service's `x-gantry` settings.
pub fn labels(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    let Some(node) = subject.service.extensions.0.get(KEY) else { return labels };
    let Value::Map(entries) = &node.value else {
        notes.refuse(subject.path(KEY), "expected a map, such as {host: shop.example.org}");
        return labels;
    };
    let mut add = |label, key: &str, node| add(&mut labels, label, node, subject, key, notes);
    for (key, node) in entries.iter() {
        match (key.as_ref(), &node.value) {
            ("autoscale", Value::Map(below)) => {
                for (name, node) in below.iter() {
                    add(format!("{SCALE_PREFIX}{name}"), &format!("autoscale.{name}"), node);
                }
            }
            ("function", Value::Map(below)) => {
                for (name, node) in below.iter() {
                    let more = if name.as_ref() == "form" { String::new() } else { format!(".{name}") };
                    add(format!("{}{more}", function::LABEL), &format!("function.{name}"), node);
                }
            }
            ("handover", Value::Map(below)) => {
                for (name, node) in below.iter() {
                    let more = if name.as_ref() == "ask" { String::new() } else { format!(".{name}") };
                    add(format!("{}{more}", handover::LABEL), &format!("handover.{name}"), node);
                }
            }
            ("handover", _) => add(handover::LABEL.to_owned(), key, node),
            ("sockets", _) => add(handover::SOCKETS_LABEL.to_owned(), key, node),
            ("job", Value::Map(below)) => {
                for (name, node) in below.iter() {
                    add(job_label(name), &format!("job.{name}"), node);
                }
            }
            ("schedule" | "singleton", _) => add(job_label(key), key, node),
            ("job" | "faults", _) => {}
            ("lifecycle", _) => add(LIFECYCLE_LABEL.to_owned(), key, node),
            ("class", _) => add(gantry_model::qos_class::LABEL.to_owned(), key, node),
            ("owner", _) => add(gantry_model::team::OWNER_LABEL.to_owned(), key, node),
            ("function", _) => add(function::LABEL.to_owned(), key, node),
            _ => add(format!("gantry.http.{key}"), key, node),
        }
    }
    match entries.iter().find(|(key, _)| key.as_ref() == "job").map(|(_, node)| &node.value) {
        // A job without a schedule runs on demand.
        Some(Value::Map(_) | Value::Null) => drop(labels.entry(job_label("schedule")).or_default()),
        Some(_) => notes.refuse(subject.path(&format!("{KEY}.job")), "expected a map, such as {retries: 3}"),
        None => {}
    }
    labels
}

/// Rejects invalid job and handover settings, and ingress keys without `host`. Otherwise, a misspelled
/// `schedule` would make the job run immediately.
pub fn check(subject: &ServiceContext<'_>, spec: &ServiceSpec, notes: &mut Diagnostics) {
    if let Err(reason) = job::JobSpec::from_service(spec) {
        notes.refuse(subject.path(KEY), reason.to_string());
    }
    if let Err(reason) = handover::Handover::from_spec(spec) {
        notes.refuse(subject.path(KEY), reason.to_string());
    }
    let Some(Value::Map(entries)) = subject.service.extensions.0.get(KEY).map(|node| &node.value) else {
        return;
    };
    let has = |key: &str| all_labels(spec).any(|(label, _)| label.strip_prefix("gantry.http.") == Some(key));
    for (key, _) in entries.iter().filter(|(key, _)| has(key.as_ref()) && !has("host")) {
        let reason = "without a host, the only valid keys are schedule, singleton, job, autoscale, function, lifecycle, class, owner, faults, sockets and handover; other job settings belong under job";
        notes.refuse(subject.path(&format!("{KEY}.{key}")), reason);
    }
}

fn job_label(key: &str) -> String {
    if key == "singleton" { job::SINGLETON_LABEL.to_owned() } else { format!("{}{key}", job::PREFIX) }
}

/// Rewrites the Compose service names in a job's `after` list to cluster service names.
pub fn name_leaders(subject: &ServiceContext<'_>, labels: &mut BTreeMap<String, String>) {
    let Some(after) = labels.get_mut(&job_label("after")) else { return };
    let named = |leader: &str| {
        let (key, condition) = leader.split_at(leader.find(':').unwrap_or(leader.len()));
        match subject.project.services.contains_key(key) || subject.project.disabled.contains_key(key) {
            true => format!("{}{condition}", service_name(&subject.project.name, key)),
            false => leader.to_owned(),
        }
    };
    *after = after.split(',').map(str::trim).map(named).collect::<Vec<_>>().join(",");
}

fn add(
    labels: &mut BTreeMap<String, String>,
    label: String,
    node: &Node,
    subject: &ServiceContext<'_>,
    key: &str,
    notes: &mut Diagnostics,
) {
    // Cron expressions can contain commas.
    let separator = if label.ends_with(".schedule") { ";" } else { "," };
    match text(node, separator) {
        Some(text) => drop(labels.insert(label, text)),
        None => notes.refuse(
            subject.path(&format!("{KEY}.{key}")),
            "expected a string, a number, or a list of strings or numbers",
        ),
    }
}

pub(super) fn text(node: &Node, separator: &str) -> Option<String> {
    match &node.value {
        Value::List(all) => {
            Some(all.iter().map(|node| text(node, separator)).collect::<Option<Vec<_>>>()?.join(separator))
        }
        Value::Null | Value::Map(_) => None,
        value => Some(value.to_string()),
    }
}
