//! Image transfers: pull, import, push, load, save, commit, and remote manifest inspection.

use super::{blocking, publish, target};
use crate::daemon::{Daemon, Shared};
use axum::body::Body;
use axum::extract::{Path, Request};
use gantry_api::config::ContainerConfig;
use gantry_api::container::IdResponse;
use gantry_api::image::{Descriptor, DistributionInspect, DistributionPlatform};
use gantry_api::progress::JsonMessage;
use gantry_auth::Principal;
use gantry_auth::admission::image as admission;
use gantry_dockerfile::apply_changes;
use gantry_engine::{CommitRequest, run_config};
use gantry_executor::pull::registry_auth;
use gantry_http_client::fetch;
use gantry_http_server::progress::{self, ProgressSender};
use gantry_http_server::{ApiError, Json, Reply, RequestContext, body, stream};
use gantry_images::oci::{IndexPlatform, RunConfig};
use gantry_images::{LayerFormat, LayerStatus, Progress, ProgressSink, RegistryAuth, Store};
use gantry_model::container::ProcessConfig;
use gantry_model::error::chain;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use gantry_model::url::without_logins;
use gantry_rbac::{Kind, Labels, Verb};
use gantry_telemetry::span;
use http::StatusCode;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::io::AsyncRead;

/// Handles `POST /images/create`, which pulls an image, or imports one if `fromSrc` is set.
pub(super) async fn create(
    daemon: Shared,
    principal: Principal,
    call: RequestContext,
    request: Request,
) -> Reply {
    match (call.query.text("fromImage"), call.query.text("fromSrc")) {
        (Some(image), _) => pull(&daemon, &principal, image, &call).await,
        (None, Some("-")) => import(&daemon, &principal, &call, request.into_body()).await,
        (None, Some(address)) => import_from(&daemon, &principal, &call, address).await,
        (None, None) => Err(ApiError::bad_request("neither fromImage nor fromSrc given")),
    }
}

/// Converts the image store's progress reports to Docker's JSON messages.
///
/// The HTTP status code cannot change once the first message is sent. The first report only announces the
/// attempt, so that report is held back until a second report arrives. If the registry fails before then, the
/// response can still have an error status.
pub(in crate::routes) struct Lines {
    reports: ProgressSender,
    held: Mutex<HoldState>,
}

enum HoldState {
    Nothing,
    First(Box<JsonMessage>),
    Through,
}

impl Lines {
    pub fn sink(reports: &ProgressSender) -> Arc<dyn ProgressSink> {
        Arc::new(Self { reports: reports.clone(), held: Mutex::new(HoldState::Nothing) })
    }
}

impl ProgressSink for Lines {
    fn report(&self, progress: Progress) {
        let mut held = self.held.lock();
        let message = line(progress);
        // A send fails only if the client has disconnected, which cancels the operation anyway.
        match std::mem::replace(&mut *held, HoldState::Through) {
            HoldState::Nothing => *held = HoldState::First(Box::new(message)),
            HoldState::First(first) => {
                let _ = self.reports.send(*first);
                let _ = self.reports.send(message);
            }
            HoldState::Through => {
                let _ = self.reports.send(message);
            }
        }
    }
}

fn line(progress: Progress) -> JsonMessage {
    match progress {
        Progress::Message { id, text } => JsonMessage { id, ..JsonMessage::status(text) },
        Progress::Layer { id, status, current, total } => {
            let counted =
                matches!(status, LayerStatus::Downloading | LayerStatus::Extracting | LayerStatus::Pushing);
            if counted {
                JsonMessage::count(id, status.as_str(), current, (total > 0).then_some(total))
            } else {
                JsonMessage::about(id, status.as_str())
            }
        }
    }
}

pub(super) fn platform(call: &RequestContext) -> Result<Option<Platform>, ApiError> {
    let text = call.query.text("platform");
    text.map(|text| Platform::parse(text).map_err(|error| ApiError::bad_request(error.to_string())))
        .transpose()
}

/// Parses the `platform` parameter of a request that operates on an existing image. Since API 1.48, the value
/// is a JSON platform object in the format of an OCI index.
pub(super) fn meant_platform(call: &RequestContext) -> Result<Option<Platform>, ApiError> {
    let mut platforms = platforms(call)?;
    if platforms.len() > 1 {
        return Err(ApiError::bad_request("multiple platform parameters not supported"));
    }
    Ok(platforms.pop())
}

