//! Loads images from a `docker save` archive, an OCI layout, or an archive that is both.
//!
//! The archive is read in one pass, with entries in any order. Every file is stored as a blob, and the images
//! are then assembled from the manifests. Unreferenced blobs are garbage-collected afterward.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use gantry_model::digest::{Digest, ImageId};
use gantry_model::json;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use serde::{Deserialize, Serialize};

use crate::catalog::{ImageRecord, LayerRef};
use crate::content::StoredBlob;
use crate::create::{DigestPolicy, LayerSource};
use crate::error::{Error, Result};
use crate::hasher::Hasher;
use crate::layer::{Decoder, DecompressedReader};
use crate::oci::{
    Compression, Descriptor, ImageConfig, Index, MAX_CONFIG, MAX_LAYERS, MAX_MANIFEST, Manifest, chain_ids,
    is_index,
};
use crate::store::Store;
use crate::tarball::{Kind, TarReader};

mod legacy;

const OPERATION: &str = "load images from the archive";
/// Maximum number of files in an image archive. Docker's legacy format uses three files per layer.
const MAX_FILES: usize = 200_000;

/// Annotation in which containerd stores the full image name of an index entry.
const CONTAINERD_NAME: &str = "io.containerd.image.name";
const OCI_NAME: &str = "org.opencontainers.image.ref.name";

/// An image that was loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedImage {
    /// ID of the loaded image.
    pub image: ImageId,
    /// The tags assigned to the image, in Docker's short form (such as `alpine:latest`).
    pub names: Vec<String>,
}

/// One image in Docker's `manifest.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ArchivedImage {
    pub config: String,
    #[serde(default)]
    pub repo_tags: Vec<String>,
    #[serde(default)]
    pub layers: Vec<String>,
}

impl Store {
    /// Loads the images in an optionally compressed archive, restricted to `platforms` unless that is empty.
    /// Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the archive is unreadable, malformed, incomplete or exceeds the limits, a layer fails
    /// verification, no image matches `platforms`, or the store cannot be written.
    pub fn load(self: &Arc<Self>, archive: impl Read, platforms: &[Platform]) -> Result<Vec<LoadedImage>> {
        let lease = self.lease();
        lease.collect_after();
        let files = self.take_files(archive)?;
        let manifests = self.index_manifests(&files)?;
        let loaded = match files.document(self, "manifest.json")? {
            Some(list) => {
                let list: Vec<ArchivedImage> = parse(&list, "manifest.json")?;
                self.load_list(&files, &list, &manifests, platforms)
            }
            None if manifests.is_empty() => self.load_old(&files)?.ok_or_else(|| {
                Error::archive(
                    OPERATION,
                    "the archive contains no manifest.json or index.json that lists images",
                )
            }),
            None => self.load_layout(&manifests, platforms),
        }?;
        self.unite_loaded(loaded)
    }

    /// Merges loaded images that share a name into one multi-platform image.
    fn unite_loaded(&self, mut loaded: Vec<LoadedImage>) -> Result<Vec<LoadedImage>> {
        let mut groups: BTreeMap<&str, Vec<ImageId>> = BTreeMap::new();
        for (name, image) in loaded.iter().flat_map(|one| one.names.iter().map(|name| (name, one.image))) {
            groups.entry(name).or_default().push(image);
        }
        let mut siblings = BTreeSet::new();
        for (name, images) in groups.into_iter().filter(|(_, images)| images.len() > 1) {
            let main = self.unite(&images, &[Reference::parse(name)?])?;
            siblings.extend(images.into_iter().filter(|image| *image != main));
        }
        loaded.retain(|one| !siblings.contains(&one.image));
        Ok(loaded)
    }

