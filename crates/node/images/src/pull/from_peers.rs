//! The parts of a pull that use other nodes. See [`crate::p2p`].

use std::io::{self, Read};
use std::sync::Arc;

use gantry_model::digest::{Digest, ImageId};
use gantry_model::error::chain;
use gantry_model::image_transfer::Peer;
use gantry_model::reference::Reference;
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::download::{Chunk, ChunkReader, LayerTask, QUEUE_DEPTH};
use super::{Pull, PullOptions, PullOutcome, blocking, check_is_image, check_layers, media_type_of, parse};
use crate::catalog::{ImageRecord, LayerRef};
use crate::client::Client;
use crate::content::Ingest;
use crate::error::{Error, Result};
use crate::layer::{Expected, LayerError, take_plain};
use crate::oci::{Descriptor, MAX_CONFIG, Manifest, OCI_LAYER};
use crate::p2p::delta::{Base, Decoder, base_id};
use crate::p2p::wire::{Form, Offer, Part, Response, invalid};
use crate::p2p::{Session, SpoolGuard};
use crate::store::Store;
use crate::store::lease::Lease;

/// For a smaller blob, hashing the older layer is not worth the time.
const MIN_DELTA_BYTES: u64 = 256 << 10;

impl Store {
    /// Gets an image that no registry has from other nodes. `name` selects the base for a delta transfer. It
    /// does not become a tag, because the service's owner may have no right to the name, and nothing would
    /// update the tag.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoPeer`] if no node provides the image. Also fails if it cannot be stored.
    pub async fn pull_by_id(
        self: &Arc<Self>,
        id: ImageId,
        name: Option<Reference>,
        options: &PullOptions,
    ) -> Result<()> {
        let peers = options.peers.as_ref().ok_or_else(|| Error::NoSuchImage(id.to_string()))?;
        let session = Session::new(self, id.to_string(), peers);
        let reference = name.clone().map_or_else(|| Reference::parse(&id.short()), Ok)?;
        let progress: Arc<dyn crate::ProgressSink> = Arc::new(());
        let pull = Pull {
            store: self,
            reference: &reference,
            options,
            progress: &progress,
            session: Some(Arc::clone(&session)),
        };
        while let Some((peer, offer)) = session.documents(&[]).await {
            match pull.by_id(id, name.clone(), offer).await {
                Err(error @ (Error::Client(_) | Error::Document { .. })) => {
                    session.exclude(&peer, &chain(&error))
                }
                other => return other,
            }
        }
        Err(session.error())
    }
}

impl Pull<'_> {
    /// Pulls an image that is pinned to a digest from other nodes alone. Returns `None` if the registry is
    /// needed, and leaves reporting an error to that attempt.
    pub(super) async fn without_registry(&mut self, is_last_resort: bool) -> Option<(PullOutcome, String)> {
        let key = self.reference.with_digest(self.reference.digest()?).familiar();
        let credentials: Vec<Digest> = self.options.fingerprints(&key);
        let session = Session::new(self.store, key, self.options.peers.as_ref()?);
        if is_last_resort {
            session.accept_slow_peers();
        }
        self.session = Some(Arc::clone(&session));
        while let Some((peer, Offer { documents, credentials })) = session.documents(&credentials).await {
            if credentials.is_empty() && self.options.has_tenants() {
                session.exclude(&peer, "it has pulled the image with other credentials");
                continue;
            }
            let client = Client::offline(self.reference, documents, &self.options.registries);
            match self.with_documents(client, |_| credentials).await {
                Ok(pulled) => return Some(pulled),
                Err(error @ (Error::Client(_) | Error::Document { .. } | Error::Signature(_))) => {
                    session.exclude(&peer, &chain(&error))
                }
                Err(_) => return None,
            }
        }
        // Once the registry has sent the documents, these peers may still have the layers.
        session.restart();
        None
    }

    async fn by_id(
        &self,
        id: ImageId,
        name: Option<Reference>,
        Offer { documents, .. }: Offer,
    ) -> Result<()> {
        let (lease, reference) = (self.store.narrow_lease(), self.reference);
        let wrong = |what: &str| Error::Document {
            document: "manifest",
            image: id.to_string(),
            what: what.to_owned(),
        };
        let fetched = documents.only_manifest().ok_or_else(|| wrong("it is missing"))?;
        let manifest: Manifest = parse(&fetched.content, "manifest", reference)?;
        if manifest.config.digest != id.digest() {
            return Err(wrong("it belongs to another image"));
        }
        check_is_image(reference, &manifest)?;
        let original = Descriptor::new(
            &media_type_of(&fetched, reference)?,
            fetched.digest,
            fetched.content.len() as u64,
        );
        let client = Client::offline(reference, documents, &self.options.registries);
        let raw = client.small_blob(&id.digest(), MAX_CONFIG).await?;
        let config = parse(&raw, "configuration", reference)?;
        check_layers(reference, &manifest, &config)?;
        lease.claim([id.digest(), fetched.digest]);
        let (layers, _) = self.layers(client, &lease, &manifest, (&config, &raw), Vec::new()).await?;
        let store = Arc::clone(self.store);
        blocking("recording the image", move || {
            let (_lease, config_size) = (lease, raw.len() as u64);
            store.content.put(&raw)?;
            store.content.put(&fetched.content)?;
            let manifest = store.manifest_for(original, &manifest, config_size, &layers)?;
            let record = ImageRecord {
                fetched_as: name.map(|name| name.familiar_name()),
                ..ImageRecord::new(manifest, config_size, layers)
            };
            store.put_image(id, record, None)
        })
        .await
    }

    /// Returns the chain IDs of the newest other image in the same repository, and protects them.
    pub(super) fn previous_layers(&self, lease: &Lease, id: &Digest) -> Vec<Digest> {
        if self.session.is_none() {
            return Vec::new();
        }
        let (state, repository) = (self.store.catalog.read(), Some(self.reference.familiar_name()));
        let pins = state.pins.iter().map(|(name, pin)| (name, &pin.image));
        let named = state
            .tags
            .iter()
            .chain(pins)
            .filter(|(name, _)| name.repository() == self.reference.repository());
        let named = named.filter_map(|(_, other)| state.images.get_key_value(&other.digest()));
        let all = named.chain(state.images.iter().filter(|(_, record)| record.fetched_as == repository));
        let newest =
            all.filter(|(other, _)| *other != id).map(|(_, record)| record).max_by_key(|it| it.stored);
        let chain = newest.map(ImageRecord::chain).unwrap_or_default();
        drop(state);
        lease.claim(chain.iter().copied());
        chain
    }
}

