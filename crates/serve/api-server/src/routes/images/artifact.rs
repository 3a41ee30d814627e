//! `POST` and `GET /gantry/artifacts?name=NAME`: pushes and pulls OCI artifacts with this node's mirror, CA
//! and proxy settings.

use super::transfer::{auth, parse};
use crate::daemon::Shared;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_api::artifact;
use gantry_endpoints::images::{PullArtifact, PushArtifact};
use gantry_http_server::{ApiError, RequestContext};
use gantry_images::artifact::{Artifact, Document};

pub(super) async fn push(
    daemon: Shared,
    call: RequestContext,
    PushArtifact { name, body }: PushArtifact,
) -> Result<artifact::Artifact, ApiError> {
    let document = |document: artifact::Document| {
        let content = STANDARD.decode(&document.data);
        let bad = |error| ApiError::bad_request(format!("the Data field is not base64: {error}"));
        let artifact::Document { media_type, annotations, .. } = document;
        Ok(Document { media_type, annotations, content: content.map_err(bad)? })
    };
    let documents = body.documents.into_iter().map(document).collect::<Result<_, ApiError>>()?;
    let pushed = Artifact { kind: body.kind, config: body.config, documents };
    let digest = pushed.push(&parse(&name)?, auth(&call), daemon.puller.registries()).await?;
    Ok(artifact::Artifact { digest: digest.to_string(), ..artifact::Artifact::default() })
}

pub(super) async fn pull(
    daemon: Shared,
    call: RequestContext,
    PullArtifact { name }: PullArtifact,
) -> Result<artifact::Artifact, ApiError> {
    let (digest, found) = Artifact::pull(&parse(&name)?, auth(&call), daemon.puller.registries()).await?;
    let document = |document: Document| artifact::Document {
        media_type: document.media_type,
        annotations: document.annotations,
        data: STANDARD.encode(document.content),
    };
    Ok(artifact::Artifact {
        kind: found.kind,
        config: found.config,
        documents: found.documents.into_iter().map(document).collect(),
        digest: digest.to_string(),
    })
}
