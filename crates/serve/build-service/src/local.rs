//! The native build endpoints used by `gantry build`.
//!
//! `POST /gantry/build` reads a local client's directories in place. If that is not permitted, the client
//! uploads them to `POST /gantry/build/archive`.

mod cache_dir;
mod files;

pub use files::{Source, read_request};

use crate::BuildService;
use crate::dockerfile::{self, DockerfileSource, ignored_of, keeps_git, platforms, text_of};
use crate::{BuildEnv, attest, check, ignored, remote_cache, step_spans};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use files::Files;
use gantry_api::build::{BuildBody, BuildMessage, BuiltImage, Cache};
use gantry_auth::Principal;
use gantry_auth::admission::build::AdmittedBuild;
use gantry_builder::error::Cause;
use gantry_builder::files::contexts::Context;
use gantry_builder::{BuildPolicy, CacheLocation, Error, Inputs, ProgressWriter, Result};
use gantry_buildkit::Options;
use gantry_buildkit::options::Context as ContextLocation;
use gantry_dockerfile::{RequiredPaths, excerpt};
use gantry_engine::BoxFuture;
use gantry_executor::pull::registry_auth;
use gantry_http_server::ApiError;
use gantry_images::RegistryAuth;
use gantry_model::reference::Reference;
use gantry_telemetry::span;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio::sync::mpsc::UnboundedSender;

/// The inputs of a build started by `gantry build`.
struct LocalClient {
    node: BuildEnv,
    options: Options,
    files: Files,
    request: BuildBody,
    pass: Arc<AdmittedBuild>,
    /// The main context, resolved on first use.
    context: OnceCell<Arc<Context>>,
}

impl LocalClient {
    /// Returns the main context. A remote context is fetched once, so the Dockerfile and the steps use the
    /// same files.
    async fn context(&self, journal: &ProgressWriter) -> Result<Arc<Context>> {
        let find = async || match &self.options.context {
            ContextLocation::Remote(url) => self.remote(url, journal).await,
            _ => Ok(Arc::clone(&self.files.context)),
        };
        self.context.get_or_try_init(find).await.cloned()
    }

    async fn remote(&self, url: &str, journal: &ProgressWriter) -> Result<Arc<Context>> {
        self.node.builder.remote_context(url, keeps_git(&self.options), self, journal).await
    }

    /// Returns the contents of the Dockerfile and its ignore file.
    async fn definition(&self, journal: &ProgressWriter) -> Result<(Vec<u8>, Option<Vec<u8>>)> {
        let BuildBody { dockerfile, dockerignore, context_has_dockerfile, .. } = &self.request;
        if !context_has_dockerfile {
            return Ok((dockerfile.clone().into(), Some(dockerignore.clone().into())));
        }
        let (name, files) = (&self.options.dockerfile, self.context(journal).await?.tree());
        let missing =
            || Cause::Client(format!("failed to read the Dockerfile: the build context has no file {name}"));
        Ok((text_of(&files, name)?.ok_or_else(missing)?, ignored_of(&files, name)?))
    }
}

impl Inputs for LocalClient {
    fn policy(&self) -> &dyn BuildPolicy {
        &*self.pass
    }

    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        _: RequiredPaths,
        journal: &'a ProgressWriter,
    ) -> BoxFuture<'a, Result<Arc<Context>>> {
        Box::pin(async move {
            let Some(name) = name else { return self.context(journal).await };
            if let Some(ContextLocation::Remote(url)) = self.options.contexts.get(name) {
                return self.remote(url, journal).await;
            }
            let missing = || Cause::Client(format!("build context {name:?} not found")).into();
            self.files.contexts.get(name).cloned().ok_or_else(missing)
        })
    }

    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>>> {
        Box::pin(async move {
            let Some(value) = self.request.secrets.get(id) else { return Ok(None) };
            let decoded = STANDARD.decode(&value.0);
            decoded.map(Some).map_err(|_| Cause::Client(format!("secret {id} is not valid base64")).into())
        })
    }

    fn agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>>> {
        Box::pin(async move { Ok(self.request.agents.get(id).map(PathBuf::from)) })
    }

    fn cache_dir<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Arc<dyn gantry_images::BlobDir>>> {
        Box::pin(async move {
            let missing =
                || Cause::Client(format!("the client did not provide the cache directory {path:?}")).into();
            self.files.caches.get(path).cloned().map(|dir| dir as _).ok_or_else(missing)
        })
    }

    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async move { self.request.logins.get(registry).cloned().map(registry_auth) })
    }
}

fn outside(cache: &Cache) -> gantry_buildkit::options::Cache {
    gantry_buildkit::options::Cache { kind: cache.kind.clone(), attributes: cache.attributes.clone() }
}

