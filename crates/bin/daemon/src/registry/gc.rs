//! `gantry registry gc` runs garbage collection on demand. If a registry is serving the directory, the
//! command asks that registry to run the collection. If no registry is running, the command runs the
//! collection itself.
//!
//! A running registry listens on a control socket with mode 0600 in its directory. It reads a one-line JSON
//! request and writes a one-line response when the collection has finished.

use crate::lock::{DataLock, LockError};
use crate::settings::{self, SettingsError, value};
use clap::{Args, FromArgMatches};
use gantry_api::progress::human_size;
use gantry_model::error::chain;
use gantry_registry::{GcReport, Registry, RegistryConfig, Retention};
use gantry_s3::Address;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

const SOCKET: &str = "control.sock";
/// Name of a file in the registry's directory. The file records which S3 bucket the registry last used.
const STORAGE_FILE: &str = "storage";
/// Maximum size of a request line in bytes.
const MAX_REQUEST_SIZE: u64 = 4096;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Garbage collection options. A field that is `None` defaults to the registry's configured value.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
struct GcRequest {
    /// How long to keep untagged images before removing them, such as 30d, 12h or 0s
    #[arg(long, value_name = "AGE", value_parser = value::duration)]
    keep_untagged: Option<Duration>,
    /// Keep this many untagged images per repository, regardless of age
    #[arg(long, value_name = "NUMBER")]
    keep_last: Option<usize>,
    /// Do not remove content that was pushed less than AGE ago [default: 6h if the registry is running,
    /// otherwise 0s]
    #[arg(long, value_name = "AGE", value_parser = value::duration)]
    grace: Option<Duration>,
}

type GcResponse = Result<GcReport, GcFailure>;

/// The reason that a collection failed, as it is sent over the control socket.
#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
struct GcFailure(String);

/// Returns a path to the control socket of the form `/proc/self/fd/N/...`, because the real path may exceed
/// the length limit for Unix socket paths.
fn socket_in(dir: &std::fs::File) -> PathBuf {
    format!("/proc/self/fd/{}/{SOCKET}", dir.as_raw_fd()).into()
}

