//! Client for the daemon API. It opens one connection per request and negotiates the API version once.
//!
//! The endpoints are defined by the types in `gantry_endpoints`: see [`Client::call`] and [`Call::from`].

pub mod connect;
mod decode;
pub mod frames;
mod resource;
pub mod update;
mod watch;

pub use decode::from_value;
pub use resource::Stored;
pub use watch::Watch;

use crate::error::{Error, Result};
use crate::host::Host;
use bytes::Bytes;
use connect::Stream;
use decode::decode;
use frames::Documents;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use gantry_api::error::ErrorBody;
use gantry_api::filters::Filters;
use gantry_api::progress::JsonMessage;
use gantry_endpoints::cluster::ConnectToNode;
use gantry_endpoints::content::{Buffered, JsonLines};
use gantry_endpoints::docker::Ping;
use gantry_endpoints::resources::ListResources;
use gantry_endpoints::{Endpoint, Operation, Output};
use gantry_resources::RawResource;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use http::{Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use tokio::io::AsyncRead;
use tokio::sync::OnceCell;

/// The newest API version that this client supports.
pub const API_VERSION: &str = "1.54";

/// An API endpoint that responds with a single JSON value or an empty body, rather than a stream.
pub trait TypedEndpoint: Endpoint<Body: Serialize, Response: Buffered<Value: DeserializeOwned>> {}

impl<E: Endpoint<Body: Serialize, Response: Buffered<Value: DeserializeOwned>>> TypedEndpoint for E {}

/// The body of a request.
pub type Body = BoxBody<Bytes, io::Error>;

/// Parses `--filter key=value` arguments.
pub fn parse_filters(filters: &[String]) -> Result<Filters> {
    let mut parsed = Filters::default();
    for filter in filters {
        let Some((key, value)) = filter.split_once('=') else {
            return Err(Error::invalid(format!(
                "invalid argument {filter:?} for \"-f, --filter\": bad format of filter (expected name=value)"
            )));
        };
        parsed.add(&key.trim().to_lowercase(), value.trim());
    }
    Ok(parsed)
}

/// A request with its headers and its encoded body.
pub struct Call {
    operation: &'static Operation,
    request: gantry_endpoints::Request<()>,
    headers: Vec<(&'static str, String)>,
    body: Body,
    /// Whether the path is prefixed with the API version. Gantry-specific endpoints are unversioned.
    is_versioned: bool,
}

impl<E: Endpoint<Body: Serialize>> From<E> for Call {
    fn from(endpoint: E) -> Call {
        let gantry_endpoints::Request { method, path, query, body } = endpoint.into_request();
        // Serialization cannot fail for the API's request types.
        let json = body.map(|body| serde_json::to_vec(&body).unwrap_or_default());
        Call {
            operation: E::OPERATION,
            request: gantry_endpoints::Request { method, path, query, body: None },
            headers: Vec::from_iter(json.as_ref().map(|_| ("content-type", "application/json".to_owned()))),
            body: full(json.unwrap_or_default()),
            is_versioned: E::OPERATION.is_docker(),
        }
    }
}

fn full(bytes: Vec<u8>) -> Body {
    Full::new(Bytes::from(bytes)).map_err(|never| match never {}).boxed()
}

impl Call {
    /// Returns the method and the path, for error messages.
    fn name(&self) -> String {
        format!("{} {}", self.request.method, self.request.path)
    }

    /// Omits the API version from the path, so that the request need not wait for its negotiation.
    #[must_use]
    pub fn unversioned(self) -> Call {
        Call { is_versioned: false, ..self }
    }

    /// Adds a header if `value` is `Some`. If it contains control characters, sending the request fails.
    fn header(mut self, name: &'static str, value: Option<String>) -> Call {
        self.headers.extend(value.map(|value| (name, value)));
        self
    }

    /// Adds credentials for a registry.
    #[must_use]
    pub fn with_auth(self, auth: Option<String>) -> Call {
        self.header("X-Registry-Auth", auth)
    }

    /// Sets a body that is streamed from `reader`.
    #[must_use]
    pub fn stream(
        mut self,
        reader: impl AsyncRead + Send + Sync + 'static,
        content_type: &'static str,
    ) -> Call {
        let frames = tokio_util::io::ReaderStream::with_capacity(reader, 64 * 1024).map_ok(Frame::data);
        self.body = StreamBody::new(frames).boxed();
        self.header("content-type", Some(content_type.to_owned()))
    }
}

/// The raw connection after an HTTP upgrade.
pub struct Hijacked {
    /// The bidirectional stream. Shutting down the write half signals end of input to the daemon.
    pub io: TokioIo<Upgraded>,
    /// Whether stdout and stderr are multiplexed into frames. `None` if the response does not specify the
    /// stream format.
    pub multiplexed: Option<bool>,
}

/// An API client for one daemon.
pub struct Client {
    host: Host,
    /// The swarm node to forward requests to, or `None` for the connected daemon.
    node: Option<String>,
    /// Bearer token that authenticates requests.
    token: Option<String>,
    version: OnceCell<String>,
}

impl Client {
    /// Creates a client for the daemon at `host` without connecting.
    pub fn new(host: Host) -> Client {
        Client { host, node: None, token: None, version: OnceCell::new() }
    }

    /// Returns a client for the same daemon that authenticates with `token`.
    #[must_use]
    pub fn with_token(&self, token: Option<String>) -> Client {
        Client { token, ..Client::new(self.host.clone()) }
    }

    /// Returns the bearer token, if any.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Returns a client for sending requests to another swarm node. The client still connects to the same
    /// daemon, and that daemon forwards the requests. The daemon must be a manager.
    #[must_use]
    pub fn on_node(&self, node: impl Into<String>) -> Client {
        Client { node: Some(node.into()), ..self.with_token(self.token.clone()) }
    }

    /// Returns whether the daemon shares this process's filesystem. A daemon that is reached through a Unix
    /// socket is assumed to be local. If the socket is forwarded from another host, the user can set
    /// `GANTRY_REMOTE` to override that assumption.
    pub fn is_local(&self) -> bool {
        crate::platform::CAN_RUN_DAEMON
            && matches!(self.host, Host::Unix(_))
            && self.node.is_none()
            && std::env::var_os("GANTRY_REMOTE").is_none()
    }

    /// Runs requests concurrently, and returns their results in order.
    pub async fn all<T>(&self, requests: Vec<impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
        // sshd refuses connections while ten are still logging in.
        let limit = if matches!(self.host, Host::Ssh(_)) { 3 } else { 64 };
        futures_util::StreamExt::buffered(futures_util::stream::iter(requests), limit).try_collect().await
    }

    /// Returns the daemon address.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Returns the API version, negotiating it on first use.
    pub async fn version(&self) -> Result<&str> {
        let negotiate = async || {
            let wanted = std::env::var("DOCKER_API_VERSION").ok().filter(|v| !v.is_empty());
            if let Some(wanted) = wanted {
                return Ok(wanted);
            }
            let response = self.exchange(Ping {}.into(), "/_ping".to_owned(), false).await?;
            let server =
                response.headers().get("api-version").and_then(|v| v.to_str().ok()).unwrap_or("1.24");
            Ok(older(server, API_VERSION).to_owned())
        };
        self.version.get_or_try_init(negotiate).await.map(String::as_str)
    }

    /// Returns whether the negotiated API version is `version` or a later one.
    pub async fn supports(&self, version: &str) -> Result<bool> {
        Ok(older(version, self.version().await?) == version)
    }

    async fn target(&self, call: &Call) -> Result<String> {
        let prefix = if call.is_versioned { format!("/v{}", self.version().await?) } else { String::new() };
        Ok(format!("{prefix}{}", call.request.target()))
    }

    /// Calls an endpoint and returns the decoded response.
    pub async fn call<E: TypedEndpoint>(&self, endpoint: E) -> Result<Output<E>> {
        self.call_with_auth(endpoint, None).await
    }

    /// Returns the resources of a kind that match the `name=value` filters.
    pub async fn resources(&self, kind: &str, filters: &[String]) -> Result<Vec<RawResource>> {
        self.call(ListResources { kind: kind.into(), filters: parse_filters(filters)?, watch: false }).await
    }

    /// Calls an endpoint like [`Client::call`], adding the `X-Registry-Auth` header.
    pub async fn call_with_auth<E: TypedEndpoint>(
        &self,
        endpoint: E,
        auth: Option<String>,
    ) -> Result<Output<E>> {
        self.output::<E>(Call::from(endpoint).with_auth(auth)).await
    }

    async fn output<E: TypedEndpoint>(&self, call: Call) -> Result<Output<E>> {
        if E::Response::IS_EMPTY {
            // Docker's daemon sends a body in some of these responses.
            self.execute(call).await?;
            return decode(b"null", E::OPERATION.id, E::OPERATION);
        }
        self.parse(call).await
    }

    /// Sends a request and returns the response. Any status other than 2xx or 304 is an error.
    pub async fn send(&self, call: impl Into<Call>) -> Result<Response<Incoming>> {
        let call = call.into();
        let (operation, target) = (call.name(), self.target(&call).await?);
        let response = self.exchange(call, target, false).await?;
        if response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED {
            return Ok(response);
        }
        Err(response_error(response, operation).await)
    }

    /// Sends a request, and returns the future of its JSON body as soon as the headers have arrived.
    pub async fn begin<T: DeserializeOwned>(
        &self,
        call: Call,
    ) -> Result<impl Future<Output = Result<T>> + use<T>> {
        let (name, operation) = (call.name(), call.operation);
        let body = self.send(call).await?.into_body();
        Ok(async move { decode(&collect(body, &name).await?, &name, operation) })
    }

    /// Sends a request that has an upload, or whose response is wanted as another type, and decodes the JSON
    /// response.
    pub async fn parse<T: DeserializeOwned>(&self, call: Call) -> Result<T> {
        self.begin(call).await?.await
    }

    /// Sends a request and discards the response body.
    pub async fn execute(&self, call: Call) -> Result<()> {
        let name = call.name();
        collect(self.send(call).await?.into_body(), &name).await.map(drop)
    }

    /// Calls an endpoint that streams JSON documents.
    pub async fn stream<T: DeserializeOwned, E: Endpoint<Body: Serialize, Response = JsonLines<T>>>(
        &self,
        endpoint: E,
    ) -> Result<Documents<T>> {
        self.documents(endpoint.into()).await
    }

    /// Like [`Client::stream`], for a request with credentials or an upload.
    pub async fn documents<T: DeserializeOwned>(&self, call: Call) -> Result<Documents<T>> {
        let (name, operation) = (call.name(), call.operation);
        Ok(Documents::new(self.send(call).await?.into_body(), name, operation))
    }

    /// Sends a request, and passes its progress messages to `show`. Fails if one is an error, or if there is
    /// none.
    pub async fn progress(&self, call: Call, mut show: impl FnMut(&JsonMessage)) -> Result<()> {
        let mut result = Err(Error::Stream(format!("{}: the daemon's response is empty", call.name())));
        let mut messages = self.documents::<JsonMessage>(call).await?;
        while let Some(message) = messages.next().await? {
            frames::error_of(&message).map_or(Ok(()), |text| Err(Error::Stream(text)))?;
            show(&message);
            result = Ok(());
        }
        result
    }

    /// Sends a request that upgrades the connection to a raw stream.
    pub async fn hijack(&self, call: impl Into<Call>) -> Result<Hijacked> {
        let call = call.into();
        let target = self.target(&call).await?;
        let operation = call.name();
        let response = self.exchange(call, target, true).await?;
        let multiplexed = match response.headers().get(CONTENT_TYPE).and_then(|v| v.to_str().ok()) {
            Some("application/vnd.docker.multiplexed-stream") => Some(true),
            _ => None,
        };
        Ok(Hijacked { io: upgraded(response, operation).await?, multiplexed })
    }

    /// Replaces the error of an SSH connection that has not delivered a response.
    fn explain(&self, error: Error) -> Error {
        match (&self.host, error) {
            (Host::Ssh(_), Error::Http { operation, source }) if !source.is_parse() && !source.is_user() => {
                Error::Stream(format!(
                    "{operation}: no response from {}. Check that `ssh` can log in, and that this user can run \
                     `gantry info` there",
                    self.host
                ))
            }
            (Host::Ssh(_), Error::Http { operation, source }) if source.is_parse() => Error::Stream(format!(
                "{operation}: {} sent text that is not an HTTP response. Check that `ssh` can log in, and that \
                 the user's shell prints nothing when it starts",
                self.host
            )),
            (_, error) => error,
        }
    }

    fn exchange(
        &self,
        call: Call,
        target: String,
        upgrade: bool,
    ) -> BoxFuture<'_, Result<Response<Incoming>>> {
        Box::pin(async move {
            let host = connect::connect(&self.host).await?;
            // The manager forwards the caller's identity, so the target node never sees the token.
            let signed = |call: Call| {
                call.header("authorization", self.token().map(|token| format!("Bearer {token}")))
            };
            let Some(node) = &self.node else {
                return exchange_on(host, signed(call), target, upgrade).await.map_err(|it| self.explain(it));
            };
            let connect = Call::from(ConnectToNode { id: node.clone() });
            let path = connect.request.target();
            let connected =
                exchange_on(host, signed(connect), path, true).await.map_err(|it| self.explain(it))?;
            let stream = upgraded(connected, format!("connect to node {node}")).await?;
            exchange_on(Box::new(stream), call, target, upgrade).await
        })
    }
}

/// Sends a request on a new connection.
async fn exchange_on(
    stream: Box<dyn Stream>,
    call: Call,
    target: String,
    upgrade: bool,
) -> Result<Response<Incoming>> {
    let operation = call.name();
    let mut request = Request::builder()
        .method(call.request.method)
        .uri(target)
        .header(HOST, "gantry")
        .header("User-Agent", concat!("Gantry-Client/", env!("CARGO_PKG_VERSION")));

    if upgrade {
        request = request.header(CONNECTION, "Upgrade").header(UPGRADE, "tcp");
    }
    for (name, value) in call.headers {
        request = request.header(name, value);
    }
    let request = request
        .body(call.body)
        .map_err(|e| Error::invalid(format!("{operation}: invalid HTTP request: {e}")))?;
    gantry_http_client::send_over(stream, request).await.map_err(|source| Error::Http { operation, source })
}

/// Completes an HTTP upgrade and returns the raw connection.
async fn upgraded(mut response: Response<Incoming>, operation: String) -> Result<TokioIo<Upgraded>> {
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        if response.status().is_success() {
            return Err(Error::Stream(format!("{operation}: the daemon did not upgrade the connection")));
        }
        return Err(response_error(response, operation).await);
    }
    let upgraded =
        hyper::upgrade::on(&mut response).await.map_err(|source| Error::Http { operation, source })?;
    Ok(TokioIo::new(upgraded))
}

