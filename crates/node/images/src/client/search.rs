//! Registry search (`docker search`). The `/v1/search` endpoint predates the distribution specification, but
//! Docker Hub and some other registries still support it.

use std::sync::Arc;

use gantry_http_client::{Endpoint, Error as HttpError, Transport, Upload};
use gantry_model::reference::{DEFAULT_DOMAIN, Reference};
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderMap};
use http::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::{ClientError, Registries, RegistryAuth, Result, error_message, read_limited, shown};

/// Docker Hub's search host, which differs from its registry host.
const HUB: &str = "index.docker.io";
/// Maximum response size in bytes. A hundred results take about 50 KB.
const MAX_RESPONSE_SIZE: u64 = 4 * 1024 * 1024;

/// A repository that matches a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct SearchResult {
    /// Repository name as reported by the registry.
    pub name: String,
    /// Short description of the repository.
    pub description: String,
    /// Number of users who starred the repository.
    pub star_count: i64,
    /// Whether the repository is an official image.
    pub is_official: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SearchResponse {
    results: Vec<SearchResult>,
}

/// Searches a registry for repositories. `term` may start with `HOST[:PORT]/`; the default is Docker Hub.
///
/// # Errors
///
/// Fails if the host is invalid or unreachable, does not support search, or returns an error or malformed
/// results.
pub async fn search(
    term: &str,
    limit: u32,
    auth: Option<&RegistryAuth>,
    registries: &Arc<Registries>,
) -> Result<Vec<SearchResult>> {
    let (domain, words) = split(term).ok_or_else(|| ClientError::Address(term.to_owned()))?;
    let host = if domain == DEFAULT_DOMAIN { HUB.to_owned() } else { domain.clone() };
    let security = registries.origin(&domain).security;
    let transport = Transport::new(Endpoint { host: host.clone(), security }, &registries.http);
    let words = utf8_percent_encode(&words, NON_ALPHANUMERIC);
    let url = format!("{}://{host}/v1/search?q={words}&n={limit}", transport.scheme().await?);
    let mut headers = HeaderMap::new();
    headers.extend(auth.and_then(RegistryAuth::basic_header).map(|value| (AUTHORIZATION, value)));
    let answer = transport.send(&Method::GET, &url, headers, &Upload::Empty).await?;
    let status = answer.status();
    if status != StatusCode::OK {
        let none = format!("{domain} does not support search");
        let message = match status {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => none,
            _ => error_message(answer, &transport).await.unwrap_or(none),
        };
        return Err(HttpError::Status {
            method: Method::GET,
            url: shown(&url),
            status,
            message,
            retry_after: None,
        }
        .into());
    }
    let empty = answer.headers().get(CONTENT_LENGTH).is_some_and(|length| length == "0");
    let text = read_limited(answer, MAX_RESPONSE_SIZE, &url, &transport).await?;
    let found: SearchResponse = gantry_model::json::from_slice(&text).map_err(|error| {
        let what = if empty { format!("{domain} does not support search") } else { error.to_string() };
        ClientError::Protocol { url: shown(&url), what }
    })?;
    Ok(found.results)
}

/// Splits a search term into a registry host and a query. As in image names, the part before the first `/` is
/// a host if it contains `.` or `:` or is `localhost`.
fn split(term: &str) -> Option<(String, String)> {
    if term.contains("://") {
        return None;
    }
    let registry =
        term.split_once('/').filter(|(first, _)| first.contains(['.', ':']) || *first == "localhost");
    let Some((host, words)) = registry else {
        return Some((DEFAULT_DOMAIN.to_owned(), term.trim_start_matches("library/").to_owned()));
    };
    let reference = Reference::parse(&format!("{host}/search")).ok()?;
    Some((reference.domain().to_owned(), words.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_may_begin_with_its_registry() {
        let parts = |term| split(term).map(|(host, words)| format!("{host} {words}"));
        assert_eq!(parts("busybox").as_deref(), Some("docker.io busybox"));
        assert_eq!(parts("team/App one").as_deref(), Some("docker.io team/App one"));
        assert_eq!(parts("reg.example:5000/team/app").as_deref(), Some("reg.example:5000 team/app"));
        assert_eq!(parts("docker.io/x").as_deref(), Some("docker.io x"));
        assert_eq!(parts("https://reg.example/x"), None);
        assert_eq!(parts("a b.c/x"), None);
    }
}
