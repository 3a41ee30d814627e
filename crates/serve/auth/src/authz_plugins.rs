//! Authorization plugins. Each plugin must approve every request before it is served and every response
//! before it is sent. An unreachable plugin counts as a denial.

use crate::Authorizer;
use crate::Principal;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gantry_http_server::ApiError;
use gantry_http_server::VersionPrefix;
use gantry_http_server::peer::Client;
use gantry_model::error::chain;
use gantry_plugin::Kind;
use gantry_rbac::Identity;
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum body size in bytes that is forwarded to plugins. Larger requests are rejected, because plugins
/// could not inspect them.
const MAX_BODY_SIZE: usize = 4 << 20;
/// Credential headers, which are not forwarded to plugins.
const SECRET_HEADERS: [&str; 4] = ["authorization", "cookie", "x-registry-auth", "x-registry-config"];
/// The user name for requests forwarded by a manager or the dashboard. Without a user name, plugins could not
/// distinguish these requests from requests on the local socket.
const CLUSTER_USER: &str = "gantry-cluster";

/// The payload sent to a plugin. Bodies and certificates are base64-encoded.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AuthzRequest {
    #[serde(skip_serializing_if = "String::is_empty")]
    user: String,
    #[serde(rename = "UserAuthNMethod", skip_serializing_if = "str::is_empty")]
    authentication: &'static str,
    request_method: String,
    request_uri: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    request_body: String,
    request_headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    request_peer_certificates: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_status_code: Option<u16>,
    #[serde(skip_serializing_if = "String::is_empty")]
    response_body: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    response_headers: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AuthzResponse {
    allow: bool,
    msg: String,
}

/// Serves a request only if all plugins allow both the request and its response.
pub async fn guard(State(authorizer): State<Arc<Authorizer>>, request: Request, next: Next) -> Response {
    // Exempt the daemon's own health check, so that a missing plugin cannot trigger a restart.
    if matches!(request.extensions().get(), Some(Client::Cluster)) && request.uri().path() == "/_ping" {
        return next.run(request).await;
    }
    guarded(&authorizer, request, next).await.unwrap_or_else(IntoResponse::into_response)
}

async fn guarded(authorizer: &Authorizer, request: Request, next: Next) -> Result<Response, ApiError> {
    let (head, mut body) = request.into_parts();
    let mut question = AuthzRequest::from_parts(&head);
    let has_credentials = has_credentials(head.uri.path());
    let shows_response = !has_credentials && !returns_passwords(head.uri.path());
    if !takes_archive(&head.method, head.uri.path()) && !has_credentials {
        let whole = read(body).await?;
        question.request_body = STANDARD.encode(&whole);
        body = whole.into();
    }
    if !question.request_body.is_empty() {
        // Handlers parse a body without a content type as JSON, but plugins need the header to do the same.
        let kind = question.request_headers.entry("Content-Type".to_owned()).or_default();
        if kind
            .split(';')
            .next()
            .is_some_and(|it| it.trim().is_empty() || it.trim().eq_ignore_ascii_case(JSON))
        {
            JSON.clone_into(kind);
        }
    }
    ask(authorizer, "AuthZPlugin.AuthZReq", &question).await?;

    let (head, mut body) = next.run(Request::from_parts(head, body)).await.into_parts();
    question.response_status_code = Some(head.status.as_u16());
    question.response_headers = shown(&head.headers);
    let is_json = head.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == JSON);
    // Streaming responses cannot be buffered.
    if is_json && shows_response && body.size_hint().exact().is_some_and(|size| size <= MAX_BODY_SIZE as u64)
    {
        let whole = read(body).await?;
        question.response_body = STANDARD.encode(&whole);
        body = whole.into();
    }
    ask(authorizer, "AuthZPlugin.AuthZRes", &question).await?;
    Ok(Response::from_parts(head, body))
}

const JSON: &str = "application/json";

/// Returns whether an endpoint's request or response contains a password or token.
fn has_credentials(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    matches!(
        parts.as_slice(),
        ["auth"]
            | ["gantry", "login" | "providers", ..]
            | ["gantry", "users" | "tokens" | "invitations"]
            | ["gantry", "users", _, "password" | "totp", ..]
            | ["gantry", "addons", _, "url"]
            | ["gantry", "dashboard", "link" | "setup"]
    )
}

/// Returns whether an endpoint's response has generated passwords, although plugins need its request.
fn returns_passwords(path: &str) -> bool {
    matches!(Vec::from_iter(path.split('/'))[..], ["", "gantry", "applications", _, "deploy"])
}

