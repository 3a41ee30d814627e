//! Typed IDs in the formats that Docker clients expect: 64 hex digits for containers, and 25 base-36
//! characters for cluster objects.

use crate::digest::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The error returned when an ID cannot be parsed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid {kind} ID {text:?}: expected {expected}")]
pub struct InvalidId {
    kind: &'static str,
    text: String,
    expected: &'static str,
}

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        #[schemars(with = "String", inline)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(String);

        impl $name {
            /// Creates an ID from 32 random bytes.
            pub fn from_random(bytes: [u8; 32]) -> Self {
                Self(hex(bytes))
            }

            /// Parses a full ID.
            ///
            /// # Errors
            ///
            /// Fails unless `text` is exactly 64 lowercase hex digits.
            pub fn parse(text: &str) -> Result<Self, InvalidId> {
                let good = text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
                if good {
                    Ok(Self(text.to_owned()))
                } else {
                    Err(InvalidId { kind: $kind, text: text.to_owned(), expected: "64 lower-case hex digits" })
                }
            }

            /// Returns the full ID.
            #[inline]
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns the first 12 digits, as shown by the CLI.
            pub fn short(&self) -> &str {
                &self.0[..12]
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl TryFrom<String> for $name {
            type Error = InvalidId;
            fn try_from(text: String) -> Result<Self, InvalidId> {
                Self::parse(&text)
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> String {
                id.0
            }
        }
    };
}

hex_id!(
    /// A container ID.
    ContainerId,
    "container"
);
hex_id!(
    /// The ID of an exec instance.
    ExecId,
    "exec"
);

/// Maximum length in bytes of an ID that is stored without a heap allocation. The 32-byte `IdString` has
/// space for 30 bytes, which is enough for the 25-byte generated IDs.
const MAX_INLINE_LEN: usize = 30;

/// A string that stores short IDs inline. Avoiding heap allocations matters because a cluster may hold a
/// million tasks, and each task's service and node IDs are cloned on every change.
#[derive(Clone)]
enum IdString {
    Short { len: u8, bytes: [u8; MAX_INLINE_LEN] },
    Long(Arc<str>),
}

impl IdString {
    fn new(text: &str) -> Self {
        let mut bytes = [0; MAX_INLINE_LEN];
        match (bytes.get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(start), Ok(len)) => {
                start.copy_from_slice(text.as_bytes());
                Self::Short { len, bytes }
            }
            _ => Self::Long(text.into()),
        }
    }

    #[inline]
    fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Short { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Self::Long(text) => text.as_bytes(),
        }
    }

    #[inline]
    fn as_str(&self) -> &str {
        match self {
            // The bytes were copied from a `str`, so they are valid UTF-8.
            Self::Short { .. } => std::str::from_utf8(self.as_bytes()).unwrap_or_default(),
            Self::Long(text) => text,
        }
    }
}

impl Default for IdString {
    fn default() -> Self {
        Self::Short { len: 0, bytes: [0; MAX_INLINE_LEN] }
    }
}

impl PartialEq for IdString {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for IdString {}

impl PartialOrd for IdString {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for IdString {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl Hash for IdString {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl fmt::Debug for IdString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

impl Serialize for IdString {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for IdString {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Reader;

        impl serde::de::Visitor<'_> for Reader {
            type Value = IdString;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<IdString, E> {
                Ok(IdString::new(text))
            }
        }

        from.deserialize_str(Reader)
    }
}

/// Defines an ID type that can hold any string. Deserialization does not validate the ID, because a single
/// invalid ID would then make an entire stored record or Raft entry unreadable.
macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, Default, JsonSchema)]
        #[schemars(with = "String", inline)]
        #[serde(transparent)]
        pub struct $name(IdString);

        impl $name {
            /// Parses an ID received from a client or read from the store.
            ///
            /// # Errors
            ///
            /// Fails unless `text` consists of 1 to 64 ASCII letters, digits, `-` or `_`.
            pub fn parse(text: &str) -> Result<Self, InvalidId> {
                let good = !text.is_empty()
                    && text.len() <= 64
                    && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
                if good {
                    Ok(Self(IdString::new(text)))
                } else {
                    Err(InvalidId { kind: $kind, text: text.to_owned(), expected: "1 to 64 letters and digits" })
                }
            }

