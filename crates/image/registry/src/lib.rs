//! An OCI registry (distribution specification 1.1) backed by a directory or an S3 bucket.
//!
//! [`Registry::open_with`] opens a [`Registry`] as an origin with optional replicas, a pull-through cache or
//! a read-only server (see [`Role`]). [`Registry::serve`] runs it on a listener.
//!
//! # Modules
//!
//! - Storage: `storage` holds blobs and records, and [`repository`] tracks the content of each repository.
//! - Pushes: [`upload`] receives blobs, and [`manifest`] validates and stores manifests.
//! - Garbage collection: [`gc`] runs online; `blob_lease` and `gc_lock` protect concurrent pushes from it.
//! - HTTP: `http` and `range` handle requests, [`problem`] defines the error codes, [`access`] authenticates
//!   clients, and [`tls`] loads the certificate.
//! - Other registries: [`remote`] connects to them, `cache` pulls from an upstream, and `replication` sends
//!   the changes queued in `outbox`.
//! - Notifications: `events` reports changes to the daemon.
//!
//! # Invariants
//!
//! - A blob becomes visible only after its digest is verified.
//! - A pushed manifest is accepted only if the content it references exists.
//! - Only one registry writes to a storage at a time.
//!
//! # Tasks
//!
//! Serving runs one task per connection and per replica, and timers for garbage collection and bucket lease
//! renewal. TLS adds an accept task and one task per handshake. All of them stop on shutdown. Writes and
//! cache downloads have their own tasks, which continue if the client disconnects.
//!
//! # Examples
//!
//! ```
//! use gantry_registry::Registry;
//!
//! let dir = tempfile::tempdir()?;
//! let registry = Registry::open(dir.path())?;
//! assert_eq!(registry.usage()?.repositories, 0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gantry_images::content::ContentStore;
use gantry_model::digest::Digest;

pub mod access;
mod blob_lease;
mod cache;
mod events;
pub mod gc;
mod gc_lock;
mod http;
pub mod manifest;
mod outbox;
pub mod problem;
mod range;
pub mod remote;
mod replication;
pub mod repository;
mod serve;
mod stamp;
mod storage;
pub mod tls;
pub mod upload;

pub use access::{Access, AuthMethod, Tokens, Users};
use blob_lease::BlobLeases;
use cache::Cache;
pub use events::RegistryEvent;
pub use gc::{GcReport, Reclaimable, Retention};
use gc_lock::GcLock;
use outbox::Outbox;
use problem::Problem;
use remote::{Relation, RemoteClient};
pub use remote::{Remote, RemoteConfig};
use repository::Repositories;
use storage::{BucketStorage, DirStorage, Storage};
pub use tls::Tls;
use upload::Uploads;

/// Garbage collection and blob delivery settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Interval between garbage collection runs.
    pub collect_every: Duration,
    /// How long an uploaded blob is kept while no manifest references it. A push must finish within this
    /// time.
    pub blob_grace: Duration,
    /// Retention policy for untagged manifests. If `None`, all untagged manifests are kept. Services refer to
    /// their images by digest, so a service may still need a manifest that has lost its tag. Choose a
    /// retention age that is longer than any rollout.
    pub untagged: Option<Retention>,
    /// Whether blob downloads are redirected to a presigned URL of the bucket.
    pub redirect: bool,
}

impl Default for Options {
    fn default() -> Options {
        let hour = Duration::from_secs(3600);
        Options { collect_every: hour, blob_grace: 6 * hour, untagged: None, redirect: true }
    }
}

/// The operating mode of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// Accepts pushes and replicates them to the given registries.
    Origin(Vec<Remote>),
    /// Acts as a pull-through cache.
    Cache {
        /// The registry to fetch missing content from.
        upstream: Remote,
        /// How long an image is kept after its last pull.
        keep: Duration,
    },
    /// Serves pulls only. Any number of read-only registries can share a bucket with a single writable
    /// registry.
    ReadOnly,
}

impl Default for Role {
    fn default() -> Role {
        Role::Origin(Vec::new())
    }
}

/// Configuration for [`Registry::open_with`].
#[derive(Clone, Debug, Default)]
pub struct RegistryConfig {
    /// Garbage collection and blob delivery settings.
    pub options: Options,
    /// The S3 bucket that stores the images, or `None` to use the registry's directory.
    pub bucket: Option<gantry_s3::Address>,
    /// The operating mode: origin, pull-through cache or read-only.
    pub role: Role,
    /// Client settings for connections to the upstream or the replicas.
    pub remote_config: RemoteConfig,
}

/// How long in-flight responses may take to finish during shutdown.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Listener settings. The default is plain HTTP without authentication.
#[derive(Debug, Default)]
pub struct ServeOptions {
    /// The server certificate, or `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// Authentication and authorization settings.
    pub access: Access,
}

/// Storage usage of a registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Number of repositories.
    pub repositories: usize,
    /// Number of blobs.
    pub blobs: usize,
    /// Total size of the blobs in bytes.
    pub bytes: u64,
}

/// An OCI registry backed by a directory or an S3 bucket.
#[derive(Debug)]
pub struct Registry {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) repositories: Repositories,
    pub(crate) uploads: Uploads,
    /// Prevents garbage collection from removing a blob or manifest while a request is validating or writing
    /// a reference to that object.
    pub(crate) gc_lock: GcLock<Digest>,
    /// Leases on the blobs that in-progress pushes depend on.
    pub(crate) blob_leases: BlobLeases,
    /// Serializes garbage collection runs.
    pub(crate) collecting: Mutex<()>,
    pub(crate) options: Options,
    /// Directory for temporary files.
    pub(crate) spool: PathBuf,
    pub(crate) cache: Option<Arc<Cache>>,
    pub(crate) outboxes: Vec<Arc<Outbox>>,
    pub(crate) is_read_only: bool,
    events: tokio::sync::broadcast::Sender<RegistryEvent>,
    /// Whether the storage may still contain replication queues (outboxes) for replicas that are no longer
    /// configured.
    has_former_outboxes: AtomicBool,
}