/// Parses the repeatable `platform` parameter. Each value is a JSON object or `os/arch[/variant]`.
fn platforms(call: &RequestContext) -> Result<Vec<Platform>, ApiError> {
    let parse = |text: &str| match text.starts_with('{') {
        true => read_platform(text),
        false => Platform::parse(text).map_err(|error| ApiError::bad_request(error.to_string())),
    };
    call.query.all("platform").filter(|text| !text.is_empty()).map(parse).collect()
}

/// Parses a JSON-encoded platform.
pub(super) fn read_platform(text: &str) -> Result<Platform, ApiError> {
    let parsed: IndexPlatform = gantry_model::json::from_slice(text.as_bytes())
        .map_err(|error| ApiError::bad_request(format!("invalid platform {text:?}: {error}")))?;
    Ok(parsed.normal())
}

/// Resolves `name` to the image ID for the requested platform, or returns `name` unchanged if no platform was
/// requested.
pub(super) async fn meant(daemon: &Daemon, name: &str, call: &RequestContext) -> Result<String, ApiError> {
    let name = name.to_owned();
    let Some(wanted) = meant_platform(call)? else { return Ok(name) };
    blocking(daemon, move |images| images.for_platform(&name, &wanted).map(|id| id.to_string())).await
}

pub(in crate::routes) fn auth(call: &RequestContext) -> Option<RegistryAuth> {
    call.auth().map(registry_auth)
}

pub(in crate::routes) fn parse(text: &str) -> Result<Reference, ApiError> {
    Reference::parse(text).map_err(|error| ApiError::bad_request(error.to_string()))
}

async fn pull(daemon: &Arc<Daemon>, principal: &Principal, image: &str, call: &RequestContext) -> Reply {
    let tag = call.query.text("tag").filter(|tag| !tag.is_empty());
    let reference = match tag {
        // Clients send a digest in the parameter `tag`.
        Some(tag) if tag.contains(':') => parse(&format!("{image}@{tag}"))?,
        Some(tag) => parse(&format!("{image}:{tag}")).or_else(|_| target(image, Some(tag)))?,
        None => parse(image)?,
    };
    admission::pull(&daemon.authorizer, principal, &reference)?;
    let all = reference.tag().is_none() && reference.digest().is_none();
    let mut options = admission::pull_options(&daemon.authorizer, principal);
    (options.platform, options.auth) = (platform(call)?, auth(call));
    // This parameter is Gantry's own. `gantry up` uses it.
    if call.query.text("private").is_some() {
        options.is_private = call.query.flag("private");
    }
    let daemon = Arc::clone(daemon);
    progress::run(move |reports| async move {
        let lines = Lines::sink(&reports);
        let pull = async {
            if all {
                daemon.images.pull_all(&reference, &options, lines).await?;
            } else {
                daemon.images.pull(&reference, &options, lines).await?;
            }
            Ok::<_, ApiError>(())
        };
        span::pull(&reference.familiar(), pull).await?;
        publish(&daemon, "pull", &reference.familiar(), &reference.familiar_name());
        Ok(())
    })
    .await
}

/// Name and metadata of the image that `docker import` creates.
struct Import {
    name: Option<Reference>,
    config: RunConfig,
    message: String,
    platform: Option<Platform>,
}

impl Import {
    async fn from_request(
        daemon: &Daemon,
        principal: &Principal,
        call: &RequestContext,
    ) -> Result<Import, ApiError> {
        let platform = platform(call)?;
        if platform.as_ref().is_some_and(|platform| platform.os != "linux") {
            return Err(ApiError::bad_request("operating system is not supported"));
        }
        let name = call.query.text("repo").map(|repo| target(repo, call.query.text("tag"))).transpose()?;
        let mut labels = Labels::new();
        admission::create(&daemon.authorizer, principal, name.as_ref(), &mut labels)?;
        // An administrator's base image is for all teams, like one that is loaded.
        labels.retain(|_, _| !principal.is_unlimited());
        let changes: Vec<String> = call.query.all("changes").map(str::to_owned).collect();
        // Variable expansion can be slow.
        let mut program =
            gantry_task::spawn_blocking(move || apply_changes(ProcessConfig::default(), &changes))
                .await
                .map_err(|error| ApiError::internal(format!("failed to apply the changes: {error}")))?
                .map_err(|error| ApiError::bad_request(chain(&error)))?;
        program.labels.remove(gantry_model::team::TEAM_LABEL);
        program.labels.extend(labels);
        Ok(Import {
            name,
            config: run_config(&program),
            message: match call.query.text("message") {
                Some(message) if !message.is_empty() => message.to_owned(),
                _ => without_logins(&format!("Imported from {}", call.query.text("fromSrc").unwrap_or("-"))),
            },
            platform,
        })
    }

