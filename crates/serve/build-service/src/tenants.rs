//! Per-tenant BuildKit state. Clients refer to sessions, builds and results by ID. Each tenant has a separate
//! ID namespace, so that a client cannot use an ID to reach another tenant's objects.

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

/// The BuildKit namespace and build history of each known tenant.
pub struct Tenants(Mutex<HashMap<Tenant, TenantState>>);

struct TenantState {
    space: Arc<Namespace<Output>>,
    history: History,
    /// The identity that owns this state. If the tenant is idle and the access policy no longer recognizes
    /// this identity, the state is discarded.
    identity: Identity,
}

impl Tenants {
    /// Loads the build history shared by root and other administrators from the directory `history`. Other
    /// tenants' histories are kept only in memory. Performs blocking I/O.
    pub fn open(history: PathBuf) -> Tenants {
        let owner =
            TenantState { space: Arc::default(), history: History::open(history), identity: Identity::Root };
        Tenants(Mutex::new([(Tenant::OWNER.clone(), owner)].into()))
    }

    fn all(&self) -> MutexGuard<'_, HashMap<Tenant, TenantState>> {
        self.0.lock()
    }

    /// Creates a BuildKit server for one connection, in the namespace of the client's tenant.
    ///
    /// # Errors
    ///
    /// Fails if an unrestricted client does not pass the administrator check.
    pub fn server(
        &self,
        service: &Arc<BuildService>,
        client: Principal,
    ) -> Result<Server<Backend>, ApiError> {
        let identity = match (&client.identity, &client.permissions.user) {
            _ if client.is_unlimited() => {
                // Recording the requirement closes the connection if the client loses administrator
                // permissions.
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

    /// Cancels the builds of all tenants and waits for them to stop.
    pub async fn stop(&self) {
        let spaces: Vec<_> = self.all().values().map(|known| Arc::clone(&known.space)).collect();
        futures_util::future::join_all(spaces.iter().map(|space| space.stop())).await;
    }
}
