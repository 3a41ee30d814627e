//! A scripted client session that can follow or violate the protocol.

use crate::proto::moby::buildkit::secrets::v1::secrets_server::{Secrets, SecretsServer};
use crate::proto::moby::buildkit::secrets::v1::{GetSecretRequest, GetSecretResponse};
use crate::proto::moby::filesync::v1::file_sync_server::{FileSync, FileSyncServer};
use crate::proto::moby::filesync::v1::packet::Type;
use crate::proto::moby::filesync::v1::{Packet, Stat};
use crate::session::{Session, SessionHandshake, Sessions};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use http::HeaderMap;
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

/// The client side of a directory transfer, given the incoming stream and the outgoing sender.
pub type Script = Arc<
    dyn Fn(Streaming<Packet>, mpsc::Sender<Result<Packet, Status>>) -> BoxFuture<'static, ()> + Send + Sync,
>;

/// Creates a file transfer packet.
pub fn packet(kind: Type, id: u32, data: &'static [u8]) -> Result<Packet, Status> {
    Ok(Packet { r#type: kind.into(), id, data: data.into(), stat: None })
}

/// Creates a packet that lists one entry.
pub fn entry(path: &str, mode: u32, size: usize) -> Result<Packet, Status> {
    let stat = Stat { path: path.into(), mode, size: size as i64, ..Stat::default() };
    Ok(Packet { stat: Some(stat), ..Packet::default() })
}

/// Sends these files as stock clients do.
pub fn honest(files: &'static [(&'static str, &'static str)]) -> Script {
    Arc::new(move |mut incoming, outgoing| {
        Box::pin(async move {
            for (path, content) in files {
                outgoing.send(entry(path, 0o644, content.len())).await.unwrap();
            }
            outgoing.send(packet(Type::Stat, 0, b"")).await.unwrap();
            while let Ok(Some(request)) = incoming.message().await {
                if request.r#type() == Type::Fin {
                    outgoing.send(packet(Type::Fin, 0, b"")).await.unwrap();
                    return;
                }
                let content = files[request.id as usize].1.as_bytes();
                if !content.is_empty() {
                    outgoing.send(packet(Type::Data, request.id, content)).await.unwrap();
                }
                outgoing.send(packet(Type::Data, request.id, b"")).await.unwrap();
            }
        })
    })
}

/// Sends fixed packets regardless of the daemon's requests, then waits for the daemon to close the call.
pub fn stubborn(packets: fn() -> Vec<Result<Packet, Status>>) -> Script {
    Arc::new(move |mut incoming, outgoing| {
        Box::pin(async move {
            for packet in packets() {
                let _ = outgoing.send(packet).await;
            }
            while let Ok(Some(_)) = incoming.message().await {}
        })
    })
}

/// A client's side of a session.
#[derive(Clone)]
pub struct FakeSession {
    pub directory: Script,
    pub secret: Option<&'static str>,
}

impl Default for FakeSession {
    fn default() -> FakeSession {
        FakeSession { directory: honest(&[]), secret: None }
    }
}

#[tonic::async_trait]
impl FileSync for FakeSession {
    type DiffCopyStream = BoxStream<'static, Result<Packet, Status>>;

    async fn diff_copy(
        &self,
        request: Request<Streaming<Packet>>,
    ) -> Result<Response<Self::DiffCopyStream>, Status> {
        let (sender, receiver) = mpsc::channel(4);
        tokio::spawn((self.directory)(request.into_inner(), sender));
        Ok(Response::new(ReceiverStream::new(receiver).boxed()))
    }
}

#[tonic::async_trait]
impl Secrets for FakeSession {
    async fn get_secret(&self, _: Request<GetSecretRequest>) -> Result<Response<GetSecretResponse>, Status> {
        let secret = self.secret.ok_or_else(|| Status::not_found("no such secret"))?;
        Ok(Response::new(GetSecretResponse { data: secret.into() }))
    }
}

/// Returns the session handshake headers.
pub fn headers(id: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert("x-docker-expose-session-uuid", id.parse().unwrap());
    for method in [
        "/moby.filesync.v1.FileSync/diffcopy",
        "/moby.filesync.v1.FileSend/diffcopy",
        "/moby.buildkit.secrets.v1.Secrets/GetSecret",
    ] {
        headers.append("x-docker-expose-session-grpc-method", method.parse().unwrap());
    }
    headers
}

impl FakeSession {
    /// Serves the daemon's calls on a connection.
    pub async fn serve(self, connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let routes = Routes::new(FileSyncServer::new(self.clone())).add_service(SecretsServer::new(self));
        let service = TowerToHyperService::new(routes.prepare());
        let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(connection), service).await;
    }

    /// Opens a session and returns the daemon's handle to it.
    pub async fn open(self, sessions: &Sessions, id: &str) -> Session {
        let (client, daemon) = tokio::io::duplex(64 << 10);
        tokio::spawn(self.serve(client));
        let (serving, offer) = (sessions.clone(), SessionHandshake::read(&headers(id)));
        tokio::spawn(async move { serving.serve(daemon, offer).await });
        sessions.wait(id).await.unwrap()
    }
}
