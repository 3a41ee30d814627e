//! Implements the BuildKit protocol backend on top of the node's builder.

use crate::BuildService;
use crate::client::{Client, Logins};
use crate::dockerfile::platforms;
use crate::export::Export;
use crate::history::History;
use crate::running_build::RunningBuild;
use crate::{BuildEnv, cache, check, ignored, step_spans};
use gantry_auth::Principal;
use gantry_auth::admission::build::{AdmittedBuild, decide};
use gantry_builder::ProgressWriter;
use gantry_builder::files::contexts::Context;
use gantry_buildkit::{
    Build, Change, Exported, Failure, Image, Options, Process, Prune, Query, Record, Request, SolveOutput,
    SolveTarget, Source, Target, Usage, Worker,
};
use gantry_model::build::Event;
use gantry_model::container::ProcessConfig;
use gantry_rbac::{Kind, Operation, Verb};
use gantry_telemetry::span::SpanContext;
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Arc, OnceLock};

/// The BuildKit backend for one client connection.
pub struct Backend {
    service: Arc<BuildService>,
    principal: Principal,
    history: History,
    logins: OnceLock<Logins>,
}

/// The outcome of a build's admission check.
type AdmissionResult = Result<Arc<AdmittedBuild>, Failure>;

fn admitted(build: &Build) -> Option<&AdmissionResult> {
    build.backend_state().get()?.downcast_ref()
}

impl Backend {
    /// Creates a backend. `history` must belong to the principal's tenant.
    pub(crate) fn new(service: Arc<BuildService>, principal: Principal, history: History) -> Backend {
        Backend { service, principal, history, logins: OnceLock::new() }
    }

    /// Sets the registry credentials that came with the HTTP request. If a BuildKit session also provides
    /// credentials, the request's credentials take precedence.
    pub fn log_in(&self, logins: Logins) {
        self.logins.get_or_init(|| logins);
    }

    /// Runs the build's admission check once and caches the result. The check does not run until the first
    /// solve or export request. A client that only queries the builder's capabilities therefore needs no
    /// build permissions.
    fn pass(&self, build: &Build, options: &Options) -> AdmissionResult {
        build.backend_state().get_or_init(|| {
            let names = build.request().exporters.iter().flat_map(|exporter| match &exporter.target {
                Target::Images { names, .. } => names.clone(),
                _ => Vec::new(),
            });
            let pass = AdmittedBuild::begin(
                &self.service.authorizer,
                &self.principal,
                &names.collect::<Vec<_>>(),
                &options.labels,
            );
            Arc::<AdmissionResult>::new(pass.map_err(|refusal| Failure::new(refusal.message)))
        });
        admitted(build).cloned().unwrap_or_else(|| Err(Failure::canceled()))
    }

    /// Reads the Dockerfile, then starts the build or answers a frontend subrequest such as `--check`.
    async fn answer(&self, build: &Build, request: Request<Output>) -> Result<SolveOutput<Output>, Failure> {
        let (node, pass) = (&self.service.node, self.pass(build, &request.options)?);
        let journal = progress_reporter(build);
        ignored::warn(build.request(), &request.options, &journal);
        ignored::warn_about_attestations(build.request(), &request.options, &journal);
        let others = request.inputs.into_iter().map(|(id, image)| Ok((id, image.output.image()?.0.clone())));
        let others = others.collect::<Result<BTreeMap<_, _>, Failure>>()?;
        let logins = self.logins.get().cloned().unwrap_or_default();
        let client = Client::new(build.clone(), request.options, others, logins, node.clone(), pass);
        if let SolveTarget::Source(source) = &request.subject {
            let output = Output::fetch(node, source, &client, &journal).await?;
            return Ok(SolveOutput::Images(vec![Image {
                platform: None,
                config: Vec::new(),
                base_config: None,
                output,
            }]));
        }
        let client = Arc::new(client);
        let recipe = client.recipe(&journal).await?;
        let options = client.options();
        let inputs: Arc<dyn gantry_builder::Inputs> = Arc::clone(&client) as _;
        let mut images = Vec::new();
        let failed = |error| recipe.failure(&error);
        for platform in platforms(options) {
            let request = recipe.request(options, build.request(), &platform).map_err(failed)?;
            if let Some(question) = options.question {
                let examined = node.builder.examine(request, inputs, journal);
                return check::answer(question, &recipe, examined)
                    .await
                    .map(SolveOutput::Report)
                    .map_err(failed);
            }
            let prepared = node.builder.prepare(request, Arc::clone(&inputs), journal.clone()).await;
            let prepared = prepared.map_err(failed)?;
            let config =
                serde_json::to_vec(&prepared.config()).map_err(|error| Failure::from_error(&error))?;
            let output =
                Output::Image(RunningBuild::start(prepared, Arc::clone(&recipe)), Arc::clone(&client));
            images.push(Image { platform: Some(platform), config, base_config: None, output });
        }
        Ok(SolveOutput::Images(images))
    }

