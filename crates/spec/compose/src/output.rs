//! Intermediate representation for YAML and JSON output.

pub mod json;
pub mod yaml;

/// Output format. As in Docker Compose, YAML and JSON output omit different keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// YAML, suitable as input to `docker compose -f -`.
    Yaml,
    /// JSON, as printed with `--format json`.
    Json,
}

/// A document value whose maps preserve insertion order.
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
