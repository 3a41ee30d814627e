//! Pulls images from a registry: the manifest, the config, and then two layers at a time. Each layer is
//! downloaded, verified, stored and unpacked in one pass.
//!
//! Dropping the future cancels the pull. Completed layers are kept, and the next pull resumes partial
//! downloads.

use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::digest::{Digest, ImageId};
use gantry_model::json;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::catalog::{Change, FLUSH_IMMEDIATELY, ImageRecord, LayerRef, chain_of, lead, source_changes};
use crate::client::{Access, Client, ClientError, Credentials, FetchedManifest, Registries, RegistryAuth};
use crate::error::{Error, Result};
use crate::oci::{
    DOCKER_INDEX, DOCKER_MANIFEST, Descriptor, ImageConfig, Index, MAX_CONFIG, MAX_LAYERS, Manifest,
    OCI_INDEX, OCI_MANIFEST, is_index,
};
use crate::p2p::{Peers, Resolved, Session};
use crate::progress::{LayerStatus, Progress, ProgressSink};
use crate::store::Store;
use crate::store::lease::Lease;

mod cache;
mod credential_helper;
mod download;
mod from_peers;
mod layout;
mod plugin;
mod private;
mod verify;

pub use cache::RemoteCache;
use credential_helper::credentials_from;
use download::LayerTask;
pub use layout::LayoutImage;
pub use plugin::{PluginPackage, RemotePlugin};
pub use verify::VerifiedImage;
pub(crate) use verify::admit;

/// Number of layers pulled concurrently. Two downloads make use of a second CPU core, but a third brings no
/// further speedup.
const LAYER_CONCURRENCY: usize = 2;

/// Options for [`Store::pull`].
#[derive(Clone, Debug, Default)]
pub struct PullOptions {
    /// The platform to pull; `None` selects the host's.
    pub platform: Option<Platform>,
    /// Registry credentials; `None` pulls anonymously.
    pub auth: Option<RegistryAuth>,
    /// Registry connection settings.
    pub registries: Arc<Registries>,
    /// Whether a kubelet asks for the image. See [`ImageRecord::is_kubelets`].
    pub is_for_kubelet: bool,
    /// The other nodes, if the image is for a task. Such a pull also uses the node's credential helpers.
    pub peers: Option<Arc<dyn Peers>>,
    /// Whether other tenants must show that they have access before they can use the image. See
    /// [`Store::is_private`].
    pub is_private: bool,
    /// Identifies the restricted user who asks for the image, if any.
    pub user: Option<String>,
}

/// The result of a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullOutcome {
    /// ID of the pulled image.
    pub image: ImageId,
    /// Digest of the manifest or index that the reference resolved to.
    pub digest: Digest,
    /// Whether the local reference already pointed to this image.
    pub up_to_date: bool,
}

/// The manifest or index that a reference resolves to in its registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteImage {
    /// Media type of the manifest or index.
    pub media_type: String,
    /// Digest of the manifest or index.
    pub digest: Digest,
    /// Size of the manifest or index in bytes.
    pub size: u64,
    /// The available platforms.
    pub platforms: Vec<Platform>,
}

