//! Single-node mode: a cluster with no network listener, which lets one machine run services before a swarm
//! is initialized.

use super::Cluster;
use super::lifecycle::{Addresses, wait_joined};
use crate::config::InitRequest;
use crate::error::{Error, Result};
use crate::manager::writes::swarm;
use crate::node::{Node, Settings};
use crate::rpc::socket::{Listener, ManagerAddr};
use gantry_model::cluster_volume::ClusterVolume;
use gantry_model::id::NodeId;
use gantry_planner::validate;

/// Maximum number of service names listed in an error.
const MAX_LISTED_NAMES: usize = 3;

impl Cluster {
    /// Converts a single-node cluster into a swarm that other nodes can join. Services keep running.
    pub(super) async fn let_others_in(&self, node: Node, request: &InitRequest) -> Result<NodeId> {
        let spec = validate::swarm_spec(request.spec.clone())?;
        let addresses = Addresses::asked(request)?;
        // Detect an address that is in use before changing anything.
        if let Some(listen) = addresses.listen {
            let place = ManagerAddr::Network(listen.to_string());
            drop(Listener::bind(&place).await.map_err(|error| {
                Error::precondition(format!("failed to listen on remote API address {place}: {error}"))
            })?);
        }
        let Addresses { listen, advertise, data_path, is_detected } = addresses;
        let settings = Settings { listen, advertise, data_path, is_detected, ..node.settings() };
        let manager = self.continue_at(&node, settings).await?;
        swarm::open(&manager, request, spec).await?;
        wait_joined(&self.inside()?).await?;
        Ok(manager.store.id().clone())
    }

    /// Tears down the single-node cluster so that this node can join a swarm. Fails if the single-node
    /// cluster has services, cluster volumes or RBAC records, because they would be lost.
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
            if let Some(volume) = state.resources().all::<ClusterVolume>().next() {
                return Err(Error::precondition(format!(
                    "cannot join the swarm: this node would forget its cluster volume {}. Remove the volume \
                     first, or run \"docker swarm init\" here and join the other nodes to this node",
                    volume.metadata.name
                )));
            }
            if !state.rbac().is_empty() {
                return Err(Error::precondition(
                    "cannot join the swarm: this node has users, roles or sockets of its own. To join, \
                     remove those objects first. To keep those objects instead: (1) run \"docker swarm \
                     init\" on this node, (2) join the other nodes to this node",
                ));
            }
        }
        node.leave().await
    }
}

fn has_services(names: &str) -> Error {
    Error::precondition(format!(
        "cannot join the swarm: this node runs services of its own: {names}. To join, remove those \
         services first. To keep the services instead: (1) run \"docker swarm init\" on this node, (2) join \
         the other nodes to this node"
    ))
}
