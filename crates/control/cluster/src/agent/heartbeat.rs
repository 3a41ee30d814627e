//! Heartbeat transport from an agent to the leader.

use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::{HeartbeatReply, HeartbeatRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// Heartbeat transport for one session.
pub enum HeartbeatSender {
    /// A single streaming RPC for all heartbeats.
    Stream(mpsc::Sender<HeartbeatRequest>, Box<Streaming<HeartbeatReply>>),
    /// One unary RPC per heartbeat, for leaders running an older release.
    Calls(DispatcherClient<Channel>),
}

impl HeartbeatSender {
    /// Opens a heartbeat stream, falling back to unary RPCs if the leader does not support it.
    pub async fn open(channel: Channel) -> Result<Self, Status> {
        let (mut client, (beats, stream)) = (DispatcherClient::new(channel), mpsc::channel(1));
        match client.heartbeats(ReceiverStream::new(stream)).await {
            Ok(replies) => Ok(Self::Stream(beats, Box::new(replies.into_inner()))),
            Err(status) if status.code() == Code::Unimplemented => Ok(Self::Calls(client)),
            Err(status) => Err(status),
        }
    }

    /// Sends a heartbeat and waits for the reply. This method is not cancel safe. If a call is canceled, the
    /// next call would receive the reply meant for the canceled call.
    pub async fn beat(&mut self, request: HeartbeatRequest) -> Result<HeartbeatReply, Status> {
        match self {
            Self::Calls(client) => Ok(client.heartbeat(request).await?.into_inner()),
            Self::Stream(beats, replies) => {
                // If the RPC has ended, the reply stream yields the error.
                let _ = beats.send(request).await;
                replies
                    .message()
                    .await?
                    .ok_or_else(|| Status::unavailable("the leader closed the heartbeat stream"))
            }
        }
    }
}
