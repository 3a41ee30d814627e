//! Cluster operations that an executor needs for volume moves and standby copies.

use crate::error::{Error, Result};
use crate::identity::tls::Credentials;
use crate::proto::Payload;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::rpc::leader::LeaderClient;
use crate::rpc::stream::{NodeStream, StreamDialer};
use gantry_model::id::NodeId;
use gantry_model::volume_move::MoveReport;
use gantry_model::volume_standby::StandbyReport;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Timeout for the leader to commit a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The client through which the executor contacts the leader and other nodes to copy volumes. Valid
/// until the agent stops, and cheap to clone.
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

    /// Opens a stream to `service` on node `peer`. `addr` is the peer's listen address, or empty if the peer
    /// is not listening.
    ///
    /// # Errors
    ///
    /// Fails if the peer cannot be reached either directly or through a manager.
    pub async fn open_stream(&self, peer: &NodeId, addr: &str, service: &str) -> Result<NodeStream> {
        self.streams.open(peer, addr, service).await
    }

    /// Sends a move report to the leader. Idempotent.
    ///
    /// # Errors
    ///
    /// Fails if the leader does not acknowledge the report.
    pub async fn report(&self, report: &MoveReport) -> Result<()> {
        let data =
            serde_json::to_vec(report).map_err(|error| Error::from_cause("encode a report", &error))?;
        let sent = self.calls.call(|channel| {
            let request = Payload { data: data.clone() };
            async move { DispatcherClient::new(channel).report_volume_move(request).await }
        });
        tokio::time::timeout(REPORT_TIMEOUT, sent).await.map_err(|_| Error::no_leader())?.map(drop)
    }

    /// Sends a report on a standby copy to the leader. Idempotent.
    ///
    /// # Errors
    ///
    /// Fails if the leader does not acknowledge the report.
    pub async fn report_standby(&self, report: &StandbyReport) -> Result<()> {
        let data =
            serde_json::to_vec(report).map_err(|error| Error::from_cause("encode a report", &error))?;
        let sent = self.calls.call(|channel| {
            let request = Payload { data: data.clone() };
            async move { DispatcherClient::new(channel).report_standby(request).await }
        });
        tokio::time::timeout(REPORT_TIMEOUT, sent).await.map_err(|_| Error::no_leader())?.map(drop)
    }

    /// Returns a new token that is canceled when the agent stops.
    pub fn child_token(&self) -> CancellationToken {
        self.stop.child_token()
    }
}
