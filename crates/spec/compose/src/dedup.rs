//! Deduplicates lists of ports, mounts, variables and similar items. The last entry for a key wins.

use crate::error::{Fault, Within};
use crate::mounts;
use crate::tree::{Map, Node, Value};
use std::collections::HashMap;

/// Deduplicates all keyed lists in the tree.
pub fn unique(model: &mut Node) -> Result<(), Fault> {
    for (name, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        self::service(service).within(name).within("services")?;
    }
    for (name, network) in model.get_mut("networks").into_iter().flat_map(Node::children_mut) {
        keep_last(network, "labels", &variable).within(name).within("networks")?;
    }
    Ok(())
}

const PAIRS: [&str; 15] = [
    "annotations",
    "cap_add",
    "cap_drop",
    "dns",
    "dns_opt",
    "dns_search",
    "environment",
    "expose",
    "labels",
    "links",
    "profiles",
    "sysctls",
    "tmpfs",
    "env_file",
    "secrets",
];

fn service(service: &mut Node) -> Result<(), Fault> {
    for key in PAIRS {
        let index: Index = match key {
            "env_file" => &|item| Ok(text(item.get("path").unwrap_or(item))),
            "secrets" => &|item| Ok(file(item, "/run/secrets")),
            "expose" => &|item| Ok(Some(item.value.to_string())),
            _ => &variable,
        };
        keep_last(service, key, index)?;
    }
    keep_last(service, "configs", &|item| Ok(file(item, "")))?;
    keep_last(service, "volumes", &volume)?;
    keep_last(service, "devices", &|item| Ok(device(item)))?;
    keep_last(service, "ports", &|item| Ok(port(item)))?;
    if let Some(build) = service.get_mut("build") {
        for key in ["args", "additional_contexts", "tags", "labels"] {
            keep_last(build, key, &variable).within("build")?;
        }
    }
    if let Some(deploy) = service.get_mut("deploy") {
        keep_last(deploy, "labels", &variable).within("deploy")?;
    }
    for (name, network) in service.get_mut("networks").into_iter().flat_map(Node::children_mut) {
        for key in ["aliases", "link_local_ips"] {
            keep_last(network, key, &variable).within(name.clone()).within("networks")?;
        }
    }
    Ok(())
}

/// A function that returns the key by which a list item is deduplicated. If the item has the wrong type, the
/// function returns `None`. Schema validation rejects such an item later.
type Index<'a> = &'a dyn Fn(&Node) -> Result<Option<String>, Fault>;

fn keep_last(parent: &mut Node, key: &str, index: Index) -> Result<(), Fault> {
    let list = parent.get_mut(key).and_then(Node::list_mut);
    let Some(list) = list.filter(|list| list.len() > 1) else { return Ok(()) };
    let mut places: HashMap<String, usize> = HashMap::new();
    let mut kept: Vec<Node> = Vec::with_capacity(list.len());
    for (number, item) in std::mem::take(list).into_iter().enumerate() {
        match index(&item).within(number).within(key)? {
            Some(name) => match places.get(&name) {
                Some(place) => kept[*place] = item,
                None => {
                    places.insert(name, kept.len());
                    kept.push(item);
                }
            },
            None => kept.push(item),
        }
    }
    *list = kept;
    Ok(())
}

fn text(node: &Node) -> Option<String> {
    node.text().map(str::to_owned)
}

fn variable(item: &Node) -> Result<Option<String>, Fault> {
    Ok(item.text().map(|text| text.split('=').next().unwrap_or_default().to_owned()))
}

fn file(item: &Node, dir: &str) -> Option<String> {
    let by_name = |name: &Node| name.text().map(|name| format!("{dir}/{name}"));
    match &item.value {
        Value::Map(map) => map.get("target").and_then(text).or_else(|| by_name(map.get("source")?)),
        _ => by_name(item),
    }
}

fn volume(item: &Node) -> Result<Option<String>, Fault> {
    match &item.value {
        Value::Text(text) => {
            let short = mounts::split(text).map_err(|cause| item.fault(cause))?;
            Ok(Some(short.target.to_owned()))
        }
        Value::Map(map) => Ok(map.get("target").and_then(text)),
        _ => Ok(None),
    }
}

fn device(item: &Node) -> Option<String> {
    match &item.value {
        Value::Text(text) => text.split(':').take(2).last().map(str::to_owned),
        _ => item.get("target").and_then(text),
    }
}

fn port(item: &Node) -> Option<String> {
    let Value::Map(map) = &item.value else { return Some(item.value.to_string()) };
    let part = |key: &str, default: &str| {
        map.get(key).map_or_else(|| default.to_owned(), |node| node.value.to_string())
    };
    Some(format!(
        "{}:{}:{}/{}",
        part("host_ip", "0.0.0.0"),
        part("published", ""),
        target(map),
        part("protocol", "tcp")
    ))
}

fn target(map: &Map) -> String {
    map.get("target").map(|node| node.value.to_string()).unwrap_or_default()
}
