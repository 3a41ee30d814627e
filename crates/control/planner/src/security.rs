//! Certificates, their revocation, and the encryption of networks.

pub mod acme;
pub(crate) mod encryption;
pub mod revocation;
