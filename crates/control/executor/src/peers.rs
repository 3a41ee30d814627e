//! Connects the image store's peer-to-peer pulls to the cluster's tracker and node-to-node streams.

use futures_util::future::BoxFuture;
use gantry_cluster::{NodeStream, TrackerClient};
use gantry_images::p2p::{Peers, Request, Stream};
use gantry_images::{PullOptions, Store};
use gantry_model::id::NodeId;
use gantry_model::image_transfer::{Peer, is_id};
use std::io;
use std::sync::Arc;

/// The name under which nodes serve images to each other.
pub(crate) const STREAM_SERVICE: &str = "images";

pub(crate) struct ClusterPeers(pub TrackerClient);

impl std::fmt::Debug for ClusterPeers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterPeers")
    }
}

impl Peers for ClusterPeers {
    fn locate<'a>(&'a self, image: &'a str, excluded: &'a [NodeId]) -> BoxFuture<'a, Option<Peer>> {
        Box::pin(async move {
            let located = self.0.locate(image, excluded).await;
            located
                .inspect_err(|error| tracing::warn!(image, %error, "failed to ask which node has an image"))
                .ok()?
        })
    }

    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let stream = self.0.open_stream(peer, STREAM_SERVICE).await.map_err(io::Error::other)?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

impl ClusterPeers {
    /// Answers another node's request, if the leader confirms that the node was assigned the image.
    pub async fn serve(self: Arc<Self>, store: Arc<Store>, anonymous: PullOptions, mut stream: NodeStream) {
        let peer = stream.peer().clone();
        let served = async {
            let request = Request::read(&mut stream).await?;
            // A pull by ID presents no credentials.
            let id = is_id(request.image()).then(|| store.resolve(request.image()).ok()).flatten();
            if id.is_some_and(|id| store.is_private(&id, &anonymous)) {
                return request.refuse(&mut stream, "the image is private; name it by its repository").await;
            }
            match self.0.authorize(&peer, request.image()).await {
                Ok(true) => store.serve(request, &mut stream).await,
                Ok(false) => {
                    request
                        .refuse(&mut stream, "the image is not assigned to the node that asks for it")
                        .await
                }
                Err(error) => request.refuse(&mut stream, &error.message).await,
            }
        };
        if let Err(error) = served.await {
            tracing::debug!(%peer, %error, "failed to send an image to another node");
        }
    }
}
