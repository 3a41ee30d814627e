//! axum's routing with the types of the handlers erased.
//!
//! axum wraps each handler in several generic services, and rustc proves again for each of them that the handler's
//! future is `Send`. For the API's few hundred handlers that was a third of this crate's compile time.

use crate::daemon::Daemon;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter};
use futures_util::future::BoxFuture;
use std::sync::Arc;

type State = Arc<Daemon>;

/// A part of the API's routing table.
#[derive(Default)]
pub struct Routes(axum::Router<State>);

impl Routes {
    /// Adds a path. See [`axum::Router::route`].
    pub fn route(self, path: &str, methods: Methods) -> Self {
        Self(self.0.route(path, methods.0))
    }
}

impl From<Routes> for axum::Router<State> {
    fn from(routes: Routes) -> Self {
        routes.0
    }
}

/// The handlers of one path, by HTTP method.
pub struct Methods(MethodRouter<State>);

macro_rules! methods {
    ($($name:ident $filter:ident),*) => {
        impl Methods {$(
            #[doc = concat!("Adds a handler for `", stringify!($filter), "`.")]
            pub fn $name<T>(self, handler: impl Handler<T, State>) -> Self {
                Self(self.0.on(MethodFilter::$filter, ErasedHandler::new(handler)))
            }
        )*}
    };
}

methods!(get GET, head HEAD, post POST, put PUT, delete DELETE);

/// Routes `GET` requests to the handler, and `HEAD` requests unless they get their own.
pub fn get<T>(handler: impl Handler<T, State>) -> Methods {
    Methods(MethodRouter::new()).get(handler)
}

/// Routes `POST` requests to the handler.
pub fn post<T>(handler: impl Handler<T, State>) -> Methods {
    Methods(MethodRouter::new()).post(handler)
}

/// Routes `PUT` requests to the handler.
pub fn put<T>(handler: impl Handler<T, State>) -> Methods {
    Methods(MethodRouter::new()).put(handler)
}

/// Routes `DELETE` requests to the handler.
pub fn delete<T>(handler: impl Handler<T, State>) -> Methods {
    Methods(MethodRouter::new()).delete(handler)
}

/// Routes requests with any method to the handler.
pub fn any<T>(handler: impl Handler<T, State>) -> Methods {
    Methods(axum::routing::any(ErasedHandler::new(handler)))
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
