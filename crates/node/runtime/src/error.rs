//! Runtime errors and their shell-style exit codes.
//!
//! Docker, containerd and Podman recognize some of these errors by their text, such as "does not exist",
//! "container not running" and "executable file not found". Do not reword those phrases.

use std::{io, path::PathBuf};

use gantry_linux::{
    cgroup::CgroupError, dbus::DbusError, mount::MountError, root::RootError, seccomp::CompileError,
};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::oci::DocumentError;

/// Error message used when the node's lease has expired and a container is therefore killed or not started.
pub(crate) const LEASE_EXPIRED: &str =
    "the node's lease has run out, because it has lost touch with the managers";

/// An error from a runtime operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call or I/O operation failed.
    #[error("{operation}")]
    Io {
        /// The failed operation and its target.
        operation: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A mount failed.
    #[error("{operation}")]
    Mount {
        /// The failed operation and its target.
        operation: String,
        /// The underlying mount error.
        #[source]
        source: MountError,
    },
    /// A path inside the container's rootfs could not be resolved or created.
    #[error("{operation}")]
    Path {
        /// The failed operation and its target.
        operation: String,
        /// The underlying path error.
        #[source]
        source: RootError,
    },
    /// A network device could not be configured.
    #[error("{operation}")]
    Network {
        /// The failed operation and its target.
        operation: String,
        /// The underlying netlink error.
        #[source]
        source: gantry_linux::netlink::Error,
    },
    /// A cgroup operation failed.
    #[error("failed to set up cgroup of {id}")]
    Cgroup {
        /// Container ID.
        id: String,
        /// The underlying cgroup error.
        #[source]
        source: CgroupError,
    },
    /// An OCI JSON document could not be read or parsed.
    #[error(transparent)]
    Document(#[from] DocumentError),
    /// A seccomp policy cannot be compiled.
    #[error("failed to compile seccomp filter")]
    Seccomp(#[from] CompileError),
    /// The container configuration is invalid or unsupported.
    #[error("config: {field}: {problem}")]
    Config {
        /// Path of the offending field, such as `process.cwd`.
        field: String,
        /// Why the value was rejected.
        problem: String,
    },
    /// The executable was not found.
    #[error("exec: \"{program}\": {problem}")]
    NoProgram {
        /// Executable name as given in `process.args`.
        program: String,
        /// Details of the failed lookup.
        problem: String,
    },
    /// The file exists but cannot be executed.
    #[error("exec: \"{program}\": {problem}")]
    NotExecutable {
        /// Executable name as given in `process.args`.
        program: String,
        /// Why the file cannot be executed.
        problem: String,
    },
    /// An error that the container's init process reported before exiting.
    #[error(transparent)]
    Child(Failure),
    /// The init process exited without reporting an error.
    #[error("the container's init process exited during {during} ({how})")]
    ChildGone {
        /// The phase in which the process exited.
        during: &'static str,
        /// Exit code or signal.
        how: String,
    },
    /// An exec process exited without reporting an error, for example because the container stopped.
    #[error("the new process in container {id} exited before running its command ({how})")]
    EntrantGone {
        /// Container ID.
        id: String,
        /// Exit code or signal.
        how: String,
    },
    /// A hook failed.
    #[error("{point} hook {path}: {problem}")]
    Hook {
        /// Lifecycle stage, such as `prestart`.
        point: &'static str,
        /// Path of the hook executable.
        path: PathBuf,
        /// The hook's exit status and stderr output.
        problem: String,
    },
    /// The container ID is not usable as a file name.
    #[error(
        "container ID {0:?} must consist of letters, digits and the characters + - . _ and must be at most \
         1024 characters long"
    )]
    BadId(String),
    /// A container with this ID already exists.
    #[error("container {0} already exists")]
    Exists(String),
    /// There is no such container.
    #[error("container {0} does not exist")]
    NoContainer(String),
    /// The operation is not allowed in the container's current state.
    #[error("cannot {operation} container {id}: it is {status}")]
    WrongState {
        /// The requested operation.
        operation: &'static str,
        /// Container ID.
        id: String,
        /// The container's current status.
        status: String,
    },
    /// The container's init process has exited.
    #[error("cannot {operation} container {id}: container not running")]
    NotRunning {
        /// The requested operation.
        operation: &'static str,
        /// Container ID.
        id: String,
    },
    /// The container cannot be deleted because it has not stopped.
    #[error("cannot delete container {id} that is not stopped: it is {status}")]
    NotStopped {
        /// Container ID.
        id: String,
        /// The container's current status.
        status: String,
    },
    /// systemd is unreachable or rejected the request.
    #[error("{operation}")]
    Systemd {
        /// The failed operation and its target.
        operation: String,
        /// The underlying D-Bus error.
        #[source]
        source: DbusError,
    },
    /// A systemd job failed.
    #[error("{operation}: the systemd job finished with result {result}")]
    SystemdJob {
        /// The operation for which the systemd job was queued.
        operation: String,
        /// The job result reported by systemd.
        result: String,
    },
    /// CRIU reported a failure.
    #[error("criu {command}: {status}: {reason} (see {log})")]
    Criu {
        /// CRIU subcommand, such as `dump`.
        command: String,
        /// CRIU's exit status or RPC error message.
        status: String,
        /// Path of CRIU's log file.
        log: PathBuf,
        /// The last error lines from CRIU's log.
        reason: String,
    },
    /// A state file is corrupt.
    #[error("failed to parse state {path}")]
    State {
        /// Path of the state file.
        path: PathBuf,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// The container cannot start because the node's lease has expired.
    #[error("cannot start the container: {}", LEASE_EXPIRED)]
    LeaseExpired,
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// An external OCI runtime failed.
    #[error("{runtime} {command}: {message}")]
    External {
        /// Path of the runtime executable.
        runtime: PathBuf,
        /// The subcommand that failed.
        command: &'static str,
        /// The runtime's error message.
        message: String,
    },
}

/// The result of a runtime operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns 127 if the executable was not found, 126 if it cannot be executed, and 125 otherwise.
    pub fn exit_code(&self) -> i32 {
        match self {
            Error::NoProgram { .. } => 127,
            Error::NotExecutable { .. } => 126,
            Error::Child(failure) => failure.exit_code,
            Error::External { message, .. } => exit_code_of_message(message),
            _ => 125,
        }
    }

    /// Returns the errno if a system call caused the error.
    fn errno(&self) -> Option<i32> {
        match self {
            Error::Child(failure) => failure.errno,
            Error::Network { source, .. } => source.errno().map(Errno::raw_os_error),
            Error::External { message, .. } => errno_of_message(message),
            _ => gantry_model::error::errno(self),
        }
    }
}

