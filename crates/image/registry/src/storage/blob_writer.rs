//! Writes blobs to a bucket. A blob appears under its key only after its digest is verified.
//!
//! A multipart upload must choose its key before the digest can be verified. If the client announced the
//! digest, the parts target the final key and the upload is completed only if the digest matches. If no
//! digest was announced, the parts are staged under `uploads/` and copied on the server. A blob that fits in
//! one part is written directly.

use gantry_images::content::ContentError;
use gantry_images::hasher::Hasher;
use gantry_model::digest::Digest;
use gantry_s3::Writer;

use super::{BlobWriter, BucketStorage, Result, Storage};
use crate::gc_lock::GcGuard;
use crate::problem::Problem;

/// An in-progress blob upload to a bucket.
#[derive(Debug)]
pub(super) struct BucketBlobWriter {
    storage: BucketStorage,
    writer: Writer,
    hasher: Hasher,
    /// Whether the S3 object has already been created, so that a retried commit does not create it again.
    is_finished: bool,
    /// Protects the writer's key from garbage collection.
    _pass: GcGuard<String>,
}

impl BucketBlobWriter {
    pub fn new(storage: BucketStorage, key: String) -> BucketBlobWriter {
        let shared = &storage.0;
        let pass = shared.uploading.keep([key.clone()]);
        let writer = Writer::new(&shared.bucket, key, shared.spool.clone(), shared.runtime.clone());
        BucketBlobWriter { storage, writer, hasher: Hasher::default(), is_finished: false, _pass: pass }
    }

    fn store(&mut self, key: &str) -> Result<()> {
        if !self.is_finished {
            self.storage.wait(self.writer.finish())?;
            self.is_finished = true;
        }
        if self.writer.key() != key {
            self.storage.wait(self.storage.0.bucket.copy(self.writer.key(), key, self.length()))?;
        }
        Ok(())
    }
}

impl BlobWriter for BucketBlobWriter {
    fn length(&self) -> u64 {
        self.writer.length()
    }

    fn hint_digest(&mut self, digest: &Digest) {
        if self.writer.is_unsent() && !self.is_finished {
            let key = self.storage.blob_key(digest);
            self._pass = self.storage.0.uploading.keep([key.clone()]);
            self.writer.rename(key);
        }
    }

    fn append(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            if self.is_finished {
                return Err(Problem::UploadInvalid("the upload is already complete".to_owned()));
            }
            let (taken, rest) = bytes.split_at(self.storage.wait(self.writer.write(bytes))?);
            self.hasher.update(taken);
            bytes = rest;
        }
        Ok(())
    }

    fn commit(&mut self, digest: &Digest) -> Result<()> {
        let actual = self.hasher.clone().finish();
        if actual != *digest {
            return Err(ContentError::WrongDigest { expected: *digest, actual }.into());
        }
        self.hint_digest(digest);
        let key = self.storage.blob_key(digest);
        let is_staged = self.writer.key().starts_with(&self.storage.key("uploads/"));
        if !is_staged && self.writer.key() != key {
            return Err(Problem::UploadInvalid(
                "the digest in this request does not match: an earlier request for this upload specified a different digest".to_owned(),
            ));
        }
        // The copy may also be a multipart upload, which garbage collection must not abort.
        let _pass = self.storage.0.uploading.keep([key.clone()]);
        self.storage.may_write(&key)?;
        // Never overwrite an intact object, because the write could fail.
        if self.storage.stat(digest)?.is_none_or(|stat| stat.size != self.length()) {
            self.store(&key)?;
        }
        self.storage.record_written(key);
        if is_staged
            && self.is_finished
            && let Err(error) = self.storage.wait(self.storage.0.bucket.delete(self.writer.key()))
        {
            tracing::warn!(
                error = gantry_model::error::chain(&error),
                "failed to delete the temporary copy of a finished upload; garbage collection will remove \
                 the copy later"
            );
        }
        Ok(())
    }
}
