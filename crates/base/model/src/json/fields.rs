//! Lists the JSON fields that a type accepts, so that tests can compare them with an expected list. The
//! fields are discovered with a deserializer that records each field requested.

use super::Error;
use serde::de::value::StrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use std::cell::RefCell;
use std::rc::Rc;

/// Returns the paths of all fields that `read` deserializes, in the form `Outer.Inner`. Map keys appear as
/// `*`.
///
/// For a type that uses [`flatten_fields!`](crate::flatten_fields), call this once for each flattened part.
pub fn fields<T>(read: impl Fn(Fields) -> Result<T, Error>) -> Vec<String> {
    let source = Fields { path: String::new(), found: Rc::default(), refused: Rc::default() };
    // A field that rejects the zero value aborts deserialization, so retry without that field.
    loop {
        let before = source.refused.borrow().len();
        if read(source.clone()).is_ok() || source.refused.borrow().len() == before {
            return source.found.take();
        }
    }
}

/// Placeholder for map keys.
const ANY: [&str; 1] = ["*"];

/// A deserializer that records every requested field and yields a zero value for it.
#[derive(Debug, Clone)]
pub struct Fields {
    path: String,
    found: Rc<RefCell<Vec<String>>>,
    /// Keys whose values could not be read.
    refused: Rc<RefCell<Vec<String>>>,
}

impl Fields {
    fn below(&self, key: &str) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { path, ..self.clone() }
    }

    /// Records the current path as a leaf field.
    fn leaf(&self) {
        let mut found = self.found.borrow_mut();
        if !found.contains(&self.path) {
            found.push(self.path.clone());
        }
    }
}

macro_rules! leaves {
    ($($method:ident $visit:ident $empty:expr;)+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.leaf();
            visitor.$visit($empty)
        })+
    };
}

impl<'de> Deserializer<'de> for Fields {
    type Error = Error;

    with_empty_values!(leaves);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.leaf();
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(RepeatedFields(1, self))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(RepeatedFields(length, self))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Keys { of: self, left: ANY.iter(), key: "" })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if fields.is_empty() {
            self.leaf();
        }
        visitor.visit_map(Keys { of: self, left: fields.iter(), key: "" })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        words: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.leaf();
        let first = words.first().copied().unwrap_or_default();
        visitor.visit_enum(StrDeserializer::<Error>::new(first))
    }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple_struct identifier ignored_any
    }
}

struct RepeatedFields(usize, Fields);

impl<'de> SeqAccess<'de> for RepeatedFields {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.0.checked_sub(1) else { return Ok(None) };
        self.0 = left;
        seed.deserialize(self.1.clone()).map(Some)
    }
}

struct Keys {
    of: Fields,
    left: std::slice::Iter<'static, &'static str>,
    key: &'static str,
}

impl<'de> MapAccess<'de> for Keys {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let is_open = |key: &&&str| !self.of.refused.borrow().contains(&self.of.below(key).path);
        let Some(key) = self.left.find(is_open) else { return Ok(None) };
        self.key = key;
        seed.deserialize(StrDeserializer::new(key)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (source, before) = (self.of.below(self.key), self.of.refused.borrow().len());
        seed.deserialize(source.clone()).map_err(|error| {
            let mut refused = source.refused.borrow_mut();
            // Skip only the innermost failing key.
            if refused.len() == before {
                refused.push(source.path.clone());
            }
            Error::custom(format!("{}: {error}", self.key))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::TaskSpec;
    use serde::Deserialize;

    #[test]
    fn every_key_is_found_however_deep() {
        let found = fields(TaskSpec::deserialize);
        for key in [
            "ForceUpdate",
            "ContainerSpec.Mounts.BindOptions.Propagation",
            "ContainerSpec.Labels.*",
            "Networks.Target",
            "GantryHandover.State.Ask",
        ] {
            assert!(found.iter().any(|path| path == key), "{key} in {found:?}");
        }
    }
}
