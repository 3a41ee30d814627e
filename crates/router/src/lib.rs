//! The front door: leads requests by host name to the containers of services. Each node has a router, a process of its
//! own that outlives the daemon.
//!
//! | module | what it holds |
//! |---|---|
//! | [`front`] | the daemon's side: starts the process, gives it its sockets, and tells it what changes |
//! | [`protocol`] | the requests between both |
//! | [`labels`], [`rule`], [`step`] | what services want, read from their labels |
//! | [`table`], [`backend`] | the routes that result, and the tasks behind them |
//! | [`worker`], [`connection`], [`proxy`] | threads, connections of clients, requests |
//! | [`pool`], [`dial`] | connections to containers |

mod answer;
mod auth;
mod backend;
mod body;
mod connection;
mod cors;
mod desk;
mod dial;
mod doorkeeper;
pub mod front;
pub mod guests;
mod headers;
pub mod labels;
mod log;
mod path;
mod pool;
pub mod protocol;
mod proxy;
mod rate;
pub mod rule;
mod server;
mod sni;
pub mod step;
mod table;
mod tcp;
mod tls;
mod worker;

#[cfg(test)]
mod tests;

pub use front::{Front, FrontConfig};
pub use server::main;
pub use tls::check as check_certificate;
