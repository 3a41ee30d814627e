//! Converts stored images to a form that other tools can read. Every push and archive goes through
//! [`Store::convert`].
//!
//! The store keeps each layer as it arrived, so one image can mix gzip, zstd and uncompressed layers, with
//! Docker, OCI or incorrect media types. Other tools are stricter:
//!
//! - containers/image (skopeo, buildah, Podman) rejects a manifest that mixes Docker and OCI media types.
//! - go-containerregistry (crane, trivy, syft) assumes that all layers in an archive are compressed like the
//!   first one, and labels any compressed layer as gzip.
//!
//! An image that needs no conversion keeps its manifest digest. The image ID never changes.

use gantry_model::digest::ImageId;

use crate::catalog::{ImageRecord, LayerRef};
use crate::error::Result;
use crate::oci::{
    Compression, DOCKER_CONFIG, DOCKER_LAYER_GZIP, DOCKER_MANIFEST, Descriptor, MAX_MANIFEST, Manifest,
    OCI_CONFIG, OCI_MANIFEST,
};
use crate::store::Store;
use crate::store::lease::Lease;

const DOCKER_FOREIGN_LAYER: &str = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip";

/// The layer compression that the reader of an image accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayerFormat {
    /// All layers are uncompressed, or all are compressed with gzip.
    Uniform,
    /// Each layer is compressed with gzip or zstd.
    Compressed,
    /// All layers are compressed with gzip.
    Gzip,
}

impl LayerFormat {
    fn accepts(self, layers: &[Compression]) -> bool {
        let only = |allowed: &[Compression]| layers.iter().all(|layer| allowed.contains(layer));
        match self {
            LayerFormat::Uniform => only(&[Compression::None]) || only(&[Compression::Gzip]),
            LayerFormat::Compressed => only(&[Compression::Gzip, Compression::Zstd]),
            LayerFormat::Gzip => only(&[Compression::Gzip]),
        }
    }
}

impl Store {
    /// Returns `record` with layers that satisfy `format` and a manifest that describes them correctly. New
    /// blobs last as long as `lease`, unless the caller stores the record. Performs blocking I/O.
    pub(crate) fn convert(
        &self,
        id: &ImageId,
        mut record: ImageRecord,
        format: LayerFormat,
        lease: &Lease,
    ) -> Result<ImageRecord> {
        let found =
            record.layers.iter().map(|layer| self.compression_of(layer)).collect::<Result<Vec<_>>>()?;
        let is_accepted = format.accepts(&found);
        if is_accepted && self.has_valid_manifest(&record, &found)? {
            return Ok(record);
        }
        lease.collect_after();
        for ((chain, layer), compression) in record.chain().iter().zip(&mut record.layers).zip(found) {
            if !is_accepted && compression != Compression::Gzip {
                layer.blob = self.gzip_blob(chain, layer)?;
                lease.claim([layer.blob.digest]);
            }
        }
        record.manifest = self.make_manifest(id.digest(), record.config_size, &record.layers)?;
        lease.claim([record.manifest.digest]);
        Ok(record)
    }

    /// Returns whether the stored manifest has the correct sizes and media types.
    fn has_valid_manifest(&self, record: &ImageRecord, compressions: &[Compression]) -> Result<bool> {
        let text = self.content.read(&record.manifest.digest, MAX_MANIFEST)?;
        let Ok(manifest) = crate::oci::read::<Manifest>(&text) else { return Ok(false) };
        let is_docker = match (record.manifest.media_type.as_str(), manifest.config.media_type.as_str()) {
            (DOCKER_MANIFEST, DOCKER_CONFIG) => true,
            (OCI_MANIFEST, OCI_CONFIG) => false,
            _ => return Ok(false),
        };
        let is_valid = |((listed, layer), compression): ((&Descriptor, &LayerRef), &Compression)| {
            let has_valid_type = if is_docker {
                *compression == Compression::Gzip
                    && [DOCKER_LAYER_GZIP, DOCKER_FOREIGN_LAYER].contains(&listed.media_type.as_str())
            } else {
                listed.media_type == listed.to_oci_layer(*compression).media_type
            };
            has_valid_type && listed.size == layer.blob.size
        };
        Ok(manifest.schema_version == 2
            && manifest.config.size == record.config_size
            && manifest.layers.iter().zip(&record.layers).zip(compressions).all(is_valid))
    }
}
