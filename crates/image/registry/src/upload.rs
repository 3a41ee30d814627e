//! Blob upload sessions, both monolithic and chunked.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use gantry_model::digest::Digest;
use http_body_util::BodyExt;
use tokio::sync::mpsc;

use crate::Registry;
use crate::problem::Problem;
use crate::repository::Name;
use crate::storage::BlobWriter;

type Result<T> = std::result::Result<T, Problem>;

/// Number of chunks buffered between the network and the storage. Kept small to limit memory per push.
const CHUNK_QUEUE_LEN: usize = 2;
/// Maximum time without data while reading a request body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of open uploads. Each holds a file descriptor and a temporary file.
const MAX_OPEN_UPLOADS: usize = 4096;

/// The open upload sessions.
#[derive(Debug, Default)]
pub struct Uploads(Mutex<HashMap<String, Session>>);

#[derive(Clone, Debug)]
struct Session {
    name: Name,
    /// Writer that receives the uploaded data. `None` once the upload is finished or canceled.
    blob_writer: Arc<tokio::sync::Mutex<Option<Box<dyn BlobWriter>>>>,
    used: Instant,
}

/// Exclusive access to an upload session for one request.
#[derive(Debug)]
pub struct OpenUpload {
    /// The session ID, which appears in the upload URL.
    pub id: String,
    blob_writer: tokio::sync::OwnedMutexGuard<Option<Box<dyn BlobWriter>>>,
}

impl OpenUpload {
    /// Returns the number of bytes received so far.
    pub fn offset(&self) -> u64 {
        self.blob_writer.as_ref().map_or(0, |intake| intake.length())
    }
}

impl Uploads {
    fn sessions(&self) -> parking_lot::MutexGuard<'_, HashMap<String, Session>> {
        self.0.lock()
    }

    /// Cancels uploads that have been unused for `idle` and removes their files.
    pub fn expire(&self, idle: Duration) {
        let now = Instant::now();
        self.sessions().retain(|_, session| now.duration_since(session.used) < idle);
    }
}

impl Registry {
    /// Starts an upload session and returns its ID. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if too many uploads are open or the storage is not writable.
    pub fn start_upload(&self, name: &Name) -> Result<String> {
        let mut random = [0u8; 16];
        getrandom::fill(&mut random).map_err(|error| Problem::Storage(Box::new(error)))?;
        let id = uuid(random);
        let blob_writer = Arc::new(tokio::sync::Mutex::new(Some(self.storage.blob_writer()?)));
        let mut sessions = self.uploads.sessions();
        if sessions.len() >= MAX_OPEN_UPLOADS {
            return Err(Problem::UploadInvalid("too many uploads are in progress".to_owned()));
        }
        sessions.insert(id.clone(), Session { name: name.clone(), blob_writer, used: Instant::now() });
        Ok(id)
    }

    /// Locks an upload session for one request.
    ///
    /// # Errors
    ///
    /// Returns [`Problem::UploadUnknown`] if the repository has no such session, and
    /// [`Problem::UploadInvalid`] if another request is using it.
    pub fn open_upload(&self, name: &Name, id: &str) -> Result<OpenUpload> {
        let mut sessions = self.uploads.sessions();
        let session =
            sessions.get_mut(id).filter(|session| session.name == *name).ok_or(Problem::UploadUnknown)?;
        session.used = Instant::now();
        let blob_writer = Arc::clone(&session.blob_writer).try_lock_owned();
        let blob_writer = blob_writer
            .map_err(|_| Problem::UploadInvalid("another request is writing to this upload".to_owned()))?;
        if blob_writer.is_none() {
            return Err(Problem::UploadUnknown);
        }
        Ok(OpenUpload { id: id.to_owned(), blob_writer })
    }

    /// Appends a request body to an upload. `digest` is the digest of the whole blob, if known.
    ///
    /// Data received before a client disconnect or a storage outage is kept, so the upload can be resumed.
    ///
    /// # Errors
    ///
    /// Fails if the session has ended, the body is interrupted or times out, or the write fails. A permanent
    /// storage error also ends the session.
    pub async fn append(&self, open: &mut OpenUpload, digest: Option<Digest>, body: Body) -> Result<()> {
        let Some(intake) = open.blob_writer.take() else { return Err(Problem::UploadUnknown) };
        let received = receive(intake, digest, body).await;
        let (intake, result) = received.inspect_err(|_| {
            // The data written so far is lost, so the upload cannot be resumed.
            self.uploads.sessions().remove(&open.id);
        })?;
        *open.blob_writer = Some(intake);
        if let Some(session) = self.uploads.sessions().get_mut(&open.id) {
            session.used = Instant::now();
        }
        result
    }

