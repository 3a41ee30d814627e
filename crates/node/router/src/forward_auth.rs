//! The `forwardauth` middleware, which delegates authentication of each request to an external server.

use crate::backend::{ServiceMap, Target};
use crate::dial;
use crate::forwarded::{self, RoutedHost};
use crate::headers;
use crate::headers::header_value;
use crate::http2::BoxError;
use crate::local_response::LocalResponse;
use bytes::Bytes;
use gantry_model::http_ingress::HttpIngressService;
use http::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, InvalidHeaderValue};
use http::request::Parts;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use regex::Regex;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for the entire auth request.
const AUTH_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the auth server's response body.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");

/// An invalid `forwardauth.address`.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AddressError {
    #[error("invalid address {0:?}")]
    Syntax(String),
    #[error("{0:?} does not begin with http://")]
    Scheme(String),
}

/// An error from calling the auth server.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("the request timed out")]
    Timeout,
    #[error("failed to connect to {host}: {error}")]
    Connect { host: String, error: std::io::Error },
    #[error("the routing table has no service named {}", .0.join(" or "))]
    NoService(Vec<String>),
    #[error("no task of service {0} is accepting connections")]
    NoTask(String),
    #[error("invalid path {0:?}")]
    Path(String),
    #[error(transparent)]
    Header(#[from] InvalidHeaderValue),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The response body could not be read or exceeded the size limit.
    #[error(transparent)]
    Body(BoxError),
}

/// Settings for a forward auth server.
#[derive(Debug)]
pub struct ForwardAuth {
    address: Uri,
    target: AuthTarget,
    port: u16,
    /// The reason that the address leads to no service. Requests are then rejected.
    pub unresolved: Option<String>,
    /// Maximum size of the auth server's response body in bytes. It cannot raise the built-in limit.
    pub max_response_bytes: usize,
    /// Request headers to send to the auth server. If empty, all are sent.
    pub request_headers: Vec<HeaderName>,
    /// Auth response headers to copy to the forwarded request.
    pub response_headers: Vec<HeaderName>,
    /// A pattern that matches additional auth response headers to copy.
    pub response_headers_regex: Option<Regex>,
}

/// The target of a forward auth address, which is either a service or an external host. The syntax of the
/// address alone determines the variant. Creating or removing a service therefore never switches an address
/// between the two variants.
#[derive(Debug)]
pub enum AuthTarget {
    /// A hostname without a dot, which refers to a service. Holds the candidate service names. The first
    /// candidate that has routes is used.
    Service(Vec<String>),
    /// Any other host, which is contacted directly from the node.
    Host(String),
}

impl AuthTarget {
    /// Parses the auth server's `http://` address from the labels of `service`. A hostname without a dot
    /// refers to a service. For example, if `shop_web` specifies the host `auth`, the proxy looks for the
    /// service `shop_auth` first and then for `auth`.
    pub fn parse(address: &str, service: &str) -> Result<(Uri, Self), AddressError> {
        let uri: Uri = address.parse().map_err(|_| AddressError::Syntax(address.to_owned()))?;
        let host = uri.host().filter(|_| uri.scheme_str() == Some("http"));
        let host = host.ok_or_else(|| AddressError::Scheme(address.to_owned()))?.to_owned();
        if host.contains(['.', ':']) || host == "localhost" {
            return Ok((uri, Self::Host(host)));
        }
        let applications = service.rmatch_indices('_').map(|(at, _)| &service[..=at]).chain([""]);
        Ok((uri, Self::Service(applications.map(|application| format!("{application}{host}")).collect())))
    }
}

impl ForwardAuth {
    /// Creates the middleware for the auth server at `address`. `service` is the name of the service whose
    /// labels specify the address.
    pub fn at(address: &str, service: &str) -> Result<Self, AddressError> {
        let (address, target) = AuthTarget::parse(address, service)?;
        let port = address.port_u16().unwrap_or(80);
        Ok(Self {
            address,
            target,
            port,
            unresolved: None,
            max_response_bytes: MAX_RESPONSE_BYTES,
            request_headers: Vec::new(),
            response_headers: Vec::new(),
            response_headers_regex: None,
        })
    }

    /// Looks for the auth server among `services`: by name, and else by its aliases on the networks of
    /// `owner`, which defines the middleware.
    pub fn resolve(&mut self, owner: &HttpIngressService, services: &[&HttpIngressService]) {
        let AuthTarget::Service(names) = &mut self.target else { return };
        if services.iter().any(|service| names.contains(&service.name)) {
            return;
        }
        let host = self.address.host().unwrap_or_default();
        let mut aliased = services.iter().filter(|service| service.has_alias(host, owner));
        match (aliased.next(), aliased.next()) {
            (Some(service), None) => *names = vec![service.name.clone()],
            (Some(_), Some(_)) => {
                self.unresolved = Some(format!(
                    "forwardauth: several services have the alias {host}. Use the full service name"
                ));
            }
            (None, _) => {
                self.unresolved = Some(format!(
                    "forwardauth: no service with routing labels is named {host}. Use the full service name, \
                     and give that service a route or a loadbalancer.server.port label"
                ));
            }
        }
    }

