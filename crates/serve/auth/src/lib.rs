//! Authentication, authorization and auditing of API requests (docs/guides/access-control.md).
//!
//! The `gantry_rbac` crate evaluates the policy, and this crate enforces it on every request. [`Authorizer`]
//! holds the node's state, and handlers receive each client as a [`Principal`].
//!
//! | Module | Purpose |
//! |---|---|
//! | [`guard`] | Authentication and authorization middleware |
//! | [`endpoints`] | The permission that each endpoint requires |
//! | [`resource`], [`lookup`] | Resolution of the resources that a request references |
//! | [`admission`] | Checks on the contents of containers, services, volumes and networks |
//! | [`principal`] | Permission checks and denial messages |
//! | [`credentials`] | Passwords, tokens and login throttling |
//! | [`providers`] | OpenID Connect login |
//! | [`audit_event`], [`audit`] | Audit entries and log files |
//! | [`sockets`] | Scoped sockets |
//! | [`streams`] | Limits on connections, and termination of streams whose permission was revoked |
//! | [`forwarded_identity`] | Identity forwarding to other nodes |
//! | [`authz_plugins`] | Docker authorization plugins |
//! | [`registry`] | Access control for the built-in registry |
//!
//! Enforcement fails closed. Unlisted endpoints require all permissions, and a node that has had users but
//! cannot load the policy admits only root.
//!
//! # Examples
//!
//! ```
//! use gantry_auth::endpoints::{Requirement, is_public, requirement};
//!
//! assert!(is_public("/_ping"));
//! assert!(matches!(requirement(&http::Method::GET, "/unlisted"), Requirement::Everything));
//! ```

pub mod admission;
pub mod audit;
pub mod audit_event;
pub mod authz_plugins;
mod bindings;
pub mod credentials;
pub mod endpoints;
pub mod forwarded_identity;
pub mod guard;
pub mod invitations;
pub mod lookup;
pub mod principal;
pub mod providers;
pub mod registry;
pub mod resource;
pub mod sockets;
pub mod streams;
pub mod totp;

pub use audit_event::AuditEvent;
pub use gantry_http_server::peer::Source;
pub use principal::Principal;
pub use resource::PinnedId;

use gantry_http_server::ApiError;
use gantry_http_server::Server;
use gantry_rbac::{Labels, Limit, Operation, Policy, Verb};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The interval between two periodic checks. Each check retries the scoped sockets that failed to open and
/// looks for open streams whose token has expired.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The name of a marker file in the data directory. The file exists while the cluster has users.
const USERS_MARKER_FILE: &str = "has-users";

/// The node components that authorization decisions consult.
pub struct AuthNode {
    /// The node's name.
    pub name: String,
    /// The cluster handle, which provides the RBAC policy and the services.
    pub cluster: gantry_cluster::Cluster,
    /// The engine, for looking up containers and volumes.
    pub engine: gantry_engine::Engine,
    /// The image store.
    pub images: Arc<gantry_images::Store>,
    /// The manager of node-local networks.
    pub networks: Arc<gantry_network::Networks>,
    /// The connection settings for registries and OpenID providers.
    pub registries: Arc<gantry_images::Registries>,
    /// The cgroup version of the host: 1 or 2.
    pub cgroup_version: u8,
    /// Whether a kubelet can run the node's images.
    pub serves_cri: bool,
    /// The names of the authorization plugins, in call order.
    pub plugins: Vec<String>,
}

/// This node's access control state. The policy itself is stored in the cluster.
pub struct Authorizer {
    /// The node components used to look up the resources that a request references.
    pub node: AuthNode,
    /// The path of a marker file that exists while the cluster has users. A node that is locked or has left
    /// the cluster cannot read the RBAC policy. Such a node relies on this file to know that users exist.
    mark: PathBuf,
    is_marked: AtomicBool,
    /// The audit log.
    pub audit: Arc<audit::Log>,
    guesses: credentials::LoginThrottle,
    providers: providers::Providers,
    streams: streams::Streams,
    connections: streams::Connections,
    /// The scoped sockets.
    pub sockets: sockets::Sockets,
}

impl Authorizer {
    /// Creates the authorizer. A marker file in `data_root` indicates whether the cluster has users.
    pub fn open(node: AuthNode, data_root: &Path, run_root: &Path) -> Self {
        Self {
            is_marked: AtomicBool::new(has_had_users(data_root)),
            mark: data_root.join(USERS_MARKER_FILE),
            audit: Arc::new(audit::Log::new(data_root.join("audit"), &node.name)),
            guesses: credentials::LoginThrottle::default(),
            providers: providers::Providers::default(),
            streams: streams::Streams::default(),
            connections: streams::Connections::default(),
            sockets: sockets::Sockets::new(run_root),
            node,
        }
    }