            /// Returns the full ID.
            #[inline]
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }

            /// Returns the first 12 characters, as shown by the CLI.
            pub fn short(&self) -> &str {
                let id = self.as_str();
                id.get(..12).unwrap_or(id)
            }

            /// Returns whether the ID is empty, which the Docker API uses to mean unset.
            #[inline]
            pub fn is_empty(&self) -> bool {
                self.0.as_bytes().is_empty()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

macro_rules! cluster_id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        text_id!($(#[$doc])* $name, $kind);

        impl $name {
            /// Creates an ID of 25 base-36 characters from 17 random bytes.
            pub fn from_random(bytes: [u8; 17]) -> Self {
                Self(base36(bytes))
            }
        }
    };
}

cluster_id!(
    /// A cluster node ID.
    NodeId,
    "node"
);
cluster_id!(
    /// A service ID.
    ServiceId,
    "service"
);
cluster_id!(
    /// A task ID.
    TaskId,
    "task"
);
cluster_id!(
    /// A network ID: 64 hex digits for local networks, 25 base-36 characters for cluster networks.
    NetworkId,
    "network"
);
cluster_id!(
    /// A secret ID.
    SecretId,
    "secret"
);
cluster_id!(
    /// The ID of a Gantry-specific resource, such as a quota. Unlike names, IDs are never reused.
    ResourceId,
    "resource"
);
cluster_id!(
    /// A config ID.
    ConfigId,
    "config"
);
cluster_id!(
    /// A cluster ID.
    ClusterId,
    "cluster"
);

text_id!(
    /// A network endpoint ID.
    EndpointId,
    "endpoint"
);
text_id!(
    /// A network sandbox ID. A container's own sandbox uses the container ID. A shared sandbox uses the ID of
    /// the task that created the sandbox. A standalone sandbox uses an ID chosen by the caller.
    SandboxId,
    "sandbox"
);
text_id!(
    /// A container ID as reported to the cluster by a node or client. Unlike a [`ContainerId`], it is
    /// unvalidated and may be empty, so it must never be used in a path.
    ReportedContainerId,
    "container"
);

impl NetworkId {
    /// Creates a local network ID (64 hex digits) from 32 random bytes.
    pub fn local_from_random(bytes: [u8; 32]) -> Self {
        Self(IdString::new(&hex(bytes)))
    }

    /// Creates an ID without validation, as deserialization does.
    pub(crate) fn unchecked(text: &str) -> Self {
        Self(IdString::new(text))
    }
}

impl EndpointId {
    /// Creates an ID of 64 hex digits from 32 random bytes.
    pub fn from_random(bytes: [u8; 32]) -> Self {
        Self(IdString::new(&hex(bytes)))
    }
}

impl From<&ContainerId> for SandboxId {
    fn from(container: &ContainerId) -> Self {
        Self(IdString::new(container.as_str()))
    }
}

impl From<&TaskId> for SandboxId {
    fn from(task: &TaskId) -> Self {
        Self(task.0.clone())
    }
}

impl From<&ContainerId> for ReportedContainerId {
    fn from(container: &ContainerId) -> Self {
        Self(IdString::new(container.as_str()))
    }
}

fn hex(bytes: [u8; 32]) -> String {
    Digest::from_bytes(bytes).hex()
}

/// Converts 17 random bytes to a SwarmKit-style ID of 25 base-36 digits (about 129 bits). The digits are
/// extracted six at a time, by dividing by 36^6, which fits in 32 bits.
fn base36(bytes: [u8; 17]) -> IdString {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    const SIX: u64 = 36u64.pow(6);
    let mut words = [0u32; 5];
    for (place, byte) in bytes.iter().rev().enumerate() {
        words[4 - place / 4] |= u32::from(*byte) << (place % 4 * 8);
    }
    let mut text = [0; MAX_INLINE_LEN];
    for end in [25, 19, 13, 7, 1] {
        let mut rest: u64 = 0;
        for word in &mut words {
            let current = rest << 32 | u64::from(*word);
            *word = u32::try_from(current / SIX).unwrap_or(u32::MAX);
            rest = current % SIX;
        }
        for place in (end.max(6) - 6..end).rev() {
            text[place] = DIGITS[usize::from((rest % 36) as u8)];
            rest /= 36;
        }
    }
    IdString::Short { len: 25, bytes: text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_id_is_64_hex_digits() {
        let id = ContainerId::from_random([0xab; 32]);
        assert_eq!(id.as_str(), "ab".repeat(32));
        assert_eq!(id.short(), "abababababab");
        assert_eq!(ContainerId::parse(id.as_str()), Ok(id));
        assert!(ContainerId::parse("ABAB").is_err());
        assert!(ContainerId::parse(&"g".repeat(64)).is_err());
    }

    #[test]
    fn the_digits_of_an_id_are_those_of_the_number_in_its_bytes() {
        let id = |bytes| TaskId::from_random(bytes).to_string();
        assert_eq!(id([0; 17]), "0".repeat(25));
        let mut bytes = [0; 17];
        bytes[16] = 35;
        assert_eq!(id(bytes), format!("{}z", "0".repeat(24)));
        bytes[15] = 1;
        // 291 = 8 · 36 + 3
        assert_eq!(id(bytes), format!("{}83", "0".repeat(23)));
        for seed in 0..200u64 {
            let mut bytes = [0; 17];
            for (place, byte) in bytes.iter_mut().enumerate() {
                *byte = (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (place % 8 * 8)) as u8 ^ place as u8;
            }
            assert_eq!(id(bytes), digit_by_digit(bytes));
        }
    }

    fn digit_by_digit(mut value: [u8; 17]) -> String {
        let mut digits = Vec::new();
        for _ in 0..25 {
            let mut rest: u32 = 0;
            for byte in &mut value {
                let current = rest * 256 + u32::from(*byte);
                *byte = u8::try_from(current / 36).expect("a byte");
                rest = current % 36;
            }
            digits.push(char::from_digit(rest, 36).expect("a digit"));
        }
        digits.iter().rev().collect()
    }

    #[test]
    fn short_and_long_ids_are_the_same_to_who_uses_them() {
        let texts = ["", "a", &"b".repeat(25), &"c".repeat(30), &"d".repeat(31), &"e".repeat(64)];
        let ids: Vec<NetworkId> =
            texts.iter().map(|text| NetworkId::parse(text).unwrap_or_default()).collect();
        for (id, text) in ids.iter().zip(texts) {
            assert_eq!(
                (id.as_str(), id.is_empty(), id.to_string()),
                (text, text.is_empty(), text.to_owned())
            );
            let json = serde_json::to_string(id).expect("JSON");
            assert_eq!(json, format!("{text:?}"));
            assert_eq!(serde_json::from_str::<NetworkId>(&json).expect("an id"), *id);
            assert_eq!(format!("{id:?}"), format!("NetworkId({text:?})"));
        }
        assert!(ids.is_sorted());
        assert!(std::mem::size_of::<TaskId>() <= 32);
        assert!(NetworkId::parse(&"f".repeat(65)).is_err());
    }

    #[test]
    fn a_reported_container_id_keeps_any_text() {
        for json in [r#""""#, r#""../x""#] {
            let id: ReportedContainerId = serde_json::from_str(json).expect("an id");
            assert_eq!(serde_json::to_string(&id).expect("JSON"), json);
            assert!(serde_json::from_str::<ContainerId>(json).is_err());
        }
    }

    #[test]
    fn a_cluster_id_is_25_base_36_characters() {
        let id = ServiceId::from_random([7; 17]);
        assert_eq!(id.as_str().len(), 25);
        assert!(id.as_str().bytes().all(|b| b.is_ascii_digit() || b.is_ascii_lowercase()));
        assert_ne!(id, ServiceId::from_random([8; 17]));
        assert!(ServiceId::parse("a/b").is_err());
    }
}
