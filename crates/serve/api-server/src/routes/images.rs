//! The `/images` endpoints for list, inspect, history, tag, delete and prune. Transfers are in the `transfer`
//! module.
//!
//! Because image names contain slashes, a single route matches everything under `/images/` and dispatches on
//! the last path segment.

mod artifact;
mod attestations;
mod distribution;
pub(super) mod filter;
mod manifests;
mod search;
pub(super) mod transfer;
mod verify;

use super::volumes::{shown_user, unknown_users};
use crate::daemon::{Daemon, Shared};
use crate::routes::containers::STORAGE_DRIVER;
use crate::routing::Routes;
use axum::extract::{Path, Request};
use gantry_api::container::GraphDriver;
use gantry_api::image::{
    HistoryEntry, ImageDeleted, ImageInspect, ImageMetadata, ImageSummary, ImagesPruned, RootFs,
};
use gantry_api::time::{self, parse_bound};
use gantry_auth::Principal;
use gantry_auth::admission::image as admission;
use gantry_endpoints::docker;
use gantry_engine::Event;
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_images::{ContainerUse, Image, PruneOptions, Pruned, Removed, Store};
use gantry_model::digest::ImageId;
use gantry_model::reference::Reference;
use gantry_rbac::{Kind, Labels, Verb};
use http::{Method, StatusCode};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListImages, _>(list)
        .raw_endpoint::<docker::SearchImages, _>(search::search)
        .raw_endpoint::<docker::PullImage, _>(transfer::create)
        .raw_endpoint::<docker::LoadImages, _>(transfer::load)
        .raw_endpoint::<docker::SaveImages, _>(transfer::save_many)
        .raw_endpoint::<docker::PruneImages, _>(prune)
        .raw_endpoint::<docker::InspectImage, _>(by_name)
        .raw_endpoint::<docker::TagImage, _>(by_name)
        .raw_endpoint::<docker::RemoveImage, _>(by_name)
        .raw_endpoint::<docker::InspectDistribution, _>(transfer::distribution)
        .raw_endpoint::<docker::CommitContainer, _>(transfer::commit)
        .endpoint(distribution::list)
        .endpoint(distribution::pull)
        .endpoint(verify::verify)
        .endpoint(artifact::pull)
        .endpoint(artifact::push)
}

/// Dispatches per-image requests by method and final path segment.
async fn by_name(
    daemon: Shared,
    principal: Principal,
    Path(rest): Path<String>,
    call: RequestContext,
    request: Request,
) -> Reply {
    let (name, verb) = rest.rsplit_once('/').unwrap_or((&rest, ""));
    let admitted = |verb: Verb, name: &str| {
        principal.audit_event.is_about(verb.as_str(), Kind::Image.as_str(), name);
        admission::require(&daemon.authorizer, &principal, verb, name)
    };
    match (request.method(), verb) {
        (&Method::GET, "json") => inspect(&daemon, &admitted(Verb::Read, name)?, &call).await,
        (&Method::GET, "history") => history(&daemon, &admitted(Verb::Read, name)?, &call).await,
        // Provenance can contain build arguments, so it needs the same permission as saving the image.
        (&Method::GET, "attestations") => {
            attestations::list(&daemon, &admitted(Verb::Use, name)?, &call).await
        }
        (&Method::GET, "get") => transfer::save(&daemon, &principal, vec![name.to_owned()], &call).await,
        (&Method::POST, "push") => transfer::push(&daemon, &principal, name, &call).await,
        (&Method::POST, "tag") => tag(&daemon, &principal, name, &call).await,
        (&Method::DELETE, _) => remove(&daemon, &principal, &admitted(Verb::Delete, &rest)?, &call).await,
        _ => Err(ApiError::not_found("page not found")),
    }
}

