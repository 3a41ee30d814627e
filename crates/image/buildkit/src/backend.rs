//! The backend is what builds: this crate asks it, and knows nothing of Dockerfiles or containers itself.

use crate::build::Build;
use crate::failure::Failure;
use crate::history::{Change, Query, Record};
use crate::options::Options;
use crate::source::Source;
use crate::usage::{Prune, Usage};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::build::{Event, Report};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::BTreeMap;
use std::fs::File;
use std::future::Future;
use std::sync::Arc;

/// A builder, as BuildKit's clients see it.
///
/// One build is [`Backend::solve`] and then [`Backend::export`], both with the same [`Build`]. When the client stops the build or
/// vanishes, [`Build::stopped`] fires; a call that still runs 10 seconds later is dropped.
pub trait Backend: Send + Sync + 'static {
    /// What one solve gives for one platform: finished, under way or only planned. It lives while its build or a build that uses it
    /// does, so work that nobody needs any more may end when it is dropped.
    type Output: Send + Sync + 'static;

    /// What this builder is and which platforms it builds for.
    fn worker(&self) -> Worker;

    /// Reads the Dockerfile and works out the images' configurations, or answers the question in `request.options.question`. Steps may
    /// begin to run meanwhile, but the client waits for this answer before it asks for more.
    fn solve(
        &self,
        build: &Build,
        request: Request<Self::Output>,
    ) -> impl Future<Output = Result<SolveOutput<Self::Output>, Failure>> + Send;

    /// Ends when everything that the image needs has run.
    fn evaluate(
        &self,
        build: &Build,
        image: &Image<Self::Output>,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Finishes the images, one for each platform, and hands them to each of the build's exporters. Without an exporter it only
    /// finishes them.
    fn export(
        &self,
        build: &Build,
        images: Vec<Arc<Image<Self::Output>>>,
    ) -> impl Future<Output = Result<Exported, Failure>> + Send;

    /// Opens a regular file in the result of a [`SolveTarget::Source`]. Clients know a missing one by the words "not found".
    fn open_file(
        &self,
        image: &Image<Self::Output>,
        path: &str,
    ) -> impl Future<Output = Result<File, Failure>> + Send {
        let _ = (image, path);
        async { Err(Failure::unsupported("reading files of a result is not supported")) }
    }

    /// What the build cache takes up.
    fn usage(&self, filters: &[String]) -> impl Future<Output = Result<Vec<Usage>, Failure>> + Send;

    /// Removes parts of the build cache and tells which.
    fn prune(&self, prune: Prune) -> impl Future<Output = Result<Vec<Usage>, Failure>> + Send;

    /// Learns that a build is over, whatever its client says about it.
    fn over(&self, build: &Build, failure: Option<&Failure>) {
        let _ = (build, failure);
    }

    /// Gets the record of a build when it begins, and again with its news when it has ended. Builds by which clients only ask something
    /// have none.
    fn record(&self, record: Record, news: Vec<Event>) {
        let _ = (record, news);
    }

    /// Records of builds, the latest first.
    fn history(&self, query: Query) -> impl Future<Output = Result<Vec<Record>, Failure>> + Send {
        let _ = query;
        async { Ok(Vec::new()) }
    }

    /// Changes the history's record of one build.
    fn change_history(
        &self,
        build: &str,
        change: Change,
    ) -> impl Future<Output = Result<(), Failure>> + Send {
        let _ = (build, change);
        async { Err(Failure::unsupported("there is no history of builds")) }
    }

    /// The news of a build that has ended, for `buildx history logs`.
    fn replay(&self, build: &str) -> impl Future<Output = Option<Vec<Event>>> + Send {
        let _ = build;
        async { None }
    }
}

/// What a builder says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Worker {
    /// Its identity.
    pub id: String,
    /// Version of the program, which `buildx inspect` shows.
    pub version: String,
    /// Platforms that it builds for, its own first.
    pub platforms: Vec<Platform>,
    /// The address that containers reach the host at, for `--add-host x:host-gateway`.
    pub host_gateway: Option<std::net::IpAddr>,
}

/// What a client wants solved.
pub struct Request<O> {
    /// What it is about.
    pub subject: SolveTarget,
    /// Options of `docker build`.
    pub options: Options,
    /// Images of other builds under the names that [`crate::options::Context::Input`] has: `contexts = { x = "target:y" }` of bake.
    pub inputs: BTreeMap<String, Arc<Image<O>>>,
}

/// What a solve is about.
#[derive(Clone, PartialEq, Eq)]
pub enum SolveTarget {
    /// A Dockerfile.
    Dockerfile,
    /// Files from elsewhere, which the client then reads: `buildx bake https://…`.
    Source(Source),
}

/// What a solve gives.
pub enum SolveOutput<O> {
    /// An image for each platform.
    Images(Vec<Image<O>>),
    /// The answer to `--check` or `--call`.
    Report(Report),
}

/// An image that is built or can be.
pub struct Image<O> {
    /// What it runs on; needed when there are several.
    pub platform: Option<Platform>,
    /// Its configuration as JSON, or nothing if this is no image but files.
    pub config: Vec<u8>,
    /// The configuration of the image that it was made from, if any.
    pub base_config: Option<Vec<u8>>,
    /// The backend's own.
    pub output: O,
}

/// What exporters made.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Exported {
    /// The digest that `--iidfile`, `-q` and `--metadata-file` write.
    pub digest: Option<Digest>,
    /// The digest of the image's configuration.
    pub config_digest: Option<Digest>,
    /// Names that the image got.
    pub names: Vec<Reference>,
    /// The OCI descriptor of the image's manifest or index, as JSON.
    pub descriptor: Option<serde_json::Value>,
    /// The OCI descriptor of an exported cache, as JSON.
    pub cache_manifest: Option<serde_json::Value>,
}

impl Exported {
    /// The answer as clients read it.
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
