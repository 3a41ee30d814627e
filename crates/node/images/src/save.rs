//! Saves images to an archive that is both an OCI layout and readable by `docker load`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use tokio::sync::mpsc;

use crate::catalog::ImageRecord;
use crate::convert::LayerFormat;
use crate::error::{Error, Result};
use crate::load::ArchivedImage;
use crate::oci::{Descriptor, Index, OCI_INDEX};
use crate::pack::{PackError, write_dir, write_file, write_head, write_padding};
use crate::store::Store;
use crate::store::lease::Lease;

const LAYOUT: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;

/// An image to save, and the names to save with it.
struct SelectedImage {
    id: ImageId,
    record: ImageRecord,
    names: BTreeSet<Reference>,
}

/// Platform variants of an image that share the same names.
type Group = Vec<SelectedImage>;

impl Store {
    /// Writes images to an archive. Performs blocking I/O.
    ///
    /// Each entry in `names` is a tag, a repository name or an image ID. For a tag, the image is saved with
    /// that tag. For a repository name, all tags in the repository are saved. For an ID, the image is saved
    /// without tags.
    ///
    /// # Errors
    ///
    /// Fails if a name is unknown or ambiguous, a layer is unreadable or was modified, or writing to `out`
    /// fails.
    pub fn save(self: &Arc<Self>, names: &[String], out: &mut dyn Write) -> Result<()> {
        let lease = self.lease();
        let groups = self.convert_groups(self.choose_saved(names, &[])?, LayerFormat::Uniform, &lease)?;
        self.write_archive(&groups, out)
    }

    /// Streams an archive like [`Store::save`], restricted to `platforms` unless that is empty. Dropping the
    /// receiver cancels the export.
    ///
    /// # Errors
    ///
    /// Fails if a name is unknown or ambiguous or has no image for one of `platforms`. Later errors are sent
    /// through the stream.
    pub fn save_stream(
        self: &Arc<Self>,
        names: &[String],
        platforms: &[Platform],
    ) -> Result<mpsc::Receiver<io::Result<Bytes>>> {
        // Take the lease first, so that the selected images cannot be garbage-collected before they are
        // written.
        let lease = self.lease();
        let chosen = self.choose_saved(names, platforms)?;
        Ok(self.stream(chosen, LayerFormat::Uniform, lease))
    }

    /// Streams an archive that contains one multi-platform image. `images` lists the platform variants, and
    /// `names` lists the tags.
    ///
    /// # Errors
    ///
    /// Fails if an image does not exist or its config is unreadable. Later errors are sent through the
    /// stream.
    pub fn save_as(
        self: &Arc<Self>,
        images: &[ImageId],
        names: &[Reference],
        format: LayerFormat,
    ) -> Result<mpsc::Receiver<io::Result<Bytes>>> {
        let lease = self.lease();
        let choose = |id: &ImageId| {
            let names = names.iter().cloned().collect();
            Ok(SelectedImage { id: *id, record: self.image(id)?.record, names })
        };
        let chosen = images.iter().map(choose).collect::<Result<Group>>()?;
        Ok(self.stream(vec![chosen], format, lease))
    }

    fn stream(
        self: &Arc<Self>,
        chosen: Vec<Group>,
        format: LayerFormat,
        lease: Lease,
    ) -> mpsc::Receiver<io::Result<Bytes>> {
        // Narrow the lease so that a slow reader does not block the eviction of other images.
        let narrow = self.narrow_lease();
        narrow.claim(chosen.iter().flatten().map(|chosen| chosen.id.digest()));
        drop(lease);
        let store = Arc::clone(self);
        in_chunks(move |out| {
            let groups = store.convert_groups(chosen, format, &narrow);
            let written = groups.and_then(|groups| store.write_archive(&groups, out));
            written.map_err(|error| io::Error::other(gantry_model::error::chain(&error)))
        })
    }

    fn convert_groups(
        &self,
        mut groups: Vec<Group>,
        format: LayerFormat,
        lease: &Lease,
    ) -> Result<Vec<Group>> {
        for image in groups.iter_mut().flatten() {
            image.record = self.convert(&image.id, image.record.clone(), format, lease)?;
        }
        Ok(groups)
    }

    fn choose_saved(&self, names: &[String], platforms: &[Platform]) -> Result<Vec<Group>> {
        let mut chosen: BTreeMap<Vec<ImageId>, BTreeSet<Reference>> = BTreeMap::new();
        for name in names {
            for (id, reference) in self.choose_named(name)? {
                let text = reference.as_ref().map_or_else(|| id.to_string(), ToString::to_string);
                let mut images = match (platforms, &reference) {
                    ([], Some(reference)) => self.catalog.read().images_of(reference),
                    ([], None) => vec![id],
                    _ => platforms.iter().map(|one| self.for_platform(&text, one)).collect::<Result<_>>()?,
                };
                // Several platforms can select the same variant.
                let mut seen = BTreeSet::new();
                images.retain(|image| seen.insert(*image));
                chosen.entry(images).or_default().extend(reference);
            }
        }
        let group = |(images, names): (Vec<ImageId>, BTreeSet<Reference>)| {
            let choose = |id: ImageId| {
                let record = self.catalog.read().images.get(&id.digest()).cloned();
                let record = record.ok_or_else(|| Error::NoSuchImage(id.to_string()))?;
                Ok(SelectedImage { id, record, names: names.clone() })
            };
            images.into_iter().map(choose).collect()
        };
        chosen.into_iter().map(group).collect()
    }

