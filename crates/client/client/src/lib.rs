//! The client for a daemon's API, which the CLI and the deployment library share.
//!
//! An operation takes a [`context::Context`]. That has the connection ([`client`], [`host`]), the user's
//! registry credentials ([`auth`]), and the [`event::Frontend`] that shows progress. This crate prints
//! nothing itself.
//!
//! # Errors
//!
//! All functions return [`error::Error`]. A request fails with `Connect` or `Http` if the daemon cannot be
//! reached, with `Daemon` if it refuses, and with `Answer` if the response cannot be decoded. Bad input is
//! `Invalid`, and a local file that cannot be used is `Io`. Functions describe only their other errors.
#![expect(clippy::missing_errors_doc, reason = "the errors that all functions share are described above")]

pub mod auth;
pub mod build;
pub mod build_progress;
pub mod client;
pub mod context;
pub mod csv;
pub mod error;
pub mod event;
pub mod host;

pub mod name;
pub mod pipe;
pub mod platform;
pub mod units;
