//! The raw model has its variables still in it, so most values cannot have their types yet.

use crate::budget::Budget;
use crate::error::Error;
use crate::load::Interpolation;
use crate::output::{Output, json, yaml};
use crate::project::{loader, locate, merge};
use crate::request::{Host, Request};
use crate::template::{Operator, Segment, piece};
use crate::tree::{Node, Value};
use std::collections::BTreeMap;

/// A merged tree with variables.
#[derive(Debug, Clone, PartialEq)]
pub struct Raw(Node);

/// Loads a project and leaves its variables as they are (`--no-interpolate`).
pub fn raw(request: &Request, host: &dyn Host) -> Result<Raw, Error> {
    let loader = loader(host, Interpolation::Keep);
    let merged = merge(request, &loader).map_err(|fault| locate(fault, &loader))?;
    let mut tree = merged.tree;
    if !request.skip.normalization {
        tree.map_mut().map(|map| {
            map.insert("name".into(), Node { value: Value::text(merged.name), ..Node::default() })
        });
    }
    Ok(Raw(tree))
}

/// A variable that files use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variable {
    /// Whether the files have no value without it.
    pub required: bool,
    /// What stands for it if it is missing.
    pub default: String,
    /// What stands for it if it exists.
    pub alternate: String,
}

impl Raw {
    /// The tree as `docker compose config --no-interpolate` prints it.
    pub fn to_yaml(&self) -> String {
        yaml::print(&Output::from(&self.0))
    }

    /// The same as JSON.
    pub fn to_json(&self) -> String {
        json::pretty(&Output::from(&self.0))
    }

    /// All variables that the files use (`--variables`).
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

/// Variables may stand in the defaults of others so many times.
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
