//! Canonicalization: expands short syntax to the equivalent long syntax.

use crate::budget::Budget;
use crate::error::{Cause, Fault, Within};
use crate::merge::{dependency, names, with_context};
use crate::tree::{Map, Node, Value};
use crate::{mounts, ports};

/// Policy for values that fail to parse, possibly because they contain uninterpolated variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnUnresolved {
    Refuse,
    Keep,
}

/// Canonicalizes a whole tree in place.
pub fn canonical(model: &mut Node, unread: OnUnresolved, budget: &Budget) -> Result<(), Fault> {
    for (name, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        for (key, value) in service.children_mut() {
            let crate::position::Step::Key(word) = &key else { continue };
            service_key(word, value, unread, budget).within(word).within(name.clone()).within("services")?;
        }
    }
    for section in ["volumes", "networks", "secrets", "configs"] {
        for (name, resource) in model.get_mut(section).into_iter().flat_map(Node::children_mut) {
            external(resource).within(name).within(section)?;
        }
    }
    Ok(())
}

fn service_key(key: &str, node: &mut Node, unread: OnUnresolved, budget: &Budget) -> Result<(), Fault> {
    match key {
        "build" => build(node, unread)?,
        "depends_on" => depends_on(node),
        "env_file" => env_files(node),
        "label_file" => to_list(node),
        "dns" => {
            to_list(node);
            node.list_mut().into_iter().for_each(|list| list.retain(|item| item.text() != Some("")));
        }
        "extends" => {
            if let Value::Text(_) = &node.value {
                let service = Node { value: std::mem::take(&mut node.value), ..*node };
                node.value = Value::Map(Map::from([("service".into(), service)]));
            }
        }
        "gpus" => {
            if let Value::Text(_) = &node.value {
                let count = Node::new(Value::text("all"), node.at);
                let request = Node::new(Value::Map(Map::from([("count".into(), count)])), node.at);
                node.value = Value::List(vec![request]);
            }
        }
        "networks" | "models" => *node = names(std::mem::take(node), &Value::Null),
        "volumes" => each_text(node, |text, item| or_keep(mounts::long(text, item.at), item, unread))?,
        "devices" => each_text(node, |text, item| or_keep(device(text, item), item, unread))?,
        "secrets" | "configs" => each_text(node, |_, item| Ok(source(item)))?,
        "ports" => publish(node, unread, budget)?,
        "develop" => {
            for (_, watch) in node.get_mut("watch").into_iter().flat_map(Node::children_mut) {
                ["ignore", "include"].iter().filter_map(|key| watch.get_mut(key).map(to_list)).count();
            }
        }
        _ => {}
    }
    Ok(())
}

fn or_keep(long: Result<Node, Cause>, item: &Node, unread: OnUnresolved) -> Result<Node, Fault> {
    match (long, unread) {
        (Ok(node), _) => Ok(node),
        (Err(_), OnUnresolved::Keep) => Ok(item.clone()),
        (Err(cause), OnUnresolved::Refuse) => Err(item.fault(cause)),
    }
}

/// Replaces each string item of a list with its long form.
fn each_text(node: &mut Node, long: impl Fn(&str, &Node) -> Result<Node, Fault>) -> Result<(), Fault> {
    for (index, item) in node.list_mut().into_iter().flatten().enumerate() {
        if let Value::Text(text) = &item.value {
            *item = long(text, item).within(index)?;
        }
    }
    Ok(())
}

/// Wraps a string in a single-item list.
fn to_list(node: &mut Node) {
    if let Value::Text(_) = &node.value {
        let item = Node { value: std::mem::take(&mut node.value), ..*node };
        node.value = Value::List(vec![item]);
    }
}

fn depends_on(node: &mut Node) {
    *node = names(std::mem::take(node), &dependency());
    for (_, dependency) in node.children_mut() {
        dependency.fill("required", Value::Bool(true));
    }
}

fn env_files(node: &mut Node) {
    to_list(node);
    for (_, item) in node.children_mut() {
        if let Value::Text(_) = &item.value {
            let path = Node { value: std::mem::take(&mut item.value), ..*item };
            item.value = Value::Map(Map::from([("path".into(), path)]));
        }
        item.fill("required", Value::Bool(true));
    }
}

fn source(item: &Node) -> Node {
    Node { value: Value::Map(Map::from([("source".into(), item.clone())])), ..*item }
}

