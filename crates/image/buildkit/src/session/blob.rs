//! Access to content stores on the client: OCI layouts and local build caches.

use super::file::MAX_CHUNK_SIZE;
use super::{Session, SessionError, channel, upload};
use crate::proto::containerd::services::content::v1::content_client::ContentClient;
use crate::proto::containerd::services::content::v1::write_request::Action;
use crate::proto::containerd::services::content::v1::{
    InfoRequest, ReadRequest, WriteRequest, WriteResponse,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use gantry_model::digest::Digest;
use std::io;
use std::pin::pin;
use tokio::io::AsyncBufRead;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Status};

const WRITE: &str = "/containerd.services.content.v1.Content/Write";
const READ: &str = "/containerd.services.content.v1.Content/Read";

/// A content store on the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Store {
    /// The cache directory given by `--cache-to type=local,dest=…` or `--cache-from type=local,src=…`.
    Cache(String),
    /// The directory of an `oci-layout://NAME@DIGEST` context. The value is `NAME`.
    Layout(String),
    /// The destination directory for `--output type=oci,tar=false`.
    Export,
}

impl Store {
    fn metadata(&self) -> MetadataMap {
        let id = match self {
            Store::Cache(dir) => format!("local:{dir}"),
            Store::Layout(name) => format!("oci:{name}"),
            Store::Export => "export".to_owned(),
        };
        let mut metadata = MetadataMap::new();
        if let Ok(id) = AsciiMetadataValue::try_from(id) {
            metadata.insert("buildkit-attachable-store-id", id);
        }
        metadata
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.metadata();
        request
    }
}

impl Session {
    /// Returns a blob's size in bytes, or `None` if the client does not have it.
    ///
    /// # Errors
    ///
    /// Fails if the client offers no content store, reports an error or disconnects.
    pub async fn blob_size(&self, store: &Store, digest: &Digest) -> Result<Option<u64>, SessionError> {
        let operation = format!("look up {digest} on the client");
        self.require(&operation, READ)?;
        let mut client = ContentClient::with_origin(self.0.channel.clone(), channel::origin());
        match client.info(store.request(InfoRequest { digest: digest.to_string() })).await {
            Ok(answer) => {
                let size = answer.into_inner().info.map(|info| info.size).unwrap_or_default();
                Ok(u64::try_from(size).ok())
            }
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(SessionError::from_status(&operation, &status)),
        }
    }

    /// Opens a blob for reading. The content is untrusted, so the caller must verify its digest.
    ///
    /// # Errors
    ///
    /// Fails if the client offers no content store, does not have the blob or disconnects.
    pub async fn read_blob(
        &self,
        store: &Store,
        digest: &Digest,
    ) -> Result<impl AsyncBufRead + Send + Unpin + use<>, SessionError> {
        let operation = format!("read {digest} from the client");
        self.require(&operation, READ)?;
        let mut client = ContentClient::with_origin(self.0.channel.clone(), channel::origin());
        let request = store.request(ReadRequest { digest: digest.to_string(), offset: 0, size: 0 });
        let incoming =
            client.read(request).await.map_err(|status| SessionError::from_status(&operation, &status))?;
        Ok(upload::reader(incoming.into_inner(), operation, (), |message| message.data))
    }

    /// Writes a blob unless the client already has it.
    ///
    /// # Errors
    ///
    /// Fails if `content` yields an error, or if the client offers no content store, rejects the blob or
    /// disconnects.
    pub async fn write_blob(
        &self,
        store: &Store,
        digest: &Digest,
        size: u64,
        content: impl Stream<Item = io::Result<Bytes>> + Send,
    ) -> Result<(), SessionError> {
        let operation = format!("write {digest} to the client");
        self.require(&operation, WRITE)?;
        match self.write(store, digest, size, content).await {
            Ok(()) => Ok(()),
            Err(WriteError::Status(status)) if status.code() == Code::AlreadyExists => Ok(()),
            Err(WriteError::Status(status)) => Err(SessionError::from_status(&operation, &status)),
            Err(WriteError::Content(source)) => Err(SessionError::Local { operation, source }),
        }
    }

    /// Streams a blob, waiting after each message for the client to confirm the write.
    async fn write(
        &self,
        store: &Store,
        digest: &Digest,
        size: u64,
        content: impl Stream<Item = io::Result<Bytes>> + Send,
    ) -> Result<(), WriteError> {
        let (outgoing, reply) = self.call::<WriteRequest, WriteResponse>(WRITE, store.metadata(), 1);
        let total = i64::try_from(size).unwrap_or(i64::MAX);
        let message = |action: Action, offset, data| WriteRequest {
            action: action.into(),
            r#ref: format!("gantry-{digest}"),
            total,
            expected: digest.to_string(),
            offset,
            data,
        };
        outgoing.send(message(Action::Stat, 0, Bytes::new())).await;
        let mut answers = reply.await?;
        answers.message().await?;
        let mut content = pin!(content);
        let mut offset = 0;
        while let Some(mut data) = content.next().await.transpose()? {
            while !data.is_empty() {
                let part = data.split_to(data.len().min(MAX_CHUNK_SIZE));
                let length = part.len();
                outgoing.send(message(Action::Write, offset, part)).await;
                answers.message().await?;
                offset += i64::try_from(length).unwrap_or_default();
            }
        }
        outgoing.send(message(Action::Commit, offset, Bytes::new())).await;
        answers.message().await?;
        outgoing.finish();
        Ok(())
    }
}

enum WriteError {
    Status(Status),
    Content(io::Error),
}

impl From<Status> for WriteError {
    fn from(status: Status) -> WriteError {
        WriteError::Status(status)
    }
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> WriteError {
        WriteError::Content(error)
    }
}
