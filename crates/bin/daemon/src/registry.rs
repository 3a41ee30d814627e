//! Gantry's own registry: as a part of the daemon, or as its own process (`gantry registry`).

use crate::lock::{DataLock, LockError};
use crate::settings::{EmbeddedRegistrySettings, LogFormat, RegistryAccess, SettingsError};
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

/// The default data folder of `gantry registry`.
const DEFAULT_DATA_DIR: &str = "/var/lib/gantry-registry";

/// Why the registry cannot run.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// Another registry uses the folder.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The storage cannot be opened.
    #[error("open the registry in {place}")]
    Storage {
        /// The folder or the bucket.
        place: String,
        /// The cause.
        #[source]
        source: Problem,
    },
    /// The ways to other registries are not valid.
    #[error(transparent)]
    Reach(#[from] Box<SettingsError>),
    /// The address cannot be used.
    #[error("serve the registry on {address}")]
    Address {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The certificate cannot be used.
    #[error("set up TLS for the registry")]
    Tls(#[from] TlsError),
    /// The users cannot be read.
    #[error(transparent)]
    Users(#[from] HtpasswdError),
    /// The configuration for tokens is invalid.
    #[error(transparent)]
    Tokens(#[from] TokenError),
    /// A background thread died.
    #[error("opening the registry was interrupted")]
    Interrupted(#[source] tokio::task::JoinError),
    /// Signals or threads cannot be set up.
    #[error("{operation}")]
    System {
        /// The failed action.
        operation: &'static str,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// A running registry.
pub struct RunningRegistry {
    /// Its content.
    pub registry: Arc<Registry>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
    _lock: DataLock,
}

impl RunningRegistry {
    /// Opens the folder, and starts to serve it.
    pub async fn start(
        path: PathBuf,
        address: SocketAddr,
        told: &EmbeddedRegistrySettings,
        reach: &RegistryAccess,
        authorizer: Option<Arc<RegistryAuthorizer>>,
    ) -> Result<Self, RegistryError> {
        let http_ingress = security_config(told, authorizer)?;
        if http_ingress.tls.is_none()
            && !matches!(http_ingress.access.method, AuthMethod::Open)
            && !address.ip().is_loopback()
        {
            tracing::warn!(%address, "the registry has no TLS: passwords and tokens travel in clear unless something in front of it encrypts");
        }
        let lock = DataLock::claim(&path)?;
        let listener = tokio::net::TcpListener::bind(address).await;
        let listener = listener.map_err(|source| RegistryError::Address { address, source })?;
        let registries = Arc::new(reach.registries().map_err(Box::new)?);
        let setup = RegistryConfig {
            options: Options { untagged: told.untagged, redirect: !told.no_redirect, ..Options::default() },
            bucket: told.storage.clone(),
            role: told.role(),
            remote_config: gantry_registry::RemoteConfig {
                registries,
                credentials: told.remote_auth.clone(),
            },
        };
        let dir = path.clone();
        let registry = gantry_task::spawn_blocking(move || open(&dir, setup)).await;
        let registry = registry.map_err(RegistryError::Interrupted)??;
        gc::record_storage(&path, told.storage.as_ref()).map_err(|source| RegistryError::System {
            operation: "note the storage in the registry's folder",
            source,
        })?;
        let stop = CancellationToken::new();
        let ending = stop.clone();
        gc::listen(Arc::clone(&registry), &path, told.untagged, stop.clone()).map_err(|source| {
            RegistryError::System { operation: "listen for orders in the registry's folder", source }
        })?;
        let tls = http_ingress.tls.is_some();
        let served = Arc::clone(&registry);
        let task = gantry_task::spawn(async move {
            if let Err(error) = served.serve(listener, http_ingress, ending).await {
                tracing::error!(%address, %error, "the registry ended");
            }
        });
        tracing::info!(%address, tls, "registry is ready");
        Ok(Self { registry, stop, task, _lock: lock })
    }

    /// Stops the registry. Running transfers get `grace` to finish.
    pub async fn end(mut self, grace: Duration) {
        self.stop.cancel();
        if tokio::time::timeout(grace, &mut self.task).await.is_err() {
            tracing::debug!("transfers with the registry are cut off");
        }
    }
}

/// Opens a registry. Blocks.
fn open(dir: &Path, setup: RegistryConfig) -> Result<Arc<Registry>, RegistryError> {
    let place = setup.bucket.as_ref().map_or_else(|| dir.display().to_string(), ToString::to_string);
    Registry::open_with(dir, setup).map_err(|source| RegistryError::Storage { place, source })
}

/// The registry's TLS and authentication.
fn security_config(
    told: &EmbeddedRegistrySettings,
    authorizer: Option<Arc<RegistryAuthorizer>>,
) -> Result<ServeOptions, RegistryError> {
    let tls = match (&told.tls_cert, &told.tls_key) {
        (Some(certificate), Some(key)) => Some(Tls::open(certificate, key)?),
        _ => None,
    };
    let token = &told.token;
    let method = match (&told.htpasswd, &token.realm, &token.service, &token.issuer, &token.certificate) {
        (Some(users), ..) => AuthMethod::Users(Users::open(users)?),
        (None, Some(realm), Some(service), Some(issuer), Some(certificate)) => {
            AuthMethod::Tokens(Tokens::open(realm, service, issuer, certificate)?)
        }
        _ => AuthMethod::Open,
    };
    let authorizer = authorizer.map(|authorizer| authorizer as _);
    Ok(ServeOptions { tls, access: Access { method, anonymous_pull: told.anonymous_pull, authorizer } })
}

/// Printed by `gantry registry --help`.
const USAGE: &str = "\
Usage: gantry registry [FLAGS]
       gantry registry gc [FLAGS]

Serves an OCI registry (the Docker Registry HTTP API V2) until it is told to end. With gc: removes at once what nothing refers
to any more (see `gantry registry gc --help`).

      --listen ADDRESS             Where (default 127.0.0.1:5000)
      --data DIR                   Where it keeps images (default /var/lib/gantry-registry)
      --storage s3://BUCKET/PREFIX Keep them in S3; --data then holds only parts of uploads. Credentials are found as the
                                   AWS tools find them; ?endpoint=URL&region=NAME&ca=FILE names another server
      --no-redirect                Blobs pass through the registry; by default clients get signed addresses in S3
      --read-only                  Serve only pulls; any number of these can share a bucket with one registry that writes
      --cache-of HOST[/PATH]       Fetch what clients pull from that registry (docker.io, ghcr.io, …), and keep it
      --keep-unused AGE            The cache keeps an image this long after its last pull (default 30d)
      --replicate-to HOST[/PATH]   Copy all images, and then each push and deletion, to that registry; repeatable
      --remote-auth FILE           Credentials for those registries: a config.json as `docker login` writes it
      --insecure-registry HOST     One of them may have an invalid certificate or speak http; repeatable
      --certs-dir DIR              Their authorities, in a folder HOST[:PORT] each (default /etc/gantry/certs.d)
      --tls-cert FILE              Certificate, with those between it and the authority; taken anew when it changes
      --tls-key FILE               Its key
      --htpasswd FILE              Users, as htpasswd -B writes them; read anew when it changes
      --anonymous-pull             Everybody may pull, only users push
      --keep-untagged AGE          Images without a tag go this long after they lost it (30d, 12h; default: never)
      --keep-last NUMBER           Of images without a tag the newest of each repository stay, whatever their age
      --auth-token-realm URL       Token server that clients are sent to
      --auth-token-service NAME    What this registry is called there
      --auth-token-issuer NAME     Who signs the tokens
      --auth-token-certificate FILE  His certificates or public keys
  -D, --debug                      Log more
  -h, --help                       Print this

Without --htpasswd and --auth-token-… everybody who reaches it may do everything.
";

/// What the command line of `gantry registry` requests.
#[derive(Debug, PartialEq, Eq)]
enum Invocation {
    Help,
    Run { registry: Box<EmbeddedRegistrySettings>, reach: Box<RegistryAccess>, data: PathBuf, debug: bool },
}

fn parse(args: &[String]) -> Result<Invocation, SettingsError> {
    let (mut registry, mut reach) = (EmbeddedRegistrySettings::default(), RegistryAccess::default());
    let mut data = PathBuf::from(DEFAULT_DATA_DIR);
    let mut debug = false;
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let (written, value) = match arg.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (arg.as_str(), None),
        };
        match written {
            "-h" | "--help" => return Ok(Invocation::Help),
            "-D" | "--debug" => {
                debug = true;
                continue;
            }
            _ if !written.starts_with('-') => return Err(SettingsError::Operand(arg.clone())),
            _ => {}
        }
        let unknown = || SettingsError::UnknownRegistryFlag(written.to_owned());
        let name = written.strip_prefix("--").ok_or_else(unknown)?;
        let value = match value {
            None if matches!(name, "anonymous-pull" | "no-redirect" | "read-only") => "true".to_owned(),
            Some(value) => value,
            None => args.next().cloned().ok_or_else(|| SettingsError::NoValue(written.to_owned()))?,
        };
        let is_known = match name {
            "data" => {
                data = value.into();
                true
            }
            "insecure-registry" => reach.apply("insecure-registries", &value)?,
            "certs-dir" => reach.apply(name, &value)?,
            _ => registry.apply(name, &value)?,
        };
        if !is_known {
            return Err(unknown());
        }
    }
    registry.check()?;
    Ok(Invocation::Run { registry: Box::new(registry), reach: Box::new(reach), data, debug })
}

/// `gantry registry ARGS…`: runs until it is told to end. Exit code 2 for wrong flags, 1 for anything else.
pub fn main(args: &[String]) -> ExitCode {
    if args.first().is_some_and(|word| word == "gc") {
        return gc::main(&args[1..]);
    }
    let (registry, reach, data, debug) = match parse(args) {
        Ok(Invocation::Help) => {
            print!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        Ok(Invocation::Run { registry, reach, data, debug }) => (registry, reach, data, debug),
        Err(error) => {
            eprintln!("gantry registry: {}", chain(&error));
            return ExitCode::from(2);
        }
    };
    crate::logging::init(if debug { "debug" } else { "info" }, LogFormat::Text);
    match run(&registry, &reach, data) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gantry registry: {}", chain(&error));
            ExitCode::FAILURE
        }
    }
}

fn run(told: &EmbeddedRegistrySettings, reach: &RegistryAccess, data: PathBuf) -> Result<(), RegistryError> {
    let system = |operation| move |source| RegistryError::System { operation, source };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("gantry-registry")
        .build()
        .map_err(system("start the threads of the registry"))?;
    let address = told.listen.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 5000)));
    let result = runtime.block_on(async {
        let mut term = signal(SignalKind::terminate()).map_err(system("listen for signals"))?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(system("listen for signals"))?;
        let mut registry = RunningRegistry::start(data, address, told, reach, None).await?;
        tokio::select! {
            _ = term.recv() => {}
            _ = interrupt.recv() => {}
            // It ends by itself only if its listener fails. The log says why.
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

    fn parsed(line: &str) -> Result<Invocation, String> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&args).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_of_the_registry_are_read() {
        let found = parsed("--listen 0.0.0.0:5000 --data=/d --anonymous-pull --htpasswd /h -D");
        let registry = EmbeddedRegistrySettings {
            listen: Some(SocketAddr::from(([0, 0, 0, 0], 5000))),
            htpasswd: Some("/h".into()),
            anonymous_pull: true,
            ..EmbeddedRegistrySettings::default()
        };
        assert_eq!(
            found,
            Ok(Invocation::Run {
                registry: Box::new(registry),
                reach: Box::default(),
                data: "/d".into(),
                debug: true
            })
        );
        assert_eq!(parsed("--help"), Ok(Invocation::Help));
        assert!(parsed("serve").unwrap_err().contains("serve"));
        assert_eq!(parsed("--colour").unwrap_err(), "flag needs a value: --colour");
        assert_eq!(
            parsed("--colour x").unwrap_err(),
            "unknown flag: --colour (see `gantry registry --help`)"
        );
        assert!(parsed("--tls-cert /c").unwrap_err().contains("--tls-key"));
    }
}
