//! Container specs and states in the engine's internal representation.
//!
//! Docker API requests, cluster tasks and all other inputs are converted to a [`Spec`] once, at the boundary.
//! Structured strings (`container:ID`, `8080-8090`, `/a:/b:ro`) are parsed during that conversion, so this
//! module holds typed values.

mod api_types;
mod device;
mod health;
mod isolation;
mod mount;
mod port;
mod resources;
mod shared_sandbox;
mod spec;

pub use api_types::*;
pub use device::*;
pub use health::*;
pub use isolation::*;
pub use mount::*;
pub use port::*;
pub use resources::*;
pub use shared_sandbox::*;
pub use spec::*;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A container's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, Hash)]
#[serde(rename_all = "lowercase")]
pub enum ContainerStatus {
    /// Created, but never started.
    #[default]
    Created,
    /// The container's process is running.
    Running,
    /// The container's processes are frozen.
    Paused,
    /// Exited and waiting to be restarted.
    Restarting,
    /// Being removed.
    Removing,
    /// The container's process has exited.
    Exited,
    /// Could not be removed.
    Dead,
}

impl ContainerStatus {
    /// Returns the state's name in the Docker API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Exited => "exited",
            Self::Dead => "dead",
        }
    }
}

/// The error returned for an invalid container name.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("Invalid container name ({0}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")]
pub struct InvalidName(String);

/// Validates a container or volume name by Docker's rules and returns it without a leading `/`.
///
/// # Errors
///
/// Fails unless the name is 2 to 255 bytes long and matches `[a-zA-Z0-9][a-zA-Z0-9_.-]+`.
pub fn check_name(name: &str) -> Result<&str, InvalidName> {
    let bare = name.strip_prefix('/').unwrap_or(name);
    let mut bytes = bare.bytes();
    let good = bytes.next().is_some_and(|b| b.is_ascii_alphanumeric())
        && bare.len() >= 2
        && bare.len() <= 255
        && bytes.all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'));
    if good { Ok(bare) } else { Err(InvalidName(name.to_owned())) }
}

/// Options for reading a log. The default is all of both streams, without following.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOptions {
    /// Whether to include standard output.
    pub stdout: bool,
    /// Whether to include standard error.
    pub stderr: bool,
    /// Earliest timestamp to include.
    pub since: Option<Timestamp>,
    /// Latest timestamp to include.
    pub until: Option<Timestamp>,
    /// Number of lines to read before `until`, or from the end of the log. `None` reads all lines.
    pub tail: Option<usize>,
    /// Whether to keep streaming until the container exits.
    pub follow: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { stdout: true, stderr: true, follow: false, tail: None, since: None, until: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_dockers_rule() {
        assert_eq!(check_name("/web-1"), Ok("web-1"));
        for bad in ["", "-a", "a b", "a/b", "a"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
