//! An exclusive lock that prevents two daemons from using the same data directory. If the daemon crashes, the
//! kernel releases the lock.

use rustix::fs::{Mode, OFlags};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// An error from locking the data directory.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error("another gantry (process {holder}) is using the data directory {}. Stop that process, or use a different data directory", dir.display())]
    Taken {
        /// The locked data directory.
        dir: PathBuf,
        /// The PID recorded in the lock file.
        holder: String,
    },
    /// A file system operation failed.
    #[error("failed to {operation} {}", path.display())]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// A guard that holds the data directory lock until it is dropped.
#[derive(Debug)]
pub struct DataLock {
    _file: OwnedFd,
}

impl DataLock {
    /// Creates the directory if necessary and locks it.
    ///
    /// # Errors
    ///
    /// Returns [`LockError::Taken`] if another process holds the lock, or [`LockError::Io`] if the directory
    /// or lock file cannot be created, locked or written.
    pub fn claim(dir: &Path) -> Result<Self, LockError> {
        let io = |operation: &'static str, path: &Path| {
            let path = path.to_owned();
            move |source: std::io::Error| LockError::Io { operation, path, source }
        };
        std::fs::create_dir_all(dir).map_err(io("create the data directory", dir))?;
        let path = dir.join("daemon.lock");
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let file = rustix::fs::open(&path, flags, Mode::from_raw_mode(0o600))
            .map_err(|errno| io("open the lock file", &path)(errno.into()))?;
        match gantry_linux::file_lock::take(&file) {
            Ok(true) => {}
            Ok(false) => {
                let holder = std::fs::read_to_string(&path).unwrap_or_default().trim().to_owned();
                return Err(LockError::Taken { dir: dir.to_owned(), holder });
            }
            Err(error) => return Err(io("lock", &path)(error)),
        }
        let pid = format!("{}\n", std::process::id());
        std::fs::write(&path, pid).map_err(io("write the PID to", &path))?;
        Ok(Self { _file: file })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_daemon_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataLock::claim(dir.path()).unwrap();
        let error = DataLock::claim(dir.path()).unwrap_err().to_string();
        assert!(error.contains(&std::process::id().to_string()), "{error}");
        drop(held);
        DataLock::claim(dir.path()).unwrap();
    }
}