/// The state of a layer's attempts to use peers.
#[derive(Default)]
pub(super) struct Attempts {
    count: u32,
    base: Option<Arc<Base>>,
    /// Whether the tar cannot be rebuilt from its files, and must be stored as a blob.
    needs_blob: bool,
}

impl LayerTask {
    /// Makes one attempt to get the layer from a peer. Returns `None` if the caller must look again, because
    /// the peer has failed and was excluded, or another pull has got to the layer first.
    pub(super) async fn receive_from(
        &self,
        session: &Session,
        peer: &Peer,
        attempts: &mut Attempts,
    ) -> Result<Option<LayerRef>> {
        // A hash collision or a damaged older layer would fail again.
        let base = match (&attempts.base, attempts.count) {
            (Some(base), 0) => Arc::clone(base),
            (None, 0) if self.descriptor.size >= MIN_DELTA_BYTES => {
                let dirs = self.older.iter().map(|chain| self.store.layer_diff(chain)).collect();
                let base = blocking("hashing an older layer", move || Ok(Base::index(dirs))).await?;
                Arc::clone(attempts.base.insert(Arc::new(base)))
            }
            _ => Arc::default(),
        };
        let (hashes, blob) = (base.hashes(), self.descriptor.digest);
        let part = Part::Layer {
            chain: self.chain,
            blob: (blob, self.descriptor.size),
            min_rate: session.min_rate(),
        };
        let reason = match session.ask::<Form>(peer, part, &hashes).await {
            Err(error) => error.to_string(),
            Ok((form, _)) if form != Form::Blob(blob) && form != Form::Delta(base_id(&hashes)) => {
                invalid("another layer").to_string()
            }
            Ok((form, response)) => {
                let Ok(lock) = self.store.download_lock(&blob).try_lock_owned() else { return Ok(None) };
                if self.existing().is_some() {
                    return Ok(None);
                }
                match self.receive(form, response, base, attempts.needs_blob, lock).await {
                    Ok(Ok(Some(layer))) => return Ok(Some(layer)),
                    Ok(Ok(None)) => {
                        attempts.needs_blob = true;
                        return Ok(None);
                    }
                    Ok(Err(error)) if is_local(&error) => return Err(error),
                    Ok(Err(error)) => chain(&error),
                    Err(error) => error.to_string(),
                }
            }
        };
        attempts.count += 1;
        session.exclude(peer, &reason);
        Ok(None)
    }

