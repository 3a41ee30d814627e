//! Reverse tunnels that connect a manager to this node's API or stream handler.

use super::Agent;
use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::executor::stream_handler;
use crate::proto::tunnels_client::TunnelsClient;
use crate::proto::{Invitation, Payload};
use crate::rpc::listen::accept_stream;
use crate::rpc::relay::{BACKLOG, relay};
use crate::rpc::socket::Stream;
use crate::rpc::status::error_of;
use gantry_model::id::NodeId;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Opens the tunnel requested by `invitation` and relays data until either side closes.
pub async fn open(agent: Agent, invitation: Invitation) {
    let tunnel = invitation.tunnel.clone();
    tokio::select! {
        carried = carry(&agent, invitation) => if let Err(error) = carried {
            tracing::warn!(tunnel, %error, "failed to open a tunnel to a manager");
        },
        () = agent.shared.stop.cancelled() => {}
    }
}

async fn carry(agent: &Agent, invitation: Invitation) -> Result<()> {
    let named =
        invitation.manager.ok_or_else(|| Error::internal("the tunnel request does not specify a manager"))?;
    let node_id = NodeId::parse(&named.node_id).map_err(|e| Error::from_cause("parse the manager ID", &e))?;
    let manager = RemoteManager { node_id, addr: named.addr };
    // Use a dedicated connection so that a slow client cannot block other RPCs.
    let channel = agent.calls().connect(&manager).await?;
    let (near, far) = UnixStream::pair().map_err(|e| Error::from_cause("create a socket pair", &e))?;
    let (sender, messages) = mpsc::channel(BACKLOG);
    let hello = Payload { data: invitation.tunnel.into_bytes() };
    sender.send(hello).await.map_err(|e| Error::from_cause("send the tunnel name", &e))?;
    let answer = TunnelsClient::new(channel).open(ReceiverStream::new(messages)).await;
    let incoming = answer.map_err(|status| error_of(&status).0)?.into_inner();
    let config = &agent.shared.config;
    if invitation.is_stream {
        let (credentials, handler) = (config.credentials.clone(), stream_handler(&config.executor));
        gantry_task::spawn(accept_stream(Stream::Right(near), manager.addr, credentials, handler));
    } else {
        config.executor.serve_api(near).await;
    }
    relay(far, sender, incoming).await;
    Ok(())
}
