//! A cluster of one node without a port. It lets a single machine run services before anybody has made a swarm.

use super::Cluster;
use super::lifecycle::Addresses;
use crate::config::InitRequest;
use crate::error::{Error, Result};
use crate::manager::writes::swarm;
use crate::node::{Node, Settings};
use crate::rpc::socket::{Listener, ManagerAddr};
use gantry_model::id::NodeId;
use gantry_planner::validate;

/// So many names are told in a refusal.
const MAX_LISTED_NAMES: usize = 3;

impl Cluster {
    /// Opens the port of a cluster that had none. Its services go on.
    pub(super) async fn let_others_in(&self, node: Node, request: &InitRequest) -> Result<NodeId> {
        let spec = validate::swarm_spec(request.spec.clone())?;
        let addresses = Addresses::asked(request)?;
        // The user learns of an address in use before anything changes.
        if let Some(listen) = addresses.listen {
            let place = ManagerAddr::Network(listen.to_string());
            drop(Listener::bind(&place).await.map_err(|error| {
                Error::precondition(format!("failed to listen on remote API address {place}: {error}"))
            })?);
        }
        let Addresses { listen, advertise, data_path } = addresses;
        let settings = Settings { listen, advertise, data_path, ..node.settings() };
        let manager = self.continue_at(&node, settings).await?;
        swarm::open(&manager, request, spec).await?;
        Ok(manager.store.id().clone())
    }

    /// Ends the cluster of a node that joins another one. Services must not disappear by the way.
    pub(super) async fn give_up(&self, node: &Node) -> Result<()> {
        if let Some(manager) = node.manager() {
            let state = manager.store.read();
            let mut names: Vec<&str> =
                state.services().iter().map(|known| known.spec.name.as_str()).collect();
            names.sort_unstable();
            if let Some(more) = names.len().checked_sub(MAX_LISTED_NAMES).filter(|more| *more > 0) {
                names.truncate(MAX_LISTED_NAMES);
                return Err(has_services(&format!("{} and {more} more", names.join(", "))));
            }
            if !names.is_empty() {
                return Err(has_services(&names.join(", ")));
            }
            if !state.rbac().is_empty() {
                return Err(Error::precondition(
                    "this node has users, roles or sockets of its own, which the other swarm does not know. Remove them first, or let the others join this node with \"docker swarm init\"",
                ));
            }
        }
        node.leave().await
    }
}

fn has_services(names: &str) -> Error {
    Error::precondition(format!(
        "this node runs services of its own, which the other swarm does not know: {names}. Remove them first, or let the others join this node with \"docker swarm init\""
    ))
}
