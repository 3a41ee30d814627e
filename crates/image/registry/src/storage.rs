//! Storage backends: a local directory or an S3 bucket. A backend stores blobs, keyed by digest, and small
//! records, keyed by path.
//!
//! Both backends use the same layout, and the protocol tests run against both. Writes are atomic and are
//! durable on return. Only one registry may write to a storage at a time.

use std::fmt::Debug;
use std::ops::Range;
use std::time::SystemTime;

pub(crate) use gantry_http_client::ChunkStream;
use gantry_model::digest::Digest;

use crate::problem::Problem;

mod blob_writer;
mod bucket;
mod dir;
mod lease;

pub(crate) use bucket::BucketStorage;
pub(crate) use dir::DirStorage;

type Result<T> = std::result::Result<T, Problem>;

/// Layout version, stored in [`FORMAT_RECORD`].
const FORMAT: u32 = 1;
const FORMAT_RECORD: &str = "repositories/_format";

/// Blob metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stat {
    pub size: u64,
    /// When the blob was stored or last touched.
    pub time: SystemTime,
}

/// A storage backend. All methods block except [`Storage::read`] and [`Storage::address`].
///
/// `None` and `false` must mean that an object does not exist, never that the backend failed. Garbage
/// collection relies on this.
pub(crate) trait Storage: Debug + Send + Sync {
    /// Returns a record's content and modification time.
    fn record(&self, path: &str) -> Result<Option<(String, SystemTime)>>;

    /// Writes or replaces a record.
    fn put_record(&self, path: &str, text: &str) -> Result<()>;

    /// Removes a record if it exists.
    fn remove_record(&self, path: &str) -> Result<()>;

    /// Lists the records and subdirectories of `dir` in sorted order.
    fn list(&self, dir: &str) -> Result<Vec<String>>;

    /// Removes a directory if it is empty.
    fn remove_dir(&self, _dir: &str) -> Result<()> {
        Ok(())
    }

    /// Returns a blob's size and modification time.
    fn stat(&self, digest: &Digest) -> Result<Option<Stat>>;

    /// Updates the blob's modification time, if supported. Returns `false` if the blob is missing or pending
    /// deletion.
    fn touch(&self, digest: &Digest) -> Result<bool>;

    /// Lists all blobs.
    fn blobs(&self) -> Result<Vec<(Digest, Stat)>>;

    /// Removes a blob if it exists.
    fn remove_blob(&self, digest: &Digest) -> Result<()>;

    /// Starts writing a new blob.
    fn blob_writer(&self) -> Result<Box<dyn BlobWriter>>;

    /// Reads a blob of at most `limit` bytes into memory and verifies its digest.
    fn document(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>>;

    /// Streams a byte range of a blob.
    fn read(&self, digest: &Digest, range: Range<u64>) -> ChunkStream;

    /// Returns a URL from which clients can download the blob directly.
    fn address(&self, _digest: &Digest) -> Option<String> {
        None
    }

    /// Acquires or renews the write lease.
    fn hold(&self) -> Result<()> {
        Ok(())
    }

    /// Releases the write lease.
    fn release(&self) -> Result<()> {
        Ok(())
    }

    /// Waits until listings reflect all earlier writes.
    fn settle(&self) -> Result<()> {
        Ok(())
    }

    /// Removes abandoned uploads and returns their number.
    fn clear_uploads(&self) -> Result<u64> {
        Ok(0)
    }
}

/// A writer for a new blob. Dropping the writer discards any uncommitted data. The writer can still be used
/// after a [transient](Problem::may_pass) error.
pub(crate) trait BlobWriter: Debug + Send {
    /// Returns the number of bytes written.
    fn length(&self) -> u64;

    /// Supplies the expected digest in advance, so that the backend can write to the final location instead
    /// of copying the blob there later.
    fn hint_digest(&mut self, _digest: &Digest) {}

    /// Appends `bytes` to the blob. After an error, some of the bytes may already have been written.
    fn append(&mut self, bytes: &[u8]) -> Result<()>;

    /// Verifies that the written data matches `digest` and stores it as a blob.
    fn commit(&mut self, digest: &Digest) -> Result<()>;
}

/// Checks the storage's format record. Returns `true` if the record is missing, as it is in new storage.
/// Fails if the recorded format is too new for this build.
fn lacks_format(found: Option<&str>) -> Result<bool> {
    match found.map(str::trim) {
        // Some file systems leave an empty file after a power loss.
        None | Some("") => Ok(true),
        Some(found) if found.parse::<u32>().is_ok_and(|found| found <= FORMAT) => Ok(false),
        Some(found) => Err(Problem::Storage(
            format!("storage format {found} is newer than this release supports (up to {FORMAT})").into(),
        )),
    }
}

/// Generates a random 128-bit name in hex.
pub(crate) fn random_name() -> Result<String> {
    let mut random = [0u8; 16];
    getrandom::fill(&mut random).map_err(|error| Problem::Storage(Box::new(error)))?;
    Ok(format!("{:032x}", u128::from_ne_bytes(random)))
}
