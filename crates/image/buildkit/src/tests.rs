//! Protocol tests that connect a minimal client to the mock backend in memory.

#[path = "../examples/mock/backend.rs"]
mod backend;
mod build;
mod client;
mod fake_session;
mod receive;
mod send;
#[path = "../examples/mock/step.rs"]
mod step;
