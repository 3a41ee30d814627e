//! HTTP ingress: a reverse proxy that routes requests to service containers by hostname.
//!
//! Each node runs the proxy as a separate process ([`main`]) that keeps serving while the daemon is down. The
//! daemon controls it through [`HttpIngress`]. Routes come from service labels, in Gantry's or Traefik's
//! syntax.
//!
//! | Module | Contents |
//! |---|---|
//! | [`http_ingress`] | The daemon's side: starts the process and sends it sockets and updates |
//! | [`protocol`] | The control protocol between the daemon and the proxy |
//! | [`labels`], [`rule`], [`middleware`] | Routes, rules and middleware parsed from labels |
//! | `table`, `backend` | The routing table and load balancing |
//! | `worker_threads`, `worker`, `connection`, `proxy` | Threads, client connections and requests |
//! | `entry_points`, `forwarded`, [`proxy_protocol`] | Cluster-wide defaults and trusted proxies |
//! | `pool`, `dial`, `backend_tls`, `drain` | Connections to containers |
//!
//! Routes with invalid labels fail closed. A request is only retried if it never reached a container, or if
//! it has a safe method and no body.
//!
//! # Examples
//!
//! ```
//! use gantry_router::rule::Rule;
//!
//! let rule = Rule::parse("Host(`Shop.example.org`) && !PathPrefix(`/admin`)")?;
//! assert_eq!(rule.hosts(), Some(vec!["shop.example.org"]));
//! # Ok::<(), gantry_router::rule::RuleError>(())
//! ```

mod auth;
mod backend;
mod backend_stream;
mod backend_tls;
mod client;
mod compress;
mod connection;
pub mod connection_limit;
mod cors;
mod dial;
mod drain;
mod entry_points;
mod expect;
mod forward_auth;
mod forwarded;
mod header_alias;
mod headers;
mod http2;
pub mod http_ingress;
pub mod labels;
mod limits;
mod local_response;
mod log;
pub mod middleware;
mod path;
mod pool;
pub mod protocol;
mod proxy;
pub mod proxy_protocol;
mod rate;
mod request_body;
pub mod request_target;
mod response_body;
pub mod rule;
mod server;
mod table;
mod tcp;
mod tls;
mod wait;
mod worker;
mod worker_load;
mod worker_threads;

#[cfg(test)]
mod tests;

pub use http_ingress::{HttpIngress, HttpIngressConfig};
pub use rate::client_key;
pub use server::main;
pub use tls::{CertificateError, Certificates, check as check_certificate};
