//! The deployment library: loads a project, builds its images, and submits it to the managers.
//!
//! The CLI calls it directly. The dashboard and the Git controller call it through [`worker`], in a jail.
//! Operations take typed options, and report progress as [`gantry_client::event::Event`]s. The managers
//! create and delete the objects of an application, and finish an operation without its client.
//!
//! | Step | Modules |
//! |---|---|
//! | Load | [`load`], [`compose_file`], [`remote`]; [`source`] and [`from_source`]; [`catalog`] |
//! | Build | [`images`] |
//! | Submit | [`up`], [`lifecycle`], [`releases`] and [`removal`], through [`deployment`] |
//!
//! # Errors
//!
//! Functions fail as [`gantry_client`] describes. An invalid project is `Compose` or `Impossible`, and a
//! deployment that the managers accepted but could not finish is `Stream`. Messages name the file and line.
#![expect(clippy::missing_errors_doc, reason = "the errors that all functions share are described above")]

pub mod addon;
pub mod catalog;
mod checkout;
pub mod compose_file;
pub mod containers;
mod create;
pub mod deployment;
pub mod from_source;
mod grace_period;
pub mod images;
pub mod labels;
pub mod lifecycle;
pub mod load;
pub mod local_host;
mod models;
mod mounted_files;
pub mod ports;
pub mod preview;
pub mod project;
pub mod provider;
pub mod recipe;
pub mod releases;
pub mod remote;
pub mod removal;
pub mod report;
pub mod resources;
mod routes;
pub mod source;
pub mod template;
mod test_stage;
pub mod transfers;
mod untrusted;
pub mod up;
pub mod worker;

use gantry_client::{client, context, error, event, units};
