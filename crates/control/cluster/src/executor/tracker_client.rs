//! Cluster operations that an executor needs to exchange images with other nodes.

use crate::error::{Error, ErrorKind, Result};
use crate::proto::Payload;
use crate::proto::images_client::ImagesClient;
use crate::rpc::dial::MAX_MESSAGE_BYTES;
use crate::rpc::leader::LeaderClient;
use crate::rpc::status;
use crate::rpc::stream::{NodeStream, StreamDialer};
use gantry_model::id::NodeId;
use gantry_model::image_transfer::Peer;
use gantry_planner::image_distribution::Call;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// Timeout for a call, which is enough for a leader election.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The client of the leader's image tracker. Cheap to clone.
#[derive(Clone)]
pub struct TrackerClient {
    streams: StreamDialer,
    calls: LeaderClient,
}

impl TrackerClient {
    pub(crate) fn new(streams: StreamDialer, calls: LeaderClient) -> Self {
        Self { streams, calls }
    }

    pub(crate) async fn call<T: DeserializeOwned>(&self, call: &Call) -> Result<T> {
        let data =
            status::json(call, "a request to the image tracker").map_err(|it| status::error_of(&it).0)?;
        let send = |channel| {
            let request = Payload { data: data.clone() };
            async move {
                ImagesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).track(request).await
            }
        };
        let answered = async {
            loop {
                match self.calls.call(&send).await {
                    Err(error) if error.kind == ErrorKind::Unavailable => {
                        tokio::time::sleep(RETRY_DELAY).await
                    }
                    other => return other,
                }
            }
        };
        let reply = tokio::time::timeout(TIMEOUT, answered).await.map_err(|_| Error::no_leader())??;
        crate::json::from_slice(&reply.into_inner().data)
            .map_err(|error| Error::from_cause("decode the tracker's reply", &error))
    }

    /// Asks from which node to get the image with this key. `None` means the registry. `excluded` lists the
    /// nodes that have failed in this pull.
    ///
    /// # Errors
    ///
    /// Fails if the leader does not answer, or this node was removed from the cluster.
    pub async fn locate(&self, image: &str, excluded: &[NodeId]) -> Result<Option<Peer>> {
        self.call(&Call::Locate { image: image.to_owned(), excluded: excluded.to_vec() }).await
    }

    /// Asks whether a node was assigned the image with this key.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::locate`].
    pub async fn authorize(&self, node: &NodeId, image: &str) -> Result<bool> {
        self.call(&Call::Authorize { node: node.clone(), image: image.to_owned() }).await
    }

    /// Opens a stream to `service` on a peer.
    ///
    /// # Errors
    ///
    /// Fails if the peer cannot be reached either directly or through a manager.
    pub async fn open_stream(&self, peer: &Peer, service: &str) -> Result<NodeStream> {
        self.streams.open(&peer.id, &peer.addr, service).await
    }
}