/// Runs an image store operation on a blocking thread.
async fn blocking<T: Send + 'static>(
    daemon: &Daemon,
    operation: impl FnOnce(&Arc<Store>) -> Result<T, gantry_images::Error> + Send + 'static,
) -> Result<T, ApiError> {
    let images = Arc::clone(&daemon.images);
    match gantry_task::spawn_blocking(move || operation(&images)).await {
        Ok(result) => Ok(result?),
        Err(error) => Err(ApiError::internal(format!("image store operation failed: {error}"))),
    }
}

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let mut filters = call.query.filters()?;
    // Old clients send this parameter.
    if let Some(pattern) = call.query.text("filter") {
        filters.add("reference", pattern);
    }
    let all = call.query.flag("all");
    let images = Arc::clone(&daemon.images);
    let policy = Arc::clone(&principal.policy);
    let mut found = blocking(&daemon, move |_| Ok(filter::select(&images, &policy, &filters))).await??;
    found.retain(|image| {
        let id = image.id.to_string();
        admission::may(&principal, Verb::Read, &id, &image.repo_tags, &image.labels)
            && !admission::is_hidden(&daemon.authorizer, &principal, &image.id)
    });
    let parents: Vec<ImageId> = found.iter().filter_map(|image| image.parent).collect();
    // Intermediate images are listed only on request.
    found.retain(|image| all || !image.repo_tags.is_empty() || !parents.contains(&image.id));
    let with_identity = call.query.flag("identity");
    let has_manifests = call.since(47) && (call.query.flag("manifests") || with_identity);
    // A multi-platform image is listed only once.
    found.retain(|image| all && !has_manifests || !image.is_other);
    let count = call.since(51) || call.query.flag("shared-size") || call.query.flag("containers");
    let mut answer: Vec<ImageSummary> =
        found.iter().map(|image| summary(&daemon, image, &call, count)).collect();
    if call.query.flag("shared-size") {
        let shared = blocking(&daemon, |images| Ok(images.shared_sizes())).await?;
        for (entry, image) in answer.iter_mut().zip(&found) {
            entry.shared_size =
                i64::try_from(shared.get(&image.id).copied().unwrap_or(0)).unwrap_or(i64::MAX);
        }
    }
    if has_manifests {
        let engine = daemon.engine.clone();
        let all = move |images: &Arc<Store>| {
            Ok(found
                .iter()
                .map(|image| manifests::for_image(images, &engine, &image.id, with_identity))
                .collect::<Vec<_>>())
        };
        for (entry, manifests) in answer.iter_mut().zip(blocking(&daemon, all).await?) {
            entry.manifests = Some(manifests);
        }
    }
    stream::json(&answer)
}

/// Builds an image list entry.
fn summary(
    daemon: &Daemon,
    image: &gantry_images::Summary,
    call: &RequestContext,
    count: bool,
) -> ImageSummary {
    let size = i64::try_from(image.size).unwrap_or(i64::MAX);
    let users = || i64::try_from(daemon.engine.containers.users_of_image(&image.id).len()).unwrap_or(-1);
    ImageSummary {
        containers: if count { users() } else { -1 },
        created: image.created,
        id: image.id.to_string(),
        labels: (!image.labels.is_empty()).then(|| image.labels.clone()),
        parent_id: image.parent.map(|id| id.to_string()).unwrap_or_default(),
        repo_digests: image.repo_digests.clone(),
        repo_tags: image.repo_tags.clone(),
        shared_size: -1,
        size,
        virtual_size: (!call.since(44)).then_some(size),
        manifests: None,
    }
}

/// Returns all images and the total size of their layers, for `/system/df`.
pub(super) async fn usage(
    daemon: &Daemon,
    call: &RequestContext,
) -> Result<(Vec<ImageSummary>, i64), ApiError> {
    let (list, shared, size) =
        blocking(daemon, |images| Ok((images.list(), images.shared_sizes(), images.layers_size()))).await?;
    let images = list.iter().map(|image| {
        let entry = summary(daemon, image, call, true);
        let shared = shared.get(&image.id).copied().unwrap_or(0);
        ImageSummary { shared_size: i64::try_from(shared).unwrap_or(i64::MAX), ..entry }
    });
    Ok((images.collect(), i64::try_from(size).unwrap_or(i64::MAX)))
}

