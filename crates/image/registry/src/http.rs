//! HTTP handlers for the OCI distribution specification.

use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use gantry_images::client::REPLICATED_HEADER;
use gantry_images::oci::{Index, MAX_MANIFEST, OCI_INDEX};
use gantry_model::digest::Digest;
use http::header::{
    ACCEPT_RANGES, ALLOW, AUTHORIZATION, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    HeaderMap, HeaderName, HeaderValue, IF_NONE_MATCH, IF_RANGE, LINK, LOCATION, RANGE,
};
use http::{Method, StatusCode, Uri};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::json;

use crate::Registry;
use crate::access::authorizer::{AccessAction, AccessRequest, Authorization, Client};
use crate::access::{Access, DELETE, PULL, PUSH, RequiredAccess, Scope};
use crate::manifest::{ChangeSource, Selector};
use crate::problem::Problem;
use crate::range::{self, RequestedRange, Source};
use crate::repository::Name;
use crate::upload::OpenUpload;

type Result<T> = std::result::Result<T, Problem>;

const DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");
const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");
const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
const FILTERS: HeaderName = HeaderName::from_static("oci-filters-applied");

/// Maximum number of entries on one page of a listing. If a client asks for more entries, the response is
/// truncated and includes a `Link` header that points to the next page.
const MAX_PAGE: usize = 1000;

pub(crate) fn router(registry: Arc<Registry>, access: Arc<Access>) -> axum::Router {
    // Health checks written for Docker's registry request `/` without credentials.
    let alive = axum::routing::get(|| async { StatusCode::OK });
    axum::Router::new().route("/", alive).fallback(handle).with_state((registry, access))
}

async fn handle(
    State((registry, access)): State<(Arc<Registry>, Arc<Access>)>,
    request: Request,
) -> Response {
    let answer = guarded(registry, &access, request).await;
    let mut response = answer.unwrap_or_else(IntoResponse::into_response);
    response.headers_mut().insert(API_VERSION, HeaderValue::from_static("registry/2.0"));
    response
}

/// The resource that a request path identifies.
#[derive(Debug, PartialEq, Eq)]
enum Resource {
    Base,
    Catalog,
    Blob(Name, Digest),
    Uploads(Name),
    Upload(Name, String),
    Manifest(Name, Selector),
    Tags(Name),
    Referrers(Name, Digest),
}

impl Resource {
    /// Parses a request path from its end, because repository names contain slashes.
    fn parse(path: &str) -> Result<Resource> {
        let path = percent_decode_str(path).decode_utf8().map_err(|_| Problem::NameInvalid)?;
        let rest = path.strip_prefix("/v2").ok_or(Problem::NotFound)?;
        match rest {
            "" | "/" => return Ok(Resource::Base),
            "/_catalog" => return Ok(Resource::Catalog),
            _ => {}
        }
        let rest = rest.strip_prefix('/').ok_or(Problem::NotFound)?;
        let digest =
            |text: &str| Digest::parse(text).map_err(|error| Problem::DigestInvalid(error.to_string()));
        if let Some(name) =
            rest.strip_suffix("/blobs/uploads/").or_else(|| rest.strip_suffix("/blobs/uploads"))
        {
            return Ok(Resource::Uploads(Name::parse(name)?));
        }
        if let Some(name) = rest.strip_suffix("/tags/list") {
            return Ok(Resource::Tags(Name::parse(name)?));
        }
        let (head, last) = rest.rsplit_once('/').ok_or(Problem::NotFound)?;
        if let Some(name) = head.strip_suffix("/blobs/uploads") {
            return Ok(Resource::Upload(Name::parse(name)?, last.to_owned()));
        }
        if let Some(name) = head.strip_suffix("/blobs") {
            return Ok(Resource::Blob(Name::parse(name)?, digest(last)?));
        }
        if let Some(name) = head.strip_suffix("/manifests") {
            return Ok(Resource::Manifest(Name::parse(name)?, Selector::parse(last)?));
        }
        if let Some(name) = head.strip_suffix("/referrers") {
            return Ok(Resource::Referrers(Name::parse(name)?, digest(last)?));
        }
        Err(Problem::NotFound)
    }
}

