//! `GET /gantry/signatures?name=NAME&platform=`: whether an image at its registry has the signatures that this node needs.

use super::artifact::name;
use super::transfer::{auth, platform};
use crate::daemon::Shared;
use gantry_api::signature::{Signature, VerifiedImage};
use gantry_http_server::{Reply, RequestContext, stream};
use gantry_images::PullOptions;
use gantry_images::signature::AcceptedSignature;
use std::sync::Arc;

pub(super) async fn verify(daemon: Shared, call: RequestContext) -> Reply {
    let registries = Arc::clone(daemon.puller.registries());
    let options = PullOptions { platform: platform(&call)?, auth: auth(&call), registries };
    let found = daemon.images.verify(&name(&call)?, &options).await?;
    let signature = |AcceptedSignature { signer, format, digest }| Signature {
        signer,
        format: format.to_owned(),
        signs: digest.to_string(),
    };
    stream::json(&VerifiedImage {
        digest: found.digest.to_string(),
        rule: found.rule,
        signatures: found.signatures.into_iter().map(signature).collect(),
    })
}