    /// Passes a response to a blocking thread. The outer error is the connection's. `None` means that the
    /// layer must be stored as a blob.
    async fn receive(
        &self,
        form: Form,
        mut response: Response,
        base: Arc<Base>,
        needs_blob: bool,
        lock: OwnedMutexGuard<()>,
    ) -> io::Result<Result<Option<LayerRef>>> {
        let (pieces, incoming) = mpsc::channel(QUEUE_DEPTH);
        let this = self.clone();
        let take = blocking("unpacking a layer", move || {
            let (_lock, source) = (lock, ChunkReader::new(incoming));
            let layer = match form {
                Form::Blob(_) => {
                    this.take_blob(source.take(this.descriptor.size), this.store.content.ingest()?).map(Some)
                }
                Form::Delta(_) => this.take_delta(source, form, &base, needs_blob),
            }?;
            // Other pulls look for it as soon as the lock is free.
            layer.iter().for_each(|layer| this.set_received(layer));
            Ok(layer)
        });
        let feed = async move {
            loop {
                let data = tokio::select! {
                    biased;
                    () = pieces.closed() => return Ok(()),
                    data = response.data() => data?,
                };
                let is_end = data.is_none();
                if pieces.send(data.map_or(Chunk::End, Chunk::Data)).await.is_err() || is_end {
                    return io::Result::Ok(());
                }
            }
        };
        match tokio::join!(feed, take) {
            (Err(error), Err(_)) => Err(error),
            (_, taken) => Ok(taken),
        }
    }

    fn take_delta(
        &self,
        source: impl Read + Send,
        form: Form,
        base: &Base,
        needs_blob: bool,
    ) -> Result<Option<LayerRef>> {
        let (store, diff_id) = (&*self.store, self.diff_id);
        let failed = |source| Error::Layer { layer: diff_id.to_string(), source };
        let chain_lock = store.chain_lock(&self.chain);
        let _guard = chain_lock.lock();
        let copy = store.content.ingest()?;
        let spool = self.spool(form, &copy)?;
        let tar =
            Decoder::new(Copying { source, copy }, base).map_err(|error| failed(LayerError::Read(error)))?;
        // A layer that is already unpacked may lack the metadata from which its tar is rebuilt.
        let size = if needs_blob || store.catalog.read().layers.contains_key(&self.chain) {
            let expected = Expected { digest: Some(diff_id), size: None, diff_id: Some(diff_id) };
            self.unpack(tar, store.content.ingest()?, &expected)?;
            store.content.size(&diff_id)?
        } else {
            let mut size = None;
            let made = store.make_layer(&self.chain, |diff| {
                match take_plain(tar, diff, &store.limits).map_err(failed)? {
                    layer if layer.diff_id != diff_id => {
                        Err(failed(LayerError::WrongDiffId { expected: diff_id, actual: layer.diff_id }))
                    }
                    layer => {
                        let is_exact = size.insert((layer.tar_size, !layer.content.peculiar)).1;
                        if is_exact { Ok(layer) } else { Err(Error::Interrupted("unpacking a layer")) }
                    }
                }
            });
            match size {
                Some((_, false)) => return Ok(None),
                _ => made.map(|_| size.unwrap_or_default().0)?,
            }
        };
        spool.complete();
        Ok(Some(LayerRef { blob: Descriptor::new(OCI_LAYER, diff_id, size), diff_id }))
    }

    /// Offers the file of `ingest` to other nodes. The caller must hold the chain lock.
    pub(super) fn spool(&self, form: Form, ingest: &Ingest) -> Result<Forwarding<'_>> {
        let guard = SpoolGuard::new(&self.store, self.chain, form, ingest.reader()?);
        self.session.iter().for_each(|session| session.set_forwarded(self.chain, true));
        Ok(Forwarding(self, Some(guard)))
    }
}

/// A spool that the task's own pull forwards.
pub(super) struct Forwarding<'t>(&'t LayerTask, Option<SpoolGuard<'t>>);

impl Forwarding<'_> {
    pub fn complete(mut self) {
        if let Some(guard) = self.1.take() {
            guard.complete();
        }
    }
}

impl Drop for Forwarding<'_> {
    fn drop(&mut self) {
        self.0.session.iter().for_each(|session| session.set_forwarded(self.0.chain, self.0.may_reuse));
    }
}

/// Returns whether an error is this node's, so that another peer would not help.
fn is_local(error: &Error) -> bool {
    let mut causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    let is_full =
        |error: &io::Error| matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    !matches!(error, Error::Layer { .. }) || causes.any(|cause| cause.downcast_ref().is_some_and(is_full))
}

/// A reader that keeps a copy of what it reads.
struct Copying<R> {
    source: R,
    copy: Ingest,
}

impl<R: Read> Read for Copying<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.copy.append(&buffer[..count]).map_err(io::Error::other)?;
        Ok(count)
    }
}
