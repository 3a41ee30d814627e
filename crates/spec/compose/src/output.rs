//! The output is a model as a document, on its way to YAML or JSON.

pub mod json;
pub mod yaml;

/// The two formats differ in more than syntax: Docker leaves out other keys in each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// For people, and for `docker compose -f -`.
    Yaml,
    /// For programs.
    Json,
}

/// A document, whose maps keep their order.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    Null,
    Bool(bool),
    Int(i64),
    Large(u64),
    Single(f32),
    Float(f64),
    Text(String),
    List(Vec<Output>),
    Map(Vec<(String, Output)>),
}

impl Output {
    pub fn text(text: impl Into<String>) -> Output {
        Output::Text(text.into())
    }
}

impl From<&crate::tree::Node> for Output {
    fn from(node: &crate::tree::Node) -> Output {
        use crate::tree::Value;
        match &node.value {
            Value::Null => Output::Null,
            Value::Bool(value) => Output::Bool(*value),
            Value::Int(value) => Output::Int(*value),
            Value::Large(value) => Output::Large(*value),
            Value::Float(value) => Output::Float(*value),
            Value::Time(text) | Value::Text(text) => Output::text(text.as_ref()),
            Value::List(list) => Output::List(list.iter().map(Output::from).collect()),
            Value::Map(map) => {
                Output::Map(map.iter().map(|(key, value)| (key.to_string(), Output::from(value))).collect())
            }
        }
    }
}
