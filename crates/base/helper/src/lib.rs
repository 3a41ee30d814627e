//! Helper processes: small per-node processes that keep running while the daemon is down.
//!
//! The daemon manages a helper through a [`Supervisor`], which starts it, reconnects to it after a daemon
//! restart and replaces it if its version differs. [`watch`] restarts a helper that stops responding. The
//! helper itself calls [`prepare`], then [`serve`] with its [`Service`]. The two sides exchange
//! length-prefixed JSON over a Unix socket in the helper's directory.
//!
//! # Examples
//!
//! ```
//! use gantry_helper::{Identity, Supervisor};
//!
//! let identity = Identity { name: "router", version: "1" };
//! assert_eq!(identity.socket(), "router.sock");
//!
//! // Nothing is spawned until `start` is called.
//! let command = vec!["gantry".into(), "router".into()];
//! let supervisor = Supervisor::new(identity, command, "/run/gantry/router");
//! assert!(!supervisor.is_alive());
//! ```

mod frame;
mod service;
mod supervisor;

pub use service::{Server, Service, prepare, serve};
pub use supervisor::{Supervisor, watch};

/// A helper's name and version, shared by the daemon and the helper.
#[derive(Debug, Clone, Copy)]
pub struct Identity {
    /// The helper's name, also used to name its socket and log file.
    pub name: &'static str,
    /// Version of the helper's protocol and behavior. If a running helper reports a different version, the
    /// supervisor replaces that helper.
    pub version: &'static str,
}

impl Identity {
    /// Returns the file name of the socket in the helper's directory.
    pub fn socket(self) -> String {
        format!("{}.sock", self.name)
    }

    /// Returns the file name of the log in the helper's directory.
    pub fn log(self) -> String {
        format!("{}.log", self.name)
    }
}

/// An error starting or connecting to a helper.
#[derive(Debug, thiserror::Error)]
#[error("{operation}")]
pub struct Error {
    /// The operation that failed, such as `listen`.
    pub operation: &'static str,
    /// The underlying I/O error.
    #[source]
    pub source: std::io::Error,
}

fn failed(operation: &'static str) -> impl FnOnce(std::io::Error) -> Error {
    move |source| Error { operation, source }
}
