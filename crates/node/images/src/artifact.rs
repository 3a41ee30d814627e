//! An artifact: small documents that a registry keeps together, as it keeps the layers of an image. Published applications
//! are artifacts, and so is what somebody says about an image.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::digest::Digest;
use gantry_model::reference::Reference;

use crate::client::{Access, Client, Registries, RegistryAuth};
use crate::error::{Error, Result};
use crate::oci::{Descriptor, Manifest, OCI_MANIFEST};
use crate::upload::{EMPTY, EMPTY_TYPE, put_blob, written};

/// All documents of an artifact may have so many bytes together.
const MAX_TOTAL_SIZE: u64 = 16 << 20;

/// Documents in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Artifact {
    /// What kind of artifact this is, as a media type.
    pub kind: String,
    /// Media type of the configuration for registries that know no artifacts. They do not get the kind.
    pub config: Option<String>,
    /// The documents.
    pub documents: Vec<Document>,
}

/// A document of an artifact.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document {
    /// Its media type.
    pub media_type: String,
    /// What is said about it.
    pub annotations: BTreeMap<String, String>,
    /// Its content.
    pub content: Vec<u8>,
}

impl Artifact {
    /// Stores the artifact under a name. Returns its digest.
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

    /// Reads an artifact from its registry, with its digest.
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
        // An application says what runs, and with which rights. So it needs the signatures of an image of this name.
        crate::pull::admit(&client, &reference, (&fetched, &fetched), registries).await?;
        let manifest: Manifest =
            crate::oci::read(&fetched.content).map_err(|error| wrong(error.to_string()))?;
        let mut left = MAX_TOTAL_SIZE;
        let mut documents = Vec::new();
        for layer in manifest.layers {
            let too_large = || wrong(format!("its documents have more than {MAX_TOTAL_SIZE} bytes"));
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
