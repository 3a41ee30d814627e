//! A minimal client that makes the same calls as stock clients.

use super::backend::Mock;
use crate::proto::moby::buildkit::v1::control_client::ControlClient;
use crate::proto::moby::buildkit::v1::frontend::llb_bridge_client::LlbBridgeClient;
use crate::proto::moby::buildkit::v1::{Exporter, SolveRequest, StatusRequest, Vertex};
use crate::server::Server;
use crate::session::{self, Channel};
use std::collections::BTreeMap;
use tokio_util::task::AbortOnDropHandle;
use tonic::Request;

/// A connection to a server.
pub struct Client {
    pub control: ControlClient<Channel>,
    pub bridge: LlbBridgeClient<Channel>,
    _connection: AbortOnDropHandle<()>,
}

impl Client {
    pub async fn new(server: &Server<Mock>) -> Client {
        let (client, daemon) = tokio::io::duplex(64 << 10);
        let server = server.clone();
        tokio::spawn(async move { server.serve(daemon).await });
        let (channel, driver) = session::open(client).await.unwrap();
        let connection = tokio::spawn(async move {
            let _ = driver.await;
        });
        Client {
            control: ControlClient::with_origin(channel.clone(), session::origin()),
            bridge: LlbBridgeClient::with_origin(channel, session::origin()),
            _connection: AbortOnDropHandle::new(connection),
        }
    }

    /// Reads the status of a build to its end.
    pub async fn steps(&self, build: &str) -> Vec<Vertex> {
        self.steps_until(build, |_| false, || ()).await
    }

    /// Reads a build's status stream, invoking the callback once a step matches the predicate.
    pub async fn steps_until(
        &self,
        build: &str,
        wanted: impl Fn(&Vertex) -> bool,
        then: impl Fn(),
    ) -> Vec<Vertex> {
        let mut control = self.control.clone();
        let mut status =
            control.status(StatusRequest { r#ref: build.to_owned() }).await.unwrap().into_inner();
        let mut last = BTreeMap::new();
        while let Some(message) = status.message().await.unwrap() {
            if message.vertexes.iter().any(&wanted) {
                then();
            }
            last.extend(message.vertexes.into_iter().map(|vertex| (vertex.digest.clone(), vertex)));
        }
        last.into_values().collect()
    }
}

/// Creates a request tagged with a build ID.
pub fn within<T>(build: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("buildkit-controlapi-buildid", build.parse().unwrap());
    request
}

/// Returns the solve request for `docker build -t a`.
pub fn solve_request(build: &str) -> SolveRequest {
    SolveRequest {
        r#ref: build.to_owned(),
        session: "s".to_owned(),
        exporters: vec![Exporter {
            r#type: "moby".to_owned(),
            attrs: BTreeMap::from([("name".to_owned(), "a".to_owned())]),
        }],
        ..SolveRequest::default()
    }
}
