//! Resolves a project's images, building or pulling them as needed.

use super::build_args::words;
use super::json_progress::{self, Operation, Status};
use super::project;
use crate::client::frames::Documents;
use crate::client::{Query, image_path};
use crate::command::{build, image::pull, parse};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::progress::{self, ProgressOutput};
use gantry_compose::application::{Facts, Image};
use gantry_compose::model::{MountKind, PullPolicy};
use gantry_compose::{Project, Service};
use gantry_endpoints::images::PullServiceImage;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Command-line overrides for building and pulling images.
#[derive(Debug, Clone, Default)]
pub struct ImageOptions {
    /// Rebuild images even if they already exist.
    pub build: bool,
    /// Never build images.
    pub no_build: bool,
    /// Pull policy that overrides the Compose file, if set.
    pub pull: Option<PullPolicy>,
    /// Suppress all output except errors.
    pub quiet: bool,
    /// Suppress pull progress.
    pub quiet_pull: bool,
    /// Suppress build progress.
    pub quiet_build: bool,
    /// Whether each image must have its tag on this node, so that a deployed image is no substitute.
    pub needs_tags: bool,
}

impl ImageOptions {
    fn hides_pulls(&self) -> bool {
        self.quiet || self.quiet_pull
    }

    fn hides_builds(&self) -> bool {
        self.quiet || self.quiet_build
    }
}

/// Parses `--pull`. Returns `None` if the Compose file's policy applies.
pub fn policy(word: Option<&str>) -> Result<Option<PullPolicy>> {
    Ok(Some(match word {
        // Docker Compose calls the default `policy`.
        None | Some("policy") => return Ok(None),
        Some("always") => PullPolicy::Always,
        Some("missing") => PullPolicy::Missing,
        Some("never") => PullPolicy::Never,
        Some("build") => PullPolicy::Build,
        Some(other) => {
            return Err(Error::invalid(format!(
                "--pull {other:?}: expected always, missing, never or build"
            )));
        }
    }))
}

/// Returns the name of a service's image. If the service has a `build` section but no `image`, the name is
/// generated.
pub fn name(project: &Project, service: &str) -> String {
    let names = project.services.keys().zip(project.images());
    names.filter(|(key, _)| *key == service).map(|(_, image)| image).next().unwrap_or_default()
}

/// Resolves every service's image and ensures that it is present on this node.
pub async fn find(
    project: &Project,
    options: &ImageOptions,
    context: &Context,
) -> Result<BTreeMap<String, Image>> {
    let mut images = BTreeMap::new();
    let mut ready: BTreeMap<String, Value> = BTreeMap::new();
    for key in order(project) {
        let Some(service) = project.services.get(&key) else { continue };
        if service.provider.is_some() {
            continue;
        }
        let name = name(project, &key);
        if name.is_empty() {
            return Err(Error::invalid(format!(
                "services.{key}: neither an image nor a build section is specified"
            )));
        }
        if !ready.contains_key(&name) {
            let found = one(project, &key, service, &name, options, context).await?;
            ready.insert(name.clone(), found);
        }
        if let Some(found) = ready.get(&name) {
            images.insert(key, image(&name, found));
        }
    }
    Ok(images)
}

/// Returns the images that services mount as filesystems or run as init containers. The map's key is the
/// image name, and its value is a service that uses the image.
pub fn mounted(project: &Project) -> BTreeMap<&String, &String> {
    let services = project.services.iter();
    let mounts = services.flat_map(|(key, service)| service.volumes.iter().map(move |mount| (key, mount)));
    mounts
        .filter(|(_, mount)| mount.kind == MountKind::Image)
        .map(|(key, mount)| (&mount.source, key))
        .chain(project.services.iter().flat_map(|(key, it)| it.init_images().map(move |image| (image, key))))
        .collect()
}

