//! The classic `POST /build` endpoint, which takes a context archive and streams text output.
//!
//! Used by docker-py, Testcontainers, Jenkins and older Docker clients.

mod lines;
mod params;

use crate::BuildService;
use crate::dockerfile::{DOCKERIGNORE, DockerfileSource};
use crate::{BuildEnv, attest};
use gantry_api::progress::{ErrorDetail, JsonMessage};
use gantry_auth::Principal;
use gantry_auth::admission::build::AdmittedBuild;
use gantry_builder::error::Cause;
use gantry_builder::files::contexts::Context;
use gantry_builder::{BuildPolicy, Builder, Inputs, ProgressWriter, Result};
use gantry_buildkit::Options;
use gantry_dockerfile::RequiredPaths;
use gantry_dockerfile::ignore::Patterns;
use gantry_engine::BoxFuture;
use gantry_http_server::progress::ProgressSender;
use gantry_http_server::{ApiError, body};
use gantry_images::RegistryAuth;
use gantry_model::platform::Platform;
use http::StatusCode;
use lines::LineWriter;
pub use params::BuildParams;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::AsyncRead;

/// The inputs of a classic build, all received up front.
struct ClassicClient {
    context: Arc<Context>,
    logins: BTreeMap<String, RegistryAuth>,
    pass: Arc<AdmittedBuild>,
}

impl Inputs for ClassicClient {
    fn policy(&self) -> &dyn BuildPolicy {
        &*self.pass
    }

    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        _: RequiredPaths,
        _: &'a ProgressWriter,
    ) -> BoxFuture<'a, Result<Arc<Context>>> {
        Box::pin(async move {
            match name {
                None => Ok(Arc::clone(&self.context)),
                Some(name) => Err(Cause::Client(format!("build context {name:?} not found")).into()),
            }
        })
    }

    fn secret<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>>> {
        Box::pin(async { Ok(None) })
    }

    fn agent<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>>> {
        Box::pin(async { Ok(None) })
    }

    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async move { self.logins.get(registry).cloned() })
    }
}

/// The location of a classic build's context.
pub enum ContextSource<R> {
    /// An archive in the request body.
    Archive(R),
    /// A URL: an archive, a Dockerfile or a git repository.
    Remote(String),
}

/// Runs a classic build, streaming its progress and finally the image ID and tags to `reports`.
///
/// # Errors
///
/// Fails if the options, context or Dockerfile are invalid, access is denied, a step fails, or the image
/// cannot be stored. A nonzero exit code from `RUN` is sent to `reports` instead.
pub async fn build(
    service: &Arc<BuildService>,
    principal: &Principal,
    order: BuildParams,
    origin: ContextSource<impl AsyncRead + Send + Unpin + 'static>,
    reports: ProgressSender,
) -> Result<(), ApiError> {
    let options = Options::read(&order.options).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let pass = AdmittedBuild::begin(&service.authorizer, principal, &order.names, &options.labels)?;
    let outcome = run(&service.node, &pass, order, &options, origin, reports).await;
    pass.end(matches!(outcome, Ok(Outcome::Image)));
    outcome.map(drop)
}

/// Whether the progress stream ended with an image or with a build failure.
enum Outcome {
    Image,
    Failure,
}

async fn run(
    node: &BuildEnv,
    pass: &Arc<AdmittedBuild>,
    order: BuildParams,
    options: &Options,
    origin: ContextSource<impl AsyncRead + Send + Unpin + 'static>,
    reports: ProgressSender,
) -> Result<Outcome, ApiError> {
    let sent = |context| ClassicClient { context, logins: order.logins.clone(), pass: Arc::clone(pass) };
    let lines = LineWriter::new(reports.clone(), order.is_quiet);
    let context = match origin {
        ContextSource::Archive(archive) => {
            let (builder, reader) = (node.builder.clone(), body::blocking(archive));
            let unpacked = gantry_task::spawn_blocking(move || unpack(&builder, reader)).await;
            unpacked.map_err(|_| ApiError::internal("extraction of the build context was interrupted"))?
        }
        ContextSource::Remote(url) => {
            let client = sent(Arc::new(Context::empty()));
            node.builder.remote_context(&url, false, &client, &lines.progress_reporter()).await
        }
    };
    let bad = |error| answer(&error, StatusCode::BAD_REQUEST);
    let context = context.map_err(bad)?;
    let recipe = DockerfileSource::from_context(&context.tree(), &options.dockerfile).map_err(bad)?;
    let recipe = recipe.ok_or_else(|| {
        ApiError::internal(format!("Cannot locate specified Dockerfile: {}", options.dockerfile))
    })?;
    let platform = options.platforms.first().cloned().unwrap_or_else(Platform::host);
    let mut request =
        recipe.request(options, &gantry_buildkit::BuildRequest::default(), &platform).map_err(bad)?;
    request.run_options.network = order.network.clone().unwrap_or(request.run_options.network);
    let context = Arc::new(without_own_files(&context, &recipe));
    let journal = lines.progress_reporter();
    let inputs = Arc::new(sent(context));
    let built = match node.builder.prepare(request, inputs, journal).await {
        Ok(prepared) => prepared.run().await,
        Err(error) => Err(error),
    };
    let built = match built {
        Ok(built) => Arc::new(built),
        Err(error) => return failed(&error, &reports).map(|()| Outcome::Failure),
    };
    let stored = node
        .put(pass, &[built], &order.names, &attest::defaults())
        .await
        .map_err(|error| answer(&error, StatusCode::INTERNAL_SERVER_ERROR))?;
    lines.end(&stored.id, &order.names);
    Ok(Outcome::Image)
}

/// Unpacks a context from a request body. Performs blocking I/O.
pub(crate) fn unpack(builder: &Builder, mut archive: impl Read) -> Result<Arc<Context>> {
    let context = builder.contexts().unpack(&mut archive);
    // Drain trailing data: the server detects a client disconnect only after the body has been read.
    let _ = std::io::copy(&mut archive, &mut std::io::sink());
    context
}

/// Converts a build error to an API error. If the access policy denied the build, the HTTP status is 403. All
/// other errors use `status`.
fn answer(error: &gantry_builder::Error, status: StatusCode) -> ApiError {
    let is_refusal = matches!(error.cause(), Cause::Refused(_));
    ApiError::new(if is_refusal { StatusCode::FORBIDDEN } else { status }, error.whole())
}

/// If the ignore patterns match the Dockerfile or `.dockerignore`, hides that file from the build context. No
/// other files need filtering here, because classic clients leave them out of the upload.
fn without_own_files(context: &Context, recipe: &DockerfileSource) -> Context {
    let own = [recipe.name.as_str(), DOCKERIGNORE].into_iter().filter(|name| recipe.ignored.matches(name));
    context.without(Patterns::new(own).unwrap_or_default())
}

/// Reports a build error in the form that classic clients expect.
fn failed(error: &gantry_builder::Error, reports: &ProgressSender) -> Result<(), ApiError> {
    match error.cause() {
        // Clients read the exit code, which only a message in the stream can carry.
        Cause::Exit { command, code } => {
            let message = format!("The command '{command}' returned a non-zero code: {code}");
            let detail = ErrorDetail { code: Some(i64::from(*code)), message: message.clone() };
            let line =
                JsonMessage { error: Some(message), error_detail: Some(detail), ..JsonMessage::default() };
            let _ = reports.send(line);
            Ok(())
        }
        Cause::Dockerfile(_) => Err(ApiError::bad_request(error.whole())),
        _ => Err(answer(error, StatusCode::INTERNAL_SERVER_ERROR)),
    }
}
