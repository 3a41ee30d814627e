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
mod auth;
mod backup_location;
mod client;
mod command;
mod context;
mod doctor;
mod endpoint;
mod error;
mod help;
mod host;
mod json;
mod name;
mod output_file;
mod pipe;
pub mod playground;
mod plugin;
mod progress;
mod session;
mod sessions;
mod syntax;
mod table;
mod terminal;
mod units;
pub mod worker;

pub use gantry_model::template;

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the command line `args`, which starts with the executable name, and returns the exit status.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    ExitCode::from(app::main(args.into_iter().collect()))
}
