//! What an executor needs from the cluster to move a volume.

use super::ImageSource;
use crate::error::{Error, Result};
use crate::identity::tls::Credentials;
use crate::proto::Payload;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::rpc::leader::LeaderClient;
use crate::rpc::stream::{NodeStream, StreamDialer};
use gantry_model::id::NodeId;
use gantry_model::volume_move::MoveReport;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long the leader may take to store a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Reaches the leader and other nodes for as long as one agent runs. Cloning is cheap.
#[derive(Clone)]
pub struct MoveClient {
    streams: StreamDialer,
    calls: LeaderClient,
    stop: CancellationToken,
}

impl MoveClient {
    pub(crate) fn new(credentials: Credentials, calls: LeaderClient, stop: CancellationToken) -> Self {
        Self { streams: StreamDialer::new(credentials, calls.clone()), calls, stop }
    }

    /// Opens a stream to a service on another node, which listens at `addr` unless that is empty.
    ///
    /// # Errors
    ///
    /// Fails if neither this node nor a manager reaches the node.
    pub async fn open_stream(&self, peer: &NodeId, addr: &str, service: &str) -> Result<NodeStream> {
        self.streams.open(peer, addr, service).await
    }

    /// Sends a report to the leader. It is safe to repeat one.
    ///
    /// # Errors
    ///
    /// Fails if the leader has not confirmed it.
    pub async fn report(&self, report: &MoveReport) -> Result<()> {
        let data =
            serde_json::to_vec(report).map_err(|error| Error::from_cause("encode a report", &error))?;
        let sent = self.calls.call(|channel| {
            let request = Payload { data: data.clone() };
            async move { DispatcherClient::new(channel).report_volume_move(request).await }
        });
        tokio::time::timeout(REPORT_TIMEOUT, sent).await.map_err(|_| Error::no_leader())?.map(drop)
    }

    /// Returns the source of images that no registry has.
    pub fn images(&self) -> ImageSource {
        ImageSource::new(self.calls.clone())
    }

    /// Returns a new token that is cancelled when the agent stops.
    pub fn child_token(&self) -> CancellationToken {
        self.stop.child_token()
    }
}
