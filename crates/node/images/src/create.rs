//! Creates images from a tarball (`docker import`), a container (`docker commit`) or a directory.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flate2::write::GzEncoder;
use flate2::{Compression as Level, GzBuilder};
use gantry_linux::root::Root;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use jiff::Timestamp;

use crate::attestation::Statements;
use crate::catalog::{Change, FLUSH_IMMEDIATELY, ImageRecord, LayerRef};
use crate::content::Ingest;
use crate::error::{Error, Result};
use crate::images::tag_changes;
use crate::inherit::inherit;
use crate::layer::{
    DecompressedReader, Expected, LayerError, UnpackedLayer, take_layer, take_plain, take_written,
};
use crate::oci::{
    Compression, Descriptor, History, ImageConfig, Manifest, OCI_CONFIG, OCI_LAYER, OCI_LAYER_GZIP,
    OCI_MANIFEST, RunConfig, chain_ids,
};
use crate::pack::pack;
use crate::plain_layers;
use crate::store::Store;
use crate::tar_split;
use crate::unpack::{Unpacked, Whiteouts};

/// Where the files of a new layer come from.
pub enum LayerSource {
    /// A tarball, optionally compressed. Its whiteouts hide files in lower layers.
    Tar(Box<dyn Read + Send>),
    /// A directory on this host.
    Dir(PathBuf),
    /// The file system changes of the container with this ID.
    Container(String),
}

/// Whether a new layer must keep the diff ID of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DigestPolicy {
    /// An image config references the diff ID, so it must not change.
    Named,
    /// The layer does not have to keep its original diff ID. If other engines would be unable to read the
    /// layer's tar, the store may repack the tar.
    Free,
}

/// A layer to create, with its history entry.
pub struct NewLayer {
    /// The source of the layer's files.
    pub source: LayerSource,
    /// The command to record in the history entry.
    pub created_by: String,
    /// The comment to record in the history entry.
    pub comment: String,
}

/// Parameters for [`Store::create`].
pub struct NewImage {
    /// The image that provides the lower layers and the initial config; `None` starts from scratch.
    pub base: Option<ImageId>,
    /// The new layers, lowest first.
    pub layers: Vec<NewLayer>,
    /// Default settings for the image's containers.
    pub config: RunConfig,
    /// The platform. Defaults to that of the base image, or of this host.
    pub platform: Option<Platform>,
    /// The image author; omitted if empty.
    pub author: String,
    /// The image comment; omitted if empty.
    pub comment: String,
    /// The creation time to record.
    pub created: Timestamp,
    /// The tag to assign; `None` leaves the image untagged.
    pub name: Option<Reference>,
}

impl NewImage {
    /// Describes an untagged single-layer image without a base.
    pub fn single_layer(source: LayerSource, config: RunConfig, created: Timestamp) -> NewImage {
        let layer = NewLayer { source, created_by: String::new(), comment: String::new() };
        let (author, comment) = Default::default();
        NewImage {
            base: None,
            layers: vec![layer],
            config,
            platform: None,
            author,
            comment,
            created,
            name: None,
        }
    }
}

impl Store {
    /// Creates an image and returns its ID. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the base image or source container does not exist, a layer is unreadable, invalid or exceeds
    /// the limits, or the store cannot be written.
    pub fn create(self: &Arc<Self>, image: NewImage) -> Result<ImageId> {
        let lease = self.lease();
        // Repacking a layer leaves its original blob unreferenced.
        lease.collect_after();
        let (mut config, mut layers) = match &image.base {
            Some(base) => (self.config_of(base)?.0, self.image(base)?.record.layers),
            None => (ImageConfig::default(), Vec::new()),
        };
        let history = config.history.get_or_insert_default();
        for layer in image.layers {
            let below: Vec<Digest> = layers.iter().map(|layer| layer.diff_id).collect();
            layers.push(self.create_layer(layer.source, &below, DigestPolicy::Free)?);
            history.push(History {
                created: Some(image.created.to_string()),
                created_by: Some(layer.created_by).filter(|text| !text.is_empty()),
                comment: Some(layer.comment).filter(|text| !text.is_empty()),
                ..History::default()
            });
        }
        if let Some(platform) = &image.platform {
            describe_platform(&mut config, platform);
        } else if image.base.is_none() {
            describe_platform(&mut config, &Platform::host());
        }
        config.created = Some(image.created.to_string());
        config.author = Some(image.author).filter(|text| !text.is_empty());
        config.comment = Some(image.comment).filter(|text| !text.is_empty());
        config.config = Some(image.config);
        config.rootfs.kind = "layers".to_owned();
        config.rootfs.diff_ids = layers.iter().map(|layer| layer.diff_id).collect();
        self.record_image(&config, layers, image.base, image.name, &Statements::default())
    }

