//! Pushes an image's layers, config and manifest to a registry.
//!
//! Blobs that the repository already has are skipped. Blobs known to exist in another repository of the same
//! registry are mounted from there.

use futures_util::future::BoxFuture;
use std::sync::Arc;

use gantry_http_client::Upload;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::catalog::{Change, FLUSH_IMMEDIATELY, ImageRecord, lead, source_changes};
use crate::client::{Access, Client, ClientError, Registries, RegistryAuth, backoff};
use crate::content::ContentStore;
use crate::convert::LayerFormat;
use crate::error::{Error, Result};
use crate::oci::{Descriptor, MAX_MANIFEST, OCI_INDEX};
use crate::progress::{LayerStatus, Progress, ProgressSink};
use crate::store::Store;

/// Number of layers uploaded concurrently.
const LAYER_CONCURRENCY: usize = 3;

/// The result of a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushOutcome {
    /// Digest of the manifest, under which the registry stores the image.
    pub digest: Digest,
    /// Size of the manifest in bytes.
    pub size: u64,
    /// The tag that was set, if any.
    pub tag: Option<String>,
    /// A user-facing warning if the image's attestations could not be pushed.
    pub unstated: Option<String>,
}

impl Store {
    /// Pushes the image `reference`. If `platform` is set, pushes only the variant for that platform. If
    /// `platform` is `None`, pushes all variants as an index. The tag defaults to `latest`.
    ///
    /// # Errors
    ///
    /// Fails if the image does not exist or is unreadable, or the registry is unreachable, denies access or
    /// rejects an upload.
    pub fn push<'a>(
        self: &'a Arc<Self>,
        reference: &'a Reference,
        platform: Option<&'a Platform>,
        auth: Option<RegistryAuth>,
        registries: &'a Arc<Registries>,
        progress: Arc<dyn ProgressSink>,
    ) -> BoxFuture<'a, Result<PushOutcome>> {
        Box::pin(async move {
            let reference = reference.clone().with_default_tag();
            let lease = self.narrow_lease();
            let name = reference.to_string();
            let images = match platform {
                Some(platform) => vec![self.for_platform(&name, platform)?],
                None => {
                    self.resolve(&name)?;
                    self.catalog.read().images_of(&reference)
                }
            };
            lease.claim(images.iter().map(ImageId::digest));
            let text = format!("The push refers to repository [{}]", reference.name());
            progress.report(Progress::Message { id: None, text });
            let mut packed = Vec::new();
            for image in &images {
                packed.push((*image, self.packed(*image).await?));
            }
            let client = Arc::new(Client::open(&reference, Access::Push, auth, registries).await?);
            for (image, (record, manifest)) in &packed {
                self.push_blobs(&client, &reference, record, image.digest(), &progress).await?;
                if images.len() > 1 {
                    let selector = record.manifest.digest.to_string();
                    client.put_manifest(&selector, &record.manifest.media_type, manifest).await?;
                }
            }
            let blobs: Vec<Digest> = packed
                .iter()
                .flat_map(|(_, (record, _))| &record.layers)
                .map(|layer| layer.blob.digest)
                .collect();
            let (media_type, document) = match packed.as_slice() {
                [(_, (record, manifest))] => (record.manifest.media_type.as_str(), manifest.clone()),
                _ => (
                    OCI_INDEX,
                    self.index_of(packed.iter().map(|(id, (record, _))| (id, record)), Vec::new())?,
                ),
            };
            let selector = reference.selector();
            client.put_manifest(&selector, media_type, &document).await?;
            let (digest, size) = (self.content.put(&document)?, document.len() as u64);
            self.catalog.change_unsynced(FLUSH_IMMEDIATELY, |state| {
                let mut changes = source_changes(state, &blobs, &reference.name());
                if images.iter().all(|image| state.images.contains_key(&image.digest())) {
                    changes.extend(lead(state, &reference.with_digest(digest), &images));
                }
                for (id, known) in images.iter().filter_map(|id| state.images.get_key_value(&id.digest())) {
                    let mut record = Box::new(known.clone());
                    let pin = reference.with_digest(digest).familiar();
                    record
                        .origins
                        .entry(pin.clone())
                        .or_default()
                        .accept(&[client.credentials.for_image(&pin)]);
                    record.remote.insert(reference.familiar());
                    if *record != *known {
                        changes.push(Change::PutImage(*id, record));
                    }
                }
                Ok::<_, Error>((changes, ()))
            })?;
            let text = format!("{selector}: digest: {digest} size: {size}");
            progress.report(Progress::Message { id: None, text });
            let mut unstated = None;
            for (image, (record, _)) in &packed {
                let sent = self.push_statements(&client, &reference, image, record).await;
                unstated = unstated.or(sent.err().map(|error| {
                    let reason = gantry_model::error::chain(&error);
                    format!(
                        "The image was pushed, but its attestations (provenance, SBOM) were not: {reason}"
                    )
                }));
            }
            Ok(PushOutcome { digest, size, tag: reference.tag().map(str::to_owned), unstated })
        })
    }

    /// Converts an image for a registry, and returns its record and manifest.
    pub(crate) async fn packed(self: &Arc<Self>, image: ImageId) -> Result<(ImageRecord, Vec<u8>)> {
        let store = Arc::clone(self);
        let packing = gantry_task::spawn_blocking(move || store.convert_for_push(image));
        let record = packing.await.map_err(|_| Error::Interrupted("packing the image's layers"))??;
        let manifest = self.content.read(&record.manifest.digest, MAX_MANIFEST)?;
        Ok((record, manifest))
    }

    /// Converts an image and stores the result, so that the next push can reuse it. Performs blocking I/O.
    fn convert_for_push(self: &Arc<Self>, id: ImageId) -> Result<ImageRecord> {
        let lease = self.narrow_lease();
        let stored = self.image(&id)?.record;
        // Recompressing a pulled zstd image would change its digest and invalidate its signatures.
        let format = if stored.remote.is_empty() { LayerFormat::Gzip } else { LayerFormat::Compressed };
        let record = self.convert(&id, stored.clone(), format, &lease)?;
        if record != stored {
            let (manifest, layers) = (record.manifest.clone(), record.layers.clone());
            self.catalog.change(|state| {
                // Re-read the record, because names and timestamps may have changed concurrently.
                let Some(now) = state.images.get(&id.digest()) else { return Ok((Vec::new(), ())) };
                let record = ImageRecord { manifest, layers, ..now.clone() };
                Ok::<_, Error>((vec![Change::PutImage(id.digest(), Box::new(record))], ()))
            })?;
        }
        Ok(record)
    }

    pub(crate) async fn push_blobs(
        self: &Arc<Self>,
        client: &Arc<Client>,
        reference: &Reference,
        record: &ImageRecord,
        config: Digest,
        progress: &Arc<dyn ProgressSink>,
    ) -> Result<()> {
        let in_flight = Arc::new(Semaphore::new(LAYER_CONCURRENCY));
        let mut tasks = JoinSet::new();
        let mut blobs: Vec<Descriptor> = Vec::new();
        for layer in &record.layers {
            // A blob that occurs twice in one image is sent once.
            if !blobs.iter().any(|known| known.digest == layer.blob.digest) {
                blobs.push(layer.blob.clone());
            }
        }
        for blob in blobs {
            let foreign = blob.is_non_distributable() && !blob.urls.is_empty();
            let task = self.push_task(client, reference, blob, Arc::clone(progress));
            if foreign {
                // Non-distributable layers must not be uploaded; the manifest lists their URLs.
                task.report(LayerStatus::Foreign, 0);
                continue;
            }
            task.report(LayerStatus::Preparing, 0);
            let in_flight = Arc::clone(&in_flight);
            tasks.spawn(async move {
                let _turn = in_flight.acquire_owned().await.map_err(|_| Error::Interrupted("the push"))?;
                task.run().await
            });
        }
        while let Some(done) = tasks.join_next().await {
            done.map_err(|_| Error::Interrupted("pushing a layer"))??;
        }
        let config = Descriptor::new("", config, record.config_size);
        self.push_task(client, reference, config, Arc::new(())).run().await
    }

    fn push_task(
        self: &Arc<Self>,
        client: &Arc<Client>,
        reference: &Reference,
        blob: Descriptor,
        progress: Arc<dyn ProgressSink>,
    ) -> PushTask {
        PushTask {
            store: Arc::clone(self),
            client: Arc::clone(client),
            reference: reference.clone(),
            blob,
            progress,
        }
    }
}

