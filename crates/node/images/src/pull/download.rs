//! Downloads, verifies, stores and unpacks one layer in a single pass, resuming after a broken connection.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use gantry_model::digest::Digest;
use http_body_util::BodyExt;
use tokio::sync::{mpsc, oneshot};

use super::blocking;
use super::from_peers::Attempts;
use crate::catalog::LayerRef;
use crate::client::{Client, ClientError, MAX_RETRIES, backoff};
use crate::content::Ingest;
use crate::error::{Error, Result};
use crate::layer::{Expected, LayerError, store_layer, take_layer};
use crate::oci::Descriptor;
use crate::p2p::Session;
use crate::p2p::wire::Form;
use crate::progress::{LayerStatus, Progress, ProgressSink, Throttle};
use crate::store::Store;

/// How long a download may stall before it is retried.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of chunks buffered between the network and the disk.
pub(super) const QUEUE_DEPTH: usize = 32;

/// One layer to pull.
#[derive(Clone)]
pub(super) struct LayerTask {
    pub store: Arc<Store>,
    pub client: Arc<Client>,
    pub descriptor: Descriptor,
    pub diff_id: Digest,
    pub chain: Digest,
    pub progress: Arc<dyn ProgressSink>,
    /// The pull's session with other nodes, if it has peers.
    pub session: Option<Arc<Session>>,
    /// Whether a local copy of the layer can replace its download.
    pub may_reuse: bool,
    /// Chain IDs of the layers that are probably older versions of this one.
    pub older: BTreeSet<Digest>,
}

impl LayerTask {
    fn source(&self) -> Source<'_> {
        Source { client: &self.client, descriptor: &self.descriptor, progress: &*self.progress }
    }

    pub fn report(&self, status: LayerStatus, current: u64) {
        self.source().report(status, current);
    }

    pub async fn run(self) -> Result<LayerRef> {
        self.session.iter().for_each(|session| session.set_forwarded(self.chain, self.may_reuse));
        let (blob, mut attempts) = (self.descriptor.digest, Attempts::default());
        let layer = loop {
            // Wait for any concurrent download of the same blob and reuse its result.
            let blob_lock = self.store.download_lock(&blob).lock_owned().await;
            if let Some(layer) = self.existing() {
                self.report(LayerStatus::AlreadyExists, 0);
                self.set_received(&layer);
                return Ok(layer);
            }
            if self.may_reuse && self.is_stored() {
                self.report(LayerStatus::Extracting, self.descriptor.size);
                let (store, chain, diff_id) = (Arc::clone(&self.store), self.chain, self.diff_id);
                blocking("unpacking a layer", move || {
                    let _guard = blob_lock;
                    store.unpack_blob(&chain, &blob, &diff_id)
                })
                .await?;
                break self.layer();
            }
            if let Some(session) = &self.session {
                if let Some(peer) = session.source().await {
                    drop(blob_lock);
                    match self.receive_from(session, &peer, &mut attempts).await? {
                        Some(layer) => break layer,
                        None => continue,
                    }
                } else if self.client.is_offline {
                    return Err(session.error());
                }
            }
            self.download(blob_lock).await?;
            break self.layer();
        };
        self.report(LayerStatus::PullComplete, 0);
        self.set_received(&layer);
        Ok(layer)
    }

    fn layer(&self) -> LayerRef {
        LayerRef { blob: self.descriptor.clone(), diff_id: self.diff_id }
    }

    fn is_stored(&self) -> bool {
        self.store.content.size(&self.descriptor.digest).is_ok_and(|size| size == self.descriptor.size)
    }

    pub fn set_received(&self, layer: &LayerRef) {
        self.session.iter().for_each(|session| session.set_received(self.chain, layer.clone()));
    }

    /// Returns the layer if nothing is left to do. For a task, the layer need not have the manifest's blob.
    pub fn existing(&self) -> Option<LayerRef> {
        let own = self.session.as_ref().and_then(|session| session.received(&self.chain));
        if own.is_some() || !self.may_reuse || !self.store.catalog.read().layers.contains_key(&self.chain) {
            return own;
        }
        if self.is_stored() && self.store.knows_pair(&self.layer()) {
            return Some(self.layer());
        }
        let session = self.session.as_ref()?;
        session.received_by_any(&self.chain).or_else(|| self.store.known_layer(&self.chain))
    }

    /// Streams the download to a blocking thread that hashes, stores and unpacks it.
    async fn download(&self, guard: tokio::sync::OwnedMutexGuard<()>) -> Result<()> {
        let (pieces, incoming) = mpsc::channel(QUEUE_DEPTH);
        let (offset, offset_known) = oneshot::channel();
        let this = self.clone();
        let worker = gantry_task::spawn_blocking(move || {
            // Hold the lock until this thread stops using the files, even if the pull is canceled.
            let _guard = guard;
            this.take(incoming, offset)
        });
        let fed = match offset_known.await {
            Ok(offset) => self.source().feed(offset, &pieces).await,
            // The worker failed during setup; its error is returned below.
            Err(_) => Ok(()),
        };
        if fed.is_ok() {
            let _ = pieces.send(Chunk::End).await;
        }
        drop(pieces);
        let taken = worker.await.map_err(|_| Error::Interrupted("unpacking a layer"))?;
        // Report a download error first, because the worker saw only a broken stream.
        fed?;
        taken
    }
}