    /// Creates a single-layer image from a tarball (`docker import`). Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the archive is unreadable, invalid or exceeds the limits, or the store cannot be written.
    pub fn import(
        self: &Arc<Self>,
        archive: Box<dyn Read + Send>,
        config: RunConfig,
        message: &str,
        platform: Option<Platform>,
        name: Option<Reference>,
    ) -> Result<ImageId> {
        let mut image = NewImage::single_layer(LayerSource::Tar(archive), config, Timestamp::now());
        image.layers[0].comment = message.to_owned();
        (image.comment, image.platform, image.name) = (message.to_owned(), platform, name);
        self.create(image)
    }

    /// Unpacks and records a new layer. `below` lists the diff IDs of the layers beneath it.
    pub(crate) fn create_layer(
        &self,
        source: LayerSource,
        below: &[Digest],
        bytes: DigestPolicy,
    ) -> Result<LayerRef> {
        let dir = self.tmp_dir()?;
        let result = self.create_layer_in(&dir, source, below, bytes);
        if result.is_err() {
            let _ = self.trash.discard(&dir);
        }
        result
    }

    fn create_layer_in(
        &self,
        dir: &Path,
        source: LayerSource,
        below: &[Digest],
        bytes: DigestPolicy,
    ) -> Result<LayerRef> {
        let diff = dir.join("diff");
        std::fs::create_dir(&diff).map_err(Error::io("create directory", &diff))?;
        crate::store::set_plain_mode(&diff)?;
        let (mut layer, mut blob) = match source {
            LayerSource::Tar(reader) => self.take_any(reader, &diff, bytes)?,
            LayerSource::Dir(path) => self.take_packed(&diff, |out| {
                let root = Root::open(&path).map_err(reading(&path))?;
                pack(&root, out, Whiteouts::Literal).map_err(reading(&path))
            })?,
            LayerSource::Container(id) => self.take_packed(&diff, |out| self.diff_tar(&id, out))?,
        };
        if bytes == DigestPolicy::Free && layer.content.peculiar {
            if !below.is_empty() {
                inherit(&diff, &layer.content.implied, &self.lowers(&chain_ids(below)))?;
            }
            (layer, blob) = self.describe_anew(layer, &diff)?;
        }
        let chain: Vec<Digest> = below.iter().copied().chain([layer.diff_id]).collect();
        let chain = chain_ids(&chain).pop().unwrap_or(layer.diff_id);
        let chain_lock = self.chain_lock(&chain);
        let _guard = chain_lock.lock();
        if self.catalog.read().layers.contains_key(&chain) {
            self.take_tar_split(&diff, &chain)?;
            self.trash.discard(dir)?;
        } else {
            self.commit_layer(dir, &chain, &layer)?;
        }
        Ok(LayerRef { blob, diff_id: layer.diff_id })
    }

    /// Unpacks a tar stream while `write` is still producing it.
    fn take_packed(
        &self,
        diff: &Path,
        write: impl FnOnce(&mut dyn Write) -> Result<()>,
    ) -> Result<(UnpackedLayer, Descriptor)> {
        let taken = take_written(diff, &self.limits, write)?;
        let layer = taken.map_err(|source| Error::Layer { layer: "of the container".to_owned(), source })?;
        let blob = Descriptor::new(OCI_LAYER, layer.diff_id, layer.tar_size);
        Ok((layer, blob))
    }

