//! Connects handlers to the typed requests and responses of `gantry_endpoints`.

use super::State;
use axum::extract::{FromRequest, FromRequestParts, RawPathParams, Request};
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use gantry_api::query::Query;
use gantry_endpoints::content::Buffered;
use gantry_endpoints::{Endpoint, Output};
use gantry_http_server::body::{SmallJson, json_with_warning_header};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use http::StatusCode;
use http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Extracts a request that has no JSON body.
pub struct Params<E>(pub E);

impl<E: Endpoint<Body = ()>> FromRequestParts<State> for Params<E> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &State) -> Result<Self, ApiError> {
        let (path, query) = parameters(parts).await?;
        Ok(Self(E::from_request(&path, &query, ())?))
    }
}

/// Extracts a request with its JSON body.
pub struct Input<E>(pub E);

impl<E: Endpoint<Body: DeserializeOwned + Serialize + Default + Send>> FromRequest<State> for Input<E> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &State) -> Result<Self, ApiError> {
        let (mut parts, body) = request.into_parts();
        let (path, query) = parameters(&mut parts).await?;
        let body = match E::OPERATION.body {
            Some(_) => read_body(E::OPERATION.path, Request::from_parts(parts, body)).await?,
            None => E::Body::default(),
        };
        Ok(Self(E::from_request(&path, &query, body)?))
    }
}

async fn parameters(parts: &mut Parts) -> Result<(Query, Query), ApiError> {
    let path = RawPathParams::from_request_parts(parts, &()).await;
    let path = path.map_err(|error| ApiError::bad_request(error.body_text()))?;
    let Ok(context) = RequestContext::from_request_parts(parts, &()).await;
    Ok((path.iter().collect(), context.query))
}

async fn read_body<B: DeserializeOwned + Serialize + Default>(
    path: &str,
    request: Request,
) -> Result<B, ApiError> {
    // Unauthenticated clients get a lower size limit and a shorter timeout.
    if gantry_auth::endpoints::is_public(path) {
        return Ok(SmallJson::from_request(request, &()).await?.0);
    }
    json_with_warning_header(request).await
}

/// An async function that takes the extractors `A` and then the request `E`, and returns the response of `E`.
pub trait EndpointHandler<E, A>: Clone + Send + Sync + 'static {
    fn call(self, request: Request, state: State) -> BoxFuture<'static, Response>;
}

macro_rules! handler {
    ($($name:ident: $type:ident),*) => {
        impl<F, R, E, $($type),*> EndpointHandler<E, ($($type,)*)> for F
        where
            F: FnOnce($($type,)* E) -> R + Clone + Send + Sync + 'static,
            R: Future<Output = Result<Output<E>, ApiError>> + Send,
            E: Endpoint<Body: DeserializeOwned + Serialize + Default + Send, Response: Buffered<Value: Serialize>> + Send,
            $($type: FromRequestParts<State> + Send,)*
        {
            fn call(self, request: Request, state: State) -> BoxFuture<'static, Response> {
                Box::pin(async move {
                    #[allow(unused_mut, reason = "a handler may have no extractors")]
                    let (mut parts, body) = request.into_parts();
                    $(let $name = match $type::from_request_parts(&mut parts, &state).await {
                        Ok(value) => value,
                        Err(rejection) => return rejection.into_response(),
                    };)*
                    let request = match Input::<E>::from_request(Request::from_parts(parts, body), &state).await {
                        Ok(Input(request)) => request,
                        Err(error) => return error.into_response(),
                    };
                    self($($name,)* request).await.and_then(|value| respond::<E>(&value)).into_response()
                })
            }
        }
    };
}

handler!();
handler!(a: A);
handler!(a: A, b: B);
handler!(a: A, b: B, c: C);

/// Serializes `value` as the response of endpoint `E`.
fn respond<E: Endpoint<Response: Buffered<Value: Serialize>>>(value: &Output<E>) -> Reply {
    let status = StatusCode::from_u16(E::OPERATION.status).expect("endpoints have standard statuses");
    if E::Response::IS_EMPTY { stream::empty(status) } else { stream::with_status(status, value) }
}
