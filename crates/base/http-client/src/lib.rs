//! Gantry's HTTP client.
//!
//! Requests to registries, S3, webhooks, OpenID providers, ACME servers and OpenTelemetry collectors all use it, so
//! they share one implementation of proxies, TLS and timeouts.
//!
//! | to | use |
//! |---|---|
//! | send one request to a URL | [`send`], [`post_json`] |
//! | download a file, following redirects | [`fetch`], [`fetch_newer`] |
//! | send many requests over pooled connections | [`Transport`] |
//! | send a request over a stream that is already connected | [`send_over`] |
//! | configure TLS for another protocol | [`tls::Trust`] |
//!
//! The client does not retry, and its errors never contain the user information or the query of a URL.

mod config;
mod connect;
mod error;
mod fetch;
mod insecure;
mod proxy;
mod public;
pub mod tls;
mod transport;

pub use config::{Config, Endpoint, Security, Timeouts};
pub use connect::ConnectError;
pub use error::{Error, Result};
pub use fetch::{
    Download, MAX_REDIRECTS, Version, fetch, fetch_from, fetch_newer, post_json, range_starts_at,
    resolve_url, send, split_login,
};
pub use insecure::{InsecureHosts, is_loopback};
pub use proxy::{Proxies, ProxyError};
pub use transport::{Body, ChunkStream, Response, Source, Transport, Upload, send_over};
