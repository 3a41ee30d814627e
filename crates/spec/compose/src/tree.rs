//! The tree is a Compose file as YAML describes it, before it becomes a typed model. Each node knows its
//! place.

use crate::error::{Cause, Fault};
use crate::position::{Mark, Step};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A map. Its order is that of the keys, as in Docker's output.
pub type Map = BTreeMap<Arc<str>, Node>;

/// A value and where it stands.
#[derive(Debug, Clone, Default)]
pub struct Node {
    pub value: Value,
    pub at: Mark,
    /// Where the value's key stands, if it is in a map.
    pub key: Mark,
}

/// What YAML can say. Copies of a text share it, so copies of a node are cheap.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    /// A whole number above those of `Int`.
    Large(u64),
    Float(f64),
    /// A date or a time without quotes. No key of a Compose file takes one.
    Time(Arc<str>),
    Text(Arc<str>),
    List(Vec<Node>),
    Map(Map),
}

/// Nodes are equal if their values are, wherever they stand.
impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.value == other.value
    }
}

impl Value {
    pub fn text(text: impl Into<Arc<str>>) -> Value {
        Value::Text(text.into())
    }

    /// The kind of value, in the words of error messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::Null => "nothing",
            Value::Bool(_) => "a boolean",
            Value::Int(_) | Value::Large(_) => "a whole number",
            Value::Float(_) => "a number",
            Value::Time(_) => "a date",
            Value::Text(_) => "text",
            Value::List(_) => "a list",
            Value::Map(_) => "a map",
        }
    }
}

/// Scalars in the way Go prints them. Lists and maps have no text.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null | Value::List(_) | Value::Map(_) => Ok(()),
            Value::Bool(value) => value.fmt(f),
            Value::Int(value) => value.fmt(f),
            Value::Large(value) => value.fmt(f),
            Value::Float(value) => f.write_str(&crate::number::float(*value)),
            Value::Time(text) | Value::Text(text) => f.write_str(text),
        }
    }
}

impl Node {
    /// A value that a rule adds because of the node that stands at this place.
    pub fn new(value: Value, at: Mark) -> Node {
        Node { value, at, key: at }
    }

    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    pub fn list(&self) -> Option<&Vec<Node>> {
        match &self.value {
            Value::List(list) => Some(list),
            _ => None,
        }
    }

    pub fn list_mut(&mut self) -> Option<&mut Vec<Node>> {
        match &mut self.value {
            Value::List(list) => Some(list),
            _ => None,
        }
    }

    pub fn map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub fn map_mut(&mut self) -> Option<&mut Map> {
        match &mut self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub fn get(&self, key: &str) -> Option<&Node> {
        self.map()?.get(key)
    }

    pub fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        self.map_mut()?.get_mut(key)
    }

    pub fn is_null(&self) -> bool {
        self.value == Value::Null
    }

    /// Puts a value under a key, unless the key is there. Does nothing if this is no map.
    pub fn fill(&mut self, key: &str, value: Value) {
        let at = self.at;
        if let Some(map) = self.map_mut() {
            map.entry(key.into()).or_insert_with(|| Node::new(value, at));
        }
    }

    /// The entries of a map and the items of a list; nothing of a scalar.
    pub fn children_mut(&mut self) -> Box<dyn Iterator<Item = (Step, &mut Node)> + '_> {
        match &mut self.value {
            Value::Map(map) => Box::new(map.iter_mut().map(|(key, node)| (Step::Key(key.clone()), node))),
            Value::List(list) => Box::new(list.iter_mut().enumerate().map(|(i, node)| (Step::Item(i), node))),
            _ => Box::new(std::iter::empty()),
        }
    }

    /// How many nodes there are here and below.
    pub fn weight(&self) -> u64 {
        1 + match &self.value {
            Value::List(list) => list.iter().map(Node::weight).sum(),
            Value::Map(map) => map.values().map(Node::weight).sum(),
            _ => 0,
        }
    }

    /// Removes what is at the end of a path through maps.
    pub fn remove(&mut self, path: &[Arc<str>]) {
        let Some((last, way)) = path.split_last() else { return };
        let mut node = self;
        for key in way {
            let Some(next) = node.get_mut(key) else { return };
            node = next;
        }
        if let Some(map) = node.map_mut() {
            map.remove(last);
        }
    }

    /// An error about this node.
    pub fn fault(&self, cause: impl Into<Cause>) -> Fault {
        Fault::new(self.at, cause)
    }
}
