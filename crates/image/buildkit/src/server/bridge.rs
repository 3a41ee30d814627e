//! The `moby.buildkit.v1.frontend.LLBBridge` service, whose calls belong to one build.
//!
//! The client acts as a BuildKit frontend: it solves a Dockerfile, optionally inspects the result, and
//! returns it for export.

use super::running_build::{RunningBuild, SolveResult};
use super::{Server, control, exec, results};
use crate::backend::{Backend, Image};
use crate::failure::Failure;
use crate::proto::gantry::buildkit::Empty;
use crate::proto::moby::buildkit::v1::VertexWarning;
use crate::proto::moby::buildkit::v1::frontend::llb_bridge_server::LlbBridge;
use crate::proto::moby::buildkit::v1::frontend::result::Result as Refs;
use crate::proto::moby::buildkit::v1::frontend::{
    Capability, EvaluateRequest, ExecMessage, InputsResponse, NewContainerRequest, PongResponse,
    ReadDirRequest, ReadDirResponse, ReadFileRequest, ReadFileResponse, Ref, RefMap, ReleaseContainerRequest,
    Result as Wire, ReturnRequest, SolveRequest, SolveResponse, StatFileRequest, StatFileResponse,
};
use crate::proto::moby::filesync::v1::Stat;
use gantry_model::build::Report;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Header that identifies the build a call belongs to.
const BUILD_ID_HEADER: &str = "buildkit-controlapi-buildid";

/// Maximum number of bytes per `ReadFile` call. Bake definitions and policy files are far smaller.
const MAX_READ_SIZE: u64 = 16 << 20;

/// Advertised frontend capabilities. Clients check them before using a feature.
const FRONTEND_CAPS: &[&str] = &[
    "solve.base",
    "return",
    "returnmap",
    "proto.refarray",
    "reference.output",
    "importcaches",
    "frontend.inputs",
    "frontend.caps",
    "gateway.solve.metadata",
    "gateway.solve.evaluate",
    "gateway.evaluate",
    "gateway.exec",
    "gateway.exec.signals",
    "gateway.warnings",
    "readfile",
    "statfile",
];

/// Advertised LLB and exporter capabilities.
const LLB_CAPS: &[&str] = &[
    "source.local",
    "source.local.unique",
    "source.local.sessionid",
    "source.local.includepatterns",
    "source.local.followpaths",
    "source.local.excludepatterns",
    "source.local.sharedkeyhint",
    "source.git",
    "source.git.fullurl",
    "source.git.keepgitdir",
    "source.git.httpauth",
    "source.git.knownsshhosts",
    "source.git.mountsshsock",
    "source.git.subdir",
    "source.git.checksum",
    "source.git.skipsubmodules",
    "source.git.mtime",
    "source.git.fetchbycommit",
    "file.base",
    "source.http",
    "source.image",
    "source.ocilayout",
    "constraints",
    "platform",
    "meta.description",
    "meta.ignorecache",
    "exporter.image.attestations",
    "exporter.multiple",
    "exporter.sourcedateepoch",
    "gc.freespacefilter",
    // Without these, buildx silently drops such caches. Advertising them lets the backend warn that they have
    // no effect.
    "cache.gha",
    "cache.s3",
];

impl<B: Backend> Server<B> {
    /// Returns the build that a call belongs to, waiting for it to start if necessary.
    async fn running<T>(&self, request: &Request<T>) -> Result<Arc<RunningBuild<B::Output>>, Status> {
        let id = request.metadata().get(BUILD_ID_HEADER).and_then(|id| id.to_str().ok());
        let id = id.ok_or_else(|| Status::invalid_argument("missing build ID in the request metadata"))?;
        let running = self.0.space.builds.wait(id).await;
        let running = running.filter(|running| !running.build.stopped().is_cancelled());
        running.ok_or_else(|| Status::not_found(format!("build {id:?} not found")))
    }
}