    /// Unpacks a tarball in any supported compression format.
    ///
    /// Gzip and zstd input is also stored unchanged as the layer blob. For other formats,
    /// [`DigestPolicy::Named`] stores a gzip-compressed copy, and [`DigestPolicy::Free`] stores only the
    /// tar-split metadata needed to rebuild the tar.
    fn take_any(
        &self,
        mut reader: Box<dyn Read + Send>,
        diff: &Path,
        bytes: DigestPolicy,
    ) -> Result<(UnpackedLayer, Descriptor)> {
        let failed = |source| Error::Layer { layer: "of the archive".to_owned(), source };
        let mut start = Vec::new();
        let told = reader.by_ref().take(Compression::MAGIC_LEN).read_to_end(&mut start);
        told.map_err(Error::io("read", "archive"))?;
        let compression = Compression::detect(&start);
        let reader = io::Cursor::new(start).chain(reader);
        if let (Compression::Gzip | Compression::Zstd, Some(media_type)) =
            (compression, compression.layer_media_type())
        {
            let ingest = self.content.ingest()?;
            let taken = take_layer(reader, Some(ingest), diff, &Expected::default(), &self.limits);
            let (layer, stored) = taken.map_err(failed)?;
            let stored = stored.ok_or(Error::Interrupted("storing a layer"))?;
            return Ok((layer, Descriptor::new(media_type, stored.digest, stored.size)));
        }
        let plain = DecompressedReader::new(reader, self.limits).map_err(Error::io("read", "archive"))?;
        if bytes == DigestPolicy::Free {
            let layer = take_plain(plain, diff, &self.limits).map_err(failed)?;
            let blob = Descriptor::new(OCI_LAYER, layer.diff_id, layer.tar_size);
            return Ok((layer, blob));
        }
        let mut packed = GzipTee::new(plain, self.content.ingest()?);
        let (layer, _) =
            take_layer(&mut packed, None, diff, &Expected::default(), &self.limits).map_err(failed)?;
        let ingest = packed.finish().map_err(Error::io("pack", "layer"))?;
        let stored = ingest.commit(None, None)?;
        Ok((layer, Descriptor::new(OCI_LAYER_GZIP, stored.digest, stored.size)))
    }

    /// If the stored layer `chain` has no tar-split metadata, gives that layer the metadata of `from`. `from`
    /// is the directory of an identical layer.
    fn take_tar_split(&self, from: &Path, chain: &Digest) -> Result<()> {
        let (from, to) = (tar_split::path_of(from), tar_split::path_of(&self.layer_diff(chain)));
        if to.exists() {
            return Ok(());
        }
        // Sync first, because the layer's record may already be durable.
        let taken = std::fs::File::open(&from).and_then(|file| file.sync_data());
        match taken.and_then(|()| std::fs::rename(&from, &to)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other.map_err(Error::io("rename to", &to)),
        }
    }

    /// Packs an unpacked layer's directory into a new tar and recomputes the layer's diff ID from that tar.
    fn describe_anew(&self, layer: UnpackedLayer, diff: &Path) -> Result<(UnpackedLayer, Descriptor)> {
        // Holes in sparse files expand to zeros, so a small archive can grow to terabytes.
        if self.limits.is_bomb(crate::changes::tree_size(diff)?, layer.tar_size) {
            let source = LayerError::Bomb(self.limits.ratio);
            return Err(Error::Layer { layer: "of the archive".to_owned(), source });
        }
        tar_split::discard(diff).map_err(Error::io("remove", tar_split::path_of(diff)))?;
        let plain_layers::PlainLayerInfo { diff_id, size: tar_size, .. } = plain_layers::describe(diff)?;
        // The repacked tar has an entry for every directory.
        let content = Unpacked { implied: Default::default(), ..layer.content };
        let layer = UnpackedLayer { diff_id, tar_size, compression: Compression::None, content };
        Ok((layer, Descriptor::new(OCI_LAYER, diff_id, tar_size)))
    }

    /// Stores an image's config and manifest, and adds the image to the catalog. The layers must already
    /// exist.
    pub(crate) fn record_image(
        &self,
        config: &ImageConfig,
        layers: Vec<LayerRef>,
        parent: Option<ImageId>,
        name: Option<Reference>,
        statements: &Statements,
    ) -> Result<ImageId> {
        let (id, config_size) = self.put_config(&with_complete_history(config.clone()))?;
        // A cached build must not discard the blobs and the manifest that a push has created.
        let pushed = self.catalog.read().images.get(&id).filter(|known| !known.remote.is_empty()).cloned();
        let (manifest, layers) = match pushed {
            Some(known) => (known.manifest, known.layers),
            None => (self.make_manifest(id, config_size, &layers)?, layers),
        };
        let record = ImageRecord {
            parent,
            statements: self.keep_statements(&id, statements)?,
            ..ImageRecord::new(manifest, config_size, layers)
        };
        let id = ImageId::new(id);
        self.put_image(id, record, name)?;
        Ok(id)
    }

    /// Stores an image config and returns its digest and size.
    pub(crate) fn put_config(&self, config: &ImageConfig) -> Result<(Digest, u64)> {
        let text = serde_json::to_vec(config).map_err(|error| document("configuration", &error))?;
        Ok((self.content.put(&text)?, text.len() as u64))
    }

