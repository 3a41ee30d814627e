//! Uploads a stream of unknown length as one object. The object becomes visible only when it is complete.
//!
//! The writer fills one part while uploading the previous part. Each part is buffered in an anonymous
//! temporary file. A part therefore uses no memory, can be sent again after a failure, and leaves no file
//! behind after a crash. If the whole stream fits in one part, the writer sends a single request.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use md5::{Digest as _, Md5};
use rusty_s3::Method;
use tokio_util::task::AbortOnDropHandle;

use crate::bucket::Bucket;
use crate::error::{Cause, Error, Result};
use crate::multipart::Multipart;
use crate::transport::{Payload, Request};

/// A streaming object upload. Any call can be retried after a transient error.
#[derive(Debug)]
pub struct Writer {
    bucket: Bucket,
    key: String,
    dir: PathBuf,
    length: u64,
    upload: Option<Multipart>,
    /// ETags of the uploaded parts.
    receipts: Vec<String>,
    /// The part being uploaded.
    in_flight: Option<InFlightPart>,
    /// The part being filled.
    filling: Option<Part>,
    runtime: tokio::runtime::Handle,
}

#[derive(Debug)]
struct Part {
    file: Arc<File>,
    length: u64,
    md5: Md5,
}

impl Part {
    fn payload(&self) -> Payload {
        Payload::File {
            file: Arc::clone(&self.file),
            length: self.length,
            md5: self.md5.clone().finalize().into(),
        }
    }
}

#[derive(Debug)]
struct InFlightPart {
    part: Part,
    /// The task that uploads this part, or `None` if the last attempt failed.
    sending: Option<AbortOnDropHandle<Result<String>>>,
}

/// Returns the size of the next part, given the size of the first part (`first`) and the number of preceding
/// parts (`before`).
///
/// S3 allows 10,000 parts. The first 5,000 have equal size, as some servers require. Later parts grow, for a
/// total capacity of 67,000 times `first`.
fn part_size(first: u64, before: usize) -> u64 {
    first << (before / 1000).saturating_sub(4).min(5)
}

impl Writer {
    /// Creates a writer for `key` that buffers up to two parts in `dir`.
    pub fn new(bucket: &Bucket, key: String, dir: PathBuf, runtime: tokio::runtime::Handle) -> Writer {
        let (upload, receipts, in_flight, filling) = Default::default();
        Writer { bucket: bucket.clone(), key, dir, length: 0, upload, receipts, in_flight, filling, runtime }
    }

    /// Returns the number of bytes written.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns `true` until the first part is sent. Until then, [`Writer::rename`] can change the key.
    pub fn is_unsent(&self) -> bool {
        self.upload.is_none()
    }

    /// Returns the destination key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Changes the destination key. Has no effect once parts have been sent.
    pub fn rename(&mut self, key: String) {
        if self.is_unsent() {
            self.key = key;
        }
    }

    /// Writes at least one byte from the start of `bytes` and returns the number of bytes written. File I/O
    /// runs on the calling thread.
    ///
    /// # Errors
    ///
    /// Fails if the temporary file cannot be written or an earlier part cannot be uploaded. No bytes are
    /// consumed on error.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        if self.remaining_capacity() == 0 {
            self.pass_on().await?;
        }
        let count = usize::try_from(self.remaining_capacity()).unwrap_or(usize::MAX).min(bytes.len());
        self.spool(&bytes[..count]).map_err(|error| self.failed(Cause::Spool(error)))?;
        Ok(count)
    }

    fn remaining_capacity(&self) -> u64 {
        let before = self.receipts.len() + usize::from(self.in_flight.is_some());
        let filled = self.filling.as_ref().map_or(0, |part| part.length);
        part_size(self.bucket.transport.address.part_size, before) - filled
    }

    fn spool(&mut self, bytes: &[u8]) -> io::Result<()> {
        let part = match &mut self.filling {
            Some(part) => part,
            none => {
                let file = Arc::new(tempfile::tempfile_in(&self.dir)?);
                none.insert(Part { file, length: 0, md5: Md5::new() })
            }
        };
        part.file.write_all_at(bytes, part.length)?;
        part.md5.update(bytes);
        part.length += bytes.len() as u64;
        self.length += bytes.len() as u64;
        Ok(())
    }

    fn failed(&self, cause: Cause) -> Error {
        self.bucket.transport.error("write", &self.key, cause)
    }

    /// Waits for the previous part, then starts uploading the current one.
    async fn pass_on(&mut self) -> Result<()> {
        let upload = match &self.upload {
            Some(upload) => upload.clone(),
            None => self.upload.insert(self.bucket.begin(&self.key).await?).clone(),
        };
        self.await_part(&upload).await?;
        let filled = self.filling.take();
        self.in_flight = filled.map(|part| InFlightPart { sending: Some(self.send(&upload, &part)), part });
        Ok(())
    }

    fn send(&self, upload: &Multipart, part: &Part) -> AbortOnDropHandle<Result<String>> {
        let (bucket, upload, payload) = (self.bucket.clone(), upload.clone(), part.payload());
        let number = self.receipts.len() + 1;
        AbortOnDropHandle::new(
            self.runtime.spawn(async move { bucket.put_part(&upload, number, payload).await }),
        )
    }

    /// Waits for the in-flight part, resending it if its last upload failed.
    async fn await_part(&mut self, upload: &Multipart) -> Result<()> {
        let sending = self.in_flight.as_mut().and_then(|leaving| leaving.sending.take());
        let Some(leaving) = &self.in_flight else { return Ok(()) };
        let sent = sending.unwrap_or_else(|| self.send(upload, &leaving.part)).await;
        self.receipts.push(sent.map_err(|error| self.failed(Cause::Connection(Box::new(error))))??);
        self.in_flight = None;
        Ok(())
    }

    /// Uploads the remaining data and makes the object visible.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable or rejects a request. The cause is [`Cause::Lost`] if the server
    /// lost a part.
    pub async fn finish(&mut self) -> Result<()> {
        let Some(upload) = self.upload.clone() else {
            let payload = self.filling.as_ref().map_or(Payload::Bytes(Default::default()), Part::payload);
            let request = Request::new("write", Method::Put, &self.key).payload(payload);
            return self.bucket.transport.call(&request).await.map(drop);
        };
        self.pass_on().await?;
        self.await_part(&upload).await?;
        self.bucket.complete(&upload, &self.receipts, self.length).await?;
        self.upload = None;
        Ok(())
    }

    /// Aborts the upload, so that the server frees the uploaded parts. If the writer is dropped instead, the
    /// upload is aborted in the background.
    pub async fn abort(mut self) {
        self.in_flight = None;
        if let Some(upload) = self.upload.take() {
            self.bucket.abandon(&upload).await;
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some(upload) = self.upload.take() {
            let bucket = self.bucket.clone();
            self.runtime.spawn(async move { bucket.abandon(&upload).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_parts_hold_a_terabyte_and_the_largest_are_not_too_large() {
        let all: u64 = (0..10_000).map(|before| part_size(16 << 20, before)).sum();
        assert!(all > 1 << 40);
        assert_eq!(part_size(16 << 20, 4999), 16 << 20);
        assert!(part_size(128 << 20, 9999) <= 5 << 30);
    }
}