/// Resolves the images that services mount, and returns them keyed by image name. An image that exists
/// locally is never pulled, because the local image may have been built for another service.
pub async fn find_mounted(
    project: &Project,
    options: &ImageOptions,
    context: &Context,
) -> Result<BTreeMap<String, Image>> {
    let mut images = BTreeMap::new();
    for (name, key) in mounted(project) {
        let policy = options.pull.clone().or_else(|| project.services.get(key)?.when_pulled());
        let options = ImageOptions { pull: policy.filter(|policy| *policy == PullPolicy::Never), ..*options };
        let found = one(project, key, &Service::default(), name, &options, context).await?;
        images.insert(name.clone(), to_mount(name, &found, context)?);
    }
    Ok(images)
}

/// Resolves an image that a service mounts.
///
/// A service spec carries registry credentials only for the service's main image, so nodes cannot pull a
/// private image for a mount. If the user has credentials for the mounted image's registry, the image is
/// therefore pinned by ID. Nodes then fetch the image from each other.
fn to_mount(name: &str, found: &Value, context: &Context) -> Result<Image> {
    let mut image = image(name, found);
    if context.config()?.header_for(name)?.is_some() {
        (image.id, image.platforms) = (found.text("Id").to_owned(), own(found));
    }
    Ok(image)
}

/// Records the locally present images in `facts`. Returns the action (pull or build) that `up` would take for
/// each missing image.
pub async fn present(
    project: &Project,
    facts: &mut Facts,
    context: &Context,
) -> Result<BTreeMap<String, Operation>> {
    let mut missing = BTreeMap::new();
    for name in mounted(project).into_keys() {
        match inspect_image(name, context).await? {
            Some(found) => drop(facts.mounted.insert(name.clone(), to_mount(name, &found, context)?)),
            None => drop(missing.insert(name.clone(), Operation::Pull)),
        }
    }
    for (key, service) in project.services.iter().filter(|(_, service)| service.provider.is_none()) {
        let name = name(project, key);
        match inspect_image(&name, context).await? {
            Some(found) => drop(facts.images.insert(key.clone(), image(&name, &found))),
            None if service.build.is_some() => drop(missing.insert(name, Operation::Build)),
            None => drop(missing.insert(name, Operation::Pull)),
        }
    }
    Ok(missing)
}

/// Returns the keys of the services whose images a service's build uses.
fn bases(service: &Service) -> impl Iterator<Item = &str> {
    let contexts = service.build.iter().flat_map(|build| build.additional_contexts.values());
    contexts.filter_map(|context| context.strip_prefix("service:"))
}

/// Returns the service keys in build order. If one service's build uses another service's image, the service
/// that provides the image comes first.
pub fn order(project: &Project) -> Vec<String> {
    let (mut order, mut placed) = (Vec::new(), BTreeSet::<String>::new());
    while order.len() < project.services.len() {
        let is_due = |(key, service): &(&String, &Service)| {
            let known = |name: &str| placed.contains(name) || !project.services.contains_key(name);
            !placed.contains(*key) && bases(service).all(known)
        };
        let due: Vec<String> = project.services.iter().filter(is_due).map(|(key, _)| key.clone()).collect();
        if due.is_empty() {
            // Dependency cycle: let the builder report the missing image.
            let rest = project.services.keys().filter(|key| !placed.contains(*key)).cloned();
            order.extend(rest.collect::<Vec<_>>());
            break;
        }
        placed.extend(due.iter().cloned());
        order.extend(due);
    }
    order
}

