//! Merges an override tree into a base tree. Maps are merged and lists are concatenated, unless a key has a
//! special rule.

use crate::error::{Cause, Fault, Within};
use crate::tree::{Map, Node, Value};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Merges an override file into the result of the preceding files.
pub fn files(base: Node, over: Node) -> Result<Node, Fault> {
    maps(base, over, &|section, base, over| match section {
        "services" => maps(base, over, &|_, base, over| service(base, over)),
        "networks" => maps(base, over, &|_, base, over| maps(base, over, &network)),
        "volumes" => maps(base, over, &|_, base, over| {
            maps(base, over, &|key, base, over| match key {
                "labels" => Ok(join(base, over)),
                _ => plain(base, over),
            })
        }),
        _ => plain(base, over),
    })
}

/// Merges the service definition `over` into `base`. `base` is either the same service from an earlier file
/// or the service that `over` extends.
pub fn service(base: Node, over: Node) -> Result<Node, Fault> {
    maps(base, over, &|key, base, over| match key {
        "command" | "entrypoint" => Ok(over),
        "annotations" | "dns" | "dns_opt" | "dns_search" | "env_file" | "label_file" | "environment"
        | "labels" | "sysctls" | "tmpfs" => Ok(join(base, over)),
        "extra_hosts" => Ok(join_new(base, over)),
        "build" => maps(with_context(base), with_context(over), &build),
        "depends_on" => maps(names(base, &dependency()), names(over, &dependency()), &|_, b, o| plain(b, o)),
        "networks" | "models" => {
            maps(names(base, &Value::Null), names(over, &Value::Null), &|_, b, o| plain(b, o))
        }
        "logging" => logging(base, over),
        "deploy" => maps(base, over, &|key, base, over| match key {
            "labels" => Ok(join(base, over)),
            _ => plain(base, over),
        }),
        "healthcheck" => maps(base, over, &|key, base, over| match key {
            "test" => Ok(over),
            _ => plain(base, over),
        }),
        "ulimits" => maps(base, over, &|_, _, over| Ok(over)),
        _ => plain(base, over),
    })
}

type Rule<'a> = &'a dyn Fn(&str, Node, Node) -> Result<Node, Fault>;

/// Merges two maps. If a key is in both maps, `rule` merges the two values. If `base` or `over` is not a map,
/// the two are merged with [`plain`] instead.
fn maps(base: Node, over: Node, rule: Rule) -> Result<Node, Fault> {
    let (Value::Map(_), Value::Map(_)) = (&base.value, &over.value) else { return plain(base, over) };
    let Node { value: Value::Map(mut map), at, key } = base else { return Ok(base) };
    let Value::Map(others) = over.value else { return Ok(over) };
    for (name, other) in others {
        let merged = match map.remove(&name) {
            Some(value) => rule(&name, value, other).within(&name)?,
            None => other,
        };
        map.insert(name, merged);
    }
    Ok(Node { value: Value::Map(map), at, key })
}

/// Applies the default rule: merge maps, concatenate lists and replace scalars.
fn plain(base: Node, over: Node) -> Result<Node, Fault> {
    match (&base.value, &over.value) {
        (_, Value::Null) => Ok(base),
        (Value::Map(_), Value::Map(_)) => maps(base, over, &|_, base, over| plain(base, over)),
        (Value::List(_), Value::List(_)) => Ok(append(base, over)),
        (Value::Map(_) | Value::List(_), other) => Err(over
            .fault(Cause::Override { base: base.value.kind().to_owned(), found: other.kind().to_owned() })),
        _ => Ok(over),
    }
}

fn append(mut base: Node, over: Node) -> Node {
    if let (Value::List(list), Value::List(more)) = (&mut base.value, over.value) {
        list.extend(more);
    }
    base
}

/// Converts both values to `KEY=value` lists and concatenates them.
fn join(base: Node, over: Node) -> Node {
    append(sequence(base), sequence(over))
}

