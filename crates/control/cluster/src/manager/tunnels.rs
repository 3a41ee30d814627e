//! Reverse tunnels from a manager to any node. A manager's clients use tunnels to reach a node's API. Other
//! nodes use tunnels to reach a node's stream handler.
//!
//! The manager may be unable to connect to the target node directly. Instead, the leader sends the node an
//! invitation, and the node connects back to the waiting manager.
//!
//! API tunnels grant no extra privileges, because a manager's clients can already run any service on any
//! node. Workers must never obtain an API tunnel.

use super::Manager;
use crate::error::{Error, Result};
use crate::proto::control_client::ControlClient;
use crate::proto::tunnels_server::Tunnels;
use crate::proto::{Invitation, Manager as KnownManager, Payload, SessionMessage};
use crate::rpc::dial::Callee;
use crate::rpc::relay::{BACKLOG, relay};
use crate::rpc::status::{self, error_of, status};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use gantry_model::id::{NodeId, TaskId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Timeout for a node to connect back.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for resending a pending tunnel invitation. An invitation is lost if it is sent while the node is
/// replacing its session.
const RESEND_INTERVAL: Duration = Duration::from_secs(3);

/// Pending invitations by tunnel name.
#[derive(Default)]
pub struct Invitations(Mutex<HashMap<String, PendingTunnel>>);

struct PendingTunnel {
    node: NodeId,
    arrived: oneshot::Sender<UnixStream>,
}

impl Invitations {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, PendingTunnel>> {
        self.0.lock()
    }

    /// If `node` was invited to open the given tunnel, removes the tunnel from the pending list and returns
    /// the tunnel. For any other node, returns `None`.
    fn take(&self, tunnel: &str, node: &NodeId) -> Option<PendingTunnel> {
        let mut waiting = self.lock();
        waiting.get(tunnel).filter(|waiting| waiting.node == *node)?;
        waiting.remove(tunnel)
    }
}

impl Manager {
    /// Connects to another node's API.
    pub async fn connect(&self, node: &NodeId) -> Result<UnixStream> {
        self.open_tunnel(node, false).await
    }

    async fn open_tunnel(&self, node: &NodeId, is_stream: bool) -> Result<UnixStream> {
        let name =
            crate::identity::random::<17>().map_err(|e| Error::from_cause("generate a tunnel ID", &e))?;
        let tunnel = TaskId::from_random(name).to_string();
        let (arrived, arrival) = oneshot::channel();
        {
            let mut waiting = self.invitations.lock();
            // Clean up entries left by canceled callers.
            waiting.retain(|_, pending| !pending.arrived.is_closed());
            waiting.insert(tunnel.clone(), PendingTunnel { node: node.clone(), arrived });
        }
        let connected = self.await_node(node, &tunnel, is_stream, arrival).await;
        self.invitations.lock().remove(&tunnel);
        connected
    }

    async fn await_node(
        &self,
        node: &NodeId,
        tunnel: &str,
        is_stream: bool,
        arrival: oneshot::Receiver<UnixStream>,
    ) -> Result<UnixStream> {
        let own = self.store.members().into_iter().find(|member| member.node_id == *self.store.id());
        let own = own.ok_or_else(Error::not_manager)?;
        let manager = KnownManager { node_id: own.node_id.to_string(), addr: own.addr };
        let (node_id, tunnel) = (node.to_string(), tunnel.to_owned());
        let invitation = Invitation { node_id, tunnel, manager: Some(manager), is_stream };
        self.send_invitation(invitation.clone()).await?;
        let resend = async {
            loop {
                tokio::time::sleep(RESEND_INTERVAL).await;
                if let Err(error) = self.send_invitation(invitation.clone()).await {
                    tracing::debug!(%node, %error, "failed to resend a tunnel request");
                }
            }
        };
        let arrived = tokio::select! {
            arrived = tokio::time::timeout(CALLBACK_TIMEOUT, arrival) => arrived,
            never = resend => never,
        };
        match arrived {
            Ok(Ok(stream)) => Ok(stream),
            _ => Err(Error::unavailable(format!(
                "timed out waiting for node {node} to connect to this manager"
            ))),
        }
    }

    async fn send_invitation(&self, invitation: Invitation) -> Result<()> {
        let leader = self.store.wait_leader(self.timing.write_timeout).await?;
        if leader.node_id == *self.store.id() {
            return self.invite(invitation).await;
        }
        let channel = self
            .dialer
            .channel(&leader.addr, &Callee::Node(leader.node_id))
            .map_err(|e| Error::from_cause("reach the leader", &e))?;
        let invited = ControlClient::new(channel).invite(invitation).await;
        invited.map(drop).map_err(|status| error_of(&status).0)
    }

    /// Delivers an invitation through the node's session. Leader only.
    pub async fn invite(&self, invitation: Invitation) -> Result<()> {
        let refuse = |reason| Error::unavailable(format!("node {}: {reason}", invitation.node_id));
        let node = NodeId::parse(&invitation.node_id).map_err(|_| refuse("invalid node ID"))?;
        self.await_sessions(vec![node.clone()]).await;
        let session = self.sessions.sender(&node).ok_or_else(|| refuse("the node is not connected"))?;
        let message = SessionMessage { invitation: Some(invitation.clone()), ..SessionMessage::default() };
        match tokio::time::timeout(CALLBACK_TIMEOUT, session.send(Box::new(message))).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(refuse("the node is not accepting messages")),
        }
    }
}