/// Returns the older of two API versions.
fn older<'a>(a: &'a str, b: &'a str) -> &'a str {
    let number = |text: &str| -> (u32, u32) {
        let (major, minor) = text.split_once('.').unwrap_or((text, "0"));
        (major.parse().unwrap_or(0), minor.parse().unwrap_or(0))
    };
    if number(a) <= number(b) { a } else { b }
}

async fn collect(body: Incoming, operation: &str) -> Result<Bytes> {
    Ok(body
        .collect()
        .await
        .map_err(|source| Error::Http { operation: operation.to_owned(), source })?
        .to_bytes())
}

async fn response_error(response: Response<Incoming>, operation: String) -> Error {
    let status = response.status();
    let body = match collect(response.into_body(), &operation).await {
        Ok(body) => body,
        Err(error) => return error,
    };
    let ErrorBody { message, kind, object } = serde_json::from_slice(&body).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(&body).trim().chars().take(1000).collect::<String>();
        let message = if text.is_empty() { format!("{operation}: HTTP status {status}") } else { text };
        ErrorBody { message, ..ErrorBody::default() }
    });
    Error::Daemon { status: status.as_u16(), kind, message: without_status(message), object }
}

/// Strips the `rpc error: code = … desc = ` prefix from an error message. Managers add this prefix only for
/// compatibility with Docker clients.
fn without_status(message: String) -> String {
    let rest = message.strip_prefix("rpc error: code = ").and_then(|rest| rest.split_once(" desc = "));
    rest.map(|(_, rest)| rest.to_owned()).unwrap_or(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_of_one_key_are_joined() {
        let text = parse_filters(&["label=a=b".into(), "Label=c".into(), "status=running".into()])
            .unwrap()
            .to_json();
        assert_eq!(text, r#"{"label":{"a=b":true,"c":true},"status":{"running":true}}"#);
        assert!(parse_filters(&["x".into()]).is_err());
    }

    #[test]
    fn the_older_version_is_spoken() {
        assert_eq!(older("1.9", "1.51"), "1.9");
        assert_eq!(older("1.99", "1.51"), "1.51");
    }
}
