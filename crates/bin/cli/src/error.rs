//! The errors of a command, the sentences that the user reads, and the exit status.

use crate::name::{self, Name};
use gantry_api::error::{ErrorKind, RefusedObject};
use gantry_model::error::chain;
use std::io;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The daemon refused.
    #[error("Error response from daemon: {message}")]
    Daemon {
        /// HTTP status.
        status: u16,
        /// The daemon's word for the kind of refusal; Docker's daemons have none.
        kind: Option<ErrorKind>,
        /// The daemon's sentence.
        message: String,
        /// The object that was refused, if the request had several.
        object: Option<Box<RefusedObject>>,
    },
    /// Nobody listens at the address.
    #[error("{}", unreachable(host))]
    Connect {
        /// Address.
        host: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// A file, a terminal or a socket failed.
    #[error("{operation}")]
    Io {
        /// What was tried, on what.
        operation: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The HTTP exchange broke.
    #[error("{operation}")]
    Http {
        /// What was tried.
        operation: String,
        /// Cause.
        #[source]
        source: hyper::Error,
    },
    /// The daemon's answer is not the JSON that the API describes.
    #[error("{operation}: the daemon's answer is not what the API says")]
    Answer {
        /// What was asked.
        operation: String,
        /// Cause.
        #[source]
        source: serde_json::Error,
    },
    /// A stream of the daemon ended with an error message in it.
    #[error("{0}")]
    Stream(String),
    /// An image could not be built. Scripts know the words before the reason from Docker.
    #[error("ERROR: failed to solve: {0}")]
    Build(String),
    /// The user's input is invalid. The text says what is wrong, and why.
    #[error("{0}")]
    Invalid(String),
    /// A size on the command line is none.
    #[error(transparent)]
    Size(#[from] gantry_model::size::InvalidSize),
    /// The container publishes no such port.
    #[error("no public port '{port}' published for {container}")]
    NoPort {
        /// Port with its protocol.
        port: String,
        /// Container as the user named it.
        container: String,
    },
    /// Managers of this cluster start without a key.
    #[error("no unlock key is set")]
    NoUnlockKey,
    /// Compose files make no application.
    #[error(transparent)]
    Compose(#[from] gantry_compose::Error),
    /// An application wants what can't work here.
    #[error(transparent)]
    Impossible(#[from] gantry_compose::application::UnsupportedKeys),
    /// The format of `--format` is wrong.
    #[error(transparent)]
    Template(#[from] crate::template::Error),
    /// TLS material is missing or wrong.
    #[error("configure TLS for the connection to the daemon")]
    Tls(#[from] gantry_http_client::tls::TrustError),
    /// S3 has failed.
    #[error(transparent)]
    S3(#[from] gantry_s3::Error),
    /// It is not known how to reach S3.
    #[error(transparent)]
    S3Settings(#[from] gantry_s3::SettingsError),
    /// A playground step failed.
    #[error(transparent)]
    Playground(Box<dyn std::error::Error + Send + Sync>),
    /// Several operands failed. Each failure was already reported.
    #[error("{0} of the operands failed")]
    Several(usize),
    /// An error with the exit status that Docker gives it.
    #[error("{error}")]
    WithStatus {
        /// Exit status.
        status: u8,
        /// The error.
        error: Box<Error>,
    },
    /// The command itself succeeded, and its process ended with this status.
    #[error("exit status {0}")]
    Exit(u8),
}

/// Scripts that wait for Docker's daemon know its client's sentence.
fn unreachable(host: &str) -> String {
    match name::get() {
        Name::Gantry => format!("cannot connect to the Gantry daemon at {host}"),
        Name::Docker => format!("Cannot connect to the Docker daemon at {host}"),
    }
}

/// Shorthand of the crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns a closure that adds what was tried to an error on files and sockets.
    pub fn io(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let operation = operation.into();
        move |source| Error::Io { operation, source }
    }

    /// The same for output that is being printed. If its reader is gone, the program ends in silence, as by SIGPIPE.
    pub fn printing(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |error| match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Exit(141),
            _ => Self::io(operation)(error),
        }
    }

    /// What the user typed is wrong.
    pub fn invalid(text: impl Into<String>) -> Error {
        Error::Invalid(text.into())
    }

    /// The end of a command whose process ended with this code.
    pub fn exit(code: i64) -> Result<()> {
        match code.clamp(0, 255) as u8 {
            0 => Ok(()),
            code => Err(Error::Exit(code)),
        }
    }

    /// Says what a refusal of the daemon is about, if the command asked for many things.
    pub fn about(self, what: &str) -> Error {
        match self {
            Error::Daemon { status, kind, message, object } => {
                Error::Daemon { status, kind, message: format!("{what}: {message}"), object }
            }
            Error::Stream(message) => Error::Stream(format!("{what}: {message}")),
            Error::Invalid(message) => Error::Invalid(format!("{what}: {message}")),
            error => error,
        }
    }

    /// Gives the error an exit status.
    pub fn with_status(self, status: u8) -> Error {
        match self {
            Error::Exit(code) => Error::Exit(code),
            error @ Error::WithStatus { .. } => error,
            error => Error::WithStatus { status, error: Box::new(error) },
        }
    }

    /// Whether the daemon said that the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self.innermost(), Error::Daemon { status: 404, .. })
    }

    /// Whether an image is missing, so that it may be pulled. Without a kind the status decides, as for Docker's client.
    pub fn is_missing_image(&self) -> bool {
        match self.innermost() {
            Error::Daemon { status, kind: None, .. } => *status == 404,
            Error::Daemon { kind, .. } => *kind == Some(ErrorKind::NoSuchImage),
            _ => false,
        }
    }

    /// The error below the exit status.
    pub fn innermost(&self) -> &Error {
        match self {
            Error::WithStatus { error, .. } => error.innermost(),
            error => error,
        }
    }

    /// The exit status of the command.
    pub fn exit_status(&self) -> u8 {
        match self {
            Error::Exit(code) => *code,
            Error::WithStatus { status, .. } => *status,
            _ => 1,
        }
    }

    /// The error with its causes, in one line.
    pub fn sentence(&self) -> String {
        chain(self.innermost())
    }

    /// What to do next, if there is anything to say.
    pub fn hint(&self) -> Option<String> {
        self.advice().map(|text| name::get().substitute(&text))
    }

    fn advice(&self) -> Option<String> {
        match self.innermost() {
            Error::Connect { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Some("run the command as root, or as a member of the group that owns the socket".to_owned())
            }
            Error::Connect { source, .. } if source.kind() == io::ErrorKind::InvalidData => {
                Some("check --tlscacert, --tlscert and --tlskey, and that the daemon's certificate has this address".to_owned())
            }
            Error::Connect { .. } => Some(
                "is the daemon running? Start it with `systemctl start gantry` or `gantry daemon`, or name another address with -H or GANTRY_HOST".to_owned(),
            ),
            Error::Http { source, .. } if source.is_parse() => Some("does the daemon speak TLS there? Then use --tlsverify".to_owned()),
            Error::Daemon { kind: Some(kind), .. } => hint(*kind).map(str::to_owned),
            Error::NoUnlockKey => Some("`gantry swarm update --autolock` makes one".to_owned()),
            Error::NoPort { container, .. } => Some(format!("`gantry port {container}` lists its ports")),
            _ => None,
        }
    }
}

/// What to do after a refusal of this kind.
fn hint(kind: ErrorKind) -> Option<&'static str> {
    Some(match kind {
        ErrorKind::NoSuchContainer => "`gantry ps -a` lists all containers",
        ErrorKind::PortAllocated => {
            "`gantry ps` shows which container publishes the port; choose another host port with -p"
        }
        ErrorKind::NotManager => {
            "start a cluster with `gantry swarm init`, join one with `gantry swarm join`, or ask a manager with -H"
        }
        ErrorKind::NoLeader => "`gantry node ls` on any manager shows which managers are unreachable",
        ErrorKind::InvalidToken => {
            "`gantry login --cluster` begins a new session, and `gantry logout --cluster` forgets this one"
        }
        ErrorKind::NoSuchImage
        | ErrorKind::NotFound
        | ErrorKind::DeploymentConflict
        | ErrorKind::InUse
        | ErrorKind::ProgramNotFound
        | ErrorKind::ProgramNotExecutable
        | ErrorKind::Unknown => return None,
    })
}

/// The exit status of `run`, `create` and `start` for a container that could not be started, as Docker gives it: 127 for a
/// missing executable, 126 for one that can't be run, 125 for everything else.
pub fn start_status(error: Error) -> Error {
    let status = match error.innermost() {
        Error::Daemon { kind: Some(ErrorKind::ProgramNotFound), .. } => 127,
        Error::Daemon { kind: Some(ErrorKind::ProgramNotExecutable), .. } => 126,
        _ => 125,
    };
    error.with_status(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn daemon(status: u16, kind: Option<ErrorKind>) -> Error {
        Error::Daemon { status, kind, message: "refused".to_owned(), object: None }
    }

    #[test]
    fn a_start_that_failed_exits_as_dockers_does() {
        for (kind, status) in [
            (ErrorKind::ProgramNotFound, 127),
            (ErrorKind::ProgramNotExecutable, 126),
            (ErrorKind::PortAllocated, 125),
        ] {
            assert_eq!(start_status(daemon(400, Some(kind))).exit_status(), status);
        }
        assert_eq!(start_status(daemon(500, None)).exit_status(), 125);
        assert_eq!(start_status(Error::Exit(3)).exit_status(), 3);
    }

    #[test]
    fn only_a_missing_image_is_pulled() {
        assert!(daemon(404, Some(ErrorKind::NoSuchImage)).is_missing_image());
        assert!(daemon(404, None).is_missing_image());
        assert!(!daemon(500, None).is_missing_image());
        assert!(!daemon(404, Some(ErrorKind::NotFound)).is_missing_image());
    }

    #[test]
    fn an_exit_status_does_not_change_the_sentence() {
        let error = Error::Io { operation: "open /x".into(), source: io::Error::other("gone") };
        assert_eq!(error.sentence(), "open /x: gone");
        assert_eq!(error.with_status(4).sentence(), "open /x: gone");
    }
}
