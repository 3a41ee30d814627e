//! Referrers: artifacts attached to an image in a registry (OCI distribution specification 1.1).

use std::collections::BTreeMap;

use gantry_model::digest::Digest;

use crate::client::{Client, ClientError};
use crate::error::{Error, Result};
use crate::oci::{Descriptor, Index, Manifest, OCI_INDEX, OCI_MANIFEST};
use crate::upload::{put_blob, put_empty, written};

/// A document to attach to an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attachment {
    /// Media type of the document, also used as the `artifactType`.
    pub media_type: String,
    /// Annotations, which appear in the referrers listing.
    pub annotations: BTreeMap<String, String>,
    pub content: Vec<u8>,
}

/// Pushes `attachment` as a referrer of `subject`.
pub(crate) async fn attach(client: &Client, subject: &Descriptor, attachment: &Attachment) -> Result<()> {
    let config = put_empty(client).await?;
    let layer = put_blob(client, &attachment.media_type, &attachment.content).await?;
    let annotations = Some(attachment.annotations.clone()).filter(|annotations| !annotations.is_empty());
    let manifest = Manifest {
        schema_version: 2,
        media_type: Some(OCI_MANIFEST.to_owned()),
        artifact_type: Some(attachment.media_type.clone()),
        config,
        layers: vec![Descriptor { annotations: annotations.clone(), ..layer }],
        subject: Some(Descriptor::new(&subject.media_type, subject.digest, subject.size)),
        annotations: annotations.clone(),
    };
    let text = written(&manifest)?;
    let digest = Digest::from_content(&text);
    if !client.put_referrer(&digest.to_string(), OCI_MANIFEST, &text).await? {
        let entry = Descriptor {
            artifact_type: Some(attachment.media_type.clone()),
            annotations,
            ..Descriptor::new(OCI_MANIFEST, digest, text.len() as u64)
        };
        list(client, &subject.digest, entry).await?;
    }
    Ok(())
}

/// Lists the referrers of `subject`, using the referrers API or else the fallback tag.
pub(crate) async fn for_subject(client: &Client, subject: &Digest) -> Result<Vec<Descriptor>> {
    let Some(pages) = client.referrers(subject).await? else { return tagged(client, subject).await };
    Ok(pages.iter().map(|page| entries(page, subject)).collect::<Result<Vec<_>>>()?.concat())
}

fn tag(subject: &Digest) -> String {
    format!("sha256-{}", subject.hex())
}

async fn tagged(client: &Client, subject: &Digest) -> Result<Vec<Descriptor>> {
    match client.manifest(&tag(subject)).await {
        Ok(known) => entries(&known.content, subject),
        Err(ClientError::NotFound { .. }) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

fn entries(list: &[u8], subject: &Digest) -> Result<Vec<Descriptor>> {
    let index: Index = crate::oci::read(list).map_err(|error| Error::Document {
        document: "list of referrers",
        image: tag(subject),
        what: error.to_string(),
    })?;
    Ok(index.manifests)
}

/// Adds a referrer to the index tagged `sha256-DIGEST`, which serves as the referrers list on registries
/// without the referrers API.
async fn list(client: &Client, subject: &Digest, entry: Descriptor) -> Result<()> {
    let mut manifests = tagged(client, subject).await?;
    manifests.retain(|known| known.digest != entry.digest);
    manifests.push(entry);
    let index = Index {
        schema_version: 2,
        media_type: Some(OCI_INDEX.to_owned()),
        artifact_type: None,
        manifests,
        subject: None,
        annotations: None,
    };
    Ok(client.put_manifest(&tag(subject), OCI_INDEX, &written(&index)?).await?)
}