    /// Loads the images listed in `manifest.json` and their variants, optionally filtered by platform.
    fn load_list(
        &self,
        files: &Files,
        list: &[ArchivedImage],
        manifests: &[IndexEntry],
        platforms: &[Platform],
    ) -> Result<Vec<LoadedImage>> {
        let (mut loaded, mut available) = (Vec::new(), BTreeSet::new());
        let mut select = |platform: &Platform| {
            available.insert(platform.to_string());
            is_selected(platforms, platform)
        };
        for image in list {
            let config = files.find(&image.config).ok_or_else(|| missing(&image.config))?;
            if select(&self.config_document(&config.digest)?.platform()) {
                loaded.push(self.load_archived(files, image, config, manifests)?);
            }
        }
        // `manifest.json` lists only one variant of a multi-platform image.
        for entry in manifests.iter().filter(|entry| entry.is_variant) {
            let name = entry.tag().map(|tag| tag.familiar());
            let is_loaded = loaded.iter().any(|known| {
                known.image.digest() == entry.manifest.config.digest
                    && name.as_ref().is_none_or(|name| known.names.contains(name))
            });
            if !is_loaded
                && let Some(image) = self.complete(entry)?
                && select(&image.platform)
            {
                loaded.push(self.load_complete(&image)?);
            }
        }
        if loaded.is_empty() && !available.is_empty() {
            return Err(no_such_platform(platforms, &available));
        }
        Ok(loaded)
    }

    /// Loads the images of an OCI layout that has no `manifest.json`, optionally filtered by platform.
    fn load_layout(&self, manifests: &[IndexEntry], platforms: &[Platform]) -> Result<Vec<LoadedImage>> {
        let mut complete = Vec::new();
        for entry in manifests {
            complete.extend(self.complete(entry)?);
        }
        if complete.is_empty() {
            return Err(Error::archive(
                OPERATION,
                "the archive contains no complete image because layers are missing",
            ));
        }
        let others = complete.iter().map(|image| image.platform.to_string()).collect();
        complete.retain(|image| is_selected(platforms, &image.platform));
        if complete.is_empty() {
            return Err(no_such_platform(platforms, &others));
        }
        complete.iter().map(|image| self.load_complete(image)).collect()
    }

    /// Stores every file in the archive as a blob.
    fn take_files(&self, archive: impl Read) -> Result<Files> {
        let failed = |error: Box<dyn std::error::Error + Send + Sync>| {
            Error::archive_because(OPERATION, "the archive is unreadable", error)
        };
        let plain = DecompressedReader::new(archive, self.limits).map_err(|error| failed(error.into()))?;
        let mut reader = TarReader::new(BufReader::with_capacity(256 * 1024, plain));
        let mut files = Files::default();
        let mut left = self.limits.bytes;
        while let Some(entry) = reader.next_entry().map_err(|error| failed(error.into()))? {
            let path = clean(&entry.path);
            if files.blobs.len() + files.links.len() >= MAX_FILES {
                return Err(Error::archive(OPERATION, format!("it has more than {MAX_FILES} files")));
            }
            match entry.kind {
                Kind::File if entry.sparse.is_none() => {
                    left = left.checked_sub(entry.size).ok_or_else(|| {
                        Error::archive(OPERATION, format!("it is larger than {} bytes", self.limits.bytes))
                    })?;
                    let stored = self.take_file(&mut reader, entry.size).map_err(&failed)?;
                    files.blobs.insert(path, stored);
                }
                Kind::HardLink => drop(files.links.insert(path, clean(&entry.link))),
                Kind::Symlink => {
                    // The oldest format symlinks identical layers: `<id>/layer.tar -> ../<other>/layer.tar`.
                    let dir = Path::new(&path).parent().unwrap_or(Path::new(""));
                    let target = dir.join(String::from_utf8_lossy(&entry.link).as_ref());
                    drop(files.links.insert(path, clean(target.as_os_str().as_encoded_bytes())));
                }
                _ => {}
            }
        }
        Ok(files)
    }

    fn take_file<R: BufRead>(
        &self,
        reader: &mut TarReader<R>,
        size: u64,
    ) -> std::result::Result<StoredBlob, Box<dyn std::error::Error + Send + Sync>> {
        let mut ingest = self.content.ingest()?;
        while ingest.length() < size {
            let data = reader.data()?;
            if data.is_empty() {
                return Err(Box::new(crate::tarball::TarError::Truncated));
            }
            let count = data.len();
            ingest.append(data)?;
            reader.consume(count);
        }
        Ok(ingest.commit(None, None)?)
    }