impl Store {
    /// Pulls an image. A reference without a tag or digest means `latest`.
    ///
    /// # Errors
    ///
    /// Fails if the image cannot be fetched, has no matching platform, violates the signature policy, fails
    /// verification or cannot be stored.
    pub fn pull<'a>(
        self: &'a Arc<Self>,
        reference: &'a Reference,
        options: &'a PullOptions,
        progress: Arc<dyn ProgressSink>,
    ) -> BoxFuture<'a, Result<PullOutcome>> {
        Box::pin(async move {
            let reference = reference.clone().with_default_tag();
            // Keep content from a failed mirror so that the next source can reuse it.
            let _lease = self.narrow_lease();
            let text = format!("Pulling from {}", reference.path());
            progress.report(Progress::Message { id: Some(reference.selector()), text });
            let pulled = self.pull_from_any(&reference, options, &progress).await?;
            self.report_end(&pulled, &progress);
            Ok(pulled.0)
        })
    }

    /// Pulls all tags of a repository, one after the other (`docker pull -a`). Stops at the first failure.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoTags`] if the repository has no tags. Also fails if the tags cannot be listed or
    /// [`Store::pull`] fails for one of them.
    pub async fn pull_all(
        self: &Arc<Self>,
        repository: &Reference,
        options: &PullOptions,
        progress: Arc<dyn ProgressSink>,
    ) -> Result<Vec<PullOutcome>> {
        let tags = self.tags_from_any(repository, options).await?;
        let mut pulled = Vec::with_capacity(tags.len());
        for tag in tags.into_iter().filter(|tag| !is_of_signatures(tag)) {
            let reference = repository.with_tag(&tag)?;
            pulled.push(self.pull(&reference, options, Arc::clone(&progress)).await?);
        }
        Ok(pulled)
    }

    /// Lists a repository's tags. Uses the first mirror that returns at least one tag, falling back to the
    /// registry itself.
    async fn tags_from_any(&self, repository: &Reference, options: &PullOptions) -> Result<Vec<String>> {
        let some = |tags: Vec<String>| match tags.is_empty() {
            true => Err(Error::NoTags(repository.familiar())),
            false => Ok(tags),
        };
        let registries = &options.registries;
        for mirror in registries.before(repository.domain()) {
            let host = mirror.host.clone();
            let tags = async { Client::at_mirror(mirror, repository, registries).await?.tags().await };
            match tags.await.map_err(Error::from).and_then(some) {
                Err(error) => log_mirror_failure(&host, repository, &error),
                found => return found,
            }
        }
        let client = Client::open(repository, Access::Pull, options.auth.clone(), registries).await?;
        some(client.tags().await?)
    }

    /// Tries to pull the whole image from other nodes, then from each mirror in turn, and finally from the
    /// upstream registry. Even with a registry's manifest, layers come from other nodes if possible.
    async fn pull_from_any(
        self: &Arc<Self>,
        reference: &Reference,
        options: &PullOptions,
        progress: &Arc<dyn ProgressSink>,
    ) -> Result<(PullOutcome, String)> {
        let mut pull = Pull { store: self, reference, options, progress, session: None };
        if let Some(pulled) = pull.without_registry(false).await {
            return Ok(pulled);
        }
        let pulled = pull.with_any_registry().await;
        match (pulled, pull.session.take().and_then(|session| session.last_error())) {
            // A slow peer is better than none.
            (Err(error), Some(reason)) => {
                pull.without_registry(true).await.ok_or(Error::NoSource { reason, source: Box::new(error) })
            }
            (pulled, _) => pulled,
        }
    }

    /// Looks up an image in its registry without pulling the image. Used by `docker manifest` and to pin a
    /// service's image to a digest.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable or denies access, or the manifest or config is missing or
    /// invalid.
    pub async fn remote(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
    ) -> Result<RemoteImage> {
        let reference = reference.clone().with_default_tag();
        for mirror in registries.before(reference.domain()) {
            let host = mirror.host.clone();
            let result = match Client::at_mirror(mirror, &reference, registries).await {
                Ok(client) => self.remote_at(&client, &reference).await,
                Err(error) => Err(error.into()),
            };
            match result {
                Err(error) if next_may_do_better(&error) => log_mirror_failure(&host, &reference, &error),
                other => return other,
            }
        }
        let client = Client::open(&reference, Access::Pull, auth, registries).await?;
        self.remote_at(&client, &reference).await
    }

    async fn remote_at(&self, client: &Client, reference: &Reference) -> Result<RemoteImage> {
        let fetched = client.manifest(&reference.selector()).await?;
        let media_type = media_type_of(&fetched, reference)?;
        let platforms = if is_index(&media_type) {
            let index: Index = parse(&fetched.content, "index", reference)?;
            let platforms = index.manifests.iter().filter_map(|entry| entry.platform.as_ref());
            platforms.filter(|platform| platform.os != "unknown").map(|platform| platform.normal()).collect()
        } else {
            let manifest: Manifest = parse(&fetched.content, "manifest", reference)?;
            let (config, _) = self.fetch_config(client, reference, &manifest).await?;
            vec![config.platform()]
        };
        Ok(RemoteImage { media_type, digest: fetched.digest, size: fetched.content.len() as u64, platforms })
    }

    fn report_end(&self, (pulled, name): &(PullOutcome, String), progress: &Arc<dyn ProgressSink>) {
        let message = |text| progress.report(Progress::Message { id: None, text });
        message(format!("Digest: {}", pulled.digest));
        message(match pulled.up_to_date {
            true => format!("Status: Image is up to date for {name}"),
            false => format!("Status: Downloaded newer image for {name}"),
        });
    }

    async fn fetch_config(
        &self,
        client: &Client,
        reference: &Reference,
        manifest: &Manifest,
    ) -> Result<(ImageConfig, Vec<u8>)> {
        let descriptor = &manifest.config;
        // Image IDs are not secret, so knowing an ID must not be enough for a registry to claim a local
        // image.
        let knows_layers = self.catalog.read().images.get(&descriptor.digest).is_some_and(|image| {
            image
                .layers
                .iter()
                .map(|layer| layer.blob.digest)
                .eq(manifest.layers.iter().map(|layer| layer.digest))
        });
        let stored = knows_layers.then(|| self.content.read(&descriptor.digest, MAX_CONFIG));
        let raw = match stored {
            Some(Ok(raw)) => raw,
            _ => client.small_blob(&descriptor.digest, MAX_CONFIG).await?,
        };
        if descriptor.size > 0 && raw.len() as u64 != descriptor.size {
            return Err(Error::Document {
                document: "configuration",
                image: reference.familiar(),
                what: format!("its size is {} bytes, expected {}", raw.len(), descriptor.size),
            });
        }
        let config = parse(&raw, "configuration", reference)?;
        Ok((config, raw))
    }

    /// Returns `original` if the store has all of its blobs. A layer that was rebuilt from an older one has
    /// the same diff ID but no blob, and needs a manifest that says so.
    fn manifest_for(
        &self,
        original: Descriptor,
        manifest: &Manifest,
        config_size: u64,
        layers: &[LayerRef],
    ) -> Result<Descriptor> {
        match manifest.layers.iter().map(|it| it.digest).eq(layers.iter().map(|it| it.blob.digest)) {
            true => Ok(original),
            false => self.make_manifest(manifest.config.digest, config_size, layers),
        }
    }

    /// Stores the manifests and config, and records the image and its names. Performs blocking I/O.
    fn finish(&self, done: FinishedPull) -> Result<(PullOutcome, String)> {
        self.complete_layers(&chain_of(&done.layers))?;
        let id = self.content.put(&done.raw)?;
        self.content.put(&done.fetched.content)?;
        self.content.put(&done.top.content)?;
        let image = ImageId::new(id);
        let media_type = done.fetched.media_type.as_str();
        let original = Descriptor::new(media_type, done.fetched.digest, done.fetched.content.len() as u64);
        let manifest = self.manifest_for(original, &done.manifest, done.raw.len() as u64, &done.layers)?;
        let Resolved { documents, credentials, .. } = &*done.resolved;
        let documents = match documents.has_signatures() || manifest.digest != done.fetched.digest {
            true => Some(self.content.put(&serde_json::to_vec(documents).unwrap_or_default())?),
            false => None,
        };
        let record = ImageRecord {
            tagged: Some(Timestamp::now()),
            ..ImageRecord::new(manifest, done.raw.len() as u64, done.layers)
        };
        let reference = &done.reference;
        let blobs: Vec<Digest> = done.manifest.layers.iter().map(|layer| layer.digest).collect();
        let is_index = !manifest_is_direct(&done.top, &done.fetched);
        let up_to_date = self.catalog.change_unsynced(FLUSH_IMMEDIATELY, |state| {
            let pin = reference.with_digest(done.top.digest);
            let name = if reference.digest().is_some() { &pin } else { reference };
            let known = state.images.get(&id);
            let up_to_date = known.is_some() && state.images_of(name).contains(&image);
            // Keep the variants already pulled from this index. The image for the host's platform becomes the
            // default.
            let mut images = if is_index { state.images_of(&pin) } else { Vec::new() };
            images.retain(|other| *other != image);
            images.insert(if done.runs_here { 0 } else { images.len() }, image);
            let parent = known.and_then(|known| known.parent);
            let stored = known.map_or(record.stored, |known| known.stored);
            let statements = known.and_then(|known| known.statements.clone());
            let mut remote = known.map(|known| known.remote.clone()).unwrap_or_default();
            remote.insert(name.familiar());
            let is_kubelets = done.is_for_kubelet && known.is_none_or(|known| known.is_kubelets);
            let mut origins = known.map(|known| known.origins.clone()).unwrap_or_default();
            let origin = origins.entry(pin.familiar()).or_default();
            origin.accept(credentials);
            origin.documents = documents.or(origin.documents);
            let private_to = match known {
                _ if !done.is_private => None,
                Some(known) => known.private_to.clone(),
                None => Some(BTreeSet::new()),
            };
            let private_to = private_to.map(|users| users.into_iter().chain(done.user.clone()).collect());
            let record = ImageRecord {
                parent,
                stored,
                statements,
                remote,
                is_kubelets,
                origins,
                private_to,
                ..record.clone()
            };
            let mut changes = vec![Change::PutImage(id, Box::new(record))];
            changes.extend(lead(state, &pin, &images));
            if name != &pin {
                changes.extend(lead(state, name, &images));
            }
            changes.extend(source_changes(state, &blobs, &reference.name()));
            Ok::<_, Error>((changes, up_to_date))
        })?;
        Ok((PullOutcome { image, digest: done.top.digest, up_to_date }, reference.familiar()))
    }
}