    /// Requires system-wide permission, because the cache holds the steps of all tenants.
    fn require_cache_access(&self, verb: Verb) -> Result<(), Failure> {
        let demand = |principal: &Principal| {
            principal.require(&Operation::on_all(verb, Kind::System))?;
            if verb == Verb::Delete && !principal.policy.entries().is_empty() {
                principal.audit_event.is_about(verb.as_str(), Kind::System.as_str(), "");
                // Ignore audit log failures: pruning must work on a full disk.
                drop(principal.audit_event.begin());
                principal.audit_event.end(http::StatusCode::OK);
            }
            Ok(())
        };
        decide(&self.service.authorizer, &self.principal, demand)
            .map_err(|refusal| Failure::new(refusal.message))
    }
}

/// The result of a BuildKit solve request.
pub enum Output {
    /// An image for one platform.
    Image(RunningBuild, Arc<Client>),
    /// The files of a repository or an archive.
    Files(Arc<Context>),
    /// A downloaded file and its client-assigned name.
    File(String, File),
}

impl Output {
    fn image(&self) -> Result<(&RunningBuild, &Arc<Client>), Failure> {
        match self {
            Output::Image(running, client) => Ok((running, client)),
            _ => Err(Failure::unsupported(
                "a remote file source cannot be used as an image. First build an image from the source \
                 with a Dockerfile",
            )),
        }
    }

    async fn fetch(
        node: &BuildEnv,
        source: &Source,
        client: &Client,
        journal: &ProgressWriter,
    ) -> Result<Output, Failure> {
        let fetched = match source {
            Source::Context(url) => {
                node.builder.remote_context(url, false, client, journal).await.map(Output::Files)
            }
            Source::File { url, name } => node
                .builder
                .remote_file(url, client, journal)
                .await
                .map(|file| Output::File(name.clone(), file)),
        };
        fetched.map_err(|error| Failure::new(error.whole()))
    }
}

fn progress_reporter(build: &Build) -> ProgressWriter {
    let progress = build.progress().clone();
    // The gRPC connection has no request span, so derive the trace context from the build ID.
    step_spans::progress_reporter(Some(SpanContext::about(build.id())), move |event| progress.send(event))
}

impl gantry_buildkit::Backend for Backend {
    type Output = Output;

    fn worker(&self) -> Worker {
        Worker {
            id: self.service.node.id.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            platforms: gantry_builder::platforms(),
            host_gateway: self.service.node.host_gateway(),
        }
    }

    async fn solve(&self, build: &Build, request: Request<Output>) -> Result<SolveOutput<Output>, Failure> {
        // Honor cancellation even if a context server or registry never responds.
        let answer = build.stopped().run_until_cancelled(self.answer(build, request)).await;
        answer.unwrap_or_else(|| Err(Failure::canceled()))
    }

    async fn evaluate(&self, build: &Build, image: &Image<Output>) -> Result<(), Failure> {
        match &image.output {
            Output::Image(running, _) => running.image(build).await.map(drop),
            Output::Files(_) | Output::File(..) => Ok(()),
        }
    }

    fn failed_step(&self, image: &Image<Output>) -> Option<ProcessConfig> {
        image.output.image().ok()?.0.failed_step()
    }

    async fn exec(&self, image: &Image<Output>, process: Process) -> Result<u32, Failure> {
        image.output.image()?.0.exec(process).await
    }

    async fn open_file(&self, image: &Image<Output>, path: &str) -> Result<File, Failure> {
        match &image.output {
            Output::Files(context) => context.tree().open(path).map_err(|error| Failure::from_error(&error)),
            Output::File(name, file) if name == path.trim_start_matches('/') => {
                file.try_clone().map_err(|error| Failure::from_error(&error))
            }
            Output::File(..) => Err(Failure::new(format!("{path:?}: not found"))),
            Output::Image(..) => Err(Failure::unsupported("reading files of a built image is not supported")),
        }
    }

    async fn export(&self, build: &Build, images: Vec<Arc<Image<Output>>>) -> Result<Exported, Failure> {
        let Some(first) = images.first() else { return Ok(Exported::default()) };
        // The images may come from another build of the same tenant.
        let (client, mut built) = (first.output.image()?.1, Vec::new());
        let pass = self.pass(build, client.options())?;
        for image in &images {
            built.push(image.output.image()?.0.image(build).await?);
        }
        Export { node: &self.service.node, build, pass: &pass, client, journal: progress_reporter(build) }
            .run(&built)
            .await
    }

    async fn usage(&self, filters: &[String]) -> Result<Vec<Usage>, Failure> {
        self.require_cache_access(Verb::Read)?;
        cache::usage(&self.service.node.builder, filters).await
    }

    async fn prune(&self, prune: Prune) -> Result<Vec<Usage>, Failure> {
        self.require_cache_access(Verb::Delete)?;
        cache::prune(&self.service.node.builder, prune).await
    }

    fn over(&self, build: &Build, failure: Option<&Failure>) {
        if let Some(Ok(pass)) = admitted(build) {
            pass.end(failure.is_none());
        }
    }

    fn record(&self, record: Record, news: Vec<Event>) {
        self.history.add(record, news);
    }

    async fn history(&self, query: Query) -> Result<Vec<Record>, Failure> {
        Ok(self.history.find(&query))
    }

    async fn change_history(&self, build: &str, change: Change) -> Result<(), Failure> {
        self.history.change(build, change).await
    }

    async fn replay(&self, build: &str) -> Option<Vec<Event>> {
        self.history.events(build).await
    }
}