    async fn run(
        self,
        daemon: &Daemon,
        archive: impl AsyncRead + Send + Unpin + 'static,
        reports: &ProgressSender,
    ) -> Result<(), ApiError> {
        let reader = body::blocking(archive);
        let Import { name, config, message, platform } = self;
        let wanted = name.clone();
        let import =
            move |images: &Arc<Store>| images.import(Box::new(reader), config, &message, platform, wanted);
        let id = blocking(daemon, import).await?;
        let shown = name.map_or_else(|| id.to_string(), |name| name.familiar());
        publish(daemon, "import", &id.to_string(), &shown);
        let _ = reports.send(JsonMessage::status(id.to_string()));
        Ok(())
    }
}

async fn import(daemon: &Arc<Daemon>, principal: &Principal, call: &RequestContext, body: Body) -> Reply {
    let import = Import::from_request(daemon, principal, call).await?;
    let daemon = Arc::clone(daemon);
    progress::run(move |reports| async move { import.run(&daemon, body::reader(body), &reports).await }).await
}

/// Imports an archive from a URL.
async fn import_from(
    daemon: &Arc<Daemon>,
    principal: &Principal,
    call: &RequestContext,
    address: &str,
) -> Reply {
    let import = Import::from_request(daemon, principal, call).await?;
    // The download runs in the host's network namespace, so it can reach host-only services.
    let labels = import.config.labels.clone().unwrap_or_default();
    gantry_auth::admission::Admission::new(&daemon.authorizer, principal, &labels)
        .part(Kind::HostNetwork, "download")?;
    let (daemon, address) = (Arc::clone(daemon), address.to_owned());
    progress::run(move |reports| async move {
        let opened = fetch(&address, &daemon.puller.registries().http).await;
        let archive = opened.map_err(gantry_images::Error::from)?;
        let _ = reports.send(JsonMessage::status(format!("Downloading from {}", without_logins(&address))));
        import.run(&daemon, archive, &reports).await
    })
    .await
}

pub(super) async fn push(
    daemon: &Arc<Daemon>,
    principal: &Principal,
    name: &str,
    call: &RequestContext,
) -> Reply {
    let reference = parse(name)?;
    let repository = reference.familiar_name();
    let references = match call.query.text("tag") {
        Some(tag) => vec![target(name, Some(tag))?],
        None if reference.tag().is_some() => vec![reference],
        None => gantry_auth::lookup::image_tags(&daemon.images, &reference),
    };
    principal.audit_event.is_about(Verb::Use.as_str(), Kind::Image.as_str(), name);
    for reference in &references {
        admission::require(&daemon.authorizer, principal, Verb::Use, &reference.familiar())?;
        meant(daemon, &reference.familiar(), call).await?;
    }
    let (auth, platform) = (auth(call), meant_platform(call)?);
    let daemon = Arc::clone(daemon);
    // Docker responds with 200 and reports errors in the stream, where clients look for `error`.
    progress::run_with_inline_error(move |reports| async move {
        let missing =
            || ApiError::not_found(format!("An image does not exist locally with the tag: {repository}"));
        if references.is_empty() {
            return Err(missing());
        }
        for reference in &references {
            if daemon.images.get(&reference.familiar()).is_err() {
                return Err(missing());
            }
            let (registries, lines) = (daemon.puller.registries(), Lines::sink(&reports));
            let pushed =
                daemon.images.push(reference, platform.as_ref(), auth.clone(), registries, lines).await?;
            let tag = reference.tag().unwrap_or("latest");
            let aux =
                serde_json::json!({ "Tag": tag, "Digest": pushed.digest.to_string(), "Size": pushed.size });
            let _ = reports
                .send(JsonMessage { progress_detail: Some(Default::default()), ..JsonMessage::aux(aux) });
            if let Some(reason) = pushed.unstated {
                let _ = reports.send(JsonMessage::status(reason));
            }
            publish(&daemon, "push", &reference.familiar(), &reference.familiar_name());
        }
        Ok(())
    })
    .await
}

pub(super) async fn load(daemon: Shared, call: RequestContext, request: Request) -> Reply {
    let platforms = platforms(&call)?;
    let daemon = Arc::clone(&daemon);
    // Docker always responds with 200 and reports errors in the stream.
    progress::run_with_inline_error(move |reports| async move {
        let reader = body::blocking(body::reader(request.into_body()));
        let loaded = blocking(&daemon, move |images| images.load(reader, &platforms)).await?;
        for image in loaded {
            let id = image.image.to_string();
            publish(&daemon, "load", &id, image.names.first().unwrap_or(&id));
            if image.names.is_empty() {
                let _ = reports.send(JsonMessage::stream(format!("Loaded image ID: {id}\n")));
            }
            for name in image.names {
                let _ = reports.send(JsonMessage::stream(format!("Loaded image: {name}\n")));
            }
        }
        Ok(())
    })
    .await
}

