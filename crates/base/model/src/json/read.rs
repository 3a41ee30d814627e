//! The reader behind [`super::from_slice`]: a `serde` deserializer over a parsed [`Value`].

use super::{Error, Value};
use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, Unexpected, VariantAccess,
    Visitor,
};
use std::borrow::Cow;

/// Generates deserializer methods that map `null` to the type's zero value.
macro_rules! or_empty {
    ($($method:ident $visit:ident $empty:expr;)+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            if *self == Value::Null { visitor.$visit($empty) } else { self.deserialize_any(visitor) }
        })+
    };
}

impl<'de> Deserializer<'de> for &Value {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
                (Some(value), ..) => visitor.visit_u64(value),
                (_, Some(value), _) => visitor.visit_i64(value),
                (.., value) => visitor.visit_f64(value.unwrap_or_default()),
            },
            Value::Text(text) => visitor.visit_str(text),
            Value::List(items) => visitor.visit_seq(Items { items: items.iter(), number: 0 }),
            Value::Object(entries) => visitor.visit_map(Entries { entries: entries.iter(), value: None }),
        }
    }

    with_empty_values!(or_empty);
    or_empty! {
        deserialize_seq visit_seq Items { items: [].iter(), number: 0 };
        deserialize_map visit_map Entries { entries: [].iter(), value: None };
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if *self == Value::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// Pads or truncates the input to `length`, as Go does for fixed-size arrays.
    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        let items: &[Value] = match self {
            Value::Null => &[],
            Value::List(items) => items,
            _ => return self.deserialize_any(visitor),
        };
        let filled: Vec<Value> =
            items.iter().cloned().chain(std::iter::repeat(Value::Null)).take(length).collect();
        visitor.visit_seq(Items { items: filled.iter(), number: 0 })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Value::Null => visitor.visit_map(Fields { entries: Vec::new().into_iter(), value: None }),
            Value::Object(entries) => {
                visitor.visit_map(Fields { entries: by_field(entries, fields).into_iter(), value: None })
            }
            // Derived visitors would otherwise accept an array as positional fields.
            Value::List(_) => Err(Error::invalid_type(Unexpected::Seq, &visitor)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Value::Text(word) => visitor.visit_enum(StrDeserializer::<Error>::new(word)),
            Value::Object(entries) if entries.len() == 1 => {
                visitor.visit_enum(Variant { name: &entries[0].0, content: &entries[0].1 })
            }
            _ => Err(Error::invalid_type(Unexpected::Other("value"), &visitor)),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple_struct identifier
    }
}

/// Groups an object's entries by the struct field that they match.
fn by_field<'v>(
    entries: &'v [(String, Value)],
    fields: &'static [&'static str],
) -> Vec<(&'static str, Cow<'v, Value>)> {
    let mut found: Vec<(&'static str, Cow<'v, Value>)> = Vec::with_capacity(entries.len().min(fields.len()));
    for (key, value) in entries {
        let exact = fields.iter().find(|field| *field == key);
        let Some(&field) = exact.or_else(|| fields.iter().find(|field| field.eq_ignore_ascii_case(key)))
        else {
            continue;
        };
        match found.iter_mut().find(|(name, _)| *name == field) {
            Some((_, before)) => read_over(before, value),
            None => found.push((field, Cow::Borrowed(value))),
        }
    }
    // A missing field keeps its default.
    found.retain(|(_, value)| **value != Value::Null);
    found
}

/// Merges the value of a duplicate field into the earlier value.
fn read_over<'v>(before: &mut Cow<'v, Value>, value: &'v Value) {
    match (&**before, value) {
        (Value::Object(first), Value::Object(second)) => {
            *before = Cow::Owned(Value::Object(first.iter().chain(second).cloned().collect()));
        }
        (Value::Bool(_) | Value::Number(_) | Value::Text(_), Value::Null) => {}
        _ => *before = Cow::Borrowed(value),
    }
}

struct Items<'v> {
    items: std::slice::Iter<'v, Value>,
    number: usize,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(item) = self.items.next() else { return Ok(None) };
        self.number += 1;
        seed.deserialize(item).map(Some).map_err(|error| error.within(&(self.number - 1).to_string()))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

/// Map entries, whose keys are passed through verbatim.
struct Entries<'v> {
    entries: std::slice::Iter<'v, (String, Value)>,
    value: Option<&'v (String, Value)>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.value = self.entries.next();
        self.value.map(|(key, _)| seed.deserialize(StrDeserializer::new(key))).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (key, value) =
            self.value.take().ok_or_else(|| Error::custom("value requested before its key"))?;
        seed.deserialize(value).map_err(|error| error.within(key))
    }
}

/// Struct fields, keyed by their canonical names.
struct Fields<'v> {
    entries: std::vec::IntoIter<(&'static str, Cow<'v, Value>)>,
    value: Option<(&'static str, Cow<'v, Value>)>,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.value = self.entries.next();
        self.value.as_ref().map(|(name, _)| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (name, value) =
            self.value.take().ok_or_else(|| Error::custom("value requested before its key"))?;
        seed.deserialize(&*value).map_err(|error| error.within(name))
    }
}

/// An enum variant: `{"Variant": content}`.
struct Variant<'v> {
    name: &'v str,
    content: &'v Value,
}

impl<'de, 'v> EnumAccess<'de> for Variant<'v> {
    type Error = Error;
    type Variant = Content<'v>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Content<'v>), Error> {
        Ok((seed.deserialize(StrDeserializer::new(self.name))?, Content(self.content)))
    }
}

struct Content<'v>(&'v Value);

impl<'de> VariantAccess<'de> for Content<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        serde::Deserialize::deserialize(self.0)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_struct("", fields, visitor)
    }
}
