//! Heartbeat transport from an agent to the leader.

use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::{HeartbeatReply, HeartbeatRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// The streaming RPC that carries all heartbeats of one session.
pub struct HeartbeatSender {
    beats: mpsc::Sender<HeartbeatRequest>,
    replies: Streaming<HeartbeatReply>,
}

impl HeartbeatSender {
    /// Opens the stream.
    pub async fn open(channel: Channel) -> Result<Self, Status> {
        let (beats, stream) = mpsc::channel(1);
        let replies = DispatcherClient::new(channel).heartbeats(ReceiverStream::new(stream)).await?;
        Ok(Self { beats, replies: replies.into_inner() })
    }

    /// Sends a heartbeat and waits for the reply. This method is not cancel safe. If a call is canceled, the
    /// next call would receive the reply meant for the canceled call.
    pub async fn beat(&mut self, request: HeartbeatRequest) -> Result<HeartbeatReply, Status> {
        // If the RPC has ended, the reply stream yields the error.
        let _ = self.beats.send(request).await;
        let reply = self.replies.message().await?;
        reply.ok_or_else(|| Status::unavailable("the leader closed the heartbeat stream"))
    }
}
