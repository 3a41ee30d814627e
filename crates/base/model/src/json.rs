//! JSON deserialization with the semantics of Go's `encoding/json`, which Docker clients rely on.
//!
//! - A key matches a field name exactly or, failing that, case-insensitively.
//! - If several keys match one field, the last one wins, except that objects are merged.
//! - `null` leaves a field unchanged. In lists and maps, it yields the zero value.
//! - Unknown keys are ignored. Map keys (labels, networks) are preserved verbatim.
//!
//! The deserializer for [`Value`] implements these rules, so target types are ordinary `serde` types and
//! serialize with their exact field names. Use [`flatten_fields!`](crate::flatten_fields) instead of serde's
//! `flatten`, which would bypass this deserializer.

/// Invokes the macro `$each` with a table of the primitive types. Each row holds the type's deserializer
/// method, visitor method and Go zero value.
macro_rules! with_empty_values {
    ($each:ident) => {
        $each! {
            deserialize_bool visit_bool false;
            deserialize_i8 visit_i64 0;
            deserialize_i16 visit_i64 0;
            deserialize_i32 visit_i64 0;
            deserialize_i64 visit_i64 0;
            deserialize_u8 visit_u64 0;
            deserialize_u16 visit_u64 0;
            deserialize_u32 visit_u64 0;
            deserialize_u64 visit_u64 0;
            deserialize_f32 visit_f64 0.0;
            deserialize_f64 visit_f64 0.0;
            deserialize_str visit_str "";
            deserialize_string visit_str "";
        }
    };
}

pub mod fields;
mod read;

use serde::Serialize;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// A JSON value that preserves key order and duplicate keys.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(serde_json::Number),
    /// A string.
    Text(String),
    /// An array.
    List(Vec<Value>),
    /// An object.
    Object(Vec<(String, Value)>),
}

/// A JSON deserialization error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Dot-separated path to the invalid value; empty for the document root.
    path: String,
    message: String,
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            f.write_str(&self.message)
        } else {
            write!(f, "{}: {}", self.path, self.message)
        }
    }
}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self { path: String::new(), message: message.to_string() }
    }
}

impl Error {
    /// Prepends `key`, the name of the enclosing field, to the error's path.
    fn within(mut self, key: &str) -> Self {
        self.path = if self.path.is_empty() { key.to_owned() } else { format!("{key}.{}", self.path) };
        self
    }
}

/// Parses a JSON document. The two most common syntax errors are worded as in Go, because clients match on
/// the message text.
fn parse(text: &[u8]) -> Result<Value, Error> {
    let text = String::from_utf8_lossy(text);
    let value: Value = serde_json::from_str(&text).map_err(|error| {
        let told = error.to_string();
        let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
        let at = line.get(error.column().saturating_sub(1)..).and_then(|rest| rest.chars().next());
        let message = match at {
            Some(wrong) if told.starts_with("key must be a string") => {
                format!("invalid character {wrong:?} looking for beginning of object key string")
            }
            _ => told.replace("trailing characters", "unexpected content after JSON"),
        };
        Error { path: String::new(), message }
    })?;
    value.refuse_zero_bytes()?;
    Ok(value)
}

/// Deserializes JSON from a client. As in Go, invalid UTF-8 is replaced with U+FFFD.
///
/// # Errors
///
/// Fails if the JSON is malformed, does not match `T`, or has a NUL byte in any string. NUL is never valid in
/// a path, argument or name, and rejecting it here lets the error name the offending field.
pub fn from_slice<T: DeserializeOwned>(text: &[u8]) -> Result<T, Error> {
    let value = parse(text)?;
    T::deserialize(&value)
}

/// Like [`from_slice`], but also returns the paths of unknown fields that have nonzero values.
///
/// # Errors
///
/// Fails in the same cases as [`from_slice`], or if the result cannot be serialized back to JSON.
pub fn from_slice_with_rest<T: DeserializeOwned + Serialize>(text: &[u8]) -> Result<(T, Vec<String>), Error> {
    let value = parse(text)?;
    let read = T::deserialize(&value)?;
    let heard = serde_json::to_value(&read).map_err(<Error as serde::de::Error>::custom)?;
    let mut rest = Vec::new();
    value.rest(&heard, "", &mut rest);
    Ok((read, rest))
}

