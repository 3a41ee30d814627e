//! Serde adapter that writes an empty list as `null` and a one-element list as a bare value.
//!
//! It is used for fields that held a single value in older releases. Those releases can still read such a
//! field as long as the list has at most one element.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Deserializes `null`, a single value or a list.
///
/// # Errors
///
/// Fails if the input is not `null`, a `T` or a list of `T`.
pub fn deserialize<'de, D, T>(source: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum OneOrMany<T> {
        One(T),
        All(Vec<T>),
    }
    Ok(match Option::deserialize(source)? {
        None => Vec::new(),
        Some(OneOrMany::One(one)) => vec![one],
        Some(OneOrMany::All(all)) => all,
    })
}

/// Serializes `list` as `null`, a single value or a list, depending on its length.
///
/// # Errors
///
/// Propagates errors from the serializer.
pub fn serialize<S: Serializer, T: Serialize>(list: &[T], target: S) -> Result<S::Ok, S::Error> {
    match list {
        [] => target.serialize_none(),
        [one] => one.serialize(target),
        all => all.serialize(target),
    }
}