struct PushTask {
    store: Arc<Store>,
    client: Arc<Client>,
    reference: Reference,
    blob: Descriptor,
    progress: Arc<dyn ProgressSink>,
}

impl PushTask {
    fn report(&self, status: LayerStatus, current: u64) {
        let total = if current > 0 { self.blob.size } else { 0 };
        self.progress.report(Progress::Layer { id: self.blob.digest.short(), status, current, total });
    }

    async fn run(&self) -> Result<()> {
        let digest = &self.blob.digest;
        if self.client.has_blob(digest).await? {
            self.report(LayerStatus::LayerAlreadyExists, 0);
            return Ok(());
        }
        let source = self.mount_source();
        if let Some(source) = &source {
            self.client.add_source(source);
        }
        let mut attempt = 0;
        loop {
            let Some(location) = self.client.start_upload(digest, source.as_deref()).await? else {
                self.report(LayerStatus::Mounted, 0);
                return Ok(());
            };
            match self.upload(&location).await {
                Ok(()) => break,
                Err(Error::Client(error)) if attempt < error.retries() => {
                    tracing::debug!(%error, blob = %digest, "retrying a blob upload");
                    self.report(LayerStatus::Retrying, 0);
                    backoff(&error, attempt).await;
                    attempt += 1;
                }
                Err(error) => return Err(error),
            }
        }
        self.report(LayerStatus::Pushed, 0);
        Ok(())
    }

    /// Returns another repository in the same registry that is known to contain the blob.
    fn mount_source(&self) -> Option<String> {
        let state = self.store.catalog.read();
        let known = state.sources.get(&self.blob.digest)?;
        let here = self.reference.domain();
        let paths = known.iter().filter_map(|name| name.split_once('/'));
        let found = paths.filter(|(domain, path)| *domain == here && *path != self.reference.path());
        found.map(|(_, path)| path.to_owned()).next()
    }

    async fn upload(&self, location: &str) -> Result<()> {
        let report = |sent| self.report(LayerStatus::Pushing, sent);
        upload_file(&self.client, location, &self.store.content, &self.blob.digest, report).await
    }
}

/// Uploads a stored blob, periodically reporting the number of bytes sent.
pub(crate) async fn upload_file(
    client: &Client,
    location: &str,
    content: &ContentStore,
    digest: &Digest,
    report: impl Fn(u64),
) -> Result<()> {
    let (sent, mut watched) = watch::channel(0);
    let body = Upload::File { path: content.path(digest), size: content.size(digest)?, sent };
    let upload = client.upload(location, digest, &body);
    tokio::pin!(upload);
    let mut pace = tokio::time::interval(std::time::Duration::from_millis(100));
    loop {
        tokio::select! {
            done = &mut upload => {
                return done.map_err(|error: ClientError| error.into());
            }
            _ = pace.tick() => {
                let sent = *watched.borrow_and_update();
                if sent > 0 {
                    report(sent);
                }
            }
        }
    }
}
