//! `GET /gantry/signatures?name=NAME&platform=`: verifies a remote image against this node's signature
//! policy.

use super::transfer::{auth, parse};
use crate::daemon::Shared;
use gantry_api::signature::{Signature, VerifiedImage};
use gantry_endpoints::images::VerifyImage;
use gantry_http_server::{ApiError, RequestContext};
use gantry_images::PullOptions;
use gantry_images::signature::AcceptedSignature;
use gantry_model::platform::Platform;
use std::sync::Arc;

pub(super) async fn verify(
    daemon: Shared,
    call: RequestContext,
    VerifyImage { name, platform }: VerifyImage,
) -> Result<VerifiedImage, ApiError> {
    let registries = Arc::clone(daemon.puller.registries());
    let platform = platform.as_deref().map(Platform::parse).transpose();
    let platform = platform.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let options = PullOptions { platform, auth: auth(&call), registries, ..PullOptions::default() };
    let found = daemon.images.verify(&parse(&name)?, &options).await?;
    let signature = |AcceptedSignature { signer, format, digest }| Signature {
        signer,
        format: format.to_owned(),
        signs: digest.to_string(),
    };
    Ok(VerifiedImage {
        digest: found.digest.to_string(),
        rule: found.rule,
        signatures: found.signatures.into_iter().map(signature).collect(),
    })
}
