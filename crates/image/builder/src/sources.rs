//! Memoized lookup of the images that a build's stages use.

use crate::Builder;
use crate::base_images::BaseImage;
use crate::error::Result;
use crate::inputs::Inputs;
use crate::material::Material;
use crate::progress::ProgressWriter;
use crate::request::{NamedImage, Request};
use gantry_dockerfile::Source;
use gantry_images::package_url;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// A map of lazily initialized values. Initialization errors are cached too. If a server is unresponsive, the
/// build therefore waits for one timeout instead of one timeout per lookup.
pub(crate) struct OnceMap<K, V>(Mutex<BTreeMap<K, Arc<Cell<V>>>>);

type Cell<V> = OnceCell<Result<Arc<V>>>;

impl<K: Ord, V> OnceMap<K, V> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    /// Returns the value for `key`, running `make` on first access.
    pub async fn get_or_init(&self, key: K, make: impl Future<Output = Result<Arc<V>>>) -> Result<Arc<V>> {
        let cell = Arc::clone(self.0.lock().entry(key).or_default());
        cell.get_or_init(|| make).await.clone()
    }
}

/// The source images of a build, each resolved at most once.
pub(crate) struct Images {
    pub builder: Builder,
    pub request: Arc<Request>,
    pub inputs: Arc<dyn Inputs>,
    pub progress: ProgressWriter,
    /// Start time of the build.
    pub begun: Timestamp,
    known: OnceMap<(NamedImage, Platform), BaseImage>,
    materials: Mutex<Vec<Material>>,
}

impl Images {
    pub fn new(
        builder: Builder,
        request: Arc<Request>,
        inputs: Arc<dyn Inputs>,
        progress: ProgressWriter,
    ) -> Images {
        let (known, materials) = (OnceMap::new(), Mutex::default());
        Images { builder, request, inputs, progress, begun: Timestamp::now(), known, materials }
    }

    /// Records an external input for the provenance attestation.
    pub fn record_material(&self, material: Material) {
        let mut materials = self.materials.lock();
        if !materials.contains(&material) {
            materials.push(material);
        }
    }

    /// Returns the external inputs recorded so far.
    pub fn materials(&self) -> Vec<Material> {
        self.materials.lock().clone()
    }

    /// Resolves a source to an image. Returns `None` for file contexts, stages and `scratch`.
    pub async fn get(&self, source: &Source, platform: &Platform) -> Result<Option<Arc<BaseImage>>> {
        match source {
            Source::Image(name, platform) => {
                self.find(&NamedImage::Reference(name.clone()), platform).await.map(Some)
            }
            Source::Named(name) => match self.request.images.get(name) {
                Some(image) => self.find(image, platform).await.map(Some),
                None => {
                    let built = self.inputs.result(name).await;
                    Ok(built.map(|built| Arc::new(BaseImage::from_built(&built))))
                }
            },
            Source::Context | Source::Stage(_) | Source::Scratch => Ok(None),
        }
    }

    async fn find(&self, name: &NamedImage, platform: &Platform) -> Result<Arc<BaseImage>> {
        let find = async {
            let (builder, inputs, progress) = (&self.builder, &*self.inputs, &self.progress);
            let found = match name {
                NamedImage::Reference(name) => {
                    builder.base_image(name, platform, self.request.pull, inputs, progress).await
                }
                NamedImage::Layout { dir, digest } => {
                    builder.layout_image(dir, digest, platform, inputs, progress).await
                }
            };
            found.map(Arc::new)
        };
        let image = self.known.get_or_init((name.clone(), platform.clone()), find).await?;
        if let Some(manifest) = &image.manifest {
            let uri = match name {
                NamedImage::Reference(name) => package_url(name, platform),
                NamedImage::Layout { digest, .. } => format!("pkg:oci/layout@{digest}"),
            };
            self.record_material(Material { uri, algorithm: "sha256", digest: manifest.hex() });
        }
        Ok(image)
    }
}