async fn inspect(daemon: &Daemon, name: &str, call: &RequestContext) -> Reply {
    let name = transfer::meant(daemon, name, call).await?;
    let (engine, all) = (daemon.engine.clone(), call.since(48) && call.query.flag("manifests"));
    // `gantry up` uses this extension to keep tasks off nodes that cannot run the image.
    let with_indexes = call.query.flag("indexes");
    let (image, manifests, indexes) = blocking(daemon, move |images| {
        let image = images.get(&name)?;
        let manifests = all.then(|| manifests::for_image(images, &engine, &image.id, false));
        let indexes = with_indexes.then(|| manifests::indexes(images, &image));
        Ok((image, manifests, indexes))
    })
    .await?;
    let inspect = ImageInspect { manifests, indexes, ..view(&image, call) };
    if call.since(52) { stream::json(&without_empty_fields(&inspect)) } else { stream::json(&inspect) }
}

/// Removes the empty fields that API 1.52 and later omit.
fn without_empty_fields(inspect: &ImageInspect) -> serde_json::Value {
    use serde_json::{Value, json};
    let empty = [Value::Null, json!(""), json!([]), json!({})];
    let omit = |object: &mut Value, keys: &[&str]| {
        if let Some(fields) = object.as_object_mut() {
            fields.retain(|key, value| !(keys.contains(&key.as_str()) && empty.contains(value)));
        }
    };
    let mut document = json!(inspect);
    omit(&mut document, &["Parent", "Comment", "DockerVersion", "Author"]);
    omit(
        &mut document["Config"],
        &["Cmd", "Entrypoint", "Env", "Labels", "OnBuild", "User", "Volumes", "WorkingDir"],
    );
    document
}