    /// Returns all manifests reachable from `index.json`, with their names.
    fn index_manifests(&self, files: &Files) -> Result<Vec<IndexEntry>> {
        let Some(text) = files.document(self, "index.json")? else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        let index: Index = parse(&text, "index.json")?;
        let mut open: Vec<(Descriptor, Option<String>, u32)> =
            index.manifests.into_iter().rev().map(|entry| (entry, None, 0)).collect();
        while let Some((entry, name, depth)) = open.pop() {
            let name = name_of(&entry).or(name);
            let Ok(text) = self.content.read(&entry.digest, MAX_MANIFEST) else { continue };
            check_size("a manifest", &entry, text.len() as u64)?;
            let head: ManifestProbe = parse(&text, "a manifest")?;
            let nested = head.manifests.is_some() || is_index(&entry.media_type) && head.config.is_none();
            if nested && depth < 4 {
                let index: Index = parse(&text, "an index")?;
                open.extend(index.manifests.into_iter().rev().map(|entry| (entry, name.clone(), depth + 1)));
            } else if head.config.is_some() && found.len() < 10_000 {
                let manifest: Manifest = parse(&text, "a manifest")?;
                let own = manifest.media_type.clone().unwrap_or_else(|| entry.media_type.clone());
                let descriptor = Descriptor::new(&own, entry.digest, text.len() as u64);
                found.push(IndexEntry { descriptor, manifest, name, is_variant: depth > 0 });
            }
        }
        Ok(found)
    }

    fn load_archived(
        &self,
        files: &Files,
        image: &ArchivedImage,
        config: StoredBlob,
        known: &[IndexEntry],
    ) -> Result<LoadedImage> {
        let names = image.repo_tags.iter().map(|tag| {
            let name = Reference::parse(tag)?;
            // Reject digest references: a digest claimed by the archive cannot be trusted.
            if name.digest().is_some() { Err(Error::TagWithDigest(tag.clone())) } else { Ok(name) }
        });
        let names: Vec<Reference> = names.collect::<Result<_>>()?;
        // The archive may omit layers that this store already has, as in a migration from Docker.
        let blobs: Vec<Option<StoredBlob>> = image.layers.iter().map(|path| files.find(path)).collect();
        let chains = chain_ids(&self.config_document(&config.digest)?.rootfs.diff_ids);
        for ((path, blob), chain) in image.layers.iter().zip(&blobs).zip(chains) {
            if blob.is_none() && self.known_layer(&chain).is_none() {
                return Err(missing(path));
            }
        }
        // Prefer the original manifest if all its blobs are present, to preserve the digest.
        let original = known.iter().find(|entry| {
            entry.manifest.config.digest == config.digest
                && entry.manifest.layers.iter().all(|layer| self.content.has(&layer.digest))
        });
        match original {
            Some(entry) => {
                let layers: Vec<_> = entry.manifest.layers.iter().cloned().map(Some).collect();
                self.load_layers(config, &layers, Some(&entry.descriptor), names)
            }
            None => {
                let blob =
                    |blob: &Option<StoredBlob>| blob.map(|blob| Descriptor::new("", blob.digest, blob.size));
                let layers: Vec<Option<Descriptor>> = blobs.iter().map(blob).collect();
                self.load_layers(config, &layers, None, names)
            }
        }
    }

