//! Building blocks of the schema.

use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Bit set of allowed scalar types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kinds(pub u8);

pub const NULL: u8 = 1;
pub const BOOL: u8 = 2;
pub const INTEGER: u8 = 4;
pub const NUMBER: u8 = 8;
pub const STRING: u8 = 16;

/// Schema of a single value.
#[derive(Debug)]
pub enum Shape {
    /// A scalar of one of the given types.
    Scalar(Kinds),
    /// One of the given keywords.
    Word(&'static [&'static str]),
    /// A string that satisfies a predicate, with a description for error messages.
    Like(fn(&str) -> bool, &'static str),
    /// An integer in an inclusive range, or a string.
    Range(i64, i64),
    List(&'static Shape),
    /// A list of unique items.
    Distinct(&'static Shape),
    /// A map with known keys.
    Keys(&'static Keys),
    /// A map with user-defined keys.
    Map(&'static Shape),
    /// A map whose keys are limited to letters, digits, `.`, `-` and `_`.
    Names(&'static Shape),
    /// A union of shapes, selected by the value's type.
    Either(&'static [Shape]),
}

/// Allowed and required keys of a map.
#[derive(Debug)]
pub struct Keys {
    pub known: &'static [(&'static str, Shape)],
    pub required: &'static [&'static str],
    /// Whether keys that begin with `x-` are allowed.
    pub extensible: bool,
}

impl Keys {
    pub const fn new(known: &'static [(&'static str, Shape)]) -> Keys {
        Keys { known, required: &[], extensible: true }
    }

    pub const fn closed(known: &'static [(&'static str, Shape)]) -> Keys {
        Keys { known, required: &[], extensible: false }
    }

    pub const fn require(self, required: &'static [&'static str]) -> Keys {
        Keys { required, ..self }
    }
}

pub const TEXT: Shape = Shape::Scalar(Kinds(STRING));
pub const SWITCH: Shape = Shape::Scalar(Kinds(BOOL | STRING));
pub const STRICT_SWITCH: Shape = Shape::Scalar(Kinds(BOOL));
pub const COUNT: Shape = Shape::Scalar(Kinds(INTEGER | STRING));
pub const AMOUNT: Shape = Shape::Scalar(Kinds(INTEGER | NUMBER | STRING));
pub const ONLY_NUMBER: Shape = Shape::Scalar(Kinds(INTEGER | NUMBER));
pub const NOTHING: Shape = Shape::Scalar(Kinds(NULL));
pub const TEXTS: Shape = Shape::List(&TEXT);
pub const SET: Shape = Shape::Distinct(&TEXT);
pub const TEXT_OR_SET: Shape = Shape::Either(&[TEXT, SET]);
pub const TEXT_OR_LIST: Shape = Shape::Either(&[TEXT, TEXTS]);
/// A map, or a list of `NAME=value` strings.
pub const PAIRS: Shape =
    Shape::Either(&[Shape::Map(&Shape::Scalar(Kinds(NULL | BOOL | INTEGER | NUMBER | STRING))), SET]);
pub const OPTIONS: Shape = Shape::Map(&AMOUNT);
pub const COMMAND: Shape = Shape::Either(&[NOTHING, TEXT, TEXTS]);
pub const HOSTS: Shape = Shape::Either(&[Shape::Map(&TEXT_OR_LIST), SET]);

impl Shape {
    /// Converts the shape to a JSON Schema.
    pub fn to_json(&self) -> Value {
        match self {
            Shape::Scalar(Kinds(kinds)) => {
                let all =
                    [(NULL, "null"), (BOOL, "boolean"), (INTEGER | NUMBER, "number"), (STRING, "string")];
                let allowed = all.iter().filter(|(kind, _)| kinds & kind != 0);
                json!({"type": Vec::from_iter(allowed.map(|(_, name)| name))})
            }
            Shape::Word(words) => json!({"type": "string", "enum": words}),
            Shape::Like(..) => json!({"type": "string"}),
            Shape::Range(..) => json!({"type": ["number", "string"]}),
            Shape::List(item) | Shape::Distinct(item) => json!({"type": "array", "items": item.to_json()}),
            Shape::Map(value) | Shape::Names(value) => {
                json!({"type": "object", "additionalProperties": value.to_json()})
            }
            Shape::Either(shapes) => json!({"anyOf": Vec::from_iter(shapes.iter().map(Shape::to_json))}),
            Shape::Keys(keys) => json!({
                "type": "object",
                "properties": Map::from_iter(keys.known.iter().map(|(key, it)| ((*key).to_owned(), it.to_json()))),
                "patternProperties": if keys.extensible { json!({"^x-": {}}) } else { json!({}) },
                "additionalProperties": false,
                "required": keys.required,
            }),
        }
    }

    /// Adds the paths of all nested keys to `found`, omitting user-defined names.
    pub fn collect(&self, path: &str, found: &mut BTreeSet<String>) {
        match self {
            Shape::Scalar(_) | Shape::Word(_) | Shape::Like(..) | Shape::Range(..) => {}
            Shape::List(inner) | Shape::Distinct(inner) | Shape::Map(inner) | Shape::Names(inner) => {
                inner.collect(path, found);
            }
            Shape::Either(shapes) => shapes.iter().for_each(|shape| shape.collect(path, found)),
            Shape::Keys(keys) => {
                for (key, shape) in keys.known {
                    let path = if path.is_empty() { (*key).to_owned() } else { format!("{path}.{key}") };
                    shape.collect(&path, found);
                    found.insert(path);
                }
            }
        }
    }
}
