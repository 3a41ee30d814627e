//! The errors of the runtime, and how they are reported: a chain of sentences, and the exit code that a shell
//! expects.

use std::{io, path::PathBuf};

use gantry_linux::{
    cgroup::CgroupError, dbus::DbusError, mount::MountError, root::RootError, seccomp::CompileError,
};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::oci::DocumentError;

/// The error of a container that was killed or not started because its lease had run out.
pub(crate) const LEASE_EXPIRED: &str =
    "the node's lease has run out, because it has lost touch with the managers";

/// A failed act of the runtime.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kernel refused something.
    #[error("{operation}")]
    Io {
        /// What was tried, on what.
        operation: String,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// A mount failed.
    #[error("{operation}")]
    Mount {
        /// What was tried, on what.
        operation: String,
        /// Why not.
        #[source]
        source: MountError,
    },
    /// A path inside the container's root failed.
    #[error("{operation}")]
    Path {
        /// What was tried, on what.
        operation: String,
        /// Why not.
        #[source]
        source: RootError,
    },
    /// A network device could not be configured.
    #[error("{operation}")]
    Network {
        /// What was tried, on what.
        operation: String,
        /// Why not.
        #[source]
        source: gantry_linux::netlink::Error,
    },
    /// A cgroup failed.
    #[error("set up cgroup of {id}")]
    Cgroup {
        /// The container.
        id: String,
        /// Why not.
        #[source]
        source: CgroupError,
    },
    /// A document cannot be read.
    #[error(transparent)]
    Document(#[from] DocumentError),
    /// A seccomp policy cannot be compiled.
    #[error("compile seccomp filter")]
    Seccomp(#[from] CompileError),
    /// A configuration asks for something impossible.
    #[error("config: {field}: {problem}")]
    Config {
        /// Which part.
        field: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The program is not there.
    #[error("exec: \"{program}\": {problem}")]
    NoProgram {
        /// As it was asked for.
        program: String,
        /// What was not found.
        problem: String,
    },
    /// The program cannot be executed.
    #[error("exec: \"{program}\": {problem}")]
    NotExecutable {
        /// As it was asked for.
        program: String,
        /// Why not.
        problem: String,
    },
    /// What the container's first process said before it ended.
    #[error(transparent)]
    Child(Failure),
    /// It ended without a word.
    #[error("the container's first process ended during {during} ({how})")]
    ChildGone {
        /// In which phase.
        during: &'static str,
        /// Exit code or signal.
        how: String,
    },
    /// A process that was to run in a container ended without a message, for example because the container
    /// ended meanwhile.
    #[error("the process that entered container {id} ended before it ran its program ({how})")]
    EntrantGone {
        /// The container.
        id: String,
        /// Exit code or signal.
        how: String,
    },
    /// A hook failed.
    #[error("{point} hook {path}: {problem}")]
    Hook {
        /// Which point of the life cycle.
        point: &'static str,
        /// The program.
        path: PathBuf,
        /// How it ended, and what it wrote to its standard error.
        problem: String,
    },
    /// An id that is no file name.
    #[error(
        "container id {0:?} must consist of letters, digits and the characters + - . _ and be no longer than 1024"
    )]
    BadId(String),
    /// The id is taken.
    #[error("container {0} already exists")]
    Exists(String),
    /// There is no such container.
    #[error("container {0} does not exist")]
    NoContainer(String),
    /// The state of the container forbids it.
    #[error("cannot {operation} container {id}: it is {status}")]
    WrongState {
        /// What was asked for.
        operation: &'static str,
        /// The container.
        id: String,
        /// What it is.
        status: String,
    },
    /// The first process of the container is gone.
    #[error("cannot {operation} container {id}: container not running")]
    NotRunning {
        /// What was asked for.
        operation: &'static str,
        /// The container.
        id: String,
    },
    /// A container that is to be deleted still runs.
    #[error("cannot delete container {id} that is not stopped: it is {status}")]
    NotStopped {
        /// The container.
        id: String,
        /// What it is.
        status: String,
    },
    /// systemd cannot be asked, or refuses.
    #[error("{operation}")]
    Systemd {
        /// What was tried, on what.
        operation: String,
        /// Why not.
        #[source]
        source: DbusError,
    },
    /// A job of systemd failed.
    #[error("{operation}: the job ended as {result}")]
    SystemdJob {
        /// What was waited for.
        operation: String,
        /// How it ended.
        result: String,
    },
    /// criu failed.
    #[error("criu {command}: {status}: {reason} (see {log})")]
    Criu {
        /// Its command.
        command: String,
        /// How it ended.
        status: String,
        /// Its log.
        log: PathBuf,
        /// The last errors in it.
        reason: String,
    },
    /// A state file is damaged.
    #[error("parse state {path}")]
    State {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// The container may not start without a lease.
    #[error("start the program: {}", LEASE_EXPIRED)]
    LeaseExpired,
    /// A command line that is not understood.
    #[error("{0}")]
    Usage(String),
    /// Another runtime failed.
    #[error("{runtime} {command}: {message}")]
    External {
        /// The executable.
        runtime: PathBuf,
        /// Its command.
        command: &'static str,
        /// What it said.
        message: String,
    },
}

/// Result of an act of the runtime.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// 127 if the program does not exist, 126 if it cannot be executed, 125 for anything else.
    pub fn exit_code(&self) -> i32 {
        match self {
            Error::NoProgram { .. } => 127,
            Error::NotExecutable { .. } => 126,
            Error::Child(failure) => failure.exit_code,
            Error::External { message, .. } => exit_code_of_message(message),
            _ => 125,
        }
    }

    /// The kernel's reason, if it was the kernel that refused.
    fn errno(&self) -> Option<i32> {
        match self {
            Error::Child(failure) => failure.errno,
            Error::Network { source, .. } => source.errno().map(Errno::raw_os_error),
            Error::External { message, .. } => errno_of_message(message),
            _ => gantry_model::error::errno(self),
        }
    }
}

/// An error on its way to another process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The whole chain of causes.
    pub message: String,
    /// 127: the program does not exist. 126: it cannot be executed. 125: anything else.
    pub exit_code: i32,
    /// The kernel's reason (errno(3)), if it was the kernel that refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub errno: Option<i32>,
    /// Whether it is [`Error::LeaseExpired`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lease_expired: bool,
}

impl Failure {
    /// A failure in which the kernel has no part.
    pub fn new(message: impl Into<String>, exit_code: i32) -> Self {
        Self { message: message.into(), exit_code, errno: None, lease_expired: false }
    }

    /// Whether the kernel gave one of these reasons.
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

/// Other runtimes give only a text. crun ends it with the words of strerror(3), and runc with the same in lower case.
fn errno_of_message(message: &str) -> Option<i32> {
    let is_named = |part: &str, errno: i32| {
        part.trim().eq_ignore_ascii_case(&gantry_model::error::chain(&io::Error::from_raw_os_error(errno)))
    };
    message.rsplit([':', ';']).find_map(|part| (1..=libc::EHWPOISON).find(|errno| is_named(part, *errno)))
}

/// How runc's and crun's words for a failed exec map to exit codes, as Docker does it.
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

/// Adds what was tried to an error of the kernel.
pub trait Context<T> {
    /// With these words.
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