impl Value {
    /// Returns whether this is a zero value, which Go treats like an absent field.
    fn says_nothing(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Bool(value) => !value,
            Self::Number(number) => number.as_f64() == Some(0.0),
            Self::Text(text) => text.is_empty(),
            Self::List(items) => items.iter().all(Self::says_nothing),
            Self::Object(entries) => entries.iter().all(|(_, value)| value.says_nothing()),
        }
    }

    /// Finds the fields that the target type does not recognize, and appends their paths to `rest`.
    ///
    /// `heard` is the result of deserializing this document into the target type and serializing it again. If
    /// a field has a value in `self` but is missing from `heard`, the target type did not recognize the
    /// field.
    fn rest(&self, heard: &serde_json::Value, path: &str, rest: &mut Vec<String>) {
        match (self, heard) {
            (Self::Object(entries), serde_json::Value::Object(fields)) => {
                for (key, value) in entries.iter().filter(|(_, value)| !value.says_nothing()) {
                    let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                    match fields.iter().find(|(field, _)| field.eq_ignore_ascii_case(key)) {
                        Some((_, heard)) => value.rest(heard, &path, rest),
                        None => rest.push(path),
                    }
                }
            }
            (Self::List(items), serde_json::Value::Array(heard)) => {
                items.iter().zip(heard).for_each(|(item, heard)| item.rest(heard, path, rest));
            }
            _ => {}
        }
    }

    fn refuse_zero_bytes(&self) -> Result<(), Error> {
        let check = |text: &str| match text.contains('\0') {
            true => Err(<Error as serde::de::Error>::custom("strings must not contain NUL bytes")),
            false => Ok(()),
        };
        match self {
            Self::Text(text) => check(text),
            Self::List(items) => items.iter().enumerate().try_for_each(|(number, item)| {
                item.refuse_zero_bytes().map_err(|error| error.within(&number.to_string()))
            }),
            Self::Object(entries) => entries.iter().try_for_each(|(key, value)| {
                check(key)
                    .and_then(|()| value.refuse_zero_bytes())
                    .map_err(|error| error.within(&key.replace('\0', "\\0")))
            }),
            _ => Ok(()),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_any(AnyValueVisitor)
    }
}

/// Accepts any value.
struct AnyValueVisitor;

