//! `GET /images/{name}/attestations`: the provenance and SBOM of a built image.

use super::{blocking, transfer};
use crate::daemon::Daemon;
use gantry_http_server::{Reply, RequestContext, stream};
use gantry_images::Attestation;
use gantry_model::reference::Reference;
use serde_json::json;

pub(super) async fn list(daemon: &Daemon, name: &str, call: &RequestContext) -> Reply {
    let name = transfer::meant(daemon, name, call).await?;
    let mut attestations = blocking(daemon, move |images| {
        let image = images.get(&name)?;
        let names = image.repo_tags.iter().filter_map(|tag| Reference::parse(tag).ok()).collect();
        images.attestations(&image.id, &image.record, &names)
    })
    .await?;
    let types: Vec<&str> = call.query.all("type").filter(|text| !text.is_empty()).collect();
    attestations.retain(|one| types.is_empty() || types.contains(&one.predicate_type.as_str()));
    let describe = |one: &Attestation| {
        let mut entry = json!({ "Descriptor": one.descriptor, "PredicateType": one.predicate_type });
        if call.query.flag("statement") {
            entry["Statement"] = serde_json::from_slice(&one.content).unwrap_or_default();
        }
        entry
    };
    stream::json(&attestations.iter().map(describe).collect::<Vec<_>>())
}