impl Resource {
    /// Returns the access required to use `method` on this resource.
    fn wanted(&self, method: &Method, uri: &Uri) -> RequiredAccess {
        let name = match self {
            Resource::Base => return RequiredAccess::Base,
            Resource::Catalog => return RequiredAccess::Catalog,
            Resource::Blob(name, _)
            | Resource::Uploads(name)
            | Resource::Upload(name, _)
            | Resource::Manifest(name, _)
            | Resource::Tags(name)
            | Resource::Referrers(name, _) => name,
        };
        let upload = matches!(self, Resource::Uploads(_) | Resource::Upload(..));
        let actions = match *method {
            Method::GET | Method::HEAD if !upload => PULL,
            Method::DELETE if !upload => DELETE,
            _ => PUSH,
        };
        let mut scopes = vec![Scope { repository: name.as_str().to_owned(), actions }];
        let source = query(uri, "from").filter(|_| matches!(self, Resource::Uploads(_)));
        // A cross-repository mount needs pull access to the source.
        if let Some(source) = source.and_then(|source| Name::parse(&source).ok()) {
            scopes.push(Scope { repository: source.as_str().to_owned(), actions: PULL });
        }
        RequiredAccess::Repositories(scopes)
    }

    /// Converts the required access into an action for the external authorizer.
    fn action<'a>(&self, wanted: &'a RequiredAccess) -> AccessAction<'a> {
        let RequiredAccess::Repositories(scopes) = wanted else {
            return if *wanted == RequiredAccess::Base { AccessAction::LogIn } else { AccessAction::List };
        };
        let name = &scopes[0].repository;
        match scopes[0].actions {
            actions if actions == PULL => AccessAction::Pull(name),
            actions if actions == DELETE => AccessAction::Delete(name),
            _ if matches!(self, Resource::Manifest(..)) => AccessAction::Push(name),
            _ => AccessAction::Upload(name),
        }
    }
}

async fn guarded(registry: Arc<Registry>, access: &Access, request: Request) -> Result<Response> {
    let resource = Resource::parse(request.uri().path())?;
    let wanted = resource.wanted(request.method(), request.uri());
    let knock = AccessRequest {
        peer: request.extensions().get().copied().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        request: format!("{} {}", request.method(), request.uri().path()),
        action: resource.action(&wanted),
        client: Client::Anonymous,
    };
    let pass: Arc<dyn Authorization> =
        match (access.admit(&wanted, request.headers().get(AUTHORIZATION), knock).await, &resource) {
            // A push starts with HEAD, whose response has no body to carry the reason. Deny the subsequent
            // upload instead.
            (Err(Problem::Denied(_)), Resource::Blob(_, digest)) if request.method() == Method::HEAD => {
                return Err(Problem::BlobUnknown(digest.to_string()));
            }
            (pass, _) => pass?.into(),
        };
    let answer = admitted(registry, resource, Arc::clone(&pass), request).await;
    pass.end(answer.as_ref().map_or_else(Problem::status, Response::status));
    answer
}

async fn admitted(
    registry: Arc<Registry>,
    resource: Resource,
    pass: Arc<dyn Authorization>,
    request: Request,
) -> Result<Response> {
    match *request.method() {
        Method::GET | Method::HEAD => route(registry, resource, pass, request).await,
        _ if registry.is_read_only => Err(Problem::ReadOnly("it is read-only")),
        Method::POST | Method::PUT if registry.cache.is_some() => Err(Problem::ReadOnly("it is a cache")),
        // Run writes in their own task so that an upload keeps the received data if the client disconnects.
        _ => {
            let done = gantry_task::spawn(route(registry, resource, pass, request)).await;
            done.map_err(|error| Problem::Storage(Box::new(error)))?
        }
    }
}

fn author(request: &Request) -> ChangeSource {
    if request.headers().contains_key(REPLICATED_HEADER) {
        ChangeSource::Registry
    } else {
        ChangeSource::Client
    }
}