/// Returns whether an endpoint's body is an archive. This depends only on the route, never on a
/// client-controlled header.
fn takes_archive(method: &Method, path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    matches!(
        (method, parts.as_slice()),
        (
            &Method::POST,
            ["build"]
                | ["gantry", "build", "archive"]
                | ["images", "create" | "load"]
                | ["plugins", "create"]
                | ["gantry", "store", "restore"]
        ) | (&Method::PUT, ["containers", _, "archive"] | ["gantry", "moves", _])
    )
}

async fn read(body: Body) -> Result<Bytes, ApiError> {
    match Limited::new(body, MAX_BODY_SIZE).collect().await {
        Ok(whole) => Ok(whole.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("request body too large for authorization plugin: the limit is {MAX_BODY_SIZE} bytes"),
        )),
        Err(error) => Err(ApiError::bad_request(format!("failed to read the request body: {error}"))),
    }
}

async fn ask(authorizer: &Authorizer, method: &str, question: &AuthzRequest) -> Result<(), ApiError> {
    for name in &authorizer.node.plugins {
        let call = async {
            let plugin = authorizer.node.engine.config().plugins.find(Kind::Authorization, name).await?;
            plugin.call::<AuthzResponse>(method, question).await
        };
        let failed = |error| {
            ApiError::internal(format!(
                "request rejected because its authorization failed: {}",
                chain(&error)
            ))
        };
        let verdict = call.await.map_err(failed)?;
        if !verdict.allow {
            let reason: String = verdict.msg.chars().take(1000).collect();
            return Err(ApiError::forbidden(format!("authorization denied by plugin {name}: {reason}")));
        }
    }
    Ok(())
}

impl AuthzRequest {
    /// Builds the payload from a request. The URI is the normalized one used for routing, without duplicate
    /// slashes.
    fn from_parts(head: &http::request::Parts) -> Self {
        let prefix = head.extensions.get::<VersionPrefix>().map_or("", |prefix| &prefix.0);
        let mut question = Self {
            request_method: head.method.to_string(),
            request_uri: format!("{prefix}{}", head.uri),
            request_headers: shown(&head.headers),
            ..Self::default()
        };
        match head.extensions.get() {
            Some(Client::Tls(chain, _)) if !chain.is_empty() => {
                question.user =
                    chain.first().and_then(|own| common_name(own)).unwrap_or_else(|| "unnamed".to_owned());
                question.authentication = "TLS";
                question.request_peer_certificates =
                    chain.iter().map(|der| STANDARD.encode(pem(der))).collect();
            }
            Some(Client::Cluster | Client::Forwarded(_)) => {
                (question.user, question.authentication) = (CLUSTER_USER.to_owned(), "cluster")
            }
            _ => {}
        }
        // Report cluster users by their user name, regardless of the transport.
        if let Some(principal) =
            head.extensions.get::<Principal>().filter(|principal| principal.identity != Identity::Root)
        {
            question.user = principal.name();
            question.authentication =
                if question.authentication.is_empty() { "gantry" } else { question.authentication };
        }
        question
    }
}

pub(crate) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = parsed.subject().iter_common_name().last()?.as_str().ok()?;
    Some(name.to_owned()).filter(|name| !name.is_empty())
}

fn pem(certificate: &[u8]) -> String {
    let lines: Vec<String> = certificate.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

/// Converts headers to the form that plugins receive. Header names use Go's canonical capitalization. Headers
/// that contain credentials are omitted. If a header is repeated, only its first value is kept, because
/// handlers read only the first value.
fn shown(headers: &HeaderMap) -> BTreeMap<String, String> {
    let capital =
        |word: &str| word.get(..1).map(|first| first.to_ascii_uppercase() + &word[1..]).unwrap_or_default();
    let names = headers.keys().filter(|name| !SECRET_HEADERS.contains(&name.as_str()));
    let one = |name: &http::HeaderName| {
        let words: Vec<String> = name.as_str().split('-').map(capital).collect();
        (words.join("-"), String::from_utf8_lossy(headers[name].as_bytes()).into_owned())
    };
    names.map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_see_a_deployment_but_not_its_passwords() {
        let path = "/gantry/applications/shop/deploy";
        assert!(returns_passwords(path) && !has_credentials(path));
    }

    #[test]
    fn store_backups_and_checkpoints_are_streamed() {
        assert!(takes_archive(&Method::POST, "/gantry/store/restore"));
        assert!(takes_archive(&Method::PUT, "/gantry/moves/abc"));
        assert!(!takes_archive(&Method::POST, "/volumes/create"));
    }

    #[test]
    fn a_plugin_gets_no_body_with_credentials() {
        for path in [
            "login/invitation",
            "invitations",
            "users/a/totp",
            "users/a/totp/disable",
            "addons/a/url",
            "dashboard/link",
            "dashboard/setup",
        ] {
            assert!(has_credentials(&format!("/gantry/{path}")), "{path}");
        }
        assert!(!has_credentials("/gantry/users/a"));
    }
}
