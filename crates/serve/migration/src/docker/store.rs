//! Common interface to Docker's classic and containerd image stores.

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
    /// The ID that Docker uses for the image. In the containerd store, all platform variants of an image have
    /// the same ID. The inventory lists the variant that best matches this host first.
    pub docker_id: String,
    /// Image ID in Gantry, which is the config digest.
    pub id: ImageId,
    /// Path of the image config.
    pub config: PathBuf,
    /// Manifest descriptor and path, if the store keeps manifests.
    pub manifest: Option<(Descriptor, PathBuf)>,
    /// Tags and repository digests.
    pub names: Vec<Reference>,
    /// Layers, starting with the base layer.
    pub layers: Vec<Layer>,
}

#[derive(Debug, Clone)]
pub struct Layer {
    pub chain: Digest,
    /// Size in Docker's store, in bytes.
    pub size: u64,
    pub content: Content,
}

/// Source of a layer's tarball.
#[derive(Debug, Clone)]
pub enum Content {
    /// A file, usually compressed.
    Blob(PathBuf),
    /// tar-split metadata plus the unpacked files.
    Split { headers: PathBuf, files: PathBuf },
    /// A layer that is only accessible through the Docker API.
    Hidden,
}

impl Image {
    /// Returns a display name: a tag if there is one, otherwise a digest reference or the short ID.
    pub fn title(&self) -> String {
        let tagged = self.names.iter().find(|name| name.digest().is_none()).or(self.names.first());
        tagged.map_or_else(|| self.id.short(), Reference::familiar)
    }

    pub fn is_hidden(&self) -> bool {
        self.layers.iter().any(|layer| matches!(layer.content, Content::Hidden))
    }
}

impl Content {
    /// Opens the layer and returns its length and a reader.
    pub fn open(&self) -> Result<(u64, Box<dyn Read>)> {
        match self {
            Self::Blob(path) => {
                let file = std::fs::File::open(path).map_err(on("open", path))?;
                Ok((file.metadata().map_err(on("measure", path))?.len(), Box::new(file)))
            }
            Self::Split { headers, files } => classic::assemble(headers, files),
            Self::Hidden => Err(crate::error::failed("read a layer")(
                "layers stored by this storage driver can only be read through the Docker API",
            )),
        }
    }
}

/// A Docker image store.
pub enum Store {
    Classic(Classic),
    Containerd(Containerd),
}

impl Store {
    /// Opens the store used by `driver`. The containerd root is detected if `containerd` is `None`.
    pub fn open(dir: &DataRoot, driver: &str, containerd: Option<PathBuf>) -> Result<Self> {
        match Classic::open(dir, driver) {
            Some(classic) => Ok(Self::Classic(classic)),
            None => Containerd::open(dir, driver, containerd).map(Self::Containerd),
        }
    }

    /// Returns all complete images. Images that cannot be read completely are added to `unreadable` as
    /// `(name, reason)` pairs.
    pub fn images(&self, unreadable: &mut Vec<(String, String)>) -> Result<Vec<Image>> {
        let mut images = match self {
            Self::Classic(store) => store.images(unreadable)?,
            Self::Containerd(store) => store.images(unreadable),
        };
        images.sort_by_key(|image| (image.names.is_empty(), image.title()));
        Ok(images)
    }

    /// Returns a container's writable layer, if it is an overlayfs directory.
    pub fn upper(&self, container: &str) -> Option<PathBuf> {
        let upper = match self {
            Self::Classic(store) => store.upper(container),
            Self::Containerd(store) => store.upper(container),
        };
        upper.filter(|upper| upper.is_dir())
    }
}

/// Reads an image config and computes the chain IDs of its layers.
pub(super) fn configuration(path: &Path) -> Result<(ImageConfig, Vec<Digest>)> {
    let config: ImageConfig =
        gantry_images::oci::read(&crate::files::read(path)?).map_err(on("read", path))?;
    let chains = chain_ids(&config.rootfs.diff_ids);
    Ok((config, chains))
}