async fn route(
    registry: Arc<Registry>,
    resource: Resource,
    pass: Arc<dyn Authorization>,
    request: Request,
) -> Result<Response> {
    let method = request.method().clone();
    let head = method == Method::HEAD;
    match (resource, method) {
        (Resource::Base, Method::GET | Method::HEAD) => Ok(axum::Json(json!({})).into_response()),
        (Resource::Catalog, Method::GET) => catalog(registry, &*pass, request.uri().clone()).await,
        (Resource::Blob(name, digest), Method::GET | Method::HEAD) => {
            get_blob(&registry, name, digest, request.headers(), head).await
        }
        (Resource::Blob(name, digest), Method::DELETE) => delete_blob(registry, name, digest).await,
        (Resource::Uploads(name), Method::POST) => start_upload(registry, name, &*pass, request).await,
        (Resource::Upload(name, id), method) => upload(registry, name, id, method, request).await,
        (Resource::Manifest(name, selector), Method::GET | Method::HEAD) => {
            get_manifest(registry, name, selector, head).await
        }
        (Resource::Manifest(name, selector), Method::PUT) => {
            put_manifest(registry, name, selector, request).await
        }
        (Resource::Manifest(name, selector), Method::DELETE) => {
            let author = author(&request);
            registry.blocking(move |registry| registry.delete_manifest(&name, &selector, author)).await?;
            Ok(StatusCode::ACCEPTED.into_response())
        }
        (Resource::Tags(name), Method::GET) => tags(registry, name, request.uri().clone()).await,
        (Resource::Referrers(name, digest), Method::GET) => {
            referrers(registry, name, digest, request.uri().clone()).await
        }
        _ => {
            let mut response = Problem::Unsupported.into_response();
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            Ok(response)
        }
    }
}

/// Returns the decoded value of a query parameter.
fn query(uri: &Uri, name: &str) -> Option<String> {
    let pairs = uri.query()?.split('&');
    let found = pairs.filter_map(|pair| pair.split_once('=')).find(|(key, _)| *key == name)?;
    percent_decode_str(&found.1.replace('+', " ")).decode_utf8().ok().map(|text| text.into_owned())
}

