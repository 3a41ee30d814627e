//! Resolves a project's images, building or pulling them as needed.

pub mod build;

use super::project;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::event::{Event, Operation, Status};
use gantry_api::image::{ImageInspect, RunConfig};
use gantry_compose::application::{Facts, Image, service_name};
use gantry_compose::model::{MountKind, PullPolicy};
use gantry_compose::{Project, Service};
use gantry_endpoints::docker::{GetInfo, InspectImage};
use gantry_endpoints::images::{ListDistributedImages, PullServiceImage};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use gantry_model::service::ServiceSpec;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

type Inspected = ImageInspect<RunConfig>;

/// Overrides for building and pulling images.
#[derive(Debug, Clone, Default)]
pub struct ImageOptions {
    /// Rebuild images even if they already exist.
    pub build: bool,
    /// Never build images.
    pub no_build: bool,
    /// Pull policy that overrides the Compose file, if set.
    pub pull: Option<PullPolicy>,
    /// Suppress pull progress.
    pub quiet_pull: bool,
    /// Suppress build progress.
    pub quiet_build: bool,
    /// Whether each image must have its tag on this node, so that a deployed image is no substitute.
    pub needs_tags: bool,
    /// Whether a service keeps its deployed image, even if the tag on this node has moved on.
    pub keeps_deployed: bool,
    /// The project directory of a file from the dashboard, in which there is nothing to build.
    pub empty_dir: Option<&'static str>,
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

/// Resolves every service's image and ensures that it is present on this node. `log` gets the output of
/// builds.
pub async fn find(
    project: &Project,
    options: &ImageOptions,
    log: &mut String,
    context: &Context,
) -> Result<BTreeMap<String, Image>> {
    let mut images = BTreeMap::new();
    let mut ready: BTreeMap<String, Inspected> = BTreeMap::new();
    let names = BTreeSet::from_iter(project.images().filter(|name| !name.is_empty()));
    let inspected =
        context.client.all(names.iter().map(|name| inspect_image(name, context)).collect()).await?;
    let mut present: BTreeMap<_, _> =
        names.iter().zip(inspected).filter_map(|(name, it)| Some((name, it?))).collect();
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
        let current =
            present.get(&name).filter(|it| !options.keeps_deployed && is_current(service, it, options));
        if let Some(found) = ready.get(&name).or(current) {
            images.insert(key, image(&name, found));
            continue;
        }
        let found = one(project, &key, service, &name, options, log, context).await?;
        // A build or pull may have moved other tags.
        present.clear();
        images.insert(key, image(&name, &found));
        // Services with the same image name may run different images, and each keeps its own.
        if !options.keeps_deployed && is_here(&name, context).await {
            ready.insert(name, found);
        }
    }
    Ok(images)
}

/// Returns the images that services mount as filesystems or run as init containers. The map's key is the
/// image name, and its value is a service that uses the image.
pub fn mounted(project: &Project) -> BTreeMap<&String, &String> {
    project
        .services
        .iter()
        .flat_map(|(key, service)| mounts(service).map(move |image| (image, key)))
        .collect()
}

fn mounts(service: &Service) -> impl Iterator<Item = &String> {
    let volumes = service.volumes.iter().filter(|mount| mount.kind == MountKind::Image);
    volumes.map(|mount| &mount.source).chain(service.init_images())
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
        let found =
            one(project, key, &Service::default(), name, &options, &mut String::new(), context).await?;
        let (pinned, mount) = (image(name, &found), to_mount(project, name, &found, context)?);
        // An image that was pulled earlier may be private, and tasks could not use it by its ID.
        if mount.id != pinned.id
            && options.pull.is_none()
            && let Err(error) = pull(project, &pinned.reference, "", &context.quiet(true)).await
        {
            context.warn(format!("failed to confirm access to the mounted image {name}: {error}"));
        }
        images.insert(name.clone(), mount);
    }
    Ok(images)
}

/// Resolves an image that a service mounts.
///
/// A service spec carries registry credentials only for the registry of the service's main image, so nodes
/// cannot pull a private image from another registry. If the user has credentials for that registry, the
/// image is therefore pinned by ID. Nodes then fetch the image from each other.
fn to_mount(project: &Project, name: &str, found: &Inspected, context: &Context) -> Result<Image> {
    let mut image = image(name, found);
    if !has_credentials_for_mount(project, name) && context.config()?.header_for(name)?.is_some() {
        (image.id, image.platforms) = (found.id.clone(), own(found));
    }
    Ok(image)
}

