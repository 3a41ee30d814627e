//! The `moby.buildkit.v1.Control` service: builds, status, sessions, cache and history.

use super::{Server, Shared, tunnel};
use crate::backend::{Backend, Worker};
use crate::history::{Change, Query};
use crate::progress::Watcher;
use crate::proto::gantry::buildkit::{BytesMessage, Empty};
use crate::proto::moby::buildkit::v1::control_server::Control;
use crate::proto::moby::buildkit::v1::{
    BuildHistoryEvent, BuildHistoryRequest, BuildkitVersion, DiskUsageRequest, DiskUsageResponse,
    InfoResponse, ListWorkersRequest, ListWorkersResponse, PruneRequest, SolveRequest, SolveResponse,
    StatusRequest, StatusResponse, UpdateBuildHistoryRequest, UsageRecord, WorkerRecord,
};
use crate::proto::pb;
use crate::session::SessionHandshake;
use crate::status;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// The worker label that names the snapshotter. When clients see this label, they enable image archives,
/// multi-platform builds, cache export and pushing directly to a registry.
const SNAPSHOTTER_LABEL: &str = "org.mobyproject.buildkit.worker.snapshotter";
const HOST_GATEWAY_LABEL: &str = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";

type StatusStream = BoxStream<'static, Result<StatusResponse, Status>>;

#[tonic::async_trait]
impl<B: Backend> Control for Server<B> {
    async fn list_workers(
        &self,
        _: Request<ListWorkersRequest>,
    ) -> Result<Response<ListWorkersResponse>, Status> {
        Ok(Response::new(ListWorkersResponse { record: vec![worker(self.0.backend.worker())] }))
    }

    async fn info(&self, _: Request<Empty>) -> Result<Response<InfoResponse>, Status> {
        Ok(Response::new(InfoResponse { version: Some(version(self.0.backend.worker().version)) }))
    }

    async fn solve(&self, request: Request<SolveRequest>) -> Result<Response<SolveResponse>, Status> {
        let stopped = self.0.space.stop.child_token();
        // Cancel the build if the client aborts the call, which drops this future.
        let _stop = stopped.clone().drop_guard();
        let build = self.0.space.tasks.spawn(Arc::clone(&self.0).build(request.into_inner(), None, stopped));
        let exporter_response = build.await.map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(SolveResponse { exporter_response }))
    }

    type StatusStream = StatusStream;

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<Self::StatusStream>, Status> {
        // Clients block until the response headers arrive, so do all waiting inside the stream.
        let news = watch(Arc::clone(&self.0), request.into_inner().r#ref);
        Ok(Response::new(stream::once(news).try_flatten().boxed()))
    }

    type SessionStream = BoxStream<'static, Result<BytesMessage, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<BytesMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (metadata, _, incoming) = request.into_parts();
        let offer = SessionHandshake::read(&metadata.into_headers());
        Ok(Response::new(tunnel::serve(self.0.space.sessions.clone(), offer, incoming).boxed()))
    }

    async fn disk_usage(
        &self,
        request: Request<DiskUsageRequest>,
    ) -> Result<Response<DiskUsageResponse>, Status> {
        let usage = self.0.backend.usage(&request.into_inner().filter).await?;
        Ok(Response::new(DiskUsageResponse { record: usage.into_iter().map(UsageRecord::from).collect() }))
    }

    type PruneStream = BoxStream<'static, Result<UsageRecord, Status>>;

    async fn prune(&self, request: Request<PruneRequest>) -> Result<Response<Self::PruneStream>, Status> {
        let removed = self.0.backend.prune(request.into_inner().into()).await?;
        Ok(Response::new(stream::iter(removed.into_iter().map(|usage| Ok(usage.into()))).boxed()))
    }

    type ListenBuildHistoryStream = BoxStream<'static, Result<BuildHistoryEvent, Status>>;

    /// Streams the existing records, then closes the stream even if the client asked to follow updates.
    async fn listen_build_history(
        &self,
        request: Request<BuildHistoryRequest>,
    ) -> Result<Response<Self::ListenBuildHistoryStream>, Status> {
        let records = self.0.backend.history(Query::from(request.into_inner())).await?;
        Ok(Response::new(stream::iter(records.into_iter().map(|record| Ok(record.into()))).boxed()))
    }

    async fn update_build_history(
        &self,
        request: Request<UpdateBuildHistoryRequest>,
    ) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        let change = match request {
            // Records need no finalization.
            UpdateBuildHistoryRequest { finalize: true, .. } => return Ok(Response::new(Empty {})),
            UpdateBuildHistoryRequest { delete: true, .. } => Change::Remove,
            UpdateBuildHistoryRequest { pinned: true, .. } => Change::Pin,
            _ => Change::Unpin,
        };
        self.0.backend.change_history(&request.r#ref, change).await?;
        Ok(Response::new(Empty {}))
    }
}

/// Streams the progress of a build that is running, about to start, or in the history.
pub(super) async fn watch<B: Backend>(shared: Arc<Shared<B>>, id: String) -> Result<StatusStream, Status> {
    // A finished build stays registered for a few seconds. Prefer the history if its replay buffer was
    // discarded.
    if shared.space.builds.get(&id).is_none_or(|running| running.build.progress().is_late())
        && let Some(events) = shared.backend.replay(&id).await
    {
        return Ok(stream::iter([Ok(status::message(events))]).boxed());
    }
    let missing = || Status::not_found(format!("build {id:?} not found"));
    let running = shared.space.builds.wait(&id).await.ok_or_else(missing)?;
    let watcher = running.build.progress().watch();
    let watcher =
        watcher.ok_or_else(|| Status::resource_exhausted("too many clients are watching this build"))?;
    Ok(status_stream(watcher).boxed())
}

fn status_stream(watcher: Watcher) -> impl Stream<Item = Result<StatusResponse, Status>> {
    stream::unfold(watcher, |mut watcher| async {
        let events = watcher.next().await?;
        Some((Ok(status::message(events)), watcher))
    })
}

/// Converts worker information to its wire format.
pub(super) fn worker(worker: Worker) -> WorkerRecord {
    let platform = |platform: gantry_model::platform::Platform| pb::Platform {
        architecture: platform.architecture,
        os: platform.os,
        variant: platform.variant.unwrap_or_default(),
    };
    let mut labels = BTreeMap::from([(SNAPSHOTTER_LABEL.to_owned(), "gantry".to_owned())]);
    if let Some(address) = worker.host_gateway {
        labels.insert(HOST_GATEWAY_LABEL.to_owned(), address.to_string());
    }
    WorkerRecord {
        id: worker.id,
        labels,
        platforms: worker.platforms.into_iter().map(platform).collect(),
        gc_policy: Vec::new(),
        version: Some(version(worker.version)),
    }
}

fn version(version: String) -> BuildkitVersion {
    BuildkitVersion { package: "gantry".to_owned(), version, revision: String::new() }
}
