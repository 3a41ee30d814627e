//! Verification of the credentials that clients present.
//!
//! | module | credential | used by |
//! |---|---|---|
//! | [`htpasswd`] | a user name and password | the HTTP ingress, the registry, the dashboard |
//! | [`jwt`] | a signed JSON Web Token | the registry's token authentication, OpenID Connect |
//!
//! The crate reads no files and has no clock. Its errors and `Debug` output never contain a password or a hash.

pub mod htpasswd;
pub mod jwt;
