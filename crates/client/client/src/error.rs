//! Errors of operations and commands, with their hints and exit statuses.

use crate::name::{self, Name};
use gantry_api::error::{ErrorKind, RefusedObject};
use gantry_model::error::chain;
use std::io;

/// An error from a CLI command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The daemon returned an error response.
    #[error("Error response from daemon: {message}")]
    Daemon {
        /// HTTP status.
        status: u16,
        /// Machine-readable error kind. `None` if the response has no error kind, which is always the case
        /// with dockerd.
        kind: Option<ErrorKind>,
        /// The daemon's error message.
        message: String,
        /// The object that the daemon rejected, if the request contained several objects.
        object: Option<Box<RefusedObject>>,
    },
    /// The connection to the daemon could not be established.
    #[error("{}", unreachable(host))]
    Connect {
        /// The daemon address.
        host: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// An I/O operation on a file, terminal or socket failed.
    #[error("failed to {operation}")]
    Io {
        /// The failed operation, such as `read /etc/hosts`.
        operation: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// An HTTP request failed at the transport or protocol level.
    #[error("{operation}")]
    Http {
        /// The failed request or operation.
        operation: String,
        /// The underlying HTTP error.
        #[source]
        source: hyper::Error,
    },
    /// The daemon's response does not match the API schema.
    #[error("{operation}: unexpected response from the daemon")]
    Answer {
        /// The request or operation that produced the response.
        operation: String,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// The daemon reported an error in a streaming response.
    #[error("{0}")]
    Stream(String),
    /// An image build failed. The message starts with the same prefix as Docker's, because scripts match on
    /// that prefix.
    #[error("ERROR: failed to solve: {0}")]
    Build(String),
    /// The user's input is invalid, for the given reason.
    #[error("{0}")]
    Invalid(String),
    /// A size argument is invalid.
    #[error(transparent)]
    Size(#[from] gantry_model::size::InvalidSize),
    /// The container does not publish the requested port.
    #[error("no public port '{port}' published for {container}")]
    NoPort {
        /// Port with its protocol.
        port: String,
        /// Container name or ID, as given by the user.
        container: String,
    },
    /// There is no unlock key because autolock is disabled.
    #[error("no unlock key is set")]
    NoUnlockKey,
    /// The Compose files could not be loaded as an application.
    #[error(transparent)]
    Compose(#[from] gantry_compose::Error),
    /// The Compose files use unsupported keys.
    #[error(transparent)]
    Impossible(#[from] gantry_compose::application::UnsupportedKeys),
    /// The `--format` template is invalid.
    #[error(transparent)]
    Template(#[from] gantry_model::template::Error),
    /// A TLS certificate or key is missing or invalid.
    #[error("failed to configure TLS for the connection to the daemon")]
    Tls(#[from] gantry_http_client::tls::TrustError),
    /// An error of a library that only the CLI uses, such as the S3 client.
    #[error(transparent)]
    Library(Box<dyn std::error::Error + Send + Sync>),
    /// Several operands failed. Each failure was already reported.
    #[error("the command failed for {0} of its arguments")]
    Several(usize),
    /// An error with a specific exit status, usually chosen to match Docker's.
    #[error("{error}")]
    WithStatus {
        /// The process exit status.
        status: u8,
        /// The wrapped error.
        error: Box<Error>,
    },
    /// Makes the CLI exit with this status without printing an error, for example to pass on a container's
    /// exit code.
    #[error("exit status {0}")]
    Exit(u8),
}

/// Returns the message for a failed connection to the daemon. When the CLI is invoked as `docker`, the
/// message uses Docker's wording because scripts match on it.
fn unreachable(host: &str) -> String {
    match name::get() {
        Name::Gantry => format!("cannot connect to the Gantry daemon at {host}"),
        Name::Docker => format!("Cannot connect to the Docker daemon at {host}"),
    }
}

/// A result whose error type defaults to the CLI's error.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns a closure that wraps an I/O error with the failed operation.
    pub fn io(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let operation = operation.into();
        move |source| Error::Io { operation, source }
    }

    /// Returns a function that wraps an I/O error from printing output. If the error is a broken pipe, the
    /// CLI exits silently with status 141, as if killed by SIGPIPE. Other errors are wrapped by `io`.
    pub fn printing(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |error| match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Exit(141),
            _ => Self::io(operation)(error),
        }
    }

    /// Creates an invalid input error.
    pub fn invalid(text: impl Into<String>) -> Error {
        Error::Invalid(text.into())
    }

    /// Converts a process exit code to a command result. The code is first clamped to `0..=255`. If the code
    /// is 0, returns `Ok`. For any other code, returns an error that makes the CLI exit with that code.
    pub fn exit(code: i64) -> Result<()> {
        match code.clamp(0, 255) as u8 {
            0 => Ok(()),
            code => Err(Error::Exit(code)),
        }
    }

    /// Prefixes the message of a daemon, stream or input error with `what`.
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

    /// Attaches an exit status, unless the error already has one.
    pub fn with_status(self, status: u8) -> Error {
        match self {
            Error::Exit(code) => Error::Exit(code),
            error @ Error::WithStatus { .. } => error,
            error => Error::WithStatus { status, error: Box::new(error) },
        }
    }

    /// Returns whether the daemon or the leader is unavailable, as during a restart or an election.
    pub fn is_unavailable(&self) -> bool {
        matches!(
            self.innermost(),
            Self::Connect { .. } | Self::Http { .. } | Self::Daemon { status: 500.., .. }
        )
    }

    /// Returns whether the daemon responded with 404 Not Found.
    pub fn is_not_found(&self) -> bool {
        matches!(self.innermost(), Error::Daemon { status: 404, .. })
    }

    /// Returns whether the daemon does not have the endpoint, as dockerd does for those under `/gantry`.
    pub fn is_unknown_endpoint(&self) -> bool {
        matches!(self.innermost(), Error::Daemon { status: 404, message, .. } if message == "page not found")
    }

    /// Returns whether the error indicates a missing image that could be pulled. If the response has no error
    /// kind, any 404 is treated as a missing image, as the Docker CLI does.
    pub fn is_missing_image(&self) -> bool {
        match self.innermost() {
            Error::Daemon { status, kind: None, .. } => *status == 404,
            Error::Daemon { kind, .. } => *kind == Some(ErrorKind::NoSuchImage),
            _ => false,
        }
    }

    /// Returns the error without any exit status wrapper.
    pub fn innermost(&self) -> &Error {
        match self {
            Error::WithStatus { error, .. } => error.innermost(),
            error => error,
        }
    }

    /// Returns the exit status for this error.
    pub fn exit_status(&self) -> u8 {
        match self {
            Error::Exit(code) => *code,
            Error::WithStatus { status, .. } => *status,
            _ => 1,
        }
    }

    /// Formats the error and its causes on one line.
    pub fn sentence(&self) -> String {
        chain(self.innermost())
    }

    /// Returns a suggested next step, if there is one.
    pub fn hint(&self) -> Option<String> {
        self.advice().map(|text| name::get().substitute(&text))
    }

    fn advice(&self) -> Option<String> {
        match self.innermost() {
            Error::Connect { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Some("run the command as root, or as a member of the group that owns the socket".to_owned())
            }
            Error::Connect { source, .. } if source.kind() == io::ErrorKind::InvalidData => {
                Some("check --tlscacert, --tlscert and --tlskey, and make sure that the daemon's certificate is valid for this address".to_owned())
            }
            Error::Connect { .. } => Some(
                "is the daemon running? To use a remote server, run `gantry connect USER@HOST`, or set -H or GANTRY_HOST. To start a daemon on this server, run `systemctl start gantry` or `gantry daemon`".to_owned(),
            ),
            Error::Http { source, .. } if source.is_parse() => Some("if the daemon uses TLS on this address, add --tlsverify".to_owned()),
            Error::Daemon { kind: Some(kind), .. } => hint(*kind).map(str::to_owned),
            Error::NoUnlockKey => Some("run `gantry swarm update --autolock` to generate an unlock key".to_owned()),
            Error::NoPort { container, .. } => Some(format!("run `gantry port {container}` to list the container's published ports")),
            _ => None,
        }
    }
}

/// Returns the hint for a daemon error kind.
fn hint(kind: ErrorKind) -> Option<&'static str> {
    Some(match kind {
        ErrorKind::NoSuchContainer => "`gantry ps -a` lists all containers",
        ErrorKind::PortAllocated => {
            "to see which container publishes the port, run `gantry ps`. To choose another host port, use -p"
        }
        ErrorKind::NotManager => {
            "start a cluster with `gantry swarm init`, join an existing cluster with `gantry swarm join`, \
             or connect to a manager with -H"
        }
        ErrorKind::NoLeader => "run `gantry node ls` on any manager to see which managers are unreachable",
        ErrorKind::InvalidToken => {
            "run `gantry login --cluster` to start a new session, or `gantry logout --cluster` to discard \
             the current session"
        }
        ErrorKind::ConfirmationRequired => "to continue without that data, use --yes",
        ErrorKind::NoSuchImage
        | ErrorKind::NotFound
        | ErrorKind::CodeRequired
        | ErrorKind::DeploymentConflict
        | ErrorKind::ProgramNotFound
        | ErrorKind::ProgramNotExecutable
        | ErrorKind::Unknown => return None,
    })
}

/// Attaches Docker's exit status for a container that failed to start: 127 if the executable is missing, 126
/// if it cannot be executed, and 125 otherwise.
pub fn start_status(error: Error) -> Error {
    let status = match error.innermost() {
        Error::Daemon { kind: Some(ErrorKind::ProgramNotFound), .. } => 127,
        Error::Daemon { kind: Some(ErrorKind::ProgramNotExecutable), .. } => 126,
        // dockerd passes on only the runtime's message, which Docker's CLI matches too.
        Error::Daemon { kind: None, message, .. }
            if message.contains("unable to start container process: ") =>
        {
            if message.contains("permission denied") {
                126
            } else if message.contains("exec: ") {
                127
            } else {
                125
            }
        }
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
        assert_eq!(error.sentence(), "failed to open /x: gone");
        assert_eq!(error.with_status(4).sentence(), "failed to open /x: gone");
    }
}
