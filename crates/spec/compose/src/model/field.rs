//! The [`Field`] trait, which deserializes model values from a tree and serializes them for output.

use crate::error::{Cause, Fault, Within};
use crate::output::{Format, Output};
use crate::tree::{Map, Node, Value};
use std::collections::BTreeMap;
use std::time::Duration;

pub trait Field: Sized {
    /// Whether an empty string is treated as unset.
    const EMPTY_IS_NONE: bool = false;

    fn read(node: &Node) -> Result<Self, Fault>;
    fn show(&self, format: Format) -> Output;
    /// Returns whether the value is omitted from the output.
    fn omits(&self, format: Format) -> bool;
}

/// Creates a type mismatch error.
pub fn wrong(node: &Node, expected: &str) -> Fault {
    let found = match &node.value {
        Value::Text(text) => format!("{text:?}"),
        value => value.kind().to_owned(),
    };
    node.fault(Cause::Type { expected: expected.to_owned(), found })
}

/// Reads the value of `key`, using the default if it is missing or `null`.
pub fn get<T: Field + Default>(map: &Map, key: &str) -> Result<T, Fault> {
    match map.get(key) {
        Some(node) if !node.is_null() => T::read(node).within(key),
        _ => Ok(T::default()),
    }
}

/// Extension fields (`x-*`), preserved verbatim.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Extensions(pub(crate) BTreeMap<String, Node>);

impl Extensions {
    pub(crate) fn from_map(map: &Map) -> Extensions {
        let entries =
            map.iter().filter(|(key, _)| key.starts_with("x-") && *key.as_ref() != *crate::resolve::SECRET);
        Extensions(entries.map(|(key, node)| (key.to_string(), node.clone())).collect())
    }

    pub(crate) fn show(&self) -> impl Iterator<Item = (String, Output)> + '_ {
        self.0.iter().map(|(key, node)| (key.clone(), Output::from(node)))
    }

    /// Returns whether there are no extension fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes an extension field.
    pub fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    /// Returns the field names, including the `x-` prefix.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns an extension field with its scalars as strings, or null if it is not set. JSON's numbers
    /// cannot represent every YAML number.
    pub fn strings(&self, key: &str) -> serde_json::Value {
        self.0.get(key).map(Node::to_strings).unwrap_or_default()
    }

    /// Sets `key` in the map `extension` to a string, or removes it if `value` is `None`. Does nothing if the
    /// extension is not a map.
    pub fn set(&mut self, extension: &str, key: &str, value: Option<&str>) {
        let node = |value| Node { value, ..Node::default() };
        if value.is_some() {
            self.0.entry(extension.to_owned()).or_insert_with(|| node(Value::Map(Map::new())));
        }
        let Some(map) = self.0.get_mut(extension).and_then(Node::map_mut) else { return };
        match value {
            Some(text) => map.insert(key.into(), node(Value::text(text))),
            None => map.remove(key),
        };
    }

    /// Replaces each string in the map at `key` of the map `extension`.
    pub fn edit_values(&mut self, extension: &str, key: &str, change: impl Fn(&str) -> String) {
        let map = self.0.get_mut(extension).and_then(|it| it.get_mut(key));
        for (_, node) in map.into_iter().flat_map(Node::children_mut) {
            if let Some(text) = node.text() {
                node.value = Value::text(change(text));
            }
        }
    }
}

/// Defines a struct that corresponds to a YAML map. Fields must be declared in Docker's output order.
macro_rules! record {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $type:ty = $key:literal,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq)]
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
            /// Extension fields (`x-*`).
            pub extensions: $crate::model::field::Extensions,
        }

        impl $crate::model::field::Field for $name {
            fn read(node: &$crate::tree::Node) -> Result<Self, $crate::error::Fault> {
                let map = node.map().ok_or_else(|| $crate::model::field::wrong(node, "a map"))?;
                Ok(Self {
                    $($field: $crate::model::field::get(map, $key)?,)*
                    extensions: $crate::model::field::Extensions::from_map(map),
                })
            }

            fn show(&self, format: $crate::output::Format) -> $crate::output::Output {
                let mut entries = Vec::new();
                $(if !self.$field.omits(format) {
                    entries.push(($key.to_owned(), self.$field.show(format)));
                })*
                if format == $crate::output::Format::Yaml {
                    entries.extend(self.extensions.show());
                }
                $crate::output::Output::Map(entries)
            }

            /// Returns whether to leave this map out of the output. An empty map is left out of YAML output.
            /// It is kept in JSON output, because Docker Compose prints some empty maps in JSON.
            fn omits(&self, format: $crate::output::Format) -> bool {
                format == $crate::output::Format::Yaml
                    $(&& self.$field.omits(format))*
                    && self.extensions.is_empty()
            }
        }
    };
}
pub(crate) use record;

impl<T: Field> Field for Option<T> {
    fn read(node: &Node) -> Result<Self, Fault> {
        if T::EMPTY_IS_NONE && node.text() == Some("") { Ok(None) } else { T::read(node).map(Some) }
    }

    fn show(&self, format: Format) -> Output {
        self.as_ref().map_or(Output::Null, |value| value.show(format))
    }

