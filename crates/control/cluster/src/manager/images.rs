//! Serves this node's images to other nodes, because an application image is built on one node but runs on
//! many nodes. A node can also ask this service which of its images the cluster still needs.

use super::Manager;
use crate::error::Error;
use crate::executor::Executor;
use crate::proto::images_server::Images;
use crate::proto::{ImageRequest, Payload};
use crate::rpc::status::{self, status};
use futures_util::{Stream, StreamExt};
use gantry_planner::usage;
use std::pin::Pin;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implementation of the `Images` gRPC service.
pub struct ImagesService {
    manager: Manager,
    executor: Arc<dyn Executor>,
}

impl ImagesService {
    /// Creates a service that exports images through `executor`.
    pub fn new(manager: Manager, executor: Arc<dyn Executor>) -> Self {
        Self { manager, executor }
    }
}

#[tonic::async_trait]
impl Images for ImagesService {
    type FetchStream = Pin<Box<dyn Stream<Item = Result<Payload, Status>> + Send>>;

    async fn fetch(&self, request: Request<ImageRequest>) -> Result<Response<Self::FetchStream>, Status> {
        self.manager.check_not_revoked(&status::subject(&request)?.node_id).map_err(status)?;
        let ImageRequest { id, name, layers } = request.into_inner();
        let archive = self.executor.export_image(&id, &name, layers).await;
        let archive = archive.map_err(|error| status(Error::not_found(error.to_string())))?;
        let parts = archive.map(|piece| match piece {
            Ok(bytes) => Ok(Payload { data: bytes.into() }),
            Err(error) => Err(status(Error::internal(error.to_string()))),
        });
        Ok(Response::new(Box::pin(parts)))
    }

    async fn needed(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let node = status::subject(&request)?.node_id;
        self.manager.check_not_revoked(&node).map_err(status)?;
        let failed = |error: serde_json::Error| status(Error::from_cause("handle the usage query", &error));
        let names = crate::json::from_slice(&request.get_ref().data).map_err(failed)?;
        let state = self.manager.current_state().await.map_err(status)?;
        let data = serde_json::to_vec(&usage::all(&state, &node, &names)).map_err(failed)?;
        Ok(Response::new(Payload { data }))
    }
}
