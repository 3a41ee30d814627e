//! Parsing of JSON from the store and from other nodes.

use serde::de::{DeserializeOwned, Error};

/// Parses JSON like [`serde_json::from_slice`], but faster because UTF-8 is validated once up front.
///
/// Use this function for all JSON parsing in the crate to limit code size: the compiler generates a separate
/// copy of every deserializer for each serde_json reader type.
pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    serde_json::from_str(std::str::from_utf8(bytes).map_err(serde_json::Error::custom)?)
}