    fn omits(&self, _: Format) -> bool {
        self.is_none()
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(node: &Node) -> Result<Self, Fault> {
        match &node.value {
            Value::List(list) => list.iter().enumerate().map(|(i, item)| T::read(item).within(i)).collect(),
            _ => Ok(vec![T::read(node)?]),
        }
    }

    fn show(&self, format: Format) -> Output {
        Output::List(self.iter().map(|item| item.show(format)).collect())
    }

    fn omits(&self, _: Format) -> bool {
        self.is_empty()
    }
}

impl<T: Field + Default> Field for BTreeMap<String, T> {
    /// Reads a map, or a list of `KEY=value`.
    fn read(node: &Node) -> Result<Self, Fault> {
        let entry = |(key, value): (&str, &Node)| {
            let read = if value.is_null() { Ok(T::default()) } else { T::read(value) };
            Ok((key.to_owned(), read.within(key)?))
        };
        match &node.value {
            Value::Map(map) => map.iter().map(|(key, value)| entry((key, value))).collect(),
            Value::List(list) => {
                let pairs = list.iter().map(|item| {
                    let text = item.value.to_string();
                    let (key, value) =
                        text.split_once('=').map_or((text.as_str(), None), |(k, v)| (k, Some(v)));
                    let value = Node { value: value.map_or(Value::Null, Value::text), ..*item };
                    entry((key, &value))
                });
                pairs.collect()
            }
            _ => Err(wrong(node, "a map")),
        }
    }

    fn show(&self, format: Format) -> Output {
        Output::Map(self.iter().map(|(key, value)| (key.clone(), value.show(format))).collect())
    }

    fn omits(&self, _: Format) -> bool {
        self.is_empty()
    }
}

impl Field for String {
    fn read(node: &Node) -> Result<Self, Fault> {
        match &node.value {
            Value::List(_) | Value::Map(_) => Err(wrong(node, "a string")),
            value => Ok(value.to_string()),
        }
    }

    fn show(&self, _: Format) -> Output {
        Output::text(self.as_str())
    }

    fn omits(&self, _: Format) -> bool {
        self.is_empty()
    }
}

impl Field for bool {
    fn read(node: &Node) -> Result<Self, Fault> {
        match &node.value {
            Value::Bool(value) => Some(*value),
            Value::Text(text) => crate::interpolate::switch(text),
            _ => None,
        }
        .ok_or_else(|| wrong(node, "true or false"))
    }

    fn show(&self, _: Format) -> Output {
        Output::Bool(*self)
    }

    fn omits(&self, _: Format) -> bool {
        !*self
    }
}

/// Converts a node to an integer. Strings are parsed, and floats are truncated.
fn whole(node: &Node) -> Option<i64> {
    match &node.value {
        Value::Int(value) => Some(*value),
        Value::Float(value) => Some(value.trunc() as i64),
        Value::Text(text) => text.parse().ok(),
        _ => None,
    }
}

macro_rules! number {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn read(node: &Node) -> Result<Self, Fault> {
                let value = whole(node).ok_or_else(|| wrong(node, "an integer"))?;
                let (least, most) = (<$type>::MIN.try_into(), <$type>::MAX.try_into());
                let range = (least.unwrap_or(i64::MIN), most.unwrap_or(i64::MAX));
                let outside = || node.fault(Cause::Range { value, least: range.0, most: range.1 });
                <$type>::try_from(value).map_err(|_| outside())
            }

            fn show(&self, _: Format) -> Output {
                i64::try_from(*self).map_or(Output::Null, Output::Int)
            }

            fn omits(&self, _: Format) -> bool {
                *self == 0
            }
        }
    )*};
}
number!(i64, u64, u32, u16);

impl Field for f32 {
    fn read(node: &Node) -> Result<Self, Fault> {
        match &node.value {
            Value::Int(value) => Some(*value as f32),
            Value::Float(value) => Some(*value as f32),
            Value::Text(text) => text.parse().ok(),
            _ => None,
        }
        .ok_or_else(|| wrong(node, "a number"))
    }

    fn show(&self, _: Format) -> Output {
        Output::Single(*self)
    }

    fn omits(&self, _: Format) -> bool {
        *self == 0.0
    }
}

impl Field for Duration {
    fn read(node: &Node) -> Result<Self, Fault> {
        let text = node.value.to_string();
        crate::duration::parse(&text).ok_or_else(|| wrong(node, "a duration such as 1m30s"))
    }

    fn show(&self, _: Format) -> Output {
        Output::text(gantry_model::duration::format(*self))
    }

    fn omits(&self, _: Format) -> bool {
        self.is_zero()
    }
}

/// Wrapper for a value that Docker Compose accepts but omits from its output.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unprinted<T>(pub T);

impl<T: Field> Field for Unprinted<T> {
    fn read(node: &Node) -> Result<Self, Fault> {
        T::read(node).map(Unprinted)
    }

    fn show(&self, format: Format) -> Output {
        self.0.show(format)
    }

    fn omits(&self, _: Format) -> bool {
        true
    }
}