/// Concatenates like [`join`], but skips items that are already in `base`.
fn join_new(base: Node, over: Node) -> Node {
    let (base, mut over) = (sequence(base), sequence(over));
    let known: HashSet<String> =
        base.list().into_iter().flatten().map(|item| item.value.to_string()).collect();
    if let Some(more) = over.list_mut() {
        more.retain(|item| !known.contains(&item.value.to_string()));
    }
    append(base, over)
}

/// Converts a map to a `KEY=value` list, and a scalar to a single-item list.
pub fn sequence(node: Node) -> Node {
    let Node { value, at, key } = node;
    let list = match value {
        Value::List(list) => list,
        Value::Map(map) => map.into_iter().flat_map(|(name, value)| pairs(&name, value)).collect(),
        Value::Null => Vec::new(),
        value => vec![Node { value, at, key }],
    };
    Node { value: Value::List(list), at, key }
}

fn pairs(name: &Arc<str>, node: Node) -> Vec<Node> {
    let pair = |value: &Value| Value::text(format!("{name}={value}"));
    match &node.value {
        Value::Null => vec![Node { value: Value::Text(name.clone()), ..node }],
        Value::List(items) => {
            items.iter().map(|item| Node { value: pair(&item.value), ..item.clone() }).collect()
        }
        value => vec![Node { value: pair(value), ..node }],
    }
}

/// Converts a list of names to a map. Each name becomes a key, and every key gets a copy of `value`.
pub fn names(node: Node, value: &Value) -> Node {
    let Node { value: Value::List(list), at, key } = node else { return node };
    let entries = list.into_iter().filter_map(|item| match &item.value {
        Value::Text(name) => Some((name.clone(), Node::new(value.clone(), item.at))),
        _ => None,
    });
    Node { value: Value::Map(entries.collect()), at, key }
}

/// Returns the settings implied by the short syntax of `depends_on`.
pub fn dependency() -> Value {
    let entry = |key: &str, value: Value| (key.into(), Node { value, ..Node::default() });
    Value::Map(Map::from([
        entry("condition", Value::text("service_started")),
        entry("required", Value::Bool(true)),
    ]))
}

/// Expands `build: PATH` to `build: {context: PATH}`.
pub fn with_context(node: Node) -> Node {
    let Value::Text(context) = node.value else { return node };
    let context = Node { value: Value::Text(context), ..node };
    Node { value: Value::Map(Map::from([("context".into(), context)])), at: node.at, key: node.key }
}

fn build(key: &str, base: Node, over: Node) -> Result<Node, Fault> {
    match key {
        "args" | "additional_contexts" | "labels" => Ok(join(base, over)),
        "extra_hosts" => Ok(join_new(base, over)),
        _ => plain(base, over),
    }
}

/// Merges two `logging` sections. If the sections name different drivers, `over` replaces `base` entirely,
/// because the options of one driver do not apply to another.
fn logging(base: Node, over: Node) -> Result<Node, Fault> {
    match (base.get("driver"), over.get("driver")) {
        (Some(one), Some(other)) if one != other => Ok(over),
        _ => plain(base, over),
    }
}

fn network(key: &str, base: Node, over: Node) -> Result<Node, Fault> {
    match key {
        "labels" => Ok(join(base, over)),
        "ipam" => maps(base, over, &|key, base, over| match key {
            "config" => pools(&base, over),
            _ => plain(base, over),
        }),
        _ => plain(base, over),
    }
}

/// Replaces the IPAM pools in `base` with the pools in `over`. If a subnet appears in both, its settings are
/// merged.
fn pools(base: &Node, mut over: Node) -> Result<Node, Fault> {
    let subnet = |pool: &Node| pool.get("subnet").map(|subnet| subnet.value.to_string());
    let earlier: HashMap<_, _> = base.list().into_iter().flatten().map(|pool| (subnet(pool), pool)).collect();
    for (index, pool) in over.list_mut().into_iter().flatten().enumerate() {
        if let Some(same) = earlier.get(&subnet(pool)) {
            *pool = plain((*same).clone(), std::mem::take(pool)).within(index)?;
        }
    }
    Ok(over)
}
