//! Manifest validation and storage. A pushed manifest is accepted only if the content that it references
//! already exists. From then on, that content is protected from garbage collection.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use gantry_images::oci::{
    self, DOCKER_INDEX, DOCKER_MANIFEST, Descriptor, Index, MAX_MANIFEST, Manifest, OCI_INDEX, OCI_MANIFEST,
};
use gantry_model::digest::Digest;
use gantry_model::json;
use gantry_model::reference::valid_tag;

use crate::Registry;
use crate::events::RegistryEvent;
use crate::outbox::{Change, ChangeKind, PendingChange};
use crate::problem::Problem;
use crate::repository::Name;

type Result<T> = std::result::Result<T, Problem>;

/// The tag or digest that identifies a manifest within a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// A tag, such as `latest`.
    Tag(String),
    /// A manifest digest.
    Digest(Digest),
}

impl Selector {
    /// Parses the last segment of a manifest URL.
    ///
    /// # Errors
    ///
    /// Returns [`Problem::DigestInvalid`] for a malformed digest and [`Problem::ManifestInvalid`] for a
    /// malformed tag.
    pub fn parse(text: &str) -> Result<Selector> {
        if text.contains(':') {
            let digest = Digest::parse(text).map_err(|error| Problem::DigestInvalid(error.to_string()))?;
            return Ok(Selector::Digest(digest));
        }
        match valid_tag(text) {
            true => Ok(Selector::Tag(text.to_owned())),
            false => Err(Problem::ManifestInvalid("invalid tag".to_owned())),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Selector::Tag(tag) => f.write_str(tag),
            Selector::Digest(digest) => digest.fmt(f),
        }
    }
}

/// The origin of a change, which determines whether it is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeSource {
    /// The change came from a client and must be replicated.
    Client,
    /// The change came from another registry and is not replicated further.
    Registry,
}

/// The digests that a manifest or index references.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    /// The config and layer blobs.
    pub blobs: Vec<Digest>,
    /// The child manifests of an index.
    pub manifests: Vec<Digest>,
    /// The `subject` manifest, if this manifest is a referrer.
    pub subject: Option<Digest>,
}

impl References {
    /// Iterates over the blobs and child manifests, excluding the subject.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Digest> {
        self.blobs.iter().chain(&self.manifests)
    }
}

/// Metadata of a manifest in a repository.
#[derive(Clone, Debug)]
pub struct ServedManifest {
    /// Digest of the manifest.
    pub digest: Digest,
    /// Media type to send as `Content-Type`.
    pub media_type: String,
    /// Size of the manifest in bytes.
    pub size: u64,
    /// When the manifest was stored or last touched.
    pub time: SystemTime,
}

/// The result of storing a manifest.
#[derive(Clone, Debug)]
pub struct StoredManifest {
    /// Digest of the manifest.
    pub digest: Digest,
    /// The `subject` manifest, if this manifest is a referrer.
    pub subject: Option<Digest>,
}

/// Parses a manifest or index and returns the digests it references.
///
/// # Errors
///
/// Returns [`Problem::ManifestInvalid`] if the JSON is malformed, the schema version or media type is
/// unsupported, or the document declares a different media type.
pub fn references(media_type: &str, content: &[u8]) -> Result<References> {
    let invalid = |error: json::Error| Problem::ManifestInvalid(error.to_string());
    match media_type {
        OCI_MANIFEST | DOCKER_MANIFEST => {
            let manifest: Manifest = oci::read(content).map_err(invalid)?;
            check_head(manifest.schema_version, manifest.media_type.as_deref(), media_type)?;
            // Non-distributable layers are not stored in registries.
            let layers = manifest
                .layers
                .iter()
                .filter(|layer| !layer.is_non_distributable())
                .map(|layer| layer.digest);
            let blobs = [manifest.config.digest].into_iter().chain(layers).collect();
            let subject = manifest.subject.map(|subject| subject.digest);
            Ok(References { blobs, manifests: Vec::new(), subject })
        }
        OCI_INDEX | DOCKER_INDEX => {
            let index: Index = oci::read(content).map_err(invalid)?;
            check_head(index.schema_version, index.media_type.as_deref(), media_type)?;
            let manifests = index.manifests.iter().map(|entry| entry.digest).collect();
            let subject = index.subject.map(|subject| subject.digest);
            Ok(References { blobs: Vec::new(), manifests, subject })
        }
        other => {
            let known: String = other.chars().take(100).collect();
            Err(Problem::ManifestInvalid(format!("media type {known:?} is not a manifest or index type")))
        }
    }
}

fn check_head(schema: u32, own: Option<&str>, sent: &str) -> Result<()> {
    // Other registries accept a missing `schemaVersion`; the media type identifies the format.
    if !matches!(schema, 0 | 2) {
        return Err(Problem::ManifestInvalid(format!("schema version {schema} is not supported")));
    }
    match own {
        Some(own) if own != sent => {
            Err(Problem::ManifestInvalid(format!("mediaType {own:?} does not match Content-Type {sent:?}")))
        }
        _ => Ok(()),
    }
}

