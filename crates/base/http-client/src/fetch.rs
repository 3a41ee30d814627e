//! One-off requests to a URL, such as downloads and JSON posts.

use std::pin::Pin;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::TryStreamExt;
use gantry_model::url::without_secrets as shown;
use http::header::{
    CONTENT_TYPE, ETAG, HeaderMap, HeaderName, IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED, LOCATION,
    RANGE,
};
use http::{HeaderValue, Method, StatusCode, Uri};
use http_body_util::BodyExt;
use percent_encoding::percent_decode_str;
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

use crate::config::{Config, Endpoint, Security};
use crate::error::{Error, Result};
use crate::transport::{Response, Transport, Upload};

/// The redirect limit. Longer chains are treated as a loop.
pub const MAX_REDIRECTS: usize = 10;

/// The HTTP cache validators of a remote file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The `ETag` header, or empty if the server sent none.
    pub tag: String,
    /// The `Last-Modified` header, or empty if the server sent none.
    pub modified: String,
}

/// A file that is being downloaded.
pub struct Download {
    /// The validators to pass to the next [`fetch_newer`] call.
    pub version: Version,
    /// The response body.
    pub content: Pin<Box<dyn AsyncRead + Send>>,
}

/// Starts downloading an HTTP or HTTPS URL, following redirects.
///
/// # Errors
///
/// Fails if the URL is invalid, the connection fails or times out, or the server does not return the file.
/// Redirect loops and redirects from HTTPS to HTTP are also errors.
pub async fn fetch(address: &str, config: &Config) -> Result<impl AsyncRead + Send + Unpin + use<>> {
    let (answer, _) = fetch_from(address, 0, config).await?;
    Ok(content(answer))
}

/// Downloads a URL like [`fetch`], but returns `None` if the file still matches the `known` version.
///
/// `authorization` is sent as the `Authorization` header, and is dropped on a redirect to another host.
///
/// # Errors
///
/// Fails like [`fetch`], or if `authorization` is not a valid header value.
pub async fn fetch_newer(
    address: &str,
    known: &Version,
    authorization: Option<&str>,
    config: &Config,
) -> Result<Option<Download>> {
    let mut headers = HeaderMap::new();
    for (name, value) in [(IF_NONE_MATCH, &known.tag), (IF_MODIFIED_SINCE, &known.modified)] {
        if !value.is_empty() {
            headers.insert(name, header(value));
        }
    }
    if let Some(value) = authorization {
        let value = HeaderValue::from_str(value).map(|mut value| {
            value.set_sensitive(true);
            value
        });
        let wrong = |_| Error::invalid(address, "invalid Authorization header value");
        headers.insert(http::header::AUTHORIZATION, value.map_err(wrong)?);
    }
    let answer = follow(address, headers, config).await?;
    match answer.status() {
        StatusCode::NOT_MODIFIED if *known != Version::default() => Ok(None),
        StatusCode::OK => {
            let told = |name: HeaderName| {
                let value = answer.headers().get(name).and_then(|value| value.to_str().ok());
                value.unwrap_or_default().to_owned()
            };
            let version = Version { tag: told(ETAG), modified: told(LAST_MODIFIED) };
            Ok(Some(Download { version, content: Box::pin(content(answer)) }))
        }
        status => Err(refused(address, status)),
    }
}

fn content(answer: Response) -> impl AsyncRead + Send + Unpin + use<> {
    StreamReader::new(Box::pin(answer.into_body().into_data_stream().map_err(std::io::Error::other)))
}

/// Downloads a URL like [`fetch`], starting at byte `offset`.
///
/// Returns the response and the offset at which its body starts, which is 0 if the server ignored the range.
///
/// # Errors
///
/// Fails like [`fetch`], or if the server returns a different range.
pub async fn fetch_from(address: &str, offset: u64, config: &Config) -> Result<(Response, u64)> {
    let mut headers = HeaderMap::new();
    if offset > 0 {
        headers.insert(RANGE, header(&format!("bytes={offset}-")));
    }
    let answer = follow(address, headers, config).await?;
    match answer.status() {
        StatusCode::PARTIAL_CONTENT if range_starts_at(&answer, offset) => Ok((answer, offset)),
        StatusCode::OK => Ok((answer, 0)),
        status => Err(refused(address, status)),
    }
}

fn refused(address: &str, status: StatusCode) -> Error {
    let (method, message) = (Method::GET, "failed to download the file".to_owned());
    Error::Status { method, url: shown(address), status, message, retry_after: None }
}

/// Posts a JSON document to an HTTP or HTTPS URL.
///
/// # Errors
///
/// Fails if the URL is invalid, the connection fails or times out, or the status is not 2xx.
pub async fn post_json(address: &str, document: Bytes, config: &Config) -> Result<()> {
    let transport = transport(address, config)?.1;
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    let answer = transport.send(&Method::POST, address, headers, &Upload::Bytes(document)).await?;
    if answer.status().is_success() {
        return Ok(());
    }
    let (method, message) = (Method::POST, "the request was rejected".to_owned());
    let url = shown(address);
    Err(Error::Status { method, url, status: answer.status(), message, retry_after: None })
}

