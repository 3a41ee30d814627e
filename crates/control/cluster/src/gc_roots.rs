//! The images and volumes that services and jobs may need again. A node asks before it collects its garbage.
//!
//! A node knows only its present tasks. So it knows nothing of a service without tasks, of a job between two runs, or of
//! what a rollback would start. It asks a manager about the names that it has, and learns nothing about others.

use crate::error::{Error, Result};
use crate::proto::Payload;
use crate::proto::images_client::ImagesClient;
use crate::rpc::dial::MAX_MESSAGE_BYTES;
use crate::rpc::leader::LeaderClient;
use gantry_model::reference::Reference;
use gantry_model::service::ServiceSpec;
use gantry_planner::State;
use gantry_resources::release::Release;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

/// How long the managers may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Who may need something, such as `service web`, by its name. Images have their familiar names, and their ids.
pub type GcRoots = BTreeMap<String, String>;

/// Those of the names that a state needs.
pub(crate) fn from_state(state: &State, asked: &BTreeSet<String>) -> GcRoots {
    let mut needs = GcRoots::new();
    // A hundred thousand jobs have only a few images.
    let mut seen = HashSet::new();
    let mut note = |spec: &ServiceSpec, who: &str| {
        let new = names(spec).filter(|name| !name.is_empty() && seen.insert((*name).clone()));
        for name in new.flat_map(|name| forms(name)).filter(|name| asked.contains(name)) {
            needs.entry(name).or_insert_with(|| format!("{who} {}", spec.name));
        }
    };
    for service in state.services().iter() {
        note(&service.spec, if state.jobs().contains(service.id.as_str()) { "job" } else { "service" });
    }
    for spec in state.services().iter().filter_map(|service| service.previous_spec.as_ref()) {
        note(spec, "a rollback of");
    }
    for release in state.resources().all::<Release>() {
        release.spec.services.values().for_each(|spec| note(spec, "a release of"));
    }
    needs
}

/// The images and volumes of a specification, as it names them.
fn names(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    spec.task_template.container_spec.iter().flat_map(|container| {
        let sources = container.mounts.iter().map(|mount| &mount.source);
        [&container.image, &container.image_id].into_iter().chain(sources)
    })
}

/// All names by which a node may have the same thing.
fn forms(text: &str) -> Vec<String> {
    let mut forms = vec![text.to_owned(), format!("sha256:{text}")];
    let Ok(name) = Reference::parse(text).map(Reference::with_default_tag) else { return forms };
    forms.extend(name.digest().map(|digest| name.with_digest(digest).familiar()));
    forms.extend(name.tag().map(|tag| format!("{}:{tag}", name.familiar_name())));
    forms
}

/// Asks the managers which of the names they need.
pub(crate) async fn ask(calls: &LeaderClient, names: &BTreeSet<String>) -> Result<GcRoots> {
    let operation = "ask the managers what services need";
    let data = serde_json::to_vec(names).map_err(|error| Error::from_cause(operation, &error))?;
    let asked = calls.call(|channel| {
        let data = data.clone();
        async move {
            let mut client = ImagesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            client.needed(Payload { data }).await
        }
    });
    let answer = tokio::time::timeout(REQUEST_TIMEOUT, asked)
        .await
        .map_err(|error| Error::from_cause(operation, &error))??;
    crate::json::from_slice(&answer.into_inner().data).map_err(|error| Error::from_cause(operation, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_known_by_its_tag_and_by_its_digest() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let pinned = forms(&format!("docker.io/library/web:1@{digest}"));
        assert!(pinned.contains(&"web:1".to_owned()) && pinned.contains(&format!("web@{digest}")));
        assert!(forms("web").contains(&"web:latest".to_owned()));
        assert!(forms(&"a".repeat(64)).contains(&digest));
    }
}