fn value(text: &str) -> HeaderValue {
    // Callers pass only digests, IDs, validated names and numbers, which are valid header values.
    HeaderValue::from_str(text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

fn digest_of(text: Option<String>) -> Result<Digest> {
    let text = text.ok_or_else(|| Problem::DigestInvalid("the digest is missing".to_owned()))?;
    Digest::parse(&text).map_err(|error| Problem::DigestInvalid(error.to_string()))
}

/// Looks up a blob. If this registry is a pull-through cache and lacks the blob, fetches the blob from the
/// upstream registry. Returns the blob's size, a function that streams the content, and a flag that is `true`
/// if the blob is already in local storage.
async fn find_blob(
    registry: &Arc<Registry>,
    name: &Name,
    digest: Digest,
    head: bool,
) -> Result<(u64, Source, bool)> {
    let look = || {
        let name = name.clone();
        registry.blocking(move |registry| match head && !registry.is_read_only {
            true => registry.lease_blob(&name, &digest),
            false => registry.blob_size(&name, &digest),
        })
    };
    let size = match (look().await?, &registry.cache) {
        (None, Some(cache)) => match cache.blob(registry, name, digest).await? {
            Some((size, source)) => return Ok((size, source, false)),
            None => look().await?,
        },
        (size, _) => size,
    };
    let size = size.ok_or_else(|| Problem::BlobUnknown(digest.to_string()))?;
    let storage = Arc::clone(&registry.storage);
    Ok((size, Arc::new(move |range| storage.read(&digest, range)), true))
}

async fn get_blob(
    registry: &Arc<Registry>,
    name: Name,
    digest: Digest,
    headers: &HeaderMap,
    head: bool,
) -> Result<Response> {
    let (size, source, is_stored) = find_blob(registry, &name, digest, head).await?;
    let tag = value(&format!("\"{digest}\""));
    if headers.get(IF_NONE_MATCH) == Some(&tag) {
        return Ok((StatusCode::NOT_MODIFIED, [(ETAG, tag)]).into_response());
    }
    let asked = RequestedRange::from_headers(headers, size, &tag);
    if asked == RequestedRange::Nothing {
        let mut response = Problem::Range(size).into_response();
        response.headers_mut().insert(CONTENT_RANGE, value(&format!("bytes */{size}")));
        return Ok(response);
    }
    // S3 serves only one range per request, and its ETags differ from the registry's.
    let is_plain =
        !matches!(&asked, RequestedRange::Parts(parts) if parts.len() > 1) && !headers.contains_key(IF_RANGE);
    let redirects = registry.options.redirect && is_stored && is_plain && !head;
    if let Some(address) = redirects.then(|| registry.storage.address(&digest)).flatten() {
        // The presigned URL expires, so it must not be cached.
        let unstored = HeaderValue::from_static("no-store");
        let headers =
            [(LOCATION, value(&address)), (DIGEST, value(&digest.to_string())), (CACHE_CONTROL, unstored)];
        return Ok((StatusCode::TEMPORARY_REDIRECT, headers).into_response());
    }
    let source = (!head).then_some(source);
    let mut response = match asked {
        RequestedRange::Parts(parts) => range::partial(source, &parts, size),
        _ => range::whole(source, size),
    };
    let headers = response.headers_mut();
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.insert(DIGEST, value(&digest.to_string()));
    headers.insert(ETAG, tag);
    Ok(response)
}

async fn delete_blob(registry: Arc<Registry>, name: Name, digest: Digest) -> Result<Response> {
    let unlink = move |registry: &Registry| match registry.repositories.has_blob(&name, &digest)? {
        true => registry.repositories.unlink_blob(&name, &digest),
        false => Err(Problem::BlobUnknown(digest.to_string())),
    };
    registry.blocking(unlink).await?;
    Ok(StatusCode::ACCEPTED.into_response())
}

async fn start_upload(
    registry: Arc<Registry>,
    name: Name,
    pass: &dyn Authorization,
    request: Request,
) -> Result<Response> {
    if let Some(mount) = query(request.uri(), "mount") {
        let digest = digest_of(Some(mount))?;
        let from = query(request.uri(), "from").map(|from| Name::parse(&from)).transpose()?;
        let target = name.clone();
        // Clients guess mount sources. Treat an unreadable source as lacking the blob, so that the client
        // uploads it.
        let is_seen = pass.sees(from.as_ref().unwrap_or(&name).as_str());
        if is_seen
            && registry.blocking(move |registry| registry.mount(&target, &digest, from.as_ref())).await?
        {
            return Ok(created_blob(&name, &digest));
        }
    }
    let digest = query(request.uri(), "digest").map(|digest| digest_of(Some(digest))).transpose()?;
    let target = name.clone();
    let id = registry.blocking(move |registry| registry.start_upload(&target)).await?;
    let Some(digest) = digest else { return Ok(progress(&name, &id, 0, StatusCode::ACCEPTED)) };
    // Monolithic upload: the request body is the whole blob.
    let done = finish(&registry, &name, registry.open_upload(&name, &id)?, digest, request.into_body()).await;
    // The client never received the upload URL, so the session cannot be resumed.
    if let Ok(open) = registry.open_upload(&name, &id) {
        registry.cancel_upload(open);
    }
    done
}

async fn finish(
    registry: &Arc<Registry>,
    name: &Name,
    mut open: OpenUpload,
    digest: Digest,
    body: Body,
) -> Result<Response> {
    registry.append(&mut open, Some(digest), body).await?;
    registry.finish_upload(name, open, digest).await?;
    Ok(created_blob(name, &digest))
}

async fn upload(
    registry: Arc<Registry>,
    name: Name,
    id: String,
    method: Method,
    request: Request,
) -> Result<Response> {
    let mut open = registry.open_upload(&name, &id)?;
    match method {
        Method::GET => Ok(progress(&name, &id, open.offset(), StatusCode::NO_CONTENT)),
        Method::DELETE => {
            registry.cancel_upload(open);
            Ok(StatusCode::NO_CONTENT.into_response())
        }
        Method::PATCH => {
            check_chunk(&request, &open)?;
            registry.append(&mut open, None, request.into_body()).await?;
            Ok(progress(&name, &id, open.offset(), StatusCode::ACCEPTED))
        }
        Method::PUT => {
            check_chunk(&request, &open)?;
            let digest = digest_of(query(request.uri(), "digest"))?;
            finish(&registry, &name, open, digest, request.into_body()).await
        }
        _ => Err(Problem::Unsupported),
    }
}

/// If the request has a `Content-Range` header, checks that the range starts at the upload's current offset
/// and that the range's length equals `Content-Length`.
fn check_chunk(request: &Request, open: &OpenUpload) -> Result<()> {
    let Some(range) = request.headers().get(CONTENT_RANGE) else { return Ok(()) };
    let malformed = || Problem::UploadInvalid("malformed Content-Range".to_owned());
    let text = range.to_str().map_err(|_| malformed())?;
    let text = text.strip_prefix("bytes ").unwrap_or(text).split('/').next().unwrap_or_default();
    let (start, end) = text.split_once('-').ok_or_else(malformed)?;
    let start: u64 = start.trim().parse().map_err(|_| malformed())?;
    let end: u64 = end.trim().parse().map_err(|_| malformed())?;
    if start != open.offset() {
        return Err(Problem::OutOfOrder { start, offset: open.offset() });
    }
    let length =
        request.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    match length {
        Some(length) if end.checked_sub(start).and_then(|span| span.checked_add(1)) != Some(length) => {
            Err(Problem::UploadInvalid("Content-Range does not match Content-Length".to_owned()))
        }
        _ => Ok(()),
    }
}

fn created_blob(name: &Name, digest: &Digest) -> Response {
    let location = format!("/v2/{}/blobs/{digest}", name.as_str());
    let headers = [(LOCATION, value(&location)), (DIGEST, value(&digest.to_string()))];
    (StatusCode::CREATED, headers).into_response()
}

fn progress(name: &Name, id: &str, offset: u64, status: StatusCode) -> Response {
    let location = format!("/v2/{}/blobs/uploads/{id}", name.as_str());
    // An empty upload is also reported as 0-0, because the specification cannot express an empty range.
    let range = format!("0-{}", offset.saturating_sub(1));
    let headers = [(LOCATION, value(&location)), (RANGE, value(&range)), (UPLOAD_ID, value(id))];
    (status, headers).into_response()
}

async fn get_manifest(
    registry: Arc<Registry>,
    name: Name,
    selector: Selector,
    head: bool,
) -> Result<Response> {
    let found = match &registry.cache {
        Some(cache) => Some(cache.manifest(&registry, &name, &selector).await?),
        None => registry.find(&name, &selector).await?,
    };
    let read = move |registry: &Registry| match (found, selector) {
        (Some(served), _) if head => Ok((Vec::new(), served)),
        (Some(served), _) => Ok((registry.read_manifest(&served.digest)?, served)),
        _ if !registry.repositories.exists(&name)? => Err(Problem::NameUnknown(name.as_str().to_owned())),
        (None, Selector::Tag(tag)) => Err(Problem::ManifestUnknown(format!("tag {tag}"))),
        (None, Selector::Digest(digest)) => Err(Problem::ManifestUnknown(digest.to_string())),
    };
    let (content, served) = registry.blocking(read).await?;
    let mut response = Response::new(Body::from(content));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, value(&served.media_type));
    headers.insert(CONTENT_LENGTH, HeaderValue::from(served.size));
    headers.insert(DIGEST, value(&served.digest.to_string()));
    headers.insert(ETAG, value(&format!("\"{}\"", served.digest)));
    Ok(response)
}

async fn put_manifest(
    registry: Arc<Registry>,
    name: Name,
    selector: Selector,
    request: Request,
) -> Result<Response> {
    let media_type =
        request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = media_type.split(';').next().unwrap_or_default().trim().to_owned();
    let (limit, author) = (usize::try_from(MAX_MANIFEST).unwrap_or(usize::MAX), author(&request));
    let body = Limited::new(request.into_body(), limit).collect().await;
    let content = body.map_err(|error| match error.downcast_ref::<LengthLimitError>() {
        Some(_) => Problem::ManifestTooLarge(MAX_MANIFEST),
        None => Problem::Body(std::io::Error::other(error)),
    })?;
    let content = content.to_bytes();
    let location = format!("/v2/{}/manifests/{selector}", name.as_str());
    let put =
        move |registry: &Registry| registry.put_manifest(&name, &selector, &media_type, &content, author);
    let accepted = registry.blocking(put).await?;
    let headers = [(LOCATION, value(&location)), (DIGEST, value(&accepted.digest.to_string()))];
    let mut response = (StatusCode::CREATED, headers).into_response();
    if let Some(subject) = accepted.subject {
        response.headers_mut().insert(SUBJECT, value(&subject.to_string()));
    }
    Ok(response)
}

/// Returns the requested page of a sorted list and the `Link` header for the next page.
fn page(uri: &Uri, all: Vec<String>) -> Result<(Vec<String>, Option<HeaderValue>)> {
    let wanted = match query(uri, "n") {
        None => usize::MAX,
        Some(text) => text.parse().map_err(|_| Problem::PageSize(text))?,
    };
    let last = query(uri, "last").unwrap_or_default();
    let mut rest: Vec<String> = all.into_iter().filter(|name| *name > last).collect();
    let count = if wanted == usize::MAX { rest.len() } else { wanted.min(MAX_PAGE) };
    if rest.len() <= count {
        return Ok((rest, None));
    }
    rest.truncate(count);
    let link = rest.last().map(|last| {
        let last = utf8_percent_encode(last, NON_ALPHANUMERIC);
        value(&format!("<{}?n={count}&last={last}>; rel=\"next\"", uri.path()))
    });
    Ok((rest, link))
}

fn listing(body: serde_json::Value, link: Option<HeaderValue>) -> Response {
    let mut response = axum::Json(body).into_response();
    if let Some(link) = link {
        response.headers_mut().insert(LINK, link);
    }
    response
}

async fn catalog(registry: Arc<Registry>, pass: &dyn Authorization, uri: Uri) -> Result<Response> {
    let filled = |registry: &Registry| {
        let mut names = Vec::new();
        for name in registry.repositories.names()? {
            // Hide repositories that have no manifests.
            if !registry.repositories.manifests(&name)?.is_empty() {
                names.push(name.as_str().to_owned());
            }
        }
        Ok(names)
    };
    let mut names = registry.blocking(filled).await?;
    names.retain(|name| pass.sees(name));
    let (names, link) = page(&uri, names)?;
    Ok(listing(json!({"repositories": names}), link))
}

async fn tags(registry: Arc<Registry>, name: Name, uri: Uri) -> Result<Response> {
    let asked = name.clone();
    let own = move |registry: &Registry| {
        registry.repositories.exists(&asked)?.then(|| registry.repositories.tags(&asked)).transpose()
    };
    let mut all = registry.blocking(own).await?;
    if let Some(cache) = &registry.cache {
        all = cache.tags(&name, all).await?;
    }
    let shown = name.as_str();
    let (tags, link) = page(&uri, all.ok_or_else(|| Problem::NameUnknown(shown.to_owned()))?)?;
    Ok(listing(json!({"name": shown, "tags": tags}), link))
}

async fn referrers(registry: Arc<Registry>, name: Name, digest: Digest, uri: Uri) -> Result<Response> {
    let wanted = query(&uri, "artifactType");
    if let Some(cache) = &registry.cache {
        cache.fetch_referrers(&registry, &name, &digest).await?;
    }
    let mut list = registry.blocking(move |registry| registry.list_referrers(&name, &digest)).await?;
    if let Some(wanted) = &wanted {
        list.retain(|descriptor| descriptor.artifact_type.as_ref() == Some(wanted));
    }
    let index = Index {
        schema_version: 2,
        media_type: Some(OCI_INDEX.to_owned()),
        artifact_type: None,
        manifests: list,
        subject: None,
        annotations: None,
    };
    let mut response = axum::Json(index).into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(OCI_INDEX));
    if wanted.is_some() {
        response.headers_mut().insert(FILTERS, HeaderValue::from_static("artifactType"));
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_from_their_end() {
        let name = |text: &str| Name::parse(text).expect("name");
        let digest = Digest::from_content(b"");
        let blob = Resource::parse(&format!("/v2/a/blobs/b/blobs/{digest}"));
        assert_eq!(blob.expect("blob"), Resource::Blob(name("a/blobs/b"), digest));
        let upload = Resource::parse("/v2/a/b/blobs/uploads/x-1").expect("upload");
        assert_eq!(upload, Resource::Upload(name("a/b"), "x-1".to_owned()));
        let manifest = Resource::parse("/v2/a/manifests/latest").expect("manifest");
        assert_eq!(manifest, Resource::Manifest(name("a"), Selector::Tag("latest".to_owned())));
        for bad in [
            "/v2/../etc/manifests/x",
            "/v2/A/tags/list",
            "/v2/a/manifests/..",
            "/v2/a/blobs/x",
            "/v2/_catalog/x",
        ] {
            assert!(Resource::parse(bad).is_err(), "{bad}");
        }
    }
}
