//! Serves Raft RPCs from other managers. Removed nodes are rejected even though their certificates have not
//! expired.

use super::Manager;
use crate::error::Error;
use crate::proto::Payload;
use crate::proto::raft_server::Raft;
use crate::raft::append_response::AppendResponse;
use crate::raft::network::{GENERATION_HEADER, SnapshotHead};
use crate::raft::state_machine::Snapshot;
use crate::raft::store::Embedded;
use crate::rpc::status;
use bytes::BytesMut;
use serde::Serialize;
use tonic::{Request, Response, Status, Streaming};

/// Largest accepted snapshot, compressed.
const MAX_SNAPSHOT_BYTES: usize = 2 << 30;

/// Implementation of the `Raft` gRPC service.
pub struct RaftService {
    manager: Manager,
}

impl RaftService {
    /// Creates the service for `manager`.
    pub fn new(manager: Manager) -> Self {
        Self { manager }
    }

    /// Checks that the caller has a manager certificate and has not been removed from the cluster.
    ///
    /// The caller's current role is not checked. If this node's state were stale, such a check could reject
    /// the leader, and the node would never catch up.
    fn admit<T>(&self, request: &Request<T>) -> Result<&Embedded, Status> {
        let subject = status::manager(request)?;
        self.manager.check_not_revoked(&subject.node_id).map_err(status::status)?;
        // Logs from different generations are unrelated, regardless of their terms.
        let generation =
            request.metadata().get(GENERATION_HEADER).and_then(|text| text.to_str().ok()?.parse().ok());
        let store = &self.manager.store;
        let embedded = store.embedded().filter(|_| generation == Some(store.description().generation));
        embedded.ok_or_else(|| {
            status::status(Error::unavailable("this manager uses a different store than the caller"))
        })
    }

    /// Authorizes a request like [`Self::admit`], but also rejects it while this manager is still waiting to
    /// become a member. Used for RPCs that require a complete log, such as voting.
    fn admit_to_vote<T>(&self, request: &Request<T>) -> Result<&Embedded, Status> {
        let store = self.admit(request)?;
        if store.rejoin_guard().is_waiting() {
            let text = "this manager cannot vote yet, because it has not received the Raft log entry that adds this manager as a member";
            return Err(status::status(Error::unavailable(text)));
        }
        Ok(store)
    }
}

fn answer<T: Serialize, E: std::error::Error + 'static>(
    result: Result<T, E>,
) -> Result<Response<Payload>, Status> {
    let value = result.map_err(|e| status::status(Error::from_cause("Raft", &e)))?;
    Ok(Response::new(Payload { data: status::json(&value, "the Raft response")? }))
}

#[tonic::async_trait]
impl Raft for RaftService {
    async fn append(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let store = self.admit(&request)?;
        let rpc = status::parse(&request.get_ref().data, "the Raft append request")?;
        let appended = store.raft().append_entries(rpc).await.map(AppendResponse::from);
        if appended.as_ref().is_ok_and(|reply| !matches!(reply, AppendResponse::HigherVote(_))) {
            store.heard_leader();
        }
        answer(appended)
    }

    async fn vote(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let store = self.admit_to_vote(&request)?;
        let rpc = status::parse(&request.get_ref().data, "the Raft vote request")?;
        answer(store.raft().vote(rpc).await)
    }

    async fn pre_vote(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let store = self.admit_to_vote(&request)?;
        let rpc = status::parse(&request.get_ref().data, "the Raft pre-vote request")?;
        answer(store.raft().pre_vote(rpc).await)
    }

    async fn transfer_leader(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let store = self.admit_to_vote(&request)?;
        let rpc = status::parse(&request.get_ref().data, "the Raft leadership transfer request")?;
        answer(store.raft().handle_transfer_leader(rpc).await)
    }

    async fn snapshot(&self, request: Request<Streaming<Payload>>) -> Result<Response<Payload>, Status> {
        let store = self.admit(&request)?;
        let mut parts = request.into_inner();
        let head =
            parts.message().await?.ok_or_else(|| Status::invalid_argument("missing snapshot header"))?;
        let head: SnapshotHead = status::parse(&head.data, "the snapshot header")?;
        let mut body = BytesMut::new();
        while let Some(part) = parts.message().await? {
            if body.len() + part.data.len() > MAX_SNAPSHOT_BYTES {
                return Err(Status::resource_exhausted("the snapshot is too large"));
            }
            body.extend_from_slice(&part.data);
        }
        let snapshot = Snapshot { meta: head.meta, snapshot: body.freeze() };
        let installed = store.raft().install_full_snapshot(head.vote, snapshot).await;
        if installed.is_ok() {
            store.heard_leader();
        }
        answer(installed)
    }
}