/// One pull, which may try several sources.
struct Pull<'a> {
    store: &'a Arc<Store>,
    reference: &'a Reference,
    options: &'a PullOptions,
    progress: &'a Arc<dyn ProgressSink>,
    /// Exists once the image's digest is known, if the pull has peers.
    session: Option<Arc<Session>>,
}

impl Pull<'_> {
    async fn with_any_registry(&mut self) -> Result<(PullOutcome, String)> {
        let Pull { reference, options, .. } = *self;
        let registries = &options.registries;
        for mirror in registries.before(reference.domain()) {
            let host = mirror.host.clone();
            let result = match Client::at_mirror(mirror, reference, registries).await {
                Ok(client) => self.with_registry(client).await,
                Err(error) => Err(error.into()),
            };
            match result {
                Err(error) if next_may_do_better(&error) => log_mirror_failure(&host, reference, &error),
                other => return other,
            }
        }
        let helper = options.credential_helper(reference).cloned();
        let has_auth = options.auth.as_ref().is_some_and(|auth| !auth.is_empty());
        if has_auth || helper.is_none() {
            let client = Client::open(reference, Access::Pull, options.auth.clone(), registries).await?;
            match self.with_registry(client).await {
                // The service's token may have expired.
                Err(Error::Client(ClientError::Denied { .. })) if helper.is_some() => {}
                other => return other,
            }
        }
        let (program, registry) = (helper.unwrap_or_default(), reference.domain().to_owned());
        let auth =
            blocking("running a credential helper", move || credentials_from(&program, &registry)).await?;
        let mut client = Client::open(reference, Access::Pull, Some(auth), registries).await?;
        client.credentials = Credentials::from_helper();
        self.with_registry(client).await
    }

    async fn with_registry(&mut self, client: Client) -> Result<(PullOutcome, String)> {
        let credentials = client.credentials;
        self.with_documents(client.recording(), |key| vec![credentials.for_image(key)]).await
    }

    /// `accepted` returns the fingerprints that the registry has accepted for the image with a given key.
    async fn with_documents(
        &mut self,
        client: Client,
        accepted: impl FnOnce(&str) -> Vec<Digest>,
    ) -> Result<(PullOutcome, String)> {
        let Pull { store, reference, options, .. } = *self;
        let lease = store.narrow_lease();
        let top = client.manifest(&reference.selector()).await?;
        let platform = options.platform.clone().unwrap_or_else(Platform::host);
        let (fetched, manifest) = choose_at(&client, reference, &top, &platform).await?;
        verify::admit(&client, reference, (&top, &fetched), &options.registries).await?;
        check_is_image(reference, &manifest)?;
        lease.claim([top.digest, fetched.digest, manifest.config.digest]);
        let (config, raw) = store.fetch_config(&client, reference, &manifest).await?;
        check_layers(reference, &manifest, &config)?;
        if manifest_is_direct(&top, &fetched)
            && options.platform.as_ref().is_some_and(|wanted| !runs(wanted, &config))
        {
            return Err(Error::OtherPlatform {
                reference: reference.familiar(),
                found: config.platform().to_string(),
                wanted: platform.to_string(),
            });
        }
        let manifest = with_sizes(&client, manifest).await?;
        let key = reference.with_digest(top.digest).familiar();
        let credentials = accepted(&key);
        if let Some(peers) =
            options.peers.as_ref().filter(|_| self.session.as_ref().is_none_or(|it| it.key != key))
        {
            self.session = Some(Session::new(store, key, peers));
        }
        let (layers, resolved) = self.layers(client, &lease, &manifest, (&config, &raw), credentials).await?;
        let (runs_here, is_for_kubelet) = (runs(&Platform::host(), &config), options.is_for_kubelet);
        let reference = reference.clone();
        let pulled = FinishedPull {
            reference,
            top,
            fetched,
            manifest,
            raw,
            layers,
            runs_here,
            is_for_kubelet,
            is_private: options.is_private,
            user: options.user.clone(),
            resolved,
        };
        let store = Arc::clone(store);
        blocking("recording the image", move || {
            // Move the lease into the task, which keeps running if the pull is canceled.
            let _lease = lease;
            store.finish(pulled)
        })
        .await
    }

    /// Gets the layers of a verified manifest, and offers the image to other nodes meanwhile.
    async fn layers(
        &self,
        client: Client,
        lease: &Lease,
        manifest: &Manifest,
        (config, raw): (&ImageConfig, &[u8]),
        credentials: Vec<Digest>,
    ) -> Result<(Vec<LayerRef>, Arc<Resolved>)> {
        let pairs = manifest.layers.iter().cloned().zip(config.rootfs.diff_ids.iter().copied());
        let wanted: Vec<LayerRef> = pairs.map(|(blob, diff_id)| LayerRef { blob, diff_id }).collect();
        let (chain, mut documents) = (chain_of(&wanted), client.documents());
        documents.add_blob(raw);
        let layers = chain.iter().copied().zip(wanted.iter().map(|layer| layer.blob.size)).collect();
        let resolved = Arc::new(Resolved { documents, credentials, layers });
        self.session.iter().for_each(|session| session.set_resolved(Arc::clone(&resolved)));
        let previous = self.previous_layers(lease, &manifest.config.digest);
        self.store.reserve_space(lease, &wanted).await;
        let (client, in_flight) = (Arc::new(client), Arc::new(Semaphore::new(LAYER_CONCURRENCY)));
        let mut tasks = JoinSet::new();
        for (index, (layer, chain)) in wanted.iter().zip(chain).enumerate() {
            // Instructions may have been added before or after this layer's.
            let places = [Some(index), (index + previous.len()).checked_sub(wanted.len())];
            let task = LayerTask {
                store: Arc::clone(self.store),
                client: Arc::clone(&client),
                descriptor: layer.blob.clone(),
                diff_id: layer.diff_id,
                chain,
                progress: Arc::clone(self.progress),
                session: self.session.clone(),
                may_reuse: self.may_reuse(&layer.diff_id),
                older: places.into_iter().filter_map(|place| previous.get(place?).copied()).collect(),
            };
            // Clients such as Ansible take this status to mean that the image has changed.
            if !self.store.catalog.read().layers.contains_key(&chain) {
                task.report(LayerStatus::PullingFsLayer, 0);
            }
            let in_flight = Arc::clone(&in_flight);
            tasks.spawn(async move {
                let _turn = in_flight.acquire_owned().await.map_err(|_| Error::Interrupted("the pull"))?;
                task.run().await.map(|layer| (index, layer))
            });
        }
        tracing::debug!(image = %self.reference, layers = wanted.len(), "pulling layers");
        let mut layers: Vec<Option<LayerRef>> = vec![None; wanted.len()];
        while let Some(done) = tasks.join_next().await {
            // Returning on the first failure drops the set, which aborts the remaining tasks.
            let (index, layer) = done.map_err(|_| Error::Interrupted("pulling a layer"))??;
            layers[index] = Some(layer);
        }
        Ok((layers.into_iter().flatten().collect(), resolved))
    }
}

