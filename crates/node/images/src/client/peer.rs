//! Registry-to-registry client, used for pull-through caching and replication.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use gantry_http_client::{ChunkStream, Error as HttpError, Source};
use gantry_model::digest::Digest;
use gantry_model::reference::Reference;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::{
    Access, Client, ClientError, Registries, RegistryAuth, Request, Result, Upload, backoff, header,
};
use crate::oci::{self, DOCKER_INDEX, DOCKER_MANIFEST, Index, OCI_INDEX, OCI_MANIFEST};

/// Header that marks a request as replication traffic. The receiver does not replicate such changes again,
/// which prevents a loop when two registries replicate to each other.
pub const REPLICATED_HEADER: HeaderName = HeaderName::from_static("gantry-replicated");

/// A repository in a remote registry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Peer(Arc<Client>);

fn unless_missing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(ClientError::NotFound { .. } | ClientError::NoBlob { .. }) => Ok(None),
        other => other.map(Some),
    }
}

impl Peer {
    /// Opens a repository with pull access.
    ///
    /// # Errors
    ///
    /// Fails if probing the registry to choose between HTTPS and HTTP fails.
    pub async fn source(
        name: &Reference,
        auth: Option<RegistryAuth>,
        ways: &Arc<Registries>,
    ) -> Result<Peer> {
        Ok(Peer(Arc::new(Client::open(name, Access::Pull, auth, ways).await?)))
    }

    /// Opens a repository with pull and push access.
    ///
    /// # Errors
    ///
    /// Fails if probing the registry to choose between HTTPS and HTTP fails.
    pub async fn target(
        name: &Reference,
        auth: Option<RegistryAuth>,
        ways: &Arc<Registries>,
    ) -> Result<Peer> {
        Ok(Peer(Arc::new(Client::open(name, Access::Push, auth, ways).await?)))
    }

    /// Resolves a tag or digest to a manifest digest, or `None` if it does not exist. Uses HEAD, which Docker
    /// Hub does not count as a pull.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable, denies access or returns an unexpected status.
    pub async fn digest(&self, selector: &str) -> Result<Option<Digest>> {
        let accept = header(&format!("{OCI_INDEX}, {DOCKER_INDEX}, {OCI_MANIFEST}, {DOCKER_MANIFEST}"));
        let (url, headers) =
            (self.0.url(&format!("manifests/{selector}")), HeaderMap::from_iter([(ACCEPT, accept)]));
        let answer = self.0.call(Request { method: Method::HEAD, url, headers, body: &Upload::Empty }).await;
        let Some(answer) = unless_missing(answer)? else { return Ok(None) };
        let told = answer.headers().get("docker-content-digest").and_then(|value| value.to_str().ok());
        match told.and_then(|text| Digest::parse(text).ok()) {
            Some(digest) => Ok(Some(digest)),
            None => Ok(self.manifest(selector).await?.map(|(_, content)| Digest::from_content(&content))),
        }
    }

    /// Fetches a manifest's media type and content, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable or denies access, or the manifest is too large or does not match
    /// the requested digest.
    pub async fn manifest(&self, selector: &str) -> Result<Option<(String, Vec<u8>)>> {
        let fetched = unless_missing(self.0.manifest(selector).await)?;
        Ok(fetched.map(|fetched| (fetched.media_type, fetched.content)))
    }

    /// Lists all tags, or returns `None` if the repository does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable, denies access, or returns an invalid or oversized list.
    pub async fn tags(&self) -> Result<Option<Vec<String>>> {
        unless_missing(self.0.tags().await)
    }

    /// Lists the referrers of `subject`. The list is empty if the registry lacks the referrers API.
    ///
    /// # Errors
    ///
    /// Fails if transient errors persist after retries, or a page is oversized or cannot be followed.
    pub async fn referrers(&self, subject: &Digest) -> Result<Vec<Digest>> {
        let pages = self.0.referrers(subject).await?.unwrap_or_default();
        let pages = pages.iter().filter_map(|page| oci::read::<Index>(page).ok());
        Ok(pages.flat_map(|page| page.manifests).map(|entry| entry.digest).collect())
    }

    /// Returns whether the repository contains a blob.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable, denies access or returns an unexpected status.
    pub async fn has_blob(&self, digest: &Digest) -> Result<bool> {
        self.0.has_blob(digest).await
    }

