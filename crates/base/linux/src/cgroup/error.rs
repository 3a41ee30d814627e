//! The cgroup error type.

use std::{io, path::PathBuf};

/// An error from a cgroup operation.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// The mount table cannot be read.
    #[error("failed to read {path}")]
    Detect {
        /// Path of the mountinfo file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A cgroup directory cannot be created, opened or removed.
    #[error("failed to {operation} cgroup {path}")]
    Dir {
        /// The failed operation: `create`, `open` or `remove`.
        operation: &'static str,
        /// Path of the cgroup directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A control file cannot be written, usually because the kernel rejected the value.
    #[error("failed to write {value:?} to {path}")]
    Write {
        /// Path of the control file.
        path: PathBuf,
        /// The value being written.
        value: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file cannot be read.
    #[error("failed to read {path}")]
    Read {
        /// Path of the unreadable file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A limit requires a controller that is not available in any hierarchy.
    #[error("cannot apply {setting} because the {controller} controller is not available on this host")]
    NoController {
        /// The requested setting.
        setting: String,
        /// The missing controller.
        controller: String,
    },
    /// An entry in [`Limits::unified`](super::Limits::unified) requires a controller that is not available on
    /// cgroup v2.
    #[error(
        "unified cgroup setting {file} requires the {controller} controller, which is not available in \
         this host's cgroup v2 hierarchy"
    )]
    NotUnified {
        /// Name of the requested control file.
        file: String,
        /// The missing controller.
        controller: String,
    },
    /// A key in [`Limits::unified`](super::Limits::unified) is not a plain file name.
    #[error("invalid unified cgroup setting: {0:?} is not a valid cgroup file name")]
    NotAFile(String),
    /// The new memory limit is below the current usage.
    #[error("unable to set memory limit to {limit} (current usage: {usage})")]
    InUse {
        /// The requested limit in bytes.
        limit: i64,
        /// The current usage in bytes.
        usage: i64,
    },
    /// The cgroup path would escape the hierarchy.
    #[error("cgroup path {0:?} must not contain '..'")]
    Path(String),
    /// The requested sub-cgroup does not exist.
    #[error("cgroup {path:?} not found under the container's cgroup (controller: {controller})")]
    NoGroup {
        /// Path relative to the container's cgroup.
        path: String,
        /// The controller whose hierarchy was searched.
        controller: String,
    },
    /// The eBPF device filter cannot be loaded or attached (v2).
    #[error("failed to load the device filter for cgroup {path}")]
    DeviceFilter {
        /// Path of the cgroup directory.
        path: PathBuf,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
    /// The cgroup did not freeze, thaw or become empty in time.
    #[error("cgroup {path} did not become {wanted} within {seconds}s")]
    Timeout {
        /// Path of the cgroup directory.
        path: PathBuf,
        /// The expected state: `frozen`, `thawed` or `empty`.
        wanted: &'static str,
        /// The timeout, in seconds.
        seconds: u64,
    },
}

impl CgroupError {
    /// Returns whether the error was caused by a missing cgroup file or directory.
    pub(super) fn is_missing(&self) -> bool {
        match self {
            Self::Dir { source, .. } | Self::Write { source, .. } | Self::Read { source, .. } => {
                is_gone(source)
            }
            _ => false,
        }
    }
}

/// Returns whether `error` means that the cgroup does not exist. The kernel returns `ENODEV` if the cgroup
/// was removed after path resolution.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV))
}
