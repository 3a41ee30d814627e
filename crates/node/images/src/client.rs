//! An OCI distribution client for one repository.
//!
//! It handles authentication challenges, follows download redirects and retries transient failures with
//! backoff. Credentials are sent only to the registry and its token server, never to another redirect target.

use crate::oci::{DOCKER_INDEX, DOCKER_MANIFEST, Descriptor, MAX_MANIFEST, OCI_INDEX, OCI_MANIFEST};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_http_client::{
    Config, Endpoint, Error as HttpError, MAX_REDIRECTS, Response as HttpResponse, Security, Transport,
    Upload, fetch_from, is_loopback, range_starts_at, resolve_url,
};
use gantry_model::backoff::Backoff;
use gantry_model::digest::Digest;
use gantry_model::reference::Reference;
use gantry_model::url::without_secrets as shown;
use http::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue, LINK, LOCATION, RANGE,
    RETRY_AFTER,
};
use http::{Method, StatusCode, Uri};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

mod auth;
mod challenge;
mod documents;
mod error;
mod login;
mod peer;
mod registries;
mod search;
mod token;

pub(crate) use auth::Credentials;
pub use auth::RegistryAuth;
pub(crate) use documents::Documents;
pub use error::ClientError;
pub use login::login;
pub use peer::{Peer, REPLICATED_HEADER};
pub use registries::{Mirror, MirrorError, Refusal, Registries};
pub use search::{SearchResult, search};

use challenge::Challenge;
use token::{Authorizer, ChallengeOutcome};

/// Maximum number of tags listed per repository.
const MAX_TAGS: usize = 100_000;
/// Maximum number of retries after the first attempt.
pub(crate) const MAX_RETRIES: u32 = 5;

type Result<T> = std::result::Result<T, ClientError>;

/// A raw manifest fetched from a registry.
#[derive(Clone, Debug)]
pub(crate) struct FetchedManifest {
    pub media_type: String,
    pub digest: Digest,
    pub content: Vec<u8>,
}

/// The access a client needs, which determines its token scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Pull,
    Push,
    Login,
}

/// A registry client for a single repository.
#[derive(Debug)]
pub(crate) struct Client {
    transport: Transport,
    authorizer: Authorizer,
    /// Base URL of the registry: `scheme://host[:port]`.
    base: String,
    security: Security,
    reference: Reference,
    registries: Arc<Registries>,
    /// Identifies the credentials that the client was created with.
    pub credentials: Credentials,
    /// The documents that were fetched since [`Client::recording`], or those of [`Client::offline`].
    documents: Option<Mutex<Documents>>,
    /// Whether the client answers from `documents` and sends no requests.
    pub is_offline: bool,
}

struct Request<'a> {
    method: Method,
    url: String,
    headers: HeaderMap,
    body: &'a Upload,
}

