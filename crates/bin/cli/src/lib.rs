//! The commands of `gantry`.
//!
//! [`main`] parses the arguments ([`app`]), makes a [`context::Context`] (the daemon's address, docker's
//! config.json), and runs one command. Each command is one file below `command`, with its arguments, its
//! `run` and its test. Shared parts are named after what they are: [`client`] talks HTTP, [`session`] joins
//! the terminal to a container, [`table`] and [`template`] print, [`syntax`] reads the small languages of
//! flags, [`progress`] shows pulls, [`auth`] keeps credentials, [`mod@pipe`] sends what blocking code packs,
//! [`output_file`] writes archives, [`backup_location`] keeps backups. Only gantry has [`doctor`], which checks the
//! host, and [`playground`], a cluster on one machine. The playground is also a library, which tests and the
//! demo use.
//!
//! [`endpoint`] chooses the daemon, also among Docker's contexts. [`name`] knows whether the program is called `docker`, and
//! [`plugin`] runs Docker's command-line plug-ins.
//!
//! Deliberately absent: any knowledge of the daemon's inner workings. Everything goes over the Docker Engine
//! API.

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

/// Runs the command line `args` (the program's name first) and returns its exit status.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    ExitCode::from(app::main(args.into_iter().collect()))
}
