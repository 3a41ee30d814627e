//! Supported API versions and the `/v1.NN` path prefix.

use std::fmt;

/// A Docker Engine API version, such as `1.47`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ApiVersion {
    /// Major version, which has always been 1.
    pub major: u16,
    /// Minor version, incremented with each API change.
    pub minor: u16,
}

/// Highest supported API version.
pub const MAX: ApiVersion = ApiVersion { major: 1, minor: 54 };
/// The Docker release that corresponds to [`MAX`]. Version fields report it, because tools compare them with
/// Docker's release numbers to detect features.
pub const DOCKER_VERSION: &str = "29.5.2";
/// Lowest supported API version.
pub const MIN: ApiVersion = ApiVersion { major: 1, minor: 24 };

/// The error returned for an unsupported API version. The messages are Docker's, because clients match on
/// them.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum VersionError {
    /// The version is above [`MAX`].
    #[error("client version {0} is too new. Maximum supported API version is {MAX}")]
    TooNew(ApiVersion),
    /// The version is below [`MIN`].
    #[error(
        "client version {0} is too old. Minimum supported API version is {MIN}, please upgrade your client \
         to a newer version"
    )]
    TooOld(ApiVersion),
}

impl ApiVersion {
    /// Returns version `1.minor`.
    pub const fn v1(minor: u16) -> Self {
        Self { major: 1, minor }
    }

    /// Parses a version such as `1.47`.
    pub fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        let digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !digits(major) || !digits(minor) {
            return None;
        }
        Some(Self { major: major.parse().ok()?, minor: minor.parse().ok()? })
    }

    /// Checks that the version is supported.
    ///
    /// # Errors
    ///
    /// Fails if the version is below [`MIN`] or above [`MAX`].
    pub fn check(self) -> Result<Self, VersionError> {
        if self > MAX {
            Err(VersionError::TooNew(self))
        } else if self < MIN {
            Err(VersionError::TooOld(self))
        } else {
            Ok(self)
        }
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Splits a path such as `/v1.47/containers/json` into the API version and the remaining path. If the path
/// has no version prefix, the version is `None`, and the latest API version applies.
pub fn split_path(path: &str) -> (Option<ApiVersion>, &str) {
    // Clients whose base URL ends in a slash send a double slash, even before the version.
    let path = &path[path.bytes().take_while(|byte| *byte == b'/').count().saturating_sub(1)..];
    let Some(rest) = path.strip_prefix("/v") else { return (None, path) };
    let end = rest.find('/').unwrap_or(rest.len());
    match ApiVersion::parse(&rest[..end]) {
        Some(version) if end < rest.len() => (Some(version), &rest[end..]),
        Some(version) => (Some(version), "/"),
        None => (None, path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_split_off() {
        assert_eq!(split_path("/v1.47/containers/json"), (Some(ApiVersion::v1(47)), "/containers/json"));
        assert_eq!(split_path("/volumes"), (None, "/volumes"));
        assert_eq!(split_path("/v1.47"), (Some(ApiVersion::v1(47)), "/"));
        assert_eq!(split_path("/version"), (None, "/version"));
        assert_eq!(split_path("//v1.47/info"), (Some(ApiVersion::v1(47)), "/info"));
        assert_eq!(split_path("/v1.x/info"), (None, "/v1.x/info"));
    }

    #[test]
    fn versions_outside_the_range_are_refused() {
        assert!(ApiVersion::v1(24).check().is_ok());
        assert!(ApiVersion::v1(54).check().is_ok());
        assert_eq!(
            ApiVersion::v1(99).check().unwrap_err().to_string(),
            "client version 1.99 is too new. Maximum supported API version is 1.54"
        );
        assert!(ApiVersion::v1(12).check().unwrap_err().to_string().contains("too old"));
        assert!(ApiVersion::v1(9) < ApiVersion::v1(24));
    }
}