impl Client {
    /// Creates a client for the registry named in `reference`.
    pub fn open<'a>(
        reference: &'a Reference,
        access: Access,
        auth: Option<RegistryAuth>,
        registries: &'a Arc<Registries>,
    ) -> BoxFuture<'a, Result<Client>> {
        Box::pin(async move {
            let origin = registries.origin(reference.domain());
            Client::at(origin, reference, access, auth, registries).await
        })
    }

    /// Creates a client for a mirror. The client is anonymous, because the user's credentials are meant only
    /// for the upstream registry.
    pub async fn at_mirror(
        mirror: Endpoint,
        reference: &Reference,
        registries: &Arc<Registries>,
    ) -> Result<Client> {
        Client::at(mirror, reference, Access::Pull, None, registries).await
    }

    /// Creates a client that has only the manifests, configuration and signatures that another node has sent.
    /// They are verified like a registry's.
    pub fn offline(reference: &Reference, documents: Documents, registries: &Arc<Registries>) -> Client {
        let endpoint = registries.origin(reference.domain());
        Client {
            authorizer: Authorizer::new(None, None, Access::Pull, endpoint.security),
            base: endpoint.host.clone(),
            security: endpoint.security,
            transport: Transport::new(endpoint, &registries.http),
            reference: reference.clone(),
            registries: Arc::clone(registries),
            credentials: Credentials::new(None),
            documents: Some(Mutex::new(documents)),
            is_offline: true,
        }
    }

    /// Makes the client keep the manifests, referrers and small blobs that it fetches.
    pub fn recording(mut self) -> Client {
        self.documents.get_or_insert_default();
        self
    }

    /// Returns the documents of an offline or recording client.
    pub fn documents(&self) -> Documents {
        self.documents.as_ref().map(|all| all.lock().clone()).unwrap_or_default()
    }

    fn record(&self, add: impl FnOnce(&mut Documents)) {
        if let Some(documents) = &self.documents {
            add(&mut documents.lock());
        }
    }

    /// Returns the documents if the client is offline.
    fn replayed(&self) -> Option<parking_lot::MutexGuard<'_, Documents>> {
        self.documents.as_ref().filter(|_| self.is_offline).map(Mutex::lock)
    }

    /// Returns whether this client talks to a mirror, or has its documents from another node.
    pub fn is_of_mirror(&self) -> bool {
        if self.is_offline {
            return true;
        }
        let host = self.base.split_once("://").map(|(_, host)| host);
        self.registries
            .before(self.reference.domain())
            .iter()
            .any(|mirror| Some(mirror.host.as_str()) == host)
    }

    async fn at(
        endpoint: Endpoint,
        reference: &Reference,
        access: Access,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
    ) -> Result<Client> {
        let scope = match access {
            Access::Pull => Some(format!("repository:{}:pull", reference.path())),
            Access::Push => Some(format!("repository:{}:pull,push", reference.path())),
            Access::Login => None,
        };
        let security = endpoint.security;
        let host = endpoint.host.clone();
        let transport = Transport::new(endpoint, &registries.http);
        let base = format!("{}://{host}", transport.scheme().await?);
        let plain_only_at = registries.has_tenants.load(Ordering::Relaxed).then(|| format!("{base}/"));
        let credentials = Credentials::new(auth.as_ref());
        let authorizer = Authorizer::new(auth, scope, access, security).with_plain_only_at(plain_only_at);
        let (reference, registries) = (reference.clone(), Arc::clone(registries));
        Ok(Client {
            transport,
            authorizer,
            base,
            security,
            reference,
            registries,
            credentials,
            documents: None,
            is_offline: false,
        })
    }

    /// Requests pull access to another repository as a source for blob mounts.
    pub fn add_source(&self, repository: &str) {
        self.authorizer.add_scope(format!("repository:{repository}:pull"));
    }

    fn url(&self, rest: &str) -> String {
        format!("{}/v2/{}/{rest}", self.base, self.reference.path())
    }

    fn repository(&self) -> String {
        self.reference.familiar_name()
    }

    /// Returns whether `url` has the same origin as the registry.
    fn is_own(&self, url: &str) -> bool {
        origin(url).is_some_and(|found| Some(found) == origin(&self.base))
    }

    /// Sends a request without following redirects. If the registry responds with an authentication
    /// challenge, authenticates and retries once. If the URL is outside the registry's origin, the request is
    /// sent without credentials.
    async fn once(&self, request: &Request<'_>) -> Result<HttpResponse> {
        if !self.is_own(&request.url) {
            return self.send(request, None).await;
        }
        let sent = self.authorizer.header(&self.transport).await?;
        let answer = self.send(request, sent.clone()).await?;
        if answer.status() != StatusCode::UNAUTHORIZED {
            return Ok(answer);
        }
        let challenges = Challenge::all(answer.headers());
        match self.authorizer.answer(&self.transport, &challenges, sent.as_ref()).await? {
            ChallengeOutcome::Anew => {}
            ChallengeOutcome::Nothing(None) => return Err(self.response_error(request, answer).await),
            ChallengeOutcome::Nothing(Some(reason)) => return Err(self.denied(reason.to_owned())),
        }
        let header = self.authorizer.header(&self.transport).await?;
        let answer = self.send(request, header).await?;
        match answer.status() {
            StatusCode::UNAUTHORIZED => Err(self.response_error(request, answer).await),
            _ => Ok(answer),
        }
    }

    async fn send(&self, request: &Request<'_>, authorization: Option<HeaderValue>) -> Result<HttpResponse> {
        if self.is_offline {
            let what = "the other node has sent an incomplete manifest".to_owned();
            return Err(ClientError::Protocol { url: shown(&request.url), what });
        }
        let mut headers = request.headers.clone();
        if let Some(value) = authorization {
            headers.insert(AUTHORIZATION, value);
        }
        Ok(self.transport.send(&request.method, &request.url, headers, request.body).await?)
    }

    fn denied(&self, message: String) -> ClientError {
        ClientError::Denied { access: self.authorizer.access(), repository: self.repository(), message }
    }

    /// Sends a request, retrying transient failures and converting error statuses into errors.
    fn call<'a>(&'a self, request: Request<'a>) -> BoxFuture<'a, Result<HttpResponse>> {
        Box::pin(async move {
            let mut attempt = 0;
            loop {
                let result = match self.once(&request).await {
                    Ok(answer) if is_fine(answer.status()) => return Ok(answer),
                    Ok(answer) => Err(self.response_error(&request, answer).await),
                    Err(error) => Err(error),
                };
                match result {
                    Err(error) if attempt < error.retries() => {
                        tracing::debug!(%error, attempt, "retrying a registry request");
                        backoff(&error, attempt).await;
                        attempt += 1;
                    }
                    other => return other,
                }
            }
        })
    }

    async fn response_error(&self, request: &Request<'_>, answer: HttpResponse) -> ClientError {
        let (status, retry_after) = (answer.status(), retry_after(answer.headers()));
        let message = error_message(answer, &self.transport).await;
        // HEAD responses have no body with an error message.
        let mut message = message.unwrap_or_else(|| match status {
            StatusCode::UNAUTHORIZED => "unauthorized: authentication required".to_owned(),
            StatusCode::FORBIDDEN => "denied: requested access to the resource is denied".to_owned(),
            _ => "no reason given".to_owned(),
        });
        if let Some(wait) = retry_after {
            message.push_str(&format!(" (retry after {} s)", wait.as_secs()));
        }
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => self.denied(message),
            StatusCode::NOT_FOUND if request.url.contains("/manifests/") => {
                ClientError::NotFound { reference: self.reference.familiar(), message }
            }
            _ => ClientError::Http(HttpError::Status {
                method: request.method.clone(),
                url: shown(&request.url),
                status,
                message,
                retry_after,
            }),
        }
    }

    /// Fetches a manifest or index by tag or digest. Content fetched by digest is verified.
    pub async fn manifest(&self, selector: &str) -> Result<FetchedManifest> {
        if let Some(documents) = self.replayed() {
            let message = "the other node has not sent it".to_owned();
            let reference = self.reference.familiar();
            return documents.manifest(selector).ok_or(ClientError::NotFound { reference, message });
        }
        let mut headers = HeaderMap::new();
        let accept = format!("{OCI_INDEX}, {DOCKER_INDEX}, {OCI_MANIFEST}, {DOCKER_MANIFEST}");
        headers.insert(ACCEPT, header(&accept));
        let url = self.url(&format!("manifests/{selector}"));
        let answer = self.follow(&url, headers).await?;
        let media_type = answer.headers().get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
        let media_type = media_type.split(';').next().unwrap_or_default().trim().to_owned();
        let content = read_limited(answer, MAX_MANIFEST, &url, &self.transport).await?;
        let digest = Digest::from_content(&content);
        if let Ok(wanted) = Digest::parse(selector)
            && wanted != digest
        {
            let what = format!("the manifest does not match its digest: expected {wanted}, got {digest}");
            return Err(ClientError::Protocol { url: shown(&url), what });
        }
        let fetched = FetchedManifest { media_type, digest, content };
        self.record(|documents| documents.add_manifest(selector, &fetched));
        Ok(fetched)
    }

    /// Lists all tags in the order that the registry returns them.
    pub async fn tags(&self) -> Result<Vec<String>> {
        let mut tags = Vec::new();
        let mut url = self.url("tags/list?n=1000");
        loop {
            let answer = self.follow(&url, HeaderMap::new()).await.map_err(|error| match error {
                ClientError::Http(HttpError::Status { status: StatusCode::NOT_FOUND, message, .. }) => {
                    ClientError::NotFound { reference: self.repository(), message }
                }
                other => other,
            })?;
            let next = next_page(answer.headers()).map(|next| self.page(&next, &url)).transpose()?;
            let content = read_limited(answer, MAX_MANIFEST, &url, &self.transport).await?;
            let wrong = |what: String| ClientError::Protocol { url: shown(&url), what };
            let page: TagList = serde_json::from_slice(&content)
                .map_err(|error| wrong(format!("invalid tag list: {error}")))?;
            // Empty pages that link to further pages could loop forever.
            let empty = page.tags.is_empty();
            tags.extend(page.tags);
            match next {
                Some(next) if !empty && tags.len() < MAX_TAGS => url = next,
                Some(_) => {
                    return Err(wrong(format!(
                        "cannot read the complete tag list: either the tag list exceeds {MAX_TAGS} tags, \
                         or the registry returned an empty page that links to further pages"
                    )));
                }
                None => return Ok(tags),
            }
        }
    }

    /// Returns the raw pages of the referrers index for `subject`, or `None` if the registry lacks the
    /// referrers API.
    pub async fn referrers(&self, subject: &Digest) -> Result<Option<Vec<Vec<u8>>>> {
        const MAX_PAGES: usize = 10;
        if let Some(documents) = self.replayed() {
            return Ok(documents.referrers(subject));
        }
        let (mut pages, mut next) = (Vec::new(), Some(self.url(&format!("referrers/{subject}"))));
        while let Some(url) = next.filter(|_| pages.len() < MAX_PAGES) {
            let answer = match self.follow(&url, HeaderMap::new()).await {
                // The specification requires 404, but older registries return various errors.
                Err(error) if pages.is_empty() && !error.is_transient() => return Ok(None),
                answer => answer?,
            };
            next = next_page(answer.headers()).map(|next| self.page(&next, &url)).transpose()?;
            pages.push(read_limited(answer, MAX_MANIFEST, &url, &self.transport).await?);
        }
        self.record(|documents| documents.add_referrers(subject, &pages));
        Ok(Some(pages))
    }

    /// Resolves the URL of the next page, which must have the registry's origin.
    fn page(&self, next: &str, base: &str) -> Result<String> {
        let url = self.absolute(next, base)?;
        match self.is_own(&url) {
            true => Ok(url),
            false => Err(ClientError::Protocol {
                url: shown(base),
                what: "the pagination link points to another host".to_owned(),
            }),
        }
    }

    /// Sends a GET request, following redirects and retrying transient failures.
    async fn follow(&self, url: &str, headers: HeaderMap) -> Result<HttpResponse> {
        let mut url = url.to_owned();
        for _ in 0..MAX_REDIRECTS {
            let headers = headers.clone();
            let request = Request { method: Method::GET, url: url.clone(), headers, body: &Upload::Empty };
            let answer = self.call(request).await?;
            match answer.status().is_redirection() {
                true => url = self.location(&answer, &url)?,
                false => return Ok(answer),
            }
        }
        Err(ClientError::Protocol { url: shown(&url), what: "too many redirects".to_owned() })
    }

    /// Requests a blob starting at byte `offset`. Returns the response and the blob offset at which the
    /// response body starts. If the server ignored the `Range` header, the returned offset is 0.
    pub async fn blob(&self, digest: &Digest, offset: u64) -> Result<(HttpResponse, u64)> {
        let mut url = self.url(&format!("blobs/{digest}"));
        for _ in 0..MAX_REDIRECTS {
            let mut headers = HeaderMap::new();
            if offset > 0 {
                headers.insert(RANGE, header(&format!("bytes={offset}-")));
            }
            let request = Request { method: Method::GET, url: url.clone(), headers, body: &Upload::Empty };
            let answer = self.once(&request).await?;
            match answer.status() {
                StatusCode::OK => return Ok((answer, 0)),
                StatusCode::PARTIAL_CONTENT if range_starts_at(&answer, offset) => {
                    return Ok((answer, offset));
                }
                StatusCode::RANGE_NOT_SATISFIABLE if offset > 0 => {
                    let what =
                        "cannot resume the download: the registry reports that the blob is shorter than \
                         the data already downloaded"
                            .to_owned();
                    return Err(ClientError::Protocol { url: shown(&url), what });
                }
                StatusCode::NOT_FOUND => {
                    return Err(ClientError::NoBlob { digest: *digest, repository: self.repository() });
                }
                status if status.is_redirection() => url = self.location(&answer, &url)?,
                _ => return Err(self.response_error(&request, answer).await),
            }
        }
        Err(ClientError::Protocol { url: shown(&url), what: "too many redirects".to_owned() })
    }

    /// Requests a layer like [`Client::blob`]. If the registry returns a permanent error, tries the external
    /// URLs in the layer's descriptor. External servers receive no credentials. The downloaded content is
    /// verified as usual.
    pub async fn layer(&self, layer: &Descriptor, offset: u64) -> Result<(HttpResponse, u64)> {
        let mut refused = match self.blob(&layer.digest, offset).await {
            Err(error) if !layer.urls.is_empty() && !error.is_transient() => error,
            other => return other,
        };
        let is_public_only = self.registries.http.is_public_only || self.has_tenants();
        let config = Config { is_public_only, ..self.registries.http.clone() };
        for url in &layer.urls {
            match fetch_from(url, offset, &config).await {
                Err(error) => refused = error.into(),
                Ok(found) => return Ok(found),
            }
        }
        Err(refused)
    }

    /// Reads a whole small blob and verifies it.
    pub async fn small_blob(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        if let Some(documents) = self.replayed() {
            let blob = documents.blob(digest).filter(|blob| blob.len() as u64 <= limit);
            return blob
                .ok_or_else(|| ClientError::NoBlob { digest: *digest, repository: self.repository() });
        }
        let url = self.url(&format!("blobs/{digest}"));
        let mut attempt = 0;
        loop {
            let result = match self.blob(digest, 0).await {
                Ok((answer, _)) => read_limited(answer, limit, &url, &self.transport).await,
                Err(error) => Err(error),
            };
            match result {
                Ok(content) if Digest::from_content(&content) == *digest => {
                    self.record(|documents| documents.add_blob(&content));
                    return Ok(content);
                }
                Ok(content) => {
                    let what = format!(
                        "the blob does not match its digest: expected {digest}, got {}",
                        Digest::from_content(&content)
                    );
                    return Err(ClientError::Protocol { url: shown(&url), what });
                }
                Err(error) if attempt < error.retries() => backoff(&error, attempt).await,
                Err(error) => return Err(error),
            }
            attempt += 1;
        }
    }

    /// Returns a layer's size in bytes from the server's `Content-Length`.
    pub async fn blob_size(&self, layer: &Descriptor) -> Result<u64> {
        let (answer, _) = self.layer(layer, 0).await?;
        let length = answer.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        length.ok_or_else(|| ClientError::Protocol {
            url: self.url(&format!("blobs/{}", layer.digest)),
            what: "neither the manifest nor the registry specifies the blob's size".to_owned(),
        })
    }

    /// Returns whether the repository contains the blob.
    pub async fn has_blob(&self, digest: &Digest) -> Result<bool> {
        let url = self.url(&format!("blobs/{digest}"));
        let request = Request { method: Method::HEAD, url, headers: HeaderMap::new(), body: &Upload::Empty };
        match self.call(request).await {
            Ok(_) => Ok(true),
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Starts a blob upload and returns the upload URL. Returns `None` if no upload is needed because the
    /// registry mounted the blob from the repository `source`.
    pub async fn start_upload(&self, digest: &Digest, source: Option<&str>) -> Result<Option<String>> {
        let mut url = self.url("blobs/uploads/");
        if let Some(source) = source {
            url.push_str(&format!("?mount={digest}&from={source}"));
        }
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        let request = Request { method: Method::POST, url: url.clone(), headers, body: &Upload::Empty };
        let answer = self.call(request).await?;
        match answer.status() {
            StatusCode::CREATED => Ok(None),
            StatusCode::ACCEPTED => self.location(&answer, &url).map(Some),
            status => Err(ClientError::Protocol {
                url: shown(&url),
                what: format!("expected status 201 or 202, got {status}"),
            }),
        }
    }

    /// Uploads a whole blob to the URL returned by [`Client::start_upload`].
    pub async fn upload(&self, location: &str, digest: &Digest, body: &Upload) -> Result<()> {
        let separator = if location.contains('?') { '&' } else { '?' };
        let url = format!("{location}{separator}digest={digest}");
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert(CONTENT_LENGTH, HeaderValue::from(body.size()));
        let request = Request { method: Method::PUT, url, headers, body };
        let answer = self.once(&request).await?;
        match answer.status().is_success() {
            true => Ok(()),
            false => Err(self.response_error(&request, answer).await),
        }
    }

    /// Stores a manifest under a tag or its digest.
    pub async fn put_manifest(&self, selector: &str, media_type: &str, content: &[u8]) -> Result<()> {
        self.put_referrer(selector, media_type, content).await.map(drop)
    }

    /// Stores a manifest that has a subject. Returns whether the registry supports the referrers API.
    pub async fn put_referrer(&self, selector: &str, media_type: &str, content: &[u8]) -> Result<bool> {
        let body = Upload::Bytes(Bytes::copy_from_slice(content));
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, header(media_type));
        headers.insert(CONTENT_LENGTH, HeaderValue::from(body.size()));
        let url = self.url(&format!("manifests/{selector}"));
        let answer = self.call(Request { method: Method::PUT, url, headers, body: &body }).await?;
        Ok(answer.headers().contains_key("oci-subject"))
    }

    /// Resolves the response's `Location` header against `base`.
    fn location(&self, answer: &HttpResponse, base: &str) -> Result<String> {
        let wrong = |what: &str| ClientError::Protocol { url: shown(base), what: what.to_owned() };
        let value = answer.headers().get(LOCATION).ok_or_else(|| wrong("no Location header"))?;
        let text = value.to_str().map_err(|_| wrong("Location is not ASCII"))?;
        self.absolute(text, base)
    }

    /// Resolves a server-provided URL against `base`. If the registry uses verified HTTPS, plain HTTP URLs
    /// are rejected. If the node has tenants and the registry is on a loopback address, plain HTTP URLs that
    /// point to another server are also rejected.
    fn absolute(&self, text: &str, base: &str) -> Result<String> {
        let url = resolve_url(text, base)?;
        if self.security == Security::Verified && url.starts_with("http://") {
            let what = "refusing to follow a redirect from https to http".to_owned();
            return Err(ClientError::Protocol { url: shown(base), what });
        }
        // Prevent SSRF: any tenant can publish a loopback port and redirect the daemon to services that only
        // the host can reach.
        let is_local = origin(&self.base).is_some_and(|(_, host, _)| is_loopback(&host));
        if self.has_tenants() && is_local && url.starts_with("http://") && !self.is_own(&url) {
            let what = "refusing to follow a redirect from a loopback registry to another server without TLS. This node has users or scoped sockets, so the redirect must use https";
            return Err(ClientError::Protocol { url: shown(base), what: what.to_owned() });
        }
        Ok(url)
    }

    fn has_tenants(&self) -> bool {
        self.registries.has_tenants.load(Ordering::Relaxed)
    }
}

