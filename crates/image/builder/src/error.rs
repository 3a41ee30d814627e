//! Build errors. Messages match BuildKit's where an equivalent exists.

mod files;

pub use files::{CopyError, TreeError};

use gantry_dockerfile::Lines;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// Result type of builder operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A build error and its location in the Dockerfile. Cheap to clone, so that dependent stages can share it.
#[derive(Debug, Clone)]
pub struct Error {
    cause: Arc<Cause>,
    lines: Option<Lines>,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        std::error::Error::source(&*self.cause)
    }
}

/// The cause of a build error.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// The Dockerfile is invalid.
    #[error(transparent)]
    Dockerfile(gantry_dockerfile::Error),
    /// A `RUN` command exited with a nonzero code.
    #[error("process \"{command}\" did not complete successfully: exit code: {code}")]
    Exit {
        /// The command line.
        command: String,
        /// The exit code.
        code: i32,
    },
    /// A `RUN` process failed to start, or its exit status is unknown.
    #[error("process \"{command}\" did not complete successfully: {reason}")]
    Process {
        /// The command line.
        command: String,
        /// The error reported by the engine.
        reason: String,
    },
    /// A `RUN` command targets a platform for which this node has no emulator.
    #[error(
        "process \"{command}\" did not start: {reason}. This node cannot run {platform} executables. \
         Either install an emulator (Debian: apt install qemu-user-static binfmt-support), or run the stage \
         natively with FROM --platform=$BUILDPLATFORM"
    )]
    Foreign {
        /// The command line.
        command: String,
        /// The error reported by the engine.
        reason: String,
        /// The stage's platform.
        platform: Platform,
    },
    /// A `RUN` command was killed for reaching the PID limit.
    #[error(
        "process \"{command}\" was killed because the build step reached the limit of {most} processes and \
         threads"
    )]
    TooManyProcesses {
        /// The command line.
        command: String,
        /// Maximum number of processes and threads per step.
        most: i64,
    },
    /// The files of a `COPY`, an `ADD` or a mount could not be read or copied.
    #[error(transparent)]
    Files(CopyError),
    /// A source path is missing from the build context, and a `.dockerignore` pattern matches the path. The
    /// error message starts with BuildKit's wording.
    #[error("\"{}\": not found: .dockerignore excludes it", .0.display())]
    Ignored(PathBuf),
    /// The source files changed during a `COPY` or `ADD`.
    #[error(
        "the build context changed while it was being copied. Retry the build. If some files change \
         frequently, add those files to .dockerignore"
    )]
    Changed,
    /// The source of a `RUN` bind mount could not be mounted.
    #[error("failed to mount {path} for a RUN step")]
    Mount {
        /// Path within the source.
        path: String,
        /// The underlying mount error.
        #[source]
        source: gantry_linux::mount::MountError,
    },
    /// An image store or registry operation failed.
    #[error(transparent)]
    Images(gantry_images::Error),
    /// Downloaded content does not match its checksum. The message matches BuildKit's.
    #[error("digest mismatch {found}: {expected}")]
    Digest {
        /// Digest of the downloaded content.
        found: Digest,
        /// Expected digest.
        expected: Digest,
    },
    /// A Git repository could not be resolved or checked out.
    #[error("git repository {remote}: {reason}")]
    Git {
        /// Repository URL, without the password.
        remote: String,
        /// Description of the failure, possibly output from `git`.
        reason: String,
    },
    /// An input from the client is missing or unusable.
    #[error("{0}")]
    Client(String),
    /// The build policy denied an operation.
    #[error("{0}")]
    Refused(String),
    /// The build uses an unsupported feature.
    #[error("{0}")]
    Unsupported(String),
    /// An I/O operation in the builder's state directory failed.
    #[error("{operation} {}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The target depends on too many stages.
    #[error("the build target needs {needed} stages, but the maximum is {most}")]
    TooManyStages {
        /// Number of stages that the target requires.
        needed: usize,
        /// Maximum number of stages.
        most: usize,
    },
    /// A remote cache listed a step's result but could not provide the result. The build then restarts and
    /// runs the stages that were skipped because they appeared to be cached.
    #[error("the remote cache lists a result for a build step, but the cache could not provide that result")]
    NotInCache,
    /// The build was canceled during the given operation.
    #[error("the build was canceled while {0}")]
    Cancelled(&'static str),
}

impl Error {
    /// Returns the cause of the error.
    pub fn cause(&self) -> &Cause {
        &self.cause
    }

    /// Returns the Dockerfile lines that caused the error, if known.
    pub fn lines(&self) -> Option<Lines> {
        match &*self.cause {
            Cause::Dockerfile(error) => error.lines,
            _ => self.lines,
        }
    }

    /// Attaches a Dockerfile location unless the error already has one.
    pub(crate) fn at(self, lines: Lines) -> Error {
        Error { lines: self.lines.or(Some(lines)), ..self }
    }

    /// Formats the error together with its chain of sources.
    pub fn whole(&self) -> String {
        gantry_model::error::chain(self)
    }
}

impl From<Cause> for Error {
    fn from(cause: Cause) -> Error {
        Error { cause: Arc::new(cause), lines: None }
    }
}

impl From<gantry_dockerfile::Error> for Error {
    fn from(error: gantry_dockerfile::Error) -> Error {
        Cause::Dockerfile(error).into()
    }
}

impl From<CopyError> for Error {
    fn from(error: CopyError) -> Error {
        Cause::Files(error).into()
    }
}

impl From<TreeError> for Error {
    fn from(error: TreeError) -> Error {
        Cause::Files(error.into()).into()
    }
}

impl From<gantry_images::Error> for Error {
    fn from(error: gantry_images::Error) -> Error {
        Cause::Images(error).into()
    }
}

/// Returns a closure that adds the operation and path to an I/O error.
pub(crate) fn io(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Error {
    let path = path.into();
    move |source| Cause::Io { operation, path, source }.into()
}

/// Runs `work` on the blocking thread pool. If the work is canceled, the error uses `operation` to say what
/// was canceled.
pub(crate) async fn blocking<T: Send + 'static>(
    operation: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(|_| Error::from(Cause::Cancelled(operation)))?
}