/// Returns whether each service that mounts the image `name` pulls its main image from the same registry.
fn has_credentials_for_mount(project: &Project, name: &str) -> bool {
    let domain = |name: &str| Reference::parse(name).ok().map(|it| it.domain().to_owned());
    let mut users =
        project.services.values().filter(|service| mounts(service).any(|it| is_pinned_as(it, name)));
    users.all(|service| service.build.is_none() && domain(&service.image) == domain(name))
}

/// Records the locally present images in `facts`. Returns the action (pull or build) that `up` would take for
/// each image that is missing or would be built again.
pub async fn present(
    project: &Project,
    facts: &mut Facts,
    options: &ImageOptions,
    context: &Context,
) -> Result<BTreeMap<String, Operation>> {
    let (mut missing, keeps_deployed) = (BTreeMap::new(), options.keeps_deployed);
    for (name, key) in mounted(project) {
        match inspect_existing(project, key, name, keeps_deployed, context).await? {
            Some(found) => {
                drop(facts.mounted.insert(name.clone(), to_mount(project, name, &found, context)?))
            }
            None => drop(missing.insert(name.clone(), Operation::Pull)),
        }
    }
    for (key, service) in project.services.iter().filter(|(_, service)| service.provider.is_none()) {
        let name = name(project, key);
        let found = inspect_existing(project, key, &name, keeps_deployed, context).await?;
        facts.images.extend(found.as_ref().map(|found| (key.clone(), image(&name, found))));
        let builds = service.build.is_some() && !options.no_build;
        // A pull of an image that is present usually changes nothing.
        if found.is_none_or(|found| builds && !is_current(service, &found, options)) {
            missing.insert(name, if builds { Operation::Build } else { Operation::Pull });
        }
    }
    Ok(missing)
}

