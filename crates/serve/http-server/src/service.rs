//! Middleware around the router. It strips the API version prefix from each request. It adds version headers
//! to each response, along with warnings about ignored parameters and fields.

use crate::ApiError;
use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use gantry_api::query::Query;
use gantry_api::version::{self, MAX};
use http::{HeaderValue, Request, Uri, header};
use std::sync::{Arc, OnceLock};
use tower::ServiceExt;

/// The maximum number of ignored parameters or fields that one warning lists.
const MAX_REPORTED_NAMES: usize = 32;

/// The maximum length of each parameter or field name in a warning, in characters.
const MAX_NAME_LEN: usize = 128;

/// A request extension that collects the paths of unknown body fields for the response's `Warning` header.
#[derive(Debug, Clone, Default)]
pub(crate) struct IgnoredFields(pub Arc<OnceLock<Vec<String>>>);

/// The API version prefix that was stripped from a request's path, such as `/v1.51`. The prefix is kept
/// because authorization plugins expect to receive the full path.
#[derive(Debug, Clone)]
pub struct VersionPrefix(pub String);

/// Serves one request.
pub async fn handle(router: Router, mut request: Request<Body>) -> Response {
    let (named, path) = version::split_path(request.uri().path());
    let checked = named.map_or(Ok(MAX), version::ApiVersion::check);
    let prefix = VersionPrefix(named.map(|version| format!("/v{version}")).unwrap_or_default());
    let path = path.to_owned();
    tracing::debug!(method = %request.method(), path = %request.uri().path(), "request");
    let query = Query::parse(request.uri().query().unwrap_or(""));
    request.extensions_mut().insert(query.clone());
    let ignored = IgnoredFields::default();
    request.extensions_mut().insert(ignored.clone());
    let client =
        request.headers().get(header::USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let skew =
        version_skew(client, env!("CARGO_PKG_VERSION")).filter(|_| !matches!(&*path, "/_ping" | "/version"));
    let mut response = match checked {
        _ if let Some(message) = skew => ApiError::bad_request(message).into_response(),
        Ok(_) if percent_encoding::percent_decode_str(&path).decode_utf8().is_err() => {
            ApiError::bad_request("invalid request path: it is not UTF-8").into_response()
        }
        Ok(spoken) => {
            request.extensions_mut().insert(spoken);
            request.extensions_mut().insert(prefix);
            match rewrite(request.uri(), &path) {
                Ok(uri) => {
                    *request.uri_mut() = uri;
                    router.oneshot(request).await.unwrap_or_else(|never| match never {})
                }
                Err(error) => ApiError::bad_request(format!("invalid request path: {error}")).into_response(),
            }
        }
        Err(error) => ApiError::bad_request(error.to_string()).into_response(),
    };
    // Report unread parameters only on success, since a failing handler may return early. Always report
    // unknown fields, since a typo may have caused the error.
    let parameters = unused_warning("parameters", query.unread()).filter(|_| response.status().is_success());
    let fields = unused_warning("fields", ignored.0.get().into_iter().flatten().map(String::as_str));
    for warning in parameters.into_iter().chain(fields) {
        response.headers_mut().append(header::WARNING, warning);
    }
    let headers = response.headers_mut();
    let api = HeaderValue::from_str(&MAX.to_string()).unwrap_or(HeaderValue::from_static("1.54"));
    headers.insert("api-version", api);
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert("docker-experimental", HeaderValue::from_static("false"));
    headers.insert(
        header::SERVER,
        HeaderValue::from_static(concat!("Gantry/", env!("CARGO_PKG_VERSION"), " (linux)")),
    );
    response
}

/// Returns the error for one of Gantry's own clients that is more than one minor version from the `server`.
/// Such a client could drop fields when it updates an object.
fn version_skew(user_agent: &str, server: &str) -> Option<String> {
    let client = user_agent.strip_prefix("Gantry-Client/")?;
    let numbers = |version: &str| {
        let mut parts = version.split('.').map(|it| it.parse::<u32>().ok());
        parts.next()?.zip(parts.next()?)
    };
    let (own @ (major, minor), other) = (numbers(server)?, numbers(client)?);
    let older = if other < own { "client" } else { "server" };
    (major != other.0 || minor.abs_diff(other.1) > 1).then(|| {
        format!(
            "the client has version {}.{} and the server {major}.{minor}, but they may differ by only one minor \
             version. Upgrade the {older}, or install the client of version {major}.{minor}",
            other.0, other.1
        )
    })
}

/// Builds a `Warning` header (RFC 7234, 5.5) that lists ignored parameters or fields. As in Kubernetes, a
/// header is used because most response bodies have no field for warnings.
fn unused_warning<'n>(what: &str, names: impl Iterator<Item = &'n str>) -> Option<HeaderValue> {
    let plain =
        |letter: char| if letter.is_ascii_alphanumeric() || "-_.[]".contains(letter) { letter } else { '?' };
    let names: Vec<String> = names
        .take(MAX_REPORTED_NAMES)
        .map(|name| name.chars().take(MAX_NAME_LEN).map(plain).collect())
        .collect();
    if names.is_empty() {
        return None;
    }
    let text = format!("{what} without effect: {}", names.join(" "));
    tracing::debug!("{text}");
    format!("299 - \"{text}\"").parse().ok()
}

/// Replaces the URI's path, collapsing repeated slashes as Docker's router does.
fn rewrite(uri: &Uri, path: &str) -> Result<Uri, http::uri::InvalidUri> {
    let mut text = String::with_capacity(path.len() + 64);
    text.push('/');
    for part in path.split('/').filter(|part| !part.is_empty()) {
        if text.len() > 1 {
            text.push('/');
        }
        text.push_str(part);
    }
    if let Some(query) = uri.query() {
        text.push('?');
        text.push_str(query);
    }
    text.parse()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_may_differ_by_one_minor_version() {
        let skew = |client: &str| version_skew(client, "1.4.2").unwrap_or_default();
        for client in ["Gantry-Client/1.3.0", "Gantry-Client/1.5.9-beta.1", "Docker-Client/29.0.0", ""] {
            assert_eq!(skew(client), "");
        }
        assert!(skew("Gantry-Client/1.2.0").contains("Upgrade the client"));
        assert!(skew("Gantry-Client/1.6.0").contains("Upgrade the server"));
        assert!(skew("Gantry-Client/2.4.2").contains("has version 2.4 and the server 1.4"));
    }

    #[test]
    fn only_the_path_changes() {
        let uri: Uri = "/v1.40//images/a%2Fb/json?x=%20y".parse().unwrap();
        assert_eq!(rewrite(&uri, "//images/a%2Fb/json").unwrap(), "/images/a%2Fb/json?x=%20y");
        assert_eq!(rewrite(&uri, "/").unwrap().path(), "/");
    }
}
