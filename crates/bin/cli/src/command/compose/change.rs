//! A change of a service: whether the files want another one than there is, and the request that makes it.

use super::deployment::needs_text;
use super::grace_period;
use crate::client::{Call, Query, segment};
use crate::command::service::update;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_compose::Project;
use gantry_compose::application::{LABEL_HASH, LABEL_NEEDS};
use gantry_model::digest::Digest;
use gantry_model::network::NetworkSpec;
use gantry_model::service::{ContainerSpec, ServiceSpec};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The label with the folder of a project, which `docker compose ls` shows.
const LABEL_DIR: &str = "com.docker.compose.project.working_dir";
/// The label with its files.
pub const LABEL_FILES: &str = "com.docker.compose.project.config_files";

/// What a wanted object is, in a few letters.
fn digest(wanted: &impl Serialize) -> String {
    Digest::from_content(&serde_json::to_vec(wanted).unwrap_or_default()).hex()
}

/// Writes into a specification what it is, so that a later `up` sees whether it has changed.
pub fn mark(key: &str, spec: &mut ServiceSpec, project: &Project) {
    let digest = digest(spec);
    let files = project.files.join(",");
    let needs = project.services.get(key).map(needs_text).unwrap_or_default();
    let dir = project.dir.clone();
    let labels = [(LABEL_HASH, digest), (LABEL_DIR, dir), (LABEL_FILES, files), (LABEL_NEEDS, needs)];
    spec.labels.extend(labels.map(|(name, value)| (name.to_owned(), value)));
}

/// The same for a network.
pub fn mark_network(network: &mut NetworkSpec) {
    network.labels.insert(LABEL_HASH.to_owned(), digest(network));
}

/// Makes or changes a service. Returns whether there was anything to do.
pub async fn send(
    mut spec: ServiceSpec,
    known: Option<&Value>,
    is_forced: bool,
    grace: Option<i64>,
    context: &Context,
) -> Result<bool> {
    let image =
        spec.task_template.container_spec.as_ref().map(|container: &ContainerSpec| container.image.as_str());
    let auth = context.config()?.header_for(image.unwrap_or_default())?;
    let read = |known| Ok::<_, Error>((known, update::read_spec(known)?));
    let mut old = known.map(read).transpose()?;
    if let Some((known, _)) = old.take_if(|(_, old)| is_other_mode(old, &spec)) {
        context.client.execute(Call::delete(format!("/services/{}", segment(known.text("ID"))))).await?;
    }
    let Some((known, old)) = old else {
        let call = Call::post("/services/create").json(&spec).header_option("X-Registry-Auth", auth);
        let answer: Value = context.client.json(call).await?;
        answer
            .list("Warnings")
            .iter()
            .filter_map(Value::as_str)
            .for_each(|text| eprintln!("WARNING: {text}"));
        return Ok(true);
    };
    if is_same(&old, &spec) && !is_forced {
        return Ok(false);
    }
    grace_period::give(known.text("ID"), grace, context).await?;
    // The counter is not in the files, and a smaller one would replace all containers.
    spec.task_template.force_update = old.task_template.force_update + u64::from(is_forced);
    let query = Query::new().set("version", known.int("Version.Index"));
    update::send(known.text("ID"), &spec, query, auth, context).await?;
    Ok(true)
}

/// Whether a service must be made anew. The managers do not change the mode of one.
pub fn is_other_mode(old: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    std::mem::discriminant(&old.mode) != std::mem::discriminant(&wanted.mode)
}

/// Whether a service has what the files say.
pub fn is_same(old: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    old.labels.get(LABEL_HASH) == wanted.labels.get(LABEL_HASH)
        && (old.mode, old.is_stopped()) == (wanted.mode, wanted.is_stopped())
        && normalized_container(&as_asked(old, wanted)) == normalized_container(wanted)
}

/// A specification without the labels that the daemon has added for the rights of a client (docs/rights.md).
pub fn as_asked(stored: &ServiceSpec, wanted: &ServiceSpec) -> ServiceSpec {
    const LABEL_SAME: &str = "gantry.same";
    type Labels = BTreeMap<String, String>;
    let strip = |labels: &mut Labels, asked: &Labels, also: &Labels| {
        let named = labels.get(LABEL_SAME).cloned().unwrap_or_default();
        let is_added = |key: &String, value: &String| {
            key.starts_with(LABEL_SAME)
                || named.split(',').any(|one| one == key)
                || also.get(key) == Some(value)
        };
        labels.retain(|key, value| asked.contains_key(key) || !is_added(key, value));
    };
    let mut spec = stored.clone();
    let (Some(container), Some(asked)) =
        (&mut spec.task_template.container_spec, &wanted.task_template.container_spec)
    else {
        return spec;
    };
    strip(&mut spec.labels, &wanted.labels, &container.labels);
    strip(&mut container.labels, &asked.labels, &stored.labels);
    for (mount, asked) in container.mounts.iter_mut().zip(&asked.mounts) {
        let Some(options) = &mut mount.volume_options else { continue };
        strip(&mut options.labels, &asked.volume_options.clone().unwrap_or_default().labels, &stored.labels);
        mount
            .volume_options
            .take_if(|options| asked.volume_options.is_none() && *options == Default::default());
    }
    spec
}

/// The container as the files give it. Somebody may have changed it since, by `docker service update`.
pub fn normalized_container(spec: &ServiceSpec) -> ContainerSpec {
    let mut container = spec.task_template.container_spec.clone().unwrap_or_default();
    // The managers know these.
    container.pull_auth = None;
    container.secrets.iter_mut().for_each(|secret| secret.secret_id = Default::default());
    container.configs.iter_mut().for_each(|config| config.config_id = Default::default());
    container
}
