//! SHA-256 content digests and image IDs. An image ID is the digest of the image's configuration.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::Digest as _;
use std::fmt;
use std::str::FromStr;

/// The error returned when a digest cannot be parsed.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum InvalidDigest {
    /// The string is not of the form `sha256:<64 lowercase hex digits>`.
    #[error("invalid digest {0:?}: expected the prefix sha256: followed by 64 lower-case hex digits")]
    Format(String),
    /// The digest is well formed but uses an algorithm other than SHA-256.
    #[error("digest {0:?} uses an unsupported algorithm: only sha256 is accepted")]
    Algorithm(String),
}

/// A SHA-256 digest; printed and parsed as `sha256:<64 lower-case hex digits>`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct Digest([u8; 32]);

impl Digest {
    /// Computes the digest of `content`.
    pub fn from_content(content: &[u8]) -> Digest {
        Digest(sha2::Sha256::digest(content).into())
    }

    /// Wraps a precomputed SHA-256 hash.
    pub const fn from_bytes(bytes: [u8; 32]) -> Digest {
        Digest(bytes)
    }

    /// Returns the raw hash.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Parses `sha256:` and exactly 64 lower-case hex digits.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidDigest::Algorithm`] for any other well-formed algorithm name, and
    /// [`InvalidDigest::Format`] for malformed input.
    pub fn parse(text: &str) -> Result<Digest, InvalidDigest> {
        let Some((algorithm, hex)) = text.split_once(':') else {
            return Err(InvalidDigest::Format(excerpt(text)));
        };
        if algorithm != "sha256" {
            let plausible = !algorithm.is_empty()
                && algorithm
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"+._-".contains(&b));
            return Err(match plausible {
                true => InvalidDigest::Algorithm(excerpt(text)),
                false => InvalidDigest::Format(excerpt(text)),
            });
        }
        Digest::parse_hex(hex).ok_or_else(|| InvalidDigest::Format(excerpt(text)))
    }

    /// Parses 64 lower-case hex digits without the algorithm. File names in a content store have this form.
    pub fn parse_hex(hex: &str) -> Option<Digest> {
        let hex = hex.as_bytes();
        if hex.len() != 64 {
            return None;
        }
        let mut bytes = [0u8; 32];
        for (byte, pair) in bytes.iter_mut().zip(hex.as_chunks::<2>().0) {
            *byte = nibble(pair[0])? << 4 | nibble(pair[1])?;
        }
        Some(Digest(bytes))
    }

    /// Returns the 64 hex digits without the algorithm prefix.
    pub fn hex(&self) -> String {
        let digit = |value: u8| char::from_digit(u32::from(value), 16).unwrap_or('0');
        self.0.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
    }

    /// Returns the first 12 hex digits, as shown by the CLI.
    pub fn short(&self) -> String {
        let mut hex = self.hex();
        hex.truncate(12);
        hex
    }
}

fn nibble(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    }
}

/// Truncates untrusted input for use in an error message.
fn excerpt(text: &str) -> String {
    text.chars().take(100).collect()
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sha256:")?;
        f.write_str(&self.hex())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Digest {
    type Err = InvalidDigest;
    fn from_str(text: &str) -> Result<Digest, InvalidDigest> {
        Digest::parse(text)
    }
}

impl TryFrom<String> for Digest {
    type Error = InvalidDigest;
    fn try_from(text: String) -> Result<Digest, InvalidDigest> {
        Digest::parse(&text)
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        digest.to_string()
    }
}

/// An image ID: the digest of the image's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ImageId(Digest);

impl ImageId {
    /// Creates an image ID from a configuration digest.
    pub const fn new(config: Digest) -> ImageId {
        ImageId(config)
    }

    /// Returns the configuration digest.
    pub const fn digest(&self) -> Digest {
        self.0
    }

    /// Parses `sha256:<64 hex digits>`.
    ///
    /// # Errors
    ///
    /// Fails if `text` is malformed or uses an algorithm other than SHA-256.
    pub fn parse(text: &str) -> Result<ImageId, InvalidDigest> {
        Digest::parse(text).map(ImageId)
    }

    /// Returns the 64 hex digits without the algorithm prefix.
    pub fn hex(&self) -> String {
        self.0.hex()
    }

    /// Returns the first 12 hex digits, as shown by the CLI.
    pub fn short(&self) -> String {
        self.0.short()
    }
}

impl fmt::Display for ImageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for ImageId {
    type Err = InvalidDigest;
    fn from_str(text: &str) -> Result<ImageId, InvalidDigest> {
        ImageId::parse(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    #[test]
    fn a_digest_prints_as_it_parses() {
        assert_eq!(Digest::from_content(b"").to_string(), EMPTY);
        assert_eq!(Digest::parse(EMPTY), Ok(Digest::from_content(b"")));
        assert_eq!(Digest::from_content(b"").short(), "e3b0c44298fc");
        assert_eq!(serde_json::to_string(&Digest::from_content(b"")).expect("json"), format!("\"{EMPTY}\""));
    }

    #[test]
    fn anything_but_lower_case_sha256_is_refused() {
        let upper = EMPTY.to_uppercase();
        for text in [
            "",
            "sha256:",
            &EMPTY[7..],
            &EMPTY[..70],
            &format!("{EMPTY}0"),
            upper.as_str(),
            "sha256:../../../x",
        ] {
            assert!(matches!(Digest::parse(text), Err(InvalidDigest::Format(_))), "{text}");
        }
        let long = format!("sha512:{}", "a".repeat(128));
        assert!(matches!(Digest::parse(&long), Err(InvalidDigest::Algorithm(_))));
    }
}
