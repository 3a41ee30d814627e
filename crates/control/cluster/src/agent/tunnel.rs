//! Connects a manager that waits to this node's API.

use super::Agent;
use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::proto::tunnels_client::TunnelsClient;
use crate::proto::{Invitation, Payload};
use crate::rpc::relay::{BACKLOG, relay};
use crate::rpc::status::error_of;
use gantry_model::id::NodeId;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Answers an invitation, and carries the bytes until one side is gone.
pub async fn open(agent: Agent, invitation: Invitation) {
    let tunnel = invitation.tunnel.clone();
    tokio::select! {
        carried = carry(&agent, invitation) => if let Err(error) = carried {
            tracing::warn!(tunnel, %error, "connect a manager to this node's API");
        },
        () = agent.shared.stop.cancelled() => {}
    }
}

async fn carry(agent: &Agent, invitation: Invitation) -> Result<()> {
    let named = invitation.manager.ok_or_else(|| Error::internal("the invitation names no manager"))?;
    let node_id =
        NodeId::parse(&named.node_id).map_err(|e| Error::from_cause("read the manager's id", &e))?;
    let manager = RemoteManager { node_id, addr: named.addr };
    // It has a connection of its own. So a client that reads slowly holds nothing else up.
    let channel = agent.calls().connect(&manager).await?;
    let (near, far) = UnixStream::pair().map_err(|e| Error::from_cause("make a socket", &e))?;
    let (sender, messages) = mpsc::channel(BACKLOG);
    let hello = Payload { data: invitation.tunnel.into_bytes() };
    sender.send(hello).await.map_err(|e| Error::from_cause("name the tunnel", &e))?;
    let answer = TunnelsClient::new(channel).open(ReceiverStream::new(messages)).await;
    let incoming = answer.map_err(|status| error_of(&status).0)?.into_inner();
    agent.shared.config.executor.serve_api(near).await;
    relay(far, sender, incoming).await;
    Ok(())
}
