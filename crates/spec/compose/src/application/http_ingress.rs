//! The key `x-gantry` of a service says what the front door needs: `host`, `port` and so on. Each becomes the label
//! `gantry.http.KEY`. Those below `autoscale` become the labels `gantry.scale.KEY` of the scaler, and those below `function`
//! the labels `gantry.function.KEY`. `schedule`, and the keys below `job`, become the labels `gantry.job.KEY`.
//! `sockets` and `handover` become `gantry.sockets` and `gantry.handover`.

use super::{Diagnostics, ServiceContext, service_name};
use crate::tree::{Node, Value};
use gantry_model::http_ingress::{SCALE_PREFIX, all_labels};
use gantry_model::service::{LIFECYCLE_LABEL, ServiceSpec};
use gantry_model::{function, handover, job};
use std::collections::BTreeMap;

pub(super) const KEY: &str = "x-gantry";

/// The labels that the key stands for.
pub fn labels(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    let Some(node) = subject.service.extensions.0.get(KEY) else { return labels };
    let Value::Map(entries) = &node.value else {
        notes.refuse(subject.path(KEY), "it must be a map, such as {host: shop.example.org}");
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
        // Without any setting, it is a job that runs on request.
        Some(Value::Map(_) | Value::Null) => drop(labels.entry(job_label("schedule")).or_default()),
        Some(_) => {
            notes.refuse(subject.path(&format!("{KEY}.job")), "it must be a map, such as {retries: 3}")
        }
        None => {}
    }
    labels
}

/// Refuses wrong settings of a job, and keys that have no meaning without a host. A misspelt schedule would run the job at once.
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
        let reason = "without a host there are only schedule, singleton, job, autoscale, function, lifecycle, class, owner, faults, sockets and handover; the other settings of a job stand below job";
        notes.refuse(subject.path(&format!("{KEY}.{key}")), reason);
    }
}

fn job_label(key: &str) -> String {
    if key == "singleton" { job::SINGLETON_LABEL.to_owned() } else { format!("{}{key}", job::PREFIX) }
}

/// Gives the jobs that a job follows the names of their services, if they are in the same file.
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
    // Cron expressions have commas of their own.
    let separator = if label.ends_with(".schedule") { ";" } else { "," };
    match text(node, separator) {
        Some(text) => drop(labels.insert(label, text)),
        None => notes
            .refuse(subject.path(&format!("{KEY}.{key}")), "it must be a text, a number, or a list of them"),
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
