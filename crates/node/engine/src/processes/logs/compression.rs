//! Compresses rotated log files sequentially on a low-priority thread.
//!
//! The compressed file is synced and renamed into place before the plain file is removed. A crash or a full
//! disk therefore leaves the plain file intact, and the next scan retries.

use super::Log;
use super::file::LogFile;
use super::retention::Retention;
use crate::context::Context;
use crate::error::{Result, io};
use crate::index::ContainerIndex;
use crate::record::LogChoice;
use gantry_linux::scheduling::set_nice;
use gantry_runtime::monitor::rotation::{Form, RotationLock, name};
use jiff::Timestamp;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Interval between scans. Each scan costs one stat(2) per container.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// Nice value of the compression thread. With this value, the thread gets about 10% of a CPU that is fully
/// loaded.
const NICE: i32 = 10;
/// Temporary output file in the log directory.
const TEMP_FILE: &str = "packing.gz";
/// Maximum number of attempts to take the rotation lock, 1 ms apart. A rotation takes microseconds unless the
/// monitor is preempted.
const MAX_ROTATION_POLLS: usize = 200;

/// Compresses the logs of all containers and expires retained logs, until the engine closes.
pub(crate) async fn run(context: Arc<Context>, directory: Arc<ContainerIndex>, retention: Arc<Retention>) {
    while context.closing.run_until_cancelled(tokio::time::sleep(SCAN_INTERVAL)).await.is_some() {
        let logs = directory.all().into_iter().filter_map(|container| match container.record().log {
            LogChoice::JsonFile { max_file, compress: true, .. } => {
                Some(Log { path: context.log_path(&container.id), max_file, monitor: None })
            }
            _ => None,
        });
        let (logs, closing): (Vec<Log>, _) = (logs.collect(), context.closing.clone());
        if logs.is_empty() && !retention.is_due() {
            continue;
        }
        let retention = Arc::clone(&retention);
        let (done, is_done) = tokio::sync::oneshot::channel::<()>();
        // Use a dedicated thread, since a Tokio thread would keep the nice value. If spawning fails, the next
        // scan retries.
        let _ = std::thread::Builder::new().name("log-packing".to_owned()).spawn(move || {
            let _done = done;
            let _ = set_nice(NICE);
            for log in logs.iter().take_while(|_| !closing.is_cancelled()) {
                // Ignore errors caused by concurrent removal of the container.
                if let Some(error) = log.compress().err().filter(|_| log.path.exists()) {
                    tracing::warn!(error = error.full_message(), "failed to compress log; will retry");
                }
            }
            if retention.is_due()
                && let Err(error) = retention.maintain(Timestamp::now(), || !closing.is_cancelled())
            {
                tracing::warn!(error = error.full_message(), "failed to delete an expired log");
            }
        });
        let _ = is_done.await;
    }
}

impl Log {
    /// Compresses the rotated log files, oldest first. The newest rotated file, `path.1`, is therefore
    /// compressed last. If no uncompressed `path.1` exists, there is nothing left to compress. Performs
    /// blocking I/O.
    pub(super) fn compress(&self) -> Result<()> {
        if !name(&self.path, 1, Form::Plain).exists() {
            return Ok(());
        }
        let unfinished = self.path.with_file_name(TEMP_FILE);
        // Rotation may rename files concurrently, so look up the oldest on every iteration.
        let oldest = || {
            (1..self.max_file)
                .rev()
                .map(|number| name(&self.path, number, Form::Plain))
                .find(|path| path.exists())
        };
        for path in std::iter::from_fn(oldest).take(self.max_file as usize) {
            let packed = self.compress_one(&path, &unfinished);
            let _none = fs::remove_file(&unfinished);
            match packed {
                Ok(Outcome::Done) => {}
                Ok(Outcome::Later) => break,
                Err(error) => return Err(io("compress log", path)(error)),
            }
        }
        Ok(())
    }

    fn compress_one(&self, path: &Path, unfinished: &Path) -> std::io::Result<Outcome> {
        let mut plain = match File::open(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Outcome::Done),
            file => LogFile::new(file?, Form::Plain)?,
        };
        // Leave the remaining disk space to the containers.
        let disk = rustix::fs::fstatvfs(&plain.file)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < plain.length()? {
            return Ok(Outcome::Later);
        }
        let target = File::options().write(true).create(true).truncate(true).mode(0o640).open(unfinished)?;
        let mut packer = plain.packer(target)?;
        std::io::copy(&mut plain, &mut packer)?;
        packer.finish()?.sync_all()?;
        for _ in 0..MAX_ROTATION_POLLS {
            if let Some(turn) = RotationLock::take(&self.path)? {
                return self.replace(&plain, unfinished, &turn).map(|()| Outcome::Done);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(Outcome::Later)
    }

    /// Replaces an uncompressed log file with its compressed copy. Rotation may have renamed the file during
    /// compression, so the copy takes the file's current rotation number. If rotation has deleted the file,
    /// does nothing.
    fn replace(&self, plain: &LogFile, packed: &Path, _turn: &RotationLock) -> std::io::Result<()> {
        let is_there = |number: &u32| {
            let found = name(&self.path, *number, Form::Plain).metadata();
            found.is_ok_and(|data| (data.dev(), data.ino()) == plain.id)
        };
        let Some(number) = (1..self.max_file).find(is_there) else { return Ok(()) };
        fs::rename(packed, name(&self.path, number, Form::Packed))?;
        fs::remove_file(name(&self.path, number, Form::Plain))
    }
}

/// Result of an attempt to compress one file.
enum Outcome {
    Done,
    Later,
}
