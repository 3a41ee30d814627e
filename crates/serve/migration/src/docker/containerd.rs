//! Docker's containerd image store, with blobs in registry format and metadata in the `moby` namespace.

use super::bolt::{self, Bucket};
use super::data_root::DataRoot;
use super::store::{Content, Image, Layer, configuration};
use crate::error::{Error, Result, on};
use crate::files;
use gantry_images::oci::{self, Descriptor, Index, Manifest};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Name of the overlayfs snapshotter.
pub const OVERLAY: &str = "overlayfs";
const RECORDS: &str = "io.containerd.metadata.v1.bolt/meta.db";
const SNAPSHOTS: &str = "io.containerd.snapshotter.v1.overlayfs";
/// Prefix of the label that marks a blob as pulled from a registry.
const SOURCE_LABEL_PREFIX: &str = "containerd.io/distribution.source.";
/// Maximum nesting depth of image indexes.
const MAX_INDEX_DEPTH: usize = 4;

pub struct Containerd {
    root: PathBuf,
    records: Bucket,
    snapshots: Bucket,
}

/// Returns the root directory of the system-wide containerd.
fn system_root() -> PathBuf {
    let settings = std::fs::read_to_string("/etc/containerd/config.toml").unwrap_or_default();
    // `root` is a top-level key, so it precedes the first TOML table.
    let mut top = settings.lines().map(str::trim).take_while(|line| !line.starts_with('['));
    let root = top.find_map(|line| {
        line.strip_prefix("root")?.trim_start().strip_prefix('=')?.split(['"', '\'']).nth(1)
    });
    root.unwrap_or("/var/lib/containerd").into()
}

impl Containerd {
    /// Opens the containerd store at `given`. If `given` is `None`, tries the containerd that Docker manages,
    /// and then the system-wide containerd.
    pub fn open(dir: &DataRoot, snapshotter: &str, given: Option<PathBuf>) -> Result<Self> {
        let places =
            given.map_or_else(|| vec![dir.root.join("containerd/daemon"), system_root()], |root| vec![root]);
        let mut found = Vec::new();
        for root in places.iter().filter(|root| root.join(RECORDS).exists()) {
            found.push((root.clone(), bolt::read(&root.join(RECORDS))?));
        }
        found.sort_by_key(|(_, records)| records.at(&["v1", "moby", "images"]).is_none());
        let Some((root, records)) = found.into_iter().next() else {
            let places: Vec<String> = places.iter().map(|place| place.display().to_string()).collect();
            return Err(Error::Refused(format!(
                "cannot find Docker's containerd image store in {}. Specify containerd's data directory \
                 with --containerd-root",
                places.join(" or ")
            )));
        };
        let path = root.join(SNAPSHOTS).join("metadata.db");
        let snapshots =
            if snapshotter == OVERLAY && path.exists() { bolt::read(&path)? } else { Bucket::default() };
        Ok(Self { root, records, snapshots })
    }

    fn blob(&self, digest: &Digest) -> PathBuf {
        self.root.join("io.containerd.content.v1.content/blobs/sha256").join(digest.hex())
    }

    pub fn images(&self, unreadable: &mut Vec<(String, String)>) -> Vec<Image> {
        let mut targets: BTreeMap<Digest, (&str, Vec<Reference>)> = BTreeMap::new();
        for (name, record) in self.records.at(&["v1", "moby", "images"]).iter().flat_map(|all| &all.buckets) {
            let Some(target) = record.at(&["target"]) else { continue };
            let Some(digest) = target.text("digest").and_then(|text| Digest::parse(text).ok()) else {
                continue;
            };
            let (_, names) =
                targets.entry(digest).or_insert((target.text("mediatype").unwrap_or_default(), Vec::new()));
            if let Some(name) = Reference::parse(name).ok().filter(|_| !name.starts_with("moby-dangling@")) {
                let pinned = self.was_pulled(&digest).then(|| name.repository().with_digest(digest));
                names.extend([name].into_iter().chain(pinned));
            }
        }
        let mut images = Vec::new();
        for (digest, (media_type, names)) in targets {
            let mut platforms = Vec::new();
            let read =
                self.add_platforms(&Descriptor::new(media_type, digest, 0), &digest, 0, &mut platforms);
            platforms.sort_by_key(|(rank, _)| rank.unwrap_or(u32::MAX));
            match platforms.first_mut() {
                Some((_, best)) => best.names = names,
                None => {
                    let lacks = || {
                        "some of the image's layers are missing from containerd; pull the image again"
                            .to_owned()
                    };
                    let reason = read.map_or_else(|error| gantry_model::error::chain(&error), |()| lacks());
                    unreadable.extend(names.first().map(|name| (name.familiar(), reason)));
                }
            }
            images.extend(platforms.into_iter().map(|(_, image)| image));
        }
        images
    }

    fn was_pulled(&self, digest: &Digest) -> bool {
        let labels = self.records.at(&["v1", "moby", "content", "blob", &digest.to_string(), "labels"]);
        labels.is_some_and(|labels| labels.values.keys().any(|key| key.starts_with(SOURCE_LABEL_PREFIX)))
    }

    /// Walks the manifest or index `at` and adds each image that it contains to `found`. Each image gets a
    /// rank that indicates how well the image matches the host platform. If any of an image's blobs is
    /// missing, that image is skipped.
    fn add_platforms(
        &self,
        at: &Descriptor,
        top: &Digest,
        depth: usize,
        found: &mut Vec<(Option<u32>, Image)>,
    ) -> Result<()> {
        let path = self.blob(&at.digest);
        let text = files::read(&path)?;
        if oci::is_index(&at.media_type) {
            let index: Index = oci::read(&text).map_err(on("read", &path))?;
            let mut here = index
                .manifests
                .iter()
                .filter(|entry| depth < MAX_INDEX_DEPTH && self.blob(&entry.digest).exists());
            return here.try_for_each(|entry| self.add_platforms(entry, top, depth + 1, found));
        }
        let manifest: Manifest = oci::read(&text).map_err(on("read", &path))?;
        let mut blobs = manifest.layers.iter().chain([&manifest.config]);
        if manifest.check_is_image().is_err() || !blobs.all(|blob| self.blob(&blob.digest).exists()) {
            return Ok(());
        }
        let config = self.blob(&manifest.config.digest);
        let (document, chains) = configuration(&config)?;
        let layer = |(chain, blob): (Digest, &Descriptor)| Layer {
            chain,
            size: blob.size,
            content: Content::Blob(self.blob(&blob.digest)),
        };
        let image = Image {
            docker_id: top.to_string(),
            id: ImageId::new(manifest.config.digest),
            config,
            manifest: Some((Descriptor::new(&at.media_type, at.digest, text.len() as u64), path)),
            names: Vec::new(),
            layers: chains.into_iter().zip(&manifest.layers).map(layer).collect(),
        };
        // Attestations look like images for the platform `unknown`.
        if document.os != "unknown" {
            found.push((Platform::host().rank(&document.platform()), image));
        }
        Ok(())
    }

    pub fn upper(&self, container: &str) -> Option<PathBuf> {
        let key = self.records.at(&["v1", "moby", "snapshots", OVERLAY, container])?.text("name")?;
        let id = self.snapshots.at(&["v1", "snapshots", key])?.values.get("id")?;
        let id = prost::encoding::decode_varint(&mut id.as_slice()).ok()?;
        Some(self.root.join(SNAPSHOTS).join("snapshots").join(id.to_string()).join("fs"))
    }
}
