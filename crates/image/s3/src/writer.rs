//! A writer stores a stream of unknown length as one object, which appears whole or not at all.
//!
//! It fills one part while the one before is sent. Both are files without a name, so they need no memory, can be sent
//! again, and are gone when the process dies. A stream that fits into one part is sent by one request.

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

/// An object on its way into a bucket. After an error that may pass, the same call can be made again.
#[derive(Debug)]
pub struct Writer {
    bucket: Bucket,
    key: String,
    dir: PathBuf,
    length: u64,
    upload: Option<Multipart>,
    /// Of the parts that the server has.
    receipts: Vec<String>,
    /// The part after those.
    in_flight: Option<InFlightPart>,
    /// The part after that.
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
    /// None after a failure.
    sending: Option<AbortOnDropHandle<Result<String>>>,
}

/// The size of the part after so many. S3 allows 10 000, so the later half grows: to 67 000 times the first size in all.
/// Some servers want equal parts, and they get them up to there.
fn part_size(first: u64, before: usize) -> u64 {
    first << (before / 1000).saturating_sub(4).min(5)
}

impl Writer {
    /// A writer for a key, which keeps up to two parts in a folder.
    pub fn new(bucket: &Bucket, key: String, dir: PathBuf, runtime: tokio::runtime::Handle) -> Writer {
        let (upload, receipts, in_flight, filling) = Default::default();
        Writer { bucket: bucket.clone(), key, dir, length: 0, upload, receipts, in_flight, filling, runtime }
    }

    /// How many bytes it has taken.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Whether nothing has been sent yet. Then the key can still be chosen, by [`Writer::rename`].
    pub fn is_unsent(&self) -> bool {
        self.upload.is_none()
    }

    /// The key that the object will have.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Chooses another key, unless parts have been sent.
    pub fn rename(&mut self, key: String) {
        if self.is_unsent() {
            self.key = key;
        }
    }

    /// Takes the first of these bytes, at least one, and says how many. After an error it has taken none. The file is
    /// written by the calling thread.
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

    /// Begins to send the part that was being filled, once the one before has arrived.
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

    /// Waits until the server has the part that is leaving.
    async fn await_part(&mut self, upload: &Multipart) -> Result<()> {
        let sending = self.in_flight.as_mut().and_then(|leaving| leaving.sending.take());
        let Some(leaving) = &self.in_flight else { return Ok(()) };
        let sent = sending.unwrap_or_else(|| self.send(upload, &leaving.part)).await;
        self.receipts.push(sent.map_err(|error| self.failed(Cause::Connection(Box::new(error))))??);
        self.in_flight = None;
        Ok(())
    }

    /// Sends the rest, and makes the object appear.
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

    /// Frees what the server has of an unfinished object. Dropping the writer does the same in the background.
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