    /// Verifies an upload's digest, stores the blob and links it into the repository.
    ///
    /// # Errors
    ///
    /// Fails if the session has ended, the content does not match `digest`, or the write fails. The session
    /// stays open only after a transient storage error.
    pub async fn finish_upload(
        self: &Arc<Self>,
        name: &Name,
        mut open: OpenUpload,
        digest: Digest,
    ) -> Result<()> {
        let name = name.clone();
        self.blocking(move |registry| {
            let intake = open.blob_writer.as_mut().ok_or(Problem::UploadUnknown)?;
            let done = registry.commit(&name, intake.as_mut(), &digest);
            if !done.as_ref().is_err_and(Problem::may_pass) {
                registry.cancel_upload(open);
            }
            done
        })
        .await
    }

    /// Cancels an upload and discards its data.
    pub fn cancel_upload(&self, mut open: OpenUpload) {
        drop(open.blob_writer.take());
        self.uploads.sessions().remove(&open.id);
    }

    /// Returns the number of open upload sessions.
    pub fn open_uploads(&self) -> usize {
        self.uploads.sessions().len()
    }

    /// Commits a blob and links it into the repository. Performs blocking I/O.
    pub(crate) fn commit(&self, name: &Name, intake: &mut dyn BlobWriter, digest: &Digest) -> Result<()> {
        // Prevent garbage collection between storing and linking the blob.
        let _pass = self.gc_lock.keep([*digest]);
        intake.commit(digest)?;
        self.blob_leases.make(name, digest);
        self.repositories.link_blob(name, digest)
    }

    /// Returns a blob's size if the repository contains it. Performs blocking I/O.
    pub(crate) fn blob_size(&self, name: &Name, digest: &Digest) -> Result<Option<u64>> {
        match self.repositories.has_blob(name, digest)? {
            true => Ok(self.storage.stat(digest)?.map(|stat| stat.size)),
            false => Ok(None),
        }
    }

    /// If the repository contains the blob, leases the blob and returns its size. The lease protects the blob
    /// from garbage collection, so the client can safely skip the upload.
    ///
    /// # Errors
    ///
    /// Fails if the storage cannot be read or the blob's timestamp cannot be updated.
    pub fn lease_blob(&self, name: &Name, digest: &Digest) -> Result<Option<u64>> {
        let _pass = self.gc_lock.keep([*digest]);
        let size = self.blob_size(name, digest)?;
        if size.is_none() || !self.storage.touch(digest)? {
            return Ok(None);
        }
        self.blob_leases.make(name, digest);
        Ok(size)
    }

    /// Mounts a blob from the repository `from` into the repository `name`. If `from` is `None`, `name` is
    /// also the source repository. Returns `false` if the source repository does not contain the blob.
    /// Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the storage cannot be read or the link cannot be written.
    pub fn mount(&self, name: &Name, digest: &Digest, from: Option<&Name>) -> Result<bool> {
        Ok(self.repositories.has_blob(from.unwrap_or(name), digest)? && self.adopt(name, digest)?)
    }

    /// Links a stored blob into a repository. Returns `false` if the blob does not exist. Performs blocking
    /// I/O.
    pub(crate) fn adopt(&self, name: &Name, digest: &Digest) -> Result<bool> {
        let _pass = self.gc_lock.keep([*digest]);
        if !self.storage.touch(digest)? {
            return Ok(false);
        }
        self.blob_leases.make(name, digest);
        self.repositories.link_blob(name, digest).map(|()| true)
    }
}

/// Copies `body` to a blob writer on a blocking thread. Returns the writer together with the result of the
/// copy. The outer `Result` is an error only if the writer is no longer usable.
pub(crate) async fn receive(
    mut intake: Box<dyn BlobWriter>,
    digest: Option<Digest>,
    mut body: Body,
) -> Result<(Box<dyn BlobWriter>, Result<()>)> {
    let (pieces, mut incoming) = mpsc::channel::<Bytes>(CHUNK_QUEUE_LEN);
    let writer = gantry_task::spawn_blocking(move || {
        digest.inspect(|digest| intake.hint_digest(digest));
        while let Some(piece) = incoming.blocking_recv() {
            match intake.append(&piece) {
                Ok(()) => {}
                Err(problem) if problem.may_pass() => return Ok((intake, Err(problem))),
                Err(problem) => return Err(problem),
            }
        }
        Ok((intake, Ok(())))
    });
    let mut result = Ok(());
    loop {
        let Ok(frame) = tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await else {
            result = Err(Problem::Body(io::ErrorKind::TimedOut.into()));
            break;
        };
        match frame {
            None => break,
            Some(Err(error)) => {
                result = Err(Problem::Body(io::Error::other(error)));
                break;
            }
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data()
                    && pieces.send(data).await.is_err()
                {
                    // The writer failed; its error is returned below.
                    break;
                }
            }
        }
    }
    drop(pieces);
    let (intake, written) = writer.await.map_err(|error| Problem::Storage(Box::new(error)))??;
    Ok((intake, written.and(result)))
}

/// Formats random bytes as a version 4 UUID (RFC 9562).
fn uuid(mut bytes: [u8; 16]) -> String {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
