//! Lists that are written as null if they are empty, and as a single value if they have one item. Older
//! versions had a single value in these fields. They can still read lists with at most one item.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Reads null, one value, or a list.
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

/// Writes null, one value, or a list.
pub fn serialize<S: Serializer, T: Serialize>(list: &[T], target: S) -> Result<S::Ok, S::Error> {
    match list {
        [] => target.serialize_none(),
        [one] => one.serialize(target),
        all => all.serialize(target),
    }
}