#[tonic::async_trait]
impl<B: Backend> LlbBridge for Server<B> {
    async fn ping(&self, _: Request<Empty>) -> Result<Response<PongResponse>, Status> {
        let able = |names: &[&str]| {
            names.iter().map(|id| Capability { id: (*id).to_owned(), enabled: true }).collect::<Vec<_>>()
        };
        Ok(Response::new(PongResponse {
            frontend: able(FRONTEND_CAPS),
            llb: able(LLB_CAPS),
            workers: vec![control::worker(self.0.backend.worker())],
        }))
    }

    async fn solve(&self, request: Request<SolveRequest>) -> Result<Response<SolveResponse>, Status> {
        let running = self.running(&request).await?;
        let (shared, tasks, request) = (Arc::clone(&self.0), running.tasks.clone(), request.into_inner());
        let work = async move {
            let inputs =
                if request.frontend_inputs.is_empty() { &running.inputs } else { &request.frontend_inputs };
            let solved =
                shared.solve(&running, &request.frontend_opt, request.definition.as_ref(), inputs).await?;
            if let (true, SolveResult::Images(images)) = (request.evaluate, &solved) {
                for (_, image) in images {
                    shared.evaluate(&running, Arc::clone(image)).await?;
                }
            }
            let several = request.frontend_opt.get("multi-platform").is_some_and(|value| value == "true");
            Ok::<_, Failure>(wire(solved, several))
        };
        let result = tasks.spawn(work).await.map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(SolveResponse { result: Some(result) }))
    }

    async fn evaluate(&self, request: Request<EvaluateRequest>) -> Result<Response<Empty>, Status> {
        let running = self.running(&request).await?;
        let id = request.into_inner().r#ref;
        let image = self.0.space.results.get(&id)?;
        let (shared, tasks) = (Arc::clone(&self.0), running.tasks.clone());
        let work = async move {
            let evaluated = shared.evaluate(&running, Arc::clone(&image)).await;
            evaluated.map_err(|failure| match shared.backend.failed_step(&image) {
                Some(step) => exec::with_failed_step(failure, &id, &step),
                None => failure,
            })
        };
        tasks.spawn(work).await.map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(Empty {}))
    }

    async fn new_container(&self, request: Request<NewContainerRequest>) -> Result<Response<Empty>, Status> {
        let running = self.running(&request).await?;
        running.containers.create(request.into_inner())?;
        Ok(Response::new(Empty {}))
    }

    async fn release_container(
        &self,
        request: Request<ReleaseContainerRequest>,
    ) -> Result<Response<Empty>, Status> {
        self.running(&request).await?.containers.release(&request.get_ref().container);
        Ok(Response::new(Empty {}))
    }

    type ExecProcessStream = ReceiverStream<Result<ExecMessage, Status>>;

    async fn exec_process(
        &self,
        request: Request<Streaming<ExecMessage>>,
    ) -> Result<Response<Self::ExecProcessStream>, Status> {
        let (metadata, extensions, incoming) = request.into_parts();
        let running = self.running(&Request::from_parts(metadata, extensions, ())).await?;
        Ok(Response::new(exec::serve(Arc::clone(&self.0), running, incoming)))
    }

    async fn r#return(&self, request: Request<ReturnRequest>) -> Result<Response<Empty>, Status> {
        let running = self.running(&request).await?;
        let request = request.into_inner();
        let returned = match request.error {
            Some(error) => Err(Failure::from_wire(error)),
            None => ids(request.result).iter().map(|id| self.0.space.results.get(id)).collect(),
        };
        running.set_result(returned);
        Ok(Response::new(Empty {}))
    }

    async fn inputs(&self, request: Request<Empty>) -> Result<Response<InputsResponse>, Status> {
        let running = self.running(&request).await?;
        Ok(Response::new(InputsResponse { definitions: running.inputs.clone() }))
    }

    /// Discards lint warnings sent by the client, because the backend already reports them.
    async fn warn(&self, _: Request<VertexWarning>) -> Result<Response<Empty>, Status> {
        Ok(Response::new(Empty {}))
    }

    async fn read_file(
        &self,
        request: Request<ReadFileRequest>,
    ) -> Result<Response<ReadFileResponse>, Status> {
        let request = request.into_inner();
        let image = self.0.space.results.get(&request.r#ref)?;
        let file = self.0.backend.open_file(&image, &request.path).await?;
        let number = |value: i64| u64::try_from(value).unwrap_or_default();
        let range = request.range.map_or((0, u64::MAX), |range| (number(range.offset), number(range.length)));
        let read = gantry_task::spawn_blocking(move || read(&file, range)).await;
        let read = read.map_err(|error| Status::internal(error.to_string()))?;
        let data = read.map_err(|error| Failure::new(format!("failed to read {}: {error}", request.path)))?;
        Ok(Response::new(ReadFileResponse { data }))
    }

    async fn read_dir(&self, _: Request<ReadDirRequest>) -> Result<Response<ReadDirResponse>, Status> {
        Err(Status::unimplemented("listing the files in a build result is not supported"))
    }

    async fn stat_file(
        &self,
        request: Request<StatFileRequest>,
    ) -> Result<Response<StatFileResponse>, Status> {
        let StatFileRequest { r#ref, path } = request.into_inner();
        let image = self.0.space.results.get(&r#ref)?;
        let about = self.0.backend.open_file(&image, &path).await?.metadata();
        let about = about.map_err(|error| Failure::new(format!("failed to stat {path}: {error}")))?;
        let size = i64::try_from(about.len()).unwrap_or(i64::MAX);
        let stat = Stat { path: path.into_bytes(), mode: about.mode() & 0o777, size, ..Stat::default() };
        Ok(Response::new(StatFileResponse { stat: Some(stat) }))
    }
}

fn read(file: &File, (offset, length): (u64, u64)) -> std::io::Result<Vec<u8>> {
    let length = length.min(file.metadata()?.len().saturating_sub(offset));
    if length > MAX_READ_SIZE {
        return Err(std::io::ErrorKind::FileTooLarge.into());
    }
    let mut data = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut data, offset).map(|()| data)
}

/// Returns the IDs in the result that a client returned. Empty IDs are skipped, because a client returns an
/// empty ID when it first probes the server's capabilities.
fn ids(result: Option<Wire>) -> Vec<String> {
    let ids = match result.and_then(|result| result.result) {
        Some(Refs::Ref(one)) => vec![one.id],
        Some(Refs::Refs(several)) => several.refs.into_values().map(|one| one.id).collect(),
        None => Vec::new(),
    };
    ids.into_iter().filter(|id| !id.is_empty()).collect()
}

/// Converts a solve result to its wire format.
fn wire<O>(solved: SolveResult<O>, several: bool) -> Wire {
    match solved {
        SolveResult::Report(report) => Wire { result: None, metadata: answers(report) },
        SolveResult::Images(images) if images.len() == 1 && !several => {
            let (id, image) = &images[0];
            Wire { result: Some(Refs::Ref(reference(id))), metadata: configurations(image, "") }
        }
        SolveResult::Images(images) => {
            let (mut refs, mut metadata, mut platforms) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
            for (id, image) in images {
                let platform = image.platform.as_ref();
                let name = platform.map(ToString::to_string).unwrap_or_default();
                metadata.extend(configurations(&image, &format!("/{name}")));
                refs.insert(name.clone(), reference(&id));
                platforms.push(json!({ "ID": name, "Platform": platform }));
            }
            let platforms = json!({ "Platforms": platforms }).to_string();
            metadata.insert("refs.platforms".to_owned(), platforms.into_bytes());
            Wire { result: Some(Refs::Refs(RefMap { refs })), metadata }
        }
    }
}

fn reference(id: &str) -> Ref {
    Ref { id: id.to_owned(), def: Some(results::graph(id)) }
}

fn configurations<O>(image: &Image<O>, platform: &str) -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    if !image.config.is_empty() {
        all.insert(format!("containerimage.config{platform}"), image.config.clone());
    }
    if let Some(base) = &image.base_config {
        all.insert(format!("containerimage.base.config{platform}"), base.clone());
    }
    all
}

fn answers(report: Report) -> BTreeMap<String, Vec<u8>> {
    let answers = [
        ("result.json", report.json),
        ("result.txt", report.text),
        ("result.statuscode", report.status.to_string()),
        ("version", "1.0.0".to_owned()),
    ];
    answers.into_iter().map(|(key, value)| (key.to_owned(), value.into_bytes())).collect()
}