    /// Asks the auth server whether to allow a request. If the request is denied or the server is
    /// unreachable, returns `Err` with the response to send to the client.
    pub async fn ask(&self, head: &mut Parts, services: &ServiceMap) -> Result<(), LocalResponse> {
        let silent = |error: RequestError| {
            tracing::warn!(address = %self.address, reason = error.to_string(), "forward auth server is unreachable");
            LocalResponse::new(StatusCode::SERVICE_UNAVAILABLE, "the authentication server is unavailable")
        };
        let answer = timeout(AUTH_TIMEOUT, self.answer(head, services)).await;
        let (answer, body) = answer.unwrap_or(Err(RequestError::Timeout)).map_err(silent)?;
        if !answer.status.is_success() {
            let mut headers = answer.headers;
            headers::backward(&mut headers);
            headers.remove(CONTENT_LENGTH);
            return Err(LocalResponse::from_parts(answer.status, headers, body));
        }
        let is_told = |name: &HeaderName| {
            self.response_headers.contains(name)
                || self.response_headers_regex.as_ref().is_some_and(|like| like.is_match(name.as_str()))
        };
        // Remove client-supplied copies of these headers, which could spoof an identity.
        let forged: Vec<HeaderName> = head.headers.keys().filter(|name| is_told(name)).cloned().collect();
        for name in forged {
            head.headers.remove(name);
        }
        for (name, value) in answer.headers.iter().filter(|(name, _)| is_told(name)) {
            head.headers.append(name, value.clone());
        }
        Ok(())
    }

    async fn answer(
        &self,
        head: &Parts,
        services: &ServiceMap,
    ) -> Result<(http::response::Parts, Bytes), RequestError> {
        let stream = self.connect(services).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // Connection errors surface through the request.
        tokio::task::spawn_local(async move { drop(connection.await) });
        let answer = sender.send_request(self.question(head)?).await?;
        let (answer, body) = answer.into_parts();
        let body = Limited::new(body, self.max_response_bytes.min(MAX_RESPONSE_BYTES))
            .collect()
            .await
            .map_err(RequestError::Body)?;
        Ok((answer, body.to_bytes()))
    }

    fn question(&self, head: &Parts) -> Result<Request<Empty<Bytes>>, RequestError> {
        let is_asked = |name: &HeaderName| {
            let is_forwarded = name.as_str().starts_with("x-forwarded-");
            self.request_headers.is_empty() || is_forwarded || self.request_headers.contains(name)
        };
        let mut headers = HeaderMap::new();
        for (name, value) in head.headers.iter().filter(|(name, _)| is_asked(name)) {
            headers.append(name, value.clone());
        }
        // The auth request has no body.
        headers::take_off(&mut headers);
        headers.remove(CONTENT_LENGTH);
        // Auth servers select their policy by this header, which many CDNs pass on from the client.
        if let Some(RoutedHost(host)) = head.extensions.get() {
            headers.insert(forwarded::HOST, host.clone());
        }
        headers.insert(FORWARDED_METHOD, header_value(head.method.as_str())?);
        headers.insert(
            FORWARDED_URI,
            header_value(head.uri.path_and_query().map_or("/", |path| path.as_str()))?,
        );
        headers
            .insert(HOST, header_value(self.address.authority().map_or("", |authority| authority.as_str()))?);
        let path = self.address.path_and_query().map_or("/", |path| path.as_str());
        let mut question = Request::new(Empty::new());
        *question.uri_mut() = path.parse().map_err(|_| RequestError::Path(path.to_owned()))?;
        *question.headers_mut() = headers;
        Ok(question)
    }

    async fn connect(&self, services: &ServiceMap) -> Result<TcpStream, RequestError> {
        let names = match &self.target {
            AuthTarget::Service(names) => names,
            AuthTarget::Host(host) => {
                let stream = TcpStream::connect((host.trim_matches(['[', ']']), self.port)).await;
                return stream.map_err(|error| RequestError::Connect { host: host.clone(), error });
            }
        };
        let service = names.iter().find_map(|name| services.values().find(|service| service.name == *name));
        let service = service.ok_or_else(|| RequestError::NoService(names.clone()))?;
        let target = Target { port: Some(self.port), ..Target::default() };
        let mut tried = Vec::new();
        while let Some(task) = service.choose(None, &tried, 0) {
            match dial::connect(service.address(task, &target)).await {
                Ok(stream) => return Ok(stream),
                Err(_) => tried.push(task.id().clone()),
            }
        }
        Err(RequestError::NoTask(service.name.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;
    use crate::forwarded::Forwarded;
    use crate::protocol::EntryPoint;

    #[test]
    fn the_auth_server_sees_the_routed_host_behind_a_trusted_proxy() {
        let request = Request::get("/").header(HOST, "private").header(forwarded::HOST, "public");
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        let peer = Client { address: ([10, 0, 0, 1], 1).into(), entry_point: EntryPoint::Plain };
        let reported = Forwarded::read(peer, &head.headers, |_| true).unwrap();
        let _upgrade = headers::forward(&mut head, &peer.into());
        reported.apply(&mut head);
        let question = ForwardAuth::at("http://auth/", "web").unwrap().question(&head).unwrap();
        assert_eq!(question.headers()[forwarded::HOST], "private");
        assert_eq!(head.headers[forwarded::HOST], "public");
    }
}
