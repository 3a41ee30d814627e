//! Runs builds through `POST /gantry/build`. A local daemon reads the build context directly from disk. If
//! the daemon cannot access the files, the client resends the request and uploads the files as archives.

use super::BuildOutcome;
use super::options::{NamedContext, named_context};
use super::pack::pack;
use super::progress::Progress;
use super::source::{LocalDockerfile, Source, ignored_in};
use crate::build_progress::{REDRAW_INTERVAL, Update};
use crate::client::Call;
use crate::client::frames::Documents;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::pipe::{Writer, pipe};
use gantry_api::build::{BuildBody, BuildMessage, Dir};
use gantry_dockerfile::ignore::Patterns;
use gantry_endpoints::images::{BuildFromArchives, BuildLocal};
use rustix::fs::{Mode, OFlags};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Cursor, Seek, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum size in bytes of a build request that the daemon accepts, including the Dockerfile.
const MAX_REQUEST_SIZE: usize = 8 << 20;

/// Local directories that the daemon accesses during a build. The client keeps them open until the build
/// finishes.
#[derive(Default)]
pub struct Dirs {
    open: Vec<OwnedFd>,
    /// Paths of the named build contexts, keyed by name.
    named: BTreeMap<String, PathBuf>,
}

impl Dirs {
    /// Opens a directory for reading. A successful open also proves that the user has permission to list the
    /// directory.
    pub fn open(&mut self, path: &Path) -> Result<Dir> {
        let failed = |errno: rustix::io::Errno| Error::Io {
            operation: format!("open the build context {}", path.display()),
            source: errno.into(),
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let dir = rustix::fs::open(path, flags, Mode::empty()).map_err(failed)?;
        let dir = File::from(dir);
        let stat = dir.metadata().map_err(Error::io("inspect the build context"))?;
        let path = std::path::absolute(path).ok().and_then(|path| path.into_os_string().into_string().ok());
        let known = Dir { descriptor: dir.as_raw_fd(), device: stat.dev(), inode: stat.ino(), path };
        self.open.push(dir.into());
        Ok(known)
    }

    /// Adds the build context and the Dockerfile to the request. `is_local` means that the daemon shares this
    /// host's filesystem.
    pub fn add_source(&mut self, source: &Source, is_local: bool, order: &mut BuildBody) -> Result<()> {
        order.sends_files = !is_local || matches!(source, Source::Archive { .. });
        if let Source::Remote { address, .. } | Source::RemoteFiles { address, .. } = source {
            order.options.insert("context".to_owned(), address.clone());
        }
        if let Source::Dir { context: Some(dir), .. } = source {
            order.context = Some(self.open(dir)?);
        }
        let name = match source {
            Source::Dir { recipe, .. } | Source::RemoteFiles { recipe, .. } => {
                let LocalDockerfile { text, ignored, .. } = recipe;
                if text.len() > MAX_REQUEST_SIZE {
                    let (name, limit) = (recipe.name(), MAX_REQUEST_SIZE >> 20);
                    return Err(Error::invalid(format!(
                        "cannot send {name}: the Dockerfile exceeds the limit of {limit} MiB"
                    )));
                }
                (order.dockerfile, order.dockerignore) = (text.clone(), ignored.clone());
                Some(recipe.name())
            }
            Source::Archive { dockerfile, .. } | Source::Remote { dockerfile, .. } => {
                order.context_has_dockerfile = true;
                dockerfile.clone()
            }
        };
        order.options.extend(name.map(|name| ("filename".to_owned(), name)));
        Ok(())
    }

    /// Adds the named contexts (`--build-context`) to the request.
    pub fn add_named(&mut self, contexts: &[String], order: &mut BuildBody) -> Result<()> {
        for text in contexts {
            match named_context(text)? {
                (name, NamedContext::Dir(path)) => {
                    order.options.insert(format!("context:{name}"), format!("local:{name}"));
                    order.contexts.insert(name.clone(), self.open(&path)?);
                    self.named.insert(name, path);
                }
                (name, NamedContext::Layout { dir, digest }) => {
                    let id = format!("layout-{}", self.open.len());
                    order.options.insert(format!("context:{name}"), format!("oci-layout://{id}@{digest}"));
                    order.caches.insert(id, self.open(&dir)?);
                }
                (name, NamedContext::Elsewhere(address)) => {
                    order.options.insert(format!("context:{name}"), address);
                }
            }
        }
        Ok(())
    }
}

/// Sends the build request and reports progress until the build completes.
pub async fn build(
    order: &BuildBody,
    (source, dirs): (&Source, &Dirs),
    progress: &mut Progress<'_>,
    context: &Context,
) -> Result<BuildOutcome> {
    let answer = match context.client.stream(BuildLocal { body: order.clone() }).await {
        Err(Error::Daemon { status: 415, message, .. }) => {
            let (archives, writer) = archives(order, source, dirs, &message)?;
            let rest: Box<dyn AsyncRead + Send + Sync + Unpin> = match source {
                Source::Archive { beginning, .. } => {
                    Box::new(Cursor::new(beginning.clone()).chain(tokio::io::stdin()))
                }
                _ => Box::new(tokio::io::empty()),
            };
            let call =
                Call::from(BuildFromArchives {}).stream(archives.chain(rest), "application/octet-stream");
            let answer = context.client.documents(call).await;
            writer.end().await?;
            answer
        }
        answer => answer,
    };
    let answer = match answer {
        // Every 404 from the endpoint itself has an error kind, so this one means an unknown route.
        Err(Error::Daemon { status: 404, kind: None, .. }) => {
            return Err(Error::Stream(
                "cannot build because the daemon is not Gantry. Use `docker buildx build` instead".to_owned(),
            ));
        }
        // The request or the Dockerfile is invalid.
        Err(Error::Daemon { message, .. }) => return Err(Error::Build(message)),
        answer => answer?,
    };
    let last = follow(answer, progress).await;
    progress.report(Update::End);
    match last? {
        Some(BuildMessage::Image(image)) => Ok(BuildOutcome::Image(image)),
        Some(BuildMessage::Report(report)) => Ok(BuildOutcome::Report(report)),
        Some(BuildMessage::Failure { message, excerpt, .. }) => {
            progress.report(Update::Failure(&excerpt));
            Err(Error::Build(message))
        }
        Some(BuildMessage::Event(_)) | None => {
            Err(Error::Build("the daemon closed the connection before the build finished".to_owned()))
        }
    }
}

/// Returns a stream that uploads the build request and its files. The stream contains, in order:
///
/// 1. The request, as one line of JSON.
/// 2. Each named context, prefixed with its length.
/// 3. The main build context, unless it was supplied as an archive.
///
/// `reason` explains why the daemon requires an upload, and is used in error messages.
fn archives(
    order: &BuildBody,
    source: &Source,
    dirs: &Dirs,
    reason: &str,
) -> Result<(impl AsyncRead + Send + Sync + 'static + use<>, Writer)> {
    for (is_used, flag) in [
        (!order.agents.is_empty(), "--ssh"),
        (!order.caches.is_empty(), "a local cache or oci-layout:// context"),
    ] {
        if is_used {
            return Err(Error::invalid(format!(
                "{flag} is not available: {reason}. Use docker buildx build instead"
            )));
        }
    }
    let ignored = Patterns::read(order.dockerignore.as_bytes());
    let ignored = ignored.map_err(|e| Error::invalid(format!("failed to read .dockerignore: {e}")))?;
    let dir = match source {
        Source::Archive { .. } => None,
        Source::Dir { context, .. } => Some(context.clone()),
        Source::Remote { .. } | Source::RemoteFiles { .. } => Some(None),
    };
    let (order, named) = (order.clone(), dirs.named.clone());
    Ok(pipe(move |to| {
        let failed = || Error::io("send the build context");
        serde_json::to_writer(&mut *to, &order).map_err(io::Error::from).map_err(failed())?;
        writeln!(to).map_err(failed())?;
        for path in named.values() {
            let mut file = tempfile::tempfile().map_err(failed())?;
            pack(Some(path), &ignored_in(path)?, &mut file)?;
            send_with_length(&mut file, to).map_err(failed())?;
        }
        dir.map_or(Ok(()), |dir| pack(dir.as_deref(), &ignored, to))
    }))
}

fn send_with_length(file: &mut File, to: &mut dyn Write) -> io::Result<()> {
    to.write_all(&file.stream_position()?.to_be_bytes())?;
    file.rewind()?;
    io::copy(file, to).map(drop)
}

/// Reports progress events until the daemon sends the build result, then returns that message. If the stream
/// ends without a result, returns `None`.
async fn follow(
    mut news: Documents<BuildMessage>,
    progress: &mut Progress<'_>,
) -> Result<Option<BuildMessage>> {
    let mut ticks = tokio::time::interval(REDRAW_INTERVAL);
    loop {
        let next = tokio::select! {
            next = news.next() => next?,
            _ = ticks.tick() => {
                progress.report(Update::Tick);
                continue;
            }
        };
        match next {
            Some(BuildMessage::Event(event)) => progress.report(Update::Event(&event)),
            end => return Ok(end),
        }
    }
}