/// Formats a reference as `name:tag` or `name@digest`.
fn reference(name: &Name, selector: &Selector) -> String {
    match selector {
        Selector::Tag(tag) => format!("{}:{tag}", name.as_str()),
        Selector::Digest(digest) => format!("{}@{digest}", name.as_str()),
    }
}

impl Registry {
    /// Looks up a manifest by tag or digest.
    pub(crate) async fn find(
        self: &Arc<Self>,
        name: &Name,
        selector: &Selector,
    ) -> Result<Option<ServedManifest>> {
        let (name, selector) = (name.clone(), selector.clone());
        self.blocking(move |registry| {
            let digest = match selector {
                Selector::Digest(digest) => Some(digest),
                Selector::Tag(tag) => registry.repositories.tag(&name, &tag)?,
            };
            let Some(digest) = digest else { return Ok(None) };
            let Some((media_type, time)) = registry.repositories.manifest(&name, &digest)? else {
                return Ok(None);
            };
            Ok(registry.storage.stat(&digest)?.map(|stat| ServedManifest {
                digest,
                media_type,
                size: stat.size,
                time,
            }))
        })
        .await
    }

    /// Reads a manifest and verifies its digest. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the manifest is missing, unreadable, too large or does not match `digest`.
    pub fn read_manifest(&self, digest: &Digest) -> Result<Vec<u8>> {
        self.storage.document(digest, MAX_MANIFEST)
    }

