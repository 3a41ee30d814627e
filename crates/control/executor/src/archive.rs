//! A container's access to the archive of its service (docs/guides/backup-restore.md).
//!
//! The container never gets the destination's credentials. It mounts the archive's own directory, or for S3,
//! a directory with the socket of a [`Gateway`] that allows only the archive's prefix.

use crate::container::bind_mount;
use crate::restic::{Restic, ResticError};
use gantry_engine::{CreateRequest, InjectedFile};
use gantry_model::backup::{ArchiveAssignment, Repository};
use gantry_model::container::Spec;
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use gantry_model::id::ServiceId;
use gantry_model::secret::ENVIRONMENT_DIR;
use gantry_s3::{Address, Gateway};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

const MOUNT_POINT: &str = "/run/gantry/archive";
const SOCKET: &str = "s3.sock";
/// The label with a hash of the location and the access mode of the archive that a container has.
const LABEL_LOCATION: &str = "gantry.task.archive";
const MAX_CONNECTIONS: usize = 32;
/// How long a container waits for a destination on a file server that does not respond.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a container cannot get an archive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error(transparent)]
    Destination(#[from] ResticError),
    #[error("failed to open the archive {url}")]
    Io { url: String, source: io::Error },
    #[error(transparent)]
    Address(#[from] gantry_s3::AddressError),
    #[error(transparent)]
    Settings(#[from] gantry_s3::SettingsError),
}

fn io_error(repository: &Repository) -> impl FnOnce(io::Error) -> ArchiveError + use<> {
    let url = repository.archive_url();
    |source| ArchiveError::Io { url, source }
}

/// Splits an archive's URL in restic's syntax into `s3://BUCKET/PREFIX` and the endpoint.
fn s3_location(repository: &Repository) -> Option<(String, String)> {
    let url = repository.archive_url();
    let rest = url.strip_prefix("s3:")?;
    let (scheme, rest) = rest.split_once("://").unwrap_or(("https", rest));
    let (host, path) = rest.split_once('/')?;
    Some((format!("s3://{path}"), format!("{scheme}://{host}")))
}

fn location_hash(repository: &Repository) -> String {
    Digest::from_content(format!("{} {}", repository.archive_url(), repository.read_only).as_bytes()).hex()
}

/// Returns whether a container was created with the archive of `repository`.
pub(crate) fn is_attached(container: &Spec, repository: &Repository) -> bool {
    container.program.labels.get(LABEL_LOCATION) == Some(&location_hash(repository))
}

/// One archive, which is served until this value is dropped.
pub(crate) struct Archive {
    repository: Repository,
    /// For S3, the directory with the gateway's socket, and the task that serves it.
    gateway: Option<(PathBuf, JoinSet<()>)>,
}

impl Archive {
    /// Opens an archive. For S3, creates the directory `name` below `run_dir`, with the socket.
    pub fn open(repository: Repository, run_dir: &Path, name: &str) -> Result<Self, ArchiveError> {
        let Some((url, endpoint)) = s3_location(&repository) else {
            return Ok(Self { repository, gateway: None });
        };
        let address = Address::parse(&format!("{url}?endpoint={endpoint}"))?;
        let gateway = Gateway::new(&address, repository.environment.clone(), repository.read_only)?;
        let (dir, mut server) = (run_dir.join("archives").join(name), JoinSet::new());
        server.spawn(gantry_task::boxed(serve(listen(&dir).map_err(io_error(&repository))?, gateway)));
        Ok(Self { repository, gateway: Some((dir, server)) })
    }

    /// Gives the archive to a new container.
    pub async fn attach(&self, request: &mut CreateRequest) -> Result<(), ArchiveError> {
        let repository = &self.repository;
        let source = match &self.gateway {
            Some((dir, _)) => dir.clone(),
            None => {
                let own = repository.clone();
                let opened =
                    tokio::time::timeout(OPEN_TIMEOUT, gantry_task::spawn_blocking(|| open_dir(own)));
                let failed = |source| io_error(repository)(source);
                opened.await.map_err(|it| failed(it.into()))?.map_err(|it| failed(it.into()))??
            }
        };
        request.spec.mounts.retain(|mount| mount.destination != MOUNT_POINT);
        request.spec.mounts.push(bind_mount(&source, MOUNT_POINT, !repository.read_only));
        let location = s3_location(repository).map_or(MOUNT_POINT.to_owned(), |(url, _)| url);
        let program = &mut request.spec.program;
        program.env.retain(|it| !it.starts_with("GANTRY_ARCHIVE="));
        program.env.push(format!("GANTRY_ARCHIVE={location}"));
        program.labels.insert(LABEL_LOCATION.to_owned(), location_hash(repository));
        let (path, data) =
            (format!("{ENVIRONMENT_DIR}GANTRY_ARCHIVE_PASSWORD"), repository.password.clone().into());
        request.files.push(InjectedFile { path, data, uid: 0, gid: 0, mode: 0o444 });
        Ok(())
    }

    /// Deletes the gateway's directory. Without this, it stays for the containers that have mounted it.
    pub fn remove(&self) {
        self.gateway.iter().for_each(|(dir, _)| drop(fs::remove_dir_all(dir)));
    }
}

/// Creates a directory that any user of a container can write to, and that only root can reach on the host.
fn create_private(dir: &Path, mode: u32) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(mode))
}