fn view(image: &Image, call: &RequestContext) -> ImageInspect {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let size = i64::try_from(image.size).unwrap_or(i64::MAX);
    let last = image.config.history.as_ref().and_then(|history| history.last()?.comment.clone());
    let lower: Vec<_> = image.layer_dirs.iter().map(|path| path.to_string_lossy()).collect();
    let dirs = BTreeMap::from([("LowerDir".to_owned(), lower.join(":"))]);
    let diff_ids = image.record.layers.iter().map(|layer| layer.diff_id.to_string());
    ImageInspect {
        id: image.id.to_string(),
        repo_tags: image.repo_tags.clone(),
        repo_digests: image.repo_digests.clone(),
        parent: image.record.parent.map(|id| id.to_string()).unwrap_or_default(),
        comment: last.unwrap_or_default(),
        created: image.config.created.clone(),
        docker_version: text(&image.config.docker_version),
        author: text(&image.config.author),
        config: whole_config(image, call.since(50)),
        architecture: image.config.architecture.clone(),
        variant: text(&image.config.variant),
        os: image.config.os.clone(),
        size,
        virtual_size: (!call.since(44)).then_some(size),
        graph_driver: GraphDriver { data: Some(dirs), name: STORAGE_DRIVER.to_owned() },
        root_fs: RootFs { r#type: "layers".to_owned(), layers: diff_ids.collect() },
        metadata: ImageMetadata { last_tag_time: time::format_or_never(image.record.tagged) },
        identity: manifests::identity(image).filter(|_| call.since(53)),
        manifests: None,
        indexes: None,
    }
}

/// Returns the image's run configuration. Fields that clients expect are filled with defaults if they are
/// unset. Before API 1.50, clients expect all container config fields.
fn whole_config(image: &Image, portable: bool) -> serde_json::Value {
    // Start from the raw document to preserve unknown fields, then overwrite the known ones.
    let document: serde_json::Value = serde_json::from_slice(&image.config_raw).unwrap_or_default();
    let mut config =
        document.get("config").and_then(|config| config.as_object()).cloned().unwrap_or_default();
    let known = serde_json::to_value(image.config.config.clone().unwrap_or_default()).unwrap_or_default();
    for (key, value) in known.as_object().into_iter().flatten() {
        config.retain(|other, _| !other.eq_ignore_ascii_case(key));
        config.insert(key.clone(), value.clone());
    }
    let mut fill = |keys: &[&str], value: serde_json::Value| {
        for key in keys {
            config.entry(*key).or_insert_with(|| value.clone());
        }
    };
    fill(&["Cmd", "Entrypoint", "Env", "Labels", "OnBuild", "Volumes"], serde_json::Value::Null);
    fill(&["User", "WorkingDir"], "".into());
    if !portable {
        fill(&["Hostname", "Domainname", "Image"], "".into());
        let flags = ["AttachStdin", "AttachStdout", "AttachStderr", "Tty", "OpenStdin", "StdinOnce"];
        fill(&flags, false.into());
    }
    config.into()
}

async fn history(daemon: &Daemon, name: &str, call: &RequestContext) -> Reply {
    let name = transfer::meant(daemon, name, call).await?;
    let steps = blocking(daemon, move |images| images.history(&name)).await?;
    let answer: Vec<HistoryEntry> = steps
        .into_iter()
        .map(|step| HistoryEntry {
            comment: step.comment,
            created: step.created,
            created_by: step.created_by,
            id: step.id,
            size: i64::try_from(step.size).unwrap_or(i64::MAX),
            tags: (!step.tags.is_empty()).then_some(step.tags),
        })
        .collect();
    stream::json(&answer)
}

async fn tag(daemon: &Daemon, principal: &Principal, name: &str, call: &RequestContext) -> Reply {
    let target = target(call.query.required("repo")?, call.query.text("tag"))?;
    let (name, named) = (admission::tag(&daemon.authorizer, principal, name, &target)?, target.familiar());
    let id = blocking(daemon, move |images| images.tag(&name, &target)).await?;
    publish(daemon, "tag", &id.to_string(), &named);
    stream::empty(StatusCode::CREATED)
}

/// Builds a reference from the parameters `repo` and `tag`. The tag may also be included in `repo`.
fn target(repo: &str, tag: Option<&str>) -> Result<Reference, ApiError> {
    let bad = |error: gantry_model::reference::InvalidReference| ApiError::bad_request(error.to_string());
    let reference = Reference::parse(repo).map_err(bad)?;
    // `sha256:NAME` would look like an image ID.
    if matches!(reference.familiar_name().as_str(), "sha256" | "sha384" | "sha512") {
        return Err(ApiError::bad_request(
            "refusing to create an ambiguous tag using digest algorithm as name",
        ));
    }
    let reference = match tag {
        Some(tag) => reference.with_tag(tag).map_err(bad)?,
        None => reference,
    };
    Ok(reference.with_default_tag())
}

async fn remove(daemon: &Daemon, principal: &Principal, name: &str, call: &RequestContext) -> Reply {
    let (name, force) = (name.to_owned(), call.query.flag("force"));
    // Without the tag, the kubelet could not restart the containers of an image that no registry has.
    if daemon.images.resolve(&name).is_ok_and(|id| is_used_by_pod(&daemon.engine, &id)) {
        return Err(ApiError::conflict(format!(
            "conflict: unable to delete {name} (cannot be forced) - image is being used by a Kubernetes pod"
        )));
    }
    if !force {
        check_unneeded(daemon, principal, &name).await?;
    }
    let engine = daemon.engine.clone();
    let known = ImageSnapshot::now(daemon);
    let platforms =
        call.query.all("platforms").map(transfer::read_platform).collect::<Result<Vec<_>, _>>()?;
    let remove = move |images: &Arc<Store>| {
        let users = |id: &ImageId| users(&engine, id);
        if platforms.is_empty() {
            return images.remove(&name, force, &users);
        }
        let of_one = |platform| images.remove_platform(&name, platform, force, &users);
        Ok(platforms.iter().map(of_one).collect::<Result<Vec<_>, _>>()?.concat())
    };
    let removed = blocking(daemon, remove).await?;
    known.publish(daemon, &removed);
    stream::json(&removed.into_iter().map(deleted).collect::<Vec<_>>())
}

/// Rejects an image removal that would break a service. This happens if a service references the tag being
/// removed, or if the removal would delete an image that a service needs.
async fn check_unneeded(daemon: &Daemon, principal: &Principal, name: &str) -> Result<(), ApiError> {
    let Ok(image) = daemon.images.get(name) else { return Ok(()) };
    let tag = Reference::parse(name).ok().map(|name| name.with_default_tag().familiar());
    let lost: BTreeSet<String> =
        match tag.filter(|tag| image.repo_tags.len() > 1 && image.repo_tags.contains(tag)) {
            Some(tag) => [tag].into(),
            // Let the store reject the removal with Docker's message.
            None if !daemon.engine.containers.users_of_image(&image.id).is_empty() => return Ok(()),
            None => image.names().collect(),
        };
    let users = daemon.cluster.users_of(&lost).await;
    let users =
        users.map_err(|error| unknown_users(&format!("remove image {name} without force"), &error))?;
    match users.into_values().next().map(|user| shown_user(principal, user)) {
        Some(user) => Err(ApiError::conflict(format!(
            "conflict: unable to delete {name} (must be forced) - image is needed by {user}"
        ))),
        None => Ok(()),
    }
}

fn is_used_by_pod(engine: &gantry_engine::Engine, id: &ImageId) -> bool {
    engine.containers.users_of_image(id).iter().any(|user| engine.pods.containers.get(user.as_str()).is_ok())
}

/// Returns the containers that use an image. Those of pods count as running.
fn users(engine: &gantry_engine::Engine, id: &ImageId) -> Vec<ContainerUse> {
    let ids = engine.containers.users_of_image(id).into_iter();
    ids.map(|id| {
        let running = engine.containers.get(id.as_str()).is_ok_and(|view| view.state.alive())
            || engine.pods.containers.get(id.as_str()).is_ok();
        ContainerUse { id, running }
    })
    .collect()
}

fn deleted(removed: Removed) -> ImageDeleted {
    match removed {
        Removed::Untagged(name) => ImageDeleted { untagged: Some(name), deleted: None },
        Removed::Deleted(id) => ImageDeleted { untagged: None, deleted: Some(id) },
    }
}

async fn prune(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&["dangling", "label", "label!", "until"])?;
    let dangling_only = filters.flag("dangling")?.unwrap_or(true);
    let until = parse_bound(filters.one("until").unwrap_or(""), Timestamp::now())?;
    let is_selected = move |image: &Image, labels: &Labels| {
        filters.labels(labels) && admission::may_remove(&principal, image, labels)
    };
    let pruned = prune_unneeded(&daemon, dangling_only, until, is_selected).await?;
    let gone: Vec<ImageDeleted> = pruned.removed.into_iter().map(deleted).collect();
    stream::json(&ImagesPruned {
        images_deleted: (!gone.is_empty()).then_some(gone),
        space_reclaimed: pruned.reclaimed,
    })
}

