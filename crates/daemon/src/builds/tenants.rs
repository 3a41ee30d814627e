//! The tenants of BuildKit's protocol. Its clients name sessions, builds and results by ids, so each tenant has a space of its own.

use super::backend::{Backend, Output};
use super::history::History;
use crate::daemon::Daemon;
use crate::http::ApiError;
use crate::rights::Actor;
use crate::rights::admission::build::tenant;
use gantry_builder::Tenant;
use gantry_buildkit::{Server, Space};
use gantry_rights::Identity;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Those that have connected.
pub struct Tenants(Mutex<HashMap<Tenant, Known>>);

struct Known {
    space: Arc<Space<Output>>,
    history: History,
    /// As long as this has rights, the tenant may come again.
    identity: Identity,
}

impl Tenants {
    /// Begins with the node's owner, whose history is in this folder. That of others ends with the daemon. Blocks.
    pub fn open(history: PathBuf) -> Tenants {
        let owner =
            Known { space: Arc::default(), history: History::open(history), identity: Identity::Root };
        Tenants(Mutex::new([(Tenant::OWNER.clone(), owner)].into()))
    }

    fn all(&self) -> MutexGuard<'_, HashMap<Tenant, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The server for one connection of a client.
    pub fn server(&self, daemon: &Arc<Daemon>, client: Actor) -> Result<Server<Backend>, ApiError> {
        let identity = match (&client.identity, &client.rights.user) {
            _ if client.is_unlimited() => {
                // So the connection is cut when the client is no administrator any more.
                client.demand_all()?;
                Identity::Root
            }
            (_, Some(user)) if !client.rights.are_narrowed() => Identity::User(user.to_string()),
            (identity, _) => identity.clone(),
        };
        let (mut all, now) = (self.all(), daemon.cluster.now());
        all.retain(|_, known| {
            Arc::strong_count(&known.space) > 1 || client.policy.rights(&known.identity, now).is_ok()
        });
        let new = || Known { space: Arc::default(), history: History::default(), identity };
        let Known { space, history, .. } = all.entry(tenant(&client)).or_insert_with(new);
        Ok(Server::within(Arc::clone(space), Backend::new(Arc::clone(daemon), client, history.clone())))
    }

    /// Stops all builds.
    pub async fn stop(&self) {
        let spaces: Vec<_> = self.all().values().map(|known| Arc::clone(&known.space)).collect();
        futures_util::future::join_all(spaces.iter().map(|space| space.stop())).await;
    }
}
