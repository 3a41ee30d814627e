//! The `gantry` command-line client.
//!
//! [`main`] parses the arguments ([`app`]), builds a `Context` (the API client and the location of Docker's
//! `config.json`) and runs one command. Each command is a module under `command` that contains its arguments,
//! its `run` function and its tests.
//!
//! The client does not depend on daemon internals: all communication uses the daemon's HTTP API.
//!
//! # Modules
//!
//! - `client`: HTTP client for the daemon API.
//! - `endpoint`, `host`: daemon selection, including Docker contexts.
//! - `auth`, `sessions`: registry credentials and cluster login tokens.
//! - `session`, `terminal`: attaching the terminal to a container.
//! - `table`, `template`, `progress`: output formatting and progress display.
//! - `syntax`: parsers for flag values.
//! - `pipe`, `output_file`, `backup_location`: streaming and storing archives and backups.
//! - `name`, `plugin`: running under the name `docker`, and Docker CLI plugins.
//! - `doctor`: host diagnostics.
//! - [`playground`]: a multi-node cluster on one machine, also used as a library by tests and the demo.

pub mod app;
pub mod auth;
pub mod backup_location;
pub mod client;
pub mod command;
pub mod context;
pub mod doctor;
pub mod endpoint;
pub mod error;
pub mod host;
pub mod json;
pub mod name;
pub mod output_file;
pub mod pipe;
pub mod playground;
pub mod plugin;
pub mod progress;
pub mod session;
pub mod sessions;
pub mod syntax;
pub mod table;
pub mod terminal;
pub mod units;

pub use gantry_model::template;

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the command line `args`, which starts with the executable name, and returns the exit status.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    ExitCode::from(app::main(args.into_iter().collect()))
}
