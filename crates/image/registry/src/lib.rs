//! An OCI registry: the server side of the distribution specification 1.1, over a folder or a bucket of S3.
//!
//! Map: `storage` keeps blobs and records. [`repository`] records what belongs to which repository. [`upload`] receives
//! blobs. [`manifest`] checks and stores manifests. [`gc`] removes unreferenced content during service; `claim`
//! knows what pushes under way rely on, and `gate` keeps the two apart. The `http` module reads requests and writes
//! answers, and `range` writes answers with parts of blobs. [`problem`] has the specification's error codes,
//! [`access`] the rights, and [`tls`] the certificate. [`remote`] reaches other registries: `cache` fetches from one, and
//! `replication` sends them what is in their `outbox`. `news` tells the daemon what has changed.
//!
//! Tasks (`serve`): one per connection; a timer that collects garbage; one that renews the lease on a bucket; one for each
//! replica; with TLS one that accepts, and one for each handshake. All end with the stop signal. A change and a cache's
//! download have a task each, which goes on if the client leaves.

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

/// How a registry looks after itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Between two collections of garbage.
    pub collect_every: Duration,
    /// How long a blob is kept for the push that brought it. A push may take this long.
    pub blob_grace: Duration,
    /// Which untagged manifests are kept; all of them if `None`. Services are pinned by digest, so choose an
    /// age longer than any rollout.
    pub untagged: Option<Retention>,
    /// Whether clients are sent to the bucket for blobs, with a signed address.
    pub redirect: bool,
}

impl Default for Options {
    fn default() -> Options {
        let hour = Duration::from_secs(3600);
        Options { collect_every: hour, blob_grace: 6 * hour, untagged: None, redirect: true }
    }
}

/// What a registry is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// It takes pushes, and copies them to these registries.
    Origin(Vec<Remote>),
    /// It fetches what clients pull.
    Cache {
        /// From where.
        upstream: Remote,
        /// How long an image stays after its last pull.
        keep: Duration,
    },
    /// It only serves pulls. Any number of these can share a bucket with the registry that writes.
    ReadOnly,
}

impl Default for Role {
    fn default() -> Role {
        Role::Origin(Vec::new())
    }
}

/// All that a registry is opened with.
#[derive(Clone, Debug, Default)]
pub struct RegistryConfig {
    /// How it looks after itself.
    pub options: Options,
    /// Where its images are, if not in its folder.
    pub bucket: Option<gantry_s3::Address>,
    /// What it is for.
    pub role: Role,
    /// How it reaches other registries.
    pub remote_config: RemoteConfig,
}

/// How long open answers may take when the registry stops.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The side of a registry that clients see. By default it has no TLS and is open to everybody.
#[derive(Debug, Default)]
pub struct ServeOptions {
    /// Its certificate.
    pub tls: Option<Tls>,
    /// Who may do what.
    pub access: Access,
}

/// What a registry holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Number of repositories.
    pub repositories: usize,
    /// Number of blobs.
    pub blobs: usize,
    /// Their size.
    pub bytes: u64,
}

/// A registry over one storage.
#[derive(Debug)]
pub struct Registry {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) repositories: Repositories,
    pub(crate) uploads: Uploads,
    /// Keeps blobs and manifests while references to them are checked and made.
    pub(crate) gc_lock: GcLock<Digest>,
    /// What pushes under way rely on.
    pub(crate) blob_leases: BlobLeases,
    /// Held by a collection: two at the same time would only disturb each other.
    pub(crate) collecting: Mutex<()>,
    pub(crate) options: Options,
    /// The folder of temporary files.
    pub(crate) spool: PathBuf,
    pub(crate) cache: Option<Arc<Cache>>,
    pub(crate) outboxes: Vec<Arc<Outbox>>,
    pub(crate) is_read_only: bool,
    events: tokio::sync::broadcast::Sender<RegistryEvent>,
    /// Whether the storage may still have the outboxes of former replicas.
    has_former_outboxes: AtomicBool,
}

impl Registry {
    /// Opens or creates a registry in `dir` with default options.
    pub fn open(dir: impl AsRef<Path>) -> Result<Arc<Registry>, Problem> {
        Registry::open_with(dir, RegistryConfig::default())
    }

    /// Opens or creates a registry. With a bucket, `dir` holds only temporary files, and the caller must be a blocking task
    /// of a runtime. A bucket that has an outage is waited for later. Uploads of an earlier process are gone, so clients
    /// start them again. Blocks.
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
                        tracing::warn!(%problem, "the registry starts all the same")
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

    /// Removes the outboxes of former replicas, before the first change that they would miss. Blocks.
    pub(crate) fn forget_former_replicas(&self) -> Result<(), Problem> {
        if self.has_former_outboxes.load(Ordering::Relaxed) {
            outbox::forget_others(self.storage.as_ref(), &self.outboxes)?;
            self.has_former_outboxes.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Leaves the bucket to the next registry. [`Registry::serve`] does this at its end. Blocks.
    pub fn close(&self) -> Result<(), Problem> {
        self.storage.release()
    }

    /// Runs what blocks on a thread of its own.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Registry) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let registry = Arc::clone(self);
        let done = gantry_task::spawn_blocking(move || work(&registry)).await;
        done.map_err(|error| Problem::Storage(Box::new(error)))?
    }

    /// What it holds now. Looks at each blob, so it takes a moment. Blocks.
    pub fn usage(&self) -> Result<Usage, Problem> {
        let blobs = self.storage.blobs()?;
        let bytes = blobs.iter().map(|(_, stat)| stat.size).sum();
        Ok(Usage { repositories: self.repositories.names()?.len(), blobs: blobs.len(), bytes })
    }

    /// The replicas, each with the number of changes that wait for it. Blocks.
    pub fn backlog(&self) -> Result<Vec<(Remote, usize)>, Problem> {
        self.outboxes.iter().map(|outbox| Ok((outbox.link.remote.clone(), outbox.entries()?.len()))).collect()
    }

    /// The names of the repositories, each with its tags.
    pub fn tags(&self) -> Result<Vec<(String, Vec<String>)>, Problem> {
        let names = self.repositories.names()?.into_iter();
        names.map(|name| Ok((name.as_str().to_owned(), self.repositories.tags(&name)?))).collect()
    }

    /// The routes of the registry (`/v2/…`), for any server.
    pub fn router(self: &Arc<Self>, access: Arc<Access>) -> axum::Router {
        http::router(Arc::clone(self), access)
    }
}
