//! Helper processes: small processes of a node that go on working while its daemon does not run.
//!
//! The daemon starts such a process through a [`Supervisor`], which also finds it again after a restart, replaces
//! one of another version and starts a new one when it does not answer. The process itself calls [`prepare`],
//! and [`serve`] with its [`Service`]. Both talk over a unix socket in the helper's folder.

mod frame;
mod service;
mod supervisor;

pub use service::{Server, Service, prepare, serve};
pub use supervisor::{Supervisor, watch};

/// A helper, as both sides know it.
#[derive(Debug, Clone, Copy)]
pub struct Identity {
    /// Its name, also that of its files.
    pub name: &'static str,
    /// The version of protocol and behaviour. The supervisor replaces a process of another version.
    pub version: &'static str,
}

impl Identity {
    /// Name of the socket in the helper's folder.
    pub fn socket(self) -> String {
        format!("{}.sock", self.name)
    }

    /// Name of the log in the helper's folder.
    pub fn log(self) -> String {
        format!("{}.log", self.name)
    }
}

/// Why a helper could not be started or asked.
#[derive(Debug, thiserror::Error)]
#[error("{operation}")]
pub struct Error {
    /// The failed step.
    pub operation: &'static str,
    /// Cause.
    #[source]
    pub source: std::io::Error,
}

fn failed(operation: &'static str) -> impl FnOnce(std::io::Error) -> Error {
    move |source| Error { operation, source }
}