    /// Reads a manifest, returning `None` if it is missing or corrupt. Storage failures are still errors.
    fn read_if_sound(&self, digest: &Digest) -> Result<Option<Vec<u8>>> {
        match self.read_manifest(digest) {
            Err(error @ (Problem::BlobUnknown(_) | Problem::DigestInvalid(_))) => {
                tracing::error!(%digest, %error, "registry manifest is missing or corrupt");
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// Returns the digests that a stored manifest references. The result is empty if the manifest is missing
    /// or corrupt. Performs blocking I/O.
    pub(crate) fn references_of(&self, digest: &Digest, media_type: &str) -> Result<References> {
        let content = self.read_if_sound(digest)?;
        Ok(content.and_then(|content| references(media_type, &content).ok()).unwrap_or_default())
    }

    /// Validates and stores a manifest. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the manifest is invalid, does not match the digest in `selector`, references content that is
    /// not in the repository, or cannot be written.
    pub fn put_manifest(
        &self,
        name: &Name,
        selector: &Selector,
        media_type: &str,
        content: &[u8],
        author: ChangeSource,
    ) -> Result<StoredManifest> {
        let digest = Digest::from_content(content);
        if let Selector::Digest(expected) = selector
            && *expected != digest
        {
            let text = format!("provided digest {expected} does not match the manifest's digest {digest}");
            return Err(Problem::DigestInvalid(text));
        }
        let references = references(media_type, content)?;
        // Prevent garbage collection between validating the references and recording the manifest.
        let _pass = self.gc_lock.keep(references.all().copied().chain([digest]));
        for blob in &references.blobs {
            if !self.repositories.has_blob(name, blob)? || !self.storage.touch(blob)? {
                return Err(Problem::ManifestBlobUnknown(blob.to_string()));
            }
        }
        for child in &references.manifests {
            if self.repositories.manifest(name, child)?.is_none() || !self.storage.touch(child)? {
                return Err(Problem::ManifestBlobUnknown(child.to_string()));
            }
        }
        let tags = if let Selector::Tag(tag) = selector { vec![tag.clone()] } else { Vec::new() };
        let _notes = self.record_change(name, ChangeKind::Push, Some(digest), tags, author)?;
        self.store_manifest(name, selector, media_type, content, &references)?;
        if matches!(selector, Selector::Digest(_)) && references.subject.is_none() {
            // The manifest may belong to an index that has not been pushed yet.
            self.blob_leases.make(name, &digest);
        }
        self.notify(RegistryEvent::Pushed(reference(name, selector)));
        Ok(StoredManifest { digest, subject: references.subject })
    }

    /// Stores a manifest fetched from the upstream registry, even if the referenced content is not cached
    /// yet. Performs blocking I/O.
    pub(crate) fn cache_manifest(
        &self,
        name: &Name,
        selector: &Selector,
        kind: &str,
        content: &[u8],
    ) -> Result<()> {
        self.store_manifest(name, selector, kind, content, &references(kind, content)?)
    }

    fn store_manifest(
        &self,
        name: &Name,
        selector: &Selector,
        media_type: &str,
        content: &[u8],
        references: &References,
    ) -> Result<()> {
        let digest = Digest::from_content(content);
        let _pass = self.gc_lock.keep([digest]);
        let mut intake = self.storage.blob_writer()?;
        intake.append(content)?;
        intake.commit(&digest)?;
        if let Some(subject) = &references.subject {
            self.repositories.put_referrer(name, subject, &digest)?;
        }
        let recorded = self.repositories.put_manifest(name, &digest, media_type).and_then(|()| {
            let Selector::Tag(tag) = selector else { return Ok(()) };
            // Touch the manifest that loses the tag: retention counts from the loss of the last tag.
            if let Some(former) = self.repositories.tag(name, tag)?.filter(|former| *former != digest) {
                self.touch_manifest(name, &former)?;
            }
            self.repositories.put_tag(name, tag, &digest)
        });
        let relied = references.all().chain([&digest]);
        match recorded {
            // Release the leases last, so that a concurrent mark phase sees either the manifest or the
            // leases.
            Ok(()) => self.blob_leases.fulfil(name, relied),
            // A failed write may have taken effect, or may still do so.
            Err(_) => relied.for_each(|digest| self.blob_leases.make(name, digest)),
        }
        recorded
    }

    /// Sets a manifest's timestamp to now, if the manifest exists. Performs blocking I/O.
    pub(crate) fn touch_manifest(&self, name: &Name, digest: &Digest) -> Result<()> {
        let _pass = self.gc_lock.keep([*digest]);
        match self.repositories.manifest(name, digest)? {
            Some((media_type, _)) => self.repositories.put_manifest(name, digest, &media_type),
            None => Ok(()),
        }
    }

    /// Records a change in every replica's outbox before the change is applied.
    fn record_change(
        &self,
        name: &Name,
        operation: ChangeKind,
        digest: Option<Digest>,
        tags: Vec<String>,
        author: ChangeSource,
    ) -> Result<Vec<PendingChange<'_>>> {
        self.forget_former_replicas()?;
        let change = Change { repository: name.as_str().to_owned(), act: operation, digest, tags };
        self.outboxes
            .iter()
            .filter(|_| author == ChangeSource::Client)
            .map(|outbox| outbox.record(&change))
            .collect()
    }

    /// If `selector` is a tag, deletes only the tag. If `selector` is a digest, deletes the manifest and all
    /// of its tags. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Returns [`Problem::ManifestUnknown`] if the tag or manifest does not exist. Also fails if the storage
    /// cannot be modified.
    pub fn delete_manifest(&self, name: &Name, selector: &Selector, author: ChangeSource) -> Result<()> {
        match selector {
            Selector::Tag(tag) => {
                let former = self.repositories.tag(name, tag)?;
                let former = former.ok_or_else(|| Problem::ManifestUnknown(format!("tag {tag}")))?;
                let _notes = self.record_change(name, ChangeKind::Delete, None, vec![tag.clone()], author)?;
                self.touch_manifest(name, &former)?;
                self.repositories.remove_tag(name, tag)?;
            }
            Selector::Digest(digest) => {
                let known = self.repositories.manifest(name, digest)?;
                let (media_type, _) = known.ok_or_else(|| Problem::ManifestUnknown(digest.to_string()))?;
                let subject = self.references_of(digest, &media_type)?.subject;
                let tags = self.repositories.tagged(name)?.remove(digest).unwrap_or_default();
                let _notes =
                    self.record_change(name, ChangeKind::Delete, Some(*digest), tags.clone(), author)?;
                self.forget_manifest(name, digest, &tags, subject)?;
            }
        }
        self.notify(RegistryEvent::Deleted(reference(name, selector)));
        Ok(())
    }

    /// Removes a manifest from the repository, along with any of `tags` that still point to it.
    pub(crate) fn forget_manifest(
        &self,
        name: &Name,
        digest: &Digest,
        tags: &[String],
        subject: Option<Digest>,
    ) -> Result<()> {
        // Remove tags first: a dangling tag is worse than an untagged manifest.
        for tag in tags {
            if self.repositories.tag(name, tag)? == Some(*digest) {
                self.repositories.remove_tag(name, tag)?;
            }
        }
        self.repositories.remove_manifest(name, digest)?;
        subject.map_or(Ok(()), |subject| self.repositories.remove_referrer(name, &subject, digest))
    }

    /// Returns the descriptors of the referrers of `subject`, skipping corrupt manifests. Performs blocking
    /// I/O.
    ///
    /// # Errors
    ///
    /// Fails if the referrer records or manifests cannot be read from storage.
    pub fn list_referrers(&self, name: &Name, subject: &Digest) -> Result<Vec<Descriptor>> {
        let mut list = Vec::new();
        for digest in self.repositories.referrers(name, subject)? {
            let Some((media_type, _)) = self.repositories.manifest(name, &digest)? else { continue };
            let Some(content) = self.read_if_sound(&digest)? else { continue };
            let mut descriptor = Descriptor::new(&media_type, digest, content.len() as u64);
            let Ok(document) = serde_json::from_slice::<serde_json::Value>(&content) else { continue };
            let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
            // `artifactType` defaults to the config's media type.
            descriptor.artifact_type =
                text(&document["artifactType"]).or_else(|| text(&document["config"]["mediaType"]));
            descriptor.annotations = serde_json::from_value(document["annotations"].clone()).ok();
            list.push(descriptor);
        }
        Ok(list)
    }
}
