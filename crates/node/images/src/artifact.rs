//! OCI artifacts: small documents stored in a registry as the layers of one manifest, such as published
//! Compose applications.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::digest::Digest;
use gantry_model::reference::Reference;

use crate::client::{Access, Client, Registries, RegistryAuth};
use crate::error::{Error, Result};
use crate::oci::{Descriptor, Manifest, OCI_MANIFEST};
use crate::upload::{EMPTY, EMPTY_TYPE, put_blob, written};

/// Maximum combined size of an artifact's documents in bytes.
const MAX_TOTAL_SIZE: u64 = 16 << 20;

/// An OCI artifact held in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Artifact {
    /// The manifest's `artifactType`.
    pub kind: String,
    /// Config media type for registries without artifact support. If set, `artifactType` is omitted.
    pub config: Option<String>,
    /// The documents, in layer order.
    pub documents: Vec<Document>,
}

/// One layer of an artifact.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document {
    /// Media type of the layer.
    pub media_type: String,
    /// Annotations on the layer descriptor.
    pub annotations: BTreeMap<String, String>,
    /// Raw content of the layer.
    pub content: Vec<u8>,
}

impl Artifact {
    /// Pushes the artifact to `reference` and returns its manifest digest.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable, denies access, or rejects a blob or the manifest.
    pub async fn push(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
    ) -> Result<Digest> {
        let reference = reference.clone().with_default_tag();
        let client = Client::open(&reference, Access::Push, auth, registries).await?;
        let config = put_blob(&client, self.config.as_deref().unwrap_or(EMPTY_TYPE), EMPTY).await?;
        let mut layers = Vec::new();
        for document in &self.documents {
            let layer = put_blob(&client, &document.media_type, &document.content).await?;
            layers.push(Descriptor { annotations: Some(document.annotations.clone()), ..layer });
        }
        let manifest = Manifest {
            schema_version: 2,
            media_type: Some(OCI_MANIFEST.to_owned()),
            artifact_type: self.config.is_none().then(|| self.kind.clone()),
            config,
            layers,
            subject: None,
            annotations: None,
        };
        let text = written(&manifest)?;
        client.put_manifest(&reference.selector(), OCI_MANIFEST, &text).await?;
        Ok(Digest::from_content(&text))
    }

    /// Pulls an artifact and returns it with its manifest digest.
    ///
    /// # Errors
    ///
    /// Fails if the artifact cannot be fetched, violates the signature policy, has an invalid manifest or
    /// exceeds 16 MiB.
    pub async fn pull(
        reference: &Reference,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
    ) -> Result<(Digest, Artifact)> {
        let reference = reference.clone().with_default_tag();
        let wrong =
            |what: String| Error::Document { document: "manifest", image: reference.to_string(), what };
        let client = Client::open(&reference, Access::Pull, auth, registries).await?;
        let fetched = client.manifest(&reference.selector()).await?;
        // An application defines workloads and their privileges, so it is subject to the same signature
        // policy as an image.
        crate::pull::admit(&client, &reference, (&fetched, &fetched), registries).await?;
        let manifest: Manifest =
            crate::oci::read(&fetched.content).map_err(|error| wrong(error.to_string()))?;
        let mut left = MAX_TOTAL_SIZE;
        let mut documents = Vec::new();
        for layer in manifest.layers {
            let too_large =
                || wrong(format!("the total size of the artifact's layers exceeds {MAX_TOTAL_SIZE} bytes"));
            left = left.checked_sub(layer.size).ok_or_else(too_large)?;
            documents.push(Document {
                content: client.small_blob(&layer.digest, layer.size).await?,
                media_type: layer.media_type,
                annotations: layer.annotations.unwrap_or_default(),
            });
        }
        let config = Some(manifest.config.media_type).filter(|config| config != EMPTY_TYPE);
        let kind = manifest.artifact_type.unwrap_or_default();
        Ok((fetched.digest, Artifact { kind, config, documents }))
    }
}
