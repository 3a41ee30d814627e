//! A storage holds blobs by their digests, and small records by their paths: in a folder, or in a bucket of S3.
//!
//! Both have the same layout. What a method has written is durable when it returns, and is whole or absent.
//! Only one registry writes to a storage at a time. The tests of the protocol run on both.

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

/// Version of the layout, in the record [`FORMAT_RECORD`].
const FORMAT: u32 = 1;
const FORMAT_RECORD: &str = "repositories/_format";

/// What is known about a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stat {
    pub size: u64,
    /// When it was stored or touched.
    pub time: SystemTime,
}

/// A storage. Its methods block, except [`Storage::read`] and [`Storage::address`]. `None` and `false` always mean that
/// something is not there, and never that the storage has failed: the collector relies on that.
pub(crate) trait Storage: Debug + Send + Sync {
    /// The text of a record, and when it was written.
    fn record(&self, path: &str) -> Result<Option<(String, SystemTime)>>;

    /// Writes or replaces a record.
    fn put_record(&self, path: &str, text: &str) -> Result<()>;

    /// Removes a record, if it is there.
    fn remove_record(&self, path: &str) -> Result<()>;

    /// The names of the records and folders in a folder, sorted.
    fn list(&self, dir: &str) -> Result<Vec<String>>;

    /// Removes a folder if it is empty.
    fn remove_dir(&self, _dir: &str) -> Result<()> {
        Ok(())
    }

    /// Describes a blob.
    fn stat(&self, digest: &Digest) -> Result<Option<Stat>>;

    /// Whether a blob is there, for somebody who is going to rely on it.
    fn touch(&self, digest: &Digest) -> Result<bool>;

    /// All blobs.
    fn blobs(&self) -> Result<Vec<(Digest, Stat)>>;

    /// Removes a blob, if it is there.
    fn remove_blob(&self, digest: &Digest) -> Result<()>;

    /// Begins a blob.
    fn blob_writer(&self) -> Result<Box<dyn BlobWriter>>;

    /// A whole small blob, verified.
    fn document(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>>;

    /// Streams bytes of a blob.
    fn read(&self, digest: &Digest, range: Range<u64>) -> ChunkStream;

    /// An address at which a client can fetch a blob by itself.
    fn address(&self, _digest: &Digest) -> Option<String> {
        None
    }

    /// Makes sure that this registry is the one that writes, for the next moments.
    fn hold(&self) -> Result<()> {
        Ok(())
    }

    /// Leaves the storage to others.
    fn release(&self) -> Result<()> {
        Ok(())
    }

    /// Waits until lists show all that was written so far.
    fn settle(&self) -> Result<()> {
        Ok(())
    }

    /// Removes the remains of uploads that nobody can continue, and counts them.
    fn clear_uploads(&self) -> Result<u64> {
        Ok(0)
    }
}

/// A blob on its way into a storage. Dropping it gives the blob up. After an error that [may pass](Problem::may_pass), it
/// can be used on.
pub(crate) trait BlobWriter: Debug + Send {
    /// How many bytes it has.
    fn length(&self) -> u64;

    /// Tells early which digest the blob will have, which may save a copy.
    fn hint_digest(&mut self, _digest: &Digest) {}

    /// Appends bytes; after an error, maybe some of them.
    fn append(&mut self, bytes: &[u8]) -> Result<()>;

    /// Verifies the digest, and stores the blob.
    fn commit(&mut self, digest: &Digest) -> Result<()>;
}

/// Refuses the layout of a newer program, and says whether the record has to be written. Records of 0.1 have no number.
fn lacks_format(found: Option<&str>) -> Result<bool> {
    match found.map(str::trim) {
        // After a power loss, some file systems keep only the name.
        None | Some("") => Ok(true),
        Some(found) if found.parse::<u32>().is_ok_and(|found| found <= FORMAT) => Ok(false),
        Some(found) => Err(Problem::Storage(
            format!("format {found} is newer than this program, which reads up to {FORMAT}").into(),
        )),
    }
}

/// A name that nothing else has.
pub(crate) fn random_name() -> Result<String> {
    let mut random = [0u8; 16];
    getrandom::fill(&mut random).map_err(|error| Problem::Storage(Box::new(error)))?;
    Ok(format!("{:032x}", u128::from_ne_bytes(random)))
}
