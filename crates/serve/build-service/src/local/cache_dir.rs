//! A build cache in a host directory, stored as an OCI layout.

use gantry_engine::BoxFuture;
use gantry_images::BlobDir;
use gantry_linux::root::{Links, Owner, Root};
use gantry_model::digest::Digest;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::AsyncRead;

const BLOBS: &str = "blobs/sha256";
/// Counter for unique temporary file names.
static NEXT_TEMP_ID: AtomicU64 = AtomicU64::new(0);

/// A directory opened by the client. All file access is confined to this directory, and symlinks cannot
/// escape it.
pub struct HostDir(pub Root);

impl HostDir {
    /// Writes a blob atomically. New files belong to the owner of the cache directory.
    fn put(&self, blob: &Digest, size: u64, content: &mut File) -> io::Result<()> {
        let path = format!("{BLOBS}/{}", blob.hex());
        if self.0.stat(&path, Links::Keep).is_ok_and(|found| u64::try_from(found.st_size) == Ok(size)) {
            return Ok(());
        }
        let above = self.0.stat("", Links::Keep)?;
        let owner = Owner { uid: Some(above.st_uid), gid: Some(above.st_gid) };
        self.0.mkdir_all(BLOBS, 0o755)?;
        // Use a unique temporary name, because another build may be writing the same blob.
        let part = format!("{path}.{}", NEXT_TEMP_ID.fetch_add(1, Ordering::Relaxed));
        let _ = self.0.unlink(&part);
        let mut file = self.0.create_new(&part, 0o644)?;
        io::copy(content, &mut file)?;
        for path in ["blobs", BLOBS, &part] {
            self.0.chown(path, Links::Keep, owner)?;
        }
        Ok(self.0.rename(&part, &path)?)
    }
}

impl BlobDir for HostDir {
    fn read<'a>(&'a self, blob: &'a Digest) -> BoxFuture<'a, io::Result<Box<dyn AsyncRead + Send + Unpin>>> {
        Box::pin(async move {
            let path = format!("{BLOBS}/{}", blob.hex());
            let file = self.0.open_file(path)?;
            Ok(Box::new(tokio::fs::File::from_std(file)) as _)
        })
    }

    fn write<'a>(&'a self, blob: &'a Digest, size: u64, mut content: File) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { gantry_task::block_in_place(|| self.put(blob, size, &mut content)) })
    }
}
