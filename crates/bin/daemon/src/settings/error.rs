//! Errors in flags and in the configuration file.

use super::value::Expected;
use std::path::PathBuf;
use std::process::ExitCode;

/// An error in the daemon's flags or configuration file.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The command line is invalid, or `--help` or `--version` was given.
    #[error(transparent)]
    Usage(#[from] clap::Error),
    /// An option of a `KEY=VALUE` setting is invalid. The fields are its name, its value and the reason.
    #[error("invalid value {1:?} for --{0}")]
    BadValue(String, String, #[source] Expected),
    /// Settings are incomplete, or conflict with each other.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// The registry's settings are incomplete, or conflict with each other.
    #[error("invalid registry settings: {0} (the daemon's flags start with --registry-)")]
    Registry(Conflict),
    /// A file cannot be read. The first field is its purpose, such as `configuration file`.
    #[error("failed to read {0} {path}", path = .1.display())]
    ReadFile(&'static str, PathBuf, #[source] std::io::Error),
    /// The configuration file is not a JSON object.
    #[error("failed to parse configuration file {}", .0.display())]
    ParseFile(PathBuf, #[source] serde_json::Error),
    /// The configuration file has an unknown key.
    #[error("unknown key {1:?} in configuration file {path}", path = .0.display())]
    UnknownKey(PathBuf, String),
    /// A key in the configuration file has an invalid value. The last field is the reason.
    #[error("invalid setting {1:?} in configuration file {path}: {2}", path = .0.display())]
    InvalidKey(PathBuf, String, String),
    /// The API would be served over TCP without TLS, giving root access to anyone who can connect.
    #[error(
        "refusing to serve the API on {0} without TLS. Either use a Unix socket, or enable TLS by setting \
         --tlsverify, --tlscacert, --tlscert and --tlskey"
    )]
    TcpWithoutTls(String),
    /// The TSIG key file is unreadable or invalid.
    #[error(transparent)]
    AcmeDnsKey(#[from] gantry_controllers::acme::dns::KeyError),
    /// The alert rules file is unreadable or invalid.
    #[error(transparent)]
    AlertRules(#[from] gantry_monitoring::alerts::rules::RulesError),
    /// The image signature policy is unreadable or invalid.
    #[error(transparent)]
    Signatures(gantry_images::signature::PolicyError),
    /// A proxy setting is invalid.
    #[error("invalid proxy in the daemon settings or environment")]
    Proxy(#[source] gantry_http_client::ProxyError),
    /// The default runtime is neither built in nor registered.
    #[error("default runtime {0:?} is not configured. Register it with --add-runtime {0}=/path/to/runtime")]
    NoSuchRuntime(String),
}

impl SettingsError {
    /// Prints the error, or the output of `--help` or `--version`. Returns the process exit code, which is 2
    /// for an error.
    pub fn report(&self, program: &str) -> ExitCode {
        match self {
            // A failure to print cannot be reported anywhere.
            Self::Usage(usage) => drop(usage.print()),
            _ => eprintln!("{program}: {}", gantry_model::error::chain(self)),
        }
        ExitCode::from(if matches!(self, Self::Usage(usage) if !usage.use_stderr()) { 0 } else { 2 })
    }
}

/// The reason that settings are incomplete, or conflict with each other.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Conflict(pub(super) &'static str);

/// Fails with `message` unless `condition` holds.
pub(super) fn require(condition: bool, message: &'static str) -> Result<(), Conflict> {
    if condition { Ok(()) } else { Err(Conflict(message)) }
}
