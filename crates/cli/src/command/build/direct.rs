//! A build whose files the daemon reads where they are: `POST /gantry/build`, on the daemon's own machine.

use super::Built;
use super::options::{Named, named_context};
use super::progress::{BETWEEN, Progress};
use crate::client::Call;
use crate::client::frames::Documents;
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_api::build::{BuildOrder, Folder, News};
use rustix::fs::{Mode, OFlags};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

/// Folders that are open for the daemon, until the build has ended.
#[derive(Default)]
pub struct Folders(Vec<OwnedFd>);

impl Folders {
    /// Opens a folder. Who may not list it can't have it built either.
    pub fn open(&mut self, path: &Path) -> Result<Folder> {
        let failed = |errno: rustix::io::Errno| Error::Io {
            act: format!("open the build context {}", path.display()),
            source: errno.into(),
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let folder = rustix::fs::open(path, flags, Mode::empty()).map_err(failed)?;
        let stat = rustix::fs::fstat(&folder).map_err(failed)?;
        let path = std::path::absolute(path).ok().and_then(|path| path.into_os_string().into_string().ok());
        let known = Folder { descriptor: folder.as_raw_fd(), device: stat.st_dev, inode: stat.st_ino, path };
        self.0.push(folder);
        Ok(known)
    }

    /// Adds the contexts with a name to an order.
    pub fn add_named(&mut self, contexts: &[String], order: &mut BuildOrder) -> Result<()> {
        for text in contexts {
            match named_context(text)? {
                (name, Named::Folder(path)) => {
                    order.options.insert(format!("context:{name}"), format!("local:{name}"));
                    order.contexts.insert(name, self.open(&path)?);
                }
                (name, Named::Elsewhere(address)) => {
                    order.options.insert(format!("context:{name}"), address);
                }
            }
        }
        Ok(())
    }
}

/// Sends an order, and shows what happens until there is a result; `None` if the daemon has no such endpoint, as Docker's.
pub async fn build(order: &BuildOrder, progress: &mut Progress, context: &Context) -> Result<Option<Built>> {
    let answer = match context.client.send_unversioned(Call::post("/gantry/build").json(order)).await {
        Err(Error::Daemon { status: 404, message, .. }) if message == "page not found" => return Ok(None),
        // The order is wrong, or its Dockerfile.
        Err(Error::Daemon { message, .. }) => return Err(Error::Build(message)),
        answer => answer?,
    };
    let last = follow(Documents::of(answer.into_body()), progress).await;
    progress.end();
    match last? {
        Some(News::Image(image)) => Ok(Some(Built::Image(image))),
        Some(News::Report(report)) => Ok(Some(Built::Report(report))),
        Some(News::Failure { message, excerpt, .. }) => {
            progress.fail(&excerpt);
            Err(Error::Build(message))
        }
        Some(News::Event(_)) | None => Err(Error::Build("the daemon has gone before the end".to_owned())),
    }
}

/// Shows events until something else comes, which is the last line; `None` if there is none.
async fn follow(mut news: Documents<News>, progress: &mut Progress) -> Result<Option<News>> {
    let mut ticks = tokio::time::interval(BETWEEN);
    loop {
        let next = tokio::select! {
            next = news.next() => next?,
            _ = ticks.tick() => {
                progress.tick();
                continue;
            }
        };
        match next {
            Some(News::Event(event)) => progress.take(&event),
            end => return Ok(end),
        }
    }
}
