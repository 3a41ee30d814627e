//! A gateway that gives a client without credentials access to the objects below one prefix.
//!
//! It accepts path-style requests, ignores their signatures, and signs a new request that has only the parts
//! that it has checked.

use crate::address::Address;
use crate::error::Cause;
use crate::settings::SettingsError;
use crate::transport::{Payload, Request, Transport};
use crate::xml;
use bytes::Bytes;
use gantry_http_client::Body;
use http::request::Parts;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use rusty_s3::Method;
use std::collections::BTreeMap;
use tokio::sync::Semaphore;

/// The maximum size of a request body, which is buffered. Larger objects are uploaded in parts.
const MAX_BODY_SIZE: usize = 32 << 20;
/// How many requests may have a buffer at a time.
const MAX_REQUESTS: usize = 4;
const LIST_PARAMETERS: [&str; 5] = ["continuation-token", "delimiter", "list-type", "max-keys", "prefix"];
const OBJECT_PARAMETERS: [&str; 3] = ["partNumber", "uploadId", "uploads"];

/// Access to the objects below the key of an address.
#[derive(Debug)]
pub struct Gateway {
    transport: Transport,
    scope: Scope,
    requests: Semaphore,
}

#[derive(Debug)]
struct Scope {
    bucket: String,
    /// Ends with a slash.
    prefix: String,
    is_read_only: bool,
}

/// A request that is within the scope.
#[derive(Debug)]
struct Allowed {
    method: Method,
    key: String,
    query: Vec<(&'static str, String)>,
    body: Bytes,
}

impl Scope {
    /// Servers and URL parsers resolve dot segments, and some take a backslash for a slash.
    fn contains(&self, key: &str) -> bool {
        key.strip_prefix(&self.prefix).is_some_and(|rest| {
            rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
                && rest.split('/').all(|segment| segment != "." && segment != "..")
        })
    }

    fn check(&self, head: &Parts, mut body: Bytes) -> Option<Allowed> {
        let decode = |text: &str| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
        let path = decode(head.uri.path())?;
        let (bucket, key) = path.strip_prefix('/').map(|it| it.split_once('/').unwrap_or((it, "")))?;
        let method = [Method::Get, Method::Head, Method::Put, Method::Post, Method::Delete]
            .into_iter()
            .find(|it| it.to_str() == head.method)?;
        let known: &[&str] = match (key, method) {
            ("", Method::Get) => &LIST_PARAMETERS,
            ("", _) => &["delete"],
            _ => &OBJECT_PARAMETERS,
        };
        let mut query = BTreeMap::new();
        for pair in head.uri.query().unwrap_or_default().split('&').filter(|it| !it.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            query.insert(*known.iter().find(|it| **it == name)?, decode(value)?);
        }
        let is_inside = match (key, method) {
            ("", Method::Get) => self.contains(query.get("prefix")?),
            ("", Method::Post) if query.contains_key("delete") => {
                body = self.deletion(&body)?;
                true
            }
            _ => self.contains(key),
        };
        let is_permitted = !self.is_read_only || matches!(method, Method::Get | Method::Head);
        (bucket == self.bucket && is_inside && is_permitted).then(|| Allowed {
            method,
            key: key.to_owned(),
            query: query.into_iter().collect(),
            body,
        })
    }

