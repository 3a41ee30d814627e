//! Checkpoint archives for Kubernetes, in the layout that `checkpointctl` reads.

use super::live_migration::{DeadlineWriter, write_archive};
use super::{Containers, refused};
use crate::config::RuntimeKind;
use crate::container::Container;
use crate::context::blocking;
use crate::error::{Error, Result, io};
use crate::record::Record;
use gantry_images::unpack::Whiteouts;
use gantry_model::container::ContainerStatus;
use jiff::Timestamp;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Containers {
    /// Saves the memory, the changed files and the configuration of a running container in a tar archive at
    /// `path`, which only root can read. The container keeps running.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, is not running or has an external runtime, if CRIU fails, the
    /// archive cannot be written, or all that takes longer than `timeout`. No archive is left then.
    pub async fn checkpoint(&self, reference: &str, path: PathBuf, timeout: Duration) -> Result<()> {
        self.run_to_completion(reference, move |this: Self, container: Arc<Container>| {
            let path = path.clone();
            async move {
                let _operation = container.operation.lock().await;
                let record = container.record().clone();
                let runtime = &record.spec.runtime;
                if this.context.config.runtimes.get(runtime).is_none_or(|it| it.kind != RuntimeKind::Own) {
                    let reason = format!("checkpoints are not supported with the runtime {runtime}");
                    return Err(refused("checkpoint", &container, &reason));
                }
                if container.status() != ContainerStatus::Running {
                    return Err(Error::NotRunning(container.id.to_string()));
                }
                blocking("checkpointing a container", move || {
                    let (dir, draft) = (this.fresh_images(&record)?, path.with_added_extension("tmp"));
                    let written = this.write_checkpoint(&record, &dir, &draft, timeout);
                    let done = written.and_then(|()| fs::rename(&draft, &path).map_err(io("create", &path)));
                    if done.is_err() {
                        // The failure may have come before the file was created.
                        let _ = fs::remove_file(&draft);
                    }
                    done.and(this.context.discard(&dir))
                })
                .await
            }
        })
        .await
    }

    /// Collects the parts in `dir`, and archives them. Blocking.
    fn write_checkpoint(&self, record: &Record, dir: &Path, path: &Path, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        let archive = |from: &Path, to: &Path, whiteouts| -> Result<File> {
            let file = File::options().write(true).create_new(true).mode(0o600).open(to);
            let file = file.map_err(io("create", to))?;
            write_archive(from, DeadlineWriter { file: &file, deadline }, whiteouts).map(|()| file)
        };
        self.run_criu(record, &dir.join("checkpoint"), Stdio::null(), timeout)?;
        archive(&record.rootfs.upper, &dir.join("rootfs-diff.tar"), Whiteouts::Overlay)?;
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
        archive(dir, path, Whiteouts::Literal)?.sync_all().map_err(io("write", path))
    }
}