    /// Returns the image that `entry` describes, provided that all of the image's blobs are present. Returns
    /// `None` if the entry is an attestation or if the archive omits the layers for the entry's platform.
    fn complete<'a>(&self, entry: &'a IndexEntry) -> Result<Option<CompleteImage<'a>>> {
        let manifest = &entry.manifest;
        if manifest.check_is_image().is_err() {
            return Ok(None);
        }
        let sizes = manifest.layers.iter().chain([&manifest.config]);
        for (blob, size) in sizes.map(|blob| (blob, self.content.size(&blob.digest))) {
            let Ok(size) = size else { return Ok(None) };
            check_size("a blob", blob, size)?;
        }
        let config = manifest.config.digest;
        let config = StoredBlob { digest: config, size: self.content.size(&config)? };
        let document = self.config_document(&config.digest)?;
        let image = CompleteImage { entry, config, platform: document.platform() };
        Ok((document.os != "unknown").then_some(image))
    }

    fn load_complete(&self, image: &CompleteImage<'_>) -> Result<LoadedImage> {
        let entry = image.entry;
        let names = entry.tag().into_iter().collect();
        let layers: Vec<_> = entry.manifest.layers.iter().cloned().map(Some).collect();
        self.load_layers(image.config, &layers, Some(&entry.descriptor), names)
    }

    fn config_document(&self, digest: &Digest) -> Result<ImageConfig> {
        parse(&self.content.read(digest, MAX_CONFIG)?, "a configuration")
    }

    fn load_layers(
        &self,
        config: StoredBlob,
        blobs: &[Option<Descriptor>],
        manifest: Option<&Descriptor>,
        names: Vec<Reference>,
    ) -> Result<LoadedImage> {
        let document = self.config_document(&config.digest)?;
        let diff_ids = &document.rootfs.diff_ids;
        if diff_ids.len() != blobs.len() || blobs.len() > MAX_LAYERS {
            let what = format!(
                "invalid layer count: {} in the manifest, {} in the image configuration",
                blobs.len(),
                diff_ids.len()
            );
            return Err(Error::archive(OPERATION, what));
        }
        let mut layers = Vec::new();
        for ((blob, diff_id), chain) in blobs.iter().zip(diff_ids).zip(chain_ids(diff_ids)) {
            let Some(blob) = blob else {
                layers.push(
                    self.known_layer(&chain)
                        .ok_or_else(|| Error::archive(OPERATION, "a layer is missing"))?,
                );
                continue;
            };
            layers.push(self.load_layer(
                blob,
                diff_id,
                &chain,
                &diff_ids[..layers.len()],
                manifest.is_some(),
            )?);
        }
        let manifest = match manifest {
            Some(descriptor) => descriptor.clone(),
            None => self.make_manifest(config.digest, config.size, &layers)?,
        };
        let record = ImageRecord::new(manifest, config.size, layers);
        let image = ImageId::new(config.digest);
        self.put_image(image, record.clone(), None)?;
        let mut shown = Vec::new();
        for name in names {
            let name = name.with_default_tag();
            shown.push(name.familiar());
            self.put_image(image, record.clone(), Some(name))?;
        }
        Ok(LoadedImage { image, names: shown })
    }

    /// Returns the chain IDs of all layers of local images.
    pub fn known_chains(&self) -> BTreeSet<Digest> {
        self.catalog.read().images.values().flat_map(ImageRecord::chain).collect()
    }

    /// Finds a layer by chain ID in any local image.
    pub(crate) fn known_layer(&self, chain: &Digest) -> Option<LayerRef> {
        let state = self.catalog.read();
        state.images.values().find_map(|record| {
            let place = record.chain().iter().position(|known| known == chain)?;
            record.layers.get(place).cloned()
        })
    }

    /// Unpacks a layer from an archive. By default, an uncompressed layer is compressed for storage. If
    /// `keep` is set, the original blob is stored unchanged. The caller sets `keep` when a manifest
    /// references the original blob.
    fn load_layer(
        &self,
        blob: &Descriptor,
        diff_id: &Digest,
        chain: &Digest,
        below: &[Digest],
        keep: bool,
    ) -> Result<LayerRef> {
        let path = self.content.path(&blob.digest);
        let decoder =
            Decoder::new(self.content.open_blob(&blob.digest)?).map_err(Error::io("read", &path))?;
        let compression = decoder.compression();
        if !matches!(compression, Compression::Gzip | Compression::Zstd) && !keep {
            let file = self.content.open_blob(&blob.digest)?;
            let layer = self.create_layer(LayerSource::Tar(Box::new(file)), below, DigestPolicy::Named)?;
            if layer.diff_id != *diff_id {
                let source =
                    crate::layer::LayerError::WrongDiffId { expected: *diff_id, actual: layer.diff_id };
                return Err(Error::Layer { layer: blob.digest.to_string(), source });
            }
            return Ok(layer);
        }
        let known = self.catalog.read().layers.contains_key(chain);
        if !known {
            self.layer_from_blob(chain, &blob.digest, diff_id)?;
        } else {
            self.check_diff_id(&blob.digest, diff_id)?;
        }
        let mut blob = blob.clone();
        // The descriptor may omit the size.
        blob.size = self.content.size(&blob.digest)?;
        if blob.media_type.is_empty() {
            blob.media_type = compression.layer_media_type().unwrap_or_default().to_owned();
        }
        Ok(LayerRef { blob, diff_id: *diff_id })
    }

    /// Verifies that a blob decompresses to the diff ID `expected`, without extracting it. Performs blocking
    /// I/O.
    pub(crate) fn check_diff_id(&self, blob: &Digest, expected: &Digest) -> Result<()> {
        let path = self.content.path(blob);
        let mut reader = DecompressedReader::new(self.content.open_blob(blob)?, self.limits)
            .map_err(Error::io("read", &path))?;
        let mut hasher = Hasher::default();
        let mut buffer = vec![0u8; 256 * 1024];
        loop {
            let count = reader.read(&mut buffer).map_err(Error::io("read", &path))?;
            if count == 0 {
                break;
            }
            hasher.update(&buffer[..count]);
        }
        let actual = hasher.finish();
        if actual == *expected {
            return Ok(());
        }
        let source = crate::layer::LayerError::WrongDiffId { expected: *expected, actual };
        Err(Error::Layer { layer: blob.to_string(), source })
    }
}

