//! Docker's store of images and layers, in either of its two kinds.

use super::classic::{self, Classic};
use super::containerd::Containerd;
use super::data_root::DataRoot;
use crate::error::{Result, on};
use gantry_images::oci::{Descriptor, ImageConfig, chain_ids};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::reference::Reference;
use std::io::Read;
use std::path::{Path, PathBuf};

/// An image for one platform.
#[derive(Debug, Clone)]
pub struct Image {
    /// Docker's id. In the containerd store, all platforms of an image have the same; the best one for this host comes first.
    pub docker_id: String,
    /// Gantry's id: the digest of the configuration.
    pub id: ImageId,
    /// The configuration's file.
    pub config: PathBuf,
    /// The manifest and its file, if the store has it.
    pub manifest: Option<(Descriptor, PathBuf)>,
    /// Its tags, and the digests under which a registry has it.
    pub names: Vec<Reference>,
    /// Lowest first.
    pub layers: Vec<Layer>,
}

#[derive(Debug, Clone)]
pub struct Layer {
    pub chain: Digest,
    /// Bytes in Docker's store.
    pub size: u64,
    pub content: Content,
}

/// Where the tar of a layer comes from.
#[derive(Debug, Clone)]
pub enum Content {
    /// A file, usually compressed.
    Blob(PathBuf),
    /// Its headers and its unpacked files.
    Split { headers: PathBuf, files: PathBuf },
    /// Only the running Docker can read it.
    Hidden,
}

impl Image {
    /// How people know it.
    pub fn title(&self) -> String {
        let tagged = self.names.iter().find(|name| name.digest().is_none()).or(self.names.first());
        tagged.map_or_else(|| self.id.short(), Reference::familiar)
    }

    pub fn is_hidden(&self) -> bool {
        self.layers.iter().any(|layer| matches!(layer.content, Content::Hidden))
    }
}

impl Content {
    /// Opens a layer. Also returns its length.
    pub fn open(&self) -> Result<(u64, Box<dyn Read>)> {
        match self {
            Self::Blob(path) => {
                let file = std::fs::File::open(path).map_err(on("open", path))?;
                Ok((file.metadata().map_err(on("measure", path))?.len(), Box::new(file)))
            }
            Self::Split { headers, files } => classic::assemble(headers, files),
            Self::Hidden => Err(crate::error::failed("read a layer")("only Docker can read its store")),
        }
    }
}

/// The store of one Docker.
pub enum Store {
    Classic(Classic),
    Containerd(Containerd),
}

impl Store {
    /// Opens the store of this driver. containerd's folder is looked for if it is not given.
    pub fn open(dir: &DataRoot, driver: &str, containerd: Option<PathBuf>) -> Result<Self> {
        match Classic::open(dir, driver) {
            Some(classic) => Ok(Self::Classic(classic)),
            None => Containerd::open(dir, driver, containerd).map(Self::Containerd),
        }
    }

    /// All whole images. Names of the others are added to `unreadable`, with the reason.
    pub fn images(&self, unreadable: &mut Vec<(String, String)>) -> Result<Vec<Image>> {
        let mut images = match self {
            Self::Classic(store) => store.images(unreadable)?,
            Self::Containerd(store) => store.images(unreadable),
        };
        images.sort_by_key(|image| (image.names.is_empty(), image.title()));
        Ok(images)
    }

    /// A container's writable layer, if that is a folder of overlayfs.
    pub fn upper(&self, container: &str) -> Option<PathBuf> {
        let upper = match self {
            Self::Classic(store) => store.upper(container),
            Self::Containerd(store) => store.upper(container),
        };
        upper.filter(|upper| upper.is_dir())
    }
}

/// Reads a configuration. Also returns the chain ids of its layers.
pub(super) fn configuration(path: &Path) -> Result<(ImageConfig, Vec<Digest>)> {
    let config: ImageConfig =
        gantry_images::oci::read(&crate::files::read(path)?).map_err(on("read", path))?;
    let chains = chain_ids(&config.rootfs.diff_ids);
    Ok((config, chains))
}
