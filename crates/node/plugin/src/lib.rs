//! Docker's plug-in protocol: JSON over HTTP, to a socket that another program serves.
//!
//! [`Plugins`] finds a [`Plugin`] by its [`Kind`] and name, and [`Plugin::call`] asks it. What the calls mean is known to
//! those who make them: volumes, networks, logs and the API.
//!
//! | module | what it holds |
//! |---|---|
//! | `plugins` | all plug-ins of a node: those that the engine runs, and those that were found and activated |
//! | `pending_cleanup` | calls that undo earlier ones. They are made even if the daemon or the plug-in was away meanwhile |
//! | `cleanup_log` | their record |
//! | `discovery` | sockets and specification files in folders |
//! | `client`, `address` | one call, and its connection |
//! | `config` | what a managed plug-in says about itself, and its settings. Pure |
//!
//! A plug-in is foreign. Each call has a connection of its own, a time limit and a limit for the answer, unless that is a
//! [`Stream`]. No lock is held meanwhile. Each error names the plug-in.

mod address;
mod cleanup_log;
mod client;
pub mod config;
mod discovery;
mod error;
mod kind;
mod pending_cleanup;
mod plugins;

pub use client::{EmptyResponse, HostPath, Managed, Plugin, Stream};
pub use error::{Error, Failure, Result};
pub use kind::Kind;
pub use pending_cleanup::PendingCleanups;
pub use plugins::{Plugins, PluginsConfig, full_name};

/// Waits for calls in code that blocks. Any thread may do so, whether it belongs to a runtime or not.
pub fn wait<T: Send>(calls: impl Future<Output = Result<T>> + Send) -> Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Error::Thread)?;
        let result = runtime.block_on(calls);
        // A lookup of a host name may outlast its call.
        runtime.shutdown_background();
        result
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run).map_err(Error::Thread)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