/// Selects the manifest for `platform`. If `top` is an index, returns the listed manifest that best matches
/// the platform. If `top` is already a manifest, returns `top`.
async fn choose<F: Future<Output = Result<FetchedManifest>>>(
    read: impl Fn(Digest) -> F,
    reference: &Reference,
    top: &FetchedManifest,
    platform: &Platform,
) -> Result<(FetchedManifest, Manifest)> {
    let mut document = top.clone();
    // Indexes can be nested, but no legitimate image nests them deeper than this.
    for _ in 0..4 {
        let media_type = media_type_of(&document, reference)?;
        if !is_index(&media_type) {
            document.media_type = media_type;
            let manifest = parse(&document.content, "manifest", reference)?;
            return Ok((document, manifest));
        }
        let index: Index = parse(&document.content, "index", reference)?;
        let chosen = best_fit(&index, platform).ok_or_else(|| Error::NoMatchingPlatform {
            reference: reference.familiar(),
            wanted: platform.to_string(),
            offered: offered(&index),
        })?;
        document = read(chosen.digest).await?;
    }
    Err(Error::Document {
        document: "index",
        image: reference.familiar(),
        what: "indexes are nested too deeply".to_owned(),
    })
}

/// Selects the manifest for `platform`, fetching child manifests from the registry.
async fn choose_at(
    client: &Client,
    reference: &Reference,
    top: &FetchedManifest,
    platform: &Platform,
) -> Result<(FetchedManifest, Manifest)> {
    let read = |digest: Digest| async move { Ok(client.manifest(&digest.to_string()).await?) };
    choose(read, reference, top, platform).await
}