/// The half of a layer download that fetches the blob from the registry.
pub(super) struct Source<'a> {
    pub client: &'a Client,
    pub descriptor: &'a Descriptor,
    pub progress: &'a dyn ProgressSink,
}

impl Source<'_> {
    pub fn report(&self, status: LayerStatus, current: u64) {
        let total = if current > 0 { self.descriptor.size } else { 0 };
        self.progress.report(Progress::Layer { id: self.descriptor.digest.short(), status, current, total });
    }

    /// Downloads the blob and passes a reader for it to `take`, which runs on a blocking thread. The content
    /// is not verified.
    pub async fn read_with(
        &self,
        take: impl FnOnce(&mut dyn Read) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let (pieces, incoming) = mpsc::channel(QUEUE_DEPTH);
        let mut incoming = ChunkReader::new(incoming);
        let feed = async move {
            self.feed(0, &pieces).await?;
            let _ = pieces.send(Chunk::End).await;
            Ok(())
        };
        let (fed, taken): (Result<()>, _) =
            tokio::join!(feed, blocking("reading a layer", move || take(&mut incoming)));
        fed.and(taken)
    }

    /// Sends the blob from `offset` to the channel, resuming after a broken connection.
    async fn feed(&self, mut offset: u64, pieces: &mpsc::Sender<Chunk>) -> Result<()> {
        let mut pace = Throttle::new();
        let mut attempt = 0;
        while offset < self.descriptor.size {
            let before = offset;
            let result = self.feed_once(&mut offset, pieces, &mut pace).await;
            match result {
                Ok(FeedOutcome::All | FeedOutcome::ReceiverGone) => break,
                // In the middle of a pull, a registry that refuses connections is probably restarting.
                Err(error) if error.is_transient() || error.is_unreachable() => {
                    // Reset the retry count whenever the download makes progress.
                    attempt = if offset > before { 0 } else { attempt + 1 };
                    if attempt > error.retries().max(u32::from(error.is_unreachable()) * MAX_RETRIES) {
                        return Err(error.into());
                    }
                    tracing::debug!(%error, layer = %self.descriptor.digest, offset, "resuming a layer download");
                    self.report(LayerStatus::Retrying, 0);
                    backoff(&error, attempt).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.report(LayerStatus::VerifyingChecksum, 0);
        self.report(LayerStatus::DownloadComplete, 0);
        self.report(LayerStatus::Extracting, self.descriptor.size);
        Ok(())
    }

    async fn feed_once(
        &self,
        offset: &mut u64,
        pieces: &mpsc::Sender<Chunk>,
        pace: &mut Throttle,
    ) -> std::result::Result<FeedOutcome, ClientError> {
        let digest = &self.descriptor.digest;
        let (answer, start) = self.client.layer(self.descriptor, *offset).await?;
        let length = answer.headers().get(http::header::CONTENT_LENGTH);
        let length: Option<u64> = length.and_then(|value| value.to_str().ok()?.parse().ok());
        if let Some(length) = length.filter(|length| start.checked_add(*length) != Some(self.descriptor.size))
        {
            let promised = self.descriptor.size;
            let what = format!(
                "blob {digest} is {} bytes, but the manifest specifies {promised}",
                start.saturating_add(length)
            );
            return Err(ClientError::Protocol { url: "registry".to_owned(), what });
        }
        let broken = |source: Box<dyn std::error::Error + Send + Sync>| {
            ClientError::Http(gantry_http_client::Error::Broken {
                method: http::Method::GET,
                url: format!("blob {digest}"),
                source,
            })
        };
        let mut body = answer.into_body();
        // A registry without Range support sends everything again.
        let mut skip = *offset - start;
        while *offset < self.descriptor.size {
            let frame = tokio::time::timeout(STALL_TIMEOUT, body.frame()).await;
            let frame = frame.map_err(|_| broken(Box::new(io::Error::from(io::ErrorKind::TimedOut))))?;
            let Some(frame) = frame else {
                return Err(broken(Box::new(io::Error::from(io::ErrorKind::UnexpectedEof))));
            };
            let Ok(mut data) = frame.map_err(|error| broken(error.into()))?.into_data() else { continue };
            let skipped = skip.min(data.len() as u64);
            data.advance(usize::try_from(skipped).unwrap_or(0));
            skip -= skipped;
            if data.len() as u64 > self.descriptor.size - *offset {
                let what = format!("blob {digest} is larger than the manifest specifies");
                return Err(ClientError::Protocol { url: "registry".to_owned(), what });
            }
            *offset += data.len() as u64;
            if !data.is_empty() && pieces.send(Chunk::Data(data)).await.is_err() {
                return Ok(FeedOutcome::ReceiverGone);
            }
            if pace.due() {
                self.report(LayerStatus::Downloading, *offset);
            }
        }
        // Extra data means that the manifest's size is wrong.
        match tokio::time::timeout(STALL_TIMEOUT, body.frame()).await {
            Ok(Some(Ok(frame))) if frame.data_ref().is_some_and(|data| !data.is_empty()) => {
                let what = format!("blob {digest} is larger than the manifest specifies");
                Err(ClientError::Protocol { url: "registry".to_owned(), what })
            }
            _ => Ok(FeedOutcome::All),
        }
    }
}

enum FeedOutcome {
    All,
    ReceiverGone,
}

pub(super) enum Chunk {
    Data(Bytes),
    End,
}

/// The half of a layer download that verifies, stores and unpacks the received data. Blocking.
impl LayerTask {
    fn take(&self, incoming: mpsc::Receiver<Chunk>, offset: oneshot::Sender<u64>) -> Result<()> {
        let name = self.descriptor.digest.hex();
        let result = self.take_into(&name, incoming, offset);
        if result.as_ref().is_err_and(is_damage) {
            // Corrupt data must not be resumed.
            self.store.content.discard_partial(&name)?;
        }
        result
    }

    fn take_into(
        &self,
        name: &str,
        incoming: mpsc::Receiver<Chunk>,
        offset: oneshot::Sender<u64>,
    ) -> Result<()> {
        let content = &self.store.content;
        let path = content.partial_path(name);
        if std::fs::metadata(&path).is_ok_and(|meta| meta.len() > self.descriptor.size) {
            content.discard_partial(name)?;
        }
        // On resume, previously downloaded bytes are read twice: once for hashing and once for unpacking.
        let ingest = content.resume(name, |_| Ok(()))?;
        let earlier = std::fs::File::open(&path).map_err(Error::io("open", &path))?.take(ingest.length());
        let _ = offset.send(ingest.length());
        let source = earlier.chain(ChunkReader::new(incoming));
        self.take_blob(source, ingest).map(drop)
    }

    /// `source` must start at the beginning of the blob, even if `ingest` already holds a prefix.
    pub fn take_blob(&self, source: impl Read + Send, ingest: Ingest) -> Result<LayerRef> {
        let expected = Expected {
            digest: Some(self.descriptor.digest),
            size: Some(self.descriptor.size),
            diff_id: Some(self.diff_id),
        };
        let chain_lock = self.store.chain_lock(&self.chain);
        let _guard = chain_lock.lock();
        let spool = self.spool(Form::Blob(self.descriptor.digest), &ingest)?;
        self.unpack(source, ingest, &expected)?;
        spool.complete();
        Ok(self.layer())
    }

    /// Stores a blob, and unpacks it unless the layer exists. The caller must hold the chain lock.
    pub fn unpack(&self, source: impl Read + Send, ingest: Ingest, expected: &Expected) -> Result<()> {
        let failed = |source| Error::Layer { layer: self.descriptor.digest.to_string(), source };
        let limits = &self.store.limits;
        if self.store.catalog.read().layers.contains_key(&self.chain) {
            return store_layer(source, ingest, expected, limits).map_err(failed);
        }
        let make = |diff: &std::path::Path| {
            take_layer(source, Some(ingest), diff, expected, limits).map(|(layer, _)| layer).map_err(failed)
        };
        self.store.make_layer(&self.chain, make).map(drop)
    }
}

/// Returns whether the error indicates corrupt data rather than an interruption.
fn is_damage(error: &Error) -> bool {
    let Error::Layer { source, .. } = error else { return false };
    match source {
        LayerError::Read(cause) => cause.kind() != io::ErrorKind::ConnectionAborted,
        LayerError::Dir { .. } => false,
        _ => true,
    }
}

/// A blocking reader for downloaded chunks. Fails if the channel closes before [`Chunk::End`].
pub(super) struct ChunkReader {
    incoming: mpsc::Receiver<Chunk>,
    piece: Bytes,
    ended: bool,
}

impl ChunkReader {
    pub fn new(incoming: mpsc::Receiver<Chunk>) -> Self {
        Self { incoming, piece: Bytes::new(), ended: false }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() && !self.ended {
            match self.incoming.blocking_recv() {
                Some(Chunk::Data(data)) => self.piece = data,
                Some(Chunk::End) => self.ended = true,
                None => return Err(io::ErrorKind::ConnectionAborted.into()),
            }
        }
        let count = self.piece.len().min(buffer.len());
        self.piece.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
