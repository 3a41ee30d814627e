//! The lifecycle of a build, and the state shared between its gRPC calls.

use super::Shared;
use super::exec::Containers;
use super::results::Graph;
use crate::backend::{Backend, Image, Request, SolveOutput, SolveTarget};
use crate::build::{Archive, Build, BuildRequest};
use crate::exporter;
use crate::failure::Failure;
use crate::history::{Record, StepCounts};
use crate::options::{Cache, Context, Options};
use crate::proto::moby::buildkit::v1::SolveRequest;
use crate::proto::pb::Definition;
use crate::registry::WAIT_TIMEOUT;
use crate::source::Source;
use gantry_model::build::Event;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// Time allowed for the backend to stop after cancellation.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of concurrent solves per build.
const SOLVE_CONCURRENCY: usize = 16;
/// Maximum number of results per build.
const MAX_RESULTS: usize = 1024;

/// The payload of the client's `Return` call: images to export, or an error.
pub(super) type ClientResult<O> = Result<Vec<Arc<Image<O>>>, Failure>;

/// State shared between the calls of one build.
pub(super) struct RunningBuild<O> {
    pub(super) build: Build,
    pub(super) inputs: BTreeMap<String, Definition>,
    returned: Mutex<Option<oneshot::Sender<ClientResult<O>>>>,
    /// IDs of the results to release when the build finishes. `None` after the build has finished.
    results: Mutex<Option<Vec<String>>>,
    solves: Arc<Semaphore>,
    pub(super) containers: Containers,
    /// The tasks that the client's calls have spawned. If the client aborts a call, the call's task still
    /// shuts down gracefully.
    pub(super) tasks: TaskTracker,
}

impl<O> RunningBuild<O> {
    /// Stores the client's result. Later calls are ignored.
    pub(super) fn set_result(&self, returned: ClientResult<O>) {
        let sender = self.returned.lock().take();
        if let Some(sender) = sender {
            let _ = sender.send(returned);
        }
    }
}

