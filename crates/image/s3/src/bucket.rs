//! Object operations on a bucket.

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, DATE, ETAG, LAST_MODIFIED};
use http::{HeaderMap, HeaderName};
use rusty_s3::Method;

use crate::address::Address;
use crate::error::{Cause, Error, Result, unless_missing};
use crate::settings::SettingsError;
use crate::transport::{Payload, Request, SIGNATURE_TTL, Transport};
use crate::xml;

/// Object metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The full key within the bucket.
    pub key: String,
    /// Size in bytes.
    pub size: u64,
    /// Modification time reported by the server, often rounded to whole seconds.
    pub modified: SystemTime,
    /// The `ETag`, which changes with the content.
    pub version: String,
}

/// A small object with its content.
#[derive(Clone, Debug)]
pub struct Document {
    /// The object's metadata.
    pub object: Object,
    /// Time since the last modification, measured by the server's clock.
    pub age: Duration,
    /// The complete object body.
    pub content: Vec<u8>,
}

/// A precondition for a write. If the precondition does not hold, the server responds with 412 or 409. Some
/// servers ignore preconditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// No precondition.
    Always,
    /// The key must not exist (`If-None-Match: *`).
    Absent,
    /// The existing object must have this `ETag` (`If-Match`).
    Version(&'a str),
}

/// A non-recursive listing of a prefix.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// Objects directly under the prefix.
    pub objects: Vec<Object>,
    /// Common prefixes, each with a trailing slash.
    pub dirs: Vec<String>,
}

/// A client for one bucket. Operations are retried after transient failures. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub(crate) transport: Arc<Transport>,
    /// The delete requests that got no response from the server. Maps each object key to the time at which
    /// the request expires.
    pending_deletes: Arc<Mutex<HashMap<String, Instant>>>,
}

impl Bucket {
    /// Creates a client for the bucket in `address` without contacting the server.
    ///
    /// # Errors
    ///
    /// Fails if no credentials are found, an AWS settings file or CA bundle is unreadable, or the endpoint or
    /// proxy is invalid.
    pub fn open(address: &Address) -> std::result::Result<Bucket, SettingsError> {
        Ok(Bucket {
            transport: Arc::new(Transport::new(address, Default::default())?),
            pending_deletes: Arc::default(),
        })
    }

    /// Returns an object's metadata, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable, rejects the request, or omits the size or modification time.
    pub async fn head(&self, key: &str) -> Result<Option<Object>> {
        let request = Request::new("look up", Method::Head, key);
        let Some(answer) = unless_missing(self.transport.call(&request).await)? else { return Ok(None) };
        let size = text(&answer.headers, CONTENT_LENGTH).and_then(|text| text.parse().ok());
        self.described(&request, &answer.headers, size).map(Some)
    }

    /// Reads a small object into memory, or returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable or rejects the request, or the response is malformed or exceeds 16
    /// MiB.
    pub async fn get(&self, key: &str) -> Result<Option<Document>> {
        let request = Request::new("read", Method::Get, key);
        let Some(answer) = unless_missing(self.transport.call(&request).await)? else { return Ok(None) };
        let object = self.described(&request, &answer.headers, Some(answer.body.len() as u64))?;
        let now = time(&answer.headers, DATE).unwrap_or_else(SystemTime::now);
        let age = now.duration_since(object.modified).unwrap_or_default();
        Ok(Some(Document { object, age, content: answer.body }))
    }

    fn described(&self, request: &Request<'_>, headers: &HeaderMap, size: Option<u64>) -> Result<Object> {
        let (Some(size), Some(modified)) = (size, time(headers, LAST_MODIFIED)) else {
            return Err(self.failed(
                request,
                Cause::Protocol("missing Content-Length or Last-Modified header".to_owned()),
            ));
        };
        let version = text(headers, ETAG).unwrap_or_default().to_owned();
        Ok(Object { key: request.key.to_owned(), size, modified, version })
    }

    pub(crate) fn failed(&self, request: &Request<'_>, cause: Cause) -> Error {
        self.transport.error(request.operation, request.key, cause)
    }

