//! A bucket holds objects by their keys.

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

/// What a server says about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Its key.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// When it was written, by the server's clock. Many servers count whole seconds.
    pub modified: SystemTime,
    /// Its `ETag`, which changes with its content.
    pub version: String,
}

/// A small object with its content.
#[derive(Clone, Debug)]
pub struct Document {
    /// The object.
    pub object: Object,
    /// Its age, by the server's clock alone.
    pub age: Duration,
    /// Its content.
    pub content: Vec<u8>,
}

/// What a key must hold for a write to succeed. Otherwise the server answers 412 or 409. Some servers ignore this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// Anything.
    Always,
    /// Nothing.
    Absent,
    /// An object of this version.
    Version(&'a str),
}

/// What is directly below a prefix.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The objects.
    pub objects: Vec<Object>,
    /// The longer prefixes, each with its slash.
    pub dirs: Vec<String>,
}

/// A bucket. Each operation is repeated after failures that may pass. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub(crate) transport: Arc<Transport>,
    /// Keys whose removal may still be on its way, each with the time at which that request expires.
    pending_deletes: Arc<Mutex<HashMap<String, Instant>>>,
}

impl Bucket {
    /// The bucket of an address. This reads the settings, and sends nothing.
    pub fn open(address: &Address) -> std::result::Result<Bucket, SettingsError> {
        Ok(Bucket { transport: Arc::new(Transport::new(address)?), pending_deletes: Arc::default() })
    }

    /// Describes an object.
    pub async fn head(&self, key: &str) -> Result<Option<Object>> {
        let request = Request::new("look for", Method::Head, key);
        let Some(answer) = unless_missing(self.transport.call(&request).await)? else { return Ok(None) };
        let size = text(&answer.headers, CONTENT_LENGTH).and_then(|text| text.parse().ok());
        self.described(&request, &answer.headers, size).map(Some)
    }

    /// Reads a small object.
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
            return Err(self.failed(request, Cause::Protocol("the object has no size or no time".to_owned())));
        };
        let version = text(headers, ETAG).unwrap_or_default().to_owned();
        Ok(Object { key: request.key.to_owned(), size, modified, version })
    }

    pub(crate) fn failed(&self, request: &Request<'_>, cause: Cause) -> Error {
        self.transport.error(request.operation, request.key, cause)
    }

    /// Writes a small object.
    pub async fn put(&self, key: &str, content: Bytes, condition: Condition<'_>) -> Result<()> {
        let request = Request::new("write", Method::Put, key).payload(Payload::Bytes(content));
        let request = match condition {
            Condition::Always => request,
            Condition::Absent => request.header("if-none-match", "*"),
            Condition::Version(version) => request.header("if-match", version),
        };
        self.transport.call(&request).await.map(drop)
    }

    /// Removes an object, if it is there.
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

    /// For how long a removal of this key that got no answer may still happen. It would take a new object along.
    pub fn pending_delete(&self, key: &str) -> Option<Duration> {
        self.pending_deletes().get(key).map(|until| until.saturating_duration_since(Instant::now()))
    }

    fn pending_deletes(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        let mut doubts = self.pending_deletes.lock();
        doubts.retain(|_, until| *until > Instant::now());
        doubts
    }

    /// Lists what is directly below a prefix. Some servers show changes only after a while.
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
            // A list that ends too early must not look complete, and one that stands still must not go on for ever.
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

    /// An address at which anybody can read an object within [`SIGNATURE_TTL`].
    pub fn signed_address(&self, key: &str) -> Result<String> {
        let request = Request::new("sign the address of", Method::Get, key);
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