/// An image in an OCI layout whose blobs are all present.
struct CompleteImage<'a> {
    entry: &'a IndexEntry,
    config: StoredBlob,
    platform: Platform,
}

fn missing(path: &str) -> Error {
    Error::archive(OPERATION, format!("file {path:?} is missing"))
}

/// Returns whether `platform` matches one of `wanted`. An empty list selects all platforms.
fn is_selected(wanted: &[Platform], platform: &Platform) -> bool {
    wanted.is_empty() || wanted.iter().any(|wanted| wanted.rank(platform).is_some())
}

fn no_such_platform(wanted: &[Platform], others: &BTreeSet<String>) -> Error {
    let wanted = wanted.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ");
    let list: Vec<&str> = others.iter().map(String::as_str).take(50).collect();
    Error::archive(OPERATION, format!("no image matches platform {wanted} (available: {})", list.join(", ")))
}

fn check_size(what: &str, named: &Descriptor, found: u64) -> Result<()> {
    // Some tools leave the size out.
    if named.size == found || named.size == 0 {
        return Ok(());
    }
    let Descriptor { digest, size, .. } = named;
    Err(Error::archive(OPERATION, format!("{what} ({digest}) has {found} bytes instead of {size}")))
}

/// The fields that distinguish an index from a manifest.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ManifestProbe {
    manifests: Option<json::Value>,
    config: Option<json::Value>,
}

/// A manifest reachable from the archive's index.
struct IndexEntry {
    descriptor: Descriptor,
    manifest: Manifest,
    name: Option<String>,
    /// Whether the manifest is listed in a nested index.
    is_variant: bool,
}

impl IndexEntry {
    /// Returns the entry's name, unless it is invalid or contains a digest.
    fn tag(&self) -> Option<Reference> {
        let name = Reference::parse(self.name.as_deref()?).ok()?;
        name.digest().is_none().then(|| name.with_default_tag())
    }
}

/// Returns the image name in an index entry. containerd writes the full name, while other tools may write
/// only a tag.
fn name_of(entry: &Descriptor) -> Option<String> {
    let annotations = entry.annotations.as_ref()?;
    let name = annotations.get(CONTAINERD_NAME).or_else(|| annotations.get(OCI_NAME))?;
    // A bare tag does not identify a repository.
    (annotations.contains_key(CONTAINERD_NAME) || name.contains([':', '/'])).then(|| name.clone())
}

/// An archive's files and links, keyed by path.
#[derive(Default)]
struct Files {
    blobs: HashMap<String, StoredBlob>,
    links: HashMap<String, String>,
}

impl Files {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.blobs.keys().chain(self.links.keys()).map(String::as_str)
    }

    fn find(&self, path: &str) -> Option<StoredBlob> {
        let mut path = clean(path.as_bytes());
        // Limit the link depth to break cycles.
        for _ in 0..16 {
            if let Some(found) = self.blobs.get(&path) {
                return Some(*found);
            }
            path = self.links.get(&path)?.clone();
        }
        None
    }

    fn document(&self, store: &Store, path: &str) -> Result<Option<Vec<u8>>> {
        let Some(found) = self.find(path) else { return Ok(None) };
        Ok(Some(store.content.read(&found.digest, MAX_CONFIG)?))
    }
}

/// Normalizes an archive path for use as a map key. The result is never used to access files on the host.
fn clean(path: &[u8]) -> String {
    let text = String::from_utf8_lossy(path);
    let mut parts: Vec<&str> = Vec::new();
    for part in text.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

fn parse<T: serde::de::DeserializeOwned>(text: &[u8], what: &str) -> Result<T> {
    crate::oci::read(text)
        .map_err(|error| Error::archive_because(OPERATION, format!("{what} is not valid"), error))
}
