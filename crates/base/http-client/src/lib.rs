//! Gantry's HTTP client.
//!
//! Requests to registries, S3, webhooks, OpenID providers, ACME servers and OpenTelemetry collectors all use
//! it, so they share one implementation of proxies, TLS and timeouts, set up through [`Config`].
//!
//! | Task | API |
//! |---|---|
//! | Send one request to a URL | [`send`], [`post_json`] |
//! | Download a file, following redirects | [`fetch()`], [`fetch_newer`] |
//! | Send many requests over pooled connections | [`Transport`] |
//! | Send a request over an existing stream | [`send_over`], [`call_over`] |
//! | Connect, and configure TLS, for another protocol | [`connect()`], [`tls::Trust`] |
//!
//! The client does not retry, and its errors never contain a URL's user information or query.
//!
//! # Examples
//!
//! ```
//! use gantry_http_client::{Config, InsecureHosts, Security};
//!
//! let config = Config { insecure: InsecureHosts::new(["10.0.0.0/8"]), ..Config::default() };
//! assert_eq!(config.security("10.1.2.3:5000"), Security::Unverified);
//! assert_eq!(config.security("registry.example.com"), Security::Verified);
//! ```

mod call;
mod config;
mod connect;
mod error;
mod fetch;
mod insecure;
mod proxy;
mod public;
pub mod tls;
mod transport;

pub use call::{CallError, call_over};
pub use config::{Config, Endpoint, Security, Timeouts};
pub use connect::{ConnectError, connect};
pub use error::{Error, Result};
pub use fetch::{
    Download, MAX_REDIRECTS, Version, fetch, fetch_from, fetch_newer, post_json, range_starts_at,
    resolve_url, send, split_login,
};
pub use insecure::{InsecureHosts, is_loopback};
pub use proxy::{Proxies, ProxyError};
pub use public::is_public;
pub use transport::{Body, ChunkStream, Response, Source, Transport, Upload, send_over};