/// Implementation of the `Tunnels` gRPC service, to which invited nodes connect.
pub struct TunnelsService {
    manager: Manager,
}

impl TunnelsService {
    /// Creates the service for `manager`.
    pub fn new(manager: Manager) -> Self {
        Self { manager }
    }

    /// Relays data between `socket` and a streaming RPC, and returns the response stream.
    fn carry(
        &self,
        socket: UnixStream,
        incoming: Streaming<Payload>,
    ) -> BoxStream<'static, Result<Payload, Status>> {
        let (sender, messages) = mpsc::channel(BACKLOG);
        let stopped = self.manager.stopped();
        self.manager.tasks.spawn(gantry_task::boxed(async move {
            tokio::select! {
                () = relay(socket, sender, incoming) => {}
                () = stopped.cancelled() => {}
            }
        }));
        ReceiverStream::new(messages).map(Ok).boxed()
    }
}

#[tonic::async_trait]
impl Tunnels for TunnelsService {
    type OpenStream = BoxStream<'static, Result<Payload, Status>>;
    type RelayStream = BoxStream<'static, Result<Payload, Status>>;

    async fn open(&self, request: Request<Streaming<Payload>>) -> Result<Response<Self::OpenStream>, Status> {
        let caller = status::subject(&request)?.node_id;
        let mut incoming = request.into_inner();
        let name = incoming.message().await?.map(|first| first.data).unwrap_or_default();
        let waiting = self.manager.invitations.take(&String::from_utf8_lossy(&name), &caller);
        let waiting =
            waiting.ok_or_else(|| status(Error::not_found("no pending tunnel matches this connection")))?;
        let (near, far) =
            UnixStream::pair().map_err(|e| status(Error::from_cause("create a socket pair", &e)))?;
        // If the client has disconnected, dropping the socket stops the relay.
        drop(waiting.arrived.send(near));
        Ok(Response::new(self.carry(far, incoming)))
    }

    async fn relay(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let caller = status::subject(&request)?.node_id;
        if self.manager.store.read().node(&caller).is_none() {
            return Err(status(Error::denied(format!(
                "Permission denied: node {caller} is not in this swarm"
            ))));
        }
        let mut incoming = request.into_inner();
        let peer = incoming.message().await?.map(|first| first.data).unwrap_or_default();
        let peer = NodeId::parse(&String::from_utf8_lossy(&peer));
        let peer =
            peer.map_err(|error| status(Error::invalid(format!("failed to relay a stream: {error}"))))?;
        let socket = self.manager.open_tunnel(&peer, true).await.map_err(status)?;
        Ok(Response::new(self.carry(socket, incoming)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_invited_node_gets_the_connection() {
        let invitations = Invitations::default();
        let node = |text: &str| NodeId::parse(text).unwrap();
        let (ours, other) = (node("aaaaaaaaaaaaaaaaaaaaaaaaa"), node("bbbbbbbbbbbbbbbbbbbbbbbbb"));
        let (arrived, _arrival) = oneshot::channel();
        invitations.lock().insert("x".to_owned(), PendingTunnel { node: ours.clone(), arrived });
        assert!(invitations.take("x", &other).is_none());
        assert!(invitations.take("y", &ours).is_none());
        assert!(invitations.take("x", &ours).is_some());
        assert!(invitations.take("x", &ours).is_none(), "only once");
    }
}