    /// Returns whether a policy may be older than the first user, and so must not turn access control off.
    fn is_stale(&self, policy: &Policy) -> bool {
        !policy.has_users()
            && self.is_marked.load(Ordering::Relaxed)
            && !self.node.cluster.is_policy_confirmed()
    }

    fn mark(&self, has_users: bool) -> std::io::Result<()> {
        if self.is_marked.load(Ordering::Relaxed) != has_users {
            match has_users {
                true => drop(std::fs::File::create(&self.mark)?),
                false => std::fs::remove_file(&self.mark).or_else(ignore_missing)?,
            }
            self.is_marked.store(has_users, Ordering::Relaxed);
            self.mark
                .parent()
                .map_or(Ok(()), |dir| gantry_task::block_in_place(|| std::fs::File::open(dir)?.sync_all()))?;
        }
        Ok(())
    }
}

/// Returns whether the cluster had users when a daemon last ran on `data_root`. Returns `true` if the marker
/// cannot be checked.
pub fn has_had_users(data_root: &Path) -> bool {
    data_root.join(USERS_MARKER_FILE).try_exists().unwrap_or(true)
}

fn ignore_missing(error: std::io::Error) -> std::io::Result<()> {
    if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// Returns the RBAC policy that is currently in effect on this node.
///
/// # Errors
///
/// Returns 503 if the node has had users but has no policy because it is locked or not in a cluster.
pub fn policy(authorizer: &Authorizer) -> Result<Arc<Policy>, ApiError> {
    match authorizer.node.cluster.policy().filter(|policy| !authorizer.is_stale(policy)) {
        Some(policy) => Ok(policy),
        None if !authorizer.is_marked.load(Ordering::Relaxed) => Ok(Arc::default()),
        None => Err(ApiError::unavailable(format!(
            "node {} had access control enabled, but cannot load the access policy now. The node is \
             locked, not in a cluster, or has not reached a manager yet. Without the policy, the node only accepts requests from root on \
             the local socket. To disable access control, remove {} and restart the daemon",
            authorizer.node.name,
            authorizer.mark.display()
        ))),
    }
}

/// Answers the engine's questions about teams from the cluster's policy.
pub struct ClusterTeams(pub gantry_cluster::Cluster);

impl gantry_engine::TeamPolicy for ClusterTeams {
    fn is_shared(&self, team: &str, kind: &'static str, name: &str, labels: &Labels) -> bool {
        let name = match kind {
            "image" => admission::image::familiar(name),
            _ => name.to_owned(),
        };
        let policy = self.0.policy().unwrap_or_default();
        kind.parse().is_ok_and(|kind| policy.team_may(team, &Operation::new(Verb::Use, kind, &name, labels)))
    }

    fn image_labels(&self, id: &gantry_model::digest::ImageId, labels: Labels) -> Labels {
        self.0.policy().unwrap_or_default().image_labels(&id.to_string(), labels)
    }

    fn file_limit(&self, team: &str) -> Option<u64> {
        self.0.policy().unwrap_or_default().limits(team).get(Limit::SecretBytes)
    }

    fn check_volumes(&self, team: &str, wanted: &dyn Fn() -> u64) -> Result<(), gantry_engine::error::Cause> {
        let policy = self.0.policy().unwrap_or_default();
        Ok(policy.limits(team).check(Limit::Objects, "volumes on this node", wanted)?)
    }

    fn has_teams(&self) -> bool {
        self.0.policy().is_some_and(|policy| policy.has_teams())
    }
}

/// Returns whether clients must authenticate.
pub fn has_users(authorizer: &Authorizer) -> bool {
    policy(authorizer).map_or(true, |policy| policy.has_users())
}

/// Keeps the marker file, scoped sockets and open streams in sync with the policy until `stop` is canceled.
pub async fn follow(authorizer: Arc<Authorizer>, server: Server, stop: CancellationToken) {
    let mut policy = authorizer.node.cluster.policy();
    loop {
        let trusted = policy.as_ref().filter(|policy| !authorizer.is_stale(policy));
        if let Some(Err(error)) = trusted.map(|policy| authorizer.mark(policy.has_users())) {
            tracing::warn!(%error, "failed to update the has-users marker file");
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
