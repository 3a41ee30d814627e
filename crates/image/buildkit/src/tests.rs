//! Whole exchanges over connections in memory: a small client that calls as stock clients do, and the mock that they are tried with.

#[path = "../examples/mock/backend.rs"]
mod backend;
mod build;
mod client;
mod fake_session;
mod receive;
mod send;
#[path = "../examples/mock/step.rs"]
mod step;
