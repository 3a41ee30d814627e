//! A client for S3 and compatible servers that streams objects of any size in bounded memory.
//!
//! - [`Address`] is a parsed `s3://` URL. The `settings` module fills in the rest from the standard AWS
//!   environment variables and files.
//! - [`Bucket`] provides the object operations. Downloads (`reader`) resume after a broken connection.
//! - [`Writer`] uploads a stream of unknown length, buffering its parts on disk. The object appears
//!   atomically.
//! - `transport` signs, sends and retries requests, `multipart` implements multipart uploads, and `xml`
//!   parses responses.
//!
//! Object content is opaque to this crate, and an [`Address`] never contains credentials.
//!
//! # Examples
//!
//! ```
//! use gantry_s3::Address;
//!
//! let address = Address::parse("s3://backups/cluster/daily?region=eu-west-1")?;
//! assert_eq!(address.key(), "cluster/daily");
//! assert_eq!(address.to_string(), "s3://backups/cluster/daily");
//! # Ok::<(), gantry_s3::AddressError>(())
//! ```

mod address;
mod bucket;
mod error;
mod gateway;
mod multipart;
mod reader;
mod settings;
mod transport;
mod writer;
mod xml;

pub use address::{Address, AddressError};
pub use bucket::{Bucket, Condition, Document, Listing, Object};
pub use error::{Cause, Error, Result};
pub use gateway::Gateway;
pub use multipart::Multipart;
pub use settings::SettingsError;
pub use transport::SIGNATURE_TTL;
pub use writer::Writer;
