//! Verification of client credentials.
//!
//! - [`htpasswd`]: usernames and passwords, for the HTTP ingress, the registry and the dashboard.
//! - [`jwt`]: signed JSON Web Tokens, for registry token authentication and OpenID Connect.
//!
//! The crate reads neither files nor the clock. Its errors and `Debug` output never contain a password or a
//! hash.
//!
//! # Examples
//!
//! ```
//! use gantry_credentials::htpasswd::{Entry, Users};
//!
//! let entry: Entry = "alice:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=".parse()?;
//! let users = Users::from_iter([entry]);
//!
//! let runtime = tokio::runtime::Builder::new_current_thread().build()?;
//! assert!(runtime.block_on(users.verify("alice", "test")));
//! assert!(!runtime.block_on(users.verify("alice", "wrong")));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod htpasswd;
pub mod jwt;
