//! Answers that the router gives itself.

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use http::{HeaderMap, Response, StatusCode};

/// An answer with a short text.
#[derive(Debug)]
pub struct LocalResponse(Response<Bytes>);

impl LocalResponse {
    /// A text for people.
    pub fn new(status: StatusCode, text: &str) -> Self {
        let mut response = Response::new(Bytes::from(format!("{}\n", text.trim_end())));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Self(response)
    }

    /// The answer of a service that decides who may come in.
    pub fn from_parts(status: StatusCode, headers: HeaderMap, text: Bytes) -> Self {
        let mut response = Response::new(text);
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Self(response)
    }

    /// Sends the client to another address.
    pub fn redirect(to: &str, is_permanent: bool) -> Self {
        // These two keep the method, so a form arrives whole.
        let status =
            if is_permanent { StatusCode::PERMANENT_REDIRECT } else { StatusCode::TEMPORARY_REDIRECT };
        Self::new(status, &format!("see {to}")).with(LOCATION, to)
    }

    /// The request is too large.
    pub fn too_large() -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "the request is larger than this service allows")
    }

    /// Adds a header. A value that is none is left out.
    #[must_use]
    pub fn with(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.0.headers_mut().insert(name, value);
        }
        self
    }

    /// Adds all of these headers.
    #[must_use]
    pub fn with_all(mut self, headers: HeaderMap) -> Self {
        self.0.headers_mut().extend(headers);
        self
    }

    /// The status.
    pub fn status(&self) -> StatusCode {
        self.0.status()
    }

    /// The value of a header.
    pub fn header(&self, name: HeaderName) -> Option<String> {
        self.0.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
    }

    /// The response.
    pub fn into_response(self) -> Response<Bytes> {
        self.0
    }
}