fn open_dir(repository: Repository) -> Result<PathBuf, ArchiveError> {
    let (dir, failed) = (PathBuf::from(repository.archive_url()), io_error(&repository));
    let restic = Restic(repository);
    restic.check_shared()?;
    if restic.0.read_only { fs::metadata(&dir).map(drop) } else { create_private(&dir, 0o777) }
        .map_err(failed)?;
    Ok(dir)
}

fn listen(dir: &Path) -> io::Result<UnixListener> {
    create_private(dir, 0o755)?;
    // The path of a socket may have only 107 bytes.
    let parent = fs::File::open(dir)?;
    let path = format!("/proc/self/fd/{}/{SOCKET}", parent.as_raw_fd());
    let _absent = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o666)).map(|()| listener)
}

async fn serve(listener: UnixListener, gateway: Gateway) {
    let (gateway, mut connections) = (Arc::new(gateway), JoinSet::new());
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        let Ok((client, _)) = listener.accept().await else {
            // The daemon may be out of file descriptors.
            tokio::time::sleep(Duration::from_secs(1)).await;
            continue;
        };
        let gateway = Arc::clone(&gateway);
        connections.spawn(gantry_task::boxed(async move {
            let service = service_fn(|request| async { Ok::<_, Infallible>(gateway.forward(request).await) });
            drop(http1::Builder::new().serve_connection(TokioIo::new(client), service).await);
        }));
    }
}

/// The archives of the services that run on this node.
#[derive(Clone, Default)]
pub(crate) struct Archives(Arc<Mutex<BTreeMap<ServiceId, Arc<Archive>>>>);

impl Archives {
    /// Opens the archives that are new or have changed, and closes those that are no longer assigned.
    pub fn follow(&self, wanted: &[ArchiveAssignment], run_dir: &Path) {
        let mut open = self.0.lock();
        let unwanted = open.extract_if(.., |id, _| wanted.iter().all(|it| it.service_id != *id));
        unwanted.for_each(|(_, archive)| archive.remove());
        for ArchiveAssignment { service_id: id, repository } in wanted {
            if open.get(id).is_none_or(|it| it.repository != *repository) {
                match Archive::open(repository.clone(), run_dir, id.as_str()) {
                    Ok(archive) => drop(open.insert(id.clone(), Arc::new(archive))),
                    Err(error) => {
                        tracing::warn!(service = %id, error = chain(&error), "failed to open an archive")
                    }
                }
            }
        }
    }

    /// Gives a new container its service's archive. A database must start even if the destination is
    /// unavailable, so a failure is only logged. The service's next backup then fails.
    pub async fn attach(&self, service: &ServiceId, request: &mut CreateRequest) {
        let Some(archive) = self.0.lock().get(service).cloned() else { return };
        if let Err(error) = archive.attach(request).await {
            tracing::warn!(%service, error = chain(&error), "starting a container without its archive");
        }
    }
}
