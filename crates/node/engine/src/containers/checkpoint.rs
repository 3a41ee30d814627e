//! Checkpoint archives for Kubernetes, in the layout that `checkpointctl` reads.

use super::live_migration::{DeadlineWriter, write_archive};
use super::{Containers, refused};
use crate::config::RuntimeKind;
use crate::container::Container;
use crate::context::blocking;
use crate::error::{Error, Result, io};
use crate::record::Record;
use gantry_images::unpack::Whiteouts;
use gantry_model::container::{ContainerStatus, PidMode};
use jiff::Timestamp;
use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

impl Containers {
    /// Saves the memory, the changed files and the configuration of a running container in a tar archive at
    /// `path`, which only root can read. The container keeps running.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, is not running, or has an external runtime or a shared PID or
    /// user namespace. Also fails if CRIU does, `path` exists, the archive cannot be written, or all that
    /// takes longer than `timeout`. No archive is left then.
    pub async fn checkpoint(&self, reference: &str, path: PathBuf, timeout: Duration) -> Result<()> {
        let (this, container) = (self.clone(), self.index.find(reference)?);
        // Without the operation lock, because stopping the container must not wait for minutes.
        blocking("checkpointing a container", move || {
            let (record, dir) = (container.record().clone(), this.checkpoint_dir(&container));
            let refuse = |reason: &str| Err(refused("checkpoint", &container, reason));
            let runtime = &record.spec.runtime;
            if this.context.config.runtimes.get(runtime).is_none_or(|it| it.kind != RuntimeKind::Own) {
                return refuse(&format!("checkpoints are not supported with the runtime {runtime}"));
            }
            if record.spec.pid != PidMode::Private
                || record.pod.as_ref().is_some_and(|it| it.namespaces.pid.is_some())
            {
                return refuse("it shares its PID namespace, which CRIU cannot save");
            }
            if record.pod.as_ref().is_some_and(|it| it.namespaces.user.is_some()) {
                return refuse("checkpoints are not supported with a user namespace");
            }
            if container.status() != ContainerStatus::Running {
                return Err(Error::NotRunning(container.id.to_string()));
            }
            this.check_processes("checkpoint", &container)?;
            match DirBuilder::new().mode(0o700).create(&dir) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    return refuse("another checkpoint is in progress");
                }
                other => other.map_err(io("create directory", &dir))?,
            }
            let written = this.write_checkpoint(&record, &dir, &path, timeout);
            let written = written.or_else(|error| refuse(&error.full_message()));
            written.and(this.context.discard(&dir))
        })
        .await
    }

    /// Returns the directory that exists only during a checkpoint.
    pub(super) fn checkpoint_dir(&self, container: &Container) -> PathBuf {
        self.context.container_dir(&container.id).join("checkpoint")
    }

    /// Collects the parts in `dir`, and archives them. Blocking.
    fn write_checkpoint(&self, record: &Record, dir: &Path, path: &Path, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        self.run_criu(record, &dir.join("checkpoint"), Stdio::null(), timeout)?;
        let stats = dir.join("checkpoint/stats-dump");
        fs::copy(&stats, dir.join("stats-dump")).map_err(io("copy", &stats))?;
        let file = File::create_new(dir.join("rootfs-diff.tar")).map_err(io("create a file in", dir))?;
        write_archive(&record.rootfs.upper, DeadlineWriter { file: &file, deadline }, Whiteouts::Overlay)?;
        let spec = self.context.run_dir(&record.id).join("config.json");
        fs::copy(&spec, dir.join("spec.dump")).map_err(io("copy", &spec))?;
        let config = serde_json::json!({
            "id": record.id,
            "name": record.name,
            "rootfsImageName": record.spec.image,
            "rootfsImageRef": record.image_id,
            "runtime": "gantry-runtime",
            "createdTime": record.created,
            "checkpointedTime": Timestamp::now(),
        });
        fs::write(dir.join("config.dump"), config.to_string()).map_err(io("write in", dir))?;
        // The file gets its name last, so a crash leaves no partial archive with the container's secrets.
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let file = rustix::fs::open(path.parent().unwrap_or(path), flags, Mode::RUSR | Mode::WUSR);
        let file = File::from(file.map_err(|errno| io("create", path)(errno.into()))?);
        write_archive(dir, DeadlineWriter { file: &file, deadline }, Whiteouts::Literal)?;
        file.sync_all().map_err(io("write", path))?;
        let unnamed = format!("/proc/self/fd/{}", file.as_raw_fd());
        rustix::fs::linkat(CWD, unnamed, CWD, path, AtFlags::SYMLINK_FOLLOW)
            .map_err(|errno| io("create", path)(errno.into()))
    }
}