    /// Writes a small object.
    ///
    /// # Errors
    ///
    /// Fails if `condition` does not hold, or the server is unreachable or rejects the request.
    pub async fn put(&self, key: &str, content: Bytes, condition: Condition<'_>) -> Result<()> {
        let request = Request::new("write", Method::Put, key).payload(Payload::Bytes(content));
        let request = match condition {
            Condition::Always => request,
            Condition::Absent => request.header("if-none-match", "*"),
            Condition::Version(version) => request.header("if-match", version),
        };
        self.transport.call(&request).await.map(drop)
    }

    /// Deletes an object if it exists.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable or rejects the request. After a timeout the deletion may still take
    /// effect; see [`Bucket::pending_delete`].
    pub async fn delete(&self, key: &str) -> Result<()> {
        let done = unless_missing(self.transport.call(&Request::new("remove", Method::Delete, key)).await);
        let is_open = match &done {
            Ok(answer) => answer.as_ref().is_some_and(|answer| answer.has_straggler),
            Err(error) => {
                matches!(error.cause, Cause::Silent(_)) || error.status().is_some_and(|it| it == 504)
            }
        };
        if is_open {
            self.pending_deletes().insert(key.to_owned(), Instant::now() + SIGNATURE_TTL);
        }
        done.map(drop)
    }

    /// If a request to delete `key` got no response, returns the time left until that request expires. Until
    /// then, the server could still execute the request and delete a new object written to `key`. Returns
    /// `None` if there is no such request.
    pub fn pending_delete(&self, key: &str) -> Option<Duration> {
        self.pending_deletes().get(key).map(|until| until.saturating_duration_since(Instant::now()))
    }

    fn pending_deletes(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        let mut doubts = self.pending_deletes.lock();
        doubts.retain(|_, until| *until > Instant::now());
        doubts
    }

    /// Lists the objects and common prefixes directly under `prefix`. On some servers, listings are only
    /// eventually consistent.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable, rejects the request, or returns a malformed or incomplete listing.
    pub async fn list(&self, prefix: &str) -> Result<Listing> {
        let (mut listing, mut token) = (Listing::default(), None);
        loop {
            let mut request = Request::new("list", Method::Get, "").query("list-type", 2);
            request = request.query("prefix", prefix).query("delimiter", "/");
            if let Some(token) = &token {
                request = request.query("continuation-token", token);
            }
            let answer = self.transport.call(&request).await;
            let failed = |cause| self.transport.error("list", prefix, cause);
            let answer = answer.map_err(|error| Error { attempts: error.attempts, ..failed(error.cause) })?;
            // Reject a truncated page without a new continuation token: it would look complete or loop
            // forever.
            let next = xml::read(&answer.body, "ListBucketResult", |page| {
                for node in xml::all(page, "Contents") {
                    listing.objects.push(listed(node)?);
                }
                let dirs = xml::all(page, "CommonPrefixes");
                listing.dirs.extend(dirs.filter_map(|node| xml::text(node, "Prefix")));
                let next =
                    xml::text(page, "NextContinuationToken").filter(|next| Some(next) != token.as_ref());
                if xml::is_truncated(page) { next.map(Some) } else { Some(None) }
            });
            token = next.map_err(failed)?;
            if token.is_none() {
                return Ok(listing);
            }
        }
    }

    /// Returns a presigned download URL that is valid for [`SIGNATURE_TTL`].
    ///
    /// # Errors
    ///
    /// Fails if the public endpoint and `key` do not form a valid URL.
    pub fn signed_address(&self, key: &str) -> Result<String> {
        let request = Request::new("presign a URL for", Method::Get, key);
        self.transport.public(&request).map_err(|cause| self.failed(&request, cause))
    }
}

fn listed(node: roxmltree::Node<'_, '_>) -> Option<Object> {
    Some(Object {
        key: xml::text(node, "Key")?,
        size: xml::text(node, "Size")?.parse().ok()?,
        modified: xml::text(node, "LastModified")?.parse::<jiff::Timestamp>().ok()?.try_into().ok()?,
        version: xml::text(node, "ETag").unwrap_or_default(),
    })
}

pub(crate) fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

fn time(headers: &HeaderMap, name: HeaderName) -> Option<SystemTime> {
    let parser = jiff::fmt::rfc2822::DateTimeParser::new();
    parser.parse_timestamp(text(headers, name)?).ok()?.try_into().ok()
}
