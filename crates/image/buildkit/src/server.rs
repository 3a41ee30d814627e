//! The server answers connections that were upgraded on `/grpc`: it brings the calls of each build together and asks the backend.
//!
//! A client's calls for one build come on their own and in any order; those that come before `Control/Solve` wait for it by the
//! build's id. `Control/Solve` owns the build: it waits until the client has returned a result, has it exported, and answers last. If
//! that call breaks off, the build is stopped. Work of the backend runs in tasks of its own, so that it can end in order.

mod bridge;
mod control;
pub mod http_build;
mod results;
mod running_build;
mod tunnel;

use crate::backend::Backend;
use crate::build::Archive;
use crate::proto::moby::buildkit::v1::control_server::ControlServer;
use crate::proto::moby::buildkit::v1::frontend::llb_bridge_server::LlbBridgeServer;
use crate::registry::Registry;
use crate::session::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MAX_HEADER_LIST_SIZE, Sessions};
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use results::Results;
use running_build::RunningBuild;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

const WINDOW_SIZE: u32 = 8 << 20;

/// A builder for BuildKit's clients. Copies are the same server.
pub struct Server<B: Backend>(Arc<Shared<B>>);

struct Shared<B: Backend> {
    backend: B,
    space: Arc<Namespace<B::Output>>,
}

/// The sessions, builds and results that clients can name. Clients of different spaces know nothing of each other.
pub struct Namespace<O> {
    sessions: Sessions,
    builds: Arc<Registry<Arc<RunningBuild<O>>>>,
    /// Builds that wait for a request with their context.
    uploads: Arc<Registry<mpsc::Sender<Archive>>>,
    results: Results<O>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl<O> Default for Namespace<O> {
    fn default() -> Namespace<O> {
        let (sessions, builds, uploads, results, tasks, stop) = Default::default();
        Namespace { sessions, builds, uploads, results, tasks, stop }
    }
}

impl<O> Namespace<O> {
    /// Stops all builds, and ends when their backends have stopped.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl<B: Backend> Clone for Server<B> {
    fn clone(&self) -> Server<B> {
        Server(Arc::clone(&self.0))
    }
}

impl<B: Backend> Server<B> {
    /// A server for this backend, with a space of its own.
    pub fn new(backend: B) -> Server<B> {
        Server::within(Arc::default(), backend)
    }

    /// A server whose clients meet those of other servers in a space. So each connection can have a backend of its own.
    pub fn within(space: Arc<Namespace<B::Output>>, backend: B) -> Server<B> {
        Server(Arc::new(Shared { backend, space }))
    }

    /// Its backend.
    pub fn backend(&self) -> &B {
        &self.0.backend
    }

    /// Its space.
    pub fn space(&self) -> &Namespace<B::Output> {
        &self.0.space
    }

    /// The sessions that builds find their clients in. Connections that were upgraded on `/session` go there.
    pub fn sessions(&self) -> &Sessions {
        &self.0.space.sessions
    }

    /// Serves a connection that was upgraded on `/grpc`, until it ends. How it ends says nothing: clients open some only to see whether
    /// they can, and just close them.
    pub async fn serve(&self, connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let routes =
            Routes::new(ControlServer::new(self.clone())).add_service(LlbBridgeServer::new(self.clone()));
        let served = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(WINDOW_SIZE)
            .initial_connection_window_size(WINDOW_SIZE)
            .max_header_list_size(MAX_HEADER_LIST_SIZE)
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .serve_connection(TokioIo::new(connection), TowerToHyperService::new(routes.prepare()))
            .await;
        if let Err(error) = served {
            tracing::trace!(error = %gantry_model::error::chain(&error), "a client's connection broke");
        }
    }
}