    /// Stores an OCI manifest for an existing configuration and existing layers.
    pub(crate) fn make_manifest(&self, config: Digest, size: u64, layers: &[LayerRef]) -> Result<Descriptor> {
        // An image whose blob is lost can still run from the unpacked layer, and be the base of a build.
        let describe = |layer: &LayerRef| match self.compression_of(layer) {
            Ok(compression) => layer.blob.to_oci_layer(compression),
            Err(_) => layer.blob.clone(),
        };
        let manifest = Manifest {
            schema_version: 2,
            media_type: Some(OCI_MANIFEST.to_owned()),
            artifact_type: None,
            config: Descriptor::new(OCI_CONFIG, config, size),
            layers: layers.iter().map(describe).collect(),
            subject: None,
            annotations: None,
        };
        let text = serde_json::to_vec(&manifest).map_err(|error| document("manifest", &error))?;
        Ok(Descriptor::new(OCI_MANIFEST, self.content.put(&text)?, text.len() as u64))
    }

    /// Adds an image to the catalog and, if `name` is given, tags the image. If the image is already in the
    /// catalog, its existing metadata is preserved. The record is flushed to disk in the background.
    pub(crate) fn put_image(&self, id: ImageId, record: ImageRecord, name: Option<Reference>) -> Result<()> {
        self.complete_layers(&record.chain())?;
        self.catalog.change_unsynced(FLUSH_IMMEDIATELY, |state| {
            if let Some(gone) = record.chain().iter().find(|chain| !state.layers.contains_key(chain)) {
                return Err(Error::NoLayer(*gone));
            }
            let known = state.images.get(&id.digest());
            let tagged = known.and_then(|known| known.tagged);
            let stored = known.map_or(record.stored, |known| known.stored);
            let tagged = if name.is_some() { Some(Timestamp::now()) } else { tagged };
            let remote = known.map(|known| known.remote.clone()).unwrap_or_default();
            let origins = known.map(|known| known.origins.clone()).unwrap_or_default();
            let known = known.and_then(|known| known.statements.clone());
            let statements = record.statements.clone().or(known);
            let record = ImageRecord { tagged, stored, statements, remote, origins, ..record };
            let mut changes = vec![Change::PutImage(id.digest(), Box::new(record))];
            if let Some(name) = name.filter(|name| name.digest().is_none()) {
                // Keep only the tag changes: the image update in them is based on the old record.
                let name = tag_changes(state, name.with_default_tag(), id);
                changes.extend(name.into_iter().filter(|change| !matches!(change, Change::PutImage(..))));
            }
            Ok::<_, Error>((changes, ()))
        })
    }
}

/// Adds history entries for base layers that have none. The history is optional, but buildah rejects one that
/// covers only some layers, and scanners attribute its commands to the wrong layers.
fn with_complete_history(mut config: ImageConfig) -> ImageConfig {
    if let Some(history) = &mut config.history {
        let listed = history.iter().filter(|entry| entry.empty_layer != Some(true)).count();
        let missing = config.rootfs.diff_ids.len().saturating_sub(listed);
        let entry = History { created: config.created.clone(), ..History::default() };
        history.splice(0..0, std::iter::repeat_n(entry, missing));
    }
    config
}

fn document(document: &'static str, error: &serde_json::Error) -> Error {
    Error::Document { document, image: "the new image".to_owned(), what: error.to_string() }
}

fn describe_platform(config: &mut ImageConfig, platform: &Platform) {
    config.os = platform.os.clone();
    config.architecture = platform.architecture.clone();
    config.variant = platform.variant.clone();
}

fn reading<E: Into<Box<dyn std::error::Error + Send + Sync>>>(path: &Path) -> impl FnOnce(E) -> Error {
    let shown = path.display().to_string();
    move |error| Error::archive_because("read directory", shown, error)
}

/// Creates a gzip encoder with a reproducible header.
fn gzip(ingest: Ingest) -> GzEncoder<Ingest> {
    GzBuilder::new().mtime(0).operating_system(255).write(ingest, Level::new(6))
}

/// A reader that also writes a gzip-compressed copy of its data.
struct GzipTee<R> {
    source: R,
    encoder: GzEncoder<Ingest>,
}

impl<R: Read> GzipTee<R> {
    fn new(source: R, ingest: Ingest) -> GzipTee<R> {
        GzipTee { source, encoder: gzip(ingest) }
    }

    fn finish(mut self) -> io::Result<Ingest> {
        io::copy(&mut self.source, &mut self.encoder)?;
        self.encoder.finish()
    }
}

impl<R: Read> Read for GzipTee<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.encoder.write_all(&buffer[..count])?;
        Ok(count)
    }
}