/// Returns the keys of the services whose images a service's build uses.
pub fn bases(service: &Service) -> impl Iterator<Item = &str> {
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

async fn inspect_image(name: &str, context: &Context) -> Result<Option<Inspected>> {
    match context.client.call(InspectImage { name: name.into(), indexes: true }).await {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_missing_image() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether the image is present on this node.
pub async fn is_here(name: &str, context: &Context) -> bool {
    matches!(inspect_image(name, context).await, Ok(Some(_)))
}

/// Returns whether an image that this node has needs no build or pull.
fn is_current(service: &Service, found: &Inspected, options: &ImageOptions) -> bool {
    let policy = options.pull.clone().or_else(|| service.when_pulled());
    match policy {
        _ if service.build.is_some() && !options.no_build => {
            !options.build && policy != Some(PullPolicy::Build)
        }
        Some(PullPolicy::Always) => false,
        Some(PullPolicy::Refresh { age, .. }) => !is_older(found, age),
        _ => true,
    }
}

async fn one(
    project: &Project,
    key: &str,
    service: &Service,
    name: &str,
    options: &ImageOptions,
    log: &mut String,
    context: &Context,
) -> Result<Inspected> {
    let here = inspect_image(name, context).await?;
    let policy = options.pull.clone().or_else(|| service.when_pulled());
    let is_missing = here.is_none();
    if let Some(found) = here.filter(|found| is_current(service, found, options)) {
        let deployed = match options.keeps_deployed {
            true => reuse(project, key, name, &service.platform, options, context).await?,
            false => None,
        };
        return Ok(deployed.unwrap_or(found));
    }
    if let Some(section) = service.build.as_ref().filter(|_| !options.no_build) {
        let wanted = options.build || policy == Some(PullPolicy::Build);
        if !wanted && let Some(found) = reuse(project, key, name, &service.platform, options, context).await?
        {
            return Ok(found);
        }
        let has_no_files = options.empty_dir.is_some_and(|dir| section.context.starts_with(dir));
        if has_no_files && section.dockerfile_inline.is_empty() {
            let reason = "the dashboard has no source code. Use an image, or deploy the application from Git";
            return Err(Error::invalid(format!("services.{key}.build: {reason}")));
        }
        // A build finds the images of other services by their tags, which a deployed image does not get.
        let with_tags = ImageOptions { needs_tags: true, pull: options.pull.clone(), ..*options };
        for (base, service) in bases(service).filter_map(|base| project.services.get_key_value(base)) {
            let name = self::name(project, base);
            if !is_here(&name, context).await
                && order(project).iter().take_while(|it| *it != key).any(|it| it == base)
            {
                Box::pin(one(project, base, service, &name, &with_tags, log, context)).await?;
            }
        }
        build::run(project, key, |_| {}, log, &context.quiet(options.quiet_build)).await?;
    } else {
        let place = project.locations.prefix(&format!("services.{key}.image"));
        let place = format!("{place}services.{key}");
        if policy == Some(PullPolicy::Never) {
            let reason = "is not present on this node and cannot be pulled because pull_policy is never";
            return Err(Error::invalid(format!("{place}: image {name} {reason}")));
        }
        if is_missing
            && policy != Some(PullPolicy::Always)
            && let Some(found) = reuse(project, key, name, &service.platform, options, context).await?
        {
            return Ok(found);
        }
        let pulled = pull(project, name, &service.platform, &context.quiet(options.quiet_pull)).await;
        pulled.map_err(|error| error.about(&format!("{place}: failed to pull {name}")))?;
    }
    inspect_image(name, context)
        .await?
        .ok_or_else(|| Error::Stream(format!("image {name} was removed right after it was built or pulled")))
}

/// The image that a service already runs.
struct Deployed {
    service_id: String,
    /// The image's ID, or its name with a digest.
    pinned: String,
    is_id: bool,
}

/// Returns the image that the service `key` runs under `name`, if that may have been built or pulled on
/// another manager, or if it `is_preferred` to this node's. Building or pulling it again would replace the
/// containers.
async fn deployed(
    project: &Project,
    key: &str,
    name: &str,
    is_preferred: bool,
    context: &Context,
) -> Result<Option<Deployed>> {
    if !is_preferred && context.client.call(GetInfo {}).await?.swarm.managers.unwrap_or(0) < 2 {
        return Ok(None);
    }
    // A mounted image may be the main image of another service. Anyone can give a service the application's
    // label, so only services with the right name count: `up` checks who may replace those.
    let is_wanted = |other: &str| other == key || !is_pinned_as(&self::name(project, key), name);
    let keys = project.services.keys().filter(|other| is_wanted(other));
    let names: BTreeSet<String> = keys.map(|key| service_name(&project.name, key)).collect();
    let services = project::chosen(&project.name, &[], context).await?;
    let mut services = services.iter().filter(|service| names.contains(&service.spec.name));
    Ok(services.find_map(|service| {
        let container = service.spec.task_template.container_spec.as_ref()?;
        let (image, id) = (&container.image, &container.image_id);
        let (pinned, is_id) = if id.is_empty() { (image, false) } else { (id, true) };
        (is_pinned_as(name, image) && (is_id || image.contains('@'))).then(|| Deployed {
            service_id: service.id.to_string(),
            pinned: pinned.to_owned(),
            is_id,
        })
    }))
}

/// Gets the [`deployed`] image onto this node, and inspects it.
async fn reuse(
    project: &Project,
    key: &str,
    name: &str,
    platform: &str,
    options: &ImageOptions,
    context: &Context,
) -> Result<Option<Inspected>> {
    let found = if options.needs_tags {
        None
    } else {
        deployed(project, key, name, options.keeps_deployed, context).await?
    };
    let Some(Deployed { service_id: id, pinned, is_id }) = found else { return Ok(None) };
    if is_id {
        if let Err(error) = context.client.call(PullServiceImage { id }).await {
            context.warn(format!("cannot reuse the deployed image: {error}"));
        }
    } else if !is_here(&pinned, context).await {
        pull(project, &pinned, platform, &context.quiet(options.quiet_pull)).await?;
    }
    inspect_image(&pinned, context).await
}

/// Inspects the image that `up` would use without building or pulling a new one. Changes nothing.
async fn inspect_existing(
    project: &Project,
    key: &str,
    name: &str,
    keeps_deployed: bool,
    context: &Context,
) -> Result<Option<Inspected>> {
    let here = inspect_image(name, context).await?;
    if here.is_some() && !keeps_deployed {
        return Ok(here);
    }
    let found = deployed(project, key, name, keeps_deployed, context).await?;
    let Some(Deployed { pinned, .. }) = found else { return Ok(here) };
    if let Some(found) = inspect_image(&pinned, context).await? {
        return Ok(Some(found));
    }
    let images =
        context.client.call(ListDistributedImages { application: Some(project.name.clone()) }).await?;
    let digest = pinned.rsplit('@').next().unwrap_or_default();
    for node in images.iter().filter(|image| image.image.ends_with(digest)).flat_map(|image| &image.nodes) {
        if let Ok(Some(found)) = inspect_image(&pinned, &context.on_node(node)).await {
            return Ok(Some(found));
        }
    }
    Ok(here)
}

/// Returns whether `pinned` is `name`, apart from a digest that `up` has added.
fn is_pinned_as(name: &str, pinned: &str) -> bool {
    let tag = |name: &str| Reference::parse(name).ok().map(Reference::with_default_tag);
    let unpinned = pinned.split_once('@').map_or(pinned, |(name, _)| name);
    name == pinned || tag(name).is_some_and(|name| Some(name) == tag(unpinned))
}

/// Pulls an image. An empty `platform` is the daemon's.
pub async fn pull(project: &Project, name: &str, platform: &str, context: &Context) -> Result<()> {
    // An image that is mounted by its ID must be shared. See `to_mount`.
    let private = Some(has_credentials_for_mount(project, name));
    let call = context.pull_request(name, Some(platform).filter(|text| !text.is_empty()), private)?;

    Operation::Pull.report(Status::Working, "Image", name, context);
    let show =
        |update: &_| context.frontend.show(Event::Pull { image: name, update, is_quiet: context.is_quiet });
    let pulled = context.client.progress(call, show).await;
    context.frontend.show(Event::End);
    pulled.inspect(|()| Operation::Pull.report(Status::Done, "Image", name, context))
}

/// Returns whether a service's image is resolved from a tag in a registry, which may move.
pub fn is_tracked(service: &Service, image: &Image) -> bool {
    service.build.is_none()
        && service.when_pulled() != Some(PullPolicy::Never)
        && !service.image.contains('@')
        && image.reference.contains('@')
}

/// Returns the tag of a deployed service's image, and its platform if it has only one.
pub(crate) fn tag_and_platform(spec: &ServiceSpec) -> (&str, String) {
    let pinned = spec.task_template.container_spec.as_ref().map_or("", |container| &container.image);
    let tag = pinned.split_once('@').map_or(pinned, |(tag, _)| tag);
    let platform = match spec.task_template.placement.platforms.as_slice() {
        [only] => format!("{}/{}", only.os, only.architecture),
        _ => String::new(),
    };
    (tag, platform)
}

/// Pulls a tag, and returns the digest that it has now.
pub(crate) async fn latest_digest(tag: &str, platform: &str, context: &Context) -> Result<String> {
    let pulled = pull(&Project::default(), tag, platform, context).await;
    pulled.map_err(|error| error.about(&format!("failed to pull {tag}")))?;
    let resolved =
        inspect_image(tag, context).await?.map(|found| image(tag, &found).reference).unwrap_or_default();
    let digest = resolved.split_once('@').map(|(_, digest)| digest.to_owned());
    digest.ok_or_else(|| {
        Error::Stream(format!("image {tag} was removed or replaced right after it was pulled"))
    })
}

/// Returns when a tag was last pulled or set on this node.
pub(crate) async fn tagged_at(tag: &str, context: &Context) -> Result<Option<Timestamp>> {
    Ok(inspect_image(tag, context).await?.and_then(|found| found.metadata.last_tag_time.parse().ok()))
}

fn is_older(found: &Inspected, age: Duration) -> bool {
    let tagged: Option<Timestamp> = found.metadata.last_tag_time.parse().ok();
    let elapsed = tagged.map(|tagged| Timestamp::now().duration_since(tagged).unsigned_abs());
    elapsed.is_none_or(|elapsed| elapsed > age)
}

/// Pins an image by its registry digest if it has one, otherwise by its ID.
fn image(name: &str, found: &Inspected) -> Image {
    let volumes = found.config.volumes.keys().cloned().collect();
    let ports = found
        .config
        .exposed_ports
        .keys()
        .filter_map(|port| port.strip_suffix("/tcp")?.parse().ok())
        .collect();
    let is_id = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let named = if is_id { format!("sha256:{name}") } else { name.to_owned() };
    let local = Image { reference: named, id: found.id.clone(), volumes, ports, platforms: own(found) };
    let Ok(reference) = Reference::parse(name) else { return local };
    let repository = reference.familiar_name();
    let digest = found.repo_digests.iter().find_map(|known| {
        let (name, digest) = known.split_once('@')?;
        (name == repository).then(|| Digest::parse(digest).ok()).flatten()
    });
    let Some(digest) = digest else { return local };
    let (reference, digest) = match reference.digest() {
        Some(given) => (local.reference, given),
        None => (format!("{}@{digest}", reference.with_default_tag().familiar()), digest),
    };
    let listed = found.indexes.as_ref().and_then(|all| all.get(&digest.to_string())).cloned();
    Image { reference, id: String::new(), platforms: listed.unwrap_or(local.platforms), ..local }
}

/// Returns the platform of the inspected image itself, without the other platforms of its index.
fn own(found: &Inspected) -> Vec<Platform> {
    vec![Platform::new(&found.os, &found.architecture, None)]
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
        let known = serde_json::from_value(known).unwrap();
        let pinned = image("nginx", &known);
        assert_eq!((pinned.reference, pinned.id), (format!("nginx:latest@{digest}"), String::new()));
        assert_eq!(pinned.volumes, ["/d"]);
        let built = image("shop-web", &known);
        assert_eq!((built.reference.as_str(), built.id.as_str()), ("shop-web", "sha256:1"));
    }
}
