//! The files of an order: the client's open folders, or archives of them.
//!
//! A request with archives has the order as one line of JSON. The named contexts follow in the order of their names, each behind
//! its length in eight bytes. The rest is the build context.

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

/// The longest order.
const MAX_REQUEST_SIZE: u64 = 8 << 20;

type Archives = Box<dyn AsyncRead + Send + Unpin>;

/// Where the files are.
pub enum Source {
    /// At the process that asks, if that is known.
    Dirs(Option<PeerPid>),
    /// In the rest of the request.
    Archives(Archives),
}

/// Reads a request with archives, up to them.
pub async fn read_request(request: axum::body::Body) -> Result<(BuildBody, Source), ApiError> {
    let (mut request, mut line) = (BufReader::new(body::reader(request)), Vec::new());
    let read = (&mut request).take(MAX_REQUEST_SIZE).read_until(b'\n', &mut line).await;
    read.map_err(|error| ApiError::bad_request(format!("read the order of the build: {error}")))?;
    let order: BuildBody = body::parse(&line)?;
    // They are paths of this machine, which the daemon would open.
    if !order.agents.is_empty() || !order.caches.is_empty() {
        return Err(ApiError::bad_request(
            "a build whose files are sent has no SSH agents and no folders for caches",
        ));
    }
    Ok((order, Source::Archives(Box::new(request))))
}

/// The files of an order.
pub(super) struct Files {
    pub context: Arc<Context>,
    pub contexts: BTreeMap<String, Arc<Context>>,
    pub caches: BTreeMap<String, Arc<HostDir>>,
}

impl Files {
    /// Opens the client's folders. Status 415 tells it to send them instead.
    pub fn open(
        principal: &Principal,
        caller: Option<PeerPid>,
        order: &BuildBody,
    ) -> Result<Files, ApiError> {
        let send = |reason: &str| ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason);
        if order.sends_files {
            return Err(send("the files are sent to the daemon"));
        }
        // The daemon reads as root, also what the client could not read. And it connects to the order's agents.
        if !principal.is_unlimited() {
            return Err(send("the daemon reads folders of its machine only for administrators"));
        }
        let caller =
            caller.ok_or_else(|| send("the daemon reads folders only for clients at its own unix socket"))?;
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
        // The recipe tells of mistakes in them, before any file is read.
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
        let received = received.map_err(|_| ApiError::internal("unpacking the context was interrupted"))?;
        received.map_err(|error: Error| ApiError::bad_request(error.whole()))
    }
}

/// Opens a folder that the client has open.
fn open(caller: PeerPid, dir: &Dir) -> Result<OwnedFd> {
    // A daemon without root serves only its own user, whose descriptors are closed to its namespace.
    let named =
        dir.path.as_ref().filter(|_| !gantry_linux::userns::is_initial()).map(|path| format!("{path}/."));
    let path = PathBuf::from(named.unwrap_or_else(|| format!("/proc/{}/fd/{}", caller.0, dir.descriptor)));
    let failed = |source: std::io::Error| {
        Error::from(Cause::Io { operation: "open the client's folder", path: path.clone(), source })
    };
    let opened = std::fs::File::open(&path).map_err(failed)?;
    let stat = rustix::fs::fstat(&opened).map_err(|error| failed(error.into()))?;
    // The client may have gone, and another process may have its number now.
    if (stat.st_dev, stat.st_ino) != (dir.device, dir.inode) {
        return Err(failed(std::io::ErrorKind::NotFound.into()));
    }
    Ok(opened.into())
}
