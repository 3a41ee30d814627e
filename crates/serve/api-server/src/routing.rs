//! axum routing with type-erased handlers.
//!
//! axum wraps each handler in several generic services, and rustc proves for each wrapper that the handler's
//! future is `Send`. With a few hundred handlers, that took a third of this crate's compile time.

mod endpoint;

pub use endpoint::{Input, Params};

use crate::daemon::Daemon;
use axum::extract::Request;
use axum::handler::Handler;
use axum::middleware::Next;
use axum::response::Response;
use endpoint::EndpointHandler;
use futures_util::future::BoxFuture;
use gantry_endpoints::{Endpoint, Operation};
use http::Method;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::ready;
use tokio::sync::Semaphore;
use tokio_util::sync::PollSemaphore;

type State = Arc<Daemon>;

/// A part of the API's routing table.
#[derive(Default)]
pub struct Routes {
    pub router: axum::Router<State>,
    /// The endpoints that have a handler.
    pub operations: Vec<&'static Operation>,
}

impl Routes {
    /// Adds an endpoint. The handler takes the request as its last argument and returns the response
    /// value.
    pub fn endpoint<E: Endpoint, A>(self, handler: impl EndpointHandler<E, A>) -> Self {
        self.add(
            E::OPERATION,
            ErasedHandler(Arc::new(move |request, state| handler.clone().call(request, state))),
        )
    }

    /// Adds an endpoint whose handler builds its own response, to stream the body or set the status code.
    /// Those of Docker's API also read their own parameters, by Docker's rules.
    pub fn raw_endpoint<E: Endpoint, T>(self, handler: impl Handler<T, State>) -> Self {
        self.add(E::OPERATION, ErasedHandler::new(handler))
    }

    fn add(mut self, operation: &'static Operation, handler: ErasedHandler) -> Self {
        let method = Method::from_bytes(operation.method.as_bytes()).ok().and_then(|it| it.try_into().ok());
        let methods = axum::routing::on(method.expect("endpoints have standard methods"), handler);
        self.operations.push(operation);
        Self { router: self.router.route(operation.route(), methods), ..self }
    }

    /// Runs these handlers off the async threads. This is for handlers that read the
    /// cluster state, which takes long in a large cluster, and must not delay the nodes' heartbeats.
    pub fn blocking(self) -> Self {
        Self { router: self.router.route_layer(axum::middleware::from_fn(run_blocking)), ..self }
    }

    /// Adds all routes from `other`.
    pub fn merge(mut self, other: Self) -> Self {
        self.operations.extend(other.operations);
        Self { router: self.router.merge(other.router), ..self }
    }
}

/// Polls a handler as blocking work. Only as many handlers compute at once as there are CPUs, so that a flood
/// of requests queues up instead of starving the async threads. A handler that waits holds no permit.
async fn run_blocking(request: Request, next: Next) -> Response {
    static CPUS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
        Arc::new(Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)))
    });
    let (mut cpus, mut response) = (PollSemaphore::new(Arc::clone(&CPUS)), pin!(next.run(request)));
    poll_fn(|context| {
        let _permit = ready!(cpus.poll_acquire(context));
        gantry_task::block_in_place(|| response.as_mut().poll(context))
    })
    .await
}

#[derive(Clone)]
struct ErasedHandler(Arc<dyn Fn(Request, State) -> BoxFuture<'static, Response> + Send + Sync>);

impl ErasedHandler {
    fn new<T>(handler: impl Handler<T, State>) -> Self {
        Self(Arc::new(move |request, state| Box::pin(handler.clone().call(request, state))))
    }
}

impl Handler<(), State> for ErasedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: State) -> Self::Future {
        self.0(request, state)
    }
}