    fn choose_named(&self, name: &str) -> Result<Vec<(ImageId, Option<Reference>)>> {
        if let Ok(reference) = Reference::parse(name) {
            let state = self.catalog.read();
            if reference.tag().is_none() && reference.digest().is_none() {
                let tags = state.tags.iter().filter(|(tag, _)| tag.repository() == reference);
                let found: Vec<_> = tags.map(|(tag, id)| (*id, Some(tag.clone()))).collect();
                if !found.is_empty() {
                    return Ok(found);
                }
            }
            if let Some(id) = state.tags.get(&reference) {
                return Ok(vec![(*id, Some(reference))]);
            }
        }
        Ok(vec![(self.resolve(name)?, None)])
    }

    fn write_archive(&self, groups: &[Group], out: &mut dyn Write) -> Result<()> {
        write_dir(out, "blobs", 0).map_err(failed)?;
        write_dir(out, "blobs/sha256", 0).map_err(failed)?;
        let mut written = BTreeSet::new();
        let (mut index, mut list) = (Vec::new(), Vec::new());
        for image in groups.iter().flatten() {
            let chains = image.record.chain();
            for (chain, layer) in chains.iter().zip(&image.record.layers) {
                if self.is_plain(layer) && written.insert(layer.diff_id) {
                    write_head(out, &blob_path(&layer.diff_id), layer.blob.size).map_err(failed)?;
                    self.write_plain(chain, layer, out)?;
                    write_padding(out, layer.blob.size).map_err(failed)?;
                }
            }
            let blobs = image.record.layers.iter().map(|layer| &layer.blob.digest);
            for digest in blobs.chain([&image.id.digest(), &image.record.manifest.digest]) {
                if written.insert(*digest) {
                    let (size, mut blob) = (self.content.size(digest)?, self.content.open_blob(digest)?);
                    write_file(out, &blob_path(digest), size, &mut blob).map_err(failed)?;
                }
            }
        }
        for group in groups {
            // `manifest.json` has no platforms, and its readers expect one image per name.
            let default = group.iter().find(|image| self.runs_on_host(&image.id)).or(group.first());
            list.extend(default.map(|image| ArchivedImage {
                config: blob_path(&image.id.digest()),
                repo_tags: image.names.iter().map(Reference::familiar).collect(),
                layers: image.record.layers.iter().map(|layer| blob_path(&layer.blob.digest)).collect(),
            }));
            index.extend(self.write_entries(group, &mut written, out)?);
        }
        let index = Index {
            schema_version: 2,
            media_type: Some(OCI_INDEX.to_owned()),
            artifact_type: None,
            manifests: index,
            subject: None,
            annotations: None,
        };
        let index = serde_json::to_vec(&index);
        let list = serde_json::to_vec(&list);
        let invalid = |error| Error::archive_because("save images", "JSON serialization failed", error);
        for (name, text) in [
            ("index.json", index.map_err(invalid)?),
            ("manifest.json", list.map_err(invalid)?),
            ("oci-layout", LAYOUT.to_vec()),
        ] {
            write_file(out, name, text.len() as u64, &mut text.as_slice()).map_err(failed)?;
        }
        out.write_all(&[0; 1024]).map_err(Error::io("write", "archive"))
    }

    /// Writes an image's attestations and, if needed, a nested index. Returns its entries for `index.json`.
    fn write_entries(
        &self,
        group: &Group,
        written: &mut BTreeSet<Digest>,
        out: &mut dyn Write,
    ) -> Result<Vec<Descriptor>> {
        let Some(first) = group.first() else { return Ok(Vec::new()) };
        let (mut attested, mut documents) = (Vec::new(), Vec::new());
        for image in group {
            if let Some(said) = self.attested(&image.id, &image.record, &image.names)? {
                attested.push(said.entry);
                documents.extend(said.documents);
            }
        }
        let mut entry = first.record.manifest.clone();
        if group.len() > 1 || !attested.is_empty() {
            // Single-image readers expect one top-level entry, so attestations go in a nested index.
            let index = self.index_of(group.iter().map(|image| (&image.id, &image.record)), attested)?;
            entry = Descriptor::new(OCI_INDEX, Digest::from_content(&index), index.len() as u64);
            documents.push(index);
        }
        for document in documents {
            let (digest, size) = (Digest::from_content(&document), document.len() as u64);
            if written.insert(digest) {
                write_file(out, &blob_path(&digest), size, &mut document.as_slice()).map_err(failed)?;
            }
        }
        Ok(index_entries(&entry, &first.names))
    }
}

/// Returns one index entry per name, or a single unnamed entry if there are no names.
fn index_entries(plain: &Descriptor, names: &BTreeSet<Reference>) -> Vec<Descriptor> {
    if names.is_empty() {
        return vec![plain.clone()];
    }
    let named = |name: &Reference| {
        let tag = name.tag().unwrap_or_default().to_owned();
        let annotations = BTreeMap::from([
            ("io.containerd.image.name".to_owned(), name.to_string()),
            ("org.opencontainers.image.ref.name".to_owned(), tag),
        ]);
        Descriptor { annotations: Some(annotations), ..plain.clone() }
    };
    names.iter().map(named).collect()
}

fn failed(error: PackError) -> Error {
    Error::archive_because("save images", "the archive cannot be written", error)
}

fn blob_path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

/// Runs `write` on a blocking thread and streams its output in chunks. Dropping the receiver makes further
/// writes fail.
pub fn in_chunks(
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> mpsc::Receiver<io::Result<Bytes>> {
    let (pieces, receiver) = mpsc::channel(16);
    gantry_task::spawn_blocking(move || {
        let mut out = io::BufWriter::with_capacity(128 * 1024, ChunkWriter(pieces.clone()));
        if let Err(error) = write(&mut out).and_then(|()| out.flush()) {
            // Output has already been sent, so the error must be reported through the stream.
            let _ = pieces.blocking_send(Err(error));
        }
    });
    receiver
}

/// A writer that sends each write to a channel.
struct ChunkWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
