//! An upload is a blob that arrives in pieces, in one request or several.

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

/// Pieces between the network and the disk. More would cost memory for each push.
const CHUNK_QUEUE_LEN: usize = 2;
/// How long a client may be silent within a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The most uploads that may be open at a time. Each holds a descriptor and a file.
const MAX_OPEN_UPLOADS: usize = 4096;

/// The uploads that are open.
#[derive(Debug, Default)]
pub struct Uploads(Mutex<HashMap<String, Session>>);

#[derive(Clone, Debug)]
struct Session {
    name: Name,
    /// Empty once the upload is finished or cancelled.
    blob_writer: Arc<tokio::sync::Mutex<Option<Box<dyn BlobWriter>>>>,
    used: Instant,
}

/// An open upload as a request sees it.
#[derive(Debug)]
pub struct OpenUpload {
    /// Its id, part of its address.
    pub id: String,
    blob_writer: tokio::sync::OwnedMutexGuard<Option<Box<dyn BlobWriter>>>,
}

impl OpenUpload {
    /// How many bytes are there.
    pub fn offset(&self) -> u64 {
        self.blob_writer.as_ref().map_or(0, |intake| intake.length())
    }
}

impl Uploads {
    fn sessions(&self) -> parking_lot::MutexGuard<'_, HashMap<String, Session>> {
        self.0.lock()
    }

    /// Ends uploads that nobody has used for this long, and removes their files.
    pub fn expire(&self, idle: Duration) {
        let now = Instant::now();
        self.sessions().retain(|_, session| now.duration_since(session.used) < idle);
    }
}

impl Registry {
    /// Opens an upload and returns its id. Blocks.
    pub fn start_upload(&self, name: &Name) -> Result<String> {
        let mut random = [0u8; 16];
        getrandom::fill(&mut random).map_err(|error| Problem::Storage(Box::new(error)))?;
        let id = uuid(random);
        let blob_writer = Arc::new(tokio::sync::Mutex::new(Some(self.storage.blob_writer()?)));
        let mut sessions = self.uploads.sessions();
        if sessions.len() >= MAX_OPEN_UPLOADS {
            return Err(Problem::UploadInvalid("too many uploads are open".to_owned()));
        }
        sessions.insert(id.clone(), Session { name: name.clone(), blob_writer, used: Instant::now() });
        Ok(id)
    }

    /// Takes an upload for one request; a second request on the same upload is refused while the first runs.
    pub fn open_upload(&self, name: &Name, id: &str) -> Result<OpenUpload> {
        let mut sessions = self.uploads.sessions();
        let session =
            sessions.get_mut(id).filter(|session| session.name == *name).ok_or(Problem::UploadUnknown)?;
        session.used = Instant::now();
        let blob_writer = Arc::clone(&session.blob_writer).try_lock_owned();
        let blob_writer =
            blob_writer.map_err(|_| Problem::UploadInvalid("another request is writing to it".to_owned()))?;
        if blob_writer.is_none() {
            return Err(Problem::UploadUnknown);
        }
        Ok(OpenUpload { id: id.to_owned(), blob_writer })
    }

    /// Appends a request's body, which may name the digest of the whole blob. What has arrived before a client disconnected,
    /// or before the storage had an outage, stays and counts.
    pub async fn append(&self, open: &mut OpenUpload, digest: Option<Digest>, body: Body) -> Result<()> {
        let Some(intake) = open.blob_writer.take() else { return Err(Problem::UploadUnknown) };
        let received = receive(intake, digest, body).await;
        let (intake, result) = received.inspect_err(|_| {
            // The storage failed and the pieces are lost, so the upload cannot continue.
            self.uploads.sessions().remove(&open.id);
        })?;
        *open.blob_writer = Some(intake);
        if let Some(session) = self.uploads.sessions().get_mut(&open.id) {
            session.used = Instant::now();
        }
        result
    }

    /// Finishes an upload: verifies the digest, stores the blob and puts it into the repository. After an outage of the
    /// storage, the upload stays open.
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

    /// Ends an upload without a blob.
    pub fn cancel_upload(&self, mut open: OpenUpload) {
        drop(open.blob_writer.take());
        self.uploads.sessions().remove(&open.id);
    }

    /// How many uploads are open.
    pub fn open_uploads(&self) -> usize {
        self.uploads.sessions().len()
    }

    /// Stores a blob, and puts it into the repository. Blocks.
    pub(crate) fn commit(&self, name: &Name, intake: &mut dyn BlobWriter, digest: &Digest) -> Result<()> {
        // The collector must not come between storing the blob and recording its place in the repository.
        let _pass = self.gc_lock.keep([*digest]);
        intake.commit(digest)?;
        self.blob_leases.make(name, digest);
        self.repositories.link_blob(name, digest)
    }

    /// The size of a blob, if the repository has it. Blocks.
    pub(crate) fn blob_size(&self, name: &Name, digest: &Digest) -> Result<Option<u64>> {
        match self.repositories.has_blob(name, digest)? {
            true => Ok(self.storage.stat(digest)?.map(|stat| stat.size)),
            false => Ok(None),
        }
    }

    /// The same for a client that will not send the blob if it is here. From now on the collector spares it for a while.
    pub fn lease_blob(&self, name: &Name, digest: &Digest) -> Result<Option<u64>> {
        let _pass = self.gc_lock.keep([*digest]);
        let size = self.blob_size(name, digest)?;
        if size.is_none() || !self.storage.touch(digest)? {
            return Ok(None);
        }
        self.blob_leases.make(name, digest);
        Ok(size)
    }

    /// Adds a blob of another repository (or of this one, if none is named) to this one; `false` if it is not
    /// there. Blocks.
    pub fn mount(&self, name: &Name, digest: &Digest, from: Option<&Name>) -> Result<bool> {
        Ok(self.repositories.has_blob(from.unwrap_or(name), digest)? && self.adopt(name, digest)?)
    }

    /// Adds a blob of the storage to a repository; `false` if it is not there. Blocks.
    pub(crate) fn adopt(&self, name: &Name, digest: &Digest) -> Result<bool> {
        let _pass = self.gc_lock.keep([*digest]);
        if !self.storage.touch(digest)? {
            return Ok(false);
        }
        self.blob_leases.make(name, digest);
        self.repositories.link_blob(name, digest).map(|()| true)
    }
}

/// Writes a body to a blob on a thread that may block. Returns the blob whenever it is still usable.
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
                    // The writer failed, and says why below.
                    break;
                }
            }
        }
    }
    drop(pieces);
    let (intake, written) = writer.await.map_err(|error| Problem::Storage(Box::new(error)))??;
    Ok((intake, written.and(result)))
}

/// A version 4 UUID (RFC 9562).
fn uuid(mut bytes: [u8; 16]) -> String {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
