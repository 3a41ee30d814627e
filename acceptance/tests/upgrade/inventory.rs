//! Snapshots of all objects that nodes report, for comparison across an upgrade.

use acceptance::docker::Docker;
use serde_json::Value;
use std::collections::BTreeMap;

/// Inspect responses, keyed by kind and name.
#[derive(Debug, Clone)]
pub struct Inventory(BTreeMap<String, Value>);

/// Path suffixes of fields that change over time or on a daemon restart.
const VOLATILE_FIELDS: &[&str] = &[
    // Another node may lead after the leader's restart.
    "ManagerStatus.Leader",
    // A node reports its status again when its daemon starts.
    "Version.Index",
    "UpdatedAt",
    "Status.Timestamp",
    // Health checks keep running, each as an exec.
    "State.Health.Log",
    "ExecIDs",
];

impl Inventory {
    /// Inspects all of a node's local objects.
    pub fn of_node(docker: &Docker) -> Self {
        let mut all = BTreeMap::new();
        let mut take = |kind: &str, list: Vec<Value>, id: &str| {
            for one in list {
                let id = one[id].as_str().unwrap_or_default();
                let path = if kind == "images" || kind == "containers" {
                    format!("{kind}/{id}/json")
                } else {
                    format!("{kind}/{id}")
                };
                all.insert(path.clone(), docker.get(&path).unwrap_or_else(|reason| panic!("{reason}")));
            }
        };
        let list = |path: &str| docker.list(path).unwrap_or_else(|reason| panic!("{reason}"));
        take("containers", list("containers/json?all=1"), "Id");
        take("images", list("images/json"), "Id");
        take("networks", list("networks"), "Id");
        let volumes = docker.get("volumes").unwrap_or_else(|reason| panic!("{reason}"));
        take("volumes", volumes["Volumes"].as_array().cloned().unwrap_or_default(), "Name");
        Self(all)
    }

    /// Inspects all cluster objects through a manager.
    pub fn of_cluster(docker: &Docker) -> Self {
        let mut all = BTreeMap::new();
        for kind in ["services", "tasks", "secrets", "configs", "nodes"] {
            for one in docker.list(kind).unwrap_or_else(|reason| panic!("{reason}")) {
                all.insert(format!("{kind}/{}", one["ID"].as_str().unwrap_or_default()), one);
            }
        }
        let swarm = docker.get("swarm").unwrap_or_else(|reason| panic!("{reason}"));
        all.insert("swarm".to_owned(), swarm);
        Self(all)
    }

    /// Fails unless every object still exists with the same fields. There may be new objects and new fields.
    pub fn are_in(&self, now: &Self) -> Result<(), String> {
        let mut changes = Vec::new();
        for (path, old) in &self.0 {
            match now.0.get(path) {
                Some(new) => compare(path, old, new, &mut changes),
                None => changes.push(format!("{path} is gone")),
            }
        }
        if changes.is_empty() { Ok(()) } else { Err(changes.join("\n")) }
    }
}

fn compare(path: &str, old: &Value, new: &Value, changes: &mut Vec<String>) {
    match (old, new) {
        _ if VOLATILE_FIELDS.iter().any(|end| path.ends_with(end)) => {}
        (Value::Object(old), Value::Object(new)) => {
            for (key, old) in old {
                compare(&format!("{path}.{key}"), old, new.get(key).unwrap_or(&Value::Null), changes);
            }
        }
        // An upgrade changes the version that a node reports.
        (Value::String(_), Value::String(_)) if path.ends_with("Engine.EngineVersion") => {}
        // A new build may add drivers, but must not remove any.
        (Value::Array(old), Value::Array(new))
            if path.ends_with("Engine.Plugins") && old.iter().all(|driver| new.contains(driver)) => {}
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (at, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}[{at}]"), old, new, changes);
            }
        }
        _ if old == new => {}
        _ => changes.push(format!("{path}: {old} became {new}")),
    }
}