impl<'de> Visitor<'de> for AnyValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, source: D) -> Result<Value, D::Error> {
        Value::deserialize(source)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Number(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Number(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        // JSON cannot represent non-finite numbers.
        Ok(serde_json::Number::from_f64(value).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::Text(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut object = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            object.push(entry);
        }
        Ok(Value::Object(object))
    }
}

/// Flattens the given fields into their parent struct while preserving Go's deserialization rules.
///
/// The struct must derive `Serialize` and `Deserialize` with `#[serde(remote = "Self")]`, and mark the fields
/// with `#[serde(flatten, skip_deserializing)]`.
#[macro_export]
macro_rules! flatten_fields {
    ($whole:ident: $($field:ident),+) => {
        impl ::serde::Serialize for $whole {
            fn serialize<S: ::serde::Serializer>(&self, target: S) -> ::std::result::Result<S::Ok, S::Error> {
                // Not recursive: this resolves to the inherent function generated by `remote`.
                $whole::serialize(self, target)
            }
        }

        impl<'de> ::serde::Deserialize<'de> for $whole {
            fn deserialize<D: ::serde::Deserializer<'de>>(source: D) -> ::std::result::Result<Self, D::Error> {
                let object = <$crate::json::Value as ::serde::Deserialize>::deserialize(source)?;
                let mut whole = $whole::deserialize(&object).map_err(::serde::de::Error::custom)?;
                $(whole.$field = ::serde::Deserialize::deserialize(&object).map_err(::serde::de::Error::custom)?;)+
                Ok(whole)
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{ServiceMode, ServiceSpec, TaskRuntime, TaskSpec};
    use std::collections::BTreeMap;

    fn read<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
        from_slice(text.as_bytes())
    }

    #[test]
    fn slips_are_told_in_the_words_of_go() {
        let told = |text: &str| read::<Sample>(text).expect_err("a slip").to_string();
        assert_eq!(told("{invalid json"), "invalid character 'i' looking for beginning of object key string");
        assert!(told("{} trailing").starts_with("unexpected content after JSON"), "{}", told("{} trailing"));
    }

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default)]
    struct Sample {
        #[serde(rename = "Name")]
        name: String,
        #[serde(rename = "name")]
        other: String,
        #[serde(rename = "Count")]
        count: Option<i64>,
        #[serde(rename = "Labels")]
        labels: BTreeMap<String, String>,
        #[serde(rename = "Size")]
        size: [u16; 2],
        #[serde(rename = "Inner")]
        inner: Option<Box<Sample>>,
    }

    #[test]
    fn keys_count_in_any_case_and_exact_ones_first() {
        let sample: Sample =
            read(r#"{"NAME":"a","name":"b","COUNT":3,"labels":{"A":"1","a":"2"},"future":[{}]}"#).unwrap();
        assert_eq!((sample.name.as_str(), sample.other.as_str(), sample.count), ("a", "b", Some(3)));
        assert_eq!(sample.labels, BTreeMap::from([("A".into(), "1".into()), ("a".into(), "2".into())]));
    }

    #[test]
    fn the_last_of_several_keys_counts_and_null_changes_nothing() {
        let text = r#"{"Count":1,"count":2,"Name":"x","NAME":null,
            "Inner":{"Count":5,"Labels":{"a":"1","b":"1"}},"inner":{"Name":"y","Labels":{"b":"2"}}}"#;
        let sample: Sample = read(text).unwrap();
        assert_eq!((sample.count, sample.name.as_str()), (Some(2), "x"));
        let inner = sample.inner.unwrap();
        assert_eq!((inner.count, inner.name.as_str()), (Some(5), "y"));
        assert_eq!(inner.labels, BTreeMap::from([("a".into(), "1".into()), ("b".into(), "2".into())]));
        assert_eq!(read::<Sample>("null").unwrap(), Sample::default());
    }

    #[test]
    fn nulls_inside_lists_and_maps_are_empty_values() {
        let sample: Sample = read(r#"{"Labels":{"a":null},"Size":[7]}"#).unwrap();
        assert_eq!((sample.labels["a"].as_str(), sample.size), ("", [7, 0]));
        assert_eq!(read::<Vec<String>>(r#"["a",null]"#).unwrap(), ["a", ""]);
    }

    #[test]
    fn errors_name_the_place() {
        let refused = |text: &str| read::<Sample>(text).unwrap_err().to_string();
        let message = refused(r#"{"inner":{"labels":{"x":7}}}"#);
        assert!(message.starts_with("Inner.Labels.x: invalid type: integer `7`"), "{message}");
        assert!(refused(r#"{"Count":1.5}"#).starts_with("Count: "));
        assert!(refused("[]").contains("invalid type: sequence"));
        assert!(refused("{").contains("EOF"));
        assert_eq!(
            refused(r#"{"Labels":{"a":"b","c":"x\u0000"}}"#),
            "Labels.c: strings must not contain NUL bytes"
        );
    }

    #[test]
    fn services_of_clients_that_write_small_letters_are_what_they_ask_for() {
        let spec: ServiceSpec =
            read(r#"{"mode":{"global":{}},"taskTemplate":{"containerSpec":{"image":"a"},"networks":[{"target":"n"}]}}"#).unwrap();
        assert_eq!(spec.mode, ServiceMode::Global);
        assert_eq!(spec.task_template.container_spec.unwrap().image, "a");
        let spec: ServiceSpec = read(r#"{"Mode":{"Replicated":{"replicas":2}}}"#).unwrap();
        assert_eq!(spec.mode, ServiceMode::Replicated { replicas: 2 });
    }

    /// A document must deserialize to the same value after all its keys are uppercased.
    #[test]
    fn a_whole_document_survives_in_capitals() {
        fn shout(value: &mut serde_json::Value) {
            match value {
                serde_json::Value::Object(map) => {
                    *map = std::mem::take(map)
                        .into_iter()
                        .map(|(key, mut value)| {
                            shout(&mut value);
                            (key.to_uppercase(), value)
                        })
                        .collect();
                }
                serde_json::Value::Array(list) => list.iter_mut().for_each(shout),
                _ => {}
            }
        }
        fn check<T: Serialize + DeserializeOwned + PartialEq + fmt::Debug>(value: &T) {
            let mut document = serde_json::to_value(value).unwrap();
            shout(&mut document);
            assert_eq!(&read::<T>(&document.to_string()).unwrap(), value);
        }
        check(&TaskSpec { force_update: 3, runtime: Some(TaskRuntime::Container), ..TaskSpec::default() });
    }
}
