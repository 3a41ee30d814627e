//! The way of an agent's heartbeats to the leader.

use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::{HeartbeatReply, HeartbeatRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// Carries the heartbeats of one session.
pub enum HeartbeatSender {
    /// One call for all of them.
    Stream(mpsc::Sender<HeartbeatRequest>, Box<Streaming<HeartbeatReply>>),
    /// A call for each, because the leader is of an older release.
    Calls(DispatcherClient<Channel>),
}

impl HeartbeatSender {
    /// Finds out what the leader understands.
    pub async fn open(channel: Channel) -> Result<Self, Status> {
        let (mut client, (beats, stream)) = (DispatcherClient::new(channel), mpsc::channel(1));
        match client.heartbeats(ReceiverStream::new(stream)).await {
            Ok(replies) => Ok(Self::Stream(beats, Box::new(replies.into_inner()))),
            Err(status) if status.code() == Code::Unimplemented => Ok(Self::Calls(client)),
            Err(status) => Err(status),
        }
    }

    /// Sends a heartbeat, and waits for its reply. After this was cancelled, the next reply would belong to an older heartbeat.
    pub async fn beat(&mut self, request: HeartbeatRequest) -> Result<HeartbeatReply, Status> {
        match self {
            Self::Calls(client) => Ok(client.heartbeat(request).await?.into_inner()),
            Self::Stream(beats, replies) => {
                // If the call has ended, its replies say why.
                let _ = beats.send(request).await;
                replies
                    .message()
                    .await?
                    .ok_or_else(|| Status::unavailable("the leader takes no more heartbeats"))
            }
        }
    }
}