/// Extracts the build-level settings from a solve request.
fn build_request(request: &SolveRequest) -> Result<BuildRequest, Failure> {
    let cache_to = request.cache.iter().flat_map(|cache| &cache.exports);
    Ok(BuildRequest {
        exporters: exporter::read(request).map_err(|error| Failure::from_error(&error))?,
        cache_to: cache_to.map(|c| Cache { kind: c.r#type.clone(), attributes: c.attrs.clone() }).collect(),
        entitlements: request.entitlements.iter().cloned().collect(),
        internal: request.internal,
    })
}

/// Runs backend work in a separate task. If the task panics, returns an error. If the task is still running
/// 10 seconds after the build was canceled, aborts the task.
async fn run_in_task<T: Send + 'static>(
    stopped: &CancellationToken,
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    let mut work = AbortOnDropHandle::new(gantry_task::spawn(work));
    let grace = async {
        stopped.cancelled().await;
        tokio::time::sleep(STOP_GRACE_PERIOD).await;
    };
    tokio::select! {
        result = &mut work => result.unwrap_or_else(|_| Err(Failure::new("internal error: the builder panicked"))),
        () = grace => Err(Failure::canceled()),
    }
}

impl<B: Backend> Shared<B> {
    /// Runs a build to completion and returns the exporter response.
    pub(super) async fn build(
        self: Arc<Self>,
        mut request: SolveRequest,
        archive: Option<Archive>,
        stopped: CancellationToken,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let (returned, result) = oneshot::channel();
        let (order, refusal) = match build_request(&request) {
            Ok(order) => (order, None),
            Err(failure) => (BuildRequest::default(), Some(failure)),
        };
        let (id, session) = (request.r#ref.clone(), request.session.clone());
        let running = Arc::new(RunningBuild {
            build: Build::new(id, session, self.space.sessions.clone(), archive, order, stopped),
            inputs: std::mem::take(&mut request.frontend_inputs),
            returned: Mutex::new(Some(returned)),
            results: Mutex::new(Some(Vec::new())),
            solves: Arc::new(Semaphore::new(SOLVE_CONCURRENCY)),
            containers: Containers::default(),
            tasks: TaskTracker::new(),
        });
        let entry = self.space.builds.add(running.build.id(), Arc::clone(&running)).map_err(|refused| {
            Failure::new(format!("failed to start build {:?}: {refused}", running.build.id()))
        })?;
        let recording = self.begin_record(&running, &request);
        let outcome = match refusal {
            Some(failure) => Err(failure),
            None => self.solve_and_export(&running, &request, result).await,
        };
        self.end(&running).await;
        if let Some(mut unread) = running.build.take_archive() {
            // Drain the upload: some clients do not read the response until they have sent it all.
            let _ = self
                .space
                .stop
                .run_until_cancelled(tokio::io::copy(&mut unread, &mut tokio::io::sink()))
                .await;
        }
        self.backend.over(&running.build, outcome.as_ref().err());
        // Keep the build registered briefly, because the client's `Status` call may still be in flight.
        let stop = self.space.stop.clone();
        self.space.tasks.spawn(async move {
            let _ = tokio::time::timeout(WAIT_TIMEOUT, stop.cancelled()).await;
            drop(entry);
        });
        if let Some((begun, news)) = recording {
            let record = Record {
                ended: Some(Timestamp::now()),
                failure: outcome.as_ref().err().cloned().map(Failure::without_stacks),
                response: outcome.as_ref().ok().cloned().unwrap_or_default(),
                steps: StepCounts::count(&running.build.progress().steps()),
                ..begun
            };
            self.backend.record(record, news.await.unwrap_or_default());
        }
        outcome
    }

    /// Creates the history record and starts collecting progress events. Returns `None` for internal builds.
    fn begin_record(
        &self,
        running: &RunningBuild<B::Output>,
        request: &SolveRequest,
    ) -> Option<(Record, AbortOnDropHandle<Vec<Event>>)> {
        if request.internal {
            return None;
        }
        let exporters = exporter::wire(request).into_iter().map(|exporter| (exporter.r#type, exporter.attrs));
        let record = Record {
            build: running.build.id().to_owned(),
            exporters: exporters.collect(),
            options: request.frontend_attrs.clone(),
            started: Timestamp::now(),
            ended: None,
            failure: None,
            response: BTreeMap::new(),
            steps: StepCounts::default(),
            pinned: false,
        };
        let watcher = running.build.progress().watch()?;
        self.backend.record(record.clone(), Vec::new());
        Some((record, AbortOnDropHandle::new(gantry_task::spawn(watcher.summary()))))
    }

    /// Stops a build's remaining work and releases its results before the response is sent.
    async fn end(&self, running: &RunningBuild<B::Output>) {
        running.build.stopped().cancel();
        running.tasks.close();
        running.tasks.wait().await;
        running.build.progress().close(Timestamp::now());
        let results = running.results.lock().take();
        self.space.results.remove(&results.unwrap_or_default());
    }

    /// Obtains a build's result and exports the result. If the request specifies a frontend or an LLB graph,
    /// the server solves the request to get the result. If the request specifies neither, the server waits
    /// for the client to send the result in a `Return` call.
    async fn solve_and_export(
        self: &Arc<Self>,
        running: &Arc<RunningBuild<B::Output>>,
        request: &SolveRequest,
        result: oneshot::Receiver<ClientResult<B::Output>>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let stopped = running.build.stopped();
        let images =
            if request.frontend.is_empty() && request.definition.as_ref().is_none_or(|d| d.def.is_empty()) {
                tokio::select! {
                    returned = result => returned.unwrap_or_else(|_| Err(Failure::canceled()))?,
                    () = stopped.cancelled() => return Err(Failure::canceled()),
                }
            } else {
                let options = &request.frontend_attrs;
                match self.solve(running, options, request.definition.as_ref(), &running.inputs).await? {
                    SolveResult::Images(images) => images.into_iter().map(|(_, image)| image).collect(),
                    SolveResult::Report(_) => Vec::new(),
                }
            };
        if images.is_empty() {
            return Ok(BTreeMap::new());
        }
        let (shared, build) = (Arc::clone(self), running.build.clone());
        let exported =
            run_in_task(stopped, async move { shared.backend.export(&build, images).await }).await?;
        Ok(exported.into_response())
    }

    /// Parses a solve request and passes it to the backend.
    pub(super) async fn solve(
        self: &Arc<Self>,
        running: &Arc<RunningBuild<B::Output>>,
        attributes: &BTreeMap<String, String>,
        graph: Option<&Definition>,
        inputs: &BTreeMap<String, Definition>,
    ) -> Result<SolveResult<B::Output>, Failure> {
        let subject = match graph.filter(|graph| !graph.def.is_empty()) {
            None => SolveTarget::Dockerfile,
            Some(graph) => match self.space.results.read(graph)? {
                Graph::Source(source) => SolveTarget::Source(source),
                Graph::Image(image) => return self.keep(running, vec![image]),
            },
        };
        let mut options = Options::read(attributes).map_err(|error| Failure::from_error(&error))?;
        let mut images = BTreeMap::new();
        for (name, graph) in inputs {
            match self.space.results.read(graph)? {
                Graph::Image(image) => drop(images.insert(name.clone(), image)),
                Graph::Source(Source::Context(url)) => options.set_input(name, &Context::Remote(url)),
                Graph::Source(Source::File { .. }) => {
                    return Err(Failure::new(format!(
                        "build input {name:?} is a single file and cannot be used as a context"
                    )));
                }
            }
        }
        let busy = || Failure::new("too many concurrent solve requests for this build");
        let permit = Arc::clone(&running.solves).try_acquire_owned().map_err(|_| busy())?;
        let request = Request { subject, options, inputs: images };
        let (shared, build) = (Arc::clone(self), running.build.clone());
        let work = async move {
            let _permit = permit;
            shared.backend.solve(&build, request).await
        };
        match run_in_task(running.build.stopped(), work).await? {
            SolveOutput::Images(images) => self.keep(running, images.into_iter().map(Arc::new).collect()),
            SolveOutput::Report(report) => Ok(SolveResult::Report(report)),
        }
    }

    /// Runs the remaining steps of an image at the client's request.
    pub(super) async fn evaluate(
        self: &Arc<Self>,
        running: &RunningBuild<B::Output>,
        image: Arc<Image<B::Output>>,
    ) -> Result<(), Failure> {
        let (shared, build) = (Arc::clone(self), running.build.clone());
        run_in_task(running.build.stopped(), async move { shared.backend.evaluate(&build, &image).await })
            .await
    }

    fn keep(
        &self,
        running: &RunningBuild<B::Output>,
        images: Vec<Arc<Image<B::Output>>>,
    ) -> Result<SolveResult<B::Output>, Failure> {
        let mut results = running.results.lock();
        let results = results.as_mut().ok_or_else(Failure::canceled)?;
        if results.len() + images.len() > MAX_RESULTS {
            return Err(Failure::new("too many results requested for this build"));
        }
        let mut kept = Vec::new();
        for image in images {
            let id = self.space.results.add(Arc::clone(&image))?;
            results.push(id.clone());
            kept.push((id, image));
        }
        Ok(SolveResult::Images(kept))
    }
}

/// The output of a solve, with a client-visible ID for each image.
pub(super) enum SolveResult<O> {
    Images(Vec<(String, Arc<Image<O>>)>),
    Report(gantry_model::build::Report),
}