/// Sends a single request without following redirects or checking the status.
///
/// # Errors
///
/// Fails if the URL is invalid, or the connection fails or times out.
pub async fn send(request: http::Request<Bytes>, config: &Config) -> Result<Response> {
    let (head, body) = request.into_parts();
    let url = head.uri.to_string();
    let body = if body.is_empty() { Upload::Empty } else { Upload::Bytes(body) };
    transport(&url, config)?.1.send(&head.method, &url, head.headers, &body).await
}

/// Returns the URL's `host[:port]` and a transport for it.
fn transport(url: &str, config: &Config) -> Result<(String, Transport)> {
    let wrong = |reason| Error::invalid(url, reason);
    let uri: Uri = url.parse().map_err(|_| wrong("invalid URL"))?;
    let host = uri.authority().ok_or_else(|| wrong("the URL has no host"))?.as_str().to_owned();
    let security = match uri.scheme_str() {
        Some("http") => Security::Plain,
        Some("https") => config.security(&host),
        _ => return Err(wrong("only http and https URLs are supported")),
    };
    let transport = Transport::new(Endpoint { host: host.clone(), security }, config);
    Ok((host, transport))
}

/// Sends a `GET` request and returns the first response that is not a redirect.
async fn follow(address: &str, mut headers: HeaderMap, config: &Config) -> Result<Response> {
    let (mut url, login) = split_login(address);
    if let Some(login) = login {
        headers.entry(http::header::AUTHORIZATION).or_insert(header(&login)).set_sensitive(true);
    }
    for _ in 0..MAX_REDIRECTS {
        let wrong = |reason| Error::invalid(&url, reason);
        let (host, transport) = transport(&url, config)?;
        let answer = transport.send(&Method::GET, &url, headers.clone(), &Upload::Empty).await?;
        if !answer.status().is_redirection() || answer.status() == StatusCode::NOT_MODIFIED {
            return Ok(answer);
        }
        let next = answer.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let next = resolve_url(next.ok_or_else(|| wrong("no Location header"))?, &url)?;
        if url.starts_with("https://") && next.starts_with("http://") {
            return Err(wrong("refusing to follow a redirect from https to http"));
        }
        if next.parse::<Uri>().ok().and_then(|uri| Some(uri.authority()?.as_str() == host)) != Some(true) {
            headers.remove(http::header::AUTHORIZATION);
        }
        url = next;
    }
    Err(Error::invalid(&url, "too many redirects"))
}

/// Extracts `user:password` from an HTTP or HTTPS URL. Returns the URL without the credentials, and the
/// credentials as a Basic `Authorization` value (RFC 7617). URLs with other schemes are returned unchanged.
pub fn split_login(address: &str) -> (String, Option<String>) {
    let split = || {
        let (scheme, rest) =
            address.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
        let (login, _) = rest.split(['/', '?', '#']).next()?.rsplit_once('@')?;
        let mut plain: Vec<u8> = percent_decode_str(login).collect();
        if !plain.contains(&b':') {
            plain.push(b':');
        }
        Some((
            format!("{scheme}://{}", &rest[login.len() + 1..]),
            Some(format!("Basic {}", STANDARD.encode(plain))),
        ))
    };
    split().unwrap_or_else(|| (address.to_owned(), None))
}

/// Resolves the value of a `Location` header against the request's URL.
///
/// # Errors
///
/// Returns [`Error::Invalid`] if `text` is relative and `base` is not an absolute URL.
pub fn resolve_url(text: &str, base: &str) -> Result<String> {
    if text.starts_with("https://") || text.starts_with("http://") {
        return Ok(text.to_owned());
    }
    let wrong = || Error::invalid(base, "invalid URL");
    let base: Uri = base.parse().map_err(|_| wrong())?;
    let (Some(scheme), Some(authority)) = (base.scheme_str(), base.authority()) else { return Err(wrong()) };
    let path = if text.starts_with('/') { text.to_owned() } else { format!("/{text}") };
    Ok(format!("{scheme}://{authority}{path}"))
}

/// Returns whether a `206 Partial Content` response starts at byte `offset`.
pub fn range_starts_at(answer: &Response, offset: u64) -> bool {
    let range = answer.headers().get(http::header::CONTENT_RANGE).and_then(|value| value.to_str().ok());
    range.is_some_and(|range| range.starts_with(&format!("bytes {offset}-")))
}

/// Converts `text` to a header value. Invalid input yields an empty value, which servers ignore or reject.
fn header(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_taken_out_of_an_address() {
        let basic = |login| Some(format!("Basic {}", STANDARD.encode(login)));
        assert_eq!(
            split_login("https://me:p%40ss@h:1/a@b.git"),
            ("https://h:1/a@b.git".to_owned(), basic("me:p@ss"))
        );
        assert_eq!(split_login("http://token@h/r.git"), ("http://h/r.git".to_owned(), basic("token:")));
        for plain in ["https://h/a@b.git", "https://h?a@b", "ssh://git@h/r.git", "git@h:r.git"] {
            assert_eq!(split_login(plain), (plain.to_owned(), None));
        }
    }
}
