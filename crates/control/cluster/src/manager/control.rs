//! Manager-to-manager RPCs. The leader serves writes, membership changes and logs; any manager serves store
//! queries.

use super::Manager;
use super::logs::LogRequest;
use crate::error::Error;
use crate::proto::control_server::Control;
use crate::proto::{Empty, Invitation, JoinRaftRequest, Payload};
use crate::request::Request as Write;
use crate::rpc::status::{self, status};
use futures_util::{Stream, StreamExt};
use gantry_model::node::NodeRole;
use std::pin::Pin;
use tonic::{Request, Response, Status};

/// Maximum number of log messages per response chunk.
const LOG_BATCH_SIZE: usize = 64;

/// Implementation of the `Control` gRPC service.
pub struct ControlService {
    manager: Manager,
}

impl ControlService {
    /// Creates the service for `manager`.
    pub fn new(manager: Manager) -> Self {
        Self { manager }
    }

    fn admit<T>(&self, request: &Request<T>) -> Result<crate::identity::Subject, Status> {
        let subject = status::manager(request)?;
        if !self.manager.store.leads() {
            return Err(self.manager.not_leading());
        }
        if self.manager.store.read().node(&subject.node_id).is_none() {
            let text = format!("Permission denied: node {} is not in this swarm", subject.node_id);
            return Err(status(Error::denied(text)));
        }
        Ok(subject)
    }

    /// Authorizes a request like [`Self::admit`], and also checks that the caller is still a manager. The
    /// extra check is needed because a demoted manager's certificate stays valid for months.
    fn admit_manager<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.admit(request)?;
        self.admit_peer(request)
    }

    /// Checks that the caller is still a manager, without requiring this node to be the leader.
    fn admit_peer<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let subject = status::manager(request)?;
        if self.manager.store.read().cluster().is_none() {
            let reason = self.manager.store.problem().unwrap_or_else(|| "still catching up".into());
            return Err(status(Error::unavailable(format!("the manager has no state: {reason}"))));
        }
        let role = self.manager.store.read().node(&subject.node_id).map(|node| node.spec.role);
        let member = self.manager.store.members().iter().any(|member| member.node_id == subject.node_id);
        if is_manager(role, member) {
            return Ok(());
        }
        let text = format!("Permission denied: node {} is no longer a manager", subject.node_id);
        Err(status(Error::denied(text)))
    }
}

/// Returns whether a node has the manager role or is still a store member.
fn is_manager(role: Option<NodeRole>, member: bool) -> bool {
    role == Some(NodeRole::Manager) || member
}

#[tonic::async_trait]
impl Control for ControlService {
    type LogsStream = Pin<Box<dyn Stream<Item = Result<Payload, Status>> + Send>>;

    async fn execute(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        self.admit_manager(&request)?;
        let write: Write = status::parse(&request.get_ref().data, "a forwarded request")?;
        let outcome = self.manager.execute(write).await.map_err(status)?;
        Ok(Response::new(Payload { data: status::json(&outcome, "the response")? }))
    }

    async fn join_raft(&self, request: Request<JoinRaftRequest>) -> Result<Response<Empty>, Status> {
        let subject = self.admit(&request)?;
        let wanted = self
            .manager
            .store
            .read()
            .node(&subject.node_id)
            .is_some_and(|node| node.spec.role == NodeRole::Manager);
        if !wanted {
            return Err(status(Error::denied(format!(
                "Permission denied: node {} does not have the manager role",
                subject.node_id
            ))));
        }
        let JoinRaftRequest { addr, incarnation, generation } = request.into_inner();
        let store = &self.manager.store;
        if generation != store.description().generation {
            return Err(status(Error::precondition(format!(
                "the joining manager has not switched to the swarm's store ({})",
                store.description().url()
            ))));
        }
        let _membership = self.manager.membership().await;
        store.add_member(subject.node_id, addr, incarnation).await.map_err(status)?;
        Ok(Response::new(Empty {}))
    }

    async fn leave_raft(&self, request: Request<Empty>) -> Result<Response<Empty>, Status> {
        let subject = self.admit(&request)?;
        if subject.node_id == *self.manager.store.id() {
            return Err(status(Error::precondition("the leader must transfer leadership before leaving")));
        }
        let _membership = self.manager.membership().await;
        if !self.manager.store.can_lose(&subject.node_id) {
            return Err(status(Error::precondition(
                "can't remove member from the raft: this would result in a loss of quorum",
            )));
        }
        // Treat leaving as a demotion, so that the node can be removed or can rejoin with the role that the
        // operator chooses.
        let demoted = self.manager.change_node(&subject.node_id, |node| {
            let change = node.spec.role == NodeRole::Manager;
            node.spec.role = NodeRole::Worker;
            change
        });
        demoted.await.map_err(|e| status(e.into()))?;
        self.manager.store.remove_member(&subject.node_id).await.map_err(status)?;
        Ok(Response::new(Empty {}))
    }

    async fn standing(&self, request: Request<Empty>) -> Result<Response<Payload>, Status> {
        self.admit_peer(&request)?;
        Ok(Response::new(Payload { data: status::json(&self.manager.store_status(), "the response")? }))
    }

    async fn prepare(&self, request: Request<Payload>) -> Result<Response<Empty>, Status> {
        self.admit_peer(&request)?;
        let step = status::parse(&request.get_ref().data, "a store move step")?;
        self.manager.take_step(step).await.map_err(status)?;
        Ok(Response::new(Empty {}))
    }

    async fn logs(&self, request: Request<Payload>) -> Result<Response<Self::LogsStream>, Status> {
        self.admit_manager(&request)?;
        let wanted: LogRequest = status::parse(&request.get_ref().data, "a request for logs")?;
        let parts = self.manager.gather(wanted).ready_chunks(LOG_BATCH_SIZE).map(|messages| {
            let data = status::json(&messages, "log messages")?;
            Ok(Payload { data })
        });
        Ok(Response::new(Box::pin(parts)))
    }

    async fn invite(&self, request: Request<Invitation>) -> Result<Response<Empty>, Status> {
        self.admit_manager(&request)?;
        self.manager.invite(request.into_inner()).await.map_err(status)?;
        Ok(Response::new(Empty {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demoted_manager_is_none_once_it_is_out_of_raft() {
        assert!(is_manager(Some(NodeRole::Manager), false), "promoted just now");
        assert!(is_manager(Some(NodeRole::Worker), true), "demoted just now");
        assert!(!is_manager(Some(NodeRole::Worker), false));
        assert!(!is_manager(None, false));
    }
}