/// One page of a repository's tag list.
#[derive(serde::Deserialize)]
struct TagList {
    #[serde(default, deserialize_with = "gantry_model::nullable")]
    tags: Vec<String>,
}

/// Extracts the URL from `Link: <…>; rel="next"` (RFC 8288).
fn next_page(headers: &HeaderMap) -> Option<String> {
    let text = headers.get(LINK)?.to_str().ok()?;
    let (address, parameters) = text.trim().strip_prefix('<')?.split_once('>')?;
    parameters.replace('"', "").contains("rel=next").then(|| address.to_owned())
}

/// Returns a URL's origin as `(uses TLS, host, port)`. Origins are compared to decide whether a request may
/// carry credentials.
fn origin(url: &str) -> Option<(bool, String, u16)> {
    let uri: Uri = url.parse().ok()?;
    let tls = uri.scheme_str()? == "https";
    let authority = uri.authority()?;
    let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
    Some((tls, authority.host().to_ascii_lowercase(), port))
}

fn is_fine(status: StatusCode) -> bool {
    status.is_success() || status.is_redirection()
}

fn header(text: &str) -> HeaderValue {
    // Callers pass only internal strings and validated references. An invalid value becomes empty.
    HeaderValue::from_str(text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// Sleeps with exponential backoff (0.1 s to 5 s, plus jitter), or for `Retry-After` if that is longer.
pub(crate) async fn backoff(error: &ClientError, attempt: u32) {
    let mut byte = [0u8; 1];
    // Failure only disables jitter, which is harmless unless many clients retry at once.
    let _ = getrandom::fill(&mut byte);
    let base = Backoff::from_millis(100, 5_000).delay(attempt);
    let wait = base.max(error.retry_after().unwrap_or_default());
    tokio::time::sleep(wait + base * u32::from(byte[0]) / 512).await;
}

/// Parses `Retry-After` (RFC 9110, section 10.2.3). Registries send seconds; the date form is ignored.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds))
}

async fn read_limited(answer: HttpResponse, limit: u64, url: &str, transport: &Transport) -> Result<Vec<u8>> {
    let broken = |source: Box<dyn std::error::Error + Send + Sync>| HttpError::Broken {
        method: Method::GET,
        url: shown(url),
        source,
    };
    let timeout = transport.response_timeout();
    let silent =
        |_| HttpError::Timeout { method: Method::GET, url: shown(url), seconds: timeout.as_secs().max(1) };
    let mut body = answer.into_body();
    let mut content = Vec::new();
    while let Some(frame) = tokio::time::timeout(timeout, body.frame()).await.map_err(silent)? {
        let frame = frame.map_err(|error| broken(error.into()))?;
        if let Ok(data) = frame.into_data() {
            content.extend_from_slice(&data);
        }
        if content.len() as u64 > limit {
            let what = format!("the document is larger than {limit} bytes");
            return Err(ClientError::Protocol { url: shown(url), what });
        }
    }
    Ok(content)
}

/// Extracts the error message from a registry response (as `code: message`) or a token server response.
async fn error_message(answer: HttpResponse, transport: &Transport) -> Option<String> {
    let body = read_limited(answer, 64 * 1024, "", transport).await.ok()?;
    let document: serde_json::Value = serde_json::from_slice(&body).ok()?;
    let word = |value: &serde_json::Value, name: &str| value.get(name)?.as_str().map(str::to_owned);
    let text = match document.get("errors").and_then(|errors| errors.get(0)) {
        Some(first) => {
            let code = word(first, "code").unwrap_or("unknown".to_owned()).to_lowercase().replace('_', " ");
            let message = word(first, "message").unwrap_or_else(|| code.clone());
            format!("{code}: {message}")
        }
        None => {
            let words = ["error_description", "details", "message", "error"];
            words.iter().find_map(|name| word(&document, name))?
        }
    };
    Some(text.chars().filter(|c| !c.is_control()).take(500).collect())
}

/// Compile-time check that a client can be shared between threads.
const _: fn() = || {
    fn assert_shared<T: Send + Sync>() {}
    assert_shared::<Arc<Client>>();
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_followed_by_their_link() {
        let link =
            |text: &'static str| next_page(&HeaderMap::from_iter([(LINK, HeaderValue::from_static(text))]));
        assert_eq!(
            link("</v2/a/tags/list?n=2&last=b>; rel=\"next\"").as_deref(),
            Some("/v2/a/tags/list?n=2&last=b")
        );
        assert_eq!(link("<x>; rel=next").as_deref(), Some("x"));
        assert_eq!(link("<x>; rel=\"prev\""), None);
        assert_eq!(link("x"), None);
    }

    #[test]
    fn an_origin_is_scheme_host_and_port() {
        let same = |one: &str, other: &str| origin(one).is_some() && origin(one) == origin(other);
        assert!(same("https://reg.example", "https://REG.example:443/v2/?x=y"));
        assert!(same("http://10.0.0.1:5000", "http://10.0.0.1:5000/v2/"));
        assert!(!same("http://10.0.0.1:5000", "http://10.0.0.1:50001/v2/"));
        assert!(!same("https://reg.example", "https://reg.example.evil/v2/"));
        assert!(!same("https://reg.example", "https://reg.example@evil/v2/"));
        assert!(!same("https://reg.example", "http://reg.example:443/v2/"));
        assert_eq!(origin("/v2/"), None);
    }
}
