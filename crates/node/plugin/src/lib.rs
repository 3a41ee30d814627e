//! A client for Docker's plugin protocol: JSON over HTTP, on a socket served by the plugin.
//!
//! [`Plugins`] looks up a [`Plugin`] by [`Kind`] and name, and [`Plugin::call`] invokes a method on it. The
//! individual methods are defined by the callers: volumes, networks, logging and the API server.
//!
//! | Module | Contents |
//! |---|---|
//! | `plugins` | The node's registry of managed and discovered plugins |
//! | `pending_cleanup` | Cleanup calls that survive daemon and plugin restarts |
//! | `cleanup_log` | Persistence for cleanup calls |
//! | `discovery` | Discovery of sockets and spec files in plugin directories |
//! | `client`, `address` | Calls and connections |
//! | [`cni`] | The runtime for CNI plugins, which are executables |
//! | [`csi`] | The gRPC client for CSI drivers |
//! | [`config`] | Configuration and settings of managed plugins |
//!
//! Plugins are untrusted. Every call has its own connection, a timeout and, except for a [`Stream`], a
//! response size limit. No lock is held during a call, and every call error names the plugin.
//!
//! # Examples
//!
//! ```
//! use gantry_plugin::Kind;
//! use gantry_plugin::config::Config;
//!
//! let json = br#"{"Interface": {"Socket": "nfs.sock", "Types": ["docker.volumedriver/1.0"]}}"#;
//! let config = Config::parse(json)?;
//! assert_eq!(config.kinds(), [Kind::Volume]);
//! assert!(config.privileges().is_empty());
//! # Ok::<(), gantry_plugin::config::Invalid>(())
//! ```

mod address;
mod cleanup_log;
mod client;
pub mod cni;
pub mod config;
pub mod csi;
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

/// Runs plugin calls to completion from blocking code. Can be called from any thread, inside or outside a
/// Tokio runtime.
///
/// # Errors
///
/// Returns the error from `calls`, or [`Error::Thread`] if the thread or runtime cannot be started.
pub fn wait<T: Send>(calls: impl Future<Output = Result<T>> + Send) -> Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Error::Thread)?;
        let result = runtime.block_on(calls);
        // Do not wait for DNS lookups that outlive their call.
        runtime.shutdown_background();
        result
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run).map_err(Error::Thread)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