/// Removes the selected images that no container uses and no service needs. `is_selected` gets an image's
/// labels with the team that it has now.
pub(super) async fn prune_unneeded(
    daemon: &Daemon,
    dangling_only: bool,
    until: Option<Timestamp>,
    is_selected: impl Fn(&Image, &Labels) -> bool + Send + 'static,
) -> Result<Pruned, ApiError> {
    let policy = gantry_auth::policy(&daemon.authorizer)?;
    let engine = daemon.engine.clone();
    let known = ImageSnapshot::now(daemon);
    let listed = blocking(daemon, |images| Ok(images.list())).await?;
    let asked: BTreeSet<String> = listed.iter().flat_map(|image| image.names()).collect();
    let needed =
        daemon.cluster.users_of(&asked).await.map_err(|error| unknown_users("prune images", &error))?;
    let pruned = blocking(daemon, move |images| {
        // An image or tag that appeared after the cluster was queried may belong to a deployment in progress.
        let is_unneeded =
            |image: &Image| image.names().all(|name| asked.contains(&name) && !needed.contains_key(&name));
        let fits = |image: &Image| {
            let labels =
                policy.image_labels(&image.id.to_string(), gantry_auth::lookup::image_labels(&image.config));
            is_unneeded(image) && is_selected(image, &labels)
        };
        let old = |image: &Image| until.is_none_or(|until| image.created().is_some_and(|made| made < until));
        let wanted = |image: &Image| !dangling_only && fits(image) && old(image);
        let untagged = untag_spare(images, &engine, &wanted)?;
        let options = PruneOptions { dangling_only, until, filter: &fits };
        let mut pruned = images.prune(options, &|id| users(&engine, id))?;
        pruned.removed.splice(0..0, untagged);
        Ok(pruned)
    })
    .await?;
    known.publish(daemon, &pruned.removed);
    Ok(pruned)
}

