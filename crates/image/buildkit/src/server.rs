//! The gRPC server behind `/grpc`. The server matches each call to its build and invokes the backend.
//!
//! A build's calls arrive independently and in any order. If a call arrives before the `Control/Solve` call
//! with the same build ID, the call waits for `Control/Solve`.
//!
//! The `Control/Solve` handler owns the build. The handler waits for the client to return a result, exports
//! the result, and only then responds. If the client aborts `Control/Solve`, the build is canceled. Backend
//! work runs in separate tasks so that the work can still shut down gracefully.

mod bridge;
mod control;
mod exec;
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

/// A BuildKit protocol server. Clones share the same state.
pub struct Server<B: Backend>(Arc<Shared<B>>);

struct Shared<B: Backend> {
    backend: B,
    space: Arc<Namespace<B::Output>>,
}

/// A scope for session, build and result IDs. Clients in different namespaces are isolated from each other.
pub struct Namespace<O> {
    sessions: Sessions,
    builds: Arc<Registry<Arc<RunningBuild<O>>>>,
    /// Builds waiting for their context to be uploaded.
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
    /// Cancels all builds and waits for them to stop.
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
    /// Creates a server with its own namespace.
    pub fn new(backend: B) -> Server<B> {
        Server::within(Arc::default(), backend)
    }

    /// Creates a server that uses the existing namespace `space`. Each connection can then have its own
    /// backend while sharing sessions and builds with other connections.
    pub fn within(space: Arc<Namespace<B::Output>>, backend: B) -> Server<B> {
        Server(Arc::new(Shared { backend, space }))
    }

    /// Returns the backend.
    pub fn backend(&self) -> &B {
        &self.0.backend
    }

    /// Returns the server's namespace.
    pub fn space(&self) -> &Namespace<B::Output> {
        &self.0.space
    }

    /// Returns the session registry, which serves connections upgraded on `/session`.
    pub fn sessions(&self) -> &Sessions {
        &self.0.space.sessions
    }

    /// Serves a connection upgraded on `/grpc` until it closes.
    ///
    /// Connection errors are only logged, because clients routinely open probe connections and drop them.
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
            tracing::trace!(error = %gantry_model::error::chain(&error), "BuildKit client connection failed");
        }
    }
}