/// Serves the control socket until `stop` is canceled. The caller must hold the directory lock.
pub(super) fn listen(
    registry: Arc<Registry>,
    dir: &Path,
    retention: Option<Retention>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let opened = std::fs::File::open(dir)?;
    let path = socket_in(&opened);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    gantry_task::spawn(async move {
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => serve(&registry, retention, stream).await,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection on the registry control socket");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    });
    Ok(())
}

async fn serve(registry: &Arc<Registry>, retention: Option<Retention>, mut stream: UnixStream) {
    let mut line = String::new();
    let mut reader = tokio::io::BufReader::new((&mut stream).take(MAX_REQUEST_SIZE));
    let read = tokio::time::timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await;
    if !matches!(read, Ok(Ok(_))) {
        return;
    }
    let answer = match serde_json::from_str::<GcRequest>(&line) {
        Err(error) => Err(GcFailure(format!("invalid request: {error}"))),
        Ok(request) => {
            let registry = Arc::clone(registry);
            let work = gantry_task::spawn_blocking(move || request.execute(&registry, retention));
            work.await.unwrap_or_else(|_| Err(GcFailure("garbage collection was interrupted".to_owned())))
        }
    };
    let text = serde_json::to_string(&answer).unwrap_or_default() + "\n";
    // The work is already done, so ignore a client that has disconnected.
    let _ = tokio::time::timeout(REQUEST_TIMEOUT, stream.write_all(text.as_bytes())).await;
}

impl GcRequest {
    fn execute(&self, registry: &Registry, retention: Option<Retention>) -> GcResponse {
        let untagged = Retention::new(self.keep_untagged, self.keep_last).or(retention);
        let grace = self.grace.unwrap_or(gantry_registry::Options::default().blob_grace);
        registry.collect_by(grace, untagged).map_err(|error| GcFailure(chain(&error)))
    }
}

/// An error that prevented garbage collection from running.
#[derive(Debug, thiserror::Error)]
enum GcError {
    #[error("failed to open the registry directory {}", .0.display())]
    Dir(PathBuf, #[source] std::io::Error),
    #[error("failed to contact the registry that serves {}", .0.display())]
    Ask(PathBuf, #[source] std::io::Error),
    #[error("invalid response from the registry that serves {}", .0.display())]
    Response(PathBuf, #[source] serde_json::Error),
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Open(#[from] super::RegistryError),
}

/// Asks the registry that is serving `dir` to run garbage collection. If no registry is running, locks the
/// directory and runs garbage collection in this process.
fn collect(dir: &Path, request: GcRequest) -> Result<GcResponse, GcError> {
    let shown = || dir.to_path_buf();
    let opened = std::fs::File::open(dir).map_err(|error| GcError::Dir(shown(), error))?;
    let asked = |error| GcError::Ask(shown(), error);
    match std::os::unix::net::UnixStream::connect(socket_in(&opened)) {
        Ok(mut stream) => {
            let request =
                serde_json::to_string(&request).map_err(|error| GcError::Response(shown(), error))?;
            stream.write_all(format!("{request}\n").as_bytes()).map_err(asked)?;
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).map_err(asked)?;
            serde_json::from_str(&line).map_err(|error| GcError::Response(shown(), error))
        }
        Err(error)
            if matches!(
                error.kind(),
                std::io::ErrorKind::NotFound | std::io::ErrorKind::ConnectionRefused
            ) =>
        {
            collect_here(dir, request)
        }
        Err(error) => Err(asked(error)),
    }
}

fn collect_here(dir: &Path, request: GcRequest) -> Result<GcResponse, GcError> {
    let _lock = DataLock::claim(dir)?;
    let failed = |error| GcError::Dir(dir.to_path_buf(), error);
    let bucket = match std::fs::read_to_string(dir.join(STORAGE_FILE)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        text => {
            Some(text.and_then(|text| Address::parse(&text).map_err(std::io::Error::other)).map_err(failed)?)
        }
    };
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    let registry = {
        let _inside = runtime.enter();
        super::open(dir, RegistryConfig { bucket, ..RegistryConfig::default() })?
    };
    // No push can be in progress, so the grace period defaults to zero.
    let answer =
        GcRequest { grace: Some(request.grace.unwrap_or_default()), ..request }.execute(&registry, None);
    // If closing fails, the bucket lease expires on its own.
    let _released = registry.close();
    runtime.shutdown_background();
    Ok(answer)
}

/// Records the storage location in the registry directory, for offline garbage collection.
pub(super) fn record_storage(dir: &Path, bucket: Option<&Address>) -> std::io::Result<()> {
    let path = dir.join(STORAGE_FILE);
    match bucket {
        Some(address) => gantry_linux::file::replace_durably(&path, address.as_str().as_bytes()),
        None if path.exists() => std::fs::remove_file(path),
        None => Ok(()),
    }
}

/// Returns the command-line definition of `gantry registry gc`.
pub fn command() -> clap::Command {
    settings::customize(Arguments::augment_args(clap::Command::new("gantry registry gc")))
        .override_usage("gantry registry gc [OPTIONS]")
        .about("Remove unreferenced content from a registry. This command works whether or not the registry is running. A running registry also collects garbage automatically every hour")
        .after_help("Without --keep-untagged and --keep-last, the registry's own settings apply. If it has none, untagged images are kept.

Examples:
  # Also remove images that have been untagged for 30 days
  gantry registry gc --data /srv/registry --keep-untagged 30d")
}

#[derive(Debug, Args)]
struct Arguments {
    /// Registry data directory. The command needs this directory even if images are stored in S3. If the
    /// registry is embedded in a daemon, specify `<data-root>/registry`
    #[arg(long, value_name = "DIR", default_value = super::DEFAULT_DATA_DIR)]
    data: PathBuf,
    #[command(flatten)]
    request: GcRequest,
}

fn parse(args: &[String]) -> Result<Arguments, SettingsError> {
    Ok(Arguments::from_arg_matches(&settings::parse(&command(), args)?)?)
}

/// Runs `gantry registry gc`.
pub(super) fn main(args: &[String]) -> ExitCode {
    let Arguments { data, request } = match parse(args) {
        Ok(parsed) => parsed,
        Err(error) => return error.report("gantry registry gc"),
    };
    match collect(&data, request).unwrap_or_else(|error| Err(GcFailure(chain(&error)))) {
        Ok(GcReport { manifests, blobs, bytes, spared, repositories, uploads }) => {
            let size = human_size(bytes);
            println!(
                "Removed {manifests} manifest(s), {blobs} blob(s) ({size}), {repositories} empty repo(s)"
            );
            if uploads > 0 {
                println!("Removed {uploads} abandoned upload(s) from the bucket");
            }
            if spared > 0 {
                println!("Kept {spared} blob(s) that may belong to pushes in progress (see --grace)");
            }
            ExitCode::SUCCESS
        }
        Err(reason) => {
            eprintln!("gantry registry gc: {reason}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_collection_is_made_by_who_serves_the_dir_or_in_the_dir_itself() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_path_buf();
        let content = gantry_images::content::ContentStore::open(&path).unwrap();
        let registry = Registry::open(&path).unwrap();
        content.put(b"loose").unwrap();
        let stop = CancellationToken::new();
        listen(Arc::clone(&registry), &path, None, stop.clone()).unwrap();
        let ask = |request: GcRequest| {
            let path = path.clone();
            tokio::task::spawn_blocking(move || collect(&path, request).unwrap())
        };
        let done = |blobs, bytes| Ok(GcReport { blobs, bytes, ..GcReport::default() });
        assert_eq!(ask(GcRequest::default()).await.unwrap(), done(1, 5));
        content.put(b"again").unwrap();
        stop.cancel();
        drop(registry);
        // A stopped registry leaves its socket file behind, so wait until connections fail.
        while std::os::unix::net::UnixStream::connect(path.join(SOCKET)).is_ok() {
            tokio::task::yield_now().await;
        }
        assert_eq!(ask(GcRequest::default()).await.unwrap(), done(1, 5));
    }

    #[test]
    fn the_retention_is_read_from_flags() {
        let args = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let Arguments { data, request } =
            parse(&args("--data /d --keep-untagged=30d --keep-last 2")).unwrap();
        let month = Duration::from_secs(30 * 24 * 3600);
        let expected = GcRequest { keep_untagged: Some(month), keep_last: Some(2), grace: None };
        assert_eq!((data, request), ("/d".into(), expected));
        let refused = parse(&args("--keep-untagged soon")).unwrap_err().to_string();
        assert!(refused.contains("'soon' for '--keep-untagged"), "{refused}");
        assert!(parse(&args("now")).is_err());
    }
}
