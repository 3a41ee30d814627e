//! Downloads Git LFS objects, following the project's pointer specification and batch API.
//!
//! `git-lfs` would connect to any address that the repository or its server names.

use super::process::FETCH_TIMEOUT;
use super::remote::{GitError, LIST_TIMEOUT, Remote};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use gantry_http_client::{Config, MAX_REDIRECTS, Response};
use gantry_resources::git_repository::GitUrl;
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::AsyncWriteExt;

const MEDIA_TYPE: &str = "application/vnd.git-lfs+json";
const MAX_POINTER_SIZE: u64 = 1024;
/// The number of objects in one request to the batch API, which servers limit to this.
const BATCH_SIZE: usize = 100;
const MAX_RESPONSE_SIZE: usize = 4 << 20;
const PARALLEL_DOWNLOADS: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum LfsError {
    #[error("failed to reach the LFS server")]
    Git(#[from] GitError),
    #[error("failed to reach the LFS server")]
    Send(#[from] gantry_http_client::Error),
    #[error("the LFS server has named an invalid URL or header")]
    Request(#[from] http::Error),
    #[error("the LFS server has responded with {0}")]
    Status(StatusCode),
    #[error("the LFS server's response is incomplete or invalid")]
    Response,
    #[error("the repository has LFS files, but no LFS server. Use its HTTPS or SSH URL")]
    NoServer,
    #[error("the download of the LFS objects has timed out")]
    Timeout,
    #[error("failed to download the LFS object of {file}: {message}")]
    Object { file: String, message: String },
    #[error("failed to write an LFS object")]
    Io(#[from] io::Error),
}

type Result<T> = std::result::Result<T, LfsError>;

/// A file in the working tree that stands for an object.
#[derive(Debug, PartialEq)]
pub struct Pointer {
    path: PathBuf,
    /// The object's SHA-256 in hexadecimal.
    oid: String,
    pub size: u64,
}

impl Pointer {
    fn parse(path: PathBuf, text: &str) -> Option<Self> {
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key));
        text.strip_prefix("version https://git-lfs.github.com/spec/v1")?;
        let oid = value("oid sha256:")
            .filter(|it| it.len() == 64 && it.bytes().all(|it| it.is_ascii_hexdigit()))?;
        Some(Self { path, oid: oid.to_owned(), size: value("size ")?.parse().ok()? })
    }

    fn failure(&self, message: impl ToString) -> LfsError {
        let file = self.path.file_name().unwrap_or_default().display().to_string();
        LfsError::Object { file, message: message.to_string() }
    }
}

/// Fails if a path in a workspace leads through a symbolic link, which a commit could point anywhere.
pub async fn check_has_no_links(path: &Path) -> io::Result<()> {
    match tokio::fs::canonicalize(path).await? == path {
        true => Ok(()),
        false => Err(io::Error::other("a path of the commit leads through a symbolic link")),
    }
}

/// Returns those of the files that are pointers.
pub async fn read_pointers(paths: Vec<PathBuf>) -> io::Result<Vec<Pointer>> {
    let mut pointers = Vec::new();
    for path in paths {
        if tokio::fs::symlink_metadata(&path)
            .await
            .is_ok_and(|it| it.is_file() && it.len() < MAX_POINTER_SIZE)
        {
            check_has_no_links(&path).await?;
            let content = tokio::fs::read(&path).await?;
            pointers.extend(Pointer::parse(path, &String::from_utf8_lossy(&content)));
        }
    }
    Ok(pointers)
}

/// Where and how to send a request.
#[derive(Deserialize)]
struct Action {
    href: String,
    #[serde(default)]
    header: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct Batch {
    objects: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    oid: String,
    actions: Option<BTreeMap<String, Action>>,
    error: Option<serde_json::Value>,
}

/// The LFS server of a repository.
pub struct Server<'a> {
    pub remote: &'a Remote<'a>,
    /// The URL in the repository's `.lfsconfig`.
    pub url: Option<String>,
    /// False for a fork.
    pub is_trusted: bool,
    pub http: &'a Config,
}

impl Server<'_> {
    /// Replaces pointers with their objects, which are kept in `store`. Returns the bytes downloaded.
    pub async fn replace(&self, pointers: &[Pointer], store: &Path) -> Result<u64> {
        let mut missing = BTreeMap::new();
        for pointer in pointers {
            // A pointer with another size must not get around the limit of the checkout.
            if !tokio::fs::metadata(store.join(&pointer.oid)).await.is_ok_and(|it| it.len() == pointer.size) {
                missing.insert(&pointer.oid, pointer);
            }
        }
        let missing = Vec::from_iter(missing.into_values());
        if !missing.is_empty() {
            tokio::fs::create_dir_all(store).await?;
            tokio::time::timeout(FETCH_TIMEOUT, self.download(&missing, store))
                .await
                .or(Err(LfsError::Timeout))??;
        }
        for pointer in pointers {
            let (object, permissions) =
                (store.join(&pointer.oid), tokio::fs::metadata(&pointer.path).await?.permissions());
            if tokio::fs::metadata(&object).await?.len() != pointer.size {
                return Err(pointer.failure("its pointer has the wrong size"));
            }
            tokio::fs::copy(object, &pointer.path).await?;
            tokio::fs::set_permissions(&pointer.path, permissions).await?;
        }
        Ok(missing.iter().map(|it| it.size).sum())
    }

    async fn download(&self, pointers: &[&Pointer], store: &Path) -> Result<()> {
        let remote = &match &self.url {
            Some(url) => self.remote.other(url, self.is_trusted).await?,
            None => self.remote.clone(),
        };
        for pointers in pointers.chunks(BATCH_SIZE) {
            let objects = Vec::from_iter(pointers.iter().map(|it| json!({"oid": it.oid, "size": it.size})));
            let body =
                json!({"operation": "download", "transfers": ["basic"], "objects": objects}).to_string();
            let Action { href, header } = self.endpoint(remote).await?;
            let action = Action { href: format!("{}/objects/batch", href.trim_end_matches('/')), header };
            let response =
                Limited::new(self.send(remote, &action, body.into()).await?.into_body(), MAX_RESPONSE_SIZE);
            let response = response.collect().await.or(Err(LfsError::Response))?.to_bytes();
            let batch: &Batch = &serde_json::from_slice(&response).or(Err(LfsError::Response))?;
            let downloads = Vec::from_iter(
                pointers.iter().map(|pointer| self.download_one(remote, batch, pointer, store)),
            );
            stream::iter(downloads).buffer_unordered(PARALLEL_DOWNLOADS).try_collect::<()>().await?;
        }
        Ok(())
    }

    async fn endpoint(&self, remote: &Remote<'_>) -> Result<Action> {
        let url = GitUrl::parse(&remote.url).filter(|it| it.scheme != "git").ok_or(LfsError::NoServer)?;
        if let Some(mut ssh) = remote.ssh_command()? {
            // The URL may be that in `.lfsconfig`, rewritten for the deploy key.
            let path = url.path.trim_end_matches("/info/lfs");
            let output = remote
                .run(ssh.args(["git-lfs-authenticate", path, "download"]), LIST_TIMEOUT, 1 << 16)
                .await?;
            return serde_json::from_slice(&output).or(Err(LfsError::Response));
        }
        let href = match self.url {
            Some(_) => remote.url.clone(),
            None => format!("{}.git/info/lfs", remote.url.trim_end_matches('/').trim_end_matches(".git")),
        };
        Ok(Action { href, header: None })
    }

    async fn download_one(
        &self,
        remote: &Remote<'_>,
        batch: &Batch,
        pointer: &Pointer,
        store: &Path,
    ) -> Result<()> {
        let object = batch.objects.iter().find(|it| it.oid == pointer.oid).ok_or(LfsError::Response)?;
        let Some(action) = object.actions.as_ref().and_then(|it| it.get("download")) else {
            let message = object.error.as_ref().and_then(|it| it["message"].as_str()).unwrap_or("not found");
            return Err(
                pointer.failure(format!("{}. Push it with `git lfs push --all`", remote.printable(message)))
            );
        };
        let response = self.send(remote, action, Bytes::new()).await;
        let body = response.map_err(|error| pointer.failure(gantry_model::error::chain(&error)))?.into_body();
        let mut body = Limited::new(body, usize::try_from(pointer.size).unwrap_or(usize::MAX));
        // After a failure, the workspace is not used again.
        let mut file = tokio::fs::File::create(store.join(&pointer.oid)).await?;
        let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
        while let Some(frame) = body.frame().await {
            let data = frame.map_err(|error| pointer.failure(error))?.into_data().unwrap_or_default();
            hash.update(&data);
            file.write_all(&data).await?;
        }
        file.flush().await?;
        let actual = String::from_iter(hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")));
        if actual == pointer.oid {
            Ok(())
        } else {
            Err(pointer.failure("the content does not match its digest"))
        }
    }

    /// Sends a GET request, or a POST request if there is a body, and follows redirects.
    async fn send(&self, remote: &Remote<'_>, action: &Action, body: Bytes) -> Result<Response> {
        let origin = |url: &str| {
            url.parse::<Uri>().ok().and_then(|it| Some(format!("{}://{}/lfs", it.scheme()?, it.authority()?)))
        };
        let mut url = action.href.clone();
        for _ in 0..MAX_REDIRECTS {
            let own = origin(&url).unwrap_or_default();
            let server = GitUrl::parse(&own).ok_or(GitError::InvalidUrl)?;
            let mut request = if body.is_empty() { Request::get(&url) } else { Request::post(&url) };
            request = request.header(header::USER_AGENT, "git-lfs/gantry");
            if !body.is_empty() {
                request = request.header(header::ACCEPT, MEDIA_TYPE).header(header::CONTENT_TYPE, MEDIA_TYPE);
            }
            let mut request = request.body(body.clone())?;
            let token = remote.authorization().filter(|_| remote.is_own_origin(&server));
            let given = action.header.iter().flatten().filter(|_| origin(&url) == origin(&action.href));
            for (name, value) in token
                .iter()
                .map(|it| ("authorization", it))
                .chain(given.map(|(name, it)| (name.as_str(), it)))
            {
                let name = header::HeaderName::try_from(name).map_err(http::Error::from)?;
                request.headers_mut().insert(name, value.parse().map_err(http::Error::from)?);
            }
            let config = Config { is_public_only: !remote.is_own_host(server.host), ..self.http.clone() };
            let response = gantry_http_client::send(request, &config).await?;
            match response.headers().get(header::LOCATION).and_then(|it| it.to_str().ok()) {
                Some(next) if response.status().is_redirection() => {
                    url = gantry_http_client::resolve_url(next, &url)?
                }
                _ if response.status().is_success() => return Ok(response),
                _ => return Err(LfsError::Status(response.status())),
            }
        }
        Err(LfsError::Response)
    }
}
