//! The input files of a native build: the client's open directories, or uploaded archives.
//!
//! An upload starts with the request as one line of JSON. The named contexts follow in name order, each
//! prefixed with its length as a big-endian `u64`. The remainder is the main context.

use super::cache_dir::HostDir;
use crate::BuildEnv;
use crate::classic::unpack;
use crate::dockerfile::ignored_by;
use gantry_api::build::{BuildBody, Dir};
use gantry_auth::Principal;
use gantry_builder::error::Cause;
use gantry_builder::files::contexts::Context;
use gantry_builder::{Error, Result};
use gantry_dockerfile::ignore::Patterns;
use gantry_http_server::peer::PeerPid;
use gantry_http_server::{ApiError, body};
use gantry_linux::root::Root;
use http::StatusCode;
use std::collections::BTreeMap;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

/// Maximum size of the JSON request line in bytes.
const MAX_REQUEST_SIZE: u64 = 8 << 20;

type Archives = Box<dyn AsyncRead + Send + Unpin>;

/// The location of the input files for `gantry build`.
pub enum Source {
    /// The build reads directories that the client process holds open. The value is the client's PID, if
    /// known.
    Dirs(Option<PeerPid>),
    /// Archives in the remainder of the request body.
    Archives(Archives),
}

/// Reads the build request from the first line of an upload. Returns the request and the rest of the upload,
/// which contains the context archives.
///
/// # Errors
///
/// Returns 400 if the line is unreadable or invalid, or if the request specifies SSH agents or cache
/// directories.
pub async fn read_request(request: axum::body::Body) -> Result<(BuildBody, Source), ApiError> {
    let (mut request, mut line) = (BufReader::new(body::reader(request)), Vec::new());
    let read = (&mut request).take(MAX_REQUEST_SIZE).read_until(b'\n', &mut line).await;
    read.map_err(|error| ApiError::bad_request(format!("failed to read the build request: {error}")))?;
    let order: BuildBody = body::parse(&line)?;
    // These refer to host paths, which the daemon must not open for this client.
    if !order.agents.is_empty() || !order.caches.is_empty() {
        return Err(ApiError::bad_request(
            "SSH agents and local cache directories are not supported when the build context is uploaded",
        ));
    }
    Ok((order, Source::Archives(Box::new(request))))
}

/// The contexts and cache directories of a native build.
pub(super) struct Files {
    pub context: Arc<Context>,
    pub contexts: BTreeMap<String, Arc<Context>>,
    pub caches: BTreeMap<String, Arc<HostDir>>,
}

impl Files {
    /// Opens the client's directories. If the directories cannot be read in place, fails with status 415,
    /// which tells the client to upload them instead.
    pub fn open(
        principal: &Principal,
        caller: Option<PeerPid>,
        order: &BuildBody,
    ) -> Result<Files, ApiError> {
        let send = |reason: &str| ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason);
        if order.sends_files {
            return Err(send("the build context must be uploaded to the daemon"));
        }
        // The daemon reads files and connects to agent sockets as root, bypassing the client's own
        // permissions.
        if !principal.is_unlimited() {
            return Err(send(
                "the build context must be uploaded, because only administrators may build directly from a \
                 directory on the daemon's host",
            ));
        }
        let caller = caller
            .ok_or_else(|| send("the build context must be uploaded, because only clients on the daemon's Unix socket may build directly from a directory on the daemon's host"))?;
        let context = |dir, ignored| Ok(Context::of_host(open(caller, dir)?, ignored));
        let named = order.contexts.iter().map(|(name, dir)| {
            let whole: Arc<Context> = context(dir, Patterns::default())?;
            Ok((name.clone(), Arc::new(whole.without(ignored_by(&whole.tree(), name)?))))
        });
        let caches = order.caches.iter().map(|(path, dir)| {
            let root = Root::from_fd(open(caller, dir)?, path);
            Ok((path.clone(), Arc::new(HostDir(root))))
        });
        let failed = |error: Error| send(&error.whole());
        // Invalid patterns are reported when the Dockerfile is parsed, before any file is read.
        let ignored = Patterns::read(order.dockerignore.as_bytes()).unwrap_or_default();
        let main = order.context.as_ref().map(|dir| context(dir, ignored));
        Ok(Files {
            context: main.transpose().map_err(failed)?.unwrap_or_else(|| Arc::new(Context::empty())),
            contexts: named.collect::<Result<_>>().map_err(failed)?,
            caches: caches.collect::<Result<_>>().map_err(failed)?,
        })
    }

    /// Unpacks the archives.
    pub async fn receive(node: &BuildEnv, order: &BuildBody, archives: Archives) -> Result<Files, ApiError> {
        let (builder, mut archives) = (node.builder.clone(), body::blocking(archives));
        let names: Vec<String> = order.contexts.keys().cloned().collect();
        let receive = move || {
            let mut contexts = BTreeMap::new();
            for name in names {
                let mut length = [0; 8];
                let read = archives.read_exact(&mut length);
                read.map_err(|source| Cause::Io {
                    operation: "receive build context",
                    path: (&name).into(),
                    source,
                })?;
                contexts.insert(name, unpack(&builder, (&mut archives).take(u64::from_be_bytes(length)))?);
            }
            Ok(Files { context: unpack(&builder, archives)?, contexts, caches: BTreeMap::new() })
        };
        let received = gantry_task::spawn_blocking(receive).await;
        let received =
            received.map_err(|_| ApiError::internal("extraction of the build context was interrupted"))?;
        received.map_err(|error: Error| ApiError::bad_request(error.whole()))
    }
}

/// Reopens a directory that the client process holds open.
fn open(caller: PeerPid, dir: &Dir) -> Result<OwnedFd> {
    // A rootless daemon cannot access file descriptors outside its user namespace. It serves only its own
    // user, so it can use the path.
    let named =
        dir.path.as_ref().filter(|_| !gantry_linux::userns::is_initial()).map(|path| format!("{path}/."));
    let path = PathBuf::from(named.unwrap_or_else(|| format!("/proc/{}/fd/{}", caller.0, dir.descriptor)));
    let failed = |source: std::io::Error| {
        Error::from(Cause::Io { operation: "open the client's directory", path: path.clone(), source })
    };
    let opened = std::fs::File::open(&path).map_err(failed)?;
    let stat = rustix::fs::fstat(&opened).map_err(|error| failed(error.into()))?;
    // Guard against PID reuse after the client has exited.
    if (stat.st_dev, stat.st_ino) != (dir.device, dir.inode) {
        return Err(failed(std::io::ErrorKind::NotFound.into()));
    }
    Ok(opened.into())
}