/// Removes extra tags from images that containers are using. If a container was created from a tag, that tag
/// is kept.
fn untag_spare(
    images: &Arc<Store>,
    engine: &gantry_engine::Engine,
    wanted: &dyn Fn(&Image) -> bool,
) -> Result<Vec<Removed>, gantry_images::Error> {
    let mut removed = Vec::new();
    for image in images.list().into_iter().filter(|image| image.repo_tags.len() > 1) {
        let users = engine.containers.users_of_image(&image.id);
        if users.is_empty()
            || is_used_by_pod(engine, &image.id)
            || !images.get(&image.id.to_string()).is_ok_and(|image| wanted(&image))
        {
            continue;
        }
        let made_by: BTreeSet<String> = users
            .iter()
            .filter_map(|id| Reference::parse(&engine.containers.get(id.as_str()).ok()?.spec.image).ok())
            .map(|name| name.with_default_tag().familiar())
            .collect();
        for name in spare(image.repo_tags, &made_by) {
            removed.extend(images.remove(&name, false, &|id| self::users(engine, id))?);
        }
    }
    Ok(removed)
}

/// Returns the tags in `names` that can be removed because no container was created from them. Always leaves
/// the image at least one tag.
fn spare(mut names: Vec<String>, needed: &BTreeSet<String>) -> Vec<String> {
    names.sort_unstable();
    let last = names.last().cloned();
    let all = !names.iter().any(|name| needed.contains(name));
    names.retain(|name| !(needed.contains(name) || all && Some(name) == last.as_ref()));
    names
}

/// Image IDs and names, recorded before images are removed. Each removal event needs the image ID, which
/// cannot be looked up once the image is gone. No events are emitted for removed layers.
struct ImageSnapshot {
    ids: BTreeSet<String>,
    names: BTreeMap<String, String>,
}

impl ImageSnapshot {
    fn now(daemon: &Daemon) -> Self {
        let mut known = Self { ids: BTreeSet::new(), names: BTreeMap::new() };
        for image in daemon.images.list() {
            let id = image.id.to_string();
            let names = image.repo_tags.into_iter().chain(image.repo_digests);
            known.names.extend(names.map(|name| (name, id.clone())));
            known.ids.insert(id);
        }
        known
    }

    fn publish(&self, daemon: &Daemon, removed: &[Removed]) {
        for item in removed {
            match item {
                // Fall back to the name if it was added after the snapshot.
                Removed::Untagged(name) => {
                    publish(daemon, "untag", self.names.get(name).unwrap_or(name), name)
                }
                Removed::Deleted(id) if self.ids.contains(id) => publish(daemon, "delete", id, id),
                Removed::Deleted(_) => {}
            }
        }
    }
}

fn publish(daemon: &Daemon, action: &str, id: &str, name: &str) {
    // Include the labels so that subscribers can filter on them. A removed image no longer has any.
    let labels = daemon
        .images
        .get(id)
        .map(|image| gantry_auth::lookup::image_labels(&image.config))
        .unwrap_or_default();
    let event =
        labels.iter().fold(Event::local("image", action, id), |event, (key, value)| event.with(key, value));
    daemon.engine.publish(event.with("name", name));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_1_52_omits_only_empty_optional_fields() {
        let config = serde_json::json!({"Cmd": ["sh"], "Env": [], "Labels": null, "User": ""});
        let document =
            without_empty_fields(&ImageInspect { author: "me".into(), config, ..Default::default() });
        assert_eq!(document["Config"], serde_json::json!({"Cmd": ["sh"]}));
        let present = ["Author", "RepoTags", "Parent", "Comment"].map(|key| document.get(key).is_some());
        assert_eq!(present, [true, true, false, false]);
    }

    #[test]
    fn a_prune_leaves_an_image_in_use_the_names_that_containers_were_made_by() {
        let names = || ["web:1", "web:latest", "old:1"].map(str::to_owned).to_vec();
        let needed = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(spare(names(), &needed(&["web:1"])), ["old:1", "web:latest"]);
        assert_eq!(spare(names(), &needed(&[])), ["old:1", "web:1"]);
        assert!(spare(names(), &needed(&["old:1", "web:1", "web:latest"])).is_empty());
    }
}
