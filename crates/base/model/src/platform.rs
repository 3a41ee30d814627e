//! Image platforms: operating system, CPU architecture and variant.

use crate::nullable;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The error returned for an invalid platform. The message includes containerd's wording because clients
/// match on it.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
#[error(
    "invalid platform {text:?}: unknown operating system or architecture: invalid argument: expected os/architecture or \
     os/architecture/variant, such as linux/arm64"
)]
pub struct InvalidPlatform {
    text: String,
}

/// An operating system, architecture and variant, normalized to Go's names (`linux`, `amd64`, `v7`).
/// Serializes as in an OCI image index.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Platform {
    /// CPU architecture, such as `amd64`, `arm64`, `arm`, `386` or `riscv64`.
    pub architecture: String,
    /// Operating system: `linux`.
    pub os: String,
    /// Variant of the architecture, such as `v7` for `arm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

impl Platform {
    /// Creates a platform, normalizing aliases such as `x86_64`, `aarch64` and `armhf`.
    pub fn new(os: &str, architecture: &str, variant: Option<&str>) -> Platform {
        let os = match os.to_ascii_lowercase().as_str() {
            "macos" => "darwin".to_owned(),
            other => other.to_owned(),
        };
        let architecture = architecture.to_ascii_lowercase();
        let variant = variant.map(str::to_ascii_lowercase).filter(|v| !v.is_empty());
        let (architecture, variant) = normal_architecture(&architecture, variant);
        Platform { architecture, os, variant }
    }

    /// Returns the platform that this executable was built for.
    pub fn host() -> Platform {
        let architecture = match std::env::consts::ARCH {
            "x86" => "386",
            "loongarch64" => "loong64",
            "powerpc64" => "ppc64le",
            other => other,
        };
        Platform::new(std::env::consts::OS, architecture, None)
    }

    /// Parses `os/architecture[/variant]`, or just an operating system or architecture. Missing components
    /// are taken from the host platform.
    ///
    /// # Errors
    ///
    /// Fails if a component is malformed, there are more than three, or a lone component is not a known
    /// operating system or architecture.
    pub fn parse(text: &str) -> Result<Platform, InvalidPlatform> {
        let invalid = || InvalidPlatform { text: text.chars().take(100).collect() };
        let parts: Vec<&str> = text.split('/').collect();
        let word = |part: &&str| {
            !part.is_empty()
                && part.len() <= 64
                && part.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.'))
        };
        if !parts.iter().all(word) {
            return Err(invalid());
        }
        match parts[..] {
            [one] if is_os(one) => Ok(Platform { os: Platform::new(one, "", None).os, ..Platform::host() }),
            [one] if is_architecture(one) => Ok(Platform::new(std::env::consts::OS, one, None)),
            [os, architecture] => Ok(Platform::new(os, architecture, None)),
            [os, architecture, variant] => Ok(Platform::new(os, architecture, Some(variant))),
            _ => Err(invalid()),
        }
    }

    /// Returns how well an image built for `candidate` matches this platform. An exact match has rank 0, and
    /// worse matches have higher ranks. If the image is incompatible, returns `None`.
    ///
    /// A 32-bit ARM platform also accepts older variants. A platform without a variant accepts any variant.
    pub fn rank(&self, candidate: &Platform) -> Option<u32> {
        if self.os != candidate.os || self.architecture != candidate.architecture {
            return None;
        }
        match (level(&self.variant), level(&candidate.variant)) {
            _ if self.variant == candidate.variant => Some(0),
            // A candidate without a variant targets the baseline, which runs on every machine of this
            // architecture.
            (_, None) if candidate.variant.is_none() => Some(50),
            (Some(wanted), Some(offered)) if offered <= wanted => Some(wanted - offered),
            (None, Some(offered)) if self.variant.is_none() => Some(offered),
            _ => None,
        }
    }
}

fn level(variant: &Option<String>) -> Option<u32> {
    variant.as_deref()?.strip_prefix('v')?.parse().ok()
}

fn normal_architecture(architecture: &str, variant: Option<String>) -> (String, Option<String>) {
    let plain = |name: &str| (name.to_owned(), variant.clone());
    match architecture {
        "x86_64" | "x86-64" | "amd64" => ("amd64".to_owned(), variant.clone().filter(|v| v != "v1")),
        "i386" | "i486" | "i586" | "i686" | "386" => ("386".to_owned(), None),
        // v8 is the baseline variant, and most indexes omit it.
        "aarch64" | "arm64" => ("arm64".to_owned(), variant.clone().filter(|v| v != "v8" && v != "8")),
        "armhf" => ("arm".to_owned(), Some("v7".to_owned())),
        "armel" => ("arm".to_owned(), Some("v6".to_owned())),
        "arm" => {
            let variant = match variant.as_deref() {
                None => "v7".to_owned(),
                Some(number) if number.bytes().all(|b| b.is_ascii_digit()) => format!("v{number}"),
                Some(other) => other.to_owned(),
            };
            ("arm".to_owned(), Some(variant))
        }
        other => plain(other),
    }
}

fn is_os(word: &str) -> bool {
    matches!(
        word.to_ascii_lowercase().as_str(),
        "linux" | "windows" | "darwin" | "macos" | "freebsd" | "netbsd" | "openbsd" | "solaris" | "illumos"
    )
}

fn is_architecture(word: &str) -> bool {
    matches!(
        Platform::new("linux", word, None).architecture.as_str(),
        "amd64"
            | "386"
            | "arm64"
            | "arm"
            | "riscv64"
            | "ppc64le"
            | "s390x"
            | "mips64le"
            | "mips64"
            | "loong64"
    )
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.as_ref().map_or(Ok(()), |variant| write!(f, "/{variant}"))
    }
}

impl FromStr for Platform {
    type Err = InvalidPlatform;
    fn from_str(text: &str) -> Result<Platform, InvalidPlatform> {
        Platform::parse(text)
    }
}

/// A platform as represented in the swarm API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodePlatform {
    /// CPU architecture, such as `x86_64`.
    #[serde(rename = "Architecture", deserialize_with = "nullable")]
    pub architecture: String,
    /// Operating system, such as `linux`.
    #[serde(rename = "OS", deserialize_with = "nullable")]
    pub os: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> String {
        Platform::parse(text).map(|p| p.to_string()).unwrap_or_else(|e| e.to_string())
    }

    #[test]
    fn spellings_become_canonical() {
        assert_eq!(parse("linux/x86_64"), "linux/amd64");
        assert_eq!(parse("Linux/aarch64/v8"), "linux/arm64");
        assert_eq!(parse("linux/arm"), "linux/arm/v7");
        assert_eq!(parse("linux/armel"), "linux/arm/v6");
        assert_eq!(parse("arm64"), "linux/arm64");
        for bad in ["", "/", "linux/", "a/b/c/d", "nonsense", "linux/a b"] {
            assert!(Platform::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_newer_variant_than_wanted_does_not_run() {
        let p = |text: &str| Platform::parse(text).expect("platform");
        assert_eq!(p("linux/arm/v7").rank(&p("linux/arm/v6")), Some(1));
        assert_eq!(p("linux/arm/v6").rank(&p("linux/arm/v7")), None);
        assert_eq!(p("linux/arm64").rank(&p("linux/arm64/v8")), Some(0));
        assert_eq!(p("linux/amd64").rank(&p("linux/386")), None);
        assert_eq!(p("linux/amd64/v3").rank(&p("linux/amd64")), Some(50));
    }
}