async fn inspect_image(name: &str, context: &Context) -> Result<Option<Value>> {
    match context.client.get(format!("/images/{}/json?indexes=1", image_path(name))).await {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_missing_image() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether the image is present on this node.
pub async fn is_here(name: &str, context: &Context) -> bool {
    matches!(inspect_image(name, context).await, Ok(Some(_)))
}

async fn one(
    project: &Project,
    key: &str,
    service: &Service,
    name: &str,
    options: &ImageOptions,
    context: &Context,
) -> Result<Value> {
    let here = inspect_image(name, context).await?;
    let policy = options.pull.clone().or_else(|| service.when_pulled());
    if service.build.is_some() && !options.no_build {
        let wanted = options.build || policy == Some(PullPolicy::Build);
        if let Some(found) = here.filter(|_| !wanted) {
            return Ok(found);
        }
        if !wanted && let Some(found) = deployed(project, name, &service.platform, options, context).await? {
            return Ok(found);
        }
        // A build finds the images of other services by their tags, which a deployed image does not get.
        let with_tags = ImageOptions { needs_tags: true, pull: options.pull.clone(), ..*options };
        for (base, service) in bases(service).filter_map(|base| project.services.get_key_value(base)) {
            let name = self::name(project, base);
            if !is_here(&name, context).await
                && order(project).iter().take_while(|it| *it != key).any(|it| it == base)
            {
                Box::pin(one(project, base, service, &name, &with_tags, context)).await?;
            }
        }
        build(project, key, options.hides_builds(), &[], context).await?;
    } else {
        let is_due = match (&policy, &here) {
            (Some(PullPolicy::Never), _) => false,
            (Some(PullPolicy::Always), _) | (_, None) => true,
            (Some(PullPolicy::Refresh { age, .. }), Some(found)) => is_older(found, *age),
            _ => false,
        };
        if let Some(found) = here.filter(|_| !is_due) {
            return Ok(found);
        }
        let place = project.locations.prefix(&format!("services.{key}.image"));
        let key = format!("{place}services.{key}");
        if !is_due {
            let reason = "is not present on this node and cannot be pulled because pull_policy is never";
            return Err(Error::invalid(format!("{key}: image {name} {reason}")));
        }
        if policy != Some(PullPolicy::Always)
            && let Some(found) = deployed(project, name, &service.platform, options, context).await?
        {
            return Ok(found);
        }
        let pulled = pull(project, name, &service.platform, options.hides_pulls(), context).await;
        pulled.map_err(|error| error.about(&format!("{key}: failed to pull {name}")))?;
    }
    inspect_image(name, context)
        .await?
        .ok_or_else(|| Error::Stream(format!("image {name} was removed right after it was built or pulled")))
}

/// Gets the image that the application already runs under `name`, if there is one. That image may have been
/// built or pulled on another manager, and building or pulling it again would replace the containers.
async fn deployed(
    project: &Project,
    name: &str,
    platform: &str,
    options: &ImageOptions,
    context: &Context,
) -> Result<Option<Value>> {
    if options.needs_tags || context.client.get::<Value>("/info").await?.int("Swarm.Managers") < 2 {
        return Ok(None);
    }
    for service in project::services(&project.name, context).await? {
        let container = service.at("Spec.TaskTemplate.ContainerSpec");
        let (image, id) = (container.text("Image"), container.text("GantryImageID"));
        if !is_pinned_as(name, image) {
            continue;
        } else if !id.is_empty() {
            match context.client.call(PullServiceImage { id: service.text("ID").to_owned() }).await {
                Ok(()) => return inspect_image(id, context).await,
                Err(error) => message!("WARNING: cannot reuse the deployed image: {error}"),
            }
        } else if image.contains('@') {
            if !is_here(image, context).await {
                pull(project, image, platform, options.hides_pulls(), context).await?;
            }
            return inspect_image(image, context).await;
        }
    }
    Ok(None)
}

/// Returns whether `pinned` is `name`, apart from a digest that `up` has added.
fn is_pinned_as(name: &str, pinned: &str) -> bool {
    let tag = |name: &str| Reference::parse(name).ok().map(Reference::with_default_tag);
    let unpinned = pinned.split_once('@').map_or(pinned, |(name, _)| name);
    name == pinned || tag(name).is_some_and(|name| Some(name) == tag(unpinned))
}

/// Builds the image of a service.
pub async fn build(
    project: &Project,
    key: &str,
    quiet: bool,
    flags: &[String],
    context: &Context,
) -> Result<()> {
    let (mut words, _recipe) = words(project, key, quiet || json_progress::is_enabled())?;
    if flags.iter().any(|flag| flag == "--no-cache") {
        words.retain(|word| !word.starts_with("--no-cache-filter="));
    }
    // Command-line flags come last so that they override the Compose file.
    let Some((source, words)) = words.split_last() else { return Ok(()) };
    Operation::Build.report(Status::Working, "Image", &name(project, key));
    build::run(parse([words, flags, std::slice::from_ref(source)].concat())?, context).await?;
    Operation::Build.report(Status::Done, "Image", &name(project, key));
    Ok(())
}

/// Pulls an image and prints progress to stderr.
pub async fn pull(
    project: &Project,
    name: &str,
    platform: &str,
    quiet: bool,
    context: &Context,
) -> Result<()> {
    let platform = Some(platform).filter(|text| !text.is_empty());
    // Tasks have credentials only for their main image, so a mounted one must be shared. See `to_mount`.
    let is_private = !mounted(project).into_keys().any(|mounted| is_pinned_as(mounted, name));
    let call = pull::call_with(Query::new().set("private", is_private.to_string()), context, name, platform)?;
    let documents = Documents::new(context.client.send(call).await?.into_body());
    if json_progress::is_enabled() {
        return json_progress::follow_pull(name, documents).await;
    }
    progress::follow(documents, if quiet { ProgressOutput::Nothing } else { ProgressOutput::Stderr }, |_| {})
        .await
}

fn is_older(found: &Value, age: Duration) -> bool {
    let tagged: Option<Timestamp> = found.text("Metadata.LastTagTime").parse().ok();
    let elapsed = tagged.map(|tagged| Timestamp::now().duration_since(tagged).unsigned_abs());
    elapsed.is_none_or(|elapsed| elapsed > age)
}

/// Pins an image by its registry digest if it has one, otherwise by its ID.
fn image(name: &str, found: &Value) -> Image {
    let volumes = found.pairs("Config.Volumes").into_iter().map(|(path, _)| path.to_owned()).collect();
    let ports = found.pairs("Config.ExposedPorts").into_iter();
    let ports = ports.filter_map(|(port, _)| port.strip_suffix("/tcp")?.parse().ok()).collect();
    let is_id = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let named = if is_id { format!("sha256:{name}") } else { name.to_owned() };
    let local =
        Image { reference: named, id: found.text("Id").to_owned(), volumes, ports, platforms: own(found) };
    let Ok(reference) = Reference::parse(name) else { return local };
    let repository = reference.familiar_name();
    let digest = found.list("RepoDigests").iter().filter_map(Value::as_str).find_map(|known| {
        let (name, digest) = known.split_once('@')?;
        (name == repository).then(|| Digest::parse(digest).ok()).flatten()
    });
    let Some(digest) = digest else { return local };
    let (reference, digest) = match reference.digest() {
        Some(given) => (local.reference, given),
        None => (format!("{}@{digest}", reference.with_default_tag().familiar()), digest),
    };
    let listed = Vec::deserialize(&found["GantryIndexes"][digest.to_string()]);
    Image { reference, id: String::new(), platforms: listed.unwrap_or(local.platforms), ..local }
}

/// Returns the platform of the inspected image itself, without the other platforms of its index.
fn own(found: &Value) -> Vec<Platform> {
    vec![Platform::new(found.text("Os"), found.text("Architecture"), None)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_deployed_image_is_recognized_by_its_name() {
        let pinned = format!("nginx:latest@sha256:{}", "a".repeat(64));
        assert!(is_pinned_as("nginx", &pinned) && is_pinned_as("docker.io/library/nginx", &pinned));
        assert!(is_pinned_as("shop-web", "shop-web") && is_pinned_as(&pinned, &pinned));
        assert!(!is_pinned_as("nginx:1", &pinned) && !is_pinned_as(&pinned.replace(":a", ":b"), &pinned));
    }

    #[test]
    fn an_image_is_pinned_by_what_the_nodes_can_find() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let known = json!({"Id": "sha256:1", "RepoDigests": [format!("nginx@{digest}")], "Config": {"Volumes": {"/d": {}}}});
        let pinned = image("nginx", &known);
        assert_eq!((pinned.reference, pinned.id), (format!("nginx:latest@{digest}"), String::new()));
        assert_eq!(pinned.volumes, ["/d"]);
        let built = image("shop-web", &known);
        assert_eq!((built.reference.as_str(), built.id.as_str()), ("shop-web", "sha256:1"));
    }
}
