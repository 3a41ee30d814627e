//! The certificate service: serves the CA certificate, issues node certificates in exchange for a join token,
//! and renews them.

use super::Manager;
use crate::backend::ProposeError;
use crate::error::{Error, Result};
use crate::identity::ca::{self, Authority};
use crate::identity::{random, token};
use crate::proto::identity_server::Identity;
use crate::proto::{CertificateReply, IssueRequest, RenewRequest, RootReply, RootRequest};
use crate::rpc::listen::Caller;
use crate::rpc::status::{self, status};
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, Node, NodeRole, NodeSpec, NodeState, NodeStatus};
use gantry_model::string_enum::UnknownVariant;
use gantry_planner::{Change, ClusterRecord, Object};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tonic::{Request, Response, Status};

/// Implementation of the `Identity` gRPC service.
pub struct IdentityService {
    manager: Manager,
}

impl IdentityService {
    /// Creates the service for `manager`.
    pub fn new(manager: Manager) -> Self {
        Self { manager }
    }

    fn cluster(&self) -> Result<Arc<ClusterRecord>, Status> {
        self.manager.store.read().cluster().cloned().ok_or_else(|| self.manager.not_leading())
    }

    fn sign(
        &self,
        record: &ClusterRecord,
        csr: &str,
        node: &NodeId,
        role: NodeRole,
    ) -> Result<CertificateReply, Status> {
        let authority = Authority::from_record(record);
        let life =
            self.manager.timing.certificate_validity.unwrap_or_else(|| ca::certificate_lifetime(record));
        let now =
            UNIX_EPOCH + Duration::from_millis(self.manager.store.now().as_millisecond().unsigned_abs());
        let certificate_pem =
            authority.sign(csr, node, role, &record.cluster.id, now, life).map_err(|e| {
                status(Error::invalid(format!(
                    "failed to issue a certificate for node {node}: {}",
                    crate::error::chain(&e)
                )))
            })?;
        Ok(CertificateReply {
            node_id: node.to_string(),
            certificate_pem,
            root_pem: record.cluster.tls_info.trust_root.clone(),
            role: role.as_str().into(),
            rotates_key: false,
        })
    }
}

/// Builds the store object for a newly admitted node. The description is filled in when the node's agent
/// first connects.
pub fn new_node(id: NodeId, role: NodeRole, availability: Availability) -> Node {
    Node {
        id,
        spec: NodeSpec { role, availability, ..NodeSpec::default() },
        status: NodeStatus { state: NodeState::Unknown, ..NodeStatus::default() },
        ..Node::default()
    }
}

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn get_root(&self, _: Request<RootRequest>) -> Result<Response<RootReply>, Status> {
        let root_pem = self.cluster()?.cluster.tls_info.trust_root.clone();
        ca::der_of(&root_pem).map_err(|e| status(Error::from_cause("read the CA", &e)))?;
        Ok(Response::new(RootReply { root_pem }))
    }

    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<CertificateReply>, Status> {
        if !self.manager.store.leads() {
            return Err(self.manager.not_leading());
        }
        let caller = request.extensions().get::<Caller>().map(|caller| caller.addr);
        let request = request.into_inner();
        let record = self.cluster()?;
        let role = token::role_of(&request.token, &record.secrets.join_tokens).ok_or_else(|| {
            tracing::warn!(?caller, "rejected a node with an invalid join token");
            status(Error::denied("A valid join token is necessary to join this cluster"))
        })?;
        let availability = match request.availability.as_str() {
            "" => Availability::default(),
            word => word.parse().map_err(|e: UnknownVariant| status(Error::invalid(e.to_string())))?,
        };
        let id =
            NodeId::from_random(random().map_err(|e| status(Error::from_cause("generate a node ID", &e)))?);
        // Sign first, so that an invalid CSR does not leave a node object behind.
        let reply = self.sign(&record, &request.csr_pem, &id, role)?;
        self.manager.sessions.expect(&id);
        let change = Change::create(Object::Node(Box::new(new_node(id.clone(), role, availability))));
        match self.manager.reports.write(vec![change]).await {
            Ok(()) => {
                tracing::info!(node = %id, role = role.as_str(), "a node joined");
                Ok(Response::new(reply))
            }
            Err(ProposeError::NoLeader) => Err(self.manager.not_leading()),
            Err(error) => Err(status(error.into())),
        }
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<CertificateReply>, Status> {
        // An expired certificate still proves which node is calling. Removing the node revokes it.
        let certificate = request.extensions().get::<Caller>().and_then(|caller| caller.subject.clone());
        let subject = certificate.map_or_else(|| status::subject(&request), Ok)?;
        if !self.manager.store.leads() {
            return Err(self.manager.not_leading());
        }
        let record = self.cluster()?;
        let state = self.manager.store.read();
        let node = state.node(&subject.node_id).ok_or_else(|| {
            status(Error::denied(format!("Permission denied: node {} is not in this swarm", subject.node_id)))
        })?;
        // A demoted manager's certificate keeps the manager role until the node has left Raft, so the leader
        // can still reach it as a peer.
        let member = self.manager.store.members().iter().any(|member| member.node_id == subject.node_id);
        let role = if member { NodeRole::Manager } else { node.spec.role };
        let reply = self.sign(&record, &request.get_ref().csr_pem, &subject.node_id, role)?;
        // A node whose daemon is stopped cannot learn a new key, and its containers would be cut off. A CA
        // rotation ends with another renewal, after every node has taken part.
        let rotates_key = !record.cluster.root_rotation_in_progress
            && state.nodes().iter().all(|node| node.status.state == gantry_model::node::NodeState::Ready);
        Ok(Response::new(CertificateReply { rotates_key, ..reply }))
    }
}
