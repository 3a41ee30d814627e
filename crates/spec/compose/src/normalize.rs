//! Normalization adds implicit settings: the default network, resource names and dependencies implied by
//! other keys.

use crate::budget::Budget;
use crate::dotenv::Variables;
use crate::error::{Fault, Limit};
use crate::position::Mark;
use crate::tree::{Map, Node, Value};

/// Adds all implicit settings to the merged tree.
pub fn normalize(
    model: &mut Node,
    project: &str,
    variables: &Variables,
    budget: &Budget,
) -> Result<(), Fault> {
    let uses_default = connect(model);
    if uses_default {
        let networks = Value::Map(Map::new());
        model.fill("networks", networks);
        if let Some(networks) = model.get_mut("networks") {
            if networks.is_null() {
                networks.value = Value::Map(Map::new());
            }
            networks.fill("default", Value::Null);
        }
    }
    for (_, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        self::service(service, variables, budget).map_err(|limit| service.fault(limit))?;
    }
    for section in ["networks", "volumes", "configs", "secrets"] {
        for (key, resource) in model.get_mut(section).into_iter().flat_map(Node::children_mut) {
            let crate::position::Step::Key(key) = key else { continue };
            if resource.is_null() {
                resource.value = Value::Map(Map::new());
            }
            let is_external =
                resource.get("external").is_some_and(|external| external.value == Value::Bool(true));
            let name = if is_external { key.to_string() } else { format!("{project}_{key}") };
            resource.fill("name", Value::text(name));
        }
    }
    Ok(())
}

/// Attaches each service that lists no networks to the `default` network. Returns whether any service uses
/// `default`.
fn connect(model: &mut Node) -> bool {
    let mut used = false;
    for (_, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        if service.get("provider").or_else(|| service.get("network_mode")).is_some() {
            continue;
        }
        let networks = service.get("networks").and_then(Node::map);
        if networks.is_none_or(Map::is_empty) {
            let at = service.at;
            let default = Value::Map(Map::from([("default".into(), Node::new(Value::Null, at))]));
            service.map_mut().map(|map| map.insert("networks".into(), Node::new(default, at)));
        }
        used |= service.get("networks").is_some_and(|networks| networks.get("default").is_some());
    }
    used
}

fn service(service: &mut Node, variables: &Variables, budget: &Budget) -> Result<(), Limit> {
    if let Some(policy) =
        service.get_mut("pull_policy").filter(|policy| policy.text() == Some("if_not_present"))
    {
        policy.value = Value::text("missing");
    }
    if let Some(build) = service.get_mut("build") {
        if build.get("dockerfile_inline").is_none() {
            build.fill("dockerfile", Value::text("Dockerfile"));
        }
        build.get_mut("args").map_or(Ok(()), |args| fill(args, variables, Unset::Remove, budget))?;
    }
    service.get_mut("environment").map_or(Ok(()), |list| fill(list, variables, Unset::Keep, budget))?;
    for (_, mount) in service.get_mut("volumes").into_iter().flat_map(Node::children_mut) {
        if let Some(target) = mount.get_mut("target")
            && let Some(text) = target.text()
        {
            let cleaned = if text.is_empty() { ".".to_owned() } else { crate::path::clean(text) };
            target.value = Value::text(cleaned);
        }
    }
    if let Some(image) = service.get("image").map(|image| image.value.clone()) {
        for (_, init) in service.get_mut("pre_start").into_iter().flat_map(Node::children_mut) {
            budget.write(&image.to_string())?;
            init.fill("image", image.clone());
        }
    }
    depend(service);
    Ok(())
}

/// Whether to keep or remove a variable that has no value. This applies when the Compose file lists only the
/// variable's name and the environment does not set the variable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unset {
    Keep,
    Remove,
}

fn fill(node: &mut Node, variables: &Variables, unset: Unset, budget: &Budget) -> Result<(), Limit> {
    let mut paid = Ok(());
    let mut find = |name: &str| {
        let value = variables.get(name)?;
        paid = paid.and_then(|()| budget.write(value));
        paid.is_ok().then_some(value.as_str())
    };
    match &mut node.value {
        Value::Map(map) => map.retain(|name, value| {
            if value.is_null()
                && let Some(found) = find(name)
            {
                value.value = Value::text(found);
            }
            !value.is_null() || unset == Unset::Keep
        }),
        Value::List(list) => list.retain_mut(|item| {
            let Some(name) = item.text().filter(|text| !text.contains('=')) else { return true };
            let found = find(name).map(|value| format!("{name}={value}"));
            let keep = found.is_some() || unset == Unset::Keep;
            if let Some(pair) = found {
                item.value = Value::text(pair);
            }
            keep
        }),
        _ => {}
    }
    paid
}

/// Adds the dependencies implied by `links`, `volumes_from` and shared namespaces.
fn depend(service: &mut Node) {
    let mut found: Vec<(String, bool, Mark)> = Vec::new();
    for link in service.get("links").and_then(Node::list).into_iter().flatten() {
        let text = link.text().unwrap_or_default();
        let name =
            text.split_once(':').filter(|(_, alias)| !alias.contains(':')).map_or(text, |(name, _)| name);
        found.push((name.to_owned(), true, link.at));
    }
    for key in ["network_mode", "ipc", "pid", "uts", "cgroup"] {
        let Some(node) = service.get(key) else { continue };
        let shared = node.text().and_then(|text| text.strip_prefix("service:"));
        found.extend(shared.map(|name| (name.to_owned(), true, node.at)));
    }
    for from in service.get("volumes_from").and_then(Node::list).into_iter().flatten() {
        let text = from.text().unwrap_or_default();
        if !text.starts_with("container:") {
            found.push((text.split(':').next().unwrap_or_default().to_owned(), false, from.at));
        }
    }
    if found.is_empty() {
        return;
    }
    service.fill("depends_on", Value::Map(Map::new()));
    let Some(dependencies) = service.get_mut("depends_on").and_then(Node::map_mut) else { return };
    for (name, restart, at) in found {
        let entries = [
            ("condition", Value::text("service_started")),
            ("restart", Value::Bool(restart)),
            ("required", Value::Bool(true)),
        ];
        let map = entries.map(|(key, value)| (key.into(), Node::new(value, at)));
        dependencies.entry(name.into()).or_insert_with(|| Node::new(Value::Map(Map::from(map)), at));
    }
}
