//! An upload is an archive that the client got on its standard input: `docker build - <context.tar`.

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
    /// The archive with the id that [`crate::options::Context::Upload`] has. It can be read once.
    pub async fn upload(&self, id: &str) -> Result<impl AsyncBufRead + Send + Unpin + use<>, SessionError> {
        let operation = "read the context that the client was given".to_owned();
        self.require(&operation, METHOD)?;
        let mut metadata = MetadataMap::new();
        if let Ok(path) = AsciiMetadataValue::try_from(format!("/{id}")) {
            metadata.insert("urlpath", path);
        }
        metadata.insert("urlhost", AsciiMetadataValue::from_static("buildkit-session"));
        let (outgoing, reply) = self.call::<BytesMessage, BytesMessage>(METHOD, metadata, 1);
        let incoming = reply.await.map_err(|status| SessionError::from_status(&operation, &status))?;
        // Nothing is sent, but the end of our side would end the call.
        Ok(reader(incoming, operation, outgoing, |message| message.data))
    }
}

/// Reads the bytes that come in messages. Something else lives as long as they do.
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
