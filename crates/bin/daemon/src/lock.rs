//! The lock of a data folder. Only one daemon may use a folder at a time. The kernel drops the file lock when
//! the daemon dies.

use rustix::fs::{Mode, OFlags};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// Why the data folder cannot be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another daemon uses the folder.
    #[error("another gantry (process {holder}) uses the data folder {}: stop it, or give another folder", dir.display())]
    Taken {
        /// The folder.
        dir: PathBuf,
        /// The process id that the other daemon wrote to the file.
        holder: String,
    },
    /// The file system refused an operation.
    #[error("{operation} {}", path.display())]
    Io {
        /// The failed action.
        operation: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// The lock, which is held while the daemon runs.
#[derive(Debug)]
pub struct DataLock {
    _file: OwnedFd,
}

impl DataLock {
    /// Creates the folder if necessary, and locks it.
    pub fn claim(dir: &Path) -> Result<Self, LockError> {
        let io = |operation: &'static str, path: &Path| {
            let path = path.to_owned();
            move |source: std::io::Error| LockError::Io { operation, path, source }
        };
        std::fs::create_dir_all(dir).map_err(io("make the data folder", dir))?;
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
        std::fs::write(&path, pid).map_err(io("write the process id to", &path))?;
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