    /// Starts downloading a blob. Returns the blob's size, if known, and a stream of its content. Returns
    /// `None` if the blob does not exist. The stream resumes after interruptions but does not verify the
    /// digest.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable, denies access or sends an invalid redirect.
    pub async fn blob(&self, digest: Digest) -> Result<Option<(Option<u64>, ChunkStream)>> {
        let Some((answer, _)) = unless_missing(self.0.blob(&digest, 0).await)? else { return Ok(None) };
        let size = answer.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let download =
            Download { client: Arc::clone(&self.0), digest, offset: 0, body: Some(answer.into_body()) };
        let pieces = stream::try_unfold(download, |mut download| async move {
            Ok(download.next().await.map_err(io::Error::other)?.map(|piece| (piece, download)))
        });
        Ok(Some((size, pieces.boxed())))
    }

    /// Uploads a blob. `open` is called on each attempt to stream the content.
    ///
    /// # Errors
    ///
    /// Fails if the stream fails, or the registry is unreachable, denies access or rejects the blob.
    pub async fn put_blob(
        &self,
        digest: &Digest,
        size: u64,
        open: impl Fn() -> ChunkStream + Send + Sync + 'static,
    ) -> Result<()> {
        let Some(location) = self.0.start_upload(digest, None).await? else { return Ok(()) };
        let body = Upload::Stream { source: Source(Box::new(open)), size, sent: Default::default() };
        self.0.upload(&location, digest, &body).await
    }

    /// Stores a manifest under a tag or its digest.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable, denies access or rejects the manifest.
    pub async fn put_manifest(&self, selector: &str, media_type: &str, content: Vec<u8>) -> Result<()> {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, header(media_type))]);
        self.change(Method::PUT, selector, headers, &Upload::Bytes(content.into())).await
    }

    /// Deletes a tag or manifest if it exists. Returns `false` if the registry does not support the deletion.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable, denies access or returns an unexpected status.
    pub async fn delete(&self, selector: &str) -> Result<bool> {
        self.0.authorizer.add_scope(format!("repository:{}:delete", self.0.reference.path()));
        match unless_missing(self.change(Method::DELETE, selector, HeaderMap::new(), &Upload::Empty).await) {
            Err(ClientError::Http(HttpError::Status {
                status: StatusCode::METHOD_NOT_ALLOWED | StatusCode::BAD_REQUEST,
                ..
            })) => Ok(false),
            other => other.map(|_| true),
        }
    }

    async fn change(
        &self,
        method: Method,
        selector: &str,
        mut headers: HeaderMap,
        body: &Upload,
    ) -> Result<()> {
        headers.insert(REPLICATED_HEADER, HeaderValue::from_static("1"));
        let request = Request {
            method: method.clone(),
            url: self.0.url(&format!("manifests/{selector}")),
            headers,
            body,
        };
        let url = request.url.clone();
        match self.0.call(request).await?.status() {
            status if status.is_success() => Ok(()),
            status => {
                Err(ClientError::Protocol { url, what: format!("unexpected status {status} for {method}") })
            }
        }
    }
}

struct Download {
    client: Arc<Client>,
    digest: Digest,
    offset: u64,
    body: Option<Incoming>,
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        let mut attempt = 0;
        loop {
            match self.attempt().await {
                Err(error) if attempt < error.retries() => backoff(&error, attempt).await,
                other => return other,
            }
            attempt += 1;
        }
    }

    async fn attempt(&mut self) -> Result<Option<Bytes>> {
        let url = || self.client.url(&format!("blobs/{}", self.digest));
        let mut body = match self.body.take() {
            Some(body) => body,
            None => match self.client.blob(&self.digest, self.offset).await? {
                (answer, start) if start == self.offset => answer.into_body(),
                _ => {
                    return Err(ClientError::Protocol {
                        url: url(),
                        what: "the server ignored the Range header".to_owned(),
                    });
                }
            },
        };
        let (method, timeout) = (Method::GET, self.client.transport.response_timeout());
        let piece = match tokio::time::timeout(timeout, body.frame()).await {
            Err(_) => {
                return Err(HttpError::Timeout { method, url: url(), seconds: timeout.as_secs() }.into());
            }
            Ok(Some(Err(error))) => {
                return Err(HttpError::Broken { method, url: url(), source: error.into() }.into());
            }
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(None) => return Ok(None),
        };
        self.offset += piece.len() as u64;
        self.body = Some(body);
        Ok(Some(piece))
    }
}