/// A downloaded image that is ready to be recorded.
struct FinishedPull {
    reference: Reference,
    top: FetchedManifest,
    fetched: FetchedManifest,
    manifest: Manifest,
    raw: Vec<u8>,
    layers: Vec<LayerRef>,
    runs_here: bool,
    is_for_kubelet: bool,
    is_private: bool,
    user: Option<String>,
    resolved: Arc<Resolved>,
}

/// Queries the registry for layer sizes missing from the manifest.
async fn with_sizes(client: &Client, mut manifest: Manifest) -> Result<Manifest> {
    let nothing = Digest::from_content(b"");
    for layer in manifest.layers.iter_mut().filter(|layer| layer.size == 0 && layer.digest != nothing) {
        layer.size = client.blob_size(layer).await?;
    }
    Ok(manifest)
}

/// Runs blocking work on a thread of its own. A panic becomes an error.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(|_| Error::Interrupted(what))?
}

/// Returns whether to try the next source after a mirror fails with `error`. The next source is another
/// mirror or the upstream registry. A platform mismatch returns `false`, because every source would report
/// the same mismatch.
fn next_may_do_better(error: &Error) -> bool {
    !matches!(error, Error::NoMatchingPlatform { .. } | Error::OtherPlatform { .. })
}

fn log_mirror_failure(mirror: &str, reference: &Reference, error: &Error) {
    tracing::warn!(mirror, image = %reference, reason = gantry_model::error::chain(&error), "mirror request failed; trying the next registry");
}