pub(super) async fn save_many(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let names: Vec<String> =
        call.query.all("names").filter(|name| !name.is_empty()).map(str::to_owned).collect();
    if names.is_empty() {
        return Err(ApiError::bad_request("no images specified: use names=NAME"));
    }
    save(&daemon, &principal, names, &call).await
}

pub(super) async fn save(
    daemon: &Arc<Daemon>,
    principal: &Principal,
    names: Vec<String>,
    call: &RequestContext,
) -> Reply {
    principal.audit_event.is_about(Verb::Use.as_str(), Kind::Image.as_str(), &names.join(" "));
    let names = admission::save(&daemon.authorizer, principal, names)?;
    principal.record()?;
    // `gantry build --output` lists the platform variants of an untagged image individually, because no name
    // groups them. It asks for their files, or for an index with the names in `as`.
    let ids = || names.iter().map(|name| daemon.images.resolve(name)).collect::<Result<Vec<_>, _>>();
    let pieces = if call.query.flag("rootfs") {
        let [id] = ids()?[..] else { return Err(ApiError::bad_request("rootfs needs exactly one image")) };
        daemon.builds.node.rootfs_archive(id)
    } else if call.query.flag("index") {
        let tags = call.query.all("as").map(|name| target(name, None)).collect::<Result<Vec<_>, _>>()?;
        daemon.images.save_as(&ids()?, &tags, LayerFormat::Gzip)?
    } else {
        daemon.images.save_stream(&names, &platforms(call)?)?
    };
    for image in names.iter().filter_map(|name| daemon.images.get(name).ok()) {
        let id = image.id.to_string();
        publish(daemon, "save", &id, &id);
    }
    Ok(stream::chunks("application/x-tar", tokio_stream::wrappers::ReceiverStream::new(pieces)))
}

/// `POST /commit`.
pub(super) async fn commit(
    daemon: Shared,
    principal: Principal,
    call: RequestContext,
    Json(config): Json<ContainerConfig>,
) -> Reply {
    let query = &call.query;
    let container = gantry_auth::admission::container::enter(
        &daemon.authorizer,
        &principal,
        query.required("container")?,
    )?
    .id
    .to_string();
    let reference = query.text("repo").map(|repo| target(repo, query.text("tag"))).transpose()?;
    let named = reference.as_ref().map(Reference::familiar);
    let mut labels = Labels::new();
    admission::create(&daemon.authorizer, &principal, reference.as_ref(), &mut labels)?;
    let given = (config != ContainerConfig::default()).then_some(config);
    let program = given.map(gantry_api::config::program).transpose()?;
    let request = CommitRequest {
        reference: reference.map(|reference| reference.familiar()),
        comment: query.text("comment").unwrap_or("").to_owned(),
        author: query.text("author").unwrap_or("").to_owned(),
        pause: query.flag_or("pause", true),
        changes: query.all("changes").map(str::to_owned).collect(),
        labels,
        program,
    };
    let id = daemon.engine.containers.commit(&container, request).await?.to_string();
    if let Some(name) = named {
        publish(&daemon, "tag", &id, &name);
    }
    stream::with_status(StatusCode::CREATED, &IdResponse { id })
}

/// `GET /distribution/{name}/json`: reads a manifest from a registry.
pub(super) async fn distribution(
    daemon: Shared,
    principal: Principal,
    Path(rest): Path<String>,
    call: RequestContext,
) -> Reply {
    let Some(name) = rest.strip_suffix("/json") else { return Err(ApiError::not_found("page not found")) };
    let reference = parse(name)?.with_default_tag();
    gantry_auth::admission::confinement::check_registry(&principal, name)?;
    let remote = daemon.images.remote(&reference, auth(&call), daemon.puller.registries()).await?;
    let platforms = remote.platforms.iter().map(|platform| DistributionPlatform {
        architecture: platform.architecture.clone(),
        os: platform.os.clone(),
        variant: platform.variant.clone().unwrap_or_default(),
    });
    stream::json(&DistributionInspect {
        descriptor: Descriptor {
            media_type: remote.media_type,
            digest: remote.digest.to_string(),
            size: i64::try_from(remote.size).unwrap_or(i64::MAX),
        },
        platforms: platforms.collect(),
    })
}
