//! People and rights at this node (docs/rights.md). The crate `rights` decides. This module asks it, for every request.
//!
//! | module | what it does |
//! |---|---|
//! | [`guard`] | the two steps before a handler: who is the client, and may it use this endpoint? |
//! | [`endpoints`] | the right that each endpoint needs |
//! | [`resource`] | finds the thing that a request is about |
//! | [`admission`] | what a new container, service, volume or network needs beyond that |
//! | [`principal`] | a known client, as handlers see it |
//! | [`credentials`] | passwords, tokens, and the brake on guessing them |
//! | [`providers`] | logging in by OpenID Connect |
//! | [`audit_event`], [`audit`] | one request's line in the audit log, and the log's files |
//! | [`sockets`] | serves the scoped sockets |
//! | [`streams`] | cuts an answer off when its right has ended |
//! | [`forwarded_identity`] | tells another node for whom a connection is |

pub mod admission;
pub mod audit;
pub mod audit_event;
pub mod authz_plugins;
pub mod credentials;
pub mod endpoints;
pub mod forwarded_identity;
pub mod guard;
pub mod lookup;
pub mod principal;
pub mod providers;
pub mod registry;
pub mod resource;
pub mod sockets;
pub mod streams;

pub use audit_event::AuditEvent;
pub use gantry_http_server::peer::Source;
pub use principal::Principal;
pub use resource::PinnedId;

use gantry_http_server::ApiError;
use gantry_http_server::Server;
use gantry_rbac::Policy;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often sockets that could not be opened are tried again, and streams are checked for expired tokens.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The name of the mark in the data folder.
const USERS_MARKER_FILE: &str = "has-users";

/// The parts of a node that decisions look at.
pub struct AuthNode {
    /// The node's name.
    pub name: String,
    /// Holds the RBAC policy, and the services.
    pub cluster: gantry_cluster::Cluster,
    /// Containers and volumes.
    pub engine: gantry_engine::Engine,
    /// Images.
    pub images: Arc<gantry_images::Store>,
    /// Local networks.
    pub networks: Arc<gantry_network::Networks>,
    /// How registries and OpenID providers are reached.
    pub registries: Arc<gantry_images::Registries>,
    /// The cgroup version of the host: 1 or 2.
    pub cgroup_version: u8,
    /// The names of the authorization plugins, in the order in which they are asked.
    pub plugins: Vec<String>,
}

/// What this node keeps about rights. The rules themselves are the cluster's.
pub struct Authorizer {
    /// The objects that requests are checked against.
    pub node: AuthNode,
    /// A file that exists while the cluster has users. A node that is locked, or has left, knows nothing else about them.
    mark: PathBuf,
    is_marked: AtomicBool,
    /// The audit log.
    pub audit: Arc<audit::Log>,
    guesses: credentials::LoginThrottle,
    providers: providers::Providers,
    streams: streams::Streams,
    /// The scoped sockets.
    pub sockets: sockets::Sockets,
}

impl Authorizer {
    /// Reads whether this node has had users.
    pub fn open(node: AuthNode, data_root: &Path, run_root: &Path) -> Self {
        Self {
            is_marked: AtomicBool::new(has_had_users(data_root)),
            mark: data_root.join(USERS_MARKER_FILE),
            audit: Arc::new(audit::Log::new(data_root.join("audit"), &node.name)),
            guesses: credentials::LoginThrottle::default(),
            providers: providers::Providers::default(),
            streams: streams::Streams::default(),
            sockets: sockets::Sockets::new(run_root),
            node,
        }
    }

    fn mark(&self, has_users: bool) -> std::io::Result<()> {
        if self.is_marked.load(Ordering::Relaxed) != has_users {
            match has_users {
                true => drop(std::fs::File::create(&self.mark)?),
                false => std::fs::remove_file(&self.mark).or_else(ignore_missing)?,
            }
            self.is_marked.store(has_users, Ordering::Relaxed);
            self.mark.parent().map_or(Ok(()), |dir| std::fs::File::open(dir)?.sync_all())?;
        }
        Ok(())
    }
}

/// Whether the cluster had users when the daemon of this folder last ran.
pub fn has_had_users(data_root: &Path) -> bool {
    data_root.join(USERS_MARKER_FILE).try_exists().unwrap_or(true)
}

fn ignore_missing(error: std::io::Error) -> std::io::Result<()> {
    if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// The rules that hold here now. It is an error if there are users, and this node does not know them.
pub fn policy(authorizer: &Authorizer) -> Result<Arc<Policy>, ApiError> {
    match authorizer.node.cluster.policy() {
        Some(policy) => Ok(policy),
        None if !authorizer.is_marked.load(Ordering::Relaxed) => Ok(Arc::default()),
        None => Err(ApiError::unavailable(format!(
            "node {} has had users, and does not know their rights now: it is locked, or in no cluster. Only root at its socket may use it. To let everybody in again, remove {} and restart the daemon",
            authorizer.node.name,
            authorizer.mark.display()
        ))),
    }
}

/// Whether clients have to say who they are.
pub fn has_users(authorizer: &Authorizer) -> bool {
    policy(authorizer).map_or(true, |policy| policy.has_users())
}

/// Makes the mark, the scoped sockets and the open streams follow the rules, until `stop`.
pub async fn follow(authorizer: Arc<Authorizer>, server: Server, stop: CancellationToken) {
    let mut policy = authorizer.node.cluster.policy();
    loop {
        if let Some(Err(error)) = policy.as_ref().map(|policy| authorizer.mark(policy.has_users())) {
            tracing::warn!(%error, "note that this node has users");
        }
        authorizer.sockets.follow(policy.as_deref(), |listener, stop| {
            server.tasks.spawn(gantry_task::boxed(gantry_http_server::serve(server.clone(), listener, stop)));
        });
        authorizer.streams.check(policy.as_deref(), authorizer.node.cluster.now());
        let is_in_use = policy.as_ref().is_some_and(|policy| !policy.entries().is_empty());
        authorizer.node.registries.has_tenants.store(is_in_use, Ordering::Relaxed);
        tokio::select! {
            next = authorizer.node.cluster.next_policy(policy.as_ref()) => policy = next,
            () = tokio::time::sleep(RETRY_INTERVAL), if is_in_use => {}
            () = stop.cancelled() => return authorizer.sockets.close(),
        }
    }
}
