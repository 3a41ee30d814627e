//! The HTTPS client for OIDC providers, with limits on duration, response size and concurrency. Redirects are
//! not followed.

use bytes::Bytes;
use gantry_http_client::{Config, InsecureHosts};
use gantry_http_server::ApiError;
use gantry_model::error::chain;
use gantry_rbac::record::Provider;
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The request timeout, including time spent waiting for a concurrency permit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum response size in bytes.
const MAX_RESPONSE_SIZE: usize = 1 << 20;
/// The maximum number of concurrent requests per provider. The limit is needed because unauthenticated
/// clients can trigger these requests.
const CONCURRENCY: usize = 8;
/// The characters to percent-encode: everything except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A failure to get a response from a provider.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("{}", chain(.0))]
    Http(gantry_http_client::Error),
    /// [`Limited`] boxes its errors.
    #[error("failed to read the response: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
}

/// An HTTP client for one provider.
pub struct HttpClient {
    pub provider: Provider,
    /// The node's proxy and CA settings.
    config: Config,
    turns: Semaphore,
}

impl HttpClient {
    /// Creates a client from the node's HTTP settings. The insecure registry list does not apply to
    /// providers.
    pub fn new(config: &Config, provider: Provider) -> Self {
        let extra_roots =
            CertificateDer::pem_slice_iter(provider.ca_certificate.as_bytes()).flatten().collect();
        let config = Config { insecure: InsecureHosts::default(), extra_roots, ..config.clone() };
        Self { provider, config, turns: Semaphore::new(CONCURRENCY) }
    }

    /// Requests a JSON document, with `POST` if `form` is not empty and `GET` otherwise. `operation` is used
    /// in error messages.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        operation: &str,
        url: &str,
        authorization: Option<String>,
        form: String,
    ) -> Result<T, ApiError> {
        let told =
            |reason: &str| format!("failed to {operation} at the provider {}: {reason}", self.provider.name);
        let failed = |reason: &str| ApiError::new(StatusCode::BAD_GATEWAY, told(reason));
        let is_post = !form.is_empty();
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, self.send(url, authorization, form)).await;
        let answer = answer
            .map_err(|_| failed(&format!("no response within {} seconds", REQUEST_TIMEOUT.as_secs())))?;
        let (status, body) = answer.map_err(|error| failed(&error.to_string()))?;
        if status == StatusCode::OK {
            // Drop the parse error, which might quote a token.
            return serde_json::from_slice(&body)
                .map_err(|_| failed("the response is not the expected JSON document"));
        }
        // RFC 6749, 5.2.
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = body["error"].as_str().unwrap_or_default().chars();
        let code: String = code.filter(char::is_ascii_graphic).take(64).collect();
        let reason = format!("it returned {status} {code}");
        Err(if is_post && status.is_client_error() {
            ApiError::unauthorized(told(reason.trim_end()))
        } else {
            failed(reason.trim_end())
        })
    }

    async fn send(
        &self,
        url: &str,
        authorization: Option<String>,
        form: String,
    ) -> Result<(StatusCode, Bytes), SendError> {
        let _turn = self.turns.acquire().await;
        let mut request = Request::builder().uri(url).header(header::ACCEPT, "application/json");
        if !form.is_empty() {
            request = request
                .method(Method::POST)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::from(form))?;
        let response = gantry_http_client::send(request, &self.config).await;
        let (head, body) = response.map_err(SendError::Http)?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_SIZE).collect().await;
        Ok((head.status, body.map_err(SendError::Body)?.to_bytes()))
    }
}

/// Returns whether it is safe to send secrets to a URL. A URL is safe if it uses HTTPS, or if it uses HTTP
/// with a loopback host.
pub fn is_safe(address: &str) -> bool {
    let Ok(uri) = address.parse::<Uri>() else { return false };
    let host = uri.authority().map(|host| host.as_str()).filter(|host| !host.contains('@'));
    let is_plain =
        address.len() <= 2048 && address.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
    match (uri.scheme_str(), host) {
        (Some("https"), Some(_)) => is_plain,
        (Some("http"), Some(host)) => is_plain && gantry_http_client::is_loopback(host),
        _ => false,
    }
}

/// Percent-encodes a query or form value.
pub fn encode(value: &str) -> String {
    utf8_percent_encode(value, RESERVED).to_string()
}

/// Encodes fields as a query string or form body.
pub fn form(fields: &[(&str, &str)]) -> String {
    fields.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_may_do_without_tls() {
        for good in ["https://id.example/a?b", "http://127.0.0.1:9/x", "http://localhost", "http://[::1]:9/"]
        {
            assert!(is_safe(good), "{good}");
        }
        for bad in [
            "http://id.example",
            "http://localhost.id.example/",
            "http://localhost:1@id.example/",
            "https://id.example/#x",
            "javascript://localhost/%0aalert(1)",
            "/auth",
        ] {
            assert!(!is_safe(bad), "{bad}");
        }
    }
}