    /// Writes the body of `DeleteObjects` again, so that the server cannot read other keys in it.
    fn deletion(&self, body: &[u8]) -> Option<Bytes> {
        let objects = xml::read(body, "Delete", |root| {
            let key = |object| xml::text(object, "Key").filter(|key| self.contains(key));
            xml::all(root, "Object")
                .map(|it| Some(format!("<Object><Key>{}</Key></Object>", xml::escaped(&key(it)?))))
                .collect::<Option<String>>()
        });
        Some(format!("<Delete><Quiet>true</Quiet>{}</Delete>", objects.ok()?).into())
    }
}

impl Gateway {
    /// Creates a gateway. `variables` take the place of the `AWS_*` environment variables.
    ///
    /// # Errors
    ///
    /// Fails if there are no credentials, or the endpoint or proxy is invalid.
    pub fn new(
        address: &Address,
        variables: BTreeMap<String, String>,
        is_read_only: bool,
    ) -> Result<Self, SettingsError> {
        let prefix = format!("{}/", address.key().trim_end_matches('/'));
        let scope = Scope { bucket: address.bucket.clone(), prefix, is_read_only };
        Ok(Self {
            transport: Transport::new(address, variables)?,
            scope,
            requests: Semaphore::new(MAX_REQUESTS),
        })
    }

    /// Returns the server's response to a request, or 403 if the request is outside the prefix.
    pub async fn forward(&self, request: http::Request<Incoming>) -> Response<Body> {
        let (_permit, (head, body)) = (self.requests.acquire().await, request.into_parts());
        let Ok(body) = Limited::new(body, MAX_BODY_SIZE).collect().await else {
            return error(StatusCode::BAD_REQUEST, "IncompleteBody", "the body is incomplete or too large");
        };
        let Some(Allowed { method, key, query, body }) = self.scope.check(&head, body.to_bytes()) else {
            return error(StatusCode::FORBIDDEN, "AccessDenied", "the gateway does not allow this request");
        };
        let mut request =
            Request { query, is_work: method == Method::Post, ..Request::new("forward", method, &key) };
        if let Some(range) = crate::bucket::text(&head.headers, http::header::RANGE) {
            request = request.header("range", range);
        }
        if matches!(method, Method::Put | Method::Post) {
            request = request.payload(Payload::Bytes(body));
        }
        match self.transport.open(&request).await {
            Ok(response) => response.map(|body| body.map_err(std::io::Error::other).boxed_unsync()),
            Err(cause) => {
                let code =
                    if let Cause::Refused { code, .. } = &cause { code.clone() } else { String::new() };
                let failure = self.transport.error(request.operation, &key, cause);
                let status = failure.status().unwrap_or(StatusCode::BAD_GATEWAY);
                error(status, &code, &gantry_model::error::chain(&failure))
            }
        }
    }
}

fn error(status: StatusCode, code: &str, message: &str) -> Response<Body> {
    let (code, message) = (xml::escaped(code), xml::escaped(message));
    let body = Full::from(format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"));
    let mut response = Response::new(body.map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateway_allows_only_requests_below_its_prefix() {
        let is_allowed = |line: &str, body: &str, is_read_only| {
            let (method, uri) = line.split_once(' ').unwrap();
            let head = http::Request::builder().method(method).uri(uri).body(()).unwrap().into_parts().0;
            let scope = Scope { bucket: "b".into(), prefix: "own/".into(), is_read_only };
            scope.check(&head, body.to_owned().into()).is_some()
        };
        let deletion = |key| {
            format!("<Delete><Object><Key>own/a</Key></Object><Object><Key>{key}</Key></Object></Delete>")
        };
        for line in ["GET /b/own/a", "HEAD /b/own/a", "GET /b?list-type=2&prefix=own%2Fa"] {
            assert!(is_allowed(line, "", true), "{line}");
        }
        for line in ["PUT /b/own/a?partNumber=1&uploadId=x", "POST /b/own/a?uploads=", "POST /b/?delete="] {
            assert!(
                is_allowed(line, &deletion("own/b"), false) && !is_allowed(line, &deletion("own/b"), true)
            );
        }
        for line in [
            "GET /b/other/a",
            "GET /b/owner",
            "GET /c/own/a",
            "GET /b/own/../other",
            "GET /b?list-type=2",
            "GET /b?list-type=2&prefix=own",
            "PUT /b/own/a?acl=",
            "DELETE /b",
            "POST /b?delete=",
        ] {
            assert!(!is_allowed(line, &deletion("other/a"), false), "{line}");
        }
    }
}
