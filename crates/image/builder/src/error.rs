//! Why a build failed, in the words that users of BuildKit know.

mod files;

pub use files::{CopyError, TreeError};

use gantry_dockerfile::Lines;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// Result of a build or a part of it.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed build. Stages that wait for the same step share its cause.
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

/// What went wrong.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// The Dockerfile.
    #[error(transparent)]
    Dockerfile(gantry_dockerfile::Error),
    /// A command of the Dockerfile.
    #[error("process \"{command}\" did not complete successfully: exit code: {code}")]
    Exit {
        /// The command line.
        command: String,
        /// Its exit code.
        code: i32,
    },
    /// The process of a command did not start, or its end is unknown.
    #[error("process \"{command}\" did not complete successfully: {reason}")]
    Process {
        /// The command line.
        command: String,
        /// The engine's reason.
        reason: String,
    },
    /// A command for a platform that has no emulator here.
    #[error(
        "process \"{command}\" did not start: {reason}. This node can't run programs for {platform}: install an emulator \
         (Debian: apt install qemu-user-static binfmt-support), or let the stage run here with FROM --platform=$BUILDPLATFORM"
    )]
    Foreign {
        /// The command line.
        command: String,
        /// The engine's reason.
        reason: String,
        /// The platform of its stage.
        platform: Platform,
    },
    /// A command that forks without end.
    #[error(
        "process \"{command}\" was killed: it reached the limit of {most} processes and threads for one step"
    )]
    TooManyProcesses {
        /// The command line.
        command: String,
        /// The limit.
        most: i64,
    },
    /// Files of a `COPY`, an `ADD` or a mount.
    #[error(transparent)]
    Files(CopyError),
    /// A file of the context is missing, and the patterns of `.dockerignore` match it. The sentence begins as that of BuildKit.
    #[error("\"{}\": not found: .dockerignore excludes it", .0.display())]
    Ignored(PathBuf),
    /// The files of a `COPY` or an `ADD` are not those that were there when it began.
    #[error(
        "the build context changed while it was copied: build again, and name files that keep changing in .dockerignore"
    )]
    Changed,
    /// Files that a process should see can't be mounted.
    #[error("mount {path} for a RUN")]
    Mount {
        /// Their path in the source.
        path: String,
        /// The kernel's answer.
        #[source]
        source: gantry_linux::mount::MountError,
    },
    /// The image store or a registry.
    #[error(transparent)]
    Images(gantry_images::Error),
    /// What was fetched is not what was expected. The sentence is that of BuildKit.
    #[error("digest mismatch {found}: {expected}")]
    Digest {
        /// What came.
        found: Digest,
        /// What was expected.
        expected: Digest,
    },
    /// A git repository can't be used.
    #[error("git repository {remote}: {reason}")]
    Git {
        /// Its address, without a password.
        remote: String,
        /// The reason, perhaps in the words of git.
        reason: String,
    },
    /// Something that the client should have provided.
    #[error("{0}")]
    Client(String),
    /// Something that the build's permit does not allow.
    #[error("{0}")]
    Refused(String),
    /// Something that this builder does not do.
    #[error("{0}")]
    Unsupported(String),
    /// A file of the builder.
    #[error("{operation} {}", path.display())]
    Io {
        /// What was tried.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The target needs too many stages.
    #[error("the target needs {needed} stages, and at most {most} are possible")]
    TooManyStages {
        /// The number of stages that it needs.
        needed: usize,
        /// The limit.
        most: usize,
    },
    /// A cache has listed a result and has not given it. The build begins again, with the stages that the cache was to save.
    #[error("the cache lacks the result of a step that it lists")]
    NotInCache,
    /// The build was given up.
    #[error("the build was cancelled while {0}")]
    Cancelled(&'static str),
}

impl Error {
    /// The cause.
    pub fn cause(&self) -> &Cause {
        &self.cause
    }

    /// The lines of the Dockerfile at which it happened.
    pub fn lines(&self) -> Option<Lines> {
        match &*self.cause {
            Cause::Dockerfile(error) => error.lines,
            _ => self.lines,
        }
    }

    /// The same cause at lines of the Dockerfile, unless it already has some.
    pub(crate) fn at(self, lines: Lines) -> Error {
        Error { lines: self.lines.or(Some(lines)), ..self }
    }

    /// The whole sentence: the error and its causes.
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

/// An error of a file, with what was tried.
pub(crate) fn io(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Error {
    let path = path.into();
    move |source| Cause::Io { operation, path, source }.into()
}

/// Runs work that blocks.
pub(crate) async fn blocking<T: Send + 'static>(
    operation: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(|_| Error::from(Cause::Cancelled(operation)))?
}
