//! Helpers for uploading small in-memory documents to a registry, shared by artifacts, referrers and plugins.

use gantry_http_client::Upload;
use gantry_model::digest::Digest;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::oci::Descriptor;

/// Media type of the empty placeholder used by artifacts that have no config.
pub(crate) const EMPTY_TYPE: &str = "application/vnd.oci.empty.v1+json";
pub(crate) const EMPTY: &[u8] = b"{}";

/// Uploads the empty config.
pub(crate) async fn put_empty(client: &Client) -> Result<Descriptor> {
    put_blob(client, EMPTY_TYPE, EMPTY).await
}

/// Uploads a blob unless the repository already has it.
pub(crate) async fn put_blob(client: &Client, media_type: &str, content: &[u8]) -> Result<Descriptor> {
    let digest = Digest::from_content(content);
    if !client.has_blob(&digest).await?
        && let Some(location) = client.start_upload(&digest, None).await?
    {
        client.upload(&location, &digest, &Upload::Bytes(content.to_vec().into())).await?;
    }
    Ok(Descriptor::new(media_type, digest, content.len() as u64))
}

/// Serializes a document as JSON.
pub(crate) fn written<T: serde::Serialize>(document: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(document)
        .map_err(|error| Error::archive_because("write a document", "JSON serialization failed", error))
}