fn manifest_is_direct(top: &FetchedManifest, fetched: &FetchedManifest) -> bool {
    top.digest == fetched.digest
}

fn runs(wanted: &Platform, config: &ImageConfig) -> bool {
    wanted.rank(&config.platform()).is_some()
}

fn parse<T: serde::de::DeserializeOwned>(
    content: &[u8],
    document: &'static str,
    reference: &Reference,
) -> Result<T> {
    crate::oci::read(content).map_err(|error| Error::Document {
        document,
        image: reference.familiar(),
        what: error.to_string(),
    })
}

/// The fields that distinguish an index from a manifest.
#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ManifestProbe {
    schema_version: u64,
    media_type: String,
    manifests: Option<json::Value>,
    config: Option<json::Value>,
    layers: Option<json::Value>,
}

/// Determines a document's media type. Uses its `mediaType` field first, then the `Content-Type` header, and
/// finally infers the type from the fields that are present.
fn media_type_of(document: &FetchedManifest, reference: &Reference) -> Result<String> {
    let head: ManifestProbe = parse(&document.content, "manifest", reference)?;
    let wrong = |what: &str| Error::Document {
        document: "manifest",
        image: reference.familiar(),
        what: what.to_owned(),
    };
    if head.schema_version == 1 {
        return Err(wrong(
            "the manifest has schema version 1, which is no longer supported; push the image again",
        ));
    }
    if !matches!(head.schema_version, 0 | 2) {
        return Err(wrong(&format!("schemaVersion: {} is not supported", head.schema_version)));
    }
    let (index, manifest) = (head.manifests.is_some(), head.config.is_some() || head.layers.is_some());
    if index && manifest {
        // Different clients could interpret an ambiguous document differently (CVE-2021-41190).
        return Err(wrong("the document is ambiguous because it is both an index and a manifest"));
    }
    let known = |text: &str| [OCI_INDEX, DOCKER_INDEX, OCI_MANIFEST, DOCKER_MANIFEST].contains(&text);
    let fits = |text: &str| known(text) && (!index && !manifest || is_index(text) == index);
    match (head.media_type.as_str(), document.media_type.as_str()) {
        (own, _) if fits(own) => Ok(own.to_owned()),
        (own, _) if known(own) => Err(wrong(&format!("mediaType: {own:?} does not match the content"))),
        (_, sent) if fits(sent) => Ok(sent.to_owned()),
        _ if index => Ok(OCI_INDEX.to_owned()),
        _ if manifest => Ok(OCI_MANIFEST.to_owned()),
        ("", _) => Err(wrong("the document is neither an index nor a manifest")),
        (own, _) => Err(wrong(&format!("mediaType: {own:?} is neither an index nor a manifest type"))),
    }
}

