//! The interface between the protocol server and the builder that executes Dockerfiles.

use crate::build::Build;
use crate::failure::Failure;
use crate::history::{Change, Query, Record};
use crate::options::Options;
use crate::process::Process;
use crate::source::Source;
use crate::usage::{Prune, Usage};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::build::{Event, Report};
use gantry_model::container::ProcessConfig;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::BTreeMap;
use std::fs::File;
use std::future::Future;
use std::sync::Arc;

/// A builder that can be served over the BuildKit protocol.
///
/// A build calls [`Backend::solve`] and then [`Backend::export`] with the same [`Build`]. When the client
/// cancels or disconnects, [`Build::stopped`] fires, and calls still running 10 seconds later are dropped.
pub trait Backend: Send + Sync + 'static {
    /// The result of [`Backend::solve`] for one platform. The build steps may still be pending or running.
    ///
    /// The server keeps the value as long as the build, or any build that depends on the result, is active.
    /// An implementation may therefore cancel unfinished steps when the value is dropped.
    type Output: Send + Sync + 'static;

    /// Returns the builder's identity and supported platforms.
    fn worker(&self) -> Worker;

    /// Reads the Dockerfile and computes the image configurations, or handles the subrequest in
    /// `request.options.question`.
    ///
    /// Steps may start in the background. The client waits for this result before it continues.
    fn solve(
        &self,
        build: &Build,
        request: Request<Self::Output>,
    ) -> impl Future<Output = Result<SolveOutput<Self::Output>, Failure>> + Send;

    /// Waits until all steps required by `image` have run.
    fn evaluate(
        &self,
        build: &Build,
        image: &Image<Self::Output>,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Completes the per-platform images and passes them to each of the build's exporters, if any.
    fn export(
        &self,
        build: &Build,
        images: Vec<Arc<Image<Self::Output>>>,
    ) -> impl Future<Output = Result<Exported, Failure>> + Send;

    /// Opens a regular file in the result of a [`SolveTarget::Source`]. The error for a missing file must
    /// contain "not found", because clients check for that text.
    fn open_file(
        &self,
        image: &Image<Self::Output>,
        path: &str,
    ) -> impl Future<Output = Result<File, Failure>> + Send {
        let _ = (image, path);
        async { Err(Failure::unsupported("reading files from a build result is not supported")) }
    }

    /// Returns the entrypoint, user and working directory of the step that made [`Backend::evaluate`] fail,
    /// if [`Backend::exec`] can run a process in that step.
    fn failed_step(&self, image: &Image<Self::Output>) -> Option<ProcessConfig> {
        let _ = image;
        None
    }

    /// Runs a process in `image`, or in its failed step, and returns the exit code. Dropping the future must
    /// kill the process.
    fn exec(
        &self,
        image: &Image<Self::Output>,
        process: Process,
    ) -> impl Future<Output = Result<u32, Failure>> + Send {
        let _ = (image, process);
        async { Err(Failure::unsupported("running a process in a build result is not supported")) }
    }

    /// Lists the build cache entries that match `filters`.
    fn usage(&self, filters: &[String]) -> impl Future<Output = Result<Vec<Usage>, Failure>> + Send;

    /// Prunes the build cache and returns the removed entries.
    fn prune(&self, prune: Prune) -> impl Future<Output = Result<Vec<Usage>, Failure>> + Send;

    /// Notifies the backend that a build has finished, regardless of what the client reports.
    fn over(&self, build: &Build, failure: Option<&Failure>) {
        let _ = (build, failure);
    }

    /// Stores a build's history record. The server calls this method when the build starts and again when the
    /// build finishes. The second call includes the build's progress events. Internal builds are not
    /// recorded.
    fn record(&self, record: Record, news: Vec<Event>) {
        let _ = (record, news);
    }

    /// Returns the matching history records, newest first.
    fn history(&self, query: Query) -> impl Future<Output = Result<Vec<Record>, Failure>> + Send {
        let _ = query;
        async { Ok(Vec::new()) }
    }

    /// Updates or deletes a build's history record.
    fn change_history(
        &self,
        build: &str,
        change: Change,
    ) -> impl Future<Output = Result<(), Failure>> + Send {
        let _ = (build, change);
        async { Err(Failure::unsupported("build history is not supported")) }
    }

    /// Returns the progress events of a finished build, for `buildx history logs`.
    fn replay(&self, build: &str) -> impl Future<Output = Option<Vec<Event>>> + Send {
        let _ = build;
        async { None }
    }
}

/// The builder information reported to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Worker {
    /// Worker ID.
    pub id: String,
    /// Version shown by `buildx inspect`.
    pub version: String,
    /// Supported platforms, starting with the native one.
    pub platforms: Vec<Platform>,
    /// The host's address as seen from containers, for `--add-host x:host-gateway`.
    pub host_gateway: Option<std::net::IpAddr>,
}

/// A solve request.
pub struct Request<O> {
    /// The Dockerfile or remote source to solve.
    pub subject: SolveTarget,
    /// Options of `docker build`.
    pub options: Options,
    /// Outputs of other builds, keyed by the names in [`crate::options::Context::Input`]. Used for Bake's
    /// `contexts = { x = "target:y" }`.
    pub inputs: BTreeMap<String, Arc<Image<O>>>,
}

/// What a solve request builds: a Dockerfile or a remote source.
#[derive(Clone, PartialEq, Eq)]
pub enum SolveTarget {
    /// A Dockerfile.
    Dockerfile,
    /// A remote source to fetch so that the client can read files from it, as in `buildx bake https://…`.
    Source(Source),
}

/// The result of a solve.
pub enum SolveOutput<O> {
    /// An image for each platform.
    Images(Vec<Image<O>>),
    /// The response to `--check` or `--call`.
    Report(Report),
}

/// An image whose configuration has been computed by a solve, but whose steps might not have run yet.
pub struct Image<O> {
    /// Target platform. Required in multi-platform builds.
    pub platform: Option<Platform>,
    /// Image configuration as JSON. Empty if the result is only a set of files.
    pub config: Vec<u8>,
    /// Configuration of the base image, if any.
    pub base_config: Option<Vec<u8>>,
    /// Backend-specific result.
    pub output: O,
}

/// Metadata produced by a build's exporters.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Exported {
    /// The digest that `--iidfile`, `-q` and `--metadata-file` write.
    pub digest: Option<Digest>,
    /// The digest of the image's configuration.
    pub config_digest: Option<Digest>,
    /// Names assigned to the image.
    pub names: Vec<Reference>,
    /// The OCI descriptor of the image's manifest or index, as JSON.
    pub descriptor: Option<serde_json::Value>,
    /// The OCI descriptor of an exported cache, as JSON.
    pub cache_manifest: Option<serde_json::Value>,
}

impl Exported {
    /// Converts the metadata to BuildKit's exporter response map.
    pub(crate) fn into_response(self) -> BTreeMap<String, String> {
        let names: Vec<String> = self.names.iter().map(ToString::to_string).collect();
        let answers = [
            ("containerimage.digest", self.digest.map(|digest| digest.to_string())),
            ("containerimage.config.digest", self.config_digest.map(|digest| digest.to_string())),
            ("containerimage.descriptor", self.descriptor.map(|json| STANDARD.encode(json.to_string()))),
            ("cache.manifest", self.cache_manifest.map(|json| json.to_string())),
            ("image.name", Some(names.join(",")).filter(|names| !names.is_empty())),
        ];
        answers.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }
}
