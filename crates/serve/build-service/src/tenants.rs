//! The tenants of BuildKit's protocol. Its clients name sessions, builds and results by ids, so each tenant has a space of its own.

use crate::BuildService;
use crate::backend::{Backend, Output};
use crate::history::History;
use gantry_auth::Principal;
use gantry_auth::admission::build::tenant;
use gantry_builder::Tenant;
use gantry_buildkit::{Namespace, Server};
use gantry_http_server::ApiError;
use gantry_rbac::Identity;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Those that have connected.
pub struct Tenants(Mutex<HashMap<Tenant, TenantState>>);

struct TenantState {
    space: Arc<Namespace<Output>>,
    history: History,
    /// As long as this has rights, the tenant may come again.
    identity: Identity,
}

impl Tenants {
    /// Begins with the node's owner, whose history is in this folder. That of others ends with the daemon. Blocks.
    pub fn open(history: PathBuf) -> Tenants {
        let owner =
            TenantState { space: Arc::default(), history: History::open(history), identity: Identity::Root };
        Tenants(Mutex::new([(Tenant::OWNER.clone(), owner)].into()))
    }

    fn all(&self) -> MutexGuard<'_, HashMap<Tenant, TenantState>> {
        self.0.lock()
    }

    /// The server for one connection of a client.
    pub fn server(
        &self,
        service: &Arc<BuildService>,
        client: Principal,
    ) -> Result<Server<Backend>, ApiError> {
        let identity = match (&client.identity, &client.permissions.user) {
            _ if client.is_unlimited() => {
                // So the connection is cut when the client is no administrator any more.
                client.require_all()?;
                Identity::Root
            }
            (_, Some(user)) if !client.permissions.are_narrowed() => Identity::User(user.to_string()),
            (identity, _) => identity.clone(),
        };
        let (mut all, now) = (self.all(), service.authorizer.node.cluster.now());
        all.retain(|_, known| {
            Arc::strong_count(&known.space) > 1 || client.policy.permissions(&known.identity, now).is_ok()
        });
        let new = || TenantState { space: Arc::default(), history: History::default(), identity };
        let TenantState { space, history, .. } = all.entry(tenant(&client)).or_insert_with(new);
        Ok(Server::within(Arc::clone(space), Backend::new(Arc::clone(service), client, history.clone())))
    }

    /// Stops all builds.
    pub async fn stop(&self) {
        let spaces: Vec<_> = self.all().values().map(|known| Arc::clone(&known.space)).collect();
        futures_util::future::join_all(spaces.iter().map(|space| space.stop())).await;
    }
}
