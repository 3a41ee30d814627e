//! Delivery to a logging plugin through a FIFO.
//!
//! `LogDriver.StopLogging` is registered in `gantry_plugin::PendingCleanups`, so it is called even after a
//! daemon crash.

use crate::error::{Error, Result};
use crate::line::{Batch, unique_id};
use gantry_linux::root::{Links, Owner, Root};
use gantry_model::backoff::Backoff;
use gantry_plugin::{EmptyResponse, HostPath, Kind, Plugin, Plugins};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, OFlags};
use serde_json::{Value, json};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;

/// FIFO directory as seen by plugins.
const DIR: &str = "/run/docker/logging";
/// Time allowed for a plugin to start reading. The timeout for `StopLogging` is half this value.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A logging plugin and the metadata of one container.
pub(crate) struct Target {
    pub name: String,
    /// Key under which the container's `StopLogging` call is registered as a pending cleanup.
    pub holder: String,
    pub info: Value,
}

impl Target {
    /// Stops any previous logging session and starts one with a new FIFO.
    pub async fn start(&self, plugins: &Plugins) -> Result<Fifo> {
        self.stop(plugins).await;
        let plugin = plugins.find(Kind::Log, &self.name).await?;
        let path = Path::new(DIR).join(unique_id());
        let fifo = Fifo::make(&plugin, &path).map_err(|source| Error::Receiver {
            operation: "create a FIFO for",
            receiver: self.name.clone(),
            source,
        })?;
        let start = ("LogDriver.StartLogging", json!({"File": path, "Info": self.info}));
        let stop = ("LogDriver.StopLogging", json!({"File": path}));
        plugins
            .pending_cleanups()
            .call_with_cleanup::<EmptyResponse>(&self.holder, (&plugin, Kind::Log), start, stop)
            .await?;
        // If this fails, a daemon crash merely leaks a FIFO in /run.
        let _ = plugins.pending_cleanups().remember(&self.holder, &fifo.path);
        Ok(fifo)
    }

    /// If the plugin has a logging session for the container, stops that session. This also works for a
    /// session that began before the daemon restarted.
    pub async fn stop(&self, plugins: &Plugins) {
        let (plugins, holder) = (plugins.clone(), self.holder.clone());
        let (done, is_done) = tokio::sync::oneshot::channel::<()>();
        // Use a detached thread, since a Tokio thread would block daemon shutdown. If spawning fails, the
        // cleanup stays pending.
        let _ = std::thread::Builder::new().spawn(move || {
            let (_done, place) = (done, plugins.pending_cleanups().recall::<HostPath>(&holder));
            plugins.pending_cleanups().release(&holder);
            place.iter().for_each(remove);
        });
        let _ = tokio::time::timeout(PLUGIN_TIMEOUT / 2, is_done).await;
    }
}

fn remove(place: &HostPath) {
    // The plugin may have removed the FIFO already.
    let _ = Root::open(&place.root).and_then(|root| root.unlink(&place.inside));
}

/// The write end of a FIFO, which is deleted on drop.
pub(crate) struct Fifo {
    path: HostPath,
    writer: pipe::Sender,
    /// The daemon's own read end of the FIFO. Writing to a FIFO requires a reader, but the plugin may open
    /// the FIFO only after `StartLogging` returns. Once the plugin starts reading, the daemon closes this end
    /// so that writes fail if the plugin exits.
    reader: Option<OwnedFd>,
}

impl Fifo {
    /// Creates and opens the FIFO. A managed plugin can modify its directory at any time, so path resolution
    /// is confined to that directory.
    fn make(plugin: &Plugin, path: &Path) -> io::Result<Fifo> {
        let place = plugin.host_path(path);
        let open = || {
            let root = Root::open(&place.root)?;
            root.mkdir_all(place.inside.parent().unwrap_or(Path::new("")), 0o711)?;
            root.mknod(&place.inside, FileType::Fifo, 0o600, 0)?;
            if let Some(managed) = plugin.as_managed().filter(|managed| managed.user != 0) {
                root.chown(&place.inside, Links::Keep, Owner { uid: Some(managed.user), gid: None })?;
            }
            let flags = OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::NOCTTY;
            let reader = root.open_with(&place.inside, flags | OFlags::RDONLY, 0)?;
            root.open_with(&place.inside, flags | OFlags::WRONLY, 0).map(|writer| (reader, writer))
        };
        let (reader, writer) = open().map_err(io::Error::other)?;
        Ok(Fifo { writer: pipe::Sender::from_owned_fd(writer)?, reader: Some(reader), path: place })
    }

    /// Writes a batch and waits until the plugin has read it.
    pub async fn send(&mut self, batch: &Batch) -> io::Result<()> {
        let mut rest = batch.bytes.as_slice();
        if self.reader.is_some() {
            // One page fits in any FIFO, so this write cannot block indefinitely.
            let first = &rest[..rest.len().min(4096)];
            self.writer.write_all(first).await?;
            self.await_empty(Some(Instant::now() + PLUGIN_TIMEOUT)).await?;
            (self.reader, rest) = (None, &rest[first.len()..]);
        }
        self.writer.write_all(rest).await?;
        self.await_empty(None).await
    }

    async fn await_empty(&self, deadline: Option<Instant>) -> io::Result<()> {
        let mut pause = Duration::from_millis(1);
        while rustix::io::ioctl_fionread(&self.writer)? > 0 {
            // The write end reports POLLERR when there are no readers (see pipe(7)).
            let is_left =
                poll(&mut [PollFd::new(&self.writer, PollFlags::ERR)], Some(&Timespec::default()))? > 0;
            if is_left || deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Err(io::Error::new(
                    io::ErrorKind::BrokenPipe,
                    "the plugin is not reading from its FIFO",
                ));
            }
            tokio::time::sleep(pause).await;
            pause = Backoff::from_millis(1, 200).after(pause);
        }
        Ok(())
    }
}

impl Drop for Fifo {
    fn drop(&mut self) {
        remove(&self.path);
    }
}
