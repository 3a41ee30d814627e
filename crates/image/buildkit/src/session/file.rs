//! Streams an exported archive to the client.

use super::{Session, SessionError};
use crate::proto::gantry::buildkit::BytesMessage;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use std::io;
use std::pin::pin;
use tonic::metadata::MetadataMap;

pub(super) const METHOD: &str = "/moby.filesync.v1.FileSend/DiffCopy";

/// Maximum payload per message in bytes. Older clients reject messages over 4 MiB.
pub(super) const MAX_CHUNK_SIZE: usize = 1 << 20;

/// Returns the gRPC metadata that directs a call to the client's output with index `exporter`.
pub(super) fn metadata(exporter: u32) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    metadata.insert("buildkit-attachable-exporter-id", exporter.into());
    metadata
}

impl Session {
    /// Streams a file to the client's output with index `exporter`.
    ///
    /// # Errors
    ///
    /// Fails if the client does not accept files, reports an error or disconnects. Also fails if `content`
    /// yields an error, in which case the call is canceled so that the client detects the truncation.
    pub async fn send_file(
        &self,
        exporter: u32,
        content: impl Stream<Item = io::Result<Bytes>> + Send,
    ) -> Result<(), SessionError> {
        let operation = format!("send an archive to the client for output {exporter}");
        self.require(&operation, METHOD)?;
        let (outgoing, reply) = self.call::<BytesMessage, BytesMessage>(METHOD, metadata(exporter), 4);
        let write = async {
            let mut content = pin!(content);
            while let Some(mut data) = content.next().await.transpose()? {
                while !data.is_empty() {
                    let data = data.split_to(data.len().min(MAX_CHUNK_SIZE));
                    if !outgoing.send(BytesMessage { data }).await {
                        return Ok(());
                    }
                }
            }
            outgoing.finish();
            io::Result::Ok(())
        };
        let read = async {
            let mut incoming = reply.await?;
            while incoming.message().await?.is_some() {}
            Ok(())
        };
        tokio::select! {
            end = read => end.map_err(|status| SessionError::from_status(&operation, &status)),
            Err(source) = write => Err(SessionError::Local { operation: operation.clone(), source }),
        }
    }
}
