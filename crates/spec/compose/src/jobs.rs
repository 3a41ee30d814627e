//! The top-level `jobs` section (<https://docs.docker.com/reference/compose-file/jobs/>).
//!
//! Jobs share their namespace and almost all keys with services. They are therefore moved into `services`
//! when a file is read, and are told apart by their `triggers` key. Output and errors name `jobs` again.

use crate::error::{Cause, Contradiction, Fault, Within};
use crate::model::field::wrong;
use crate::tree::{Map, Node, Value};
use crate::yaml::Document;
use gantry_model::suggest::Hint;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The key that only jobs have.
const TRIGGERS: &str = "triggers";
/// The keys that only services have.
pub const SERVICE_ONLY: [&str; 12] = [
    "attach",
    "container_name",
    "deploy",
    "develop",
    "external_links",
    "links",
    "post_start",
    "pre_start",
    "pre_stop",
    "provider",
    "restart",
    "scale",
];

fn services(root: &Node) -> impl Iterator<Item = (&Arc<str>, &Node)> {
    root.get("services").and_then(Node::map).into_iter().flatten()
}

fn is_job(node: &Node) -> bool {
    node.get(TRIGGERS).is_some()
}

/// Moves a document's jobs into its services, and returns their names. `earlier` is the result of the files
/// before it.
pub fn merge_into_services(document: &mut Document, earlier: &Node) -> Result<BTreeSet<Arc<str>>, Fault> {
    for (name, service) in services(&document.root) {
        if let Some(triggers) = service.get(TRIGGERS) {
            let cause = Cause::Unknown { key: TRIGGERS.to_owned(), hint: Hint(None) };
            return Err(Fault::new(triggers.key, cause).under(name).under("services"));
        }
    }
    for mut path in std::mem::take(&mut document.forgets) {
        match path.as_mut_slice() {
            [section] if matches!(&**section, "jobs" | "services") => {
                let all = services(earlier).filter(|(_, node)| is_job(node) == (&**section == "jobs"));
                document.forgets.extend(all.map(|(name, _)| vec!["services".into(), name.clone()]));
                continue;
            }
            [section, ..] if &**section == "jobs" => *section = "services".into(),
            _ => {}
        }
        document.forgets.push(path);
    }
    let jobs = document.root.map_mut().and_then(|map| map.remove("jobs")).filter(|jobs| !jobs.is_null());
    let Some(mut jobs) = jobs else { return Ok(BTreeSet::new()) };
    let all = jobs.map_mut().map(std::mem::take).ok_or_else(|| wrong(&jobs, "a map").under("jobs"))?;
    let names = all.keys().cloned().collect();
    if document.root.get("services").is_none_or(Node::is_null) {
        let empty = Node::new(Value::Map(Map::new()), jobs.at);
        document.root.map_mut().map(|map| map.insert("services".into(), empty));
    }
    // The schema check reports services that are not a map.
    let Some(services) = document.root.get_mut("services").and_then(Node::map_mut) else { return Ok(names) };
    for (name, mut job) in all {
        let checked = match services.contains_key(&name) {
            true => Err(Fault::new(job.key, Cause::Contradiction(Contradiction::JobAndService))),
            false => prepare(&mut job),
        };
        checked.within(&name).within("jobs")?;
        services.insert(name, job);
    }
    Ok(names)
}

/// Rejects the keys of services, and expands the short syntax of schedules.
fn prepare(job: &mut Node) -> Result<(), Fault> {
    let map = job.map().ok_or_else(|| wrong(job, "a map"))?;
    if let Some((key, node)) = map.iter().find(|(key, _)| SERVICE_ONLY.contains(&&***key)) {
        return Err(Fault::new(node.key, Cause::Contradiction(Contradiction::NotInJob)).under(key));
    }
    // An override file need not repeat the triggers.
    job.fill(TRIGGERS, Value::Map(Map::new()));
    let schedule = job.get_mut(TRIGGERS).and_then(|it| it.get_mut("schedule")).and_then(Node::list_mut);
    for entry in schedule.into_iter().flatten().filter(|entry| entry.text().is_some()) {
        entry.value = Value::Map([("cron".into(), entry.clone())].into());
    }
    Ok(())
}

/// Removes what a job has inherited from a service through `extends` but cannot have, and the reverse.
pub fn remove_inherited(root: &mut Node, jobs: &BTreeSet<Arc<str>>) {
    for (name, node) in root.get_mut("services").and_then(Node::map_mut).into_iter().flatten() {
        let Some(map) = node.map_mut() else { continue };
        map.retain(
            |key, _| if jobs.contains(name) { !SERVICE_ONLY.contains(&&**key) } else { &**key != TRIGGERS },
        );
    }
}

/// Rejects a name that is a job in one file and a service in another.
pub fn check_names(root: &Node, earlier: &Node) -> Result<(), Fault> {
    let other = |name: &str| earlier.get("services")?.get(name);
    match services(root).find(|(name, node)| other(name).is_some_and(|other| is_job(other) != is_job(node))) {
        Some((name, node)) => {
            let cause = Cause::Contradiction(Contradiction::JobAndService);
            Err(Fault::new(node.key, cause).under(name).under("jobs"))
        }
        None => Ok(()),
    }
}

/// Moves the jobs back into their own section.
pub fn split_from_services(root: &mut Node) {
    let Some(services) = root.get_mut("services").and_then(Node::map_mut) else { return };
    let jobs: Map = services.extract_if(.., |_, node| is_job(node)).collect();
    if !jobs.is_empty() {
        root.fill("jobs", Value::Map(jobs));
    }
}

/// Corrects the section in a key path such as `services.backup.image` if `jobs` has that name.
pub fn correct_path<'a>(path: &mut String, mut jobs: impl Iterator<Item = &'a str>) {
    let Some(rest) = path.strip_prefix("services.") else { return };
    if jobs.any(|name| rest.strip_prefix(name).is_some_and(|it| it.is_empty() || it.starts_with('.'))) {
        *path = format!("jobs.{rest}");
    }
}
