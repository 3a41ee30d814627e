//! Interpolates variables in a tree and coerces the results to the types that their keys require.

use crate::error::{Cause, Fault, Within};
use crate::template::{self, Scope};
use crate::tree::{Node, Value};

/// Substitutes variables in all string values. Map keys are left unchanged.
pub fn interpolate(node: &mut Node, scope: &Scope) -> Result<(), Fault> {
    if let Value::Text(text) = &node.value {
        if text.contains('$') {
            let new = template::substitute(text, scope).map_err(|invalid| node.fault(invalid))?;
            node.value = Value::text(new);
        }
        return Ok(());
    }
    for (step, child) in node.children_mut() {
        interpolate(child, scope).within(step)?;
    }
    Ok(())
}

/// Target type for coercing a string value.
#[derive(Debug, Clone, Copy)]
enum Cast {
    Whole,
    Number,
    Switch,
}

use Cast::{Number, Switch, Whole};

/// Coercion rules for service keys. `*` matches any key or list item.
const SERVICE: &[(&[&str], Cast)] = &[
    (&["cpu_count"], Whole),
    (&["cpu_percent"], Number),
    (&["cpu_period"], Whole),
    (&["cpu_quota"], Whole),
    (&["cpu_rt_period"], Whole),
    (&["cpu_rt_runtime"], Whole),
    (&["cpus"], Number),
    (&["cpu_shares"], Whole),
    (&["init"], Switch),
    (&["deploy", "replicas"], Whole),
    (&["deploy", "update_config", "parallelism"], Whole),
    (&["deploy", "update_config", "max_failure_ratio"], Number),
    (&["deploy", "rollback_config", "parallelism"], Whole),
    (&["deploy", "rollback_config", "max_failure_ratio"], Number),
    (&["deploy", "restart_policy", "max_attempts"], Whole),
    (&["deploy", "placement", "max_replicas_per_node"], Whole),
    (&["healthcheck", "retries"], Whole),
    (&["healthcheck", "disable"], Switch),
    (&["oom_kill_disable"], Switch),
    (&["oom_score_adj"], Whole),
    (&["pids_limit"], Whole),
    (&["ports", "*", "target"], Whole),
    (&["privileged"], Switch),
    (&["read_only"], Switch),
    (&["scale"], Whole),
    (&["stdin_open"], Switch),
    (&["tty"], Switch),
    (&["ulimits", "*"], Whole),
    (&["ulimits", "*", "hard"], Whole),
    (&["ulimits", "*", "soft"], Whole),
    (&["volumes", "*", "read_only"], Switch),
    (&["volumes", "*", "volume", "nocopy"], Switch),
];

const NETWORK: &[(&[&str], Cast)] = &[
    (&["external"], Switch),
    (&["internal"], Switch),
    (&["attachable"], Switch),
    (&["enable_ipv4"], Switch),
    (&["enable_ipv6"], Switch),
];

const EXTERNAL: &[(&[&str], Cast)] = &[(&["external"], Switch)];

/// Coerces strings to numbers and booleans where required, so that `"5"` and `${COUNT}` are valid for
/// `replicas`.
pub fn cast(model: &mut Node) -> Result<(), Fault> {
    for (section, rules) in [
        ("services", SERVICE),
        ("networks", NETWORK),
        ("volumes", EXTERNAL),
        ("secrets", EXTERNAL),
        ("configs", EXTERNAL),
    ] {
        let Some(section_node) = model.get_mut(section) else { continue };
        for (name, node) in section_node.children_mut() {
            for (path, to) in rules {
                cast_at(node, path, *to).within(name.clone()).within(section)?;
            }
        }
    }
    Ok(())
}

fn cast_at(node: &mut Node, path: &[&str], to: Cast) -> Result<(), Fault> {
    let Some((first, rest)) = path.split_first() else { return convert(node, to) };
    if *first == "*" {
        for (step, child) in node.children_mut() {
            cast_at(child, rest, to).within(step)?;
        }
        return Ok(());
    }
    node.get_mut(first).map_or(Ok(()), |child| cast_at(child, rest, to)).within(*first)
}

fn convert(node: &mut Node, to: Cast) -> Result<(), Fault> {
    let Some(text) = node.text() else { return Ok(()) };
    let (value, expected) = match to {
        Whole => (text.parse().ok().map(Value::Int), "an integer"),
        Number => (text.parse().ok().map(Value::Float), "a number"),
        Switch => (switch(text).map(Value::Bool), "true or false"),
    };
    let wrong = || Cause::Type { expected: expected.to_owned(), found: format!("{text:?}") };
    node.value = value.ok_or_else(|| node.fault(wrong()))?;
    Ok(())
}

/// Parses a boolean, including YAML 1.1 forms such as `yes` and `off`.
pub fn switch(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "y" | "yes" | "on" => Some(true),
        "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}