fn device(text: &str, item: &Node) -> Result<Node, Cause> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, permissions) = match parts[..] {
        [source] => (source, source, "rwm"),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => {
            return Err(Cause::form("SOURCE:TARGET:PERMISSIONS", text));
        }
    };
    let target = if target.is_empty() { source } else { target };
    let entries = [("source", source), ("target", target), ("permissions", permissions)];
    let map = entries.map(|(key, text)| (key.into(), Node::new(Value::text(text), item.at)));
    Ok(Node { value: Value::Map(Map::from(map)), ..*item })
}

fn publish(node: &mut Node, unread: OnUnresolved, budget: &Budget) -> Result<(), Fault> {
    let Some(list) = node.list() else { return Ok(()) };
    let mut long = Vec::with_capacity(list.len());
    for (index, item) in list.iter().enumerate() {
        match &item.value {
            Value::Map(_) => long.push(item.clone()),
            value => match ports::long(&value.to_string(), item.at) {
                Ok(ports) => {
                    // A short range can expand to thousands of ports.
                    let weight = ports.len() as u64 * ports.first().map_or(0, Node::weight);
                    budget.spend(weight).map_err(|limit| item.fault(limit)).within(index)?;
                    long.extend(ports);
                }
                // Leave the whole list unchanged if any entry cannot be parsed.
                Err(_) if unread == OnUnresolved::Keep => return Ok(()),
                Err(cause) => return Err(item.fault(cause)).within(index),
            },
        }
    }
    node.value = Value::List(long);
    Ok(())
}

fn build(node: &mut Node, unread: OnUnresolved) -> Result<(), Fault> {
    *node = with_context(std::mem::take(node));
    for (step, value) in node.children_mut() {
        let crate::position::Step::Key(key) = &step else { continue };
        match key.as_ref() {
            "secrets" => each_text(value, |_, item| Ok(source(item))).within("secrets")?,
            "provenance" | "sbom" => value.value = Value::text(value.value.to_string()),
            "additional_contexts" => pairs(value, unread).within(step.clone())?,
            "ssh" => ssh(value).within("ssh")?,
            _ => {}
        }
    }
    Ok(())
}

/// Converts a list of `KEY=value` strings to a map.
fn pairs(node: &mut Node, unread: OnUnresolved) -> Result<(), Fault> {
    let Some(list) = node.list() else { return Ok(()) };
    let mut map = Map::new();
    for (index, item) in list.iter().enumerate() {
        match item.text().and_then(|text| text.split_once('=')) {
            Some((key, value)) => map.insert(key.into(), Node { value: Value::text(value), ..*item }),
            None if unread == OnUnresolved::Keep => return Ok(()),
            None => {
                let fault = item.fault(Cause::form("NAME=VALUE", &item.value.to_string()));
                return Err(fault).within(index);
            }
        };
    }
    node.value = Value::Map(map);
    Ok(())
}

fn ssh(node: &mut Node) -> Result<(), Fault> {
    let Some(list) = node.list() else { return Ok(()) };
    let mut map = Map::new();
    for (index, item) in list.iter().enumerate() {
        let text = item.text().unwrap_or_default();
        let (id, value) = match text.split_once('=') {
            Some((id, path)) => (id, Value::text(path)),
            None if text == "default" => (text, Value::Null),
            None => {
                return Err(item.fault(Cause::form("default or ID=PATH", text))).within(index);
            }
        };
        map.insert(id.into(), Node { value, ..*item });
    }
    node.value = Value::Map(map);
    Ok(())
}

/// Rewrites the legacy `external: {name: x}` to `external: true` and `name: x`.
fn external(resource: &mut Node) -> Result<(), Fault> {
    let Some(external) = resource.get_mut("external") else { return Ok(()) };
    let Value::Map(old) = &external.value else { return Ok(()) };
    let name = old.get("name").cloned();
    external.value = Value::Bool(true);
    let Some(name) = name else { return Ok(()) };
    match resource.get("name") {
        Some(other) if *other != name => {
            Err(name.fault(Cause::Exclusive("name".to_owned(), "external.name".to_owned())))
        }
        Some(_) => Ok(()),
        None => {
            resource.map_mut().map(|map| map.insert("name".into(), name));
            Ok(())
        }
    }
}
