//! Manifests are the only documents that the registry understands: everything that they refer to must be
//! here, and stays.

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

/// What a client names a manifest by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// A tag.
    Tag(String),
    /// The digest.
    Digest(Digest),
}

impl Selector {
    /// Parses the last part of a manifest's path.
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

/// Who makes a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeSource {
    /// A client. The replicas hear of it.
    Client,
    /// Another registry, whose change is not passed on.
    Registry,
}

/// What a manifest refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    /// Configuration and layers.
    pub blobs: Vec<Digest>,
    /// Manifests of an index.
    pub manifests: Vec<Digest>,
    /// The manifest that this one is about.
    pub subject: Option<Digest>,
}

impl References {
    /// The blobs and the manifests.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Digest> {
        self.blobs.iter().chain(&self.manifests)
    }
}

/// A manifest as it is served.
#[derive(Clone, Debug)]
pub struct ServedManifest {
    /// Its digest.
    pub digest: Digest,
    /// Its media type.
    pub media_type: String,
    /// Its size in bytes.
    pub size: u64,
    /// When it was stored or touched.
    pub time: SystemTime,
}

/// A manifest that was stored.
#[derive(Clone, Debug)]
pub struct StoredManifest {
    /// Its digest.
    pub digest: Digest,
    /// The manifest that it is about.
    pub subject: Option<Digest>,
}

/// Reads what a manifest refers to.
pub fn references(media_type: &str, content: &[u8]) -> Result<References> {
    let invalid = |error: json::Error| Problem::ManifestInvalid(error.to_string());
    match media_type {
        OCI_MANIFEST | DOCKER_MANIFEST => {
            let manifest: Manifest = oci::read(content).map_err(invalid)?;
            check_head(manifest.schema_version, manifest.media_type.as_deref(), media_type)?;
            // Foreign layers are never in registries.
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
            Err(Problem::ManifestInvalid(format!("media type {known:?} is not one of a manifest or index")))
        }
    }
}

fn check_head(schema: u32, own: Option<&str>, sent: &str) -> Result<()> {
    // Registries accept documents without a version. The type says what they contain.
    if !matches!(schema, 0 | 2) {
        return Err(Problem::ManifestInvalid(format!("schema version {schema} is not supported")));
    }
    match own {
        Some(own) if own != sent => {
            Err(Problem::ManifestInvalid(format!("it says that it is {own:?}, but was sent as {sent:?}")))
        }
        _ => Ok(()),
    }
}

/// How clients write a manifest's name.
fn reference(name: &Name, selector: &Selector) -> String {
    match selector {
        Selector::Tag(tag) => format!("{}:{tag}", name.as_str()),
        Selector::Digest(digest) => format!("{}@{digest}", name.as_str()),
    }
}

impl Registry {
    /// Finds a manifest.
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

    /// Reads a manifest, verified. Blocks.
    pub fn read_manifest(&self, digest: &Digest) -> Result<Vec<u8>> {
        self.storage.document(digest, MAX_MANIFEST)
    }

    /// The same, but a manifest that is missing or damaged is `None`. A storage that fails is still an error.
    fn read_if_sound(&self, digest: &Digest) -> Result<Option<Vec<u8>>> {
        match self.read_manifest(digest) {
            Err(error @ (Problem::BlobUnknown(_) | Problem::DigestInvalid(_))) => {
                tracing::error!(%digest, %error, "a manifest of the registry can't be read");
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// What a stored manifest refers to; nothing if it is missing or damaged. Blocks.
    pub(crate) fn references_of(&self, digest: &Digest, media_type: &str) -> Result<References> {
        let content = self.read_if_sound(digest)?;
        Ok(content.and_then(|content| references(media_type, &content).ok()).unwrap_or_default())
    }

    /// Checks and stores a manifest. Everything that it refers to must be in the repository. Blocks.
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
        // Between the check and the record, none of them is removed.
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
            // It may belong to an index that has not arrived yet.
            self.blob_leases.make(name, &digest);
        }
        self.notify(RegistryEvent::Pushed(reference(name, selector)));
        Ok(StoredManifest { digest, subject: references.subject })
    }

    /// Stores a manifest of the upstream, without what it refers to. Blocks.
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
            // From now on, the manifest that loses the tag ages: the retention counts from the loss of the last tag.
            if let Some(former) = self.repositories.tag(name, tag)?.filter(|former| *former != digest) {
                self.touch_manifest(name, &former)?;
            }
            self.repositories.put_tag(name, tag, &digest)
        });
        let relied = references.all().chain([&digest]);
        match recorded {
            // Only now: a collection that starts to mark sees either the manifest or the claims.
            Ok(()) => self.blob_leases.fulfil(name, relied),
            // A write that has failed may have happened, or may still happen.
            Err(_) => relied.for_each(|digest| self.blob_leases.make(name, digest)),
        }
        recorded
    }

    /// Gives a manifest the current time, as if it was just stored. Does nothing if it is missing. Blocks.
    pub(crate) fn touch_manifest(&self, name: &Name, digest: &Digest) -> Result<()> {
        let _pass = self.gc_lock.keep([*digest]);
        match self.repositories.manifest(name, digest)? {
            Some((media_type, _)) => self.repositories.put_manifest(name, digest, &media_type),
            None => Ok(()),
        }
    }

    /// Tells the outboxes of a change that is about to be made.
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

    /// Takes a tag or a manifest away. Blocks.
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

    /// Removes a manifest from the repository, with those of these tags that still lead to it.
    pub(crate) fn forget_manifest(
        &self,
        name: &Name,
        digest: &Digest,
        tags: &[String],
        subject: Option<Digest>,
    ) -> Result<()> {
        // Tags go first: a tag that leads nowhere would be worse than a manifest without a tag.
        for tag in tags {
            if self.repositories.tag(name, tag)? == Some(*digest) {
                self.repositories.remove_tag(name, tag)?;
            }
        }
        self.repositories.remove_manifest(name, digest)?;
        subject.map_or(Ok(()), |subject| self.repositories.remove_referrer(name, &subject, digest))
    }

    /// Descriptors of the manifests about a subject, as the referrers API lists them. Blocks.
    pub fn list_referrers(&self, name: &Name, subject: &Digest) -> Result<Vec<Descriptor>> {
        let mut list = Vec::new();
        for digest in self.repositories.referrers(name, subject)? {
            let Some((media_type, _)) = self.repositories.manifest(name, &digest)? else { continue };
            let Some(content) = self.read_if_sound(&digest)? else { continue };
            let mut descriptor = Descriptor::new(&media_type, digest, content.len() as u64);
            let Ok(document) = serde_json::from_slice::<serde_json::Value>(&content) else { continue };
            let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
            // An artifact without a type has the type of its configuration.
            descriptor.artifact_type =
                text(&document["artifactType"]).or_else(|| text(&document["config"]["mediaType"]));
            descriptor.annotations = serde_json::from_value(document["annotations"].clone()).ok();
            list.push(descriptor);
        }
        Ok(list)
    }
}
