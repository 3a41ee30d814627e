//! Errors of control groups.

use std::{io, path::PathBuf};

/// A cgroup operation that failed.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// The list of mounts cannot be read.
    #[error("read {path}")]
    Detect {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A folder cannot be created or removed.
    #[error("{operation} cgroup {path}")]
    Dir {
        /// `create` or `remove`.
        operation: &'static str,
        /// The folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The kernel refuses a value.
    #[error("write {value:?} to {path}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The value.
        value: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file cannot be read.
    #[error("read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A limit needs a controller that no hierarchy has.
    #[error("{setting} needs the {controller} controller, which this host does not offer")]
    NoController {
        /// The requested setting.
        setting: String,
        /// The missing controller.
        controller: String,
    },
    /// A file of v2 was requested, but the controller is not on v2.
    #[error(
        "unified: {file} needs the controller {controller} on cgroup v2, which this host does not offer there"
    )]
    NotUnified {
        /// The file.
        file: String,
        /// The missing controller.
        controller: String,
    },
    /// The requested name of a v2 file is not a file name.
    #[error("unified: {0:?} is no name of a cgroup file")]
    NotAFile(String),
    /// The limit is below the present usage.
    #[error("unable to set memory limit to {limit} (current usage: {usage})")]
    InUse {
        /// The requested limit.
        limit: i64,
        /// The present usage.
        usage: i64,
    },
    /// A path that would leave the hierarchy.
    #[error("cgroup path {0:?} must not contain '..'")]
    Path(String),
    /// The group below another one does not exist.
    #[error("there is no cgroup {path:?} below the container's own (controller: {controller})")]
    NoGroup {
        /// Its path.
        path: String,
        /// The controller whose hierarchy was searched.
        controller: String,
    },
    /// The device filter of v2 cannot be loaded.
    #[error("load the device filter of cgroup {path}")]
    DeviceFilter {
        /// The group.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The group did not freeze, thaw or become empty in time.
    #[error("cgroup {path} did not become {wanted} within {seconds} s")]
    Timeout {
        /// The group.
        path: PathBuf,
        /// The expected state: `frozen`, `thawed` or `empty`.
        wanted: &'static str,
        /// The time limit.
        seconds: u64,
    },
}

impl CgroupError {
    /// Whether a file or folder of the group is not there.
    pub(super) fn is_missing(&self) -> bool {
        match self {
            Self::Dir { source, .. } | Self::Write { source, .. } | Self::Read { source, .. } => {
                is_gone(source)
            }
            _ => false,
        }
    }
}

/// Whether a group is not there. The kernel says `ENODEV` if it was removed after its path was resolved.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV))
}
