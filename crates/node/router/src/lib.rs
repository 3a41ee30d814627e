//! The front door: leads requests by host name to the containers of services. Each node has a router, a process of its
//! own that outlives the daemon.
//!
//! | module | what it holds |
//! |---|---|
//! | [`http_ingress`] | the daemon's side: starts the process, gives it its sockets, and tells it what changes |
//! | [`protocol`] | the requests between both |
//! | [`labels`], [`rule`], [`middleware`] | what services want, read from their labels |
//! | [`table`], [`backend`] | the routes that result, and the tasks behind them |
//! | [`worker_threads`], [`worker`], [`connection`], [`proxy`] | threads, connections of clients, requests |
//! | [`pool`], [`dial`] | connections to containers |

mod auth;
mod backend;
mod client;
mod connection;
pub mod connection_limit;
mod cors;
mod dial;
mod forward_auth;
mod headers;
pub mod http_ingress;
pub mod labels;
mod local_response;
mod log;
pub mod middleware;
mod path;
mod pool;
pub mod protocol;
mod proxy;
mod rate;
mod request_body;
mod response_body;
pub mod rule;
mod server;
mod table;
mod tcp;
mod tls;
mod worker;
mod worker_load;
mod worker_threads;

#[cfg(test)]
mod tests;

pub use http_ingress::{HttpIngress, HttpIngressConfig};
pub use server::main;
pub use tls::{CertificateError, check as check_certificate};