/// Runs a native build and sends its progress and result to `news`.
///
/// # Errors
///
/// Returns 400 for invalid options, names or archives, and 415 if the client must upload its files. Also
/// fails if admission is denied. Build failures are sent to `news` instead.
pub async fn build(
    service: &Arc<BuildService>,
    principal: &Principal,
    (request, source): (BuildBody, Source),
    news: UnboundedSender<BuildMessage>,
) -> Result<(), ApiError> {
    let bad = |text: String| ApiError::bad_request(text);
    let options = Options::read(&request.options).map_err(|error| bad(error.to_string()))?;
    let names = request.names.iter().map(|name| Reference::parse(name).map(Reference::with_default_tag));
    let names: Vec<Reference> =
        names.collect::<std::result::Result<_, _>>().map_err(|error| bad(error.to_string()))?;
    let (node, admit) =
        (&service.node, || AdmittedBuild::begin(&service.authorizer, principal, &names, &options.labels));
    let (files, pass) = match source {
        Source::Dirs(caller) => (Files::open(principal, caller, &request)?, admit()?),
        Source::Archives(body) => {
            let pass = admit()?;
            (Files::receive(node, &request, body).await.inspect_err(|_| pass.end(false))?, pass)
        }
    };
    let inputs =
        Arc::new(LocalClient { node: node.clone(), options, files, request, pass, context: OnceCell::new() });
    let events = news.clone();
    let journal = step_spans::progress_reporter(span::SpanContext::current(), move |event| {
        drop(events.send(BuildMessage::Event(event)))
    });
    let name = &inputs.options.dockerfile;
    let last = match inputs.definition(&journal).await {
        Ok((text, ignored)) => {
            let built = async {
                run(&DockerfileSource::read(name, &text, ignored.as_deref())?, &inputs, &names, journal).await
            };
            built.await.map_err(|error| failure(&error, name, &dockerfile::shown(&text)))
        }
        Err(error) => Err(failure(&error, name, "")),
    };
    inputs.pass.end(last.is_ok());
    // The client may already have disconnected.
    let _ = news.send(last.unwrap_or_else(|failure| failure));
    Ok(())
}

/// Returns the final message of a failed build. `name` and `text` are the Dockerfile's file name and
/// contents.
fn failure(error: &Error, name: &str, text: &str) -> BuildMessage {
    BuildMessage::Failure {
        message: error.whole(),
        excerpt: error.lines().map(|lines| excerpt(name, text, lines)).unwrap_or_default(),
        exit_code: match error.cause() {
            Cause::Exit { code, .. } => Some(*code),
            _ => None,
        },
    }
}

async fn run(
    recipe: &DockerfileSource,
    inputs: &Arc<LocalClient>,
    names: &[Reference],
    journal: ProgressWriter,
) -> Result<BuildMessage> {
    let LocalClient { node, options, .. } = &**inputs;
    let order = gantry_buildkit::BuildRequest {
        entitlements: inputs.request.entitlements.iter().cloned().collect(),
        cache_to: inputs.request.cache_to.iter().map(outside).collect(),
        ..gantry_buildkit::BuildRequest::default()
    };
    ignored::warn(&order, options, &journal);
    let targets = remote_cache::targets(&order.cache_to)?;
    let to_push: Vec<&Reference> =
        names.iter().filter(|name| inputs.request.push.contains(&name.to_string())).collect();
    to_push.iter().try_for_each(|name| remote_cache::check_no_overlap(&targets, name))?;
    let mut images = Vec::new();
    for platform in platforms(options) {
        let request = recipe.request(options, &order, &platform)?;
        if let Some(question) = options.question {
            let examined = node.builder.examine(request, Arc::clone(inputs) as _, journal);
            return check::answer(question, recipe, examined).await.map(BuildMessage::Report);
        }
        let prepared = node.builder.prepare(request, Arc::clone(inputs) as _, journal.clone()).await?;
        images.push(Arc::new(prepared.run().await?));
    }
    let entry = journal.begin("exporting to image", "");
    let stored = node.store(&inputs.pass, &images, names, &attest::wanted(options)?, &entry).await?;
    let (id, others) = (stored.id.to_string(), stored.others.iter().map(ToString::to_string).collect());
    let mut pushed = None;
    for name in to_push {
        let done = node.push(&inputs.pass, name, &**inputs, (&journal, &entry)).await?;
        pushed = Some(done.digest.to_string());
    }
    entry.done(Ok(()))?;
    let mut caches = BTreeMap::new();
    for target in targets {
        let manifest = node.builder.export_cache(&images, &target, &**inputs, &journal).await?;
        let manifest = manifest.and_then(|manifest| serde_json::to_value(manifest).ok());
        if let CacheLocation::Dir(path) = target.location {
            caches.extend(manifest.map(|manifest| (path, manifest)));
        }
    }
    Ok(BuildMessage::Image(BuiltImage { id, others, pushed, caches }))
}
