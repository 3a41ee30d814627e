//! Runs the built-in registry, either inside the daemon or standalone as `gantry registry`.

use crate::lock::{DataLock, LockError};
use crate::settings::{self, EmbeddedRegistrySettings, LogFormat, RegistryAccess, SettingsError};
use clap::{Args, FromArgMatches};
use gantry_model::error::chain;
use gantry_registry::access::{HtpasswdError, TokenError};
use gantry_registry::problem::Problem;
use gantry_registry::tls::TlsError;
use gantry_registry::{
    Access, AuthMethod, Options, Registry, RegistryConfig, ServeOptions, Tls, Tokens, Users,
};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

mod events;
mod gc;

pub(crate) use events::forward_events;
use gantry_auth::registry::RegistryAuthorizer;
pub use gc::command as gc_command;

/// The default data directory of `gantry registry`.
const DEFAULT_DATA_DIR: &str = "/var/lib/gantry-registry";

/// An error from starting the registry.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The data directory cannot be locked, for example because another registry is using it.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The storage cannot be opened.
    #[error("failed to open the registry in {place}")]
    Storage {
        /// The data directory or S3 bucket.
        place: String,
        /// The underlying storage error.
        #[source]
        source: Problem,
    },
    /// The settings for connecting to other registries are invalid.
    #[error(transparent)]
    Reach(#[from] Box<SettingsError>),
    /// The listen address cannot be bound.
    #[error("failed to serve the registry on {address}")]
    Address {
        /// The listen address.
        address: SocketAddr,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The TLS certificate or key cannot be loaded.
    #[error("failed to set up TLS for the registry")]
    Tls(#[from] TlsError),
    /// The htpasswd file cannot be read.
    #[error(transparent)]
    Users(#[from] HtpasswdError),
    /// The token authentication settings are invalid.
    #[error(transparent)]
    Tokens(#[from] TokenError),
    /// The task that opens the storage panicked or was canceled.
    #[error("interrupted while opening the registry")]
    Interrupted(#[source] tokio::task::JoinError),
    /// Setting up signal handlers, threads or control files failed.
    #[error("failed to {operation}")]
    System {
        /// The failed operation.
        operation: &'static str,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// A running registry.
pub struct RunningRegistry {
    /// The registry being served.
    pub registry: Arc<Registry>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
    _lock: DataLock,
}

impl RunningRegistry {
    /// Opens the registry in `path` and starts serving it on `address`.
    ///
    /// # Errors
    ///
    /// Fails if the TLS, authentication or remote registry settings are invalid, the directory is locked, the
    /// address or control socket cannot be bound, or the storage cannot be opened.
    pub async fn start(
        path: PathBuf,
        address: SocketAddr,
        settings: &EmbeddedRegistrySettings,
        access: &RegistryAccess,
        authorizer: Option<Arc<RegistryAuthorizer>>,
    ) -> Result<Self, RegistryError> {
        let options = security_config(settings, authorizer)?;
        if options.tls.is_none()
            && !matches!(options.access.method, AuthMethod::Open)
            && !address.ip().is_loopback()
        {
            tracing::warn!(%address, "the registry has no TLS. Unless a proxy in front of the registry terminates TLS, passwords and tokens are sent in cleartext");
        }
        let lock = DataLock::claim(&path)?;
        let listener = tokio::net::TcpListener::bind(address).await;
        let listener = listener.map_err(|source| RegistryError::Address { address, source })?;
        let registries = Arc::new(access.registries().map_err(Box::new)?);
        let setup = RegistryConfig {
            options: Options {
                untagged: settings.retention(),
                redirect: !settings.no_redirect,
                ..Options::default()
            },
            bucket: settings.storage.clone(),
            role: settings.role(),
            remote_config: gantry_registry::RemoteConfig {
                registries,
                credentials: settings.remote_auth.clone(),
            },
        };
        let dir = path.clone();
        let registry = gantry_task::spawn_blocking(move || open(&dir, setup)).await;
        let registry = registry.map_err(RegistryError::Interrupted)??;
        gc::record_storage(&path, settings.storage.as_ref()).map_err(|source| RegistryError::System {
            operation: "record the storage location in the registry directory",
            source,
        })?;
        let stop = CancellationToken::new();
        let ending = stop.clone();
        gc::listen(Arc::clone(&registry), &path, settings.retention(), stop.clone()).map_err(|source| {
            RegistryError::System { operation: "listen on the registry control socket", source }
        })?;
        let tls = options.tls.is_some();
        let served = Arc::clone(&registry);
        let task = gantry_task::spawn(async move {
            if let Err(error) = served.serve(listener, options, ending).await {
                tracing::error!(%address, %error, "the registry stopped unexpectedly");
            }
        });
        tracing::info!(%address, tls, "registry is ready");
        Ok(Self { registry, stop, task, _lock: lock })
    }

    /// Stops the registry, waiting up to `grace` for transfers to finish.
    pub async fn end(mut self, grace: Duration) {
        self.stop.cancel();
        if tokio::time::timeout(grace, &mut self.task).await.is_err() {
            tracing::debug!("grace period expired; aborting registry transfers");
        }
    }
}

/// Opens the registry's storage. This function blocks.
fn open(dir: &Path, setup: RegistryConfig) -> Result<Arc<Registry>, RegistryError> {
    let place = setup.bucket.as_ref().map_or_else(|| dir.display().to_string(), ToString::to_string);
    Registry::open_with(dir, setup).map_err(|source| RegistryError::Storage { place, source })
}

/// Builds the registry's TLS and authentication options.
fn security_config(
    settings: &EmbeddedRegistrySettings,
    authorizer: Option<Arc<RegistryAuthorizer>>,
) -> Result<ServeOptions, RegistryError> {
    let tls = match (&settings.tls_cert, &settings.tls_key) {
        (Some(certificate), Some(key)) => Some(Tls::open(certificate, key)?),
        _ => None,
    };
    let token = (&settings.auth_token_realm, &settings.auth_token_service, &settings.auth_token_issuer);
    let method = match (&settings.htpasswd, token, &settings.auth_token_certificate) {
        (Some(users), ..) => AuthMethod::Users(Users::open(users)?),
        (None, (Some(realm), Some(service), Some(issuer)), Some(certificate)) => {
            AuthMethod::Tokens(Tokens::open(realm, service, issuer, certificate)?)
        }
        _ => AuthMethod::Open,
    };
    let authorizer = authorizer.map(|authorizer| authorizer as _);
    Ok(ServeOptions { tls, access: Access { method, anonymous_pull: settings.anonymous_pull, authorizer } })
}

/// Returns the command-line definition of `gantry registry`.
pub fn command() -> clap::Command {
    settings::customize(Arguments::augment_args(clap::Command::new("gantry registry")))
        .mut_args(|arg| arg.help_heading(None))
        .override_usage("gantry registry [OPTIONS]\n       gantry registry gc [OPTIONS]")
        .about("Serve an OCI registry, by default on 127.0.0.1:5000. Use `gantry registry gc` to run garbage collection")
        .after_help("Without --htpasswd or --auth-token-*, every client may push, pull and delete.

Examples:
  # Serve images from a directory
  gantry registry --data /srv/registry")
}

#[derive(Debug, Args)]
struct Arguments {
    /// Directory in which images are stored. If --storage is set, images are stored in S3 instead, and this
    /// directory holds only partial uploads
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data: PathBuf,
    #[command(flatten)]
    registry: EmbeddedRegistrySettings,
    /// Allow connections to this remote registry over plain HTTP or without certificate verification
    #[arg(long, value_name = "HOST")]
    insecure_registry: Vec<String>,
    /// Directory of CA certificates for remote registries, with one `HOST[:PORT]` subdirectory per registry
    /// [default: /etc/gantry/certs.d]
    #[arg(long, value_name = "DIR")]
    certs_dir: Vec<PathBuf>,
    /// Enable debug logging
    #[arg(short = 'D', long)]
    debug: bool,
}

fn parse(args: &[String]) -> Result<Arguments, SettingsError> {
    let arguments = Arguments::from_arg_matches(&settings::parse(&command(), args)?)?;
    arguments.registry.check().map(|()| arguments).map_err(SettingsError::Registry)
}

/// Runs `gantry registry` until SIGTERM or SIGINT. The exit code is 2 for invalid flags and 1 for other
/// errors.
pub fn main(args: &[String]) -> ExitCode {
    if args.first().is_some_and(|word| word == "gc") {
        return gc::main(&args[1..]);
    }
    let Arguments { data, registry, insecure_registry, certs_dir, debug } = match parse(args) {
        Ok(parsed) => parsed,
        Err(error) => return error.report("gantry registry"),
    };
    crate::logging::init(if debug { "debug" } else { "info" }, LogFormat::Text);
    match run(&registry, &RegistryAccess::new(insecure_registry, certs_dir), data) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gantry registry: {}", chain(&error));
            ExitCode::FAILURE
        }
    }
}

fn run(
    settings: &EmbeddedRegistrySettings,
    access: &RegistryAccess,
    data: PathBuf,
) -> Result<(), RegistryError> {
    let system = |operation| move |source| RegistryError::System { operation, source };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("gantry-registry")
        .build()
        .map_err(system("start the async runtime"))?;
    let address = settings.listen.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 5000)));
    let result = runtime.block_on(async {
        let mut term = signal(SignalKind::terminate()).map_err(system("listen for signals"))?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(system("listen for signals"))?;
        let mut registry = RunningRegistry::start(data, address, settings, access, None).await?;
        tokio::select! {
            _ = term.recv() => {}
            _ = interrupt.recv() => {}
            // The task exits only if the listener fails, and has already logged the cause.
            _ = &mut registry.task => return Ok(()),
        }
        registry.end(gantry_registry::SHUTDOWN_TIMEOUT).await;
        Ok(())
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Arguments, String> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&args).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_of_the_registry_are_read() {
        let found = parsed("--listen 0.0.0.0:5000 --data=/d --anonymous-pull --htpasswd /h -D");
        let Arguments { data, registry, debug, .. } = found.unwrap();
        assert_eq!((data, debug, registry.anonymous_pull), ("/d".into(), true, true));
        assert_eq!((registry.listen, registry.htpasswd), ("0.0.0.0:5000".parse().ok(), Some("/h".into())));
        assert!(parsed("--help").unwrap_err().contains("--cache-of"));
        assert!(parsed("serve").unwrap_err().contains("serve"));
        assert!(parsed("--colour x").unwrap_err().contains("unexpected argument '--colour'"));
        assert!(parsed("--tls-cert /c").unwrap_err().contains("--tls-key"));
    }

    #[test]
    fn incomplete_and_conflicting_settings_are_refused() {
        let token = "--auth-token-realm=https://a --auth-token-service=s --auth-token-issuer=i \
                     --auth-token-certificate=/c";
        parsed(token).unwrap();
        parsed("--cache-of=docker.io --keep-unused=7d --storage=s3://b/p?region=r").unwrap();
        for (line, reason) in [
            ("--auth-token-realm=https://a", "requires all of"),
            (&format!("{token} --htpasswd=/h"), "not both"),
            ("--listen=everywhere", "invalid value"),
            ("--cache-of=docker.io --replicate-to=b.example", "mutually exclusive"),
            ("--read-only --replicate-to=b.example", "mutually exclusive"),
            ("--replicate-to=b.example --keep-unused=7d", "needs --cache-of"),
            ("--cache-of=docker.io --keep-last=1", "use --keep-unused"),
        ] {
            assert!(parsed(line).unwrap_err().contains(reason), "{line}");
        }
    }
}
