//! Integration tests of the command line, against a mock daemon.

mod build;
mod commands;
mod compose;
mod tls;
