//! Uninterpolated projects, which remain untyped because values can still contain variables.

use crate::budget::Budget;
use crate::error::Error;
use crate::load::Interpolation;
use crate::output::{Output, json, yaml};
use crate::project::{loader, locate, merge};
use crate::request::{Host, Request};
use crate::template::{Operator, Segment, piece};
use crate::tree::{Node, Value};
use std::collections::BTreeMap;

/// A merged project before variable interpolation.
#[derive(Debug, Clone, PartialEq)]
pub struct Raw(Node);

/// Loads a project without interpolating variables (`--no-interpolate`).
///
/// # Errors
///
/// Fails if a file is missing, is not valid YAML, violates the schema, cannot be merged or exceeds a size
/// limit.
pub fn raw(request: &Request, host: &dyn Host) -> Result<Raw, Error> {
    let loader = loader(host, Interpolation::Keep);
    let merged = merge(request, &loader).map_err(|fault| locate(fault, &loader))?;
    let mut tree = merged.tree;
    crate::jobs::split_from_services(&mut tree);
    if !request.skip.normalization {
        tree.map_mut().map(|map| {
            map.insert("name".into(), Node { value: Value::text(merged.name), ..Node::default() })
        });
    }
    Ok(Raw(tree))
}

/// A variable reference in the Compose files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variable {
    /// Whether the variable must be set (`${VAR?}`).
    pub required: bool,
    /// Value used if the variable is unset (`${VAR-default}`).
    pub default: String,
    /// Value used if the variable is set (`${VAR+alternate}`).
    pub alternate: String,
}

impl Raw {
    /// Formats the project like `docker compose config --no-interpolate`.
    pub fn to_yaml(&self) -> String {
        yaml::print(&Output::from(&self.0))
    }

    /// Formats the uninterpolated project as JSON.
    pub fn to_json(&self) -> String {
        json::pretty(&Output::from(&self.0))
    }

    /// Returns all variables that the files reference (`--variables`).
    pub fn variables(&self) -> BTreeMap<String, Variable> {
        let mut found = BTreeMap::new();
        collect(&self.0, &mut found);
        found
    }
}

fn collect(node: &Node, found: &mut BTreeMap<String, Variable>) {
    match &node.value {
        Value::Text(text) => scan(text, found, 0),
        Value::List(list) => list.iter().for_each(|item| collect(item, found)),
        Value::Map(map) => map.values().for_each(|value| collect(value, found)),
        _ => {}
    }
}

/// Maximum nesting depth of variable expressions.
const MAX_DEPTH: usize = 50;

fn scan(text: &str, found: &mut BTreeMap<String, Variable>, depth: usize) {
    let budget = Budget::default();
    let mut rest = text;
    while let Ok((piece, behind)) = piece(rest, &budget)
        && !rest.is_empty()
        && depth < MAX_DEPTH
    {
        rest = behind;
        let (name, operator) = match piece {
            Segment::Named(name) => (name, None),
            Segment::Braced(braced) => (braced.name, braced.rest),
            _ => continue,
        };
        let mut variable = Variable::default();
        match operator {
            Some((Operator::Default, _, value)) => value.clone_into(&mut variable.default),
            Some((Operator::Replace, _, value)) => value.clone_into(&mut variable.alternate),
            Some((Operator::Require, ..)) => variable.required = true,
            None => {}
        }
        found.insert(name.to_owned(), variable);
        if let Some((Operator::Default | Operator::Replace, _, value)) = operator {
            scan(value, found, depth + 1);
        }
    }
}
