//! The specification of a container, in the one form that an engine understands, and the states of a
//! container.
//!
//! Docker's API, a cluster's task and every other client convert their request to a [`Spec`] once, where it
//! arrives. Texts with a structure (`container:ID`, `8080-8090`, `/a:/b:ro`) are parsed there. Here they are
//! values.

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

use serde::{Deserialize, Serialize};

/// A container's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, Hash)]
#[serde(rename_all = "lowercase")]
pub enum ContainerStatus {
    /// Created, but never started.
    #[default]
    Created,
    /// Its process is running.
    Running,
    /// Frozen.
    Paused,
    /// Ended, and will be started again.
    Restarting,
    /// Being removed.
    Removing,
    /// Ended.
    Exited,
    /// Could not be removed.
    Dead,
}

impl ContainerStatus {
    /// The word in Docker's API.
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

/// Why a text is not a valid container name.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("Invalid container name ({0}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")]
pub struct InvalidName(String);

/// Checks the name of a container or volume by Docker's rule. A leading `/` is dropped.
pub fn check_name(name: &str) -> Result<&str, InvalidName> {
    let bare = name.strip_prefix('/').unwrap_or(name);
    let mut bytes = bare.bytes();
    let good = bytes.next().is_some_and(|b| b.is_ascii_alphanumeric())
        && bare.len() >= 2
        && bare.len() <= 255
        && bytes.all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'));
    if good { Ok(bare) } else { Err(InvalidName(name.to_owned())) }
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
