//! CLI integration tests against a mock daemon.

mod build;
mod commands;
mod compose;
mod tls;
