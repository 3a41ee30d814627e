//! The `gantry` command-line client.
//!
//! [`main`] parses the arguments ([`app`]), builds a `Context` (the API client and the location of Docker's
//! `config.json`) and runs one command. Each command is a module under `command` that contains its arguments,
//! its `run` function and its tests.
//!
//! The client does not depend on daemon internals: all communication uses the daemon's HTTP API, through
//! `gantry_client`. Commands for applications are front ends of `gantry_deploy`.
//!
//! # Modules
//!
//! - `console`: display of the events of builds and deployments.
//! - `endpoint`: daemon selection, including Docker contexts.
//! - `sessions`: cluster login tokens.
//! - `session`, `terminal`: attaching the terminal to a container.
//! - `table`, `template`, `progress`: output formatting and progress display.
//! - `syntax`: parsers for flag values.
//! - `output_file`, `backup_location`: streaming and storing archives and backups.
//! - `plugin`: Docker CLI plugins.
//! - `unpack`: extraction of untrusted archives.
//! - `doctor`: diagnostics of the cluster and, with the feature `server`, of the host.
//! - `playground`, only with that feature: a multi-node cluster on one machine, which tests and the demo use
//!   too.

pub mod app;
mod backup_location;
mod command;
mod console;
mod doctor;
mod endpoint;
mod help;
mod output_file;
#[cfg(feature = "server")]
pub mod playground;
mod plugin;
mod progress;
mod session;
mod sessions;
mod syntax;
mod table;
mod terminal;
mod unpack;

pub use gantry_model::template;

use gantry_client::{auth, client, context, error, host, name, pipe, units};
use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the command line `args`, which starts with the executable name, and returns the exit status.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    ExitCode::from(app::main(args.into_iter().collect()))
}