/// A serializable error that can be sent to another process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// Error message, including all causes.
    pub message: String,
    /// Exit code: 127 if the executable was not found, 126 if it cannot be executed, and 125 otherwise.
    pub exit_code: i32,
    /// The errno(3) value, if a system call caused the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub errno: Option<i32>,
    /// Whether the original error was [`Error::LeaseExpired`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lease_expired: bool,
}

impl Failure {
    /// Creates a failure without an errno.
    pub fn new(message: impl Into<String>, exit_code: i32) -> Self {
        Self { message: message.into(), exit_code, errno: None, lease_expired: false }
    }

    /// Returns whether the errno is one of `reasons`.
    pub fn is_any(&self, reasons: &[Errno]) -> bool {
        reasons.iter().any(|reason| self.errno == Some(reason.raw_os_error()))
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Self {
        Self {
            message: gantry_model::error::chain(error),
            exit_code: error.exit_code(),
            errno: error.errno(),
            lease_expired: matches!(error, Error::LeaseExpired),
        }
    }
}

/// Recovers the errno from an external runtime's error message by searching for the errno's strerror(3) text.
/// The search ignores case, because runc converts that text to lowercase and crun does not.
fn errno_of_message(message: &str) -> Option<i32> {
    let is_named = |part: &str, errno: i32| {
        part.trim().eq_ignore_ascii_case(&gantry_model::error::chain(&io::Error::from_raw_os_error(errno)))
    };
    message.rsplit([':', ';']).find_map(|part| (1..=libc::EHWPOISON).find(|errno| is_named(part, *errno)))
}

/// Maps an error message from runc or crun to an exit code, as Docker does.
fn exit_code_of_message(message: &str) -> i32 {
    let message = message.to_lowercase();
    if message.contains("executable file not found")
        || message.contains("no such file or directory") && message.contains("exec")
        || message.contains("system cannot find the file specified")
    {
        127
    } else if message.contains("permission denied") && message.contains("exec")
        || message.contains("is a directory")
    {
        126
    } else {
        125
    }
}

/// Extension trait that adds the failed operation to a low-level error.
pub trait Context<T> {
    /// Adds a description of the failed operation to the error. The callback `words` returns the description
    /// as a verb phrase, such as "open /proc".
    ///
    /// # Errors
    ///
    /// Returns the wrapped error if `self` is `Err`.
    fn context(self, words: impl FnOnce() -> String) -> Result<T>;
}

impl<T> Context<T> for std::result::Result<T, io::Error> {
    fn context(self, words: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::Io { operation: words(), source })
    }
}

impl<T> Context<T> for std::result::Result<T, Errno> {
    fn context(self, words: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::Io { operation: words(), source: source.into() })
    }
}

impl<T> Context<T> for std::result::Result<T, MountError> {
    fn context(self, words: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::Mount { operation: words(), source })
    }
}

impl<T> Context<T> for std::result::Result<T, gantry_linux::netlink::Error> {
    fn context(self, words: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::Network { operation: words(), source })
    }
}

impl<T> Context<T> for std::result::Result<T, RootError> {
    fn context(self, words: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::Path { operation: words(), source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_other_runtimes_give_dockers_exit_codes() {
        let code = |text: &str| exit_code_of_message(text);
        assert_eq!(code("exec: \"nope\": executable file not found in $PATH"), 127);
        assert_eq!(code("exec: \"/x\": stat /x: no such file or directory"), 127);
        assert_eq!(code("exec: \"/x\": permission denied"), 126);
        assert_eq!(code("bad config"), 125);
    }

    #[test]
    fn the_kernels_reason_does_not_depend_on_the_operands() {
        let error =
            Err::<(), _>(Errno::NOENT).context(|| "chdir to /Permission denied".to_owned()).unwrap_err();
        assert_eq!(Failure::from(&error).errno, Some(libc::ENOENT));
        assert_eq!(errno_of_message("chdir to \"/permission denied\": not a directory"), Some(libc::ENOTDIR));
        assert_eq!(errno_of_message("bad config"), None);
    }
}
