//! Contexts that the client reads from stdin, as in `docker build - <context.tar`.

use super::{Session, SessionError};
use crate::proto::gantry::buildkit::BytesMessage;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::io;
use tokio::io::AsyncBufRead;
use tokio_util::io::StreamReader;
use tonic::Streaming;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

const METHOD: &str = "/moby.upload.v1.Upload/Pull";

impl Session {
    /// Opens the archive identified by [`crate::options::Context::Upload`]. It can be read only once.
    ///
    /// # Errors
    ///
    /// Fails if the client does not offer this upload or disconnects.
    pub async fn upload(&self, id: &str) -> Result<impl AsyncBufRead + Send + Unpin + use<>, SessionError> {
        let operation = "read the uploaded context".to_owned();
        self.require(&operation, METHOD)?;
        let mut metadata = MetadataMap::new();
        if let Ok(path) = AsciiMetadataValue::try_from(format!("/{id}")) {
            metadata.insert("urlpath", path);
        }
        metadata.insert("urlhost", AsciiMetadataValue::from_static("buildkit-session"));
        let (outgoing, reply) = self.call::<BytesMessage, BytesMessage>(METHOD, metadata, 1);
        let incoming = reply.await.map_err(|status| SessionError::from_status(&operation, &status))?;
        // Keep the unused outgoing stream open, because closing it would end the call.
        Ok(reader(incoming, operation, outgoing, |message| message.data))
    }
}

/// Converts a stream of gRPC messages into a byte reader. The reader holds the value `keep`, so that the
/// value is not dropped before the stream.
pub(super) fn reader<M: 'static, K: Send + 'static>(
    incoming: Streaming<M>,
    operation: String,
    keep: K,
    data: fn(M) -> Bytes,
) -> impl AsyncBufRead + Send + Unpin + use<M, K> {
    let chunks =
        stream::unfold((incoming, operation, keep), move |(mut incoming, operation, keep)| async move {
            let chunk = match incoming.message().await {
                Ok(message) => Ok(data(message?)),
                Err(status) => Err(io::Error::other(SessionError::from_status(&operation, &status))),
            };
            Some((chunk, (incoming, operation, keep)))
        });
    StreamReader::new(chunks.boxed())
}
