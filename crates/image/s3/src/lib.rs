//! A client of S3 and of compatible servers, for objects of any size in little memory.
//!
//! Map: an [`Address`] is what a user writes. `settings` completes it from the variables and files of the AWS
//! tools. `transport` signs a request, sends it, and repeats it. A [`Bucket`] has the operations on objects.
//! `reader` streams an object, and goes on where a connection broke. A [`Writer`] stores a stream, whole or not at
//! all, with its parts on the disk. `multipart` has the requests for that, and `xml` reads answers.
//!
//! Deliberately absent: any knowledge of what the objects mean.

mod address;
mod bucket;
mod error;
mod multipart;
mod reader;
mod settings;
mod transport;
mod writer;
mod xml;

pub use address::{Address, AddressError};
pub use bucket::{Bucket, Condition, Document, Listing, Object};
pub use error::{Cause, Error, Result};
pub use multipart::Multipart;
pub use settings::SettingsError;
pub use transport::SIGNATURE_TTL;
pub use writer::Writer;