impl Registry {
    /// Opens or creates a registry in `dir` with default options.
    ///
    /// # Errors
    ///
    /// Fails if the storage directories under `dir` cannot be created or opened.
    pub fn open(dir: impl AsRef<Path>) -> Result<Arc<Registry>, Problem> {
        Registry::open_with(dir, RegistryConfig::default())
    }

    /// Opens or creates a registry. Performs blocking I/O.
    ///
    /// With a bucket, `dir` holds only temporary files, and this must be called from a Tokio blocking task. A
    /// temporary bucket outage does not prevent startup. Upload sessions do not survive a restart, so clients
    /// must start them again.
    ///
    /// # Errors
    ///
    /// Fails if `dir` cannot be opened, a remote or the bucket is misconfigured, or the bucket returns a
    /// permanent error.
    pub fn open_with(dir: impl AsRef<Path>, setup: RegistryConfig) -> Result<Arc<Registry>, Problem> {
        let (dir, RegistryConfig { options, bucket, role, remote_config }) = (dir.as_ref(), setup);
        let content = ContentStore::open(dir)?;
        let (spool, is_read_only) = (content.tmp().to_owned(), role == Role::ReadOnly);
        let link = |remote, relation| RemoteClient::new(remote, relation, remote_config.clone());
        let (replicas, cache) = match role {
            Role::Origin(replicas) => {
                (replicas.into_iter().map(|it| link(it, Relation::Replica)).collect(), None)
            }
            Role::Cache { upstream, keep } => {
                (Ok(Vec::new()), Some(Arc::new(Cache::new(link(upstream, Relation::Upstream)?, keep))))
            }
            Role::ReadOnly => (Ok(Vec::new()), None),
        };
        let replicas: Vec<RemoteClient> = replicas?;
        let storage: Arc<dyn Storage> = match &bucket {
            None => Arc::new(DirStorage::open(dir, content)?),
            Some(address) => {
                let bucket = BucketStorage::open(address, dir, &spool)?;
                let enter = |()| if is_read_only { bucket.is_new().map(drop) } else { bucket.hold() };
                match bucket.answers().and_then(enter) {
                    Err(problem) if problem.may_pass() => {
                        tracing::warn!(%problem, "the storage bucket is temporarily unavailable, but the registry is starting anyway")
                    }
                    other => other?,
                }
                Arc::new(bucket)
            }
        };
        Ok(Arc::new(Registry {
            repositories: Repositories(Arc::clone(&storage)),
            outboxes: replicas
                .into_iter()
                .map(|link| Arc::new(Outbox::new(link, Arc::clone(&storage))))
                .collect(),
            storage,
            uploads: Uploads::default(),
            gc_lock: GcLock::new(),
            blob_leases: BlobLeases::new(),
            collecting: Mutex::default(),
            options,
            spool,
            cache,
            is_read_only,
            events: tokio::sync::broadcast::Sender::new(events::CHANNEL_CAPACITY),
            has_former_outboxes: AtomicBool::new(true),
        }))
    }

    /// Removes the replication queues (outboxes) of replicas that are no longer configured. Performs blocking
    /// I/O.
    ///
    /// Call this method before modifying the registry's content. New changes are not added to those queues,
    /// so a queue that was left in place would be incomplete.
    pub(crate) fn forget_former_replicas(&self) -> Result<(), Problem> {
        if self.has_former_outboxes.load(Ordering::Relaxed) {
            outbox::forget_others(self.storage.as_ref(), &self.outboxes)?;
            self.has_former_outboxes.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Releases the bucket lease so that another registry can take over. [`Registry::serve`] calls this on
    /// shutdown. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the bucket is unreachable or rejects the lease update.
    pub fn close(&self) -> Result<(), Problem> {
        self.storage.release()
    }

    /// Runs `work` on the blocking thread pool.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Registry) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let registry = Arc::clone(self);
        let done = gantry_task::spawn_blocking(move || work(&registry)).await;
        done.map_err(|error| Problem::Storage(Box::new(error)))?
    }

    /// Returns the current storage usage. Performs blocking I/O proportional to the number of blobs.
    ///
    /// # Errors
    ///
    /// Fails if the blobs or repositories cannot be listed.
    pub fn usage(&self) -> Result<Usage, Problem> {
        let blobs = self.storage.blobs()?;
        let bytes = blobs.iter().map(|(_, stat)| stat.size).sum();
        Ok(Usage { repositories: self.repositories.names()?.len(), blobs: blobs.len(), bytes })
    }

    /// Returns each replica with its number of pending changes. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if an outbox cannot be read from storage.
    pub fn backlog(&self) -> Result<Vec<(Remote, usize)>, Problem> {
        self.outboxes.iter().map(|outbox| Ok((outbox.link.remote.clone(), outbox.entries()?.len()))).collect()
    }

    /// Returns the name and tags of every repository.
    ///
    /// # Errors
    ///
    /// Fails if the repositories or their tags cannot be listed.
    pub fn tags(&self) -> Result<Vec<(String, Vec<String>)>, Problem> {
        let names = self.repositories.names()?.into_iter();
        names.map(|name| Ok((name.as_str().to_owned(), self.repositories.tags(&name)?))).collect()
    }

    /// Returns the registry's `/v2/` routes for mounting in another server.
    pub fn router(self: &Arc<Self>, access: Arc<Access>) -> axum::Router {
        http::router(Arc::clone(self), access)
    }
}
