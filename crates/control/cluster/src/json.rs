//! Parsing of JSON from the store and from other nodes.

use serde::de::{DeserializeOwned, Error};

/// Like [`serde_json::from_slice`], but faster, because UTF-8 is validated once and not string by string.
///
/// Use it throughout this crate: each of serde_json's readers gets its own copy of the code for all our types.
pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    serde_json::from_str(std::str::from_utf8(bytes).map_err(serde_json::Error::custom)?)
}