/// Returns the index entry that best matches `platform`. Attestation entries do not match, because their
/// platform is `unknown/unknown`.
fn best_fit<'a>(index: &'a Index, platform: &Platform) -> Option<&'a Descriptor> {
    let ranked = index.manifests.iter().enumerate().filter_map(|(position, entry)| {
        let rank = match &entry.platform {
            // Some tools write an empty platform instead of omitting it.
            Some(found) if !found.os.is_empty() || !found.architecture.is_empty() => {
                platform.rank(&found.normal())?
            }
            _ => u32::MAX,
        };
        Some((rank, position, entry))
    });
    ranked.min_by_key(|(rank, position, _)| (*rank, *position)).map(|(.., entry)| entry)
}

fn offered(index: &Index) -> String {
    let platforms = index.manifests.iter().filter_map(|entry| entry.platform.as_ref());
    let known =
        platforms.filter(|platform| platform.os != "unknown").map(|platform| platform.normal().to_string());
    let list: Vec<String> = known.take(50).collect();
    if list.is_empty() { "no entry for any platform".to_owned() } else { list.join(", ") }
}

fn check_is_image(reference: &Reference, manifest: &Manifest) -> Result<()> {
    manifest.check_is_image().map_err(|error| Error::Document {
        document: "manifest",
        image: reference.familiar(),
        what: error.to_string(),
    })
}

fn check_layers(reference: &Reference, manifest: &Manifest, config: &ImageConfig) -> Result<()> {
    let wrong = |what: String| Error::Document { document: "manifest", image: reference.familiar(), what };
    let (layers, diff_ids) = (manifest.layers.len(), config.rootfs.diff_ids.len());
    if layers != diff_ids {
        return Err(wrong(format!(
            "layer count mismatch: {layers} in the manifest, {diff_ids} in the configuration"
        )));
    }
    if layers > MAX_LAYERS {
        return Err(wrong(format!(
            "the image has {layers} layers, but at most {MAX_LAYERS} layers can be mounted"
        )));
    }
    Ok(())
}

/// Returns whether a tag has the form `sha256-DIGEST[.suffix]`, which holds signatures rather than an image.
fn is_of_signatures(tag: &str) -> bool {
    let digest = tag.split('.').next().unwrap_or_default().strip_prefix("sha256-");
    digest.is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|digit| digit.is_ascii_hexdigit()))
}
